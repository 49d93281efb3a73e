//! Prepares an installation: reads what is there, and lets `plan` and `checks` decide.

use std::path::{Path, PathBuf};

use anyhow::Result;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::session::{ConnectArgs, Session};
use trireme_client::token::{CaDigest, Token};
use trireme_proto::v1::StatusResponse;

use super::checks::{self, Finding, Needs};
use super::plan::{self, Plan};
use super::target::Target;
use super::{machine, service};
use crate::args;
use crate::command::server::{default_name, identity_in, known_host};
use crate::config_file::flags::parse_alone;
use crate::config_file::{ConfigFile, DEFAULT_PATH, Settings, edit};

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
    if daemon == Daemon::Agent && !is_image && file.section(daemon).is_some() {
        keep_agent_directory(plan::data_dir(daemon, &present), &data_dir)?;
    }
    let has_joined = !is_image && has_joined(daemon, &data_dir, &plan.first)?;
    if daemon == Daemon::Server && has_joined {
        refuse_replaced(&data_dir, &plan.first).await?;
    }
    plan.check_cluster(daemon, &section, is_image || has_joined)?;
    let mut whole = section.clone();
    if !has_joined {
        whole.extend(plan.first.clone());
    }
    let command = parse_alone(&whole, daemon)?;
    let findings = if is_image {
        Vec::new()
    } else {
        if let args::Command::Server(server) = parse_alone(&whole, daemon)? {
            // Without root, the checks below report that instead.
            if nix::unistd::geteuid().is_root() {
                crate::virtual_ip::check_flag(&server.config()?).await?;
            }
        }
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
    let identity = match daemon {
        Daemon::Server => "server.json",
        Daemon::Agent => "identity/node.pem",
    };
    if !data_dir.join(identity).exists() {
        return Ok(false);
    }
    let known = known_authorities(daemon, data_dir);
    let token = first
        .get("token")
        .and_then(|token| token.as_str()?.parse::<Token>().ok());
    match token {
        Some(token) if !known.is_empty() && !known.contains(&token.ca_digest) => {
            let message = format!("{} belongs to another cluster than the token", data_dir.display());
            let help = match daemon {
                Daemon::Server => {
                    "run `trireme uninstall` first, or choose another directory with --data-dir".to_owned()
                }
                Daemon::Agent => format!(
                    "if that cluster has a new authority, remove {} and repeat this; pods and volumes stay. For another cluster, run \
                     `trireme uninstall` first",
                    data_dir.join("identity").display()
                ),
            };
            Err(Failure::new(Exit::WrongCluster, message).help(help))
        }
        _ => Ok(daemon == Daemon::Server || !trireme_node_client::identity::has_expired(data_dir)),
    }
}

/// Fails if the servers to join belong to a cluster that a restore has made from this one. It has the same authority. Two old servers
/// would elect a leader, and serve the old state beside the new one.
async fn refuse_replaced(data_dir: &Path, first: &Settings) -> Result<(), Failure> {
    let given = first.get("join").into_iter();
    let addresses = given.flat_map(|join| join.as_array().map_or(std::slice::from_ref(join), Vec::as_slice));
    let addresses: Vec<String> = addresses.filter_map(|join| join.as_str().map(str::to_owned)).collect();
    let Some(identity) = identity_in(data_dir).filter(|_| !addresses.is_empty()) else {
        return Ok(());
    };
    match cluster_seen_by(data_dir, addresses).await {
        Some((_, status)) if status.cluster_id != identity.cluster_id => {
            let message = format!(
                "{} belongs to a cluster that the one to join has replaced",
                data_dir.display()
            );
            Err(Failure::new(Exit::WrongCluster, message)
                .help("stop this server, move that directory aside with its backups, and repeat this"))
        }
        _ => Ok(()),
    }
}

/// Asks for the status of a cluster with the credentials in a server's directory: at `addresses`, or else at those of its own cluster.
/// Returns `None` without an answer.
pub(crate) async fn cluster_seen_by(data_dir: &Path, addresses: Vec<String>) -> Option<(Session, StatusResponse)> {
    let session = Session::open(&ConnectArgs {
        kubeconfig: Some(data_dir.join("admin.kubeconfig").display().to_string()),
        server: addresses,
        ..ConnectArgs::default()
    });
    let session = session.ok()?;
    let status = tokio::time::timeout(limits::FAREWELL_TIMEOUT, session.client.cluster_status()).await;
    Some((session, status.ok()?.ok()?))
}

/// Fails if an installed agent would leave its data directory behind. Its containers would run on unseen, and their replacements would get
/// empty volumes.
fn keep_agent_directory(installed: &Path, wanted: &Path) -> Result<(), Failure> {
    let is_same = installed.canonicalize().ok() == wanted.canonicalize().ok();
    if is_same || !installed.join("installation").exists() || wanted.join("installation").exists() {
        return Ok(());
    }
    let message = format!(
        "the installed agent has its pods and volumes in {}",
        installed.display()
    );
    let help = "keep that directory, or drain the node, run `trireme uninstall` and move the volumes";
    Err(Failure::new(Exit::Conflict, message).help(help))
}

/// Returns the present authorities of a member's cluster, and those at its join. Scripts keep their token after a rotation.
fn known_authorities(daemon: Daemon, data_dir: &Path) -> Vec<CaDigest> {
    let in_file = |file: &str| -> Vec<CaDigest> {
        let pem = std::fs::read(data_dir.join(file)).unwrap_or_default();
        CertificateDer::pem_slice_iter(&pem)
            .map_while(Result::ok)
            .map(|der| CaDigest::of_der(&der))
            .collect()
    };
    match daemon {
        Daemon::Server => {
            let joined = identity_in(data_dir).and_then(|identity| identity.joined_authority?.parse::<CaDigest>().ok());
            in_file("pki/ca.crt").into_iter().chain(joined).collect()
        }
        Daemon::Agent => ["identity/ca.pem", "identity/joined-ca.pem"].map(in_file).concat(),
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;
    use trireme_client::token::TokenRole;

    use super::*;

    #[test]
    fn an_agent_does_not_leave_its_directory_behind() {
        let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let is_allowed = |wanted: &Path| keep_agent_directory(old.path(), wanted).is_ok();
        assert!(is_allowed(new.path()), "it has never joined");
        std::fs::write(old.path().join("installation"), "secret").unwrap();
        assert!(is_allowed(old.path()) && !is_allowed(new.path()) && !is_allowed(&new.path().join("missing")));
        std::fs::write(new.path().join("installation"), "secret").unwrap();
        assert!(is_allowed(new.path()), "it was copied");
    }

    #[test]
    fn the_token_of_the_join_is_accepted_after_a_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let [old, new, foreign] = ["AAAA", "BBBB", "CCCC"]
            .map(|body| format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n"));
        let server = json!({
            "cluster_id": "c", "server_id": 1, "name": "a", "api_address": "a:1", "peer_address": "a:2",
            "founder": false, "joined_authority": CaDigest::of_pem(&old).unwrap().to_string(),
        });
        for (file, content) in [
            ("server.json", &server.to_string()),
            ("pki/ca.crt", &new),
            ("identity/node.pem", &new),
            ("identity/ca.pem", &new),
            ("identity/joined-ca.pem", &old),
        ] {
            let path = directory.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        for (authority, is_accepted) in [(old, true), (new, true), (foreign, false)] {
            let token = Token {
                role: TokenRole::Node,
                ca_digest: CaDigest::of_pem(&authority).unwrap(),
                id: "abc123".into(),
                secret: "s".repeat(32),
            };
            let first = Settings::from_iter([("token".to_owned(), token.to_string().into())]);
            for daemon in Daemon::ALL {
                assert_eq!(has_joined(daemon, directory.path(), &first).is_ok(), is_accepted);
            }
        }
    }
}
