//! Adds overhead and scheduling rules of a RuntimeClass to its pods.

use std::collections::{BTreeMap, BTreeSet};

use trireme_kinds::{object::Object, pod::update::identity};
use trireme_proto::{
    Normalize as _,
    api::{
        core::v1::{Pod, PodSpec},
        meta::v1::Quantity,
        node::v1::RuntimeClass,
    },
};

use super::{AdmissionError, AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation};

/// Applies runtime classes.
#[derive(Debug, Clone, Copy)]
pub struct RuntimeClassOfPod;

impl AdmissionPlugin for RuntimeClassOfPod {
    fn name(&self) -> &'static str {
        "RuntimeClass"
    }

    fn mutate(&self, request: &AdmissionRequest, object: &mut dyn Object, lookup: &dyn AdmissionLookup) {
        let pod = object
            .downcast_mut::<Pod>()
            .filter(|_| request.operation == Operation::Create);
        let Some(spec) = pod.and_then(|pod| pod.spec.as_mut()) else {
            return;
        };
        let name = spec.runtime_class_name.as_deref();
        let Some(class) = name.and_then(|name| lookup.runtime_class(name)) else {
            return;
        };
        // A value in the pod stays, so that validation can reject a wrong one.
        if spec.overhead.is_empty() {
            spec.overhead = overhead(&class);
        }
        let scheduling = class.scheduling.clone().unwrap_or_default();
        for (key, value) in scheduling.node_selector {
            spec.node_selector.entry(key).or_insert(value);
        }
        for toleration in scheduling.tolerations {
            if !spec.tolerations.contains(&toleration) {
                spec.tolerations.push(toleration);
            }
        }
    }

    /// A client that sets its own tolerations replaces the whole list. The class's tolerations are added again, even if
    /// the class has changed since.
    fn mutate_update(&self, object: &mut dyn Object, old: &dyn Object) {
        let spec = object.downcast_mut::<Pod>().and_then(|pod| pod.spec.as_mut());
        let old = old.downcast_ref::<Pod>().and_then(|pod| pod.spec.as_ref());
        if let (Some(spec), Some(old)) = (spec, old.filter(|old| old.runtime_class_name.is_some())) {
            let named: BTreeSet<_> = spec.tolerations.iter().map(identity).collect();
            let lost = old.tolerations.iter().filter(|given| !named.contains(&identity(given)));
            let lost: Vec<_> = lost.cloned().collect();
            spec.tolerations.extend(lost);
        }
    }

    fn validate(
        &self,
        request: &AdmissionRequest,
        object: &dyn Object,
        lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        let pod = object
            .downcast_ref::<Pod>()
            .filter(|_| request.operation == Operation::Create);
        let Some(spec) = pod.and_then(|pod| pod.spec.as_ref()) else {
            return Ok(());
        };
        let class = match &spec.runtime_class_name {
            None => None,
            Some(name) => match lookup.runtime_class(name) {
                Some(class) => Some(class),
                None => {
                    let why = format_args!("pod rejected: RuntimeClass {name:?} not found");
                    return Err(AdmissionError::forbidden(request, why));
                }
            },
        };
        check(spec, class.as_deref()).map_err(|why| AdmissionError::forbidden(request, why))
    }
}

fn check(spec: &PodSpec, class: Option<&RuntimeClass>) -> Result<(), String> {
    let expected = class.map(overhead).unwrap_or_default();
    if spec.overhead != expected {
        return Err(if expected.is_empty() {
            "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead".to_owned()
        } else {
            "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead".to_owned()
        });
    }
    let selector = class.and_then(|class| class.scheduling.as_ref());
    let selector = selector.into_iter().flat_map(|scheduling| &scheduling.node_selector);
    for (key, value) in selector {
        if let Some(other) = spec.node_selector.get(key).filter(|other| *other != value) {
            return Err(format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; pod.spec.nodeSelector[{key}] = {other}"
            ));
        }
    }
    Ok(())
}

/// Returns the resources that a pod of the class needs besides its containers.
fn overhead(class: &RuntimeClass) -> BTreeMap<String, Quantity> {
    let overhead = class.overhead.as_ref();
    let mut fixed = overhead.map(|overhead| overhead.pod_fixed.clone()).unwrap_or_default();
    fixed.normalize();
    fixed
}
