//! Gives new nodes a taint that keeps pods away until the node is ready. The node lifecycle controller removes it.

use trireme_kinds::{facts::tolerations::NOT_READY, object::Object};
use trireme_proto::api::core::v1::{Node, Taint};

use super::{AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation};

/// Kubernetes' plugin of the same name.
#[derive(Debug, Clone, Copy)]
pub struct TaintNodesByCondition;

impl AdmissionPlugin for TaintNodesByCondition {
    fn name(&self) -> &'static str {
        "TaintNodesByCondition"
    }

    fn mutate(&self, request: &AdmissionRequest, object: &mut dyn Object, _lookup: &dyn AdmissionLookup) {
        let node = object.downcast_mut::<Node>();
        let Some(node) = node.filter(|_| request.operation == Operation::Create) else {
            return;
        };
        let not_ready = Taint {
            key: NOT_READY.to_owned(),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        };
        let taints = &mut node.spec.get_or_insert_default().taints;
        let is_same = |taint: &Taint| taint.key == not_ready.key && taint.effect == not_ready.effect;
        if !taints.iter().any(is_same) {
            taints.push(not_ready);
        }
    }
}
