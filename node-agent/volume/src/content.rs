//! Computes the files of a volume from the objects that it names.

use super::tokens::{PodTokens, wanted};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use trireme_node_base::paths::join_relative;
use trireme_node_base::pod_spec::{PodIdentity, all_containers, spec_of};
use trireme_node_base::{huge_pages, limits};
use trireme_pod::References;
use trireme_pod::env::{Budget, ConfigProblem, Context, field_value, resource_value};
use trireme_pod::volumes::Place;
use trireme_pod::volumes::nfs::NfsMount;
use trireme_proto::api::core::v1::{
    ClusterTrustBundleProjection, DownwardApiVolumeFile, HostPathVolumeSource, KeyToPath, PodSpec, Volume,
};
use trireme_proto::api::meta::v1::ObjectMeta;
use trireme_proto::trust_bundles;

const FILE_MODE_DEFAULT: i32 = 0o644;
const FILE_MODE_MASK: i32 = 0o777;
/// Mode of a token that belongs to a user or a group of the pod.
const OWNED_TOKEN_MODE: u32 = 0o600;
/// Space that even an empty file takes, in bytes.
const FILE_MIN_BYTES: usize = 4096;

/// Content of a volume.
#[derive(Debug, PartialEq)]
pub(crate) enum Content {
    /// An empty directory for the pod.
    Empty,
    /// Exactly these files.
    Files(BTreeMap<PathBuf, File>),
    /// A path on the host.
    Host(HostPathVolumeSource),
    /// The volume of a claim, or of a storage driver.
    Persistent(Place),
    /// The files of an image, which the runtime mounts.
    Image,
}

/// One file of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct File {
    pub(super) content: Vec<u8>,
    pub(super) mode: u32,
    /// User that owns it, instead of the agent's.
    pub(super) owner: Option<u32>,
}

/// Files of one volume, and the budget of all volumes of its pod.
pub(crate) struct Files<'a> {
    by_path: BTreeMap<PathBuf, File>,
    budget: &'a mut Budget,
    /// Budget for the contents, which the agent holds in its own memory until they are written.
    contents: Budget,
}

impl<'a> Files<'a> {
    fn new(budget: &'a mut Budget) -> Self {
        Self {
            by_path: BTreeMap::new(),
            budget,
            contents: Budget::new("the contents of its files", limits::VOLUME_CONTENTS_MAX_BYTES),
        }
    }
}

/// Keys and values of a ConfigMap or Secret. They are not copied, because a pod can name one object thousands of times.
#[derive(Default)]
struct Data<'a> {
    texts: Option<&'a BTreeMap<String, String>>,
    binaries: Option<&'a BTreeMap<String, Bytes>>,
}

impl Data<'_> {
    fn keys(&self) -> Vec<&String> {
        let texts = self.texts.into_iter().flat_map(BTreeMap::keys);
        let binaries = self.binaries.into_iter().flat_map(BTreeMap::keys);
        texts.chain(binaries).collect()
    }

    fn value(&self, key: &str) -> Option<Vec<u8>> {
        if let Some(binary) = self.binaries.and_then(|all| all.get(key)) {
            return Some(binary.to_vec());
        }
        Some(self.texts?.get(key)?.as_bytes().to_vec())
    }
}

/// Returns the content of `volume`.
pub(super) fn of(
    context: &Context<'_>,
    tokens: &PodTokens,
    volume: &Volume,
    budget: &mut Budget,
) -> Result<Content, ConfigProblem> {
    let Some(source) = &volume.volume_source else {
        return Ok(Content::Empty);
    };
    if let Some(empty) = &source.empty_dir {
        if empty.medium.starts_with(huge_pages::MEDIUM) {
            huge_pages::of_volume(spec_of(context.pod), &empty.medium).map_err(ConfigProblem)?;
        }
        return Ok(Content::Empty);
    }
    if let Some(host) = &source.host_path {
        let path = context.node.layout.on_host(Path::new(&host.path));
        return Ok(Content::Host(HostPathVolumeSource {
            path: path.display().to_string(),
            r#type: host.r#type.clone(),
        }));
    }
    if source.image.is_some() {
        return Ok(Content::Image);
    }
    let unnamed = ObjectMeta::default();
    let pod = context.pod.metadata.as_ref().unwrap_or(&unnamed);
    if source.csi.is_some() {
        let place = context.node.layout.kubelet().published(&pod.uid, &volume.name, false);
        let place = place.map_err(|error| ConfigProblem(error.to_string()))?;
        return Ok(Content::Persistent(Place::Driver(place)));
    }
    let identity = PodIdentity {
        namespace: pod.namespace.clone(),
        name: pod.name.clone(),
        uid: pod.uid.clone(),
    };
    if let Some(claim) = trireme_pod::volumes::usable_claim(context.references, &identity, volume)? {
        let place = trireme_pod::volumes::place_of(context.references, &context.node.layout, &identity, &claim);
        return place.map(Content::Persistent);
    }
    if let Some(mount) = NfsMount::of(context.references, &context.node.layout, &identity, volume) {
        return Ok(Content::Persistent(Place::Nfs(mount)));
    }
    let mut files = Files::new(budget);
    if let Some(map) = &source.config_map {
        let name = map
            .local_object_reference
            .as_ref()
            .map_or("", |name| name.name.as_str());
        let data = config_map(context, name, map.optional.unwrap_or(false))?;
        add_keys(
            &mut files,
            &data,
            &map.items,
            map.default_mode,
            map.optional.unwrap_or(false),
        )?;
    } else if let Some(secret) = &source.secret {
        let data = secret_data(context, &secret.secret_name, secret.optional.unwrap_or(false))?;
        add_keys(
            &mut files,
            &data,
            &secret.items,
            secret.default_mode,
            secret.optional.unwrap_or(false),
        )?;
    } else if let Some(downward) = &source.downward_api {
        add_fields(context, &mut files, &downward.items, downward.default_mode)?;
    } else if let Some(projected) = &source.projected {
        for part in &projected.sources {
            add_projection(context, tokens, &mut files, part, projected.default_mode)?;
        }
    } else {
        return Err(ConfigProblem("volumes of this type are not supported".to_owned()));
    }
    Ok(Content::Files(files.by_path))
}

fn add_projection(
    context: &Context<'_>,
    tokens: &PodTokens,
    files: &mut Files<'_>,
    part: &trireme_proto::api::core::v1::VolumeProjection,
    mode: Option<i32>,
) -> Result<(), ConfigProblem> {
    if let Some(map) = &part.config_map {
        let name = map
            .local_object_reference
            .as_ref()
            .map_or("", |name| name.name.as_str());
        let optional = map.optional.unwrap_or(false);
        add_keys(files, &config_map(context, name, optional)?, &map.items, mode, optional)
    } else if let Some(secret) = &part.secret {
        let name = secret
            .local_object_reference
            .as_ref()
            .map_or("", |name| name.name.as_str());
        let optional = secret.optional.unwrap_or(false);
        add_keys(
            files,
            &secret_data(context, name, optional)?,
            &secret.items,
            mode,
            optional,
        )
    } else if let Some(downward) = &part.downward_api {
        add_fields(context, files, &downward.items, mode)
    } else if let Some(token) = &part.service_account_token {
        let content = tokens.get(&wanted(token));
        let content = content.ok_or_else(|| ConfigProblem("the service account's token is missing".to_owned()))?;
        add(files, &token.path, content.clone().into_bytes(), mode)?;
        let file = files.by_path.get_mut(&plain(&token.path)?);
        if let Some(file) = file.filter(|_| context.node.mounts_volumes()) {
            keep_to_pod(file, spec_of(context.pod));
        }
        Ok(())
    } else if let Some(source) = &part.cluster_trust_bundle {
        add(files, &source.path, authorities(context.references, source)?, mode)
    } else {
        Err(ConfigProblem(
            "a projected source of this type is not supported".to_owned(),
        ))
    }
}

/// Keeps a token from other users if the pod names its user or its group, as Kubernetes does.
fn keep_to_pod(token: &mut File, spec: &PodSpec) {
    token.owner = only_user(spec);
    let group = spec.security_context.as_ref().and_then(|security| security.fs_group);
    if token.owner.is_some() || group.is_some() {
        token.mode = OWNED_TOKEN_MODE;
    }
}

/// Returns the user of all containers, if the pod names the same one for each.
fn only_user(spec: &PodSpec) -> Option<u32> {
    let of_pod = spec.security_context.as_ref().and_then(|security| security.run_as_user);
    let containers = all_containers(spec);
    let mut users = containers.map(|container| {
        container
            .security_context
            .as_ref()
            .and_then(|own| own.run_as_user)
            .or(of_pod)
    });
    let first = users.next()??;
    u32::try_from(first)
        .ok()
        .filter(|_| users.all(|user| user == Some(first)))
}

/// Returns the certificates that a source selects. Without any, an optional file is empty.
fn authorities(references: &References, source: &ClusterTrustBundleProjection) -> Result<Vec<u8>, ConfigProblem> {
    let known = references.trust_bundles.values();
    let selected: Vec<_> = known.filter(|bundle| trust_bundles::selects(source, bundle)).collect();
    if selected.is_empty() && !source.optional.unwrap_or(false) {
        return Err(ConfigProblem(match (&source.name, &source.signer_name) {
            (Some(name), _) => format!("clustertrustbundle {name:?} not found"),
            (None, signer) => format!(
                "no clustertrustbundle of the signer {:?} matches the labelSelector",
                signer.as_deref().unwrap_or_default()
            ),
        }));
    }
    Ok(trust_bundles::certificates(selected).into_bytes())
}

fn config_map<'a>(context: &Context<'a>, name: &str, optional: bool) -> Result<Data<'a>, ConfigProblem> {
    match context.references.config_map(context.namespace(), name)? {
        Some(map) => Ok(Data {
            texts: Some(&map.data),
            binaries: Some(&map.binary_data),
        }),
        None if optional => Ok(Data::default()),
        None => Err(ConfigProblem(format!("configmap {name:?} not found"))),
    }
}

fn secret_data<'a>(context: &Context<'a>, name: &str, optional: bool) -> Result<Data<'a>, ConfigProblem> {
    match context.references.secret(context.namespace(), name)? {
        Some(secret) => Ok(Data {
            texts: None,
            binaries: Some(&secret.data),
        }),
        None if optional => Ok(Data::default()),
        None => Err(ConfigProblem(format!("secret {name:?} not found"))),
    }
}

fn add_keys(
    files: &mut Files<'_>,
    data: &Data<'_>,
    items: &[KeyToPath],
    default_mode: Option<i32>,
    optional: bool,
) -> Result<(), ConfigProblem> {
    if items.is_empty() {
        for key in data.keys() {
            add(files, key, data.value(key).unwrap_or_default(), default_mode)?;
        }
        return Ok(());
    }
    for item in items {
        match data.value(&item.key) {
            Some(value) => add(files, &item.path, value, item.mode.or(default_mode))?,
            None if optional => {}
            None => return Err(ConfigProblem(format!("key {:?} does not exist", item.key))),
        }
    }
    Ok(())
}

fn add_fields(
    context: &Context<'_>,
    files: &mut Files<'_>,
    items: &[DownwardApiVolumeFile],
    default_mode: Option<i32>,
) -> Result<(), ConfigProblem> {
    for item in items {
        let value = match (&item.field_ref, &item.resource_field_ref) {
            (Some(field), _) => field_value(context, &field.field_path)?,
            (None, Some(resource)) => resource_value(context, None, resource)?,
            (None, None) => return Err(ConfigProblem(format!("file {:?} names no field", item.path))),
        };
        add(files, &item.path, value.into_bytes(), item.mode.or(default_mode))?;
    }
    Ok(())
}

/// Returns a path within a volume without `./`, which the API accepts.
fn plain(path: &str) -> Result<PathBuf, ConfigProblem> {
    let plain = join_relative(Path::new(""), Path::new(path)).map_err(|error| ConfigProblem(error.to_string()))?;
    if plain.as_os_str().is_empty() {
        return Err(ConfigProblem(format!("{path:?} is not the name of a file")));
    }
    if plain.components().count() > limits::VOLUME_PATH_DEPTH_MAX {
        return Err(ConfigProblem(format!(
            "a path has more than {} parts; use fewer directories",
            limits::VOLUME_PATH_DEPTH_MAX
        )));
    }
    Ok(plain)
}

/// Returns the space that a file can take, in bytes. Each directory on the way can be a new one.
pub(super) fn space_of(path: &Path, content: &[u8]) -> usize {
    content.len().max(FILE_MIN_BYTES) + path.components().skip(1).count() * FILE_MIN_BYTES
}

fn add(files: &mut Files<'_>, path: &str, content: Vec<u8>, mode: Option<i32>) -> Result<(), ConfigProblem> {
    let path = plain(path)?;
    files.contents.spend(content.len())?;
    files.budget.spend(space_of(&path, &content))?;
    let mode = mode.unwrap_or(FILE_MODE_DEFAULT) & FILE_MODE_MASK;
    let mode = u32::try_from(mode).map_err(|_| ConfigProblem(format!("{mode} is not a file mode")))?;
    files.by_path.insert(
        path,
        File {
            content,
            mode,
            owner: None,
        },
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::api::certificates::v1beta1::{ClusterTrustBundle, ClusterTrustBundleSpec};
    use trireme_proto::api::meta::v1::ObjectMeta;

    #[test]
    fn a_missing_trust_bundle_is_an_error_unless_it_is_optional() {
        let bundle = ClusterTrustBundle {
            metadata: Some(ObjectMeta {
                name: "known".to_owned(),
                ..ObjectMeta::default()
            }),
            spec: Some(ClusterTrustBundleSpec {
                trust_bundle: "-----BEGIN CERTIFICATE-----\nYQ==\n-----END CERTIFICATE-----\n".to_owned(),
                ..ClusterTrustBundleSpec::default()
            }),
        };
        let references = References {
            trust_bundles: BTreeMap::from([("known".to_owned(), bundle.clone())]),
            ..References::default()
        };
        let read = |name: &str, optional: bool| {
            let source = ClusterTrustBundleProjection {
                name: Some(name.to_owned()),
                optional: Some(optional),
                ..ClusterTrustBundleProjection::default()
            };
            authorities(&references, &source)
        };
        assert_eq!(
            read("known", false).unwrap(),
            bundle.spec.unwrap().trust_bundle.into_bytes()
        );
        assert_eq!(read("gone", true).unwrap(), b"");
        let error = read("gone", false).unwrap_err();
        assert_eq!(error.to_string(), "clustertrustbundle \"gone\" not found");
    }

    #[test]
    fn data_has_texts_and_binaries() {
        let texts = BTreeMap::from([("a".to_owned(), "1".to_owned())]);
        let binaries = BTreeMap::from([("b".to_owned(), Bytes::from_static(b"2"))]);
        let data = Data {
            texts: Some(&texts),
            binaries: Some(&binaries),
        };
        assert_eq!(data.keys(), ["a", "b"]);
        let values = ["a", "b", "c"].map(|key| data.value(key));
        assert_eq!(values, [Some(b"1".to_vec()), Some(b"2".to_vec()), None]);
    }

    #[test]
    fn a_token_belongs_to_the_user_of_all_containers() {
        let mut spec = PodSpec::default();
        spec.containers.resize_with(2, Default::default);
        assert_eq!(only_user(&spec), None);
        spec.security_context.get_or_insert_default().run_as_user = Some(7);
        assert_eq!(only_user(&spec), Some(7));
        spec.containers[1].security_context.get_or_insert_default().run_as_user = Some(8);
        assert_eq!(only_user(&spec), None);
    }

    #[test]
    fn a_token_is_kept_from_other_users_if_the_pod_names_its_own() {
        for (user, group, mode) in [(None, None, 0o644), (Some(7), None, 0o600), (None, Some(7), 0o600)] {
            let mut spec = PodSpec::default();
            spec.containers.push(Default::default());
            let security = spec.security_context.get_or_insert_default();
            (security.run_as_user, security.fs_group) = (user, group);
            let mut token = File {
                content: Vec::new(),
                mode: 0o644,
                owner: None,
            };
            keep_to_pod(&mut token, &spec);
            assert_eq!(token.mode, mode, "{user:?} {group:?}");
        }
    }

    #[test]
    fn paths_are_made_plain_and_files_are_bounded() {
        let mut budget = Budget::new("the files", limits::VOLUME_FILES_MAX_BYTES);
        let mut files = Files::new(&mut budget);
        for path in ["./a", "b/./c/"] {
            add(&mut files, path, Vec::new(), None).unwrap();
        }
        let paths: Vec<String> = files.by_path.keys().map(|path| path.display().to_string()).collect();
        assert_eq!(paths, ["a", "b/c"]);
        assert!(plain(".").is_err() && plain("a/../b").is_err());
        let deepest = "a/".repeat(limits::VOLUME_PATH_DEPTH_MAX);
        assert!(plain(&deepest).is_ok() && plain(&(deepest + "a")).is_err());
        // Two files and one directory are counted.
        for _ in 3..limits::VOLUME_FILES_MAX_BYTES / FILE_MIN_BYTES {
            add(&mut files, "a", Vec::new(), None).unwrap();
        }
        let refused = add(&mut files, "a", Vec::new(), None).unwrap_err();
        assert_eq!(refused.to_string(), "the files are larger than 256 MiB together");
    }

    #[test]
    fn a_volume_cannot_repeat_a_large_value_without_end() {
        let mut budget = Budget::new("the files", limits::VOLUME_FILES_MAX_BYTES);
        let mut files = Files::new(&mut budget);
        add(&mut files, "a", vec![0; limits::VOLUME_CONTENTS_MAX_BYTES], None).unwrap();
        let refused = add(&mut files, "b", vec![0], None).unwrap_err();
        assert!(refused.to_string().contains("larger than 16 MiB"), "{refused}");
    }
}
