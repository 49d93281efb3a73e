//! Keeps the rooms of all pods of one priority before the first of them is tried.
//!
//! A pod whose victims are slow would otherwise take the node that a younger pod has freed. On one node, the older pod comes first.

use trireme_proto::api::core::v1::Pod;
use trireme_world::PodRequest;

use super::{Class, is_ours, pass::Pass, queue::QueuePosition};

impl<'w> Pass<'w, '_> {
    /// Keeps the rooms of the pods that have the rank of the first one.
    pub(super) fn keep_rooms_early(&mut self, turns: &[QueuePosition]) {
        let peers = turns.iter().take_while(|turn| turn.holds_room_beside(&turns[0]));
        if !peers.clone().any(|turn| self.queue.is_ready(&turn.pod)) {
            return;
        }
        let world = self.world;
        for pod in peers.filter_map(|turn| world.get::<Pod>(&turn.pod)) {
            if let Some(place) = self.nominated_place(pod).filter(|_| is_ours(pod, self.profiles)) {
                self.keep_room(pod, place);
                self.early_rooms.entry(place).or_default().push(pod);
            }
        }
    }

    /// Releases the room of a pod whose turn has come.
    pub(super) fn release_early_room(&mut self, pod: &'w Pod) {
        if !self.early_rooms.is_empty()
            && let Some(place) = self.nominated_place(pod)
            && let Some(there) = self.early_rooms.get_mut(&place)
            && let Some(index) = there.iter().position(|other| std::ptr::eq(*other, pod))
        {
            there.remove(index);
            self.preemptions.hopeless.clear();
            self.release_room(pod, place);
        }
    }

    /// True if a pod fits on the node that has its room, if necessary ahead of younger pods there.
    pub(super) fn fits_own_place(&mut self, class: &Class<'w>, place: usize) -> bool {
        if self.check_place(class, place).is_empty() {
            return true;
        }
        let younger = self.early_rooms.get(&place).cloned().unwrap_or_default();
        for pod in &younger {
            self.release_room(pod, place);
        }
        let fits = !younger.is_empty() && self.check_place(class, place).is_empty();
        for pod in younger {
            self.keep_room(pod, place);
        }
        fits
    }

    /// Takes back [`keep_room`](Self::keep_room).
    pub(super) fn release_room(&mut self, pod: &'w Pod, place: usize) {
        self.nodes.release(place, &PodRequest::of(pod));
        self.neighbours.release(pod, place, self.nodes);
    }
}
