//! Rolling updates of DaemonSets.
//!
//! Without surge, an old pod is deleted and the next pass creates the new one. With surge, the new pod starts beside the
//! old one, which is deleted once the new one is available.

use trireme_kinds::facts::pods;
use trireme_proto::{
    Rounding,
    api::{apps::v1::DaemonSetSpec, core::v1::Pod, meta::v1::IntOrString},
};

use super::{
    node_fit::NodeFit,
    plan::{Place, Plan},
};

/// Limits of a rolling update.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// Number of pods that may be unavailable.
    unavailable: usize,
    /// Number of nodes that may have a new pod beside an old one.
    pub(super) surge: usize,
}

impl Limits {
    /// Returns the limits, or `None` if the user deletes the pods.
    pub(super) fn new(spec: &DaemonSetSpec, places: &[Place<'_>]) -> Option<Self> {
        let strategy = spec.update_strategy.as_ref()?;
        let rolling = strategy.rolling_update.as_ref();
        if strategy.r#type != "RollingUpdate" {
            return None;
        }
        let desired = places.iter().filter(|place| place.fit == NodeFit::Runs).count();
        let desired = i32::try_from(desired).unwrap_or(i32::MAX);
        let resolve = |bound: Option<&IntOrString>| {
            let count = bound.and_then(|bound| bound.resolve(desired, Rounding::Up).ok());
            usize::try_from(count.unwrap_or(0)).unwrap_or(0)
        };
        let surge = resolve(rolling.and_then(|rolling| rolling.max_surge.as_ref()));
        let unavailable = resolve(rolling.and_then(|rolling| rolling.max_unavailable.as_ref()));
        // If both were 0, no step would be possible.
        let unavailable = if surge == 0 { unavailable.max(1) } else { unavailable };
        Some(Self { unavailable, surge })
    }
}

impl<'a> Plan<'a> {
    /// Continues a rolling update. Requires that no node has pods to create or to delete otherwise.
    pub(super) fn update(&mut self) {
        match self.limits {
            Some(limits) if limits.surge > 0 => self.surge(limits.surge),
            Some(limits) => self.replace(limits.unavailable),
            None => {}
        }
    }

    /// Returns the new and the old pod of a node.
    fn pair(&self, place: &Place<'a>) -> (Option<&'a Pod>, Option<&'a Pod>) {
        let (new, old): (Vec<&Pod>, Vec<&Pod>) = place.active().partition(|pod| self.is_current(pod));
        (new.first().copied(), old.first().copied())
    }

    fn replace(&mut self, most: usize) {
        // A new pod that breaks its node gets the node a taint. It must still stop the update.
        let tainted = self.places.iter().filter(|place| place.fit == NodeFit::Keeps);
        let new_pods = tainted.filter_map(|place| self.pair(place).0);
        let mut unavailable = new_pods.filter(|new| !self.is_available(new)).count();
        let mut candidates = Vec::new();
        let places = self.places.iter().filter(|place| place.fit == NodeFit::Runs);
        for pair in places.map(|place| self.pair(place)).collect::<Vec<_>>() {
            match pair {
                (Some(new), None) => unavailable += usize::from(!self.is_available(new)),
                // It works, even if it has not been ready for `minReadySeconds`.
                (None, Some(old)) if pods::is_ready(old) => candidates.push(old),
                // An old pod that does not work is replaced at once, but until then others have to stay.
                (None, Some(old)) => {
                    unavailable += 1;
                    self.remove(old);
                }
                (None, None) | (Some(_), Some(_)) => unavailable += 1,
            }
        }
        for old in candidates.into_iter().take(most.saturating_sub(unavailable)) {
            self.remove(old);
        }
    }

    fn surge(&mut self, most: usize) {
        let mut surged = 0;
        let mut candidates = Vec::new();
        let places = std::mem::take(&mut self.places);
        for place in places.iter().filter(|place| place.fit == NodeFit::Runs) {
            match self.pair(place) {
                (None, Some(old)) if pods::is_ready(old) => candidates.push(place),
                (None, Some(_)) => {
                    self.want(place);
                }
                (Some(_), Some(_)) => surged += 1,
                (_, None) => {}
            }
        }
        for place in candidates {
            if surged < most && self.want(place) {
                surged += 1;
            }
        }
        self.places = places;
    }

    /// Deletes the pods of a node that surge no longer needs. An old pod stays only while it is ready and the new one is
    /// not available.
    pub(super) fn remove_surged(&mut self, active: &[&'a Pod]) {
        let (new, old): (Vec<&Pod>, Vec<&Pod>) = active.iter().copied().partition(|pod| self.is_current(pod));
        let is_over = new
            .first()
            .zip(old.first())
            .is_some_and(|(new, old)| !pods::is_ready(old) || self.is_available(new));
        let surplus = new.into_iter().skip(1);
        let surplus = surplus.chain(old.into_iter().skip(usize::from(!is_over)));
        for pod in surplus {
            self.remove(pod);
        }
    }
}
