//! Metrics of volumes and their claims.

use trireme_kinds::kind::metadata_of;
use trireme_proto::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

use super::family::{Family, family};

/// Label with which a claim turns off the stock alerts about full volumes.
const EXCLUDED_FROM_ALERTS: &str = "excluded-from-alerts";

pub(super) const VOLUMES: &[Family<PersistentVolume>] = &[
    family(
        "kube_persistentvolume_info",
        "Storage class and policy.",
        |object, out| {
            if let Some(spec) = &object.spec {
                let facts = [
                    ("storageclass", spec.storage_class_name.as_str()),
                    ("reclaim_policy", spec.persistent_volume_reclaim_policy.as_str()),
                ];
                out.add(&facts, 1);
            }
        },
    ),
    family("kube_persistentvolume_capacity_bytes", "Capacity.", |object, out| {
        out.quantity(&[], object.spec.as_ref().and_then(|spec| spec.capacity.get("storage")));
    }),
    family("kube_persistentvolume_status_phase", "Phase.", |object, out| {
        let phase = object.status.as_ref().map_or("", |status| status.phase.as_str());
        out.one_of("phase", &["Pending", "Available", "Bound", "Released", "Failed"], phase);
    }),
];

pub(super) const CLAIMS: &[Family<PersistentVolumeClaim>] = &[
    family(
        "kube_persistentvolumeclaim_info",
        "Storage class and volume.",
        |object, out| {
            if let Some(spec) = &object.spec {
                let class = spec.storage_class_name.as_deref().unwrap_or_default();
                out.add(&[("storageclass", class), ("volumename", spec.volume_name.as_str())], 1);
            }
        },
    ),
    family(
        "kube_persistentvolumeclaim_labels",
        "The label that alerts read.",
        |object, out| {
            let labels = &metadata_of(object).labels;
            let value = labels
                .get(EXCLUDED_FROM_ALERTS)
                .or_else(|| labels.get("excluded_from_alerts"));
            out.add(&[("label_excluded_from_alerts", value.map_or("", String::as_str))], 1);
        },
    ),
    family(
        "kube_persistentvolumeclaim_access_mode",
        "Access modes.",
        |object, out| {
            for mode in object.spec.iter().flat_map(|spec| &spec.access_modes) {
                out.add(&[("access_mode", mode.as_str())], 1);
            }
        },
    ),
    family(
        "kube_persistentvolumeclaim_resource_requests_storage_bytes",
        "Requested size.",
        |object, out| {
            let resources = object.spec.as_ref().and_then(|spec| spec.resources.as_ref());
            out.quantity(&[], resources.and_then(|resources| resources.requests.get("storage")));
        },
    ),
    family("kube_persistentvolumeclaim_status_phase", "Phase.", |object, out| {
        let phase = object.status.as_ref().map_or("", |status| status.phase.as_str());
        out.one_of("phase", &["Pending", "Bound", "Lost"], phase);
    }),
];
