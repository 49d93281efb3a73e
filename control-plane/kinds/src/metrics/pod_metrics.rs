//! Resource usage of a pod's containers.

use std::collections::BTreeMap;

use trireme_apimachinery::kind_info::KindInfo;
use trireme_proto::{
    api::{
        core::v1::Pod,
        meta::v1::{Quantity, Time},
        metrics::v1beta1::{ContainerMetrics, PodMetrics},
    },
    quantity::Amount,
    v1::PodUsage,
};

use super::{amounts, cells, info, metadata_about, timestamp, window};
use crate::kind::{Kind, metadata_of};

impl Kind for PodMetrics {
    const INFO: KindInfo = info("PodMetrics", "pods", "podmetrics", true);

    fn cells(&self, _now: Time) -> Vec<String> {
        let mut sums: BTreeMap<&str, Amount> = BTreeMap::new();
        for (name, quantity) in self.containers.iter().flat_map(|container| &container.usage) {
            let amount = quantity.amount().unwrap_or_default();
            sums.entry(name).and_modify(|sum| *sum += amount).or_insert(amount);
        }
        let sums = sums
            .into_iter()
            .map(|(name, sum)| (name.to_owned(), Quantity::from(sum)));
        cells(&sums.collect(), self.window.as_ref())
    }
}

/// Makes the object of a pod from the usage that its node reported. `None` if no container was measured.
pub fn pod_metrics(pod: &Pod, usage: &PodUsage) -> Option<PodMetrics> {
    let measured = || {
        let containers = usage.containers.iter();
        containers.filter_map(|container| Some((&container.name, container.usage.as_ref()?)))
    };
    // All containers are measured at the same time. A new one has a shorter window.
    let (_, longest) = measured().max_by_key(|(_, usage)| usage.window_ms)?;
    Some(PodMetrics {
        metadata: Some(metadata_about(metadata_of(pod), longest)),
        timestamp: Some(timestamp(longest)),
        window: Some(window(longest)),
        containers: measured()
            .map(|(name, usage)| ContainerMetrics {
                name: name.clone(),
                usage: amounts(usage),
            })
            .collect(),
    })
}
