//! Excludes nodes with too few free resources. Each shortage is a separate reason.

use trireme_apimachinery::limits::SHORTAGES_PER_NODE;

use super::Filter;
use crate::{class::Class, node_state::NodeState, reasons::FilterReason};

/// Free resources.
pub(crate) struct NodeResourcesFit;

impl Filter for NodeResourcesFit {
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        let (wanted, used, offered) = (&class.request().resources, &node.usage.resources, &node.allocatable);
        if used.pods + wanted.pods > offered.pods {
            reasons.push(FilterReason::TooManyPods);
        }
        let mut check = |resource: &str, wanted: i64, used: i64, offered: i64| {
            // A resource that the pod does not request cannot exclude a node, even if the node is overcommitted.
            if wanted > 0 && wanted > offered.saturating_sub(used) && reasons.len() < SHORTAGES_PER_NODE {
                reasons.push(FilterReason::Insufficient {
                    resource: resource.to_owned(),
                });
            }
        };
        check("cpu", wanted.milli_cpu, used.milli_cpu, offered.milli_cpu);
        check("memory", wanted.memory_bytes, used.memory_bytes, offered.memory_bytes);
        check(
            "ephemeral-storage",
            wanted.ephemeral_storage_bytes,
            used.ephemeral_storage_bytes,
            offered.ephemeral_storage_bytes,
        );
        for (name, amount) in &wanted.extended {
            let used = used.extended.get(name).copied().unwrap_or(0);
            check(name, *amount, used, offered.extended.get(name).copied().unwrap_or(0));
        }
    }
}
