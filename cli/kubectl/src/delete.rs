//! `delete` command: deletes objects and waits until they are gone.

mod preview;

use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use futures::future::join_all;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::follow::Follow;
use trireme_cli_runtime::http::{Method, print_response};
use trireme_cli_runtime::input::manifest::FileArgs;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::{is_confirmed, say, warn};
use trireme_cli_runtime::resolve::{Discovery, qualified, reference};
use trireme_cli_runtime::resources::Resources;
use trireme_cli_runtime::selected::{SelectionArgs, refuse_both, refuse_names_everywhere};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::write_args::DryRun;
use trireme_cli_runtime::{duration, signals};
use trireme_client::ClientError;
use trireme_proto::v1::{ApiResource, DeleteRequest, PropagationPolicy};

/// Treatment of dependent objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Cascade {
    /// Delete them afterwards.
    #[default]
    #[value(alias = "true")]
    Background,
    /// Delete them first.
    Foreground,
    /// Keep them, without an owner.
    #[value(alias = "false")]
    Orphan,
}

impl From<Cascade> for PropagationPolicy {
    fn from(cascade: Cascade) -> Self {
        match cascade {
            Cascade::Background => Self::Background,
            Cascade::Foreground => Self::Foreground,
            Cascade::Orphan => Self::Orphan,
        }
    }
}

/// Time to wait until an object is gone that is created again.
const GONE_TIMEOUT: Duration = Duration::from_secs(300);

/// Flags of commands that delete an object to create it again, or after its use.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct DeletionArgs {
    /// Treatment of the dependents of a deleted object
    #[arg(long, value_enum, default_value_t, value_name = "HOW", hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "background")]
    cascade: Cascade,
    /// Seconds that a deleted pod has to stop
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true, hide = true)]
    grace_period: Option<i64>,
    /// Time to wait until a deleted object is gone
    #[arg(long, value_parser = duration::parse, value_name = "DURATION", hide = true)]
    timeout: Option<Duration>,
    /// Wait until deleted objects are gone; this is always done if they are created again
    #[arg(long, hide = true)]
    wait: bool,
}

impl DeletionArgs {
    /// Does not wait for the node of a pod.
    pub(crate) fn at_once() -> Self {
        Self {
            grace_period: Some(0),
            ..Self::default()
        }
    }

    /// Refuses flags that have no effect on a command that deletes nothing.
    pub(crate) fn require_force(&self) -> Result<(), Failure> {
        let flag = if self.grace_period.is_some_and(|seconds| seconds >= 0) {
            "--grace-period"
        } else if self.timeout.is_some_and(|timeout| !timeout.is_zero()) {
            "--timeout"
        } else {
            return Ok(());
        };
        Err(Failure::usage(format!("{flag} must have --force specified")))
    }

    /// Returns the request that deletes an object.
    pub(crate) fn request(&self, resource: &ApiResource, object: &Object) -> DeleteRequest {
        DeleteRequest {
            resource: Some(reference(resource, object.namespace(), object.name())),
            grace_period_seconds: self.grace_period.filter(|seconds| *seconds >= 0),
            propagation_policy: PropagationPolicy::from(self.cascade).into(),
            precondition_uid: object.uid().to_owned(),
            ..DeleteRequest::default()
        }
    }
}

/// Deletes an object and waits until it is gone.
pub(crate) async fn remove(
    resources: &Resources,
    resource: &ApiResource,
    object: &Object,
    how: &DeletionArgs,
) -> Result<()> {
    begin_removal(resources, resource, object, how).await?;
    await_removal(resources, resource, object, how).await
}

/// Deletes an object, unless it is gone.
pub(crate) async fn begin_removal(
    resources: &Resources,
    resource: &ApiResource,
    object: &Object,
    how: &DeletionArgs,
) -> Result<()> {
    match resources.delete(how.request(resource, object)).await {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Waits until a deleted object is gone.
pub(crate) async fn await_removal(
    resources: &Resources,
    resource: &ApiResource,
    object: &Object,
    how: &DeletionArgs,
) -> Result<()> {
    let victim = Victim {
        resource: resource.clone(),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
        place: String::new(),
    };
    let timeout = how.timeout.filter(|timeout| !timeout.is_zero());
    gone(resources, &victim, timeout.unwrap_or(GONE_TIMEOUT)).await
}

/// Flags of `delete`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme delete pod hello
  trireme delete deploy/hello svc/hello
  trireme delete -f hello.yaml
  trireme delete pods -l app=hello --now
  trireme delete pods --all -n shop --wait=false
  trireme delete namespace shop --dry-run

Before a namespace or a CustomResourceDefinition is deleted, the objects that go with it are shown. On a terminal, the command then
asks. Scripts are never asked.")]
pub struct DeleteArgs {
    /// TYPE NAME..., TYPE/NAME..., or TYPE with -l or --all
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    selection: SelectionArgs,
    /// All objects of the type in the namespace
    #[arg(long)]
    all: bool,
    /// All namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Seconds that a pod has to stop
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true)]
    grace_period: Option<i64>,
    /// Give pods one second to stop
    #[arg(long, conflicts_with = "grace_period")]
    now: bool,
    /// Show the objects, and ask before deleting them
    #[arg(short = 'i', long)]
    interactive: bool,
    /// Do not ask before deleting a namespace or a definition with its content
    #[arg(short = 'y', long, conflicts_with = "interactive")]
    yes: bool,
    /// Send the request to this path of the API server
    #[arg(long, value_name = "PATH", conflicts_with_all = ["resources", "recursive", "dry_run"])]
    raw: Option<String>,
    /// Delete at once, even if the node has not stopped the pod
    #[arg(long)]
    force: bool,
    /// Wait until the objects are gone
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    wait: bool,
    /// Time to wait; 0 waits without a limit
    #[arg(long, default_value = "0", value_parser = duration::parse, value_name = "DURATION")]
    timeout: Duration,
    /// Treatment of dependent objects
    #[arg(long, value_enum, default_value_t, value_name = "HOW", num_args = 0..=1, require_equals = true, default_missing_value = "background")]
    cascade: Cascade,
    /// Succeed if an object does not exist
    #[arg(long)]
    ignore_not_found: bool,
    /// Do everything except deleting
    #[arg(long, default_value_t, value_enum, value_name = "WHERE", num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    dry_run: DryRun,
    /// `name` to print only TYPE/NAME
    #[arg(short = 'o', long, value_parser = ["name"], value_name = "FORMAT")]
    output: Option<String>,
}

impl DeleteArgs {
    /// Returns the seconds that pods have to stop; `None` for their own.
    fn grace_period(&self) -> Result<Option<i64>, Failure> {
        let wanted = self.grace_period.filter(|seconds| *seconds >= 0);
        match (self.force, self.now, wanted) {
            (true, true, _) | (true, _, Some(1..)) => {
                let message = "--force and --grace-period greater than 0 cannot be specified together";
                Err(Failure::usage(message))
            }
            (true, false, _) => Ok(Some(0)),
            (false, true, _) => Ok(Some(1)),
            // Only a pod that has stopped is deleted at once without force.
            (false, false, wanted) => Ok(wanted.map(|seconds| seconds.max(1))),
        }
    }

    /// Returns true if a missing object is no failure. As in `kubectl`, others may delete a selected object meanwhile.
    fn ignores_missing(&self) -> bool {
        self.ignore_not_found || self.all || self.selection.is_given()
    }
}

/// Object to delete.
struct Victim {
    resource: ApiResource,
    namespace: String,
    name: String,
    uid: String,
    /// Manifest that names it, if there is one.
    place: String,
}

/// Runs `trireme delete`.
pub async fn run(args: DeleteArgs, session: &Session) -> Result<()> {
    if let Some(path) = &args.raw {
        let options = args.files.is_given().then(|| args.files.read_as_is()).transpose()?;
        return print_response(session, Method::DELETE, path, options.unwrap_or_default()).await;
    }
    let grace_period_seconds = args.grace_period()?;
    let discovery = session.discovery().await?;
    let resources = session.resources();
    let dry_run = args.dry_run != DryRun::None;
    let mut outcomes = Outcomes::default();
    let victims = find(&args, session, &discovery, &resources, &mut outcomes).await?;
    let has_content = preview::show(&victims, &discovery, &resources).await;
    let asks = args.interactive || (has_content && !args.yes && !dry_run && preview::is_attended());
    if asks && !victims.is_empty() && !are_confirmed(&victims)? {
        say("deletion is cancelled")?;
        return outcomes.finish();
    }
    if session.namespace_is_explicit && !args.all_namespaces && victims.iter().any(|v| !v.resource.namespaced) {
        warn("deleting cluster-scoped resources, not scoped to the provided namespace");
    }
    if args.force && !victims.is_empty() {
        warn(
            "Immediate deletion does not wait for confirmation that the running resource has been terminated. \
             The resource may continue to run on the cluster indefinitely.",
        );
    }
    let mut going = Vec::new();
    for victim in victims {
        let request = DeleteRequest {
            resource: Some(reference(&victim.resource, &victim.namespace, &victim.name)),
            grace_period_seconds,
            propagation_policy: PropagationPolicy::from(args.cascade).into(),
            precondition_uid: victim.uid.clone(),
            dry_run,
            ..Default::default()
        };
        let deleted = match args.dry_run {
            DryRun::Client => Ok(true),
            DryRun::None | DryRun::Server => delete(&resources, request, &victim).await,
        };
        if args.ignores_missing() && matches!(&deleted, Err(error) if Failure::of(error).exit == Exit::NotFound) {
            continue;
        }
        let Some(gone) = outcomes.note(deleted.map_err(|error| in_manifest(error, &victim.place)))? else {
            continue;
        };
        let done = if args.force { "force deleted" } else { "deleted" };
        let kind = qualified(&victim.resource);
        say(match args.output {
            Some(_) => format!("{kind}/{}", victim.name),
            None => format!("{kind} \"{}\" {done}{}", victim.name, args.dry_run.suffix()),
        })?;
        if !gone {
            going.push(victim);
        }
    }
    if args.wait && !dry_run && !going.is_empty() {
        signals::end_watch()?;
        let waits = going.iter().map(|victim| gone(&resources, victim, args.timeout));
        for gone in join_all(waits).await {
            outcomes.also(gone)?;
        }
    }
    outcomes.finish()
}

/// Shows the objects and asks whether to delete them.
fn are_confirmed(victims: &[Victim]) -> Result<bool> {
    say(format!(
        "You are about to delete the following {} resource(s):",
        victims.len()
    ))?;
    for victim in victims {
        say(format!("{}/{}", qualified(&victim.resource), victim.name))?;
    }
    is_confirmed()
}

/// Deletes one object. Returns true if it is gone. "Not found" is success if an earlier attempt lost its response.
async fn delete(resources: &Resources, request: DeleteRequest, victim: &Victim) -> Result<bool> {
    match resources.delete(request).await {
        Ok(answer) => Ok(answer.gone),
        Err(error @ ClientError::UnknownOutcome { .. }) => {
            let place = reference(&victim.resource, &victim.namespace, &victim.name);
            match resources.get_opt(&place).await {
                Ok(None) => Ok(true),
                Ok(Some(present)) if present.uid() != victim.uid => Ok(true),
                Ok(Some(present)) if !present.text("/metadata/deletionTimestamp").is_empty() => Ok(false),
                _ => Err(error.into()),
            }
        }
        Err(error) => Err(error.into()),
    }
}

async fn find(
    args: &DeleteArgs,
    session: &Session,
    discovery: &Discovery,
    resources: &Resources,
    outcomes: &mut Outcomes,
) -> Result<Vec<Victim>> {
    let mut named = Vec::new();
    let mut victims = Vec::new();
    refuse_both(&args.files, &args.resources)?;
    if args.files.is_given() {
        for document in args.selection.documents(&args.files).await? {
            let found = discovery.of_document(&document).and_then(|resource| {
                let namespace = session.namespace_of(&document.object, resource)?;
                Ok((resource.clone(), namespace.to_owned()))
            });
            match found {
                Ok((resource, namespace)) => {
                    named.push((resource, namespace, document.object.name().to_owned(), document.place));
                }
                Err(failure) => drop(outcomes.note::<()>(Err(failure.into()))?),
            }
        }
    }
    let targets = if args.files.is_given() {
        Vec::new()
    } else {
        args.selection.targets(args.all, &args.resources, discovery)?
    };
    refuse_names_everywhere(&targets, args.all_namespaces)?;
    for target in targets {
        if target.names.is_empty() {
            let namespace = if args.all_namespaces { "" } else { &session.namespace };
            let place = reference(&target.resource, namespace, "");
            let found = outcomes.also(resources.list(&place, &args.selection.selection()).await)?;
            for object in found.into_iter().flatten() {
                victims.push(Victim {
                    resource: target.resource.clone(),
                    namespace: object.namespace().to_owned(),
                    name: object.name().to_owned(),
                    uid: object.uid().to_owned(),
                    place: String::new(),
                });
            }
        }
        let of_arguments = target.names.into_iter().map(|name| {
            let namespace = session.namespace.clone();
            (target.resource.clone(), namespace, name, String::new())
        });
        named.extend(of_arguments);
    }
    if named.is_empty() && victims.is_empty() && !outcomes.has_failed() {
        say("No resources found")?;
    }
    for (resource, namespace, name, place) in named {
        if args.dry_run == DryRun::Client && !args.interactive {
            let uid = String::new();
            victims.push(Victim {
                resource,
                namespace,
                name,
                uid,
                place,
            });
            continue;
        }
        // With the uid, the deletion is safe to repeat, and a new object with the same name does not count.
        match resources.get(&reference(&resource, &namespace, &name)).await {
            Ok(object) => victims.push(Victim {
                uid: object.uid().to_owned(),
                resource,
                namespace,
                name,
                place,
            }),
            Err(error) => {
                let missing = error
                    .downcast_ref::<ClientError>()
                    .is_some_and(ClientError::is_not_found);
                if !(missing && args.ignores_missing()) {
                    outcomes.note::<()>(Err(in_manifest(error, &place)))?;
                }
            }
        }
    }
    Ok(victims)
}

/// Names the manifest of an object that could not be deleted.
fn in_manifest(error: anyhow::Error, place: &str) -> anyhow::Error {
    match place {
        "" => error,
        place => error.context(format!("error when deleting {place:?}")),
    }
}

/// Waits until an object is gone, or until the timeout.
async fn gone(resources: &Resources, victim: &Victim, timeout: Duration) -> Result<()> {
    let mut follow = Follow::object(resources, &victim.resource, &victim.namespace, &victim.name);
    let is_gone = |now: &Follow| {
        let present = now.first().is_some_and(|object| object.uid() == victim.uid);
        Ok((!present).then_some(()))
    };
    let waiting = follow.until(is_gone);
    if timeout.is_zero() {
        return waiting.await;
    }
    tokio::time::timeout(timeout, waiting).await.unwrap_or_else(|_| {
        let help = format!("see `trireme why {}/{}`", qualified(&victim.resource), victim.name);
        let message = format!(
            "timed out waiting for the condition on {}/{}",
            victim.resource.plural, victim.name
        );
        Err(Failure::new(Exit::Timeout, message).help(help).into())
    })
}
