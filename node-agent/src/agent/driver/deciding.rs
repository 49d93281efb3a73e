//! Decides on the pods whose state has changed, and starts the resulting operations.

use super::{Driver, Event};
use crate::agent::pods::{Busy, PodState};
use crate::operations::Order;
use crate::session::reporter::Reporter;
use std::collections::BTreeMap;
use std::time::Duration;
use trireme_node_base::time::{Now, Tick};
use trireme_node_base::{events, limits};
use trireme_pod::{Goal, Input, Operation, Plan, Scope, machine, resize};
use trireme_proto::api::core::v1::PodStatus;

/// Time that each namespace has taken in one round of the event loop. A few slow pods would otherwise take all of it.
#[derive(Debug, Default)]
pub(super) struct Round(BTreeMap<String, Duration>);

impl Round {
    fn is_used_up(spent: Duration) -> bool {
        spent >= limits::NAMESPACE_DECISIONS_PERIOD
    }

    /// Returns the pod's namespace, if that has time left.
    pub(super) fn turn_of(&self, state: &PodState) -> Option<String> {
        let namespace = &state.identity.namespace;
        let spent = self.0.get(namespace).copied().unwrap_or_default();
        (!Self::is_used_up(spent)).then(|| namespace.clone())
    }

    pub(super) fn spend(&mut self, namespace: String, duration: Duration) {
        *self.0.entry(namespace).or_default() += duration;
    }

    /// Lets all pods of the namespaces without time rest.
    fn let_rest<'a>(&self, pods: impl Iterator<Item = &'a mut PodState>, now: Tick) {
        for state in pods {
            let spent = self.0.get(&state.identity.namespace).copied().unwrap_or_default();
            if Self::is_used_up(spent) {
                let rest = (spent * limits::NAMESPACE_REST_FACTOR).min(limits::DECISION_REST_MAX);
                state.rests_until = state.rests_until.max(Some(now.plus(rest)));
            }
        }
    }
}

impl Driver {
    pub(super) fn decide_all(&mut self) {
        let now = Now::read();
        for state in self.pods.values_mut() {
            state.wake_if_due(now.tick);
        }
        let ready = self
            .pods
            .iter()
            .filter(|(_, state)| state.is_ready_to_plan(self.list_taken));
        // Among new pods, the oldest gets room first.
        let mut uids: Vec<(i64, String)> = ready.map(|(uid, state)| (state.created_at(), uid.clone())).collect();
        uids.sort();
        let mut round = Round::default();
        for (_, uid) in uids {
            let Some(namespace) = self.pods.get(&uid).and_then(|state| round.turn_of(state)) else {
                continue;
            };
            let began = Now::read().tick;
            self.decide(&uid, now);
            let ended = Now::read().tick;
            round.spend(namespace, ended.since(began));
            if let Some(state) = self.pods.get_mut(&uid) {
                state.note_decision(began, ended);
            }
        }
        round.let_rest(self.pods.values_mut(), Now::read().tick);
    }

    /// Starts the operations that a pod needs, as far as they can run at the same time.
    pub(super) fn decide(&mut self, uid: &str, now: Now) {
        self.admit(uid);
        self.give_user_ids(uid);
        self.resize(uid);
        self.find_hold(uid, now.tick);
        while self.decide_next(uid, now) {}
    }

    /// Starts the next operation. Returns true if there can be another one.
    fn decide_next(&mut self, uid: &str, now: Now) -> bool {
        let is_complete = self.world.is_complete;
        let Some(state) = self.pods.get_mut(uid) else {
            return false;
        };
        state.is_dirty = false;
        state.adopt_probes(now);
        state.observed.busy = state.busy.keys().cloned().collect();
        let is_unreadable = !state.observed.journal.is_static && self.world.is_unreadable(&state.identity);
        let goal = state.goal(is_complete && (state.pod.is_some() || !is_unreadable));
        // An update without the pod's ConfigMaps and Secrets would empty its optional volumes.
        let is_left_alone = is_unreadable && matches!(goal, Goal::Run) && state.observed.ended_by_node.is_none();
        let plan = machine::plan(&Input {
            identity: &state.identity,
            // Before the first complete assignment set, a pod known only to the runtime is observed but not stopped.
            pod: state.pod.as_deref().filter(|_| !is_left_alone),
            goal,
            references: &self.world.references,
            node: &self.context.node,
            observed: &state.observed,
            now,
        });
        state.wake_at = plan.wake_at;
        state.observed.journal.clone_from(&plan.journal);
        let may_report = state.is_assigned;
        if may_report && let Some(status) = &plan.status {
            let before = state.observed.last_status.as_ref();
            if let Some(pod) = &state.pod {
                let of_resize = resize::events(pod, state.wants.as_ref(), before, status);
                for event in events::of_status(pod, before, status).into_iter().chain(of_resize) {
                    self.context.events.tell(&state.identity, event);
                }
            }
            let was_pending = before.is_none_or(|before| before.phase == "Pending");
            if was_pending && status.phase == "Running" {
                let seen_at = plan.journal.started_at.unwrap_or(now.wall);
                self.context.counts.started(now.wall.since(seen_at));
            }
            report(&self.reporter, state, status, plan.gone);
        }
        if plan.gone && !may_report && state.busy.is_empty() {
            self.forget(uid);
            return false;
        }
        // The plan itself can have finished the pod, for example at its deadline.
        if plan.journal.finished.is_some() && self.hasten_end(uid) {
            return false;
        }
        self.order(uid, plan)
    }

    /// Forgets a pod that is unassigned and fully removed.
    pub(super) fn forget(&mut self, uid: &str) {
        self.pods.remove(uid);
        self.reporter.forget(uid);
        self.context.tokens.forget(uid);
        if let Err(error) = self.context.journals.remove(uid) {
            tracing::warn!(uid, %error, "a journal cannot be removed");
        }
    }

    /// Starts the operation of a plan. Returns true if another one can run beside it.
    fn order(&mut self, uid: &str, mut plan: Plan) -> bool {
        let Some(state) = self.pods.get_mut(uid) else {
            return false;
        };
        let must_save = state.saved_journal.as_ref() != Some(&plan.journal);
        if plan.operation.is_none() && !must_save {
            return false;
        }
        let scope = state.scope_of(plan.operation.as_ref());
        if !state.may_begin(&scope) {
            // The pod is decided on again when a running operation has ended.
            return false;
        }
        // A journal alone is not saved again before the pod's back-off ends.
        let held_until = state.observed.failures.get("").map(|failure| failure.retry_at);
        if let Some(retry_at) = held_until.filter(|retry_at| plan.operation.is_none() && Now::read().tick < *retry_at) {
            state.wake_at = Some(state.wake_at.map_or(retry_at, |earlier| earlier.min(retry_at)));
            return false;
        }
        if let Some(operation) = &plan.operation {
            // The operation itself can hold Secrets.
            tracing::debug!(pod = %state.identity, ?scope, operation = operation.name(), "next operation");
        }
        if let Some(Operation::RunContainer { container, .. }) = &mut plan.operation {
            // The start resolves them again. They can have megabytes, and many starts can wait.
            (container.env, container.command, container.args) = Default::default();
        }
        let turn = state.saves.next();
        let outdated = plan.journal.outdated.iter();
        let order = Order {
            identity: state.identity.clone(),
            turn: turn.clone(),
            targets: state.targets(),
            ended: state.ended_ids(),
            outdated: outdated.map(|(name, run)| (name.clone(), run.has.clone())).collect(),
            journal: must_save.then(|| plan.journal.clone()),
            operation: plan.operation.clone(),
            pod: state.pod.clone(),
            references: self.world.latest_references.subscribe(),
            pod_addresses: state
                .observed
                .sandboxes
                .iter()
                .flat_map(|sandbox| sandbox.addresses.clone())
                .collect(),
        };
        let is_stop = matches!(plan.operation, Some(Operation::StopContainers { .. }));
        if let Some(Operation::StopContainers { container_ids, .. }) = &plan.operation {
            state.note_ending(container_ids);
        }
        let kill_at = plan
            .journal
            .termination
            .map(|termination| termination.kill_at)
            .filter(|_| is_stop);
        let (context, events, uid) = (self.context.clone(), self.own_events.clone(), uid.to_owned());
        let done = {
            let (scope, turn) = (scope.clone(), turn.number());
            move |outcome| Event::Done {
                uid,
                scope,
                turn,
                outcome,
            }
        };
        let abort = self.tasks.spawn(trireme_task::boxed(async move {
            let outcome = context.carry_out(order).await;
            let _ = events.send(done(outcome)).await;
        }));
        let busy = Busy {
            operation: plan.operation,
            journal: plan.journal,
            turn,
            abort,
            kill_at,
        };
        let leaves_room = matches!(scope, Scope::Resources | Scope::Image(_) | Scope::Container(_));
        state.busy.insert(scope, busy);
        leaves_room
    }
}

/// Reports a status if it differs from the last one.
fn report(reporter: &Reporter, state: &mut PodState, status: &PodStatus, terminated: bool) {
    let is_same = state
        .reported
        .as_ref()
        .is_some_and(|(last, was)| last == status && *was == terminated);
    if is_same {
        return;
    }
    state.observed.last_status = Some(status.clone());
    let Some(identity) = state.identity_in_cluster() else {
        return;
    };
    reporter.set(&identity, status, terminated);
    state.reported = Some((status.clone(), terminated));
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_node_base::pod_spec::PodIdentity;

    #[test]
    fn a_slow_namespace_rests_and_others_go_on() {
        let mut pods = ["slow", "other"].map(|namespace| {
            PodState::new(PodIdentity {
                namespace: namespace.to_owned(),
                ..PodIdentity::default()
            })
        });
        let mut round = Round::default();
        for _ in 0..2 {
            let namespace = round.turn_of(&pods[0]).unwrap();
            round.spend(namespace, limits::NAMESPACE_DECISIONS_PERIOD / 2);
        }
        assert_eq!(round.turn_of(&pods[0]), None);
        assert_eq!(round.turn_of(&pods[1]).as_deref(), Some("other"));
        round.let_rest(pods.iter_mut(), Tick::default());
        assert_eq!(pods.map(|state| state.is_ready_to_plan(1)), [false, true]);
    }
}
