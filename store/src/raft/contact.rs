//! Checks that this server's replica is up to date, and that the server is still a member.
//!
//! The last heartbeat does not tell. A leader that has lost its majority does not know it, and a partitioned follower
//! still trusts the old leader. So each server regularly obtains a read index, like a linearizable read, and waits
//! until it is applied. A short election is tolerated.
//!
//! No server contacts a removed one, and the servers of a cluster that was recovered or restored elsewhere could
//! continue among themselves. So each server also asks the other addresses whether it is still a member. If not, it
//! goes into quarantine.

use std::convert::Infallible;
use std::sync::Arc;

use futures::future::join_all;
use tokio::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use trireme_kv::{Freshness, limits};
use trireme_proto::peer::v1 as proto;
use trireme_proto::peer::v1::Belonging;
use trireme_proto::peer::v1::peer_client::PeerClient;

use super::node::Node;
use super::pool::Purpose;
use super::view::Member;

/// Cause of the quarantine of a removed server.
pub const REMOVED: &str = "it was removed from the cluster";
/// Cause of the quarantine of a server whose cluster was replaced by another one. It lasts until the next start.
pub const CLUSTER_REPLACED: &str =
    "its cluster was recovered or restored as a new one, which runs where another server was";

/// Runs until `stop`, or until this server is quarantined.
pub(crate) async fn run(node: Arc<Node>, stop: CancellationToken) {
    // The loops are separate, because a server that does not respond would delay the probes beyond their grace.
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        _ = node.gate.closed() => {}
        never = keep_probing(&node) => match never {},
        never = keep_asking(&node) => match never {},
        never = node.end_needless_relays() => match never {},
    }
    node.contact.send_replace(None);
}

async fn keep_probing(node: &Node) -> Infallible {
    loop {
        let grace = node.timeout(node.config.timings.election_timeout_min() * limits::CONTACT_ELECTIONS);
        // The grace counts from the start of a probe, so the period does, too.
        let next_at = Instant::now() + limits::CONTACT_PERIOD.min(grace / 2);
        let freshness = probe(node, grace).await;
        let is_current = freshness.is_some();
        node.contact
            .send_if_modified(|before| std::mem::replace(before, freshness).is_some() != is_current);
        if is_current {
            tokio::time::sleep_until(next_at).await;
        } else {
            tokio::time::sleep(limits::LEADER_RETRY_PAUSE).await;
        }
    }
}

/// Asks whether this server is still a member, and more often while it has no contact.
async fn keep_asking(node: &Node) -> Infallible {
    let mut contact = node.contact.subscribe();
    loop {
        tokio::time::sleep(limits::CONTACT_PERIOD).await;
        leave_if_told(node).await;
        let rest = limits::BELONGING_PERIOD.saturating_sub(limits::CONTACT_PERIOD);
        let _ = tokio::time::timeout(rest, contact.wait_for(Option::is_none)).await;
    }
}

/// Waits until this replica has applied everything acknowledged before now. Gives up with `None` once the last success is too old.
async fn probe(node: &Node, grace: Duration) -> Option<Freshness> {
    let (last, next) = (*node.contact.borrow(), Freshness::lasting(grace));
    let left = last.map_or(Duration::ZERO, Freshness::left);
    let patience = if left.is_zero() { grace } else { left };
    let newest = match tokio::time::timeout(patience, node.linearizable()).await {
        Ok(Ok(())) => Some(next.after(last, node.engine.revision())),
        Ok(Err(_)) | Err(_) => last,
    };
    newest.filter(|freshness| !freshness.left().is_zero())
}

/// Quarantines this server if another server says that it is not a member.
async fn leave_if_told(node: &Node) {
    let (own, members) = (node.config.server_id, node.view().members);
    let others = members.iter().filter(|member| member.id != own);
    let told = join_all(others.map(|member| ask(node, member))).await;
    if told.contains(&Belonging::Removed) {
        node.gate.close(REMOVED);
    } else if told.contains(&Belonging::ClusterReplaced) {
        // The other server may only be a test of a backup, so a restart ends this quarantine.
        node.gate.close_for_now(CLUSTER_REPLACED);
    }
}

/// Asks a member, or the server that is at its address now.
async fn ask(node: &Node, member: &Member) -> Belonging {
    let known = node.pool.get(member.id, &member.peer_address, Purpose::Forward);
    if let Ok(pick) = known
        && let Some(belonging) = ask_over(node, pick.client).await
    {
        return belonging;
    }
    match node.pool.any_at(&member.peer_address) {
        Ok(client) => ask_over(node, client).await.unwrap_or_default(),
        Err(_) => Belonging::default(),
    }
}

async fn ask_over(node: &Node, mut client: PeerClient<Channel>) -> Option<Belonging> {
    let request = proto::BelongsRequest {
        server_id: node.config.server_id,
        last_index: node.log.last_index(),
        cluster_id: node.config.cluster_id.clone(),
    };
    match tokio::time::timeout(node.timeout(limits::CONDITION_TIMEOUT), client.belongs(request)).await {
        Ok(Ok(answer)) => Some(answer.get_ref().belonging()),
        Ok(Err(_)) | Err(_) => None,
    }
}
