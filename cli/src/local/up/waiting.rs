//! Waits until a local cluster has a quorum and its nodes are ready. Fails if one of its processes exits.

use anyhow::Result;
use tokio::time::Instant;
use trireme_admission::PERMANENT_NAMESPACES;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::resources::{Resources, Selection};
use trireme_client::{Api, Client, ClientError};
use trireme_proto::api::core::v1::Namespace;
use trireme_proto::v1::Member;

use super::{Up, is_ready};
use crate::local::process::{ProcessRecord, log_tail};

/// Taints that keep pods away from a node that is not ready. They go a moment after its condition has changed.
const UNREADY_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

impl Up {
    /// Waits for one polling period. Fails if a process has exited or the time is up.
    pub(super) async fn pause(&mut self, what: &str) -> Result<()> {
        if let Some((name, status)) = self.ended() {
            return Err(self.died(&name, status).into());
        }
        if self.waiting.0 != what {
            self.waiting = (what.to_owned(), Instant::now());
        }
        if self.waiting.1.elapsed() >= limits::UP_TIMEOUT {
            let help = format!("see the logs in {}", self.layout.root().join("logs").display());
            let message = format!("gave up after {} s of waiting for {what}", limits::UP_TIMEOUT.as_secs());
            return Err(Failure::new(Exit::Timeout, message).help(help).into());
        }
        tokio::time::sleep(limits::LOCAL_POLL).await;
        Ok(())
    }

    /// Turns a process's exit into an error with its last output and its exit code.
    fn died(&self, name: &str, status: std::process::ExitStatus) -> Failure {
        let log = self.layout.log(name);
        let tail = log_tail(&log);
        let said = tail.iter().rev().find_map(|line| line.strip_prefix("error: "));
        let exit = trireme_cli_runtime::exit::EXIT_CODES
            .iter()
            .map(|(exit, _)| *exit)
            .find(|exit| status.code() == Some(*exit as i32));
        let message = match said {
            Some(said) => format!("{name}: {said}"),
            None => format!("{name} exited with {status}; its last output: {}", tail.join(" | ")),
        };
        let help = tail.iter().map(String::as_str).rfind(|line| line.starts_with("help: "));
        Failure::new(exit.unwrap_or(Exit::Other), message).helped_as(help, &format!("see {}", log.display()))
    }

    pub(super) async fn wait_for_members(&mut self, client: &Client) -> Result<()> {
        let names: Vec<String> = self.plan.servers.iter().map(|server| server.name.clone()).collect();
        let mut told: Vec<String> = Vec::new();
        loop {
            match client.cluster_status().await {
                Ok(status) => {
                    if let Some(member) = status.members.iter().find(|m| m.health == "Quarantined") {
                        return Err(quarantined(member).into());
                    }
                    for member in status.members.iter().filter(|m| names.contains(&m.name) && votes(m)) {
                        if !told.contains(&member.name) {
                            self.progress.step(format!("{} is in the quorum", member.name));
                            told.push(member.name.clone());
                        }
                    }
                    if told.len() == names.len() && status.leader_id != 0 {
                        return Ok(());
                    }
                    let missing = names.iter().filter(|name| !told.contains(name));
                    let missing: Vec<String> = missing.map(|name| absence_of(name, &status.members)).collect();
                    self.progress.waits_for(&if missing.is_empty() {
                        "the servers to elect a leader".to_owned()
                    } else {
                        missing.join(", ")
                    });
                }
                Err(error) if passes(&error) => self.progress.waits_for(&format!("the servers: {error}")),
                Err(error) => return Err(error.into()),
            }
            self.pause("the servers to form a quorum").await?;
        }
    }

    /// Waits for the namespaces that cannot be deleted. A new server creates them a moment after its election.
    pub(super) async fn wait_for_namespaces(&mut self, client: &Client) -> Result<()> {
        let namespaces = Api::<Namespace>::all(client);
        for &name in PERMANENT_NAMESPACES {
            loop {
                match namespaces.get_opt(name).await {
                    Ok(Some(_)) => break,
                    Err(error) if !passes(&error) => return Err(error.into()),
                    Ok(None) | Err(_) => self.pause(&format!("the namespace {name}")).await?,
                }
            }
        }
        Ok(())
    }

    /// Returns true if the current agent process has taken over its node's pods.
    fn is_in_service(&self, name: &str) -> bool {
        let process = ProcessRecord::read(&self.layout.pid(name)).and_then(|record| u32::try_from(record.pid).ok());
        process.is_some_and(|id| trireme_node_agent::is_in_service(&self.layout.agent(name), id))
    }

    /// Waits until every agent's node is ready. After a `down` and `up` the cluster still has the old status, so the
    /// agents must also have reported their pods.
    pub(super) async fn wait_for_nodes(&mut self, client: &Client) -> Result<()> {
        let resources = Resources::new(client, limits::LIST_PAGE_ITEMS);
        let mut told: Vec<String> = Vec::new();
        loop {
            match nodes(client, &resources).await {
                Ok(nodes) => {
                    for node in nodes.iter().filter(|node| takes_pods(node)) {
                        let mine = self.plan.agents.iter().any(|agent| agent.name == node.name());
                        if mine && self.is_in_service(node.name()) && !told.iter().any(|name| name == node.name()) {
                            self.progress.step(format!("{} is ready", node.name()));
                            told.push(node.name().to_owned());
                        }
                    }
                    if told.len() == self.plan.agents.len() {
                        break;
                    }
                    let missing = self.plan.agents.iter().filter(|agent| !told.contains(&agent.name));
                    let missing: Vec<String> = missing.map(|agent| unreadiness_of(&agent.name, &nodes)).collect();
                    self.progress.waits_for(&missing.join(", "));
                }
                Err(error) if error.downcast_ref::<ClientError>().is_some_and(passes) => {
                    self.progress.waits_for(&format!("the servers: {error}"));
                }
                Err(error) => return Err(error),
            }
            self.pause("the nodes to become ready").await?;
        }
        if self.plan.agents.iter().any(|agent| !agent.joined) {
            self.plan.agents.iter_mut().for_each(|agent| agent.joined = true);
            self.plan.write(&self.layout)?;
        }
        Ok(())
    }
}

/// Returns why a server is not in the quorum.
fn absence_of(name: &str, members: &[Member]) -> String {
    let Some(member) = members.iter().find(|member| member.name == name) else {
        return format!("{name} to join");
    };
    let health = [member.health.as_str(), &member.health_message];
    let health: Vec<&str> = health.into_iter().filter(|text| !text.is_empty()).collect();
    format!("{name} ({})", health.join(": "))
}

fn takes_pods(node: &Object) -> bool {
    let mut keys = node
        .list("/spec/taints")
        .iter()
        .filter_map(|taint| taint["key"].as_str());
    is_ready(node) && !keys.any(|key| UNREADY_TAINTS.contains(&key))
}

/// Returns why a node is not ready.
fn unreadiness_of(name: &str, nodes: &[Object]) -> String {
    let Some(node) = nodes.iter().find(|node| node.name() == name) else {
        return format!("{name} to join");
    };
    match node.condition("Ready") {
        Some((status, reason, message)) if status != "True" => format!("{name} ({reason}: {message})"),
        _ => format!("{name} to report its pods"),
    }
}

/// Returns true if an error can be temporary while a cluster starts.
pub(super) fn passes(error: &ClientError) -> bool {
    match error {
        ClientError::Connect(error) => !error.untrusted,
        ClientError::Unavailable { .. } | ClientError::NoQuorum(_) | ClientError::UnknownOutcome { .. } => true,
        ClientError::Api(_) | ClientError::Decode(_) => false,
    }
}

/// Error for a quarantined server: it never votes again, so waiting is useless.
fn quarantined(member: &Member) -> Failure {
    let message = format!("{} is quarantined: {}", member.name, member.health_message);
    let help = format!(
        "the other servers continue; run `trireme cluster replace {}`, delete its directory, and run `trireme up` again",
        member.name
    );
    Failure::new(Exit::Other, message).help(help)
}

fn votes(member: &Member) -> bool {
    // Waiting brings no lost key back.
    matches!(member.role.as_str(), "Leader" | "Follower") && matches!(member.health.as_str(), "Healthy" | "MissingKey")
}

async fn nodes(client: &Client, resources: &Resources) -> Result<Vec<Object>> {
    let discovery = Discovery::new(client.discover().await?.resources);
    let kind = discovery.resource("nodes")?;
    resources.list(&reference(kind, "", ""), &Selection::default()).await
}
