//! Prepares an installation: reads what is there, and lets `plan` and `checks` decide.

use std::path::{Path, PathBuf};

use anyhow::Result;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use trireme_client::token::{CaDigest, Token};

use super::checks::{self, Finding, Needs};
use super::plan::{self, Plan};
use super::target::Target;
use super::{machine, service};
use crate::args;
use crate::command::server::{default_name, identity_in, known_host};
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
            Err(Failure::new(Exit::WrongCluster, message)
                .help("run `trireme uninstall` first, or choose another directory with --data-dir"))
        }
        _ => Ok(true),
    }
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
