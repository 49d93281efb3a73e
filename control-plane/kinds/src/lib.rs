//! All kinds of objects. Each has its own file and a line in [`KINDS`].
//!
//! `./x new kind NAME` makes the files of a new kind.

pub mod admission_policy;
pub mod admission_rules;
pub mod api_service;
mod binding;
mod catalogue;
pub mod certificate_signing_request;
mod cluster_role;
mod cluster_role_binding;
pub mod cluster_trust_bundle;
mod columns;
mod config_map;
mod controller_revision;
mod cron_job;
mod csi_driver;
mod csi_node;
mod csi_storage_capacity;
pub mod custom;
pub mod custom_resource_definition;
mod daemon_set;
pub mod deployment;
mod device_class;
mod device_requests;
mod endpoint_slice;
mod endpoints;
mod event;
pub mod facts;
pub mod flow_defaults;
mod flow_schema;
mod group_templates;
pub mod horizontal_pod_autoscaler;
pub mod human;
mod ingress;
mod ingress_class;
mod ip_address;
mod job;
pub mod kind;
mod lease;
mod limit_range;
pub mod metrics;
mod mutating_admission_policy;
mod mutating_admission_policy_binding;
mod mutating_webhook_configuration;
mod namespace;
mod network_policy;
pub mod node;
pub mod object;
pub mod persistent_volume;
pub mod persistent_volume_claim;
pub mod pod;
mod pod_disruption_budget;
pub mod pod_group;
mod pod_spec;
mod pod_template;
pub mod priority_class;
mod priority_level_configuration;
mod rbac;
mod replica_set;
mod replicas;
mod replication_controller;
mod resource_claim;
mod resource_claim_template;
mod resource_quota;
mod resource_slice;
mod reviews;
mod role;
mod role_binding;
mod runtime_class;
mod secret;
mod service;
mod service_account;
mod service_cidr;
mod stateful_set;
pub mod storage_class;
mod storage_key;
pub mod storage_version_migration;
pub mod testing;
mod validating_admission_policy;
mod validating_admission_policy_binding;
mod validating_webhook_configuration;
pub mod validation;
mod version;
mod volume_attachment;
mod volume_attributes_class;
mod volumes;
pub mod webhook;
mod workload;

use std::sync::LazyLock;

use trireme_apimachinery::kind_info::KindInfo;
use trireme_proto::api::{self, meta::v1::ObjectMeta};

use self::custom::custom_kind;
pub use self::{
    catalogue::{AggregatedApi, Catalogue, CustomResource},
    custom::version_order::rank as version_rank,
    flow_schema::DANGLING,
    metrics::{METRICS, component_statuses, is_metrics, metrics_by_resource, node_metrics, pod_metrics},
    reviews::{REVIEWS, TOKEN_REQUEST, review_by_resource},
    storage_key::{REGISTRY_PREFIX, namespace_prefix, object_key, parse_storage_key, storage_key, storage_prefix},
    workload::template_with_defaults,
};
use crate::{
    kind::Kind,
    object::{KindOps, OpsOf},
    version::VersionOf,
};

/// Every kind in every version, in the order of discovery. The stored version of a kind comes first.
pub static KINDS: &[&dyn KindOps] = &[
    &OpsOf::<api::core::v1::ConfigMap>::new(),
    &OpsOf::<api::core::v1::Endpoints>::new(),
    &OpsOf::<api::core::v1::Event>::new(),
    &OpsOf::<api::core::v1::LimitRange>::new(),
    &OpsOf::<api::core::v1::Namespace>::new(),
    &OpsOf::<api::core::v1::Node>::new(),
    &OpsOf::<api::core::v1::PersistentVolume>::new(),
    &OpsOf::<api::core::v1::PersistentVolumeClaim>::new(),
    &OpsOf::<api::core::v1::Pod>::new(),
    &OpsOf::<api::core::v1::PodTemplate>::new(),
    &OpsOf::<api::core::v1::ReplicationController>::new(),
    &OpsOf::<api::core::v1::ResourceQuota>::new(),
    &OpsOf::<api::core::v1::Secret>::new(),
    &OpsOf::<api::core::v1::Service>::new(),
    &OpsOf::<api::core::v1::ServiceAccount>::new(),
    &OpsOf::<api::apps::v1::ControllerRevision>::new(),
    &OpsOf::<api::apps::v1::DaemonSet>::new(),
    &OpsOf::<api::apps::v1::Deployment>::new(),
    &OpsOf::<api::apps::v1::ReplicaSet>::new(),
    &OpsOf::<api::apps::v1::StatefulSet>::new(),
    &OpsOf::<api::autoscaling::v2::HorizontalPodAutoscaler>::new(),
    &VersionOf::<api::autoscaling::v1::HorizontalPodAutoscaler>::new(),
    &OpsOf::<api::batch::v1::CronJob>::new(),
    &OpsOf::<api::batch::v1::Job>::new(),
    &OpsOf::<api::coordination::v1::Lease>::new(),
    &OpsOf::<api::discovery::v1::EndpointSlice>::new(),
    &VersionOf::<api::events::v1::Event>::new(),
    &OpsOf::<api::policy::v1::PodDisruptionBudget>::new(),
    &OpsOf::<api::scheduling::v1::PriorityClass>::new(),
    &OpsOf::<api::scheduling::v1alpha2::PodGroup>::new(),
    &OpsOf::<api::scheduling::v1alpha2::Workload>::new(),
    &OpsOf::<api::networking::v1::Ingress>::new(),
    &OpsOf::<api::networking::v1::IngressClass>::new(),
    &OpsOf::<api::networking::v1::IpAddress>::new(),
    &OpsOf::<api::networking::v1::NetworkPolicy>::new(),
    &OpsOf::<api::networking::v1::ServiceCidr>::new(),
    &OpsOf::<api::storage::v1::StorageClass>::new(),
    &OpsOf::<api::resource::v1::DeviceClass>::new(),
    &OpsOf::<api::resource::v1::ResourceClaim>::new(),
    &OpsOf::<api::resource::v1::ResourceClaimTemplate>::new(),
    &OpsOf::<api::resource::v1::ResourceSlice>::new(),
    &OpsOf::<api::storage::v1::CsiDriver>::new(),
    &OpsOf::<api::storage::v1::CsiNode>::new(),
    &OpsOf::<api::storage::v1::CsiStorageCapacity>::new(),
    &OpsOf::<api::storage::v1::VolumeAttachment>::new(),
    &OpsOf::<api::storage::v1::VolumeAttributesClass>::new(),
    &OpsOf::<api::node::v1::RuntimeClass>::new(),
    &OpsOf::<api::apiextensions::v1::CustomResourceDefinition>::new(),
    &OpsOf::<api::apiregistration::v1::ApiService>::new(),
    &OpsOf::<api::rbac::v1::Role>::new(),
    &OpsOf::<api::rbac::v1::RoleBinding>::new(),
    &OpsOf::<api::rbac::v1::ClusterRole>::new(),
    &OpsOf::<api::rbac::v1::ClusterRoleBinding>::new(),
    &OpsOf::<api::certificates::v1::CertificateSigningRequest>::new(),
    &OpsOf::<api::certificates::v1beta1::ClusterTrustBundle>::new(),
    &OpsOf::<api::flowcontrol::v1::FlowSchema>::new(),
    &OpsOf::<api::flowcontrol::v1::PriorityLevelConfiguration>::new(),
    &OpsOf::<api::storagemigration::v1beta1::StorageVersionMigration>::new(),
    &OpsOf::<api::admissionregistration::v1::MutatingAdmissionPolicy>::new(),
    &OpsOf::<api::admissionregistration::v1::MutatingAdmissionPolicyBinding>::new(),
    &OpsOf::<api::admissionregistration::v1::MutatingWebhookConfiguration>::new(),
    &OpsOf::<api::admissionregistration::v1::ValidatingAdmissionPolicy>::new(),
    &OpsOf::<api::admissionregistration::v1::ValidatingAdmissionPolicyBinding>::new(),
    &OpsOf::<api::admissionregistration::v1::ValidatingWebhookConfiguration>::new(),
];

/// Kinds whose objects are executed and not stored.
static ORDERS: &[&dyn KindOps] = &[&OpsOf::<api::core::v1::Binding>::new()];

/// Returns all resources of the API: [`KINDS`], [`REVIEWS`], [`METRICS`] and kinds that are not stored.
pub fn served() -> Vec<&'static dyn KindOps> {
    [KINDS, REVIEWS, ORDERS, METRICS].concat()
}

/// Versions that are not the stored one.
static VERSIONS: LazyLock<Vec<&dyn KindOps>> = LazyLock::new(|| {
    let is_stored = |ops: &&'static dyn KindOps| is_same(ops.info(), ops.stored().info());
    KINDS.iter().copied().filter(|ops| !is_stored(ops)).collect()
});

/// Returns the stored version of a kind.
pub fn stored_as(info: &KindInfo) -> &KindInfo {
    // This list is short, so a search is cheap.
    let version = VERSIONS.iter().find(|ops| is_same(ops.info(), info));
    version.map_or(info, |ops| ops.stored().info())
}

/// True if both mean the same version of the same kind.
pub fn is_same(one: &KindInfo, other: &KindInfo) -> bool {
    std::ptr::eq(one, other) || (one.kind, one.version, one.group) == (other.kind, other.version, other.group)
}

/// Returns a kind by group, version and plural name. An empty version means the stored one, if it belongs to the group.
pub fn by_resource(group: &str, version: &str, plural: &str) -> Option<&'static dyn KindOps> {
    KINDS.iter().copied().find(|ops| {
        let info = ops.info();
        info.group == group && info.plural == plural && (version.is_empty() || info.version == version)
    })
}

/// Returns a kind by group and name, such as `apps` and `Deployment`. Prefers the stored version.
pub fn by_kind(group: &str, kind: &str) -> Option<&'static dyn KindOps> {
    KINDS
        .iter()
        .copied()
        .find(|ops| ops.info().group == group && ops.info().kind == kind)
}

/// Returns a kind by `apiVersion` and `kind`.
pub fn by_api_version(api_version: &str, kind: &str) -> Option<&'static dyn KindOps> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    KINDS.iter().copied().find(|ops| {
        let info = ops.info();
        (info.group, info.version, info.kind) == (group, version, kind)
    })
}

/// True if both mean the same kind, in whatever version.
pub fn is_same_resource(one: &KindInfo, other: &KindInfo) -> bool {
    let (one, other) = (stored_as(one), stored_as(other));
    (one.plural, one.group) == (other.plural, other.group)
}

/// Returns the functions of the kind that a description belongs to.
pub fn ops_of(info: &KindInfo) -> Option<&'static dyn KindOps> {
    match custom_kind(info) {
        Some(kind) => Some(kind),
        None => by_resource(info.group, info.version, info.plural),
    }
}

/// Returns the kind of lists of a kind's objects.
pub fn list_kind(info: &KindInfo) -> String {
    custom_kind(info).map_or_else(|| format!("{}List", info.kind), |kind| kind.list_kind().to_owned())
}

/// True if an update must name the version that it is based on.
pub fn needs_version(info: &KindInfo) -> bool {
    info.is_custom()
        || is_same(info, &api::apiextensions::v1::CustomResourceDefinition::INFO)
        || is_same(info, &api::certificates::v1beta1::ClusterTrustBundle::INFO)
}

/// True if an update creates an object that does not exist, as in Kubernetes.
pub fn is_created_by_update(info: &KindInfo) -> bool {
    matches!(
        (info.group, info.kind),
        ("", "Endpoints" | "Event" | "LimitRange" | "Service")
            | ("coordination.k8s.io", "Lease")
            | ("events.k8s.io", "Event")
            | ("node.k8s.io", "RuntimeClass")
            | (
                "rbac.authorization.k8s.io",
                "ClusterRole" | "ClusterRoleBinding" | "Role" | "RoleBinding"
            )
    )
}

/// Returns the deprecation warning of a kind. Clients receive it with every response.
pub fn deprecation(info: &KindInfo) -> Option<&'static str> {
    if let Some(kind) = custom_kind(info) {
        return kind.deprecation();
    }
    is_same(info, &api::core::v1::Endpoints::INFO).then_some(endpoints::DEPRECATION)
}

/// Functions of [`Kind`] for kinds with a spec, a status and a generation: clients write spec and status apart from each other,
/// and the generation counts changes of the spec. With `updates`, the kind prepares new objects itself.
macro_rules! spec_and_status {
    () => {
        fn prepare_create(&mut self) {
            $crate::first_generation(&mut self.metadata);
            self.status = Some(Default::default());
        }

        $crate::spec_and_status!(updates);
    };
    (updates) => {
        fn prepare_update(&mut self, old: &Self) {
            self.status.clone_from(&old.status);
            $crate::bump_generation(&mut self.metadata, self.spec != old.spec);
        }

        fn prepare_status_update(&mut self, old: &Self) {
            self.spec.clone_from(&old.spec);
        }
    };
}
pub(crate) use spec_and_status;

/// Increments the generation if the spec changed. `metadata` must still have the old generation.
pub(crate) fn bump_generation(metadata: &mut Option<ObjectMeta>, spec_changed: bool) {
    if spec_changed {
        metadata.get_or_insert_default().generation += 1;
    }
}

/// Sets the generation of a new object.
pub(crate) fn first_generation(metadata: &mut Option<ObjectMeta>) {
    metadata.get_or_insert_default().generation = 1;
}

#[cfg(test)]
mod tests;
