//! PersistentVolumes: storage that a claim can use. `persistentvolume-binder-controller` binds them.

mod iscsi;
pub(crate) mod source;
mod spec;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    core::v1::{PersistentVolume, PersistentVolumeSource, PersistentVolumeSpec, PersistentVolumeStatus},
    meta::v1::Time,
};

pub(super) use self::spec::validate_inline;
use super::{
    columns::{AGE, age, column, wide},
    pod_spec,
    volumes::{self, UNSET},
};
use crate::{
    kind::{Kind, metadata_of},
    validation::{quantities, unchanged},
};

/// Initial phase of a volume.
const PENDING: &str = "Pending";

impl Kind for PersistentVolume {
    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "PersistentVolume",
        plural: "persistentvolumes",
        singular: "persistentvolume",
        short_names: &["pv"],
        categories: &[],
        namespaced: false,
        subresources: &["status"],
        columns: &[
            column("Capacity", "Size of the volume."),
            column("Access Modes", "Access modes of the volume."),
            column("Reclaim Policy", "Policy for the data after its claim is deleted."),
            column("Status", "Its phase."),
            column("Claim", "The claim it is bound to."),
            column("StorageClass", "Its class."),
            column("VolumeAttributesClass", "The class of its settings that can change."),
            column("Reason", "Why its phase is what it is."),
            AGE,
            wide("VolumeMode", "Mode of the volume: file system or block device."),
        ],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        let status = self.status.get_or_insert_default();
        if status.phase.is_empty() {
            status.phase = PENDING.into();
        }
        let spec = self.spec.get_or_insert_default();
        if spec.persistent_volume_reclaim_policy.is_empty() {
            spec.persistent_volume_reclaim_policy = "Retain".into();
        }
        quantities::round_up(&mut spec.capacity);
        spec_defaults(spec);
    }

    fn prepare_create(&mut self) {
        self.status = Some(PersistentVolumeStatus {
            phase: PENDING.into(),
            ..PersistentVolumeStatus::default()
        });
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status.clone_from(&old.status);
    }

    fn prepare_status_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    fn stamp(&mut self, old: Option<&Self>, now: Time) {
        let before = old.and_then(|old| old.status.clone()).unwrap_or_default();
        let status = self.status.get_or_insert_default();
        let (since, since_before) = (
            &mut status.last_phase_transition_time,
            before.last_phase_transition_time,
        );
        if old.is_some() && status.phase == before.phase {
            *since = since.take().or(since_before);
        } else if since.is_none() || *since == since_before {
            *since = Some(now);
        }
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("spec", |errors| spec::validate(&spec, errors));
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        let (new, old) = (
            self.spec.clone().unwrap_or_default(),
            old.spec.clone().unwrap_or_default(),
        );
        if source_without_added_secret(&new, &old) != old.persistent_volume_source {
            errors.field("spec.persistentvolumesource", |errors| {
                errors.forbidden("spec.persistentvolumesource is immutable after creation");
            });
        }
        errors.field("volumeMode", |errors| {
            unchanged(&new.volume_mode, &old.volume_mode, errors);
        });
        if old.node_affinity.is_some() {
            errors.field("nodeAffinity", |errors| {
                unchanged(&new.node_affinity, &old.node_affinity, errors);
            });
        }
        if old.volume_attributes_class_name.is_some() && new.volume_attributes_class_name.is_none() {
            errors.field("spec.volumeAttributesClassName", |errors| {
                errors.forbidden("update from non-nil value to nil is forbidden");
            });
        }
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let mut found = volumes::class_warnings(metadata_of(self));
        let spec = self.spec.clone().unwrap_or_default();
        if spec.persistent_volume_reclaim_policy == "Recycle" {
            found.push(
                "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended \
                 approach is to use dynamic provisioning."
                    .into(),
            );
        }
        let affinity = spec.node_affinity.and_then(|affinity| affinity.required);
        for (index, term) in affinity.iter().flat_map(|nodes| &nodes.node_selector_terms).enumerate() {
            let path = format!("spec.nodeAffinity.required.nodeSelectorTerms[{index}]");
            pod_spec::warnings::node_term(&path, term, &mut found);
        }
        if let Some(source) = &spec.persistent_volume_source {
            pod_spec::warnings::old_systems("spec", &source::given(source), &mut found);
        }
        found
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let (spec, status) = (
            self.spec.clone().unwrap_or_default(),
            self.status.clone().unwrap_or_default(),
        );
        let meta = metadata_of(self);
        let phase = match meta.deletion_timestamp {
            Some(_) => "Terminating",
            None => &status.phase,
        };
        let claim = spec.claim_ref.as_ref();
        vec![
            volumes::size_cell(&spec.capacity),
            volumes::access_modes_cell(&spec.access_modes),
            spec.persistent_volume_reclaim_policy.clone(),
            phase.to_owned(),
            claim.map_or_else(String::new, |claim| format!("{}/{}", claim.namespace, claim.name)),
            storage_class(self).to_owned(),
            spec.volume_attributes_class_name
                .clone()
                .unwrap_or_else(|| UNSET.into()),
            status.reason.clone(),
            age(meta, now),
            spec.volume_mode.clone().unwrap_or_else(|| UNSET.into()),
        ]
    }
}

/// Returns the storage class from the older annotation or from the field; empty for none.
pub fn storage_class(volume: &PersistentVolume) -> &str {
    let field = volume.spec.as_ref().map(|spec| &spec.storage_class_name);
    volumes::class(metadata_of(volume), field).unwrap_or_default()
}

/// Sets the defaults of a volume, also inside a VolumeAttachment.
pub(super) fn spec_defaults(spec: &mut PersistentVolumeSpec) {
    spec.volume_mode.get_or_insert_with(|| "Filesystem".into());
    if let Some(source) = &mut spec.persistent_volume_source {
        source::set_defaults(source);
    }
}

/// Returns the source for comparison with the old one. A secret for expansion may be added later.
fn source_without_added_secret(
    new: &PersistentVolumeSpec,
    old: &PersistentVolumeSpec,
) -> Option<PersistentVolumeSource> {
    let mut source = new.persistent_volume_source.clone();
    let lacked_secret = old
        .persistent_volume_source
        .as_ref()
        .and_then(|source| source.csi.as_ref())
        .is_some_and(|csi| csi.controller_expand_secret_ref.is_none());
    if lacked_secret && let Some(csi) = source.as_mut().and_then(|source| source.csi.as_mut()) {
        csi.controller_expand_secret_ref = None;
    }
    source
}
