//! Grants running pods the CPU and memory that their changed objects ask for.

use super::Driver;
use super::deciding::Round;
use std::cmp::Reverse;
use trireme_node_base::pod_spec::spec_of;
use trireme_node_base::resources::{QosClass, priority};
use trireme_node_base::time::Now;
use trireme_pod::{admission, resize};
use trireme_proto::api::core::v1::Pod;

impl Driver {
    /// Decides whether a running pod gets what its object asks for now.
    pub(super) fn resize(&mut self, uid: &str) {
        let state = self.pods.get(uid);
        let state = state.filter(|state| state.takes_room() && !state.is_ending());
        let state = state.filter(|state| state.knows_its_runs(self.list_taken));
        let Some((pod, wants)) = state.and_then(|state| Some((state.pod.as_deref()?, state.wants.clone()?))) else {
            return;
        };
        let others = self.pods.iter();
        let others = others.filter(|(other, state)| *other != uid && state.takes_room());
        let others: Vec<&Pod> = others.filter_map(|(_, state)| state.pod.as_deref()).collect();
        let mut wanted = spec_of(pod).clone();
        resize::put(&wants, &mut wanted);
        let refused = admission::resize_refusal(&wanted, spec_of(pod), &others, &self.context.node.allocatable);
        let Some(state) = self.pods.get_mut(uid) else { return };
        match refused {
            None => state.grant(wants),
            Some(refused) if state.observed.resize_refused.as_ref() == Some(&refused) => {}
            Some(refused) => {
                state.observed.resize_refused = Some(refused);
                state.is_dirty = true;
            }
        }
    }

    /// Decides again on the pods that wait for room, the most important first.
    pub(super) fn resize_deferred(&mut self) {
        let waiting = self.pods.iter().filter(|(_, state)| state.wants.is_some());
        let mut uids: Vec<_> = waiting
            .filter_map(|(uid, state)| {
                let pod = state.pod.as_deref()?;
                Some((Reverse(priority(pod)), QosClass::of(spec_of(pod)), uid.clone()))
            })
            .collect();
        uids.sort();
        let mut round = Round::default();
        for (_, _, uid) in uids {
            let Some(namespace) = self.pods.get(&uid).and_then(|state| round.turn_of(state)) else {
                continue;
            };
            let began = Now::read().tick;
            self.resize(&uid);
            round.spend(namespace, Now::read().tick.since(began));
        }
    }
}
