//! Adds tolerations with a time limit for the two taints of failing nodes, so that pods leave such a node after a
//! delay.

use trireme_kinds::{
    facts::tolerations::{NOT_READY, UNREACHABLE},
    object::Object,
};
use trireme_proto::api::core::v1::{Pod, Toleration};

use super::{AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation};

/// Taints of nodes that are silent, or that report that they are not ready.
const TAINTS: &[&str] = &[NOT_READY, UNREACHABLE];
/// Taint effect that evicts pods.
const EFFECT: &str = "NoExecute";

/// Admission plugin for new pods.
#[derive(Debug, Clone, Copy)]
pub struct DefaultTolerationSeconds;

impl AdmissionPlugin for DefaultTolerationSeconds {
    fn name(&self) -> &'static str {
        "DefaultTolerationSeconds"
    }

    fn mutate(&self, request: &AdmissionRequest, object: &mut dyn Object, lookup: &dyn AdmissionLookup) {
        let Some(pod) = object
            .downcast_mut::<Pod>()
            .filter(|_| request.operation == Operation::Create)
        else {
            return;
        };
        let tolerations = &mut pod.spec.get_or_insert_default().tolerations;
        for taint in not_tolerated(tolerations) {
            tolerations.push(Toleration {
                key: taint.into(),
                operator: "Exists".into(),
                effect: EFFECT.into(),
                toleration_seconds: Some(lookup.default_toleration_seconds()),
                ..Toleration::default()
            });
        }
    }

    /// A client that sets its own tolerations replaces the whole list. The default tolerations are added again.
    fn mutate_update(&self, object: &mut dyn Object, old: &dyn Object) {
        let spec = object.downcast_mut::<Pod>().and_then(|pod| pod.spec.as_mut());
        let old = old.downcast_ref::<Pod>().and_then(|pod| pod.spec.as_ref());
        if let (Some(spec), Some(old)) = (spec, old) {
            for taint in not_tolerated(&spec.tolerations) {
                let given = old.tolerations.iter();
                let given = given.filter(|toleration| toleration.key == taint && toleration.effect == EFFECT);
                spec.tolerations.extend(given.cloned());
            }
        }
    }
}

/// Returns the taints without a toleration.
fn not_tolerated(tolerations: &[Toleration]) -> Vec<&'static str> {
    let tolerates = |taint: &str, toleration: &Toleration| {
        (toleration.key.is_empty() || toleration.key == taint) && matches!(toleration.effect.as_str(), "" | EFFECT)
    };
    let taints = TAINTS.iter().copied();
    taints
        .filter(|taint| !tolerations.iter().any(|toleration| tolerates(taint, toleration)))
        .collect()
}
