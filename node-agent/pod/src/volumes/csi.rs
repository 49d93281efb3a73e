//! Volumes of storage drivers that a pod uses, and what the drivers are told about them. Pure.

use crate::References;
use crate::volumes::used_volumes;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use trireme_node_base::convert::quantity_value;
use trireme_node_base::pod_spec::{PodIdentity, spec_of};
use trireme_node_base::resources::MILLI_PER_UNIT;
use trireme_proto::api::core::v1::{
    CsiPersistentVolumeSource, CsiVolumeSource, PersistentVolume, Pod, SecretReference,
};
use trireme_proto::api::storage::v1::{CsiDriverSpec, VolumeAttachment};
use trireme_proto::plugins::csi::VolumeCapability;
use trireme_proto::plugins::csi::volume_capability::access_mode::Mode;
use trireme_proto::plugins::csi::volume_capability::{AccessMode, AccessType, BlockVolume, MountVolume};

const READ_WRITE_ONCE: &str = "ReadWriteOnce";
/// Key of the service account's tokens in what a driver is told.
pub const TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";

/// Namespace and name of a secret.
pub type SecretKey = (String, String);

/// A volume of a storage driver.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DriverVolume {
    /// Name in the pod.
    pub volume: String,
    /// Name of its directory: that of the persistent volume, or the one in the pod.
    pub name: String,
    /// Name of the CSI driver.
    pub driver: String,
    /// The driver's name of the volume.
    pub handle: String,
    /// It is made and deleted with the pod.
    pub is_ephemeral: bool,
    /// True for `volumeMode: Block`.
    pub is_block: bool,
    /// True if the volume is read-only.
    pub is_read_only: bool,
    /// File system type (`fsType`).
    pub fs_type: String,
    /// Access modes, such as `ReadWriteOnce`.
    pub access_modes: Vec<String>,
    /// `mountOptions` of the PersistentVolume.
    pub mount_options: Vec<String>,
    /// Volume attributes for the driver.
    pub attributes: BTreeMap<String, String>,
    /// Secret for `NodeStageVolume`, if any.
    pub stage_secret: Option<SecretKey>,
    /// Secret for `NodePublishVolume`, if any.
    pub publish_secret: Option<SecretKey>,
    /// Secret for `NodeExpandVolume`, if any.
    pub expand_secret: Option<SecretKey>,
    /// Namespace and name of the claim that it is bound to.
    pub claim: Option<(String, String)>,
}

/// Returns the volumes of storage drivers that a pod uses. Claims without a volume, and those that it may not use, are left out.
pub fn of_pod(pod: &Pod, identity: &PodIdentity, references: &References) -> Vec<DriverVolume> {
    let volumes = spec_of(pod).volumes.iter();
    let found = volumes.filter_map(|volume| {
        if let Some(source) = volume.volume_source.as_ref().and_then(|source| source.csi.as_ref()) {
            return Some(inline(&volume.name, source, identity));
        }
        let claim = crate::volumes::usable_claim(references, identity, volume).ok()??;
        let bound = crate::volumes::bound_volume(references, &identity.namespace, &claim)?;
        let source = bound.spec.as_ref()?.persistent_volume_source.as_ref()?.csi.as_ref()?;
        let is_read_only = crate::volumes::is_read_only(references, pod, volume);
        Some(DriverVolume {
            volume: volume.name.clone(),
            is_read_only: is_read_only || source.read_only,
            ..persistent_volume(bound, source)
        })
    });
    let mut found: Vec<DriverVolume> = found.collect();
    if !found.is_empty() {
        let used = used_volumes(spec_of(pod));
        found.retain(|volume| used.contains(volume.volume.as_str()));
    }
    // A claim is published once, however often the pod names it. Each mount in a container has its own `readOnly`.
    let written = found.iter().filter(|volume| !volume.is_read_only);
    let written: BTreeSet<_> = written.filter_map(|volume| volume.claim.clone()).collect();
    for volume in &mut found {
        volume.is_read_only &= volume.claim.as_ref().is_none_or(|claim| !written.contains(claim));
    }
    found
}

fn inline(name: &str, source: &CsiVolumeSource, pod: &PodIdentity) -> DriverVolume {
    let digest = hex::encode(Sha256::digest(format!("{}{name}", pod.uid)));
    let secret = source.node_publish_secret_ref.as_ref();
    DriverVolume {
        volume: name.to_owned(),
        name: name.to_owned(),
        driver: source.driver.clone(),
        handle: format!("csi-{digest}"),
        is_ephemeral: true,
        is_read_only: source.read_only.unwrap_or(false),
        fs_type: source.fs_type.clone().unwrap_or_default(),
        access_modes: vec![READ_WRITE_ONCE.to_owned()],
        attributes: source.volume_attributes.clone(),
        publish_secret: secret.map(|secret| (pod.namespace.clone(), secret.name.clone())),
        ..DriverVolume::default()
    }
}

fn persistent_volume(volume: &PersistentVolume, source: &CsiPersistentVolumeSource) -> DriverVolume {
    let spec = volume.spec.clone().unwrap_or_default();
    let key = |secret: &Option<SecretReference>| {
        let secret = secret.as_ref()?;
        Some((secret.namespace.clone(), secret.name.clone()))
    };
    DriverVolume {
        name: volume
            .metadata
            .as_ref()
            .map(|meta| meta.name.clone())
            .unwrap_or_default(),
        driver: source.driver.clone(),
        handle: source.volume_handle.clone(),
        is_block: spec.volume_mode.as_deref() == Some("Block"),
        fs_type: source.fs_type.clone(),
        access_modes: spec.access_modes,
        mount_options: spec.mount_options,
        attributes: source.volume_attributes.clone(),
        stage_secret: key(&source.node_stage_secret_ref),
        publish_secret: key(&source.node_publish_secret_ref),
        expand_secret: key(&source.node_expand_secret_ref),
        claim: spec.claim_ref.map(|claim| (claim.namespace, claim.name)),
        ..DriverVolume::default()
    }
}

impl DriverVolume {
    /// Returns the name by which the status of the node lists the volume.
    pub fn name_on_node(&self) -> String {
        name_on_node(&self.driver, &self.handle)
    }

    /// Refuses an inline volume unless its driver allows those. The pod's author sets its attributes, which other drivers trust.
    pub fn check_mode(&self, references: &References) -> Result<(), String> {
        let allows_inline = |spec: &CsiDriverSpec| spec.volume_lifecycle_modes.iter().any(|mode| mode == "Ephemeral");
        if !self.is_ephemeral || driver_spec(references, &self.driver).is_some_and(allows_inline) {
            return Ok(());
        }
        Err(format!(
            "volume mode \"Ephemeral\" not supported by driver {}: no CSIDriver lists it in volumeLifecycleModes; use a claim",
            self.driver
        ))
    }

    /// Returns true if the volume must be attached to the node before it can be mounted.
    pub fn must_be_attached(&self, references: &References) -> bool {
        let required = driver_spec(references, &self.driver).and_then(|spec| spec.attach_required);
        !self.is_ephemeral && required != Some(false)
    }

    /// Returns the attachment of the volume to this node.
    pub fn attachment<'a>(&self, references: &'a References) -> Option<&'a VolumeAttachment> {
        let volume = references.volumes.get(&self.name)?;
        references
            .attachments
            .values()
            .find(|attachment| attaches(attachment, volume))
    }

    /// Returns the reason why the volume cannot be mounted yet, if it is not attached.
    fn awaited_attachment(&self, references: &References) -> Option<String> {
        if !self.must_be_attached(references) {
            return None;
        }
        let attachment = self.attachment(references).filter(|attachment| {
            let meta = attachment.metadata.as_ref();
            meta.is_none_or(|meta| meta.deletion_timestamp.is_none())
        });
        let status = attachment.and_then(|attachment| attachment.status.as_ref());
        if status.is_some_and(|status| status.attached) {
            return None;
        }
        let waiting = format!(
            "volume {:?} is not attached to this node yet by driver {}",
            self.name, self.driver
        );
        let error = status.and_then(|status| status.attach_error.as_ref());
        Some(match error {
            Some(error) => format!("{waiting}: {}", error.message),
            None => waiting,
        })
    }

    /// Returns how the volume is used, as drivers are told. `group` is the group that the driver must give it to.
    pub fn capability(&self, can_tell_pods_apart: bool, group: Option<u32>) -> VolumeCapability {
        let mode = self.access_modes.first().map_or(READ_WRITE_ONCE, String::as_str);
        let mode = match mode {
            "ReadOnlyMany" => Mode::MultiNodeReaderOnly,
            "ReadWriteMany" => Mode::MultiNodeMultiWriter,
            "ReadWriteOncePod" if can_tell_pods_apart => Mode::SingleNodeSingleWriter,
            _ if can_tell_pods_apart => Mode::SingleNodeMultiWriter,
            _ => Mode::SingleNodeWriter,
        };
        let access_type = if self.is_block {
            AccessType::Block(BlockVolume {})
        } else {
            AccessType::Mount(MountVolume {
                fs_type: self.fs_type.clone(),
                mount_flags: self.mount_options.clone(),
                volume_mount_group: group.map(|group| group.to_string()).unwrap_or_default(),
            })
        };
        VolumeCapability {
            access_mode: Some(AccessMode { mode: mode.into() }),
            access_type: Some(access_type),
        }
    }

    /// Returns true if the agent gives the volume's files to the pod's group, by the policy of the driver.
    pub fn belongs_to_group(&self, references: &References) -> bool {
        if self.is_block || self.is_read_only {
            return false;
        }
        let policy = driver_spec(references, &self.driver).and_then(|spec| spec.fs_group_policy.as_deref());
        match policy {
            Some("None") => false,
            Some("File") => true,
            _ => {
                !self.fs_type.is_empty()
                    && self
                        .access_modes
                        .iter()
                        .any(|mode| matches!(mode.as_str(), READ_WRITE_ONCE | "ReadWriteOncePod"))
            }
        }
    }

    /// Returns what a driver is told about the volume, with the pod's data if it wants that.
    pub fn context(&self, references: &References, identity: &PodIdentity, pod: &Pod) -> BTreeMap<String, String> {
        let mut context = self.attributes.clone();
        let wants_pod = driver_spec(references, &self.driver).and_then(|spec| spec.pod_info_on_mount);
        if wants_pod == Some(true) {
            let told = [
                ("pod.name", identity.name.clone()),
                ("pod.namespace", identity.namespace.clone()),
                ("pod.uid", identity.uid.clone()),
                ("serviceAccount.name", spec_of(pod).service_account_name.clone()),
                ("ephemeral", self.is_ephemeral.to_string()),
            ];
            context.extend(told.map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value)));
        }
        context
    }

    /// Returns the size of the volume as a quantity and in bytes, if its claim does not have it yet: the file system must grow.
    pub fn growth(&self, references: &References) -> Option<(String, i64)> {
        let volume = references.volumes.get(&self.name).filter(|_| !self.is_read_only)?;
        let size = volume.spec.as_ref()?.capacity.get("storage")?;
        let claim = references.claims.get(self.claim.as_ref()?)?;
        let present = claim.status.as_ref()?.capacity.get("storage")?;
        let amount = quantity_value(size)?;
        let bytes = i64::try_from(amount / MILLI_PER_UNIT).ok()?;
        (amount > quantity_value(present)?).then(|| (size.string.clone(), bytes))
    }
}

/// Returns true if an attachment serves a volume. All volumes with one handle share the attachment whose name has that handle's digest.
pub fn attaches(attachment: &VolumeAttachment, volume: &PersistentVolume) -> bool {
    let Some(spec) = &attachment.spec else { return false };
    let named = spec
        .source
        .as_ref()
        .and_then(|source| source.persistent_volume_name.as_ref());
    let source = volume
        .spec
        .as_ref()
        .and_then(|spec| spec.persistent_volume_source.as_ref()?.csi.as_ref());
    named == volume.metadata.as_ref().map(|meta| &meta.name)
        || source.zip(attachment.metadata.as_ref()).is_some_and(|(source, meta)| {
            let digest = Sha256::digest(format!("{}{}{}", source.volume_handle, source.driver, spec.node_name));
            meta.name == format!("csi-{}", hex::encode(digest))
        })
}

/// Returns the name by which the status of a node lists a volume.
pub fn name_on_node(driver: &str, handle: &str) -> String {
    format!("kubernetes.io/csi/{driver}^{handle}")
}

/// Returns the properties of a driver, if the cluster knows some.
pub fn driver_spec<'a>(references: &'a References, driver: &str) -> Option<&'a CsiDriverSpec> {
    references.drivers.get(driver)?.spec.as_ref()
}

/// Returns the reason why a pod's volumes cannot be mounted yet, if one is not attached.
pub(crate) fn awaited_attachment(pod: &Pod, identity: &PodIdentity, references: &References) -> Option<String> {
    let mut volumes = of_pod(pod, identity, references).into_iter();
    volumes.find_map(|volume| volume.awaited_attachment(references))
}

/// Returns true if the driver of one of the pod's volumes wants it mounted again from time to time.
pub fn must_republish(pod: &Pod, identity: &PodIdentity, references: &References) -> bool {
    let mut volumes = of_pod(pod, identity, references).into_iter();
    volumes.any(|volume| republishes(references, &volume.driver))
}

/// True if the CSIDriver sets `requiresRepublish`.
pub fn republishes(references: &References, driver: &str) -> bool {
    driver_spec(references, driver).and_then(|spec| spec.requires_republish) == Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use trireme_proto::api::core::v1::PersistentVolumeClaim;
    use trireme_proto::api::storage::v1::CsiDriver;
    use trireme_proto::json::{JsonMessage, decode_value};

    fn decoded<T: JsonMessage + Default>(value: &Value) -> T {
        decode_value(value).unwrap().value
    }

    fn references(driver: &Value) -> References {
        let mut references = References::default();
        let driver: CsiDriver = decoded(&json!({"metadata": {"name": "disks"}, "spec": driver}));
        references.drivers.insert("disks".to_owned(), driver);
        let volume: PersistentVolume = decoded(&json!({
            "metadata": {"name": "pvc-1"},
            "spec": {
                "capacity": {"storage": "2Gi"},
                "accessModes": ["ReadWriteOnce"],
                "claimRef": {"namespace": "shop", "name": "data"},
                "csi": {"driver": "disks", "volumeHandle": "v1", "fsType": "ext4", "volumeAttributes": {"a": "b"},
                    "nodeStageSecretRef": {"namespace": "storage", "name": "key"}},
            },
        }));
        references.volumes.insert("pvc-1".to_owned(), volume);
        let claim: PersistentVolumeClaim = decoded(&json!({"status": {"capacity": {"storage": "1Gi"}}}));
        references.claims.insert(("shop".to_owned(), "data".to_owned()), claim);
        references
    }

    fn pod() -> (Pod, PodIdentity) {
        let app =
            json!({"volumeMounts": [{"name": "data"}, {"name": "inline"}, {"name": "scratch"}, {"name": "lost"}]});
        let pod = decoded(
            &json!({"spec": {"serviceAccountName": "shop", "containers": [app], "volumes": [
                {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
                {"name": "inline", "csi": {"driver": "disks"}},
                {"name": "scratch", "emptyDir": {}},
                {"name": "lost", "persistentVolumeClaim": {"claimName": "lost"}},
            ]}}),
        );
        let identity = PodIdentity {
            namespace: "shop".to_owned(),
            name: "web".to_owned(),
            uid: "u".to_owned(),
        };
        (pod, identity)
    }

    #[test]
    fn claims_and_inline_volumes_are_found() {
        let ((pod, identity), references) = (pod(), references(&json!({})));
        let volumes = of_pod(&pod, &identity, &references);
        let names: Vec<(&str, &str)> = volumes
            .iter()
            .map(|volume| (volume.volume.as_str(), volume.name.as_str()))
            .collect();
        assert_eq!(names, [("data", "pvc-1"), ("inline", "inline")]);
        assert_eq!(volumes[0].handle, "v1");
        assert_eq!(volumes[0].stage_secret, Some(("storage".to_owned(), "key".to_owned())));
        // The digest of the pod's uid and the volume's name, as a kubelet computes it.
        let digest = hex::encode(Sha256::digest("uinline"));
        assert_eq!(volumes[1].handle, format!("csi-{digest}"));
        assert_eq!(volumes[0].growth(&references), Some(("2Gi".to_owned(), 2 << 30)));
        assert_eq!(volumes[1].growth(&references), None);
    }

    #[test]
    fn a_volume_waits_until_it_is_attached() {
        let ((pod, identity), mut with_attachment) = (pod(), references(&json!({})));
        let waits = |references: &References| awaited_attachment(&pod, &identity, references);
        assert!(waits(&with_attachment).unwrap().contains("pvc-1"));
        assert_eq!(waits(&references(&json!({"attachRequired": false}))), None);
        let attachment = |status: Value| -> VolumeAttachment {
            decoded(&json!({
                "spec": {"attacher": "disks", "nodeName": "n", "source": {"persistentVolumeName": "pvc-1"}},
                "status": status,
            }))
        };
        let failed = json!({"attached": false, "attachError": {"message": "the disk is gone"}});
        with_attachment.attachments.insert("a".to_owned(), attachment(failed));
        assert!(waits(&with_attachment).unwrap().ends_with(": the disk is gone"));
        with_attachment
            .attachments
            .insert("a".to_owned(), attachment(json!({"attached": true})));
        assert_eq!(waits(&with_attachment), None);
    }

    #[test]
    fn a_volume_for_one_pod_belongs_to_its_group() {
        let volume = DriverVolume {
            fs_type: "ext4".to_owned(),
            access_modes: vec!["ReadWriteOncePod".to_owned()],
            ..DriverVolume::default()
        };
        assert!(volume.belongs_to_group(&references(&json!({}))));
    }

    #[test]
    fn the_policy_decides_about_the_group() {
        let (pod, identity) = pod();
        for (policy, expected) in [
            ("ReadWriteOnceWithFSType", [true, false]),
            ("File", [true, true]),
            ("None", [false, false]),
        ] {
            let references = references(&json!({"fsGroupPolicy": policy}));
            let volumes = of_pod(&pod, &identity, &references);
            let found: Vec<bool> = volumes
                .iter()
                .map(|volume| volume.belongs_to_group(&references))
                .collect();
            assert_eq!(found, expected, "{policy}");
        }
    }

    #[test]
    fn a_driver_is_told_of_the_pod_if_it_wants() {
        let ((pod, identity), references) = (pod(), references(&json!({"podInfoOnMount": true})));
        let volumes = of_pod(&pod, &identity, &references);
        let context = volumes[1].context(&references, &identity, &pod);
        assert_eq!(context["csi.storage.k8s.io/ephemeral"], "true");
        assert_eq!(context["csi.storage.k8s.io/serviceAccount.name"], "shop");
        assert_eq!(context.len(), 5);
        let silent = self::references(&json!({}));
        assert_eq!(volumes[0].context(&silent, &identity, &pod).len(), 1);
    }

    #[test]
    fn access_modes_are_told_as_exactly_as_the_driver_knows_them() {
        let volume = |mode: &str| DriverVolume {
            access_modes: vec![mode.to_owned()],
            ..DriverVolume::default()
        };
        for (mode, plain, exact) in [
            ("ReadWriteOnce", Mode::SingleNodeWriter, Mode::SingleNodeMultiWriter),
            ("ReadWriteOncePod", Mode::SingleNodeWriter, Mode::SingleNodeSingleWriter),
            ("ReadOnlyMany", Mode::MultiNodeReaderOnly, Mode::MultiNodeReaderOnly),
            ("ReadWriteMany", Mode::MultiNodeMultiWriter, Mode::MultiNodeMultiWriter),
        ] {
            for (is_exact, expected) in [(false, plain), (true, exact)] {
                let capability = volume(mode).capability(is_exact, None);
                assert_eq!(capability.access_mode.unwrap().mode(), expected, "{mode}");
            }
        }
    }

    #[test]
    fn an_inline_volume_needs_a_driver_that_allows_it() {
        let (pod, identity) = pod();
        let volumes = of_pod(&pod, &identity, &references(&json!({})));
        for (known, expected) in [
            (References::default(), false),
            (references(&json!({"volumeLifecycleModes": ["Persistent"]})), false),
            (references(&json!({"volumeLifecycleModes": ["Ephemeral"]})), true),
        ] {
            volumes[0].check_mode(&known).unwrap();
            assert_eq!(volumes[1].check_mode(&known).is_ok(), expected);
        }
    }

    #[test]
    fn a_claim_is_published_read_only_if_all_its_names_are() {
        for second in [false, true] {
            let app = json!({"volumeMounts": [{"name": "a"}, {"name": "b"}]});
            let twice = decoded(&json!({"spec": {"containers": [app], "volumes": [
                {"name": "a", "persistentVolumeClaim": {"claimName": "data", "readOnly": true}},
                {"name": "b", "persistentVolumeClaim": {"claimName": "data", "readOnly": second}},
            ]}}));
            let volumes = of_pod(&twice, &pod().1, &references(&json!({})));
            assert_eq!([volumes[0].is_read_only, volumes[1].is_read_only], [second; 2]);
        }
    }

    #[test]
    fn a_volume_is_left_out_until_a_container_uses_it() {
        let ((mut pod, identity), references) = (pod(), references(&json!({})));
        pod.spec.as_mut().unwrap().containers.clear();
        assert_eq!(of_pod(&pod, &identity, &references), []);
        pod.spec.as_mut().unwrap().ephemeral_containers = vec![decoded(&json!({"volumeDevices": [{"name": "data"}]}))];
        assert_eq!(of_pod(&pod, &identity, &references).len(), 1);
    }

    #[test]
    fn the_attachment_of_another_volume_serves_if_it_has_the_same_handle() {
        for (identity, expected) in [("v1disksn", true), ("v2disksn", false)] {
            let attachment = decoded(&json!({
                "metadata": {"name": format!("csi-{}", hex::encode(Sha256::digest(identity)))},
                "spec": {"attacher": "disks", "nodeName": "n", "source": {"persistentVolumeName": "other"}},
            }));
            assert_eq!(
                attaches(&attachment, &references(&json!({})).volumes["pvc-1"]),
                expected
            );
        }
    }
}
