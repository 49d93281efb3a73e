//! Checks whether aggregated API servers answer, and tells it in their APIServices. Requests for those that do not are refused at
//! once.

use std::sync::Arc;

use futures::future::join_all;
use tokio::time::sleep;
use trireme_base::limits::{AGGREGATED_CHECK_PERIOD, AGGREGATED_CHECKS, AGGREGATED_RETRY_PAUSE};
use trireme_controllers::api_service::{obstacle, tell};
use trireme_kinds::AggregatedApi;
use trireme_world::controller::{EventRecord, EventType, Write};

use super::{LoopContext, writes::carry_out};

/// Name in permits and events.
const NAME: &str = "apiservice-available-controller";

/// Runs while this server leads.
pub(super) async fn run(context: Arc<LoopContext>) {
    let permit = context.permit(NAME);
    let mut kinds = context.world.authorizer().served_kinds();
    loop {
        let present = kinds.borrow_and_update().clone();
        let apis = present.aggregated();
        let checks = join_all(apis.iter().map(|api| check(&context, api))).await;
        let is_well = checks.iter().all(Option::is_none);
        let now = context.now();
        let (mut writes, mut events) = (Vec::new(), Vec::new());
        for (api, failure) in apis.iter().zip(checks) {
            let write = context.world.read(|world| tell(world, api, failure.clone(), now));
            if let (Some(Write::UpdateStatus(service)), Some((reason, message))) = (&write, failure) {
                events.push(EventRecord::about(&**service, EventType::Warning, reason, message));
            }
            writes.extend(write);
        }
        context.record_events(NAME, events);
        if let Some(failure) = carry_out(&context.registry, &permit, writes).await.failure {
            tracing::debug!(error = %failure.error, "cannot store the availability of an API server; trying again");
        }
        let pause = if is_well {
            AGGREGATED_CHECK_PERIOD
        } else {
            AGGREGATED_RETRY_PAUSE
        };
        tokio::select! {
            changed = kinds.changed() => if changed.is_err() { return },
            () = sleep(pause), if !apis.is_empty() => {}
        }
    }
}

/// Returns the reason why a server does not answer: a word and a message.
async fn check(context: &LoopContext, api: &AggregatedApi) -> Option<(&'static str, String)> {
    if let Some(obstacle) = context.world.read(|world| obstacle(world, api)) {
        return Some(obstacle);
    }
    let asked = (0..AGGREGATED_CHECKS).map(|_| context.aggregated.own_document(api));
    // Every request runs to its end: a server logs an error for each one that is cancelled.
    let why = failure_of_all(join_all(asked).await)?;
    Some(("FailedDiscoveryCheck", why))
}

/// Returns the last failure, unless a request has succeeded.
fn failure_of_all<T>(results: Vec<Result<T, String>>) -> Option<String> {
    let failures: Option<Vec<String>> = results.into_iter().map(Result::err).collect();
    failures?.pop()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_response_is_enough() {
        let failed = |why: &str| Err::<(), String>(why.to_owned());
        assert_eq!(failure_of_all(vec![failed("a"), Ok(()), failed("b")]), None);
        assert_eq!(failure_of_all(vec![failed("a"), failed("b")]).as_deref(), Some("b"));
    }
}
