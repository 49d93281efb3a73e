//! Prefers nodes on which the pod evens out the use of CPU and memory, so that neither is left over.

use trireme_world::Resources;

use super::Score;
use crate::{class::Class, node_state::NodeState};

/// Balance of the profile's resources, which are usually CPU and memory.
pub(crate) struct BalancedAllocation;

impl Score for BalancedAllocation {
    fn name(&self) -> &'static str {
        "NodeResourcesBalancedAllocation"
    }

    /// 50 to 100, and 75 if the pod does not change the balance.
    fn score(&self, class: &Class<'_>, node: &NodeState<'_>) -> i64 {
        let (request, used) = (&class.request().resources, &node.usage.resources);
        let names = &class.profile().balanced;
        if names.iter().all(|name| amount(request, name) == 0) {
            // Such pods would all go to the nodes that happen to be balanced.
            return 0;
        }
        let balance = |with_pod: i64| {
            balance(names.iter().filter_map(|name| {
                let used = amount(used, name) + with_pod * amount(request, name);
                let offered = amount(node.allocatable, name);
                (offered > 0).then(|| (used as f64 / offered as f64).min(1.0))
            }))
        };
        50 + (50 + balance(1) - balance(0)) / 2
    }
}

/// Returns 100 if all shares are the same, and 50 if one of two is 0 and the other 1.
fn balance(shares: impl Iterator<Item = f64> + Clone) -> i64 {
    let (count, sum) = shares
        .clone()
        .fold((0, 0.0), |(count, sum), share| (count + 1, sum + share));
    let deviation = if count == 2 {
        // The same as below, without its error of rounding.
        shares.reduce(|one, other| (one - other).abs()).unwrap_or(0.0) / 2.0
    } else if count > 2 {
        let mean = sum / f64::from(count);
        let squares: f64 = shares.map(|share| (share - mean).powi(2)).sum();
        (squares / f64::from(count)).sqrt()
    } else {
        0.0
    };
    ((1.0 - deviation) * 100.0) as i64
}

fn amount(resources: &Resources, name: &str) -> i64 {
    match name {
        "cpu" => resources.milli_cpu,
        "memory" => resources.memory_bytes,
        "ephemeral-storage" => resources.ephemeral_storage_bytes,
        other => resources.extended.get(other).copied().unwrap_or(0),
    }
}
