//! `cluster restore` and `cluster recover` commands: create a new cluster from a backup or from a surviving server.
//! Both work on a local data directory.

use std::path::{Path, PathBuf};

use anyhow::{Error, Result};
use clap::Args;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::{print, say};
use trireme_control_plane::server::{
    ForceNewClusterError, OldKeys, Restore, inspect, recover as recover_data, restore as restore_backup,
};
use trireme_kinds::human::shell_word;
use trireme_pki::encryption::RecoveryError;
use trireme_store::{BackupError, RecoverError, RestoreError, SurvivingReplica};

use super::backup::source::{SourceArgs, failure, show_step, warn_unless_exact};
use crate::command::server::host_name;
use crate::local::layout::Layout;

/// Flags of `cluster restore`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster restore monday.backup --recovery-key k --data-dir /d --name a
  trireme cluster restore monday.backup --without-secrets --data-dir /t --name t
  trireme cluster restore /backups --at 15m --recovery-key k --data-dir /d
  trireme cluster restore s3://backups/shop --recovery-key k --data-dir /d

This creates the first server of a cluster with a new id. Start it with `trireme install server`, and let others join it as usual;
for the data directory of a server of `trireme up`, run that again.
The certificates of agents and administrators stay valid, so make sure that no server of the old cluster is running. With
--new-authority, they are invalid: agents join again with tokens, and keep their names. Use it to test a backup.
Resource versions start far above all old ones, so that clients restart their watches.")]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Data directory of the new server; must be empty or not exist
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The new server's name (default: the host's name)
    #[arg(long)]
    name: Option<String>,
    /// Leave out all Secrets, if the recovery key and all pki directories are lost
    #[arg(long, conflicts_with_all = ["recovery_key", "pki_dir"])]
    without_secrets: bool,
    /// Create a new certificate authority, so that the old cluster's certificates are invalid
    #[arg(long)]
    new_authority: bool,
}

/// Flags of `cluster recover`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster recover --data-dir /var/lib/trireme
  trireme cluster recover --data-dir /var/lib/trireme --yes-i-may-lose-writes

Use this when most servers are lost for good and the rest have no quorum. Stop the server first. Without the last flag, it
only shows what would be kept and what may be lost. If several servers are left, use the one whose last log entry has
the highest term, and among these the highest index.")]
pub(crate) struct RecoverArgs {
    /// Data directory of the surviving server
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Do it, and lose writes that only the other servers have
    #[arg(long)]
    yes_i_may_lose_writes: bool,
}

/// Runs `cluster restore`.
pub(crate) async fn restore(args: RestoreArgs) -> Result<()> {
    let RestoreArgs {
        source,
        data_dir,
        name,
        without_secrets,
        new_authority,
    } = args;
    let name = name.map_or_else(host_name, Ok)?;
    let keys = source.keys()?.or(without_secrets.then_some(OldKeys::Lost));
    let keeps_authority = !new_authority && matches!(keys, Some(OldKeys::Recovery(_) | OldKeys::Directory(_)));
    let wish = Restore {
        from: source.selection()?,
        data_dir: data_dir.clone(),
        name: name.clone(),
        keys,
        new_authority,
    };
    let restored = restore_backup(wish).await;
    show_step("");
    let (header, cluster, point) = restored.map_err(explain)?;
    warn_unless_exact(&point);
    let log = match point.changed_at {
        Some(time) if point.segments > 0 => format!(", with the log up to {time}"),
        Some(_) | None => String::new(),
    };
    let agents = if keeps_authority {
        "The certificates of agents and administrators stay valid, unless `rotate-ca` ran after these keys were saved.\n\
         Tokens, permissions and nodes that were revoked after the backup work again: revoke them anew."
    } else {
        "The certificate authority is new: remove `identity` in each agent's data directory, and let it join with a token\n\
         (`trireme token create`). Its pods and volumes stay."
    };
    let start = start_command(&name, &data_dir);
    say(format!(
        "{} restored{log}: revision {} of cluster {}; it continues with revision {}.\n{agents}\nStart its first server, and \
         then let others join (`trireme cluster add`).\nMove their old data directories aside first: with these, they would \
         revive the old cluster.\n\n  {start}\n",
        point.backup, cluster.former_revision, header.cluster_id, cluster.revision,
    ))
}

/// Returns the command that starts a restored server.
fn start_command(name: &str, data_dir: &Path) -> String {
    match Layout::of_server(data_dir) {
        Some(local) => format!("trireme up --data-dir {}", shell_word(local.root().display())),
        None => format!(
            "trireme install server --name {} --data-dir {}",
            shell_word(name),
            shell_word(data_dir.display())
        ),
    }
}

/// Runs `cluster recover`.
pub(crate) async fn recover(args: RecoverArgs) -> Result<()> {
    let data_dir = args.data_dir;
    if !args.yes_i_may_lose_writes {
        let survivor = inspect(&data_dir).await.map_err(explain)?;
        print(&report(&survivor))?;
        return Err(
            Failure::new(Exit::Conflict, "nothing was changed: a recovery may lose writes")
                .help("if the other servers are lost for good, run it again with --yes-i-may-lose-writes")
                .into(),
        );
    }
    let (survivor, cluster) = recover_data(&data_dir).await.map_err(explain)?;
    print(&report(&survivor))?;
    say(format!(
        "\nrecovered: a cluster of one, server id {}, revision {} continues as {}.\n{}",
        cluster.server_id,
        cluster.former_revision,
        cluster.revision,
        next_steps(&data_dir)
    ))
}

/// Tells how to start the recovered server, and what to do with the others.
fn next_steps(data_dir: &Path) -> String {
    match Layout::of_server(data_dir) {
        Some(local) => format!(
            "The old servers must never run again: first delete their data, all other directories in {}. Then \
             `trireme up --data-dir {}` starts the server, and adds the others anew.",
            local.server("").display(),
            shell_word(local.root().display())
        ),
        None => {
            "Start it as before: `systemctl start trireme-server`.\nThe old servers must never run again: delete their \
                 data, and add new ones (`trireme cluster add`)."
                .to_owned()
        }
    }
}

fn report(survivor: &SurvivingReplica) -> String {
    let SurvivingReplica {
        cluster_id,
        server_id,
        members,
        last_entry: (term, index),
        committed_index,
        applied: _,
    } = survivor;
    let open = index.saturating_sub(*committed_index);
    let open = match open {
        0 => String::new(),
        1 => " The last of them may not have been acknowledged; it is kept too.".to_owned(),
        more => format!(" The last {more} of them may not have been acknowledged; they are kept too."),
    };
    format!(
        "Server {server_id} of cluster {cluster_id} (servers {}).\n\
         Kept: everything up to entry {index} (term {term}), where its log ends.{open}\n\
         Lost: writes that were acknowledged after that and never reached this server. There is no way to \
         find out if there are any.\n",
        members.join(", ")
    )
}

/// Adds exit code and remedy to an error.
pub(super) fn explain(error: ForceNewClusterError) -> Error {
    let whole = |error: ForceNewClusterError| {
        let error = Error::new(error);
        Failure::of(&error).message
    };
    let (exit, help) = match &error {
        ForceNewClusterError::Restore { source, .. } => match source {
            RestoreError::Backup(BackupError::Io(_)) => (Exit::Local, "check the name of the backup"),
            RestoreError::Backup(_) => (Exit::Invalid, "nothing was changed; use another backup"),
            RestoreError::NotEmpty { .. } | RestoreError::Write(_) => (Exit::Local, "nothing was changed"),
        },
        ForceNewClusterError::Source(problem) => return failure(problem.clone()).into(),
        ForceNewClusterError::Recover { source, .. } => match source {
            RecoverError::Nothing { .. } => (Exit::Local, "pass the data directory that the server was started with"),
            RecoverError::Damaged(_) => (Exit::Invalid, "nothing was changed"),
            RecoverError::Write(_) => (Exit::Local, "stop the server first, if it is running"),
        },
        ForceNewClusterError::KeyNeeded { .. } => (
            Exit::Usage,
            "pass --recovery-key FILE or --pki-dir DIR; if all keys are lost, pass --without-secrets",
        ),
        ForceNewClusterError::Recovery(RecoveryError::OtherKey { .. }) | ForceNewClusterError::OtherCluster { .. } => (
            Exit::Invalid,
            "nothing was changed; use the keys of the cluster that made the backup",
        ),
        ForceNewClusterError::Recovery(_) => (Exit::Invalid, "nothing was changed; use another backup, or --pki-dir"),
        ForceNewClusterError::NoRecoveryKey => (Exit::Usage, "leave out --recovery-key, or pass --pki-dir"),
        ForceNewClusterError::State(_) => (Exit::Local, "nothing was changed"),
        ForceNewClusterError::NotEmpty { .. } => (
            Exit::Local,
            "choose another --data-dir, or move this one aside; an old server's directory holds backups and their keys",
        ),
        ForceNewClusterError::Directory(_) | ForceNewClusterError::Pki(_) | ForceNewClusterError::Io { .. } => {
            (Exit::Local, "")
        }
    };
    Failure::new(exit, whole(error)).help(help).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_says_what_is_kept_and_what_may_be_lost() {
        let survivor = |committed_index| SurvivingReplica {
            cluster_id: "c".to_owned(),
            server_id: 2,
            members: vec!["oar-1".to_owned(), "oar-2".to_owned()],
            last_entry: (5, 120),
            committed_index,
            applied: (100, 90),
        };
        let told = report(&survivor(117));
        assert!(told.contains("servers oar-1, oar-2"), "{told}");
        assert!(told.contains("up to entry 120 (term 5)"), "{told}");
        assert!(
            told.contains("The last 3 of them may not have been acknowledged"),
            "{told}"
        );
        assert!(told.contains("Lost: writes"), "{told}");
        assert!(!report(&survivor(120)).contains("may not have been"));
    }

    #[test]
    fn a_shell_can_run_the_start_command() {
        assert_eq!(
            start_command("oar-1", Path::new("/my data")),
            "trireme install server --name oar-1 --data-dir '/my data'"
        );
    }
}
