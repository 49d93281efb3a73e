//! Finds out what the node lacks, from how much is left. Pure.

use super::{Condition, EvictionThresholds, Signal};
use std::collections::{BTreeMap, BTreeSet};
use trireme_node_base::limits;
use trireme_node_base::time::Tick;

/// Amount of a resource of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Supply {
    /// Amount left, in the unit of the eviction signal.
    pub available: i64,
    /// Total amount, in the same unit.
    pub capacity: i64,
}

/// Amounts left of each resource.
pub type Supplies = BTreeMap<Signal, Supply>;

/// A resource of which less is left than its threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// Eviction signal.
    pub signal: Signal,
    /// Eviction threshold, as an absolute amount.
    pub least: i64,
    /// Amount left, in the unit of the eviction signal.
    pub available: i64,
}

/// Remembers when each condition was seen last.
#[derive(Debug, Default)]
pub struct PressureWatch {
    seen_at: BTreeMap<Condition, Tick>,
}

impl PressureWatch {
    /// Records what is left. Returns the shortage to relieve first.
    pub fn observe(&mut self, supplies: &Supplies, thresholds: &EvictionThresholds, now: Tick) -> Option<Shortage> {
        let mut first = None;
        for signal in Signal::ALL {
            let Some(supply) = supplies.get(&signal) else { continue };
            let Some(least) = thresholds.least(signal, supply.capacity) else {
                continue;
            };
            if supply.available < least {
                self.seen_at.insert(signal.condition(), now);
                first.get_or_insert(Shortage {
                    signal,
                    least,
                    available: supply.available,
                });
            }
        }
        first
    }

    /// Returns the node's conditions. Each stays for a while after its shortage, so that pods do not come and go.
    pub fn conditions(&self, now: Tick) -> BTreeSet<Condition> {
        let recent = self
            .seen_at
            .iter()
            .filter(|(_, seen_at)| now.since(**seen_at) < limits::PRESSURE_TRANSITION_PERIOD);
        recent.map(|(condition, _)| *condition).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn memory_comes_first_and_a_condition_outlasts_its_shortage() {
        let thresholds = EvictionThresholds::default();
        let supply = |available| Supply {
            available,
            capacity: 1_000,
        };
        let start = Tick::default();
        let mut watch = PressureWatch::default();
        let short = Supplies::from([
            (Signal::ImagefsAvailable, supply(149)),
            (Signal::MemoryAvailable, supply(999)),
        ]);
        let found = watch.observe(&short, &thresholds, start).unwrap();
        assert_eq!(
            (found.signal, found.least, found.available),
            (Signal::MemoryAvailable, 100 << 20, 999)
        );
        let both = BTreeSet::from([Condition::Memory, Condition::Disk]);
        assert_eq!(watch.conditions(start), both);
        let enough = Supplies::from([(Signal::ImagefsAvailable, supply(150))]);
        assert_eq!(watch.observe(&enough, &thresholds, start), None);
        let later = start.plus(limits::PRESSURE_TRANSITION_PERIOD);
        assert_eq!(watch.conditions(later.minus(Duration::from_secs(1))), both);
        assert_eq!(watch.conditions(later), BTreeSet::new());
    }
}
