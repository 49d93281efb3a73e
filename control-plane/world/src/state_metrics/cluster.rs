//! Metrics of namespaces, quotas and services.

use trireme_kinds::kind::metadata_of;
use trireme_proto::api::core::v1::{Namespace, ResourceQuota, Service};

use super::family::{Family, family};

pub(super) const NAMESPACES: &[Family<Namespace>] = &[
    family("kube_namespace_created", "Time of creation.", |object, out| {
        out.time(metadata_of(object).creation_timestamp);
    }),
    family("kube_namespace_status_phase", "Phase.", |object, out| {
        let phase = object.status.as_ref().map_or("", |status| status.phase.as_str());
        out.one_of("phase", &["Active", "Terminating"], phase);
    }),
];

pub(super) const QUOTAS: &[Family<ResourceQuota>] = &[
    family("kube_resourcequota_created", "Time of creation.", |object, out| {
        out.time(metadata_of(object).creation_timestamp);
    }),
    family(
        "kube_resourcequota",
        "Limit and use of each resource.",
        |object, out| {
            let Some(status) = &object.status else { return };
            for (side, resources) in [("hard", &status.hard), ("used", &status.used)] {
                for (name, quantity) in resources {
                    out.quantity(&[("resource", name.as_str()), ("type", side)], Some(quantity));
                }
            }
        },
    ),
];

pub(super) const SERVICES: &[Family<Service>] = &[
    family("kube_service_info", "Address of the service.", |object, out| {
        if let Some(spec) = &object.spec {
            let facts = [
                ("cluster_ip", spec.cluster_ip.as_str()),
                ("external_name", spec.external_name.as_str()),
            ];
            out.add(&facts, 1);
        }
    }),
    family("kube_service_spec_type", "Type of the service.", |object, out| {
        if let Some(spec) = &object.spec {
            out.add(&[("type", spec.r#type.as_str())], 1);
        }
    }),
];
