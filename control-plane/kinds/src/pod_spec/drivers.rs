//! Validates volumes of storage systems in a pod, with the rules for persistent volumes.

use trireme_proto::api::core::v1::{
    AzureFilePersistentVolumeSource, CephFsPersistentVolumeSource, CinderPersistentVolumeSource,
    FlexPersistentVolumeSource, GlusterfsPersistentVolumeSource, IscsiPersistentVolumeSource, LocalObjectReference,
    ObjectReference, PersistentVolumeSource, RbdPersistentVolumeSource, ScaleIoPersistentVolumeSource, SecretReference,
    StorageOsPersistentVolumeSource, VolumeSource,
};

/// Placeholder for the namespace of the pod's secrets.
const OF_POD: &str = "pod";

/// Converts the source to that of a persistent volume, for validation. Returns `None` for sources that only pods have.
pub(super) fn as_persistent(source: &VolumeSource) -> PersistentVolumeSource {
    PersistentVolumeSource {
        host_path: source.host_path.clone(),
        gce_persistent_disk: source.gce_persistent_disk.clone(),
        aws_elastic_block_store: source.aws_elastic_block_store.clone(),
        nfs: source.nfs.clone().map(|nfs| *nfs),
        fc: source.fc.clone(),
        flocker: source.flocker.clone(),
        vsphere_volume: source.vsphere_volume.clone(),
        quobyte: source.quobyte.clone(),
        azure_disk: source.azure_disk.clone(),
        photon_persistent_disk: source.photon_persistent_disk.clone(),
        portworx_volume: source.portworx_volume.clone(),
        glusterfs: source
            .glusterfs
            .clone()
            .map(|gluster| GlusterfsPersistentVolumeSource {
                endpoints: gluster.endpoints,
                path: gluster.path,
                ..Default::default()
            })
            .map(Box::new),
        rbd: source
            .rbd
            .clone()
            .map(|rbd| RbdPersistentVolumeSource {
                monitors: rbd.monitors,
                image: rbd.image,
                ..Default::default()
            })
            .map(Box::new),
        cephfs: source
            .cephfs
            .clone()
            .map(|ceph| CephFsPersistentVolumeSource {
                monitors: ceph.monitors,
                ..Default::default()
            })
            .map(Box::new),
        cinder: source
            .cinder
            .clone()
            .map(|cinder| CinderPersistentVolumeSource {
                volume_id: cinder.volume_id,
                secret_ref: cinder.secret_ref.map(secret),
                ..Default::default()
            })
            .map(Box::new),
        iscsi: source
            .iscsi
            .clone()
            .map(|iscsi| IscsiPersistentVolumeSource {
                target_portal: iscsi.target_portal,
                iqn: iscsi.iqn,
                lun: iscsi.lun,
                chap_auth_discovery: iscsi.chap_auth_discovery,
                chap_auth_session: iscsi.chap_auth_session,
                secret_ref: iscsi.secret_ref.map(secret),
                initiator_name: iscsi.initiator_name,
                ..Default::default()
            })
            .map(Box::new),
        flex_volume: source
            .flex_volume
            .clone()
            .map(|flex| FlexPersistentVolumeSource {
                driver: flex.driver,
                options: flex.options,
                ..Default::default()
            })
            .map(Box::new),
        azure_file: source
            .azure_file
            .clone()
            .map(|share| AzureFilePersistentVolumeSource {
                secret_name: share.secret_name,
                share_name: share.share_name,
                ..Default::default()
            })
            .map(Box::new),
        scale_io: source
            .scale_io
            .clone()
            .map(|scale_io| ScaleIoPersistentVolumeSource {
                gateway: scale_io.gateway,
                system: scale_io.system,
                volume_name: scale_io.volume_name,
                ..Default::default()
            })
            .map(Box::new),
        storageos: source
            .storageos
            .clone()
            .map(|storageos| StorageOsPersistentVolumeSource {
                volume_name: storageos.volume_name,
                volume_namespace: storageos.volume_namespace,
                secret_ref: storageos.secret_ref.map(|secret| ObjectReference {
                    name: secret.name,
                    namespace: OF_POD.into(),
                    ..Default::default()
                }),
                ..Default::default()
            })
            .map(Box::new),
        local: None,
        csi: None,
    }
}

fn secret(reference: LocalObjectReference) -> SecretReference {
    SecretReference {
        name: reference.name,
        namespace: OF_POD.into(),
    }
}
