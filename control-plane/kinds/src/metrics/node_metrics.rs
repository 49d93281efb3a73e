//! Resource usage of a node.

use trireme_apimachinery::kind_info::KindInfo;
use trireme_proto::{
    api::{core::v1::Node, meta::v1::Time, metrics::v1beta1::NodeMetrics},
    v1::ResourceUsage,
};

use super::{amounts, cells, info, metadata_about, timestamp, window};
use crate::kind::{Kind, metadata_of};

impl Kind for NodeMetrics {
    const INFO: KindInfo = info("NodeMetrics", "nodes", "nodemetrics", false);

    fn cells(&self, _now: Time) -> Vec<String> {
        cells(&self.usage, self.window.as_ref())
    }
}

/// Makes the object of a node from the usage that it reported.
pub fn node_metrics(node: &Node, usage: &ResourceUsage) -> NodeMetrics {
    NodeMetrics {
        metadata: Some(metadata_about(metadata_of(node), usage)),
        timestamp: Some(timestamp(usage)),
        window: Some(window(usage)),
        usage: amounts(usage),
    }
}
