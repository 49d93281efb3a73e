//! Asks aggregated API servers for the metrics that autoscalers need.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

use futures::{StreamExt, stream};
use tokio::time::sleep;
use trireme_auth::account_of_controller;
use trireme_base::limits::{AUTOSCALER_METRICS_CONCURRENT, AUTOSCALER_METRICS_PERIOD, AUTOSCALER_METRICS_ROUND_MAX};
use trireme_controllers::autoscaling::queries;
use trireme_world::{MetricQuery, ServedMetrics};

use super::LoopContext;

/// Runs while this server leads.
pub(super) async fn run(context: Arc<LoopContext>) {
    let user = account_of_controller("horizontal-pod-autoscaler-controller");
    loop {
        let kinds = context.world.authorizer().kinds();
        let apis = kinds.aggregated();
        let queries = (!apis.is_empty()).then(|| context.world.read(queries));
        // Without a server for the group, there is no response either.
        let mut asked: Vec<_> = queries
            .into_iter()
            .flatten()
            .filter_map(|query| {
                let api = apis.iter().find(|api| api.spec.group == query.group)?;
                Some((Arc::clone(api), query))
            })
            .collect();
        take_turns(&mut asked, |(_, query)| query);
        let mut metrics = ServedMetrics::default();
        for (_, query) in &asked {
            metrics.set(query.clone(), Err("other metrics took too long".to_owned()));
        }
        let (servers, user) = (&context.aggregated, &user);
        let responses = stream::iter(asked)
            .map(|(api, query)| async move { (servers.metric(&api, user, &query).await, query) })
            .buffer_unordered(AUTOSCALER_METRICS_CONCURRENT);
        let mut responses = pin!(responses.take_until(sleep(AUTOSCALER_METRICS_ROUND_MAX)));
        while let Some((response, query)) = responses.next().await {
            metrics.set(query, response);
        }
        context.world.update(|world| world.served_metrics = metrics);
        sleep(AUTOSCALER_METRICS_PERIOD).await;
    }
}

/// Sorts queries so that each namespace's first one comes before any second one.
fn take_turns<T>(asked: &mut Vec<T>, query_of: impl Fn(&T) -> &MetricQuery) {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let with_turn = |one: T| {
        let namespace = query_of(&one).path.split('/').nth(1).unwrap_or_default();
        let count = counts.entry(namespace.to_owned()).or_default();
        *count += 1;
        (*count, one)
    };
    let mut turns: Vec<(usize, T)> = asked.drain(..).map(with_turn).collect();
    turns.sort_by_key(|(turn, _)| *turn);
    asked.extend(turns.into_iter().map(|(_, one)| one));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespaces_take_turns() {
        let query = |path: &str| MetricQuery {
            group: "",
            path: format!("namespaces/{path}"),
            parameters: BTreeMap::new(),
        };
        let mut asked = Vec::from(["a/1", "a/2", "a/3", "b/1"].map(query));
        take_turns(&mut asked, |query| query);
        assert_eq!(asked, ["a/1", "b/1", "a/2", "a/3"].map(query));
    }
}
