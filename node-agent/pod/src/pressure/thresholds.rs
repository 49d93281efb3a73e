//! Eviction thresholds: how much of a resource must be left on the node. Pure.

use super::Condition;
use std::collections::BTreeMap;
use std::str::FromStr;
use trireme_proto::quantity::Amount;

/// Parts in a whole. Thresholds in percent are kept as such parts.
const MILLIONTHS: i128 = 1_000_000;
const MILLIONTHS_PER_PERCENT: f64 = 10_000.0;

/// A resource of the node that can run out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    /// Memory, in bytes.
    MemoryAvailable,
    /// Space on the file system of the agent's data directory, in bytes.
    NodefsAvailable,
    /// Inodes of that file system.
    NodefsInodesFree,
    /// Space on the file system of the runtime's images, in bytes.
    ImagefsAvailable,
    /// Inodes of that file system.
    ImagefsInodesFree,
    /// Process ids.
    PidAvailable,
}

impl Signal {
    /// All signals, in the order in which they are relieved.
    pub const ALL: [Self; 6] = [
        Self::MemoryAvailable,
        Self::NodefsAvailable,
        Self::NodefsInodesFree,
        Self::ImagefsAvailable,
        Self::ImagefsInodesFree,
        Self::PidAvailable,
    ];

    /// Returns Kubernetes' name.
    pub fn name(self) -> &'static str {
        match self {
            Self::MemoryAvailable => "memory.available",
            Self::NodefsAvailable => "nodefs.available",
            Self::NodefsInodesFree => "nodefs.inodesFree",
            Self::ImagefsAvailable => "imagefs.available",
            Self::ImagefsInodesFree => "imagefs.inodesFree",
            Self::PidAvailable => "pid.available",
        }
    }
}

impl Signal {
    /// Returns the condition of a node that lacks this.
    pub fn condition(self) -> Condition {
        match self {
            Self::MemoryAvailable => Condition::Memory,
            Self::PidAvailable => Condition::Pid,
            Self::NodefsAvailable | Self::NodefsInodesFree | Self::ImagefsAvailable | Self::ImagefsInodesFree => {
                Condition::Disk
            }
        }
    }

    /// Returns the name of the resource in events and messages.
    pub fn resource(self) -> &'static str {
        match self {
            Self::MemoryAvailable => "memory",
            Self::NodefsAvailable | Self::ImagefsAvailable => "ephemeral-storage",
            Self::NodefsInodesFree | Self::ImagefsInodesFree => "inodes",
            Self::PidAvailable => "pids",
        }
    }

    /// Returns true if pods can request the resource.
    pub(crate) fn can_be_requested(self) -> bool {
        match self {
            Self::MemoryAvailable | Self::NodefsAvailable | Self::ImagefsAvailable => true,
            Self::NodefsInodesFree | Self::ImagefsInodesFree | Self::PidAvailable => false,
        }
    }
}

impl FromStr for Signal {
    type Err = InvalidThreshold;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = Self::ALL.into_iter();
        all.find(|signal| signal.name() == text).ok_or_else(|| {
            let known: Vec<&str> = Self::ALL.iter().map(|signal| signal.name()).collect();
            InvalidThreshold::Signal {
                signal: text.to_owned(),
                known: known.join(", "),
            }
        })
    }
}

/// Text that is not a list of thresholds.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidThreshold {
    /// An item has another form.
    #[error("{0:?} is not a threshold; write for example memory.available<100Mi or nodefs.available<10%")]
    Form(String),
    /// The signal is unknown.
    #[error("{signal:?} is not an eviction signal; known are {known}")]
    Signal {
        /// Name of the unknown signal.
        signal: String,
        /// Names of all signals.
        known: String,
    },
}

/// Least amount of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bound {
    Units(i64),
    /// Part of the capacity.
    Millionths(i64),
}

/// Thresholds by signal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictionThresholds(BTreeMap<Signal, Bound>);

impl Default for EvictionThresholds {
    /// The kubelet's defaults, and a threshold for process ids.
    fn default() -> Self {
        let percent = |percent: i64| Bound::Millionths(percent * 10_000);
        Self(BTreeMap::from([
            (Signal::MemoryAvailable, Bound::Units(100 * 1024 * 1024)),
            (Signal::NodefsAvailable, percent(10)),
            (Signal::NodefsInodesFree, percent(5)),
            (Signal::ImagefsAvailable, percent(15)),
            (Signal::ImagefsInodesFree, percent(5)),
            (Signal::PidAvailable, percent(10)),
        ]))
    }
}

impl FromStr for EvictionThresholds {
    type Err = InvalidThreshold;

    /// Parses a list such as `memory.available<100Mi,nodefs.available<10%`. An amount of 0 switches a signal off.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut thresholds = BTreeMap::new();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let refused = || InvalidThreshold::Form(item.to_owned());
            let (signal, amount) = item.split_once('<').ok_or_else(refused)?;
            let bound = match amount.strip_suffix('%') {
                Some(percent) => {
                    let percent: f64 = percent.parse().map_err(|_| refused())?;
                    if !(0.0..=100.0).contains(&percent) {
                        return Err(refused());
                    }
                    Bound::Millionths((percent * MILLIONTHS_PER_PERCENT).round() as i64)
                }
                None => {
                    let amount: Amount = amount.parse().map_err(|_| refused())?;
                    if amount.is_negative() {
                        return Err(refused());
                    }
                    Bound::Units(amount.value())
                }
            };
            if !matches!(bound, Bound::Units(0) | Bound::Millionths(0)) {
                thresholds.insert(signal.parse()?, bound);
            }
        }
        Ok(Self(thresholds))
    }
}

impl EvictionThresholds {
    /// Returns the least amount of a resource of this capacity; `None` if the signal is not watched.
    pub(crate) fn least(&self, signal: Signal, capacity: i64) -> Option<i64> {
        Some(match *self.0.get(&signal)? {
            Bound::Units(units) => units,
            Bound::Millionths(part) => {
                let units = i128::from(capacity) * i128::from(part) / MILLIONTHS;
                i64::try_from(units).unwrap_or(i64::MAX)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds_are_amounts_or_percentages() {
        let thresholds: EvictionThresholds = "memory.available<1Gi, nodefs.available<12.5%,pid.available<0%"
            .parse()
            .unwrap();
        assert_eq!(thresholds.least(Signal::MemoryAvailable, 1), Some(1 << 30));
        assert_eq!(thresholds.least(Signal::NodefsAvailable, 1_000), Some(125));
        assert_eq!(thresholds.least(Signal::PidAvailable, 1_000), None);
        assert_eq!(thresholds.least(Signal::ImagefsAvailable, 1_000), None);
        let none: EvictionThresholds = "".parse().unwrap();
        assert_eq!(none, EvictionThresholds(BTreeMap::new()));
        for bad in [
            "memory.available",
            "memory.available<much",
            "memory.available<-1",
            "memory.available<200%",
            "memory<1Gi",
        ] {
            assert!(bad.parse::<EvictionThresholds>().is_err(), "{bad}");
        }
    }
}
