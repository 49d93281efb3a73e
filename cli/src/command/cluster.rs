//! `cluster` command: shows and changes the cluster's servers.

mod authority;
mod backup;
mod force_new_cluster;
mod keys;
mod kubeconfig;
mod settings;
mod support_bundle;
mod upgrade;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use trireme_cli_runtime::exit::{Exit, Failure, between_steps};
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{Format, OutputArgs, print, say, warn};
use trireme_cli_runtime::session::Session;
use trireme_client::{ClientError, Link, NoQuorum};
use trireme_kubectl::token::create_token;
use trireme_proto::v1::cluster_client::ClusterClient;
use trireme_proto::v1::{
    Alarm, ClearAlarmRequest, JoinRole, Member, PriorityLevelUse, RemoveMemberRequest, StatusResponse,
    TransferLeadershipRequest,
};

pub(crate) use self::backup::save as download_backup;

/// Flags of `cluster`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster status
  trireme cluster status -o json
  trireme cluster members
  trireme cluster add oar-4
  trireme cluster remove oar-2
  trireme cluster replace oar-2
  trireme cluster transfer-leader oar-3
  trireme cluster upgrade trireme_0.2.0_amd64.deb
  trireme cluster finalize
  trireme cluster kubeconfig --data-dir /var/lib/trireme --output a.kubeconfig
  trireme cluster certs
  trireme cluster rotate-ca
  trireme cluster rotate-keys
  trireme cluster recovery-key --output recovery.key
  trireme cluster support-bundle
  trireme cluster backup monday.backup
  trireme cluster restore monday.backup --recovery-key k --data-dir /d --name a
  trireme cluster recover --data-dir /var/lib/trireme")]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Show each server's role, progress and health
    Status {
        #[command(flatten)]
        output: OutputArgs,
    },
    /// List the servers
    Members {
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Create a join token for a new server, and print the command that uses it
    Add {
        /// The new server's name
        name: String,
    },
    /// Remove a server; its id is never used again
    Remove {
        /// Name or id
        member: String,
    },
    /// Remove a dead or quarantined server, and print the command that starts its replacement
    Replace {
        /// Name or id
        member: String,
        /// The new server's name (default: that of the old server)
        #[arg(long)]
        name: Option<String>,
        /// Replace it even if it responds
        #[arg(long)]
        force: bool,
    },
    /// Transfer leadership to another server
    TransferLeader {
        /// Name or id
        member: String,
    },
    /// Clear an alarm; it is raised again if its cause persists
    ClearAlarm {
        /// Type of the alarm: NoSpace or Corrupt
        kind: String,
        /// Name or id of the affected server (default: the whole cluster)
        member: Option<String>,
    },
    /// Replace the program of all servers and agents, or go back
    Upgrade(upgrade::UpgradeArgs),
    /// Raise the cluster version after an upgrade; then there is no way back
    Finalize,
    /// Create a kubeconfig with a new administrator's certificate
    Kubeconfig(kubeconfig::KubeconfigArgs),
    /// List all certificates with their expiry
    Certs {
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Replace the certificate authority without an outage
    RotateCa(authority::RotateCaArgs),
    /// Encrypt all Secrets with a new key; optionally replace the keys of backups
    RotateKeys(keys::RotateKeysArgs),
    /// Fetch the key that opens backups
    RecoveryKey(keys::RecoveryKeyArgs),
    /// Show and change the settings that all servers share
    Settings(settings::SettingsArgs),
    /// Collect what others need to find a fault, without secrets
    SupportBundle(support_bundle::SupportBundleArgs),
    /// Save all data to a file, and manage the scheduled backups
    Backup(backup::BackupArgs),
    /// Create the first server of a new cluster from a backup
    Restore(Box<force_new_cluster::RestoreArgs>),
    /// Create a new cluster from one surviving server, after the majority was lost for good
    Recover(force_new_cluster::RecoverArgs),
}

impl ClusterArgs {
    /// Runs the subcommands that need no running cluster. Returns the others.
    pub(crate) async fn run_offline(self, namespace: &str) -> Result<Option<Self>> {
        match self.verb {
            Verb::Backup(args) => {
                let verb = args.run_offline(namespace).await?.map(Verb::Backup);
                Ok(verb.map(|verb| Self { verb }))
            }
            Verb::Restore(args) => force_new_cluster::restore(*args).await.map(|()| None),
            Verb::Recover(args) => force_new_cluster::recover(args).await.map(|()| None),
            Verb::Kubeconfig(args) => match args.data_dir.clone() {
                Some(data_dir) => args.run_in(&data_dir).map(|()| None),
                None => Ok(Some(Self {
                    verb: Verb::Kubeconfig(args),
                })),
            },
            verb => Ok(Some(Self { verb })),
        }
    }
}

pub(crate) async fn run(args: ClusterArgs, session: &Session) -> Result<()> {
    let verb = match args.verb {
        Verb::Backup(args) => return backup::run(args, session).await,
        Verb::Settings(args) => return settings::run(args, session).await,
        Verb::SupportBundle(args) => return support_bundle::run(args, session).await,
        Verb::Kubeconfig(args) => return args.run(session).await,
        Verb::Certs { output } => return keys::certificates(&output, session).await,
        Verb::RotateCa(args) => return authority::rotate(args, session).await.map_err(between_steps),
        Verb::RotateKeys(args) => return keys::rotate(args, session).await.map_err(between_steps),
        Verb::Upgrade(args) => return upgrade::run(args, session).await,
        Verb::Finalize => return upgrade::finalize(session).await,
        Verb::RecoveryKey(args) => return keys::recovery_key(args, session).await,
        verb => verb,
    };
    let status = session.client.cluster_status().await?;
    match verb {
        Verb::Status { output } => {
            show(&status, &output.format(), true)?;
            if let Some(reminder) = upgrade::reminder(&status) {
                warn(reminder);
            }
            if !status.unfetched_recovery_key.is_empty() {
                warn(
                    "no administrator has fetched the recovery key yet, and without it, a backup cannot be restored if all \
                     servers are lost; run `trireme cluster recovery-key --output FILE`",
                );
            }
            match NoQuorum::of(&status) {
                Some(lost) => Err(ClientError::from(lost).into()),
                None => Ok(()),
            }
        }
        Verb::Members { output } => show(&status, &output.format(), false),
        Verb::Add { name } => add(session, &status, &name).await,
        Verb::Remove { member } => {
            let member = find(&status, &member)?;
            let id = member.id;
            remove_member(session, id).await?;
            say(format!(
                "server/{} removed (id {id}); {}",
                member.name,
                removal(are_local(&member.api_address))
            ))
        }
        Verb::TransferLeader { member } => {
            let member = find(&status, &member)?;
            if member.id == status.leader_id {
                return say(format!("server/{} is already the leader", member.name));
            }
            transfer_leadership(session, member.id).await?;
            say(format!("leadership transferred to server/{}", member.name))
        }
        Verb::Replace { member, name, force } => replace(session, &status, find(&status, &member)?, name, force).await,
        Verb::ClearAlarm { kind, member } => {
            let member_id = match &member {
                Some(member) => find(&status, member)?.id,
                None => 0,
            };
            let call = |link: Link| {
                let request = ClearAlarmRequest {
                    kind: kind.clone(),
                    member_id,
                };
                async move { ClusterClient::new(link.channel).clear_alarm(request).await }
            };
            let cleared = session.client.write(call).await?.was_raised;
            say(if cleared {
                "alarm ended"
            } else {
                "there is no such alarm"
            })
        }
        Verb::Backup(_)
        | Verb::Settings(_)
        | Verb::SupportBundle(_)
        | Verb::Kubeconfig(_)
        | Verb::Certs { .. }
        | Verb::RotateCa(_)
        | Verb::RotateKeys(_)
        | Verb::Upgrade(_)
        | Verb::Finalize
        | Verb::RecoveryKey(_)
        | Verb::Restore(_)
        | Verb::Recover(_) => unreachable!("handled before"),
    }
}

fn find<'s>(status: &'s StatusResponse, server: &str) -> Result<&'s Member, Failure> {
    let server = server.trim_start_matches("server/");
    let found = status
        .members
        .iter()
        .find(|m| m.name == server || m.id.to_string() == server);
    found.ok_or_else(|| {
        let names: Vec<&str> = status.members.iter().map(|m| m.name.as_str()).collect();
        Failure::new(Exit::NotFound, format!("there is no server {server:?}"))
            .help(format!("the servers are {}", names.join(", ")))
    })
}

async fn add(session: &Session, status: &StatusResponse, name: &str) -> Result<()> {
    let command = join_command(session, name, &join_addresses(status, 0)).await?;
    say(format!(
        "On the new server's machine, within 24 hours:\n\n  {command}\n"
    ))
}

/// Removes a server that no longer takes part. The token is created first, so that the command can be repeated if it
/// fails.
async fn replace(
    session: &Session,
    status: &StatusResponse,
    dead: &Member,
    name: Option<String>,
    force: bool,
) -> Result<()> {
    let gone = matches!(dead.health.as_str(), "Unreachable" | "Quarantined");
    if !gone && !force {
        let message = format!(
            "server/{} is {}, so it does not need to be replaced",
            dead.name, dead.health
        );
        return Err(Failure::new(Exit::Conflict, message)
            .help("stop it first, or pass --force")
            .into());
    }
    let addresses = join_addresses(status, dead.id);
    let command = join_command(session, name.as_deref().unwrap_or(&dead.name), &addresses).await?;
    let id = dead.id;
    remove_member(session, id).await?;
    say(format!(
        "server/{} removed (id {id}); {}, if it still runs.\n\
         On the machine that takes its place, within 24 hours:\n\n  {command}\n",
        dead.name,
        removal(are_local(&addresses))
    ))
}

/// Removes a server from the cluster.
pub(crate) async fn remove_member(session: &Session, id: u64) -> Result<()> {
    let request = RemoveMemberRequest { id };
    let call = |link: Link| async move { ClusterClient::new(link.channel).remove_member(request).await };
    session.client.write(call).await?;
    Ok(())
}

/// Makes another server the leader.
pub(crate) async fn transfer_leadership(session: &Session, to: u64) -> Result<()> {
    let request = TransferLeadershipRequest { to };
    let call = |link: Link| async move { ClusterClient::new(link.channel).transfer_leadership(request).await };
    session.client.write(call).await?;
    Ok(())
}

/// Addresses for a new server to join: all servers that respond, except the replaced one.
fn join_addresses(status: &StatusResponse, replaced: u64) -> String {
    let answers = |member: &&Member| !matches!(member.health.as_str(), "Unreachable" | "Quarantined");
    let others = status
        .members
        .iter()
        .filter(|member| member.id != replaced)
        .filter(answers);
    let addresses: Vec<&str> = others.map(|member| member.api_address.as_str()).collect();
    addresses.join(",")
}

/// Returns the command with which a new server joins. Creates its token.
async fn join_command(session: &Session, name: &str, addresses: &str) -> Result<String> {
    let token = create_token(session, JoinRole::Server, Duration::ZERO, format!("for server {name}")).await?;
    let program = if are_local(addresses) {
        "trireme server"
    } else {
        "trireme install server"
    };
    Ok(format!("{program} --name {name} --join {addresses} --token {token}"))
}

/// Returns true if only this machine reaches the addresses. Servers of such a cluster are processes, not services.
fn are_local(addresses: &str) -> bool {
    let is_local = |address: &str| {
        let address = address.parse::<SocketAddr>();
        address.is_ok_and(|address| address.ip().is_loopback())
    };
    addresses.split(',').all(is_local)
}

/// Tells how to remove a former server from its machine.
fn removal(is_local: bool) -> &'static str {
    if is_local {
        "stop its process and delete its data"
    } else {
        "run `trireme uninstall server` on its machine"
    }
}

fn show(status: &StatusResponse, format: &Format, whole: bool) -> Result<()> {
    match format {
        Format::Name => print(
            &status
                .members
                .iter()
                .map(|m| format!("server/{}\n", m.name))
                .collect::<String>(),
        ),
        Format::Table | Format::Wide if whole => print(&status_text(status, *format == Format::Wide)),
        Format::Table | Format::Wide => {
            let mut table = Table::new(["Id", "Name", "Address", "Peer-Address", "Role"]);
            for m in &status.members {
                table.row([
                    m.id.to_string().as_str(),
                    &m.name,
                    &m.api_address,
                    &m.peer_address,
                    &m.role,
                ]);
            }
            print(&table.render(true))
        }
        other => trireme_cli_runtime::output::show(other, || to_json(status), String::new),
    }
}

fn status_text(status: &StatusResponse, wide: bool) -> String {
    let mut header = vec!["Id", "Name", "Address", "Process", "Role", "Revision", "Health"];
    if wide {
        header.extend(["Index", "State-Hash", "Version", "Waiting", "Refused"]);
    }
    let mut table = Table::new(header);
    for m in &status.members {
        let health = if m.health_message.is_empty() {
            m.health.clone()
        } else {
            format!("{}: {}", m.health, m.health_message)
        };
        let known = |number: String| if number == "0" { "-".to_owned() } else { number };
        let mut row = vec![
            m.id.to_string(),
            m.name.clone(),
            m.api_address.clone(),
            known(m.process_id.to_string()),
            m.role.clone(),
            known(m.applied_revision.to_string()),
            health,
        ];
        if wide {
            row.extend([
                known(m.applied_index.to_string()),
                m.state_hash.clone(),
                m.version.clone(),
                by_level(m, |level| level.waiting),
                by_level(m, |level| level.refused),
            ]);
        }
        table.row(row);
    }
    let leader = status
        .members
        .iter()
        .find(|m| m.id == status.leader_id)
        .map_or("none", |m| m.name.as_str());
    let now_seconds = jiff::Timestamp::now().as_second();
    let backups = status.backups.as_ref();
    let backups = backups.map_or_else(String::new, |backups| backup::list::status_line(backups, now_seconds));
    let alarms: String = status.alarms.iter().map(alarm_text).collect();
    format!(
        "Cluster {}, version {}, leader {leader}, term {}\n{backups}{alarms}\n{}",
        status.cluster_id,
        status.cluster_version,
        status.term,
        table.render(true)
    )
}

/// One figure of each priority level: `system 0, users 3, bulk 12`.
fn by_level(member: &Member, figure: impl Fn(&PriorityLevelUse) -> u64) -> String {
    let levels = member.priority_levels.iter();
    let told: Vec<String> = levels
        .map(|level| format!("{} {}", level.name, figure(level)))
        .collect();
    told.join(", ")
}

fn level_json(level: &PriorityLevelUse) -> Value {
    json!({
        "lane": level.name,
        "seatsInUse": level.seats_in_use,
        "seats": level.seats,
        "waiting": level.waiting,
        "answerBytes": level.answer_bytes,
        "admitted": level.admitted,
        "refused": level.refused,
    })
}

fn alarm_text(alarm: &Alarm) -> String {
    let whom = if alarm.member.is_empty() {
        "the whole cluster".to_owned()
    } else {
        alarm.member.clone()
    };
    format!(
        "\nALARM {}: {whom}: {}\n  remedy: {}\n",
        alarm.kind, alarm.cause, alarm.remedy
    )
}

/// Returns the status as JSON. Scripts rely on the field names.
fn to_json(status: &StatusResponse) -> Value {
    let members: Vec<Value> = status
        .members
        .iter()
        .map(|m| {
            json!({
                "id": m.id,
                "name": m.name,
                "address": m.api_address,
                "peerAddress": m.peer_address,
                "processId": m.process_id,
                "role": m.role,
                "appliedRevision": m.applied_revision,
                "appliedIndex": m.applied_index,
                "health": m.health,
                "healthMessage": m.health_message,
                "stateHash": m.state_hash,
                "version": m.version,
                "clusterVersions": m.release.as_ref().map(|r| [r.oldest_cluster_version, r.newest_cluster_version]),
                "lanes": m.priority_levels.iter().map(level_json).collect::<Vec<_>>(),
            })
        })
        .collect();
    let alarms: Vec<Value> = status
        .alarms
        .iter()
        .map(|alarm| {
            json!({
                "kind": alarm.kind,
                "memberId": alarm.member_id,
                "member": alarm.member,
                "cause": alarm.cause,
                "remedy": alarm.remedy,
            })
        })
        .collect();
    json!({
        "clusterId": status.cluster_id,
        "clusterVersion": status.cluster_version,
        "leaderId": status.leader_id,
        "term": status.term,
        "members": members,
        "alarms": alarms,
        "backups": status.backups.as_ref().map(backup::list::status_json),
        "unfetchedRecoveryKey": status.unfetched_recovery_key,
    })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn member(id: u64, name: &str, role: &str) -> Member {
        Member {
            id,
            name: name.to_owned(),
            api_address: format!("127.0.0.1:644{id}"),
            role: role.to_owned(),
            health: "Healthy".to_owned(),
            process_id: 100,
            applied_revision: 7,
            ..Default::default()
        }
    }

    #[test]
    fn a_new_server_joins_at_servers_that_answer() {
        let mut members: Vec<Member> = (1..=4).map(|id| member(id, "s", "Follower")).collect();
        members[1].health = "Unreachable".to_owned();
        let status = StatusResponse {
            members,
            ..Default::default()
        };
        assert_eq!(join_addresses(&status, 1), "127.0.0.1:6443,127.0.0.1:6444");
        assert_eq!(
            join_addresses(&status, 0),
            "127.0.0.1:6441,127.0.0.1:6443,127.0.0.1:6444"
        );
    }

    #[test]
    fn loopback_addresses_are_local() {
        for (addresses, expected) in [
            ("127.0.0.1:6443,[::1]:6443", true),
            ("10.0.0.1:6443,127.0.0.1:6443", false),
            ("oar-1.example:6443", false),
        ] {
            assert_eq!(are_local(addresses), expected, "{addresses}");
        }
    }

    #[test]
    fn looks() {
        let mut lost = member(2, "server-2", "Unknown");
        (lost.process_id, lost.applied_revision) = (0, 0);
        (lost.health, lost.health_message) = ("Unreachable".to_owned(), "connection refused".to_owned());
        let members = vec![member(1, "server-1", "Leader"), lost];
        let status = StatusResponse {
            cluster_id: "c".to_owned(),
            members,
            leader_id: 1,
            term: 3,
            cluster_version: 1,
            alarms: vec![Alarm {
                kind: "Corrupt".to_owned(),
                member_id: 2,
                member: "server-2".to_owned(),
                cause: "its log is damaged".to_owned(),
                remedy: "`trireme cluster replace server-2`".to_owned(),
            }],
            ..Default::default()
        };
        expect![[r#"
            Cluster c, version 1, leader server-1, term 3

            ALARM Corrupt: server-2: its log is damaged
              remedy: `trireme cluster replace server-2`

            ID    NAME       ADDRESS          PROCESS   ROLE      REVISION   HEALTH
            1     server-1   127.0.0.1:6441   100       Leader    7          Healthy
            2     server-2   127.0.0.1:6442   -         Unknown   -          Unreachable: connection refused
        "#]]
        .assert_eq(&status_text(&status, false));
        assert_eq!(to_json(&status)["members"][0]["processId"], 100);
    }
}
