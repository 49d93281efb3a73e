//! `undo` command: gives an object an earlier state from the history.
//!
//! It writes like any other client, so the user's permissions, validation, webhooks and the audit log all apply.

mod content;

use anyhow::Result;
use clap::Args;
use trireme_cli_runtime::apply::diff::between;
use trireme_cli_runtime::error_id::ErrorId;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::history::changes::{Action, Change, changes, chosen, chosen_differences};
use trireme_cli_runtime::history::{no_history, object_at, read};
use trireme_cli_runtime::holder::Holder;
use trireme_cli_runtime::limits;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::neat::without_assignments;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{print, say, warn, warn_all};
use trireme_cli_runtime::resolve::{qualified, reference};
use trireme_cli_runtime::resources::{Resources, WriteOptions};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::write_args::DryRun;
use trireme_proto::v1::{ApiResource, ResourceRef};

/// Flags of `undo`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme undo configmap/settings
  trireme undo configmap/settings --to-revision 4711 --dry-run
  trireme undo namespace/old

A deleted object is created again; a namespace or a CustomResourceDefinition comes back with its content. Data in volumes does not.
An undo is a change, too, so a second one reverts the first. `trireme history` shows the revisions.")]
pub struct UndoArgs {
    /// TYPE NAME, or TYPE/NAME
    #[arg(required = true)]
    resources: Vec<String>,
    /// Return to the state at this revision (default: before the last change)
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    to_revision: Option<i64>,
    /// Show what would change, and store nothing
    #[arg(long, default_value_t, value_enum, value_name = "WHERE", num_args = 0..=1, require_equals = true, default_missing_value = "server")]
    dry_run: DryRun,
}

/// Runs `undo` for one object.
struct Undo<'s> {
    session: &'s Session,
    resources: Resources,
    options: WriteOptions,
    /// End of each line of the result.
    suffix: &'static str,
}

/// Runs `trireme undo`.
pub async fn run(args: UndoArgs, session: &Session) -> Result<()> {
    let (resource, name) = session.discovery().await?.one(&args.resources)?;
    let place = reference(&resource, &session.namespace, &name);
    let title = format!("{}/{name}", qualified(&resource));
    let undo = Undo {
        session,
        resources: session.resources(),
        options: WriteOptions {
            dry_run: args.dry_run != DryRun::None,
            ..WriteOptions::default()
        },
        suffix: args.dry_run.suffix(),
    };
    let versions = read(&undo.resources, &place, 1).await?;
    let latest = &versions[0];
    if latest.object.is_some() && latest.living().is_none() {
        let failure = nothing_to_undo(format!("{title} is still being deleted"));
        let help = format!(
            "{}run this again when it is gone; see `trireme why {title}`",
            rescue(&resource)
        );
        return Err(failure.help(help).into());
    }
    let (revision, wanted) = match args.to_revision {
        Some(revision) => (revision, object_at(&undo.resources, &place, revision).await?),
        None => before(&changes(&versions), &title)?,
    };
    let live = latest.living();
    match live {
        Some(seen) => undo.revert(&place, seen, &wanted).await?,
        None => undo.create(&resource, &wanted).await?,
    }
    // With another uid, it was deleted and created again, perhaps by an undo that was interrupted.
    let was_deleted = live.is_none_or(|seen| seen.uid() != wanted.uid());
    match Holder::of(&resource).filter(|_| was_deleted) {
        Some(holder) => undo.restore_content(holder, &name, revision, live.is_some()).await,
        None => Ok(()),
    }
}

/// Returns the revision before the last change, and the object at that time.
fn before(changes: &[Change<'_>], title: &str) -> Result<(i64, Object), Failure> {
    let last = changes.first();
    if let Some(change) = last
        && let Some(before) = change.before
    {
        return Ok((change.version.revision - 1, before.clone()));
    }
    if last.is_some_and(|change| change.action == Action::Created) {
        let help = match changes.get(1) {
            Some(deletion) => format!(
                "for the state before its last deletion, pass --to-revision {}",
                deletion.version.revision - 1
            ),
            None => "to remove it, use `trireme delete`".to_owned(),
        };
        return Err(nothing_to_undo(format!("{title} has not changed since it was created")).help(help));
    }
    Err(no_history(format!("the history has no earlier state of {title}")))
}

/// Refuses a state of a volume in which the cluster would delete its data.
fn keep_data(seen: &Object, wanted: &Object) -> Result<(), Failure> {
    let deletes = wanted.kind() == "PersistentVolume" && wanted.text("/spec/persistentVolumeReclaimPolicy") == "Delete";
    let keeps_claim = wanted.text("/spec/claimRef/uid") == seen.text("/spec/claimRef/uid");
    if !deletes
        || wanted.text("/spec/claimRef/uid").is_empty()
        || (keeps_claim && seen.text("/status/phase") == "Bound")
    {
        return Ok(());
    }
    let message = format!(
        "{} would lose its data: its policy was Delete, and that claim is gone",
        seen.title()
    );
    Err(Failure::new(Exit::Conflict, message)
        .help("to use the volume again, remove its spec.claimRef and name it in a new claim"))
}

/// Returns the step that saves the data of an object whose deletion has begun. No undo brings it back later.
fn rescue(resource: &ApiResource) -> &'static str {
    match resource.plural.as_str() {
        "namespaces" | "persistentvolumeclaims" | "persistentvolumes" | "statefulsets" => {
            "first keep the data, which can be erased as soon as its pods have ended: for each volume, run `trireme patch pv NAME -p \
             '{\"spec\":{\"persistentVolumeReclaimPolicy\":\"Retain\"}}'`. Then "
        }
        _ => "",
    }
}

fn nothing_to_undo(message: String) -> Failure {
    Failure::new(Exit::Conflict, message).id(ErrorId::NothingToUndo)
}

impl Undo<'_> {
    /// Changes an object from `seen` to `wanted`. Fails if a user has changed it meanwhile; a new status does not matter.
    async fn revert(&self, place: &ResourceRef, seen: &Object, wanted: &Object) -> Result<()> {
        keep_data(seen, wanted)?;
        let (title, patch) = (seen.title(), between(&chosen(seen), &chosen(wanted)));
        let (mut live, mut attempt) = (seen.clone(), 0);
        let changed = loop {
            match self
                .resources
                .patch_live(place, &live, patch.clone(), &self.options)
                .await
            {
                Err(error) if error.is_conflict() && attempt < limits::CONFLICT_RETRIES => attempt += 1,
                other => break other?,
            }
            live = self.resources.get(place).await?;
            if live.uid() != seen.uid() || chosen(&live) != chosen(seen) {
                let failure = Failure::new(Exit::Conflict, format!("{title} was changed during the undo"));
                let help = format!("see `trireme history {title}` before you repeat it");
                return Err(failure.id(ErrorId::ObjectChanged).help(help).into());
            }
        };
        warn_all(&changed.warnings);
        let done = if changed.changed { "reverted" } else { "unchanged" };
        say(format!("{title} {done}{}", self.suffix))?;
        let mut table = Table::new(["Field", "Change"]);
        for difference in chosen_differences(&live, &changed.object) {
            table.row([format!("  {}", difference.path), difference.values_text()]);
        }
        print(&table.render(false))
    }

    /// Creates a deleted object again. It gets a new uid, and no owner, because the old one may be gone.
    async fn create(&self, resource: &ApiResource, old: &Object) -> Result<()> {
        if resource.plural == "certificatesigningrequests" {
            let message = format!(
                "{} is not restored, because it would be approved with your rights",
                old.title()
            );
            return Err(Failure::new(Exit::Invalid, message)
                .help("let its author create it again")
                .into());
        }
        let object = Object::new(without_assignments(old.value()))?;
        let place = reference(resource, old.namespace(), "");
        let created = self.resources.create(&place, &object, &self.options).await?;
        warn_all(&created.warnings);
        let volume = old.text("/spec/volumeName");
        if resource.plural == "persistentvolumeclaims" && !volume.is_empty() {
            warn(format!(
                "{} does not get its data back by itself; it is in persistentvolume/{volume}, if that was retained",
                old.title()
            ));
        }
        say(format!("{} restored{}", old.title(), self.suffix))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_undo_erases_a_volume() {
        let volume = |policy: &str, claim: &str, phase: &str| {
            let spec = json!({"persistentVolumeReclaimPolicy": policy, "claimRef": {"uid": claim}});
            let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "a"},
                "spec": spec, "status": {"phase": phase}});
            Object::new(volume).expect("an object")
        };
        for (claim, phase, is_safe) in [
            ("old", "Bound", true),
            ("old", "Released", false),
            ("new", "Bound", false),
        ] {
            let kept = keep_data(&volume("Retain", claim, phase), &volume("Delete", "old", "Bound"));
            assert_eq!(kept.is_ok(), is_safe, "{claim} {phase}");
        }
    }
}
