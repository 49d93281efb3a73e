//! Completes the default roles, bindings, flow schemas and priority levels when a server starts to lead.

use std::sync::Arc;

use tokio::time::timeout;
use trireme_base::{
    limits::{DEFAULT_ROLES_RETRY, PERMISSIONS_WAIT},
    settings::NAMESPACE,
};
use trireme_policy::{flow_control, rbac::defaults};

use super::{LoopContext, writes::carry_out};

/// Runs while this server leads. Later changes by administrators stay until the next leader starts.
pub(super) async fn run(context: Arc<LoopContext>) {
    let permit = context.permit("default-roles");
    loop {
        let writes = context.world.read(|world| {
            // A new cluster has no namespaces yet, and this server's world may still be empty.
            let missing = || {
                let mut writes = defaults::missing(world);
                writes.extend(flow_control::missing(world));
                writes
            };
            (!world.is_namespace_closed(NAMESPACE)).then(missing)
        });
        let Some(writes) = writes else {
            tokio::time::sleep(DEFAULT_ROLES_RETRY).await;
            continue;
        };
        if writes.is_empty() {
            // The end of a loop would end the leadership.
            return std::future::pending().await;
        }
        let written = carry_out(&context.registry, &permit, writes).await;
        if let Some(failure) = &written.failure {
            tracing::warn!(error = %failure.error, "the default objects are not complete; trying again");
            tokio::time::sleep(DEFAULT_ROLES_RETRY).await;
        }
        // Decide again only on a world that shows these writes.
        let _ = timeout(PERMISSIONS_WAIT, context.world.wait_for(written.revision)).await;
    }
}
