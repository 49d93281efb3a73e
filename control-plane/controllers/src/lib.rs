//! The controllers. Each has its own file and a line in [`all`].
//!
//! Facts about pods, owners, selectors and times are in [`facts`](trireme_kinds::facts).

pub mod api_service;
mod attach_detach;
pub mod autoscaling;
mod certificate_approving;
mod certificate_cleaner;
pub mod certificate_signing;
mod claim_protection;
pub mod cluster_role_aggregation;
mod cron_job;
pub mod custom_resource_definition;
pub mod daemon_set;
pub mod deployment;
mod device_taint_eviction;
mod disruption;
mod endpoint_slice;
mod endpoint_slice_mirroring;
mod endpoints;
pub mod ephemeral_volume;
mod event_ttl;
mod flow_schema;
pub mod garbage_collector;
pub mod harness;
mod ip_address;
pub mod job;
mod load_balancer;
mod local_path;
mod names;
pub mod namespace;
mod network_values;
pub mod node_lifecycle;
mod ownership;
mod pod_gc;
mod pod_group;
mod policy_status;
mod rebalancing;
#[cfg(test)]
mod recognition_tests;
pub mod replication;
pub mod resource_claim;
pub mod resource_quota;
mod revisions;
mod root_certificate;
mod service_account;
mod service_account_token;
mod service_cidr;
pub mod stateful_set;
mod storage_version_migration;
mod token_cleaner;
mod trust_bundle_publisher;
mod ttl_after_finished;
mod volume_attributes_class_protection;
pub mod volume_binder;
mod volume_expander;
mod volume_protection;

use trireme_world::controller::Controller;

/// Returns every controller, in the order of a new leader's first pass.
pub fn all() -> Vec<Box<dyn Controller>> {
    vec![
        Box::new(node_lifecycle::NodeLifecycle),
        Box::new(pod_gc::PodGc),
        Box::new(deployment::DeploymentController),
        Box::new(replication::replica_set()),
        Box::new(replication::replication_controller()),
        Box::new(stateful_set::StatefulSetController),
        Box::new(daemon_set::DaemonSetController),
        Box::new(cron_job::CronJobController),
        Box::new(job::JobController),
        Box::new(ttl_after_finished::TtlAfterFinished),
        Box::new(autoscaling::AutoscalingController),
        Box::new(pod_group::PodGroupController),
        Box::new(rebalancing::Rebalancing),
        Box::new(network_values::NetworkValues),
        Box::new(endpoint_slice::EndpointSliceController),
        Box::new(endpoints::EndpointsController),
        Box::new(endpoint_slice_mirroring::EndpointSliceMirroring),
        Box::new(ip_address::IpAddressController),
        Box::new(service_cidr::ServiceCidrController),
        Box::new(load_balancer::LoadBalancerController),
        Box::new(disruption::DisruptionController),
        Box::new(ephemeral_volume::EphemeralVolumeController),
        Box::new(resource_claim::ResourceClaimController),
        Box::new(device_taint_eviction::DeviceTaintEviction),
        Box::new(volume_binder::VolumeBinder),
        Box::new(volume_expander::VolumeExpander),
        Box::new(attach_detach::AttachDetach),
        Box::new(local_path::LocalPathProvisioner),
        Box::new(claim_protection::ClaimProtection),
        Box::new(volume_protection::VolumeProtection),
        Box::new(volume_attributes_class_protection::VolumeAttributesClassProtection),
        Box::new(custom_resource_definition::CustomResourceDefinitions),
        Box::new(namespace::NamespaceController),
        Box::new(service_account::ServiceAccountController),
        Box::new(service_account_token::ServiceAccountToken),
        Box::new(token_cleaner::TokenCleaner),
        Box::new(root_certificate::RootCertificatePublisher),
        Box::new(trust_bundle_publisher::TrustBundlePublisher),
        Box::new(cluster_role_aggregation::ClusterRoleAggregation),
        Box::new(certificate_approving::CertificateApproving),
        Box::new(certificate_signing::CertificateSigning),
        Box::new(certificate_cleaner::CertificateCleaner),
        Box::new(garbage_collector::GarbageCollector),
        Box::new(flow_schema::FlowSchemaController),
        Box::new(policy_status::PolicyStatusController),
        Box::new(resource_quota::ResourceQuotaController),
        Box::new(event_ttl::EventTtl),
        Box::new(storage_version_migration::StorageVersionMigrator),
        Box::new(api_service::ApiServiceRegistration),
    ]
}

/// Returns the controllers that a selection names.
pub fn selected(selection: &trireme_world::controller::selection::ControllerSelection) -> Vec<Box<dyn Controller>> {
    let mut controllers = all();
    controllers.retain(|controller| selection.selects(controller.name()));
    controllers
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod selection_tests {
    use trireme_world::controller::selection::{ControllerSelection, NAMES};

    use super::*;

    #[test]
    fn every_controller_can_be_selected() {
        let names: Vec<_> = all().iter().map(|controller| controller.name()).collect();
        assert_eq!(
            names, NAMES,
            "update NAMES in control-plane/world/src/controller/selection.rs"
        );
    }

    #[test]
    fn lists_select_as_in_kubernetes() {
        for (list, job, replication) in [
            ("*", true, true),
            ("*,-job-controller", false, true),
            ("-job-controller,*", false, true),
            ("job-controller", true, false),
            ("*, -replicationcontroller-controller", true, false),
            ("", false, false),
        ] {
            let selection: ControllerSelection = list.parse().expect(list);
            let selected = selected(&selection);
            let has = |name| selected.iter().any(|controller| controller.name() == name);
            assert_eq!(
                (has("job-controller"), has("replication-controller")),
                (job, replication),
                "{list}"
            );
        }
        assert_eq!(selected(&ControllerSelection::default()).len(), all().len());
        let error = "*,-job".parse::<ControllerSelection>().expect_err("no such controller");
        assert!(
            error
                .to_string()
                .starts_with("unknown controller \"job\"; the known ones are node-")
        );
    }

    #[test]
    fn the_documentation_lists_every_controller() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/CONTROLLERS.md");
        let text = std::fs::read_to_string(path).expect("the page");
        for controller in all() {
            let name = controller.name();
            assert!(
                text.contains(&format!("`{name}`")),
                "docs/CONTROLLERS.md does not list {name}"
            );
        }
    }
}
