//! Lets aggregated API servers delete their objects of namespaces that end, and tells the outcome in a condition of the
//! namespace. The namespace controller waits for it.

use std::sync::Arc;

use futures::{StreamExt, stream};
use tokio::time::sleep;
use trireme_auth::account_of_controller;
use trireme_base::limits::{AGGREGATED_RETRY_PAUSE, AGGREGATED_SWEEPS_CONCURRENT};
use trireme_controllers::namespace::{Sweep, sweeps};

use super::{LoopContext, writes::carry_out};

/// Name under which objects are deleted.
const NAME: &str = "namespace-controller";

/// Runs while this server leads.
pub(super) async fn run(context: Arc<LoopContext>) {
    if !context.controllers.selects(NAME) {
        return std::future::pending().await;
    }
    loop {
        let due = context.world.read(sweeps);
        stream::iter(due)
            .for_each_concurrent(AGGREGATED_SWEEPS_CONCURRENT, |due| sweep(context.clone(), due))
            .await;
        sleep(AGGREGATED_RETRY_PAUSE).await;
    }
}

async fn sweep(context: Arc<LoopContext>, due: Sweep) {
    let (user, mut failures) = (account_of_controller(NAME), Vec::new());
    for api in &due.servers {
        if let Err(why) = context.aggregated.empty(api, &user, due.name()).await {
            failures.push(format!("{}: {why}", api.api_version()));
        }
    }
    let writes = due.tell(&failures, context.now()).into_iter().collect();
    let permit = context.permit(NAME);
    if let Some(failure) = carry_out(&context.registry, &permit, writes).await.failure {
        tracing::debug!(error = %failure.error, "cannot store what is left of a namespace; trying again");
    }
}
