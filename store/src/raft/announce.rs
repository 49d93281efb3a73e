//! Announces the new address of a server that has moved.
//!
//! The membership holds the addresses of all servers, and only the leader changes it. The leader cannot reach a server
//! that has moved, so that server may not know the leader. It asks every server that it can reach until the membership
//! has its new address. This updates a member but never creates one, so a removed server stays out.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use trireme_kv::limits;
use trireme_proto::peer::v1::change_members_response::Outcome as WireOutcome;

use super::membership::{Change, change_to_wire};
use super::node::Node;
use super::pool::Purpose;
use super::view::Member;

/// Runs until the membership has this server's addresses, or until `stop`. A server that is not yet a member waits.
pub(crate) async fn run(node: Arc<Node>, stop: CancellationToken) {
    let mut members = node.views.members.clone();
    loop {
        let moved = {
            let members = members.borrow_and_update();
            let own = members.iter().find(|member| member.id == node.config.server_id);
            own.map(|own| !is_where(own, &node))
        };
        let round = async {
            match moved {
                Some(true) => {
                    announce(&node).await;
                    tokio::time::sleep(limits::ANNOUNCE_PERIOD).await;
                }
                // An error means that the store has stopped.
                Some(false) | None => {
                    if members.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = node.gate.closed() => return,
            () = round => {}
        }
    }
}

/// Updates the addresses of the connections after each membership change, until `stop`.
pub(crate) async fn follow_members(node: Arc<Node>, stop: CancellationToken) {
    let mut members = node.views.members.clone();
    loop {
        let known = members.borrow_and_update().clone();
        let reachable = known.iter().filter(|member| !member.peer_address.is_empty());
        node.pool.set_addresses(
            reachable
                .map(|member| (member.id, member.peer_address.clone()))
                .collect(),
        );
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            changed = members.changed() => if changed.is_err() { return },
        }
    }
}

fn is_where(member: &Member, node: &Node) -> bool {
    let wanted = &node.config.node;
    member.api_address == wanted.api_address && member.peer_address == wanted.peer_address
}

async fn announce(node: &Node) {
    let change = Change::Update(node.config.server_id, node.config.node.clone());
    // Another leader can have moved, too, so that only a third server reaches it.
    if node.leader().is_some_and(|(id, _)| id == node.config.server_id) {
        match node.change_members(change).await {
            Ok(_) => tracing::info!(
                peer = node.config.node.peer_address,
                "the membership has this server's new addresses"
            ),
            Err(error) => tracing::debug!(%error, "cannot update this server's addresses yet; retrying"),
        }
        return;
    }
    let members = node.view().members;
    for member in members.iter().filter(|member| member.id != node.config.server_id) {
        if tell(node, member).await {
            return;
        }
    }
}

/// Sends the address to one server. That server relays it to the leader, which may have moved, too.
async fn tell(node: &Node, member: &Member) -> bool {
    let Ok(mut pick) = node.pool.get(member.id, &member.peer_address, Purpose::Forward) else {
        return false;
    };
    let change = Change::Update(node.config.server_id, node.config.node.clone());
    let mut request = change_to_wire(&change);
    request.pass_on = true;
    match tokio::time::timeout(
        node.timeout(limits::APPEND_TIMEOUT),
        pick.client.change_members(request),
    )
    .await
    {
        Ok(Ok(answer)) => matches!(answer.into_inner().outcome, Some(WireOutcome::ServerId(_))),
        Ok(Err(_)) | Err(_) => {
            node.pool.discard(member.id, Purpose::Forward, &pick);
            false
        }
    }
}
