//! Spares the room of pods that wait for their claims. A local volume ties such a pod to its node for good.
//!
//! A pass keeps that room only from the pod's own priority on. A pod of higher priority comes earlier, and takes the room only if no
//! other node suits it.

use trireme_kinds::facts::pods;
use trireme_proto::api::core::v1::Pod;

use super::{
    Class,
    pass::{Pass, Refusal},
};

impl<'w> Pass<'w, '_> {
    /// Notes the pods that wait for their claims.
    pub(super) fn note_awaited_rooms(&mut self) {
        let world = self.world;
        for pod in self.queue.holders().filter_map(|key| world.get::<Pod>(key)) {
            if !pods::is_bound(pod)
                && pods::status(pod).nominated_node_name.is_empty()
                && let Some(place) = self.nominated_place(pod)
            {
                self.awaited_rooms.entry(place).or_default().push(pod);
            }
        }
    }

    /// Chooses the best node, if possible one on which the pod displaces no waiting pod.
    pub(super) fn choose_sparing(&mut self, class: &Class<'w>) -> Result<usize, Refusal> {
        let best = self.choose(class)?;
        let there = below(class.pod, self.awaited_rooms.get_key_value(&best));
        if there.is_empty() || self.beside(&there, |pass| pass.check_place(class, best).is_empty()) {
            return Ok(best);
        }
        let all = below(class.pod, &self.awaited_rooms);
        Ok(self.beside(&all, |pass| pass.choose(class)).unwrap_or(best))
    }

    /// Runs `decide` as if these pods ran at their places.
    fn beside<T>(&mut self, others: &[(&'w Pod, usize)], decide: impl FnOnce(&mut Self) -> T) -> T {
        for &(pod, place) in others {
            self.keep_room(pod, place);
        }
        let decided = decide(self);
        for &(pod, place) in others {
            self.release_room(pod, place);
        }
        decided
    }
}

/// Returns the waiting pods of lower priority than `pod`, with their places.
fn below<'a, 'w: 'a>(
    pod: &Pod,
    rooms: impl IntoIterator<Item = (&'a usize, &'a Vec<&'w Pod>)>,
) -> Vec<(&'w Pod, usize)> {
    let all = rooms
        .into_iter()
        .flat_map(|(place, waiting)| waiting.iter().map(move |other| (*other, *place)));
    all.filter(|(other, _)| pods::priority(other) < pods::priority(pod))
        .collect()
}
