//! `uninstall` command: removes the servers and agents that `install` has made from this machine.

use std::path::Path;

use anyhow::{Context, Result};
use clap::Args;
use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::output::{is_confirmed, print, warn};
use trireme_cli_runtime::session::Session;
use trireme_node_agent::{AgentConfig, LOGIND_CONFIGURATION};
use trireme_proto::v1::{Member, StatusResponse};

use crate::args;
use crate::command::cluster::{remove_member, transfer_leadership};
use crate::command::server::identity_in;
use crate::config_file::flags::{failure_in, parse_alone};
use crate::config_file::{ConfigFile, DEFAULT_PATH, edit};
use crate::install::delete::delete_data;
use crate::install::prepare::cluster_seen_by;
use crate::install::removal::{Installed, Standing, VOLUMES, contents, describe};
use crate::install::target::Target;
use crate::install::unit::{PACKAGED_UNITS, UNITS};
use crate::install::{machine, service};
use crate::local::progress::Progress;

/// Program that `install` copies.
const PROGRAM: &str = "/usr/local/bin/trireme";

/// Mode of the configuration file, which can contain a token.
const CONFIG_MODE: u32 = 0o600;

/// Flags of `uninstall`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme uninstall
  trireme uninstall agent --yes --delete-volumes

The data directories are those in /etc/trireme/config.yaml. The command lists what it deletes, and asks. Mounted directories in them
are not deleted. A server first leaves its cluster. If it cannot, nothing is deleted without --force.")]
pub(crate) struct UninstallArgs {
    /// Remove only this one (default: both)
    #[arg(value_enum)]
    daemon: Option<Daemon>,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// Also delete the persistent volumes of this machine
    #[arg(long)]
    delete_volumes: bool,
    /// Delete a server's data even if it cannot leave its cluster
    #[arg(long)]
    force: bool,
}

/// A daemon that is to be removed.
struct Found {
    installed: Installed,
    /// Configuration of the agent, whose pods must end.
    agent: Option<AgentConfig>,
}

pub(crate) async fn run(args: UninstallArgs) -> Result<()> {
    let path = Path::new(DEFAULT_PATH);
    let file = ConfigFile::read(path)?;
    let mut found = Vec::new();
    for daemon in Daemon::ALL {
        if args.daemon.is_none_or(|chosen| chosen == daemon) && file.section(daemon).is_some() {
            found.push(find(&file, daemon)?);
        }
    }
    if found.is_empty() {
        let message = format!("{DEFAULT_PATH} has no server or agent that could be removed");
        return Err(Failure::new(Exit::NotFound, message)
            .help("`trireme down --wipe` removes a local cluster")
            .into());
    }
    let server = found.iter().find(|one| one.installed.daemon == Daemon::Server);
    let membership = match server {
        Some(server) => Membership::read(&server.installed).await,
        None => None,
    };
    let installed: Vec<Installed> = found.iter().map(|one| one.installed.clone()).collect();
    let contents = contents(&installed, args.delete_volumes);
    let standing = membership.as_ref().map_or(Standing::Unknown, Membership::standing);
    if standing == Standing::Unknown && server.is_some_and(|server| server.installed.has_run()) && !args.force {
        return Err(still_member("its cluster does not answer"));
    }
    print(&describe(&installed, standing, &contents))?;
    if !args.yes && !is_confirmed()? {
        return Err(Failure::new(Exit::Other, "nothing was changed").into());
    }
    let progress = Progress::start();
    // The cluster can refuse this step, so nothing stops before it.
    if let (Some(server), Some(membership)) = (server, &membership)
        && let Err(error) = membership.leave(&progress).await
    {
        if !args.force {
            return Err(still_member(&format!("{error:#}")));
        }
        warn(format!(
            "the cluster still counts this server; run on another one: trireme cluster remove {}",
            server.installed.name
        ));
    }
    // The agent first: its pods need the servers to end properly.
    for one in found.iter().rev() {
        stop(one, &progress).await?;
    }
    // Only now, because an agent that has only settings can name the directory of the server.
    for one in found
        .iter()
        .filter(|one| one.agent.is_none() || !one.installed.has_run())
    {
        require_unused(&one.installed.data_dir)?;
    }
    for path in &contents.deleted {
        delete_data(path).with_context(|| format!("cannot delete {}", path.display()))?;
    }
    for one in &installed {
        // Files that are not ours keep it.
        let _ = std::fs::remove_dir(&one.data_dir);
    }
    remove_files(&installed).await?;
    progress.step("done");
    Ok(())
}

/// Returns the error for a server that cannot leave. The others may need its vote, or a recovery may need its data.
fn still_member(why: &str) -> anyhow::Error {
    let message = format!("the server cannot leave its cluster, so nothing was deleted: {why}");
    Failure::new(Exit::Unavailable, message)
        .help("start the servers and run the command again; or pass --force if the cluster does not need this server's data")
        .into()
}

/// Reads the settings of a daemon, and looks into its data directory.
fn find(file: &ConfigFile, daemon: Daemon) -> Result<Found> {
    let mut settings = file.section(daemon).cloned().unwrap_or_default();
    if daemon == Daemon::Agent {
        // Only a running agent needs it.
        settings.entry("join").or_insert_with(|| "localhost:6443".into());
    }
    let in_file = |failure| failure_in(Path::new(DEFAULT_PATH), daemon, failure);
    let (name, data_dir, agent) = match parse_alone(&settings, daemon).map_err(in_file)? {
        args::Command::Server(args) => {
            let config = args.config().map_err(in_file)?;
            (config.name, config.data_dir, None)
        }
        args::Command::Agent(args) => {
            let config = args.config().map_err(in_file)?;
            (config.node_name.clone(), config.data_dir.clone(), Some(config))
        }
        _ => unreachable!("only daemons have settings"),
    };
    let names = |directory: &Path| -> Vec<String> {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        entries
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect()
    };
    let installed = Installed {
        daemon,
        name,
        entries: names(&data_dir),
        has_volumes: !names(&data_dir.join(VOLUMES)).is_empty(),
        data_dir,
    };
    Ok(Found { installed, agent })
}

/// Stops a daemon, and the pods of an agent.
async fn stop(found: &Found, progress: &Progress) -> Result<()> {
    let service = found.installed.daemon.service();
    let has_unit = [UNITS, PACKAGED_UNITS]
        .iter()
        .any(|directory| Path::new(&format!("{directory}/{service}.service")).exists());
    if service::has_systemd() && has_unit {
        service::systemctl(&["disable", "--now", "--quiet", service]).await?;
        progress.step(format!("{service} has stopped"));
    }
    if let Some(config) = found.agent.as_ref().filter(|_| found.installed.has_run()) {
        trireme_node_agent::teardown(config)
            .await
            .context("the pods of this machine may still run, so nothing was deleted")?;
        progress.step("the pods of this machine have ended");
    }
    Ok(())
}

/// Fails if a process has a file in the directory open.
fn require_unused(data_dir: &Path) -> Result<()> {
    if let Some(user) = machine::user_of(data_dir) {
        let message = format!("{user} uses {}, so nothing was deleted", data_dir.display());
        return Err(Failure::new(Exit::Local, message)
            .help("stop it, and run the command again")
            .into());
    }
    Ok(())
}

/// Removes units and settings, and the program if no daemon is left.
async fn remove_files(installed: &[Installed]) -> Result<()> {
    let target = Target::new(None);
    let mut config = Some(target.read(DEFAULT_PATH)?);
    for one in installed {
        target.remove(&format!("{UNITS}/{}.service", one.daemon.service()))?;
        target.remove(one.daemon.first_start_file())?;
        if one.daemon == Daemon::Agent {
            target.remove(LOGIND_CONFIGURATION)?;
        }
        config = match config {
            Some(config) => edit::remove(&config, one.daemon)?,
            None => None,
        };
    }
    match config {
        Some(config) => target.write(DEFAULT_PATH, &config, CONFIG_MODE).map(drop)?,
        None => {
            target.remove(DEFAULT_PATH)?;
            target.remove(PROGRAM)?;
            // Other files of the administrator can be beside the settings.
            let _ = Path::new(DEFAULT_PATH).parent().map(std::fs::remove_dir);
            let run_directory = Path::new(Daemon::Agent.first_start_file()).parent();
            let _ = run_directory.map(std::fs::remove_dir);
        }
    }
    if service::has_systemd() {
        service::systemctl(&["daemon-reload"]).await?;
    }
    Ok(())
}

/// A server's access to its cluster.
struct Membership {
    session: Session,
    status: StatusResponse,
    /// Id of the server. Its name may belong to the server that has replaced it.
    id: u64,
    /// Id of its cluster. A restored cluster can answer at the same address, and have another server with this id.
    cluster_id: String,
}

impl Membership {
    /// Asks the cluster. Returns `None` if it does not answer.
    async fn read(server: &Installed) -> Option<Self> {
        let identity = identity_in(&server.data_dir)?;
        let (session, status) = cluster_seen_by(&server.data_dir, Vec::new()).await?;
        Some(Self {
            status,
            session,
            id: identity.server_id,
            cluster_id: identity.cluster_id,
        })
    }

    fn standing(&self) -> Standing {
        match (self.own(), self.status.members.len()) {
            (None, _) => Standing::Removed,
            (Some(_), 1) => Standing::Only,
            (Some(_), count) => Standing::OneOf(count),
        }
    }

    fn own(&self) -> Option<&Member> {
        let found = self.status.members.iter().find(|member| member.id == self.id);
        found.filter(|_| self.status.cluster_id == self.cluster_id)
    }

    /// Removes the server from the cluster, so that the others do not wait for it.
    async fn leave(&self, progress: &Progress) -> Result<()> {
        let members = &self.status.members;
        let Some(own) = self.own().filter(|_| members.len() > 1) else {
            return Ok(());
        };
        let heir = members
            .iter()
            .find(|member| member.id != own.id && member.health == "Healthy");
        let leave = async {
            match heir {
                Some(heir) if own.id == self.status.leader_id => transfer_leadership(&self.session, heir.id).await?,
                _ => {}
            }
            remove_member(&self.session, own.id).await
        };
        let left = tokio::time::timeout(limits::FAREWELL_TIMEOUT, leave).await;
        left.context("a majority of the servers did not answer")??;
        progress.step(format!("{} has left the cluster", own.name));
        Ok(())
    }
}
