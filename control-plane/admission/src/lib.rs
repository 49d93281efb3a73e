//! Admission plugins: change or reject requests based on other objects of the cluster.
//!
//! Each plugin has its own file and a line in [`PLUGINS`]. Plugins first change the object, and after validation accept
//! or reject it. They are pure: they read other objects through [`AdmissionLookup`]. The registry makes these objects a
//! precondition of its write, except for priority classes, which a pod no longer needs once its priority is set.
//!
//! Quotas and limit ranges are separate functions, because the registry charges quotas in the transaction that stores
//! the object.

pub mod apply;
mod certificate_subject;
mod claim_resize;
mod cluster_network;
mod device_admin_access;
pub mod disruption;
mod ingress_class;
mod lifecycle;
mod limit_ranger;
pub mod matching;
mod mountable_secrets;
pub mod network_settings;
pub mod node_registration;
mod node_taint;
mod pod_security;
mod pod_topology;
pub mod policies;
mod priority;
pub mod quota;
mod runtime_class;
mod service_account;
mod storage_class;
mod storage_protection;
mod tolerations;
pub mod webhooks;

use std::sync::Arc;

use trireme_apimachinery::{kind_info::KindInfo, limits::DEFAULT_TOLERATION_SECONDS};
use trireme_kinds::object::{Object, ObjectKey};
use trireme_proto::api::{core::v1::LimitRange, node::v1::RuntimeClass};

pub use self::{
    certificate_subject::CertificateSubjectRestriction,
    claim_resize::PersistentVolumeClaimResize,
    ingress_class::{DefaultIngressClass, default_of as default_ingress_class_of},
    lifecycle::{NamespaceLifecycle, PERMANENT_NAMESPACES},
    limit_ranger::{LimitRanger, apply_limit_ranges, check_limit_ranges, limit_range_checks},
    node_taint::TaintNodesByCondition,
    pod_security::{
        PodSecurity, PodSecurityPolicy, Standard as PodSecurityStandard, check_changed_pod, pod_security_annotation,
        pod_security_warning,
    },
    pod_topology::{add_missing_labels, topology_labels},
    priority::{Priority, PriorityClasses},
    quota::{QuotaExceeded, Usage, charge, charge_change, recalculate, usage_of},
    runtime_class::RuntimeClassOfPod,
    service_account::{DEFAULT_SERVICE_ACCOUNT, PodAccount, ROOT_CERTIFICATE, ServiceAccountOfPod},
    storage_class::{DefaultStorageClass, default_of as default_storage_class_of},
    storage_protection::StorageObjectInUseProtection,
    tolerations::DefaultTolerationSeconds,
};

/// All plugins, in the order of their calls.
pub static PLUGINS: &[&dyn AdmissionPlugin] = &[
    &NamespaceLifecycle,
    &LimitRanger,
    &ServiceAccountOfPod,
    &TaintNodesByCondition,
    &RuntimeClassOfPod,
    &Priority,
    &DefaultTolerationSeconds,
    &DefaultStorageClass,
    &DefaultIngressClass,
    &StorageObjectInUseProtection,
    &CertificateSubjectRestriction,
    &PersistentVolumeClaimResize,
    &cluster_network::ClusterNetwork,
    &device_admin_access::DeviceAdminAccess,
    &PodSecurity,
];

/// Operation of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A new object.
    Create,
    /// A changed object. Plugins are not called for status updates.
    Update,
    /// A deleted object.
    Delete,
    /// A connection to an object, such as `exec`. Plugins are not called for it.
    Connect,
}

impl Operation {
    /// Returns the name in rules and reviews.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// A request for admission.
#[derive(Debug, Clone)]
pub struct AdmissionRequest {
    /// Operation of the request.
    pub operation: Operation,
    /// Kind of the object.
    pub info: &'static KindInfo,
    /// Key of the object.
    pub key: ObjectKey,
}

/// Phase of an existing namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NamespacePhase {
    /// The namespace is in use.
    Active,
    /// The namespace is being deleted and accepts no new objects.
    Terminating,
}

/// Read access to other objects.
pub trait AdmissionLookup {
    /// Returns the phase of a namespace, or `None` if it does not exist.
    fn namespace(&self, name: &str) -> Option<NamespacePhase>;
    /// Returns the limit ranges of a namespace, sorted by name.
    fn limit_ranges(&self, namespace: &str) -> Vec<Arc<LimitRange>>;
    /// Returns the priority classes.
    fn priority_classes(&self) -> Arc<PriorityClasses>;
    /// Returns the default storage class, if there is one.
    fn default_storage_class(&self) -> Option<String>;
    /// Returns the default ingress class, if there is one.
    fn default_ingress_class(&self) -> Option<String> {
        None
    }
    /// True if the volumes of this storage class can grow.
    fn can_expand(&self, storage_class: &str) -> bool;
    /// Returns the default seconds for which a pod stays on a node that is not ready.
    fn default_toleration_seconds(&self) -> i64 {
        DEFAULT_TOLERATION_SECONDS
    }
    /// Returns a service account.
    fn service_account(&self, namespace: &str, name: &str) -> Option<PodAccount>;
    /// Returns the value of a label of a namespace.
    fn namespace_label(&self, _namespace: &str, _key: &str) -> Option<&str> {
        None
    }
    /// Returns the standards for the pods of a namespace.
    fn pod_security(&self, _namespace: &str) -> PodSecurityPolicy {
        PodSecurityPolicy::default()
    }
    /// Returns a runtime class.
    fn runtime_class(&self, name: &str) -> Option<Arc<RuntimeClass>>;
}

/// An admission plugin.
pub trait AdmissionPlugin: Send + Sync {
    /// Returns the name of the plugin in Kubernetes.
    fn name(&self) -> &'static str;

    /// Changes a new object. Idempotent.
    fn mutate(&self, _request: &AdmissionRequest, _object: &mut dyn Object, _lookup: &dyn AdmissionLookup) {}

    /// Restores values that [`mutate`](Self::mutate) set and that an update leaves out. Not called for subresources.
    fn mutate_update(&self, _object: &mut dyn Object, _old: &dyn Object) {}

    /// Accepts or rejects the request. For a deletion, `object` is the stored one.
    ///
    /// # Errors
    /// If the request is rejected.
    fn validate(
        &self,
        _request: &AdmissionRequest,
        _object: &dyn Object,
        _lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        Ok(())
    }

    /// Accepts or rejects a client's change of `old`; runs after [`validate`](Self::validate). Not called for status updates.
    ///
    /// # Errors
    /// If the change is rejected.
    fn validate_change(
        &self,
        _request: &AdmissionRequest,
        _object: &dyn Object,
        _old: &dyn Object,
        _lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        Ok(())
    }
}

/// A rejected request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct AdmissionError {
    /// Type of the rejection.
    pub reason: AdmissionReason,
    /// Message for the client.
    pub message: String,
}

/// Types of rejections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdmissionReason {
    /// The request is not allowed.
    Forbidden,
    /// The request is not allowed because its namespace is being deleted.
    NamespaceTerminating,
    /// The object's parent, such as its namespace, does not exist.
    NotFound,
}

/// Lets all plugins change a new object.
pub fn mutate(request: &AdmissionRequest, object: &mut dyn Object, lookup: &dyn AdmissionLookup) {
    for plugin in PLUGINS {
        plugin.mutate(request, object, lookup);
    }
}

/// Lets all plugins change a new version of `old`.
pub fn mutate_update(object: &mut dyn Object, old: &dyn Object) {
    for plugin in PLUGINS {
        plugin.mutate_update(object, old);
    }
}

/// Lets all plugins validate the request.
///
/// # Errors
/// Returns the first rejection.
pub fn validate(
    request: &AdmissionRequest,
    object: &dyn Object,
    lookup: &dyn AdmissionLookup,
) -> Result<(), AdmissionError> {
    PLUGINS
        .iter()
        .try_for_each(|plugin| plugin.validate(request, object, lookup))
}

/// Lets all plugins validate a client's change of `old`.
///
/// # Errors
/// Returns the first rejection.
pub fn validate_change(
    request: &AdmissionRequest,
    object: &dyn Object,
    old: &dyn Object,
    lookup: &dyn AdmissionLookup,
) -> Result<(), AdmissionError> {
    validate(request, object, lookup)?;
    PLUGINS
        .iter()
        .try_for_each(|plugin| plugin.validate_change(request, object, old, lookup))
}

impl AdmissionError {
    /// `pods "web" is forbidden: why`
    pub fn forbidden(request: &AdmissionRequest, why: impl std::fmt::Display) -> Self {
        let (resource, name) = (group_resource(request.info), &request.key.name);
        Self {
            reason: AdmissionReason::Forbidden,
            message: format!("{resource} {name:?} is forbidden: {why}"),
        }
    }
}

/// Returns the name of a resource for messages: `pods`, `deployments.apps`.
pub fn group_resource(info: &KindInfo) -> String {
    if info.group.is_empty() {
        info.plural.to_owned()
    } else {
        format!("{}.{}", info.plural, info.group)
    }
}

#[cfg(test)]
mod tests;
