//! Gives pods their service account, its pull secrets, and a volume with its token.
//!
//! Programs in pods find the API server's address in their environment, and their token, the certificate of the cluster's
//! authority and their namespace in [`MOUNT_PATH`].

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};
use trireme_apimachinery::limits::POD_TOKEN_SECONDS;
use trireme_kinds::{
    facts::{pods::MIRROR, static_pods},
    object::Object,
};
use trireme_proto::api::core::v1::{
    ConfigMapProjection, Container, DownwardApiProjection, DownwardApiVolumeFile, KeyToPath, LocalObjectReference,
    ObjectFieldSelector, Pod, PodSpec, ProjectedVolumeSource, ServiceAccount, ServiceAccountTokenProjection, Volume,
    VolumeMount, VolumeProjection, VolumeSource,
};

use super::{AdmissionError, AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation, mountable_secrets};

/// Service account of pods that name none.
pub const DEFAULT_SERVICE_ACCOUNT: &str = "default";

/// Directory in containers where client libraries look for the token.
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// ConfigMap with the certificate of the cluster's authority, in every namespace.
pub const ROOT_CERTIFICATE: &str = "kube-root-ca.crt";

/// Prefix of the volume's name.
const VOLUME_PREFIX: &str = "kube-api-access-";
/// Letters and digits of the random end of the volume's name, as in other generated names.
const SUFFIX_ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
const SUFFIX_CHARS: usize = 5;
const FILE_MODE: i32 = 0o644;

/// Settings that a service account gives to its pods.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodAccount {
    /// False if its pods get no token unless they ask for it.
    pub automount: Option<bool>,
    /// Secrets for image registries.
    pub image_pull_secrets: Vec<String>,
    /// Secrets that its pods may use; `None` for all.
    pub mountable_secrets: Option<BTreeSet<String>>,
}

impl PodAccount {
    /// Reads an account.
    pub fn of(account: &ServiceAccount) -> Self {
        let secrets = account.image_pull_secrets.iter();
        Self {
            automount: account.automount_service_account_token,
            image_pull_secrets: secrets.map(|secret| secret.name.clone()).collect(),
            mountable_secrets: mountable_secrets::of_account(account),
        }
    }
}

/// Sets and checks the service account.
#[derive(Debug, Clone, Copy)]
pub struct ServiceAccountOfPod;

impl AdmissionPlugin for ServiceAccountOfPod {
    fn name(&self) -> &'static str {
        "ServiceAccount"
    }

    fn mutate(&self, request: &AdmissionRequest, object: &mut dyn Object, lookup: &dyn AdmissionLookup) {
        let Some(pod) = object
            .downcast_mut::<Pod>()
            .filter(|_| request.operation == Operation::Create)
        else {
            return;
        };
        let meta = pod.metadata.get_or_insert_default();
        // A mirror pod must not refer to other objects.
        if meta.annotations.contains_key(MIRROR) {
            return;
        }
        let volume = volume_name(&meta.uid);
        let spec = pod.spec.get_or_insert_default();
        if spec.service_account_name.is_empty() {
            spec.service_account_name = DEFAULT_SERVICE_ACCOUNT.into();
            spec.service_account = DEFAULT_SERVICE_ACCOUNT.into();
        }
        // A controller creates the default account of every namespace. Before that, it has the defaults.
        let account = lookup.service_account(&request.key.namespace, &spec.service_account_name);
        let account = account.unwrap_or_default();
        if spec.image_pull_secrets.is_empty() {
            let secrets = account.image_pull_secrets.iter();
            let secrets = secrets.map(|name| LocalObjectReference { name: name.clone() });
            spec.image_pull_secrets = secrets.collect();
        }
        if spec.automount_service_account_token.or(account.automount) != Some(false) {
            mount_token(spec, &volume);
        }
    }

    fn validate(
        &self,
        request: &AdmissionRequest,
        object: &dyn Object,
        lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        let Some(spec) = spec_of(object).filter(|_| request.operation == Operation::Create) else {
            return Ok(());
        };
        if object.metadata().annotations.contains_key(MIRROR)
            && let Some(reference) = static_pods::reference(spec)
        {
            let why = format_args!("a mirror pod may not refer to other objects: {reference}");
            return Err(AdmissionError::forbidden(request, why));
        }
        let account = account_of(request, spec, lookup)?;
        mountable_secrets::check(&account, &spec.service_account_name, spec)
            .map_err(|why| AdmissionError::forbidden(request, why))
    }

    fn validate_change(
        &self,
        request: &AdmissionRequest,
        object: &dyn Object,
        old: &dyn Object,
        lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        let (Some(spec), Some(old)) = (spec_of(object), spec_of(old)) else {
            return Ok(());
        };
        if spec.ephemeral_containers == old.ephemeral_containers {
            return Ok(());
        }
        let account = account_of(request, spec, lookup)?;
        mountable_secrets::check_ephemeral(&account, &spec.service_account_name, &spec.ephemeral_containers)
            .map_err(|why| AdmissionError::forbidden(request, why))
    }
}

fn spec_of(object: &dyn Object) -> Option<&PodSpec> {
    object.downcast_ref::<Pod>()?.spec.as_ref()
}

/// Returns the account of a pod.
fn account_of(
    request: &AdmissionRequest,
    spec: &PodSpec,
    lookup: &dyn AdmissionLookup,
) -> Result<PodAccount, AdmissionError> {
    let (namespace, name) = (&request.key.namespace, spec.service_account_name.as_str());
    match lookup.service_account(namespace, name) {
        Some(account) => Ok(account),
        // A pod need not wait for the default account.
        None if matches!(name, "" | DEFAULT_SERVICE_ACCOUNT) => Ok(PodAccount::default()),
        None => {
            let why =
                format_args!("error looking up service account {namespace}/{name}: serviceaccount {name:?} not found");
            Err(AdmissionError::forbidden(request, why))
        }
    }
}

/// Adds the volume, and its mount to all containers that have nothing at the same path.
fn mount_token(spec: &mut PodSpec, new_name: &str) {
    // A container that a webhook adds shares the volume of the others.
    let present = spec
        .volumes
        .iter()
        .find(|volume| volume.name.starts_with(VOLUME_PREFIX));
    let volume = present.map_or(new_name, |volume| volume.name.as_str());
    let mut is_needed = false;
    for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
        is_needed |= add_mount(container, volume);
    }
    if is_needed && present.is_none() {
        spec.volumes.push(token_volume(new_name));
    }
}

fn add_mount(container: &mut Container, volume: &str) -> bool {
    let is_taken = container
        .volume_mounts
        .iter()
        .any(|mount| mount.mount_path == MOUNT_PATH);
    if !is_taken {
        container.volume_mounts.push(VolumeMount {
            name: volume.to_owned(),
            read_only: true,
            mount_path: MOUNT_PATH.to_owned(),
            ..VolumeMount::default()
        });
    }
    !is_taken
}

/// Returns a name that is random like the pod's uid. Plugins have no random source.
fn volume_name(uid: &str) -> String {
    let digest = Sha256::digest(uid.as_bytes());
    let letters = digest.iter().take(SUFFIX_CHARS);
    let letters = letters.map(|byte| char::from(SUFFIX_ALPHABET[usize::from(*byte) % SUFFIX_ALPHABET.len()]));
    VOLUME_PREFIX.chars().chain(letters).collect()
}

fn token_volume(name: &str) -> Volume {
    let token = ServiceAccountTokenProjection {
        path: "token".to_owned(),
        expiration_seconds: Some(POD_TOKEN_SECONDS),
        ..ServiceAccountTokenProjection::default()
    };
    let certificate = ConfigMapProjection {
        local_object_reference: Some(LocalObjectReference {
            name: ROOT_CERTIFICATE.to_owned(),
        }),
        items: vec![KeyToPath {
            key: "ca.crt".to_owned(),
            path: "ca.crt".to_owned(),
            ..KeyToPath::default()
        }],
        ..ConfigMapProjection::default()
    };
    let namespace = DownwardApiProjection {
        items: vec![DownwardApiVolumeFile {
            path: "namespace".to_owned(),
            field_ref: Some(ObjectFieldSelector {
                api_version: "v1".to_owned(),
                field_path: "metadata.namespace".to_owned(),
            }),
            ..DownwardApiVolumeFile::default()
        }],
    };
    let sources = vec![
        VolumeProjection {
            service_account_token: Some(token),
            ..VolumeProjection::default()
        },
        VolumeProjection {
            config_map: Some(certificate),
            ..VolumeProjection::default()
        },
        VolumeProjection {
            downward_api: Some(namespace),
            ..VolumeProjection::default()
        },
    ];
    Volume {
        name: name.to_owned(),
        volume_source: Some(VolumeSource {
            projected: Some(ProjectedVolumeSource {
                sources,
                default_mode: Some(FILE_MODE),
            }),
            ..VolumeSource::default()
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_apimachinery::field_error::FieldErrors;
    use trireme_kinds::{
        kind::Kind,
        testing::{labels, mk_pod},
    };
    use trireme_proto::api::{core::v1::LimitRange, node::v1::RuntimeClass};

    use super::*;
    use crate::{NamespacePhase, PriorityClasses};

    /// A namespace with the account `robot`.
    struct Accounts(PodAccount);

    impl AdmissionLookup for Accounts {
        fn namespace(&self, _name: &str) -> Option<NamespacePhase> {
            Some(NamespacePhase::Active)
        }
        fn limit_ranges(&self, _namespace: &str) -> Vec<Arc<LimitRange>> {
            Vec::new()
        }
        fn priority_classes(&self) -> Arc<PriorityClasses> {
            Arc::default()
        }
        fn default_storage_class(&self) -> Option<String> {
            None
        }
        fn can_expand(&self, _storage_class: &str) -> bool {
            false
        }
        fn service_account(&self, _namespace: &str, name: &str) -> Option<PodAccount> {
            (name == "robot").then(|| self.0.clone())
        }
        fn runtime_class(&self, _name: &str) -> Option<Arc<RuntimeClass>> {
            None
        }
    }

    fn admitted(mut pod: Pod, account: &PodAccount) -> Pod {
        let request = AdmissionRequest {
            operation: Operation::Create,
            info: const { &Pod::INFO },
            key: (&pod as &dyn Object).key(),
        };
        let accounts = Accounts(account.clone());
        // Plugins are idempotent.
        ServiceAccountOfPod.mutate(&request, &mut pod, &accounts);
        ServiceAccountOfPod.mutate(&request, &mut pod, &accounts);
        let mut errors = FieldErrors::default();
        Kind::validate(&pod, &mut errors);
        assert!(errors.is_empty(), "{:?}", errors.into_errors());
        pod
    }

    fn spec(pod: &Pod) -> &PodSpec {
        pod.spec.as_ref().expect("a spec")
    }

    #[test]
    fn a_pod_gets_a_volume_with_its_token() {
        let pod = admitted(mk_pod("shop", "web"), &PodAccount::default());
        let volume = &spec(&pod).volumes[0];
        assert!(volume.name.starts_with(VOLUME_PREFIX) && volume.name.len() == VOLUME_PREFIX.len() + SUFFIX_CHARS);
        assert_eq!(spec(&pod).volumes.len(), 1);
        let mounts = &spec(&pod).containers[0].volume_mounts;
        assert_eq!((mounts.len(), &mounts[0].name), (1, &volume.name));
        assert_eq!(mounts[0].mount_path, MOUNT_PATH);
    }

    #[test]
    fn an_added_container_shares_the_volume() {
        let mut pod = admitted(mk_pod("shop", "web"), &PodAccount::default());
        let sidecar = Container {
            name: "sidecar".into(),
            volume_mounts: Vec::new(),
            ..spec(&pod).containers[0].clone()
        };
        pod.spec.get_or_insert_default().containers.push(sidecar);
        let pod = admitted(pod, &PodAccount::default());
        assert_eq!(spec(&pod).volumes.len(), 1);
        assert_eq!(
            spec(&pod).containers[1].volume_mounts[0].name,
            spec(&pod).volumes[0].name
        );
    }

    /// Conformance: ServiceAccounts should allow opting out of API token automount.
    #[test]
    fn pod_and_account_can_refuse_the_token() {
        for (of_pod, of_account, is_mounted) in [
            (None, None, true),
            (None, Some(false), false),
            (None, Some(true), true),
            (Some(true), Some(false), true),
            (Some(false), Some(true), false),
        ] {
            let mut pod = mk_pod("shop", "web");
            let wanted = pod.spec.get_or_insert_default();
            wanted.service_account_name = "robot".into();
            wanted.automount_service_account_token = of_pod;
            let account = PodAccount {
                automount: of_account,
                image_pull_secrets: vec!["registry".into()],
                ..PodAccount::default()
            };
            let pod = admitted(pod, &account);
            assert_eq!(!spec(&pod).volumes.is_empty(), is_mounted, "{of_pod:?} {of_account:?}");
            assert_eq!(spec(&pod).image_pull_secrets[0].name, "registry");
        }
    }

    #[test]
    fn own_mounts_and_mirror_pods_stay_as_they_are() {
        let mut pod = mk_pod("shop", "web");
        pod.spec.get_or_insert_default().volumes = vec![Volume {
            name: "own".into(),
            volume_source: Some(VolumeSource {
                empty_dir: Some(trireme_proto::api::core::v1::EmptyDirVolumeSource::default()),
                ..VolumeSource::default()
            }),
        }];
        pod.spec.get_or_insert_default().containers[0].volume_mounts = vec![VolumeMount {
            name: "own".into(),
            mount_path: MOUNT_PATH.into(),
            ..VolumeMount::default()
        }];
        assert_eq!(spec(&admitted(pod, &PodAccount::default())).volumes.len(), 1);
        let mut mirror = mk_pod("shop", "web");
        mirror.metadata.get_or_insert_default().annotations = labels(&[(MIRROR, "hash")]);
        mirror.spec.get_or_insert_default().node_name = "n1".into();
        assert!(
            spec(&admitted(mirror.clone(), &PodAccount::default()))
                .volumes
                .is_empty()
        );

        let validate = |mirror: &Pod| {
            let request = AdmissionRequest {
                operation: Operation::Create,
                info: const { &Pod::INFO },
                key: (mirror as &dyn Object).key(),
            };
            ServiceAccountOfPod.validate(&request, mirror, &Accounts(PodAccount::default()))
        };
        assert!(validate(&mirror).is_ok());
        mirror.spec.get_or_insert_default().service_account_name = "robot".into();
        assert!(validate(&mirror).is_err());
    }
}
