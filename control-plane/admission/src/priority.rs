//! Sets a pod's priority from its PriorityClass, and protects the classes of the system and the single default class.

use std::{collections::BTreeMap, sync::Arc};

use trireme_kinds::{
    kind::metadata_of,
    object::Object,
    priority_class::{DEFAULT_PREEMPTION, SystemPriorityClass},
};
use trireme_proto::api::{
    core::v1::{Pod, PodSpec},
    scheduling::v1::PriorityClass,
};

use super::{AdmissionError, AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation};

/// Priority of pods without a class.
const DEFAULT_PRIORITY: i32 = 0;

/// Classes by name.
pub type PriorityClasses = BTreeMap<String, Arc<PriorityClass>>;

/// Sets priorities.
#[derive(Debug, Clone, Copy)]
pub struct Priority;

impl AdmissionPlugin for Priority {
    fn name(&self) -> &'static str {
        "Priority"
    }

    fn mutate(&self, request: &AdmissionRequest, object: &mut dyn Object, lookup: &dyn AdmissionLookup) {
        let Some(pod) = object
            .downcast_mut::<Pod>()
            .filter(|_| request.operation == Operation::Create)
        else {
            return;
        };
        let spec = pod.spec.get_or_insert_default();
        // Values in the pod stay, so that validation can reject wrong ones.
        if let Some(resolved) = Resolved::of_pod(spec, &lookup.priority_classes()) {
            if spec.priority_class_name.is_empty() {
                spec.priority_class_name = resolved.class_name;
            }
            spec.priority.get_or_insert(resolved.priority);
            spec.preemption_policy.get_or_insert(resolved.preemption_policy);
        }
    }

    /// A pod keeps its priority even if the class changes or is deleted.
    fn mutate_update(&self, object: &mut dyn Object, old: &dyn Object) {
        let spec = object.downcast_mut::<Pod>().and_then(|pod| pod.spec.as_mut());
        let old = old.downcast_ref::<Pod>().and_then(|pod| pod.spec.as_ref());
        if let (Some(spec), Some(old)) = (spec, old) {
            spec.priority = spec.priority.or(old.priority);
            if spec.preemption_policy.is_none() {
                spec.preemption_policy.clone_from(&old.preemption_policy);
            }
        }
    }

    fn validate(
        &self,
        request: &AdmissionRequest,
        object: &dyn Object,
        lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        match (request.operation, request.info.kind) {
            (Operation::Create, "Pod") => match object.downcast_ref::<Pod>().and_then(|pod| pod.spec.as_ref()) {
                Some(spec) => validate_pod(request, spec, &lookup.priority_classes()),
                None => Ok(()),
            },
            (Operation::Create | Operation::Update, "PriorityClass") => match object.downcast_ref() {
                Some(class) => validate_class(request, class, &lookup.priority_classes()),
                None => Ok(()),
            },
            (Operation::Delete, "PriorityClass") if SystemPriorityClass::of_name(&request.key.name).is_some() => Err(
                AdmissionError::forbidden(request, "this is a system priority class and cannot be deleted"),
            ),
            (Operation::Create | Operation::Update | Operation::Delete | Operation::Connect, _) => Ok(()),
        }
    }
}

/// Values that a class sets in a pod.
struct Resolved {
    /// Name of the class; empty for none.
    class_name: String,
    priority: i32,
    preemption_policy: String,
}

impl Resolved {
    /// Returns `None` if the pod's class does not exist.
    fn of_pod(spec: &PodSpec, classes: &PriorityClasses) -> Option<Self> {
        let name = spec.priority_class_name.as_str();
        if name.is_empty() {
            return Some(default_class(classes).map_or_else(|| Self::of_value("", DEFAULT_PRIORITY), Self::of_class));
        }
        match classes.get(name) {
            Some(class) => Some(Self::of_class(class)),
            // The system's classes always exist, even before they are stored.
            None => SystemPriorityClass::of_name(name).map(|class| Self::of_value(class.name, class.value)),
        }
    }

    fn of_class(class: &PriorityClass) -> Self {
        let mut resolved = Self::of_value(&metadata_of(class).name, class.value);
        if let Some(policy) = &class.preemption_policy {
            resolved.preemption_policy.clone_from(policy);
        }
        resolved
    }

    fn of_value(name: &str, priority: i32) -> Self {
        Self {
            class_name: name.to_owned(),
            priority,
            preemption_policy: DEFAULT_PREEMPTION.to_owned(),
        }
    }
}

/// Returns the default class. Concurrent writes can create several, of which the one with the lowest value counts.
fn default_class(classes: &PriorityClasses) -> Option<&PriorityClass> {
    classes
        .values()
        .map(|class| &**class)
        .filter(|class| class.global_default)
        .min_by_key(|class| (class.value, &metadata_of(*class).name))
}

fn validate_pod(request: &AdmissionRequest, spec: &PodSpec, classes: &PriorityClasses) -> Result<(), AdmissionError> {
    let Some(resolved) = Resolved::of_pod(spec, classes) else {
        let why = format!("no PriorityClass with name {} was found", spec.priority_class_name);
        return Err(AdmissionError::forbidden(request, why));
    };
    let priority = spec.priority.unwrap_or(resolved.priority);
    if priority != resolved.priority {
        return Err(AdmissionError::forbidden(
            request,
            format_args!(
                "the integer value of priority ({priority}) must not be provided in pod spec; priority admission \
                 controller computed {} from the given PriorityClass name",
                resolved.priority
            ),
        ));
    }
    match &spec.preemption_policy {
        Some(policy) if *policy != resolved.preemption_policy => Err(AdmissionError::forbidden(
            request,
            format_args!(
                "the string value of PreemptionPolicy ({policy}) must not be provided in pod spec; priority admission \
                 controller computed {} from the given PriorityClass name",
                resolved.preemption_policy
            ),
        )),
        Some(_) | None => Ok(()),
    }
}

fn validate_class(
    request: &AdmissionRequest,
    class: &PriorityClass,
    classes: &PriorityClasses,
) -> Result<(), AdmissionError> {
    let other = default_class(classes).map(|class| &metadata_of(class).name);
    match other.filter(|other| class.global_default && **other != request.key.name) {
        Some(other) => Err(AdmissionError::forbidden(
            request,
            format_args!("PriorityClass {other} is already marked as default. Only one default can exist"),
        )),
        None => Ok(()),
    }
}
