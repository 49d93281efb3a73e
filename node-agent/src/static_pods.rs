//! Static pods: pods that the node runs from manifests in a directory, with or without a cluster.
//!
//! In the cluster, each is shown by a mirror pod, as the kubelet does it. Deleting the mirror pod does not end the static pod. All of
//! this file except [`StaticPods::read`] is pure.

use prost::Message as _;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use trireme_node_base::limits;
use trireme_proto::api::core::v1::{Pod, Toleration};

/// Annotation of a mirror pod with the hash of its static pod.
pub(crate) const MIRROR: &str = "kubernetes.io/config.mirror";
const HASH: &str = "kubernetes.io/config.hash";
const SEEN: &str = "kubernetes.io/config.seen";
const SOURCE: &str = "kubernetes.io/config.source";
const NAMESPACE_DEFAULT: &str = "default";
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// Returns a pod of the cluster as the node sees it. Its author cannot pass it off as a static pod, which is never evicted.
pub(crate) fn of_cluster(pod: &Arc<Pod>) -> Arc<Pod> {
    let mut pod = Arc::clone(pod);
    if pod.metadata.iter().any(|meta| meta.annotations.contains_key(SOURCE)) {
        let meta = Arc::make_mut(&mut pod).metadata.get_or_insert_default();
        meta.annotations.insert(SOURCE.to_owned(), "api".to_owned());
    }
    pod
}

/// Reads a manifest: decodes it, sets defaults, and validates it. The error is for the operator.
pub(crate) type ReadManifest = fn(&str) -> Result<Pod, String>;

/// Source of static pods.
#[derive(Clone, Debug)]
pub struct StaticPods {
    /// Directory of the manifests, or a single one.
    pub path: PathBuf,
    /// Reads one of them.
    pub read: ReadManifest,
}

/// Static pods by uid.
pub(crate) type PodsByUid = BTreeMap<String, Pod>;

/// Manifests with their times and inodes.
pub(crate) type Versions = Vec<(PathBuf, Option<SystemTime>, u64)>;

/// Result of reading all manifests.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Manifests {
    pub(crate) pods: PodsByUid,
    /// Uid of each manifest's pod.
    pub(crate) uids: BTreeMap<PathBuf, String>,
    /// Manifests that cannot be used, with the reason.
    pub(crate) problems: BTreeMap<PathBuf, String>,
}

impl Manifests {
    /// Keeps pods as they were before: those of unchanged manifests, and those whose manifest is being edited and cannot be read.
    pub(crate) fn keep(&mut self, before: &Self) {
        for path in self.problems.keys() {
            if let Some(uid) = before.uids.get(path) {
                self.uids.insert(path.clone(), uid.clone());
            }
        }
        for uid in self.uids.values() {
            if let Some(pod) = before.pods.get(uid) {
                self.pods.insert(uid.clone(), pod.clone());
            }
        }
        self.refuse_namesakes(before);
    }

    /// Leaves one pod of each name: that of the manifest that had the name before, else that of the first.
    fn refuse_namesakes(&mut self, before: &Self) {
        let mut pods = std::mem::take(&mut self.pods);
        let files = std::mem::take(&mut self.uids).into_iter();
        let mut files: Vec<_> = files
            .filter_map(|(path, uid)| Some((path, pods.remove(&uid)?, uid)))
            .collect();
        files.sort_by_key(|(path, pod, _)| {
            let earlier = before.uids.get(path).and_then(|uid| before.pods.get(uid));
            earlier.map(name) != Some(name(pod))
        });
        for (path, pod, uid) in files {
            if self.pods.values().any(|other| name(other) == name(&pod)) {
                let problem = format!("another manifest has the pod {}; rename or remove one", name(&pod).1);
                self.problems.insert(path, problem);
            } else {
                self.pods.insert(uid.clone(), pod);
                self.uids.insert(path, uid);
            }
        }
    }
}

impl StaticPods {
    /// Reads all manifests. `seen` is the present time.
    ///
    /// # Errors
    /// Fails if the directory cannot be read. Its pods should go on then.
    pub(crate) fn read_all(&self, node: &str, seen: &str) -> std::io::Result<Manifests> {
        let mut found = Manifests::default();
        for path in manifests(&self.path)? {
            let text = std::fs::read_to_string(&path).map_err(|error| error.to_string());
            let is_small = |text: &String| text.len() <= limits::MANIFEST_MAX_BYTES;
            let text = text.and_then(|text| is_small(&text).then_some(text).ok_or("it is too large".to_owned()));
            match text.and_then(|text| (self.read)(&text)) {
                Ok(pod) => {
                    let (uid, pod) = as_static(pod, node, &path, seen);
                    found.pods.insert(uid.clone(), pod);
                    found.uids.insert(path, uid);
                }
                Err(problem) => drop(found.problems.insert(path, problem)),
            }
        }
        Ok(found)
    }
}

/// Returns the manifests with what changes when they do, so that they are read again only then.
pub(crate) fn versions(path: &Path) -> std::io::Result<Versions> {
    let files = manifests(path)?.into_iter();
    let versions = files.map(|file| {
        let metadata = std::fs::metadata(&file);
        let (modified, inode) = metadata.map_or((None, 0), |found| (found.modified().ok(), found.ino()));
        (file, modified, inode)
    });
    Ok(versions.collect())
}

/// Returns the manifests in a directory, in the order of their names.
fn manifests(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    if path.is_file() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    // A single manifest was removed. A missing directory can be on a disk that is not mounted.
    if has_extension(path) && !path.try_exists()? && std::path::absolute(path)?.parent().is_some_and(Path::is_dir) {
        return Ok(files);
    }
    for entry in std::fs::read_dir(path)? {
        let file = entry?.path();
        let is_hidden = file
            .file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        if !is_hidden && has_extension(&file) && file.is_file() {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}

fn has_extension(file: &Path) -> bool {
    let extension = file.extension().and_then(|extension| extension.to_str());
    extension.is_some_and(|extension| EXTENSIONS.contains(&extension))
}

/// Makes the pod of a manifest one of this node. Its uid follows from its content, so that a changed manifest is another pod.
fn as_static(mut pod: Pod, node: &str, path: &Path, seen: &str) -> (String, Pod) {
    let content = hex::encode(pod.encode_to_vec());
    let digest = trireme_node_base::digest::hash(&format!("{node}\n{}\n{content}", path.display()));
    let uid = hex::encode(&digest[..16]);
    let meta = pod.metadata.get_or_insert_default();
    meta.uid.clone_from(&uid);
    meta.name = format!("{}-{node}", meta.name);
    if meta.namespace.is_empty() {
        NAMESPACE_DEFAULT.clone_into(&mut meta.namespace);
    }
    for (key, value) in [(HASH, uid.as_str()), (SEEN, seen), (SOURCE, "file")] {
        meta.annotations.insert(key.to_owned(), value.to_owned());
    }
    let spec = pod.spec.get_or_insert_default();
    node.clone_into(&mut spec.node_name);
    // Taints do not end it.
    let toleration = Toleration {
        operator: "Exists".to_owned(),
        effect: "NoExecute".to_owned(),
        ..Toleration::default()
    };
    if !spec.tolerations.contains(&toleration) {
        spec.tolerations.push(toleration);
    }
    pod.status = None;
    (uid, pod)
}

/// Returns true for a mirror pod.
pub(crate) fn is_mirror(pod: &Pod) -> bool {
    annotation(pod, MIRROR).is_some()
}

fn annotation<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    let meta = pod.metadata.as_ref()?;
    meta.annotations.get(key).map(String::as_str)
}

fn name(pod: &Pod) -> (&str, &str) {
    let meta = pod.metadata.as_ref();
    meta.map_or(("", ""), |meta| (&meta.namespace, &meta.name))
}

/// A change of the mirror pods in the cluster.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum MirrorChange {
    /// Create a mirror pod.
    Create(Box<Pod>),
    /// Delete a mirror pod that shows nothing any more.
    Delete {
        namespace: String,
        name: String,
        uid: String,
    },
}

impl MirrorChange {
    /// Returns namespace and name of the mirror pod.
    pub(crate) fn name(&self) -> (String, String) {
        match self {
            Self::Create(pod) => {
                let (namespace, name) = name(pod);
                (namespace.to_owned(), name.to_owned())
            }
            Self::Delete { namespace, name, .. } => (namespace.clone(), name.clone()),
        }
    }
}

/// Compares the static pods with the mirror pods of this node. Returns the uid of each static pod's mirror pod, and what must change.
/// `is_live` tells if a static pod has not finished. A mirror pod's phase cannot go back for it.
pub(crate) fn compare(
    pods: &PodsByUid,
    mirrors: &[&Pod],
    is_live: impl Fn(&str) -> bool,
) -> (BTreeMap<String, String>, Vec<MirrorChange>) {
    let (mut shown, mut changes) = (BTreeMap::new(), Vec::new());
    for mirror in mirrors {
        let meta = mirror.metadata.clone().unwrap_or_default();
        let uid = annotation(mirror, MIRROR).unwrap_or_default();
        let is_of_pod = pods.get(uid).is_some_and(|pod| name(pod) == name(mirror));
        let phase = mirror.status.as_ref().map_or("", |status| &status.phase);
        let is_outlived = matches!(phase, "Succeeded" | "Failed") && is_live(uid);
        if is_of_pod && meta.deletion_timestamp.is_none() && !is_outlived {
            shown.insert(uid.to_owned(), meta.uid);
        } else {
            changes.push(MirrorChange::Delete {
                namespace: meta.namespace,
                name: meta.name,
                uid: meta.uid,
            });
        }
    }
    for (uid, pod) in pods {
        // The name is free when an outdated mirror pod is gone.
        if mirrors.iter().all(|mirror| name(mirror) != name(pod)) {
            let mut mirror = pod.clone();
            let meta = mirror.metadata.get_or_insert_default();
            meta.uid.clear();
            meta.annotations.insert(MIRROR.to_owned(), uid.clone());
            changes.push(MirrorChange::Create(Box::new(mirror)));
        }
    }
    (shown, changes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::api::meta::v1::{ObjectMeta, Time};

    /// Reads a manifest that consists of a name.
    fn read(text: &str) -> Result<Pod, String> {
        if text.contains(' ') {
            return Err(format!("{text:?} is not a name"));
        }
        Ok(Pod {
            metadata: Some(ObjectMeta {
                name: text.to_owned(),
                ..ObjectMeta::default()
            }),
            ..Pod::default()
        })
    }

    #[test]
    fn each_manifest_is_a_pod_of_the_node() {
        let directory = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("proxy.yaml", "proxy"),
            ("bad.json", "no name"),
            (".hidden.yaml", "hidden"),
            ("notes.txt", "notes"),
        ] {
            std::fs::write(directory.path().join(file), text).unwrap();
        }
        let pods = StaticPods {
            path: directory.path().to_owned(),
            read,
        };
        let found = pods.read_all("n1", "now").unwrap();
        assert_eq!(found.problems.len(), 1);
        let (uid, pod) = found.pods.first_key_value().unwrap();
        let meta = pod.metadata.as_ref().unwrap();
        assert_eq!((found.pods.len(), uid.len()), (1, 32));
        assert_eq!((meta.name.as_str(), meta.namespace.as_str()), ("proxy-n1", "default"));
        assert_eq!(annotation(pod, SOURCE), Some("file"));
        assert_eq!(
            pods.read_all("n1", "later").unwrap().pods.first_key_value().unwrap().0,
            uid
        );
        std::fs::write(directory.path().join("proxy.yaml"), "being edited").unwrap();
        let mut edited = pods.read_all("n1", "now").unwrap();
        assert!(edited.pods.is_empty());
        edited.keep(&found);
        assert_eq!(edited.pods, found.pods);
        std::fs::write(directory.path().join("proxy.yaml"), "other").unwrap();
        assert!(!pods.read_all("n1", "now").unwrap().pods.contains_key(uid));
        std::fs::write(
            directory.path().join("proxy.yaml"),
            "x".repeat(limits::MANIFEST_MAX_BYTES + 1),
        )
        .unwrap();
        assert_eq!(pods.read_all("n1", "now").unwrap().problems.len(), 2);
    }

    #[test]
    fn every_static_pod_has_one_mirror_pod() {
        let (uid, pod) = as_static(read("proxy").unwrap(), "n1", Path::new("/a.yaml"), "now");
        let pods = PodsByUid::from([(uid.clone(), pod)]);
        let (shown, changes) = compare(&pods, &[], |_| true);
        assert!(shown.is_empty());
        let [MirrorChange::Create(mirror)] = changes.as_slice() else {
            panic!("{changes:?}");
        };
        let mut mirror = mirror.as_ref().clone();
        mirror.metadata.as_mut().unwrap().uid = "m1".to_owned();
        assert!(is_mirror(&mirror));
        let (shown, changes) = compare(&pods, &[&mirror], |_| true);
        assert_eq!((shown, changes.len()), (BTreeMap::from([(uid, "m1".to_owned())]), 0));
        // A user deletes it, or the manifest has changed.
        let mut deleted = mirror.clone();
        deleted.metadata.as_mut().unwrap().deletion_timestamp = Some(Time::default());
        let mut outdated = mirror.clone();
        let annotations = &mut outdated.metadata.as_mut().unwrap().annotations;
        annotations.insert(MIRROR.to_owned(), "old".to_owned());
        for mirror in [deleted, outdated] {
            let (shown, changes) = compare(&pods, &[&mirror], |_| true);
            assert!(shown.is_empty());
            assert!(matches!(&changes[..], [MirrorChange::Delete { uid, .. }] if uid == "m1"));
        }
        let (_, changes) = compare(&PodsByUid::new(), &[&mirror], |_| true);
        assert!(matches!(&changes[..], [MirrorChange::Delete { .. }]));
    }

    #[test]
    fn a_pod_of_the_cluster_cannot_claim_to_be_static() {
        let mut pod = Pod::default();
        let annotations = &mut pod.metadata.get_or_insert_default().annotations;
        annotations.insert(SOURCE.to_owned(), "file".to_owned());
        assert!(trireme_node_base::resources::is_critical(&pod));
        assert!(!trireme_node_base::resources::is_critical(&of_cluster(&Arc::new(
            pod.clone()
        ))));
    }

    #[test]
    fn a_pod_that_starts_afresh_gets_a_new_mirror() {
        let (uid, pod) = as_static(Pod::default(), "n1", Path::new("web.yaml"), "");
        let mut mirror = pod.clone();
        mirror
            .metadata
            .get_or_insert_default()
            .annotations
            .insert(MIRROR.to_owned(), uid.clone());
        mirror.status.get_or_insert_default().phase = "Failed".to_owned();
        let pods = PodsByUid::from([(uid, pod)]);
        for is_live in [true, false] {
            assert_eq!(compare(&pods, &[&mirror], |_| is_live).1.len(), usize::from(is_live));
        }
    }

    #[test]
    fn a_name_stays_with_its_first_manifest() {
        let directory = tempfile::tempdir().unwrap();
        let source = StaticPods {
            path: directory.path().to_owned(),
            read,
        };
        let [before, mut found] = ["b.yaml", "a.yaml"].map(|file| {
            std::fs::write(source.path.join(file), "proxy").unwrap();
            source.read_all("n1", "now").unwrap()
        });
        found.keep(&before);
        assert_eq!(found.pods, before.pods);
        assert!(found.problems.contains_key(&source.path.join("a.yaml")));
    }

    #[test]
    fn a_removed_single_manifest_has_no_pod() {
        let directory = tempfile::tempdir().unwrap();
        assert!(versions(&directory.path().join("proxy.yaml")).unwrap().is_empty());
        for unreadable in ["manifests", "manifests/proxy.yaml"] {
            versions(&directory.path().join(unreadable)).unwrap_err();
        }
    }
}
