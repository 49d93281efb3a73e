//! Metrics of workloads, and of their autoscalers and disruption budgets.

use trireme_kinds::kind::metadata_of;
use trireme_proto::api::{
    apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
    autoscaling::v2::HorizontalPodAutoscaler,
    policy::v1::PodDisruptionBudget,
};

use super::family::{Family, family};

pub(super) const DEPLOYMENTS: &[Family<Deployment>] = &[
    family("kube_deployment_created", "Time of creation.", |object, out| {
        out.time(metadata_of(object).creation_timestamp);
    }),
    family(
        "kube_deployment_metadata_generation",
        "Generation of the spec.",
        |object, out| {
            out.number(Some(metadata_of(object).generation));
        },
    ),
    family(
        "kube_deployment_spec_replicas",
        "Number of pods that the spec asks for.",
        |object, out| {
            out.number(object.spec.as_ref().and_then(|spec| spec.replicas));
        },
    ),
    family(
        "kube_deployment_spec_paused",
        "1 if rollouts are paused.",
        |object, out| {
            out.number(object.spec.as_ref().map(|spec| spec.paused));
        },
    ),
    family(
        "kube_deployment_status_observed_generation",
        "Generation that the controller has seen.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.observed_generation));
        },
    ),
    family("kube_deployment_status_replicas", "Number of pods.", |object, out| {
        out.number(object.status.as_ref().map(|status| status.replicas));
    }),
    family(
        "kube_deployment_status_replicas_ready",
        "Number of ready pods.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.ready_replicas));
        },
    ),
    family(
        "kube_deployment_status_replicas_available",
        "Number of available pods.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.available_replicas));
        },
    ),
    family(
        "kube_deployment_status_replicas_unavailable",
        "Number of missing available pods.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.unavailable_replicas));
        },
    ),
    family(
        "kube_deployment_status_replicas_updated",
        "Number of pods with the newest template.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.updated_replicas));
        },
    ),
    family(
        "kube_deployment_status_condition",
        "Status of each condition.",
        |object, out| {
            for condition in object.status.iter().flat_map(|status| &status.conditions) {
                out.condition(&[("condition", condition.r#type.as_str())], "status", &condition.status);
            }
        },
    ),
];

pub(super) const REPLICA_SETS: &[Family<ReplicaSet>] = &[
    family("kube_replicaset_owner", "Owners.", |object, out| {
        out.owners(metadata_of(object));
    }),
    family(
        "kube_replicaset_spec_replicas",
        "Number of pods that the spec asks for.",
        |object, out| {
            out.number(object.spec.as_ref().and_then(|spec| spec.replicas));
        },
    ),
    family("kube_replicaset_status_replicas", "Number of pods.", |object, out| {
        out.number(object.status.as_ref().map(|status| status.replicas));
    }),
    family(
        "kube_replicaset_status_ready_replicas",
        "Number of ready pods.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.ready_replicas));
        },
    ),
];

pub(super) const STATEFUL_SETS: &[Family<StatefulSet>] = &[
    family("kube_statefulset_created", "Time of creation.", |object, out| {
        out.time(metadata_of(object).creation_timestamp);
    }),
    family(
        "kube_statefulset_metadata_generation",
        "Generation of the spec.",
        |object, out| {
            out.number(Some(metadata_of(object).generation));
        },
    ),
    family(
        "kube_statefulset_replicas",
        "Number of pods that the spec asks for.",
        |object, out| {
            out.number(object.spec.as_ref().and_then(|spec| spec.replicas));
        },
    ),
    family(
        "kube_statefulset_status_observed_generation",
        "Generation that the controller has seen.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.observed_generation));
        },
    ),
    family("kube_statefulset_status_replicas", "Number of pods.", |object, out| {
        out.number(object.status.as_ref().map(|status| status.replicas));
    }),
    family(
        "kube_statefulset_status_replicas_ready",
        "Number of ready pods.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.ready_replicas));
        },
    ),
    family(
        "kube_statefulset_status_replicas_available",
        "Number of available pods.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.available_replicas));
        },
    ),
    family(
        "kube_statefulset_status_replicas_current",
        "Number of pods of the current revision.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.current_replicas));
        },
    ),
    family(
        "kube_statefulset_status_replicas_updated",
        "Number of pods of the newest revision.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.updated_replicas));
        },
    ),
    family(
        "kube_statefulset_status_current_revision",
        "Revision before the rollout.",
        |object, out| {
            if let Some(status) = &object.status {
                out.add(&[("revision", status.current_revision.as_str())], 1);
            }
        },
    ),
    family(
        "kube_statefulset_status_update_revision",
        "Newest revision.",
        |object, out| {
            if let Some(status) = &object.status {
                out.add(&[("revision", status.update_revision.as_str())], 1);
            }
        },
    ),
];

pub(super) const DAEMON_SETS: &[Family<DaemonSet>] = &[
    family("kube_daemonset_created", "Time of creation.", |object, out| {
        out.time(metadata_of(object).creation_timestamp);
    }),
    family(
        "kube_daemonset_metadata_generation",
        "Generation of the spec.",
        |object, out| {
            out.number(Some(metadata_of(object).generation));
        },
    ),
    family(
        "kube_daemonset_status_observed_generation",
        "Generation that the controller has seen.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.observed_generation));
        },
    ),
    family(
        "kube_daemonset_status_desired_number_scheduled",
        "Number of nodes that should run the pod.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.desired_number_scheduled));
        },
    ),
    family(
        "kube_daemonset_status_current_number_scheduled",
        "Number of these nodes that run it.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.current_number_scheduled));
        },
    ),
    family(
        "kube_daemonset_status_updated_number_scheduled",
        "Number of nodes with the newest template.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.updated_number_scheduled));
        },
    ),
    family(
        "kube_daemonset_status_number_misscheduled",
        "Number of nodes that run the pod but should not.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.number_misscheduled));
        },
    ),
    family(
        "kube_daemonset_status_number_ready",
        "Number of nodes with a ready pod.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.number_ready));
        },
    ),
    family(
        "kube_daemonset_status_number_available",
        "Number of nodes with an available pod.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.number_available));
        },
    ),
    family(
        "kube_daemonset_status_number_unavailable",
        "Number of nodes that lack an available pod.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.number_unavailable));
        },
    ),
];

pub(super) const AUTOSCALERS: &[Family<HorizontalPodAutoscaler>] = &[
    family(
        "kube_horizontalpodautoscaler_spec_min_replicas",
        "Minimum number of pods.",
        |object, out| {
            out.number(object.spec.as_ref().and_then(|spec| spec.min_replicas));
        },
    ),
    family(
        "kube_horizontalpodautoscaler_spec_max_replicas",
        "Maximum number of pods.",
        |object, out| {
            out.number(object.spec.as_ref().map(|spec| spec.max_replicas));
        },
    ),
    family(
        "kube_horizontalpodautoscaler_status_current_replicas",
        "Number of pods.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.current_replicas));
        },
    ),
    family(
        "kube_horizontalpodautoscaler_status_desired_replicas",
        "Number of pods that the autoscaler wants.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.desired_replicas));
        },
    ),
];

pub(super) const BUDGETS: &[Family<PodDisruptionBudget>] = &[
    family(
        "kube_poddisruptionbudget_status_current_healthy",
        "Number of healthy pods.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.current_healthy));
        },
    ),
    family(
        "kube_poddisruptionbudget_status_desired_healthy",
        "Minimum number of healthy pods.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.desired_healthy));
        },
    ),
    family(
        "kube_poddisruptionbudget_status_expected_pods",
        "Number of pods that the budget counts.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.expected_pods));
        },
    ),
    family(
        "kube_poddisruptionbudget_status_pod_disruptions_allowed",
        "Number of pods that may be evicted.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.disruptions_allowed));
        },
    ),
];
