//! Keeps the label `node-role.kubernetes.io/control-plane` on the nodes of server hosts.
//!
//! Each server labels the nodes whose agent it finds on its own host ([`local_agent`]). The leader removes the label when that server
//! has left the cluster. A label that an administrator has set stays.

use std::{convert::Infallible, time::Duration};

use trireme_auth::Permit;
use trireme_base::status::{ApiError, Reason};
use trireme_client::local_agent;
use trireme_kinds::{kind::metadata_of, node::INSTALLATION};
use trireme_proto::api::core::v1::Node;
use trireme_registry::{Registry, admission::Decoded, world_cache::WorldCache};
use trireme_store::Store;

use super::sessions::NodeSessions;

const LABEL: &str = "node-role.kubernetes.io/control-plane";
/// Annotation with `CLUSTER_ID/SERVER_ID` of the server that has set the label. Agents cannot write it.
const SERVER: &str = "trireme.io/server";

/// Period of the check. A new session at this server triggers one, too.
const PERIOD: Duration = Duration::from_secs(2);
/// Minimum delay between two checks.
const DELAY: Duration = Duration::from_millis(50);

/// Runs until it is dropped.
pub async fn run(
    cluster_id: &str,
    store: &Store,
    registry: &Registry,
    world: &WorldCache,
    sessions: &NodeSessions,
) -> Infallible {
    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    loop {
        let outcome = reconcile(cluster_id, boot_id.trim(), store, registry, world).await;
        tokio::time::sleep(DELAY).await;
        match outcome {
            Err(error) if error.reason() == Reason::Conflict => continue,
            Err(error) => tracing::debug!(%error, "cannot update the control-plane label of a node; retrying"),
            Ok(()) => {}
        }
        let _ = tokio::time::timeout(PERIOD, sessions.opened.notified()).await;
    }
}

async fn reconcile(
    cluster_id: &str,
    boot_id: &str,
    store: &Store,
    registry: &Registry,
    world: &WorldCache,
) -> Result<(), ApiError> {
    let owner = |server_id: u64| format!("{cluster_id}/{server_id}");
    let own = owner(store.server_id());
    let members: Vec<String> = store.members().iter().map(|member| owner(member.id)).collect();
    if !members.contains(&own) {
        return Ok(());
    }
    let leadership = *store.leadership().borrow();
    let is_stale = |node: &Node| {
        metadata_of(node)
            .annotations
            .get(SERVER)
            .is_some_and(|owner| !members.contains(owner))
    };
    // The boot id only narrows the search: a node can report any.
    let is_candidate = |node: &Node| {
        let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
        info.is_some_and(|info| info.boot_id == boot_id) && !metadata_of(node).labels.contains_key(LABEL)
    };
    let nodes: Vec<Node> = world.read(|world| {
        let nodes = world.list::<Node>("");
        nodes
            .filter(|node| is_stale(node) || is_candidate(node))
            .cloned()
            .collect()
    });
    let mut outcome = Ok(());
    for mut node in nodes {
        let (is_local, is_stale) = (is_local(&node).await, is_stale(&node));
        let meta = node.metadata.get_or_insert_default();
        if is_local {
            meta.labels.entry(LABEL.to_owned()).or_default();
            meta.annotations.insert(SERVER.to_owned(), own.clone());
        } else if is_stale && leadership.is_some() {
            meta.labels.remove(LABEL);
            meta.annotations.remove(SERVER);
        } else {
            continue;
        }
        let permit = Permit::system("node-registration", leadership);
        let written = registry.update(&permit, Decoded::internal(Box::new(node)), false).await;
        outcome = outcome.and(written.map(drop));
    }
    outcome
}

/// Returns true if the node's agent runs on this host, as root or as this server's user.
async fn is_local(node: &Node) -> bool {
    let Some(installation) = metadata_of(node).annotations.get(INSTALLATION) else {
        return false;
    };
    let user = local_agent::user_of(installation).await;
    user.is_some_and(|user| user == 0 || user == nix::unistd::geteuid().as_raw())
}
