//! Pods: containers that run together on one node.
//!
//! A pod is bound to a node once (invariant I4, enforced by the registry). After its creation, few fields of the spec
//! may change. Only the node writes its status.

mod columns;
pub mod part;
mod qos;
pub mod resources;
pub mod update;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    core::v1::{Pod, PodCondition, PodSpec, PodStatus},
    meta::v1::Time,
};

pub use self::qos::qos_class;
use super::{
    columns::{AGE, column, wide},
    pod_spec,
};
use crate::{
    facts::pods::is_finished,
    kind::{Kind, metadata_of},
    validation::names,
};

impl Kind for Pod {
    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "Pod",
        plural: "pods",
        singular: "pod",
        short_names: &["po"],
        categories: &["all"],
        namespaced: true,
        subresources: &[
            "status",
            "attach",
            "binding",
            "ephemeralcontainers",
            "eviction",
            "exec",
            "log",
            "portforward",
            "proxy",
            "resize",
        ],
        columns: &[
            column("Ready", "Containers that are ready, of all."),
            column("Status", "State of the pod, or the reason why it does not run."),
            column("Restarts", "Number of container restarts, and time of the last one."),
            AGE,
            wide("IP", "The pod's address."),
            wide("Node", "The node that the pod is bound to."),
            wide("Nominated Node", "The node that is being cleared for the pod."),
            wide(
                "Readiness Gates",
                "Conditions of others that are met, of those the pod waits for.",
            ),
        ],
        selectable_fields: &[
            "spec.nodeName",
            // Former name of `spec.nodeName`.
            "spec.host",
            "spec.restartPolicy",
            "spec.schedulerName",
            "spec.serviceAccountName",
            "spec.hostNetwork",
            "status.phase",
            "status.podIP",
            "status.podIPs",
            "status.nominatedNodeName",
        ],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
        let spec = self.spec.get_or_insert_default();
        pod_spec::defaults::set_defaults(spec);
        pod_spec::defaults::set_pod_defaults(spec);
    }

    fn prepare_create(&mut self) {
        super::first_generation(&mut self.metadata);
        if let (Some(metadata), Some(spec)) = (&self.metadata, &mut self.spec) {
            pod_spec::copy_app_armor(&metadata.annotations, spec);
        }
        // A negative grace period means the shortest one.
        if let Some(seconds) = self
            .spec
            .as_mut()
            .and_then(|spec| spec.termination_grace_period_seconds.as_mut())
            && *seconds < 0
        {
            *seconds = 1;
        }
        let status = PodStatus {
            phase: "Pending".into(),
            qos_class: qos_class(self).into(),
            conditions: scheduling_gated(self.spec.as_ref()).into_iter().collect(),
            ..PodStatus::default()
        };
        self.status = Some(status);
    }

    fn prepare_update(&mut self, old: &Self) {
        super::bump_generation(&mut self.metadata, self.spec != old.spec);
        self.status.clone_from(&old.status);
    }

    fn prepare_status_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
        if let (Some(status), Some(old)) = (&mut self.status, &old.status) {
            // The class follows from the spec, so a status without it does not remove it.
            status.qos_class.clone_from(&old.qos_class);
        }
    }

    fn validate(&self, errors: &mut FieldErrors) {
        pod_spec::validate_pod(self, errors);
        let is_early = |spec: &PodSpec| !spec.scheduling_gates.is_empty() && !spec.node_name.is_empty();
        if self.spec.as_ref().is_some_and(is_early) {
            errors.field("spec.nodeName", |errors| {
                errors.forbidden("cannot be set until all schedulingGates have been cleared");
            });
        }
    }

    fn validate_create(&self, errors: &mut FieldErrors) {
        let has_ephemeral = |spec: &PodSpec| !spec.ephemeral_containers.is_empty();
        if self.spec.as_ref().is_some_and(has_ephemeral) {
            errors.field("spec.ephemeralContainers", |errors| {
                errors.forbidden("cannot be set on create");
            });
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        update::validate(self, old, errors);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors) {
        update::validate_status(self, old, errors);
    }

    /// Only for new pods, because updates come mostly from programs.
    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        if old.is_some() {
            return Vec::new();
        }
        let meta = metadata_of(self);
        let mut found = Vec::new();
        if !names::dns_label(&meta.name).is_empty() {
            found.push(
                "metadata.name: this is used in the Pod's hostname, which can result in surprising behavior; a DNS label \
                 is recommended"
                    .into(),
            );
        }
        let spec = self.spec.clone().unwrap_or_default();
        found.extend(pod_spec::warnings::warnings("", meta, &spec));
        found
    }

    fn cells(&self, now: Time) -> Vec<String> {
        columns::cells(self, now)
    }

    fn selectable_field(&self, path: &str) -> Option<String> {
        let spec = |field: fn(&PodSpec) -> String| Some(self.spec.as_ref().map(field).unwrap_or_default());
        let status = |field: fn(&PodStatus) -> String| Some(self.status.as_ref().map(field).unwrap_or_default());
        match path {
            "spec.nodeName" | "spec.host" => spec(|spec| spec.node_name.clone()),
            "spec.restartPolicy" => spec(|spec| spec.restart_policy.clone()),
            "spec.schedulerName" => spec(|spec| spec.scheduler_name.clone()),
            "spec.serviceAccountName" => spec(|spec| spec.service_account_name.clone()),
            "spec.hostNetwork" => spec(|spec| spec.host_network.to_string()),
            "status.phase" => status(|status| status.phase.clone()),
            "status.podIP" => status(|status| status.pod_ip.clone()),
            "status.podIPs" => status(|status| {
                status
                    .pod_ips
                    .iter()
                    .map(|address| address.ip.as_str())
                    .collect::<Vec<_>>()
                    .join(",")
            }),
            "status.nominatedNodeName" => status(|status| status.nominated_node_name.clone()),
            _ => None,
        }
    }

    fn graceful_deletion_seconds(&self, requested: Option<i64>) -> Option<i64> {
        let spec = self.spec.as_ref();
        let own = spec.and_then(|spec| spec.termination_grace_period_seconds).unwrap_or(0);
        let never_ran = spec.is_none_or(|spec| spec.node_name.is_empty());
        if never_ran || is_finished(self) {
            return Some(0);
        }
        // A negative value requests the shortest grace period.
        Some(match requested.unwrap_or(own) {
            ..0 => 1,
            seconds => seconds,
        })
    }
}

/// Returns the condition of a pod with scheduling gates.
fn scheduling_gated(spec: Option<&PodSpec>) -> Option<PodCondition> {
    spec.filter(|spec| !spec.scheduling_gates.is_empty())
        .map(|_| PodCondition {
            r#type: "PodScheduled".into(),
            status: "False".into(),
            reason: "SchedulingGated".into(),
            message: "Scheduling is blocked due to non-empty scheduling gates".into(),
            ..PodCondition::default()
        })
}
