//! Restores the claims of objects that lack them, as after an import of objects from another cluster. Without its claim, a
//! cluster IP could be given to a second service.

use std::sync::Arc;

use trireme_base::limits::CLAIMS_CHECK_PERIOD;
use trireme_world::network::shared_claims::all_holders;

use super::LoopContext;

/// Runs while this server leads.
pub(super) async fn run(context: Arc<LoopContext>) {
    let permit = context.permit("claims");
    loop {
        let holders = context.world.read(all_holders);
        match context.registry.restore_claims(&permit, &holders).await {
            Ok(0) => {}
            Ok(count) => tracing::info!(count, "restored the claims of cluster IPs, node ports and pod ranges"),
            Err(error) => tracing::debug!(%error, "cannot check the claims of objects; trying again later"),
        }
        tokio::time::sleep(CLAIMS_CHECK_PERIOD).await;
    }
}
