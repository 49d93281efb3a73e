//! Scales workloads by what their pods use, for HorizontalPodAutoscalers.
//!
//! Each pass, every 15 s, reads the size of the target, asks every metric for a size, and slows the change down. Recent
//! decisions are in the world's [`ScalingHistory`], which the control plane updates after each pass.

mod metrics;
mod pace;
mod replicas;
mod served;
mod target;

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{conditions, conditions::text, owners, times},
    horizontal_pod_autoscaler::behavior_of,
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec, HorizontalPodAutoscalerStatus, MetricStatus,
};
use trireme_world::{
    ScalingHistory, SizeAt, World,
    controller::{Action, Context, Controller, EventRecord, EventType, Outcome, Refusal, Write},
};

pub use self::served::queries;
use self::{
    metrics::{Failure, Proposal, Subject},
    pace::Range,
    target::Target,
};

/// Seconds between two passes.
const PERIOD_SECONDS: i64 = 15;
/// Time after its election in which a leader may not have received the usage of all nodes yet.
const FIRST_REPORTS_MS: u64 = 30_000;

const ABLE_TO_SCALE: &str = "AbleToScale";
const SCALING_ACTIVE: &str = "ScalingActive";
const SCALING_LIMITED: &str = "ScalingLimited";

/// Controller of HorizontalPodAutoscalers.
pub(crate) struct AutoscalingController;

impl Controller for AutoscalingController {
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler-controller"
    }

    fn keys_for(&self, change: &trireme_world::Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        let Some((old, new)) = change.of::<HorizontalPodAutoscaler>() else {
            return;
        };
        // A change of the autoscaler's own status is not news.
        if old.map(|old| &old.spec) != new.map(|new| &new.spec) {
            keys.insert(change.key.clone());
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        // A history outlives its autoscaler if the deletion was among lost changes.
        let present = world.list::<HorizontalPodAutoscaler>("").map(owners::key_of);
        present.chain(world.scaling_histories.keys().cloned()).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let present = world.get::<HorizontalPodAutoscaler>(key);
        let is_closed = |autoscaler: &HorizontalPodAutoscaler| {
            owners::is_terminating(autoscaler) || world.is_namespace_closed(&key.namespace)
        };
        let Some(autoscaler) = present.filter(|autoscaler| !is_closed(autoscaler)) else {
            return Outcome {
                scaling_history: Some(ScalingHistory::default()),
                ..Outcome::default()
            };
        };
        let mut pass = Pass::new(world, autoscaler, context);
        if let Some(change) = pass.run() {
            pass.rescale(&change);
        }
        pass.finish()
    }

    fn on_refusal(&self, world: &World, key: &ObjectKey, refusal: &Refusal, context: &Context) -> Outcome {
        let Some(autoscaler) = world.get::<HorizontalPodAutoscaler>(key) else {
            return Outcome::default();
        };
        let target = autoscaler.spec.as_ref().and_then(|spec| spec.scale_target_ref.as_ref());
        let is_of_target = target.is_some_and(|target| target.kind == refusal.info.kind);
        if refusal.action != Action::Update || !is_of_target {
            return Outcome::default();
        }
        // The status was not written either, so the pass is repeated for it.
        let mut pass = Pass::new(world, autoscaler, context);
        let change = pass.run();
        pass.outcome = Outcome::default();
        let why = &refusal.message;
        let message = format!("the HPA controller was unable to update the target scale: {why}");
        pass.set(ABLE_TO_SCALE, false, "FailedUpdateScale", &message);
        if let Some(Change { replicas, reason, .. }) = change {
            let event = format!("New size: {replicas}; reason: {reason}; error: {why}");
            pass.tell(EventType::Warning, "FailedRescale", &event);
        }
        pass.finish()
    }
}

/// State of one pass.
struct Pass<'a> {
    world: &'a World,
    autoscaler: &'a HorizontalPodAutoscaler,
    spec: HorizontalPodAutoscalerSpec,
    /// The new status.
    status: HorizontalPodAutoscalerStatus,
    context: &'a Context,
    outcome: Outcome,
}

/// A new size for the target.
struct Change<'a> {
    target: Target<'a>,
    replicas: i32,
    /// Reason for users.
    reason: String,
}

/// Size that the metrics call for.
struct Wanted {
    replicas: i32,
    /// The metric that needs it.
    cause: String,
}

impl<'a> Pass<'a> {
    fn new(world: &'a World, autoscaler: &'a HorizontalPodAutoscaler, context: &'a Context) -> Self {
        Self {
            world,
            autoscaler,
            spec: autoscaler.spec.clone().unwrap_or_default(),
            status: autoscaler.status.clone().unwrap_or_default(),
            context,
            outcome: Outcome::default(),
        }
    }

    /// Finds out which size the target needs. Returns it if it is new.
    fn run(&mut self) -> Option<Change<'a>> {
        let reference = self.spec.scale_target_ref.clone().unwrap_or_default();
        let namespace = &metadata_of(self.autoscaler).namespace;
        let target = match Target::find(self.world, namespace, &reference) {
            Ok(target) => target,
            Err(why) => {
                let message = format!("the HPA controller was unable to get the target's current scale: {why}");
                self.fail(ABLE_TO_SCALE, "FailedGetScale", &message, &why);
                return None;
            }
        };
        let message = "the HPA controller was able to get the target's current scale";
        self.set(ABLE_TO_SCALE, true, "SucceededGetScale", message);
        let present = target.replicas();
        self.status.current_replicas = present;
        let range = Range {
            fewest: self.spec.min_replicas.unwrap_or(1),
            most: self.spec.max_replicas,
        };
        let mut history = pace::begin(self.known_history(), present, self.context.now);
        self.status.current_metrics.clear();
        let (wanted, reason) = if present == 0 && range.fewest != 0 {
            let message = "scaling is disabled since the replica count of the target is zero";
            self.set(SCALING_ACTIVE, false, "ScalingDisabled", message);
            (0, String::new())
        } else if present > range.most {
            let reason = "Current number of replicas above Spec.MaxReplicas".to_owned();
            (range.most, reason)
        } else if present < range.fewest {
            let reason = "Current number of replicas below Spec.MinReplicas".to_owned();
            (range.fewest, reason)
        } else {
            let Some(wanted) = self.measure(&target) else {
                self.outcome.scaling_history = Some(history);
                return None;
            };
            self.slow_down(&wanted, range, present, &mut history)
        };
        self.outcome.scaling_history = Some(history);
        if wanted != present {
            return Some(Change {
                target,
                replicas: wanted,
                reason,
            });
        }
        self.status.desired_replicas = wanted;
        None
    }

    fn known_history(&self) -> ScalingHistory {
        let key = owners::key_of(self.autoscaler);
        self.world.scaling_histories.get(&key).cloned().unwrap_or_default()
    }

    /// Returns the largest size that a metric calls for. `None` if the size must stay as it is.
    fn measure(&mut self, target: &Target<'_>) -> Option<Wanted> {
        let selector = match target.selector() {
            Ok(selector) => selector,
            Err(why) => {
                self.fail(SCALING_ACTIVE, "InvalidSelector", &why, &why);
                return None;
            }
        };
        let pods = target::selected_pods(self.world, &metadata_of(self.autoscaler).namespace, &selector);
        if let Some(others) = target::rivals(self.world, self.autoscaler, &pods) {
            let message = format!("pods by selector {selector} are controlled by multiple HPAs: {others}");
            self.fail(SCALING_ACTIVE, "AmbiguousSelector", &message, &message);
            return None;
        }
        let behavior = behavior_of(&self.spec);
        let subject = Subject {
            world: self.world,
            namespace: &metadata_of(self.autoscaler).namespace,
            selector: &selector,
            pods: &pods,
            replicas: target.replicas(),
            tolerance: pace::tolerance(&behavior),
            now: self.context.now,
        };
        let results: Vec<Result<Proposal, Failure>> = self
            .spec
            .metrics
            .iter()
            .map(|metric| metrics::propose(metric, &subject))
            .collect();
        self.judge(results, target.replicas())
    }

    /// Chooses among the proposals of all metrics. One that cannot be read may need more replicas than the others, so it
    /// prevents scaling down.
    fn judge(&mut self, results: Vec<Result<Proposal, Failure>>, present: i32) -> Option<Wanted> {
        let mut statuses = Vec::new();
        let mut wanted: Option<Wanted> = None;
        let mut failure = None;
        for (result, metric) in results.into_iter().zip(&self.spec.metrics) {
            match result {
                Ok(proposal) => {
                    statuses.push(proposal.status);
                    if wanted.as_ref().is_none_or(|wanted| proposal.replicas > wanted.replicas) {
                        wanted = Some(Wanted {
                            replicas: proposal.replicas,
                            cause: proposal.cause,
                        });
                    }
                }
                Err(why) => {
                    statuses.push(MetricStatus {
                        r#type: metric.r#type.clone(),
                        ..MetricStatus::default()
                    });
                    failure.get_or_insert(why);
                }
            }
        }
        if let Some(failure) = failure
            && wanted.as_ref().is_none_or(|wanted| wanted.replicas < present)
        {
            self.status.current_metrics = statuses;
            // A new leader waits for the nodes' reports before it complains.
            if self.world.node_health.now_ms() >= FIRST_REPORTS_MS || !failure.may_pass {
                let message = format!("the HPA was unable to compute the replica count: {}", failure.message);
                self.fail(SCALING_ACTIVE, failure.reason, &message, &failure.message);
            }
            return None;
        }
        self.status.current_metrics = statuses;
        let wanted = wanted?;
        let cause = &wanted.cause;
        let message = format!("the HPA was able to successfully calculate a replica count from {cause}");
        self.set(SCALING_ACTIVE, true, "ValidMetricFound", &message);
        Some(wanted)
    }

    /// Applies the limits on speed and size. Returns the size, and the reason for a change.
    fn slow_down(
        &mut self,
        wanted: &Wanted,
        range: Range,
        present: i32,
        history: &mut ScalingHistory,
    ) -> (i32, String) {
        let behavior = behavior_of(&self.spec);
        let paced = pace::pace(&behavior, history, (present, wanted.replicas), range, self.context.now);
        self.set(ABLE_TO_SCALE, true, paced.able.0, paced.able.1);
        self.set(SCALING_LIMITED, paced.is_limited, paced.limit.0, paced.limit.1);
        let reason = if wanted.replicas > present {
            format!("{} above target", wanted.cause)
        } else {
            "All metrics below target".to_owned()
        };
        (paced.replicas, reason)
    }

    fn rescale(&mut self, change: &Change<'_>) {
        let (now, wanted, reason) = (self.context.now, change.replicas, &change.reason);
        let step = SizeAt {
            at: now,
            replicas: wanted - change.target.replicas(),
        };
        if let Some(history) = &mut self.outcome.scaling_history {
            history.decided = Some((wanted, step));
        }
        self.status.desired_replicas = wanted;
        self.outcome.writes.push(change.target.scaled_to(wanted));
        let message = format!("the HPA controller was able to update the target scale to {wanted}");
        self.set(ABLE_TO_SCALE, true, "SucceededRescale", &message);
        self.status.last_scale_time = Some(now);
        let message = format!("New size: {wanted}; reason: {reason}");
        self.tell(EventType::Normal, "SuccessfulRescale", &message);
    }

    /// Sets a condition to false. Emits an event if that is new, so that a lasting failure is told once.
    fn fail(&mut self, condition: &str, reason: &str, message: &str, event: &str) {
        if self.set(condition, false, reason, message) {
            self.tell(EventType::Warning, reason, event);
        }
    }

    /// Returns true if the condition changed.
    fn set(&mut self, condition: &str, value: bool, reason: &str, message: &str) -> bool {
        let (known, now) = (&mut self.status.conditions, self.context.now);
        conditions::set(known, condition, text(value), reason, message, now)
    }

    fn tell(&mut self, event_type: EventType, reason: &str, message: &str) {
        let event = EventRecord::about(self.autoscaler, event_type, reason, message);
        self.outcome.events.push(event);
    }

    /// Writes the status if it changed.
    fn finish(mut self) -> Outcome {
        self.status.observed_generation = Some(metadata_of(self.autoscaler).generation);
        if self.autoscaler.status.as_ref() != Some(&self.status) {
            let mut changed = self.autoscaler.clone();
            changed.status = Some(self.status);
            self.outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
        }
        self.outcome.requeue_at = Some(times::plus_seconds(self.context.now, PERIOD_SECONDS));
        self.outcome
    }
}

#[cfg(test)]
mod tests;
