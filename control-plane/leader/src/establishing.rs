//! Declares custom kinds established as soon as all servers serve them. A client can then use them through any server.

use std::sync::Arc;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use trireme_base::limits::{ESTABLISHING_PAUSE, SERVER_STATUS_TIMEOUT};
use trireme_cluster::peers::{ServerPeers, StatusSource};
use trireme_controllers::custom_resource_definition::{establish, is_installing};
use trireme_proto::v1::ServerStatusRequest;

use super::{LoopContext, writes::carry_out};

/// Runs while this server leads.
pub(super) async fn run(context: Arc<LoopContext>) {
    let permit = context.permit("establishing-controller");
    let mut kinds = context.world.authorizer().served_kinds();
    loop {
        kinds.mark_unchanged();
        if !context.world.read(is_installing) {
            // A kind is served when its names are accepted.
            if kinds.changed().await.is_err() {
                return;
            }
            continue;
        }
        let revision = least_revision(&context.peers).await.min(context.world.revision());
        let now = context.now();
        let writes = context.world.read(|world| establish(world, revision, now));
        if writes.is_empty() {
            sleep(ESTABLISHING_PAUSE).await;
            continue;
        }
        let written = carry_out(&context.registry, &permit, writes).await;
        if let Some(failure) = &written.failure {
            tracing::warn!(error = %failure.error, "a kind could not be established; trying again");
            sleep(ESTABLISHING_PAUSE).await;
        }
        // Decide again only on a world that shows these writes.
        let _ = timeout(SERVER_STATUS_TIMEOUT, context.world.wait_for(written.revision)).await;
    }
}

/// Returns the lowest revision of the other servers' worlds. Servers that do not answer serve no clients either.
async fn least_revision(peers: &ServerPeers) -> i64 {
    let asked = peers.others().into_iter().map(|member| async move {
        let asked = peers.status_of(&member, ServerStatusRequest::default());
        match timeout(SERVER_STATUS_TIMEOUT, asked).await {
            Ok(Ok(status)) if status.quarantine.is_empty() => Some(status.world_revision),
            _ => None,
        }
    });
    let revisions = join_all(asked).await;
    revisions.into_iter().flatten().min().unwrap_or(i64::MAX)
}
