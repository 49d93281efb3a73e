//! Refuses new pods for which the node has no room, and ends pods by the node's own decision.

use super::Driver;
use crate::agent::pods::PodState;
use trireme_node_base::events::PodEvent;
use trireme_node_base::limits;
use trireme_pod::admission::Refusal;
use trireme_pod::journal::EndedByNode;
use trireme_pod::{admission, user_namespace};
use trireme_proto::api::core::v1::Pod;

impl Driver {
    /// Judges a pod before its first start. A pod that has started is never judged again, whatever has changed since.
    pub(super) fn admit(&mut self, uid: &str) {
        let Some(state) = self.pods.get(uid) else { return };
        let Some(pod) = state.pod.as_deref().filter(|_| state.awaits_admission()) else {
            return;
        };
        // The node needs its static pods, so it does not ask whether they fit.
        if state.observed.journal.is_static && !self.ending.has_begun() {
            return;
        }
        if self.ending.has_begun() {
            let message = "Pod was rejected as the node is shutting down.".to_owned();
            self.end_by_node(uid, EndedByNode::refused("NodeShutdown", message));
            return;
        }
        let others = self
            .pods
            .iter()
            .filter(|(other, state)| *other != uid && state.takes_room());
        let others: Vec<&Pod> = others.filter_map(|(_, state)| state.pod.as_deref()).collect();
        let refusal = admission::refusal(pod, &others, &self.facts_with_devices(), &self.conditions);
        if let Some(Refusal { reason, message }) = refusal {
            self.end_by_node(uid, EndedByNode::refused(&reason, message));
        }
    }

    /// Ends a pod of which the agent has only an excerpt.
    pub(super) fn end_for_size(&mut self, uid: &str) {
        let Some(state) = self
            .pods
            .get(uid)
            .filter(|state| state.observed.ended_by_node.is_none())
        else {
            return;
        };
        let message = format!(
            "The specifications of the namespace's pods on this node take more than {} MiB of memory. Move large values into \
             ConfigMaps.",
            limits::ASSIGNED_PODS_PER_NAMESPACE_MAX_BYTES >> 20
        );
        let ended = if state.awaits_admission() {
            EndedByNode::refused("PodsTooLarge", message)
        } else {
            EndedByNode::over_limit(message, limits::EVICTION_GRACE_SECONDS)
        };
        self.end_by_node(uid, ended);
    }

    /// Gives a pod with users of its own a range of host ids, which it keeps until it is forgotten.
    pub(super) fn give_user_ids(&mut self, uid: &str) {
        let wants = |state: &PodState| {
            state.observed.journal.user_ids.is_none() && state.pod.as_deref().is_some_and(user_namespace::is_wanted)
        };
        if !self.pods.get(uid).is_some_and(wants) {
            return;
        }
        let taken = self.pods.values().filter_map(|state| state.observed.journal.user_ids);
        let free = user_namespace::free_ids(&self.context.node.user_ids, &taken.collect());
        if let Some(state) = self.pods.get_mut(uid) {
            state.observed.journal.user_ids = free;
        }
    }

    /// Ends a pod for good. The pod machine stops its containers.
    pub(super) fn end_by_node(&mut self, uid: &str, ended: EndedByNode) {
        let Some(state) = self.pods.get_mut(uid) else { return };
        tracing::info!(pod = %state.identity, reason = ended.reason, message = ended.message, "the node ends a pod");
        let event = PodEvent::warning(ended.reason.clone(), ended.message.clone());
        self.context.events.tell(&state.identity, event);
        state.observed.ended_by_node = Some(ended);
        state.is_dirty = true;
        self.hasten_end(uid);
    }
}
