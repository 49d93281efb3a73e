//! Prepares an installation: reads what is there, and lets `plan` and `checks` decide.

use std::path::{Path, PathBuf};

use anyhow::Result;
use trireme_client::token::{CaDigest, Token};

use super::checks::{self, Finding, Needs};
use super::plan::{self, Plan};
use super::target::Target;
use super::{machine, service};
use crate::args;
use crate::command::server::{default_name, known_host};
use crate::config_file::flags::parse_alone;
use crate::config_file::{ConfigFile, DEFAULT_PATH, Daemon, Settings, edit};
use crate::exit::{Exit, Failure};

/// Content of the files, and what the start needs.
pub(crate) struct Prepared {
    pub(crate) config: String,
    /// Environment of the first start; empty if the daemon belongs to a cluster already.
    pub(crate) environment: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) has_joined: bool,
}

/// Decides about the files, and checks settings and machine. With a `root`, the files are for an image.
pub(crate) async fn prepare(
    daemon: Daemon,
    given: Settings,
    root: Option<PathBuf>,
) -> Result<(Prepared, Vec<Finding>)> {
    let is_image = root.is_some();
    let target = Target::new(root);
    let file = ConfigFile::read(&target.place(DEFAULT_PATH))?;
    let present = file.section(daemon).cloned().unwrap_or_default();
    let merged = |over: &Settings| present.clone().into_iter().chain(over.clone()).collect::<Settings>();
    let host = if is_image {
        None
    } else {
        Some(default_name(daemon, plan::data_dir(daemon, &merged(&given)))?)
    };
    let plan = Plan::new(daemon, given, &present, host.as_deref())?;
    let section = merged(&plan.lasting);
    let data_dir = plan::data_dir(daemon, &section).to_owned();
    let has_joined = !is_image && has_joined(daemon, &data_dir, &plan.first)?;
    plan.check_cluster(daemon, &section, is_image || has_joined)?;
    let mut whole = section.clone();
    if !has_joined {
        whole.extend(plan.first.clone());
    }
    let command = parse_alone(&whole, daemon)?;
    let findings = if is_image {
        Vec::new()
    } else {
        let is_running = service::is_active(daemon).await || (has_joined && !service::has_systemd());
        checks::check(&machine::look(&data_dir), &needs(command, &whole, is_running)?)
    };
    let prepared = Prepared {
        config: edit::set(&target.read(DEFAULT_PATH)?, daemon, &plan.lasting)?,
        environment: if has_joined { String::new() } else { plan.environment()? },
        data_dir,
        has_joined,
    };
    Ok((prepared, findings))
}

/// Returns true if the data directory belongs to a member of a cluster. Fails if a given token is of another cluster.
pub(crate) fn has_joined(daemon: Daemon, data_dir: &Path, first: &Settings) -> Result<bool, Failure> {
    let (identity, authority) = match daemon {
        Daemon::Server => ("server.json", "pki/ca.crt"),
        Daemon::Agent => ("identity/node.pem", "identity/ca.pem"),
    };
    if !data_dir.join(identity).exists() {
        return Ok(false);
    }
    let known = std::fs::read_to_string(data_dir.join(authority)).unwrap_or_default();
    let known = CaDigest::of_pem(&known);
    let token = first
        .get("token")
        .and_then(|token| token.as_str()?.parse::<Token>().ok());
    match (known, token) {
        (Some(known), Some(token)) if known != token.ca_digest => {
            let message = format!("{} belongs to another cluster than the token", data_dir.display());
            Err(Failure::new(Exit::WrongCluster, message)
                .help("run `trireme uninstall` first, or choose another directory with --data-dir"))
        }
        _ => Ok(true),
    }
}

/// Returns what a daemon with these settings needs. One that runs has its ports.
pub(crate) fn needs(command: args::Command, settings: &Settings, is_running: bool) -> Result<Needs, Failure> {
    let has_containers = settings.get("runtime").is_none_or(|runtime| runtime != "process");
    match command {
        args::Command::Server(args) => {
            let config = args.config()?;
            let ports = [
                ("--listen", Some(config.listen)),
                ("--peer-listen", Some(config.peer_listen)),
                ("--etcd-listen", config.etcd_listen.map(|etcd| etcd.address)),
            ];
            let ports = ports.into_iter().filter(|_| !is_running);
            let is_detected = config.listen.ip().is_unspecified()
                && !settings.contains_key("advertise-address")
                && !settings.contains_key("join")
                && known_host(&config.data_dir).is_none();
            Ok(Needs {
                daemon: Daemon::Server,
                lacks_address: is_detected && config.advertise_host == "127.0.0.1",
                data_dir: config.data_dir,
                ports: ports
                    .filter_map(|(flag, port)| Some(machine::port(flag, port?)))
                    .collect(),
                starts_containerd: false,
                has_containers: false,
            })
        }
        args::Command::Agent(args) => Ok(Needs {
            daemon: Daemon::Agent,
            data_dir: args.config()?.data_dir,
            ports: Vec::new(),
            lacks_address: false,
            starts_containerd: has_containers && !settings.contains_key("containerd-socket"),
            has_containers,
        }),
        _ => unreachable!("only daemons have settings"),
    }
}
