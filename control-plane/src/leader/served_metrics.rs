//! Asks aggregated API servers for the metrics that autoscalers need.

use std::sync::Arc;

use futures::{StreamExt, stream};
use tokio::time::sleep;
use trireme_logic::{controllers::autoscaling::queries, world::ServedMetrics};

use super::LoopContext;
use crate::{
    auth::account_of_controller,
    limits::{AUTOSCALER_METRICS_CONCURRENT, AUTOSCALER_METRICS_PERIOD},
};

/// Runs while this server leads.
pub(super) async fn run(context: Arc<LoopContext>) {
    let user = account_of_controller("horizontal-pod-autoscaler-controller");
    loop {
        let kinds = context.world.authorizer().kinds();
        let apis = kinds.aggregated();
        let queries = (!apis.is_empty()).then(|| context.world.read(queries));
        // Without a server for the group, there is no response either.
        let asked: Vec<_> = queries
            .into_iter()
            .flatten()
            .filter_map(|query| {
                let api = apis.iter().find(|api| api.spec.group == query.group)?;
                Some((Arc::clone(api), query))
            })
            .collect();
        let (servers, user) = (&context.aggregated, &user);
        let mut responses = stream::iter(asked)
            .map(|(api, query)| async move { (servers.metric(&api, user, &query).await, query) })
            .buffer_unordered(AUTOSCALER_METRICS_CONCURRENT);
        let mut metrics = ServedMetrics::default();
        while let Some((response, query)) = responses.next().await {
            metrics.set(query, response);
        }
        context.world.update(|world| world.served_metrics = metrics);
        sleep(AUTOSCALER_METRICS_PERIOD).await;
    }
}
