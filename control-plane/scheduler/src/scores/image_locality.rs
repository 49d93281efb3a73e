//! Prefers nodes that already have the pod's images, by their size.

use trireme_kinds::facts::pods;

use super::{BEST, Score};
use crate::{class::Class, node_state::NodeState};

/// Images on the node.
pub(crate) struct ImageLocality;

/// Bytes below which images do not count together. Value of Kubernetes.
const LEAST_BYTES: i64 = 23 << 20;
/// Bytes for each container that give the best score. Value of Kubernetes.
const MOST_BYTES: i64 = 1_000 << 20;

impl Score for ImageLocality {
    fn name(&self) -> &'static str {
        "ImageLocality"
    }

    fn score(&self, class: &Class<'_>, node: &NodeState<'_>) -> i64 {
        if class.images().is_empty() {
            return 0;
        }
        let has = |name: &String| node.images.iter().any(|image| image.names.contains(name));
        let there = class.images().iter().filter(|image| has(&image.name));
        let sum: i64 = there.map(|image| image.worth_bytes).sum();
        let spec = pods::spec(class.pod);
        let containers = (spec.init_containers.len() + spec.containers.len()).max(1);
        let most = MOST_BYTES.saturating_mul(i64::try_from(containers).unwrap_or(i64::MAX));
        i64::from(BEST) * (sum.clamp(LEAST_BYTES, most) - LEAST_BYTES) / (most - LEAST_BYTES)
    }
}
