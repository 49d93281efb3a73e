//! Computes the part of the machine that pods can request. Pure.

use crate::pressure::{EvictionThresholds, Signal};
use std::str::FromStr;
use trireme_node_base::convert::quantity_value;
use trireme_node_base::limits;
use trireme_node_base::resources::{Amounts, MILLI_PER_UNIT};
use trireme_proto::api::meta::v1::Quantity;

/// Resources that can be kept from pods.
const RESERVABLE: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];

/// Text that is not a list of resources.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} cannot be reserved; write for example cpu=100m,memory=200Mi,ephemeral-storage=1Gi")]
pub struct InvalidReserved(String);

/// Resources for programs outside of pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reserved(Amounts);

impl FromStr for Reserved {
    type Err = InvalidReserved;

    /// Parses a list such as `cpu=100m,memory=200Mi`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut amounts = Amounts::new();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let parsed = item.split_once('=').and_then(|(name, amount)| {
                let quantity = Quantity {
                    string: amount.to_owned(),
                };
                let amount = quantity_value(&quantity).filter(|amount| *amount >= 0)?;
                RESERVABLE.contains(&name).then_some((name.to_owned(), amount))
            });
            let (name, amount) = parsed.ok_or_else(|| InvalidReserved(item.to_owned()))?;
            amounts.insert(name, amount);
        }
        Ok(Self(amounts))
    }
}

/// Returns the memory that pods do not get if no reservation names any, in whole MiB. Both amounts are thousandths of a byte.
///
/// A pod can fill memory faster than eviction acts. Without a reserve, the kernel then drops the code of the agent, the runtime and
/// the server from its cache, and the node stalls.
fn default_memory_reserve(capacity: i128) -> i128 {
    const MEBIBYTE: i128 = (1 << 20) * MILLI_PER_UNIT;
    let part = |percent: i128| capacity * percent / 100 / MEBIBYTE;
    let wanted = limits::MEMORY_RESERVE_BASE_MEBIBYTES + part(limits::MEMORY_RESERVE_PERCENT);
    wanted.min(part(limits::MEMORY_RESERVE_MAX_PERCENT)) * MEBIBYTE
}

/// Returns what is left for pods after the reservations. The control group of all pods has this limit.
pub fn unreserved(capacity: &Amounts, reserved: &[&Reserved]) -> Amounts {
    let mut left = capacity.clone();
    for (name, amount) in &mut left {
        let given = reserved.iter().filter_map(|reserved| reserved.0.get(name).copied());
        let kept = match given.reduce(i128::saturating_add) {
            Some(sum) => sum,
            None if name == "memory" => default_memory_reserve(*amount),
            None => 0,
        };
        *amount = (*amount - kept).max(0);
    }
    left
}

/// Returns what pods can request: the rest after the reservations and the thresholds below which pods are evicted.
pub fn allocatable(capacity: &Amounts, reserved: &[&Reserved], thresholds: &EvictionThresholds) -> Amounts {
    let mut left = unreserved(capacity, reserved);
    for (name, signal) in [
        ("memory", Signal::MemoryAvailable),
        ("ephemeral-storage", Signal::NodefsAvailable),
    ] {
        let units = capacity.get(name).copied().unwrap_or(0) / MILLI_PER_UNIT;
        let least = thresholds.least(signal, i64::try_from(units).unwrap_or(i64::MAX));
        if let Some(amount) = left.get_mut(name) {
            *amount = (*amount - i128::from(least.unwrap_or(0)) * MILLI_PER_UNIT).max(0);
        }
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_get_the_rest() {
        let capacity = Amounts::from([
            ("cpu".to_owned(), 2_000),
            ("memory".to_owned(), (1 << 30) * MILLI_PER_UNIT),
            ("ephemeral-storage".to_owned(), 1_000 * MILLI_PER_UNIT),
            ("pods".to_owned(), 110 * MILLI_PER_UNIT),
        ]);
        let kube: Reserved = "cpu=100m, memory=24Mi".parse().unwrap();
        let system: Reserved = "cpu=400m,ephemeral-storage=100".parse().unwrap();
        let reserved = [&kube, &system];
        let left = allocatable(&capacity, &reserved, &EvictionThresholds::default());
        assert_eq!(left["cpu"], 1_500);
        assert_eq!(left["memory"], 900 * 1024 * 1024 * MILLI_PER_UNIT);
        assert_eq!(left["ephemeral-storage"], 800 * MILLI_PER_UNIT);
        assert_eq!(left["pods"], capacity["pods"]);
        let all: Reserved = "memory=2Gi".parse().unwrap();
        assert_eq!(unreserved(&capacity, &[&all])["memory"], 0);
        for bad in ["cpu", "cpu=x", "pods=3", "memory=-1"] {
            assert!(bad.parse::<Reserved>().is_err(), "{bad}");
        }
    }

    #[test]
    fn memory_is_reserved_unless_a_reservation_names_it() {
        for (machine, given, kept) in [
            (512, "", 153),
            (2_048, "", 440),
            (2_048, "cpu=1", 440),
            (65_536, "", 1_710),
            (2_048, "memory=0", 0),
            (2_048, "memory=10Mi", 10),
        ] {
            let memory = |mebibytes: i128| Amounts::from([("memory".to_owned(), (mebibytes << 20) * MILLI_PER_UNIT)]);
            let left = unreserved(&memory(machine), &[&Reserved::default(), &given.parse().unwrap()]);
            assert_eq!(left, memory(machine - kept), "{machine} MiB, {given:?}");
        }
    }
}
