//! Finds pods that use more of the node's disk than they may. A plain directory cannot enforce a limit. Pure.

use std::collections::BTreeMap;
use trireme_node_base::convert::{bytes, quantity_value};
use trireme_node_base::pod_spec::spec_of;
use trireme_node_base::resources::{MILLI_PER_UNIT, container_limits};
use trireme_node_base::{huge_pages, resources};
use trireme_proto::api::core::v1::{Pod, Volume};
use trireme_runtime::DiskUse;

const RESOURCE: &str = "ephemeral-storage";
const MEDIUM_MEMORY: &str = "Memory";

/// Disk space that a pod uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodDisk {
    /// By volume. Volumes that outlive the pod do not count.
    pub volumes: BTreeMap<String, DiskUse>,
    /// Logs, changed files of the image, and volumes that the image declares, by container.
    pub containers: BTreeMap<String, DiskUse>,
    /// Files to which all containers can write, such as `/etc/hosts`.
    pub shared: DiskUse,
    /// Files that ended containers have left in the runtime. As in Kubernetes, they count against no limit.
    pub ended: DiskUse,
}

impl PodDisk {
    /// Returns the use of the whole pod. Volumes in memory are not on the disk.
    pub fn total(&self, pod: &Pod) -> DiskUse {
        let volumes = &spec_of(pod).volumes;
        let is_on_disk = |name: &String| {
            volumes
                .iter()
                .any(|volume| volume.name == *name && !is_in_memory(volume))
        };
        let on_disk = self.volumes.iter().filter(|(name, _)| is_on_disk(name));
        let all = on_disk.map(|(_, used)| used).chain(self.containers.values());
        all.copied().fold(self.shared, DiskUse::plus)
    }
}

/// Returns true for an emptyDir volume in memory.
pub(crate) fn is_in_memory(volume: &Volume) -> bool {
    let source = volume.volume_source.as_ref();
    let empty = source.and_then(|source| source.empty_dir.as_ref());
    empty.is_some_and(|empty| empty.medium == MEDIUM_MEMORY || empty.medium.starts_with(huge_pages::MEDIUM))
}

/// Returns the size limit of an emptyDir volume in bytes, and as written in the object.
fn size_limit(volume: &Volume) -> Option<(u64, &str)> {
    let limit = volume.volume_source.as_ref()?.empty_dir.as_ref()?.size_limit.as_ref()?;
    let bytes = u64::try_from(quantity_value(limit)? / MILLI_PER_UNIT).ok()?;
    (bytes > 0).then_some((bytes, &limit.string))
}

/// Returns true if the pod's disk use must be measured.
pub fn is_limited(pod: &Pod) -> bool {
    let spec = spec_of(pod);
    spec.volumes.iter().any(|volume| size_limit(volume).is_some())
        || resources::summed_limits(spec).contains_key(RESOURCE)
}

/// Returns the message for a pod above one of its limits, in Kubernetes' words.
pub fn excess(pod: &Pod, disk: &PodDisk) -> Option<String> {
    // No controller would replace it.
    if resources::is_static(pod) {
        return None;
    }
    let spec = spec_of(pod);
    for volume in &spec.volumes {
        let used = disk.volumes.get(&volume.name).map_or(0, |used| used.bytes);
        if let Some((_, text)) = size_limit(volume).filter(|(limit, _)| used > *limit) {
            let name = &volume.name;
            return Some(format!(
                "Usage of EmptyDir volume {name:?} exceeds the limit {text:?}. "
            ));
        }
    }
    let in_bytes = |milli: &i128| i64::try_from(milli / MILLI_PER_UNIT).unwrap_or(i64::MAX);
    let is_over = |used: u64, limit: i64| i64::try_from(used).unwrap_or(i64::MAX) > limit;
    let limit = resources::summed_limits(spec).get(RESOURCE).map(in_bytes);
    if let Some(limit) = limit.filter(|limit| is_over(disk.total(pod).bytes, *limit)) {
        let text = bytes(limit);
        return Some(format!(
            "Pod ephemeral local storage usage exceeds the total limit of containers {text}. "
        ));
    }
    spec.containers
        .iter()
        .chain(&spec.init_containers)
        .find_map(|container| {
            let limit = container_limits(container).get(RESOURCE).map(in_bytes)?;
            let used = disk.containers.get(&container.name)?.bytes;
            is_over(used, limit).then(|| {
                let (name, text) = (&container.name, bytes(limit).to_string());
                format!("Container {name} exceeded its local ephemeral storage limit {text:?}. ")
            })
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::api::core::v1::{Container, EmptyDirVolumeSource, PodSpec, ResourceRequirements, VolumeSource};
    use trireme_proto::api::meta::v1::Quantity;

    const KIBIBYTE: u64 = 1_024;

    fn quantity(text: &str) -> Quantity {
        Quantity {
            string: text.to_owned(),
        }
    }

    /// A pod with two containers with a limit of 100 Ki each, and two volumes.
    fn pod(size_limit: &str) -> Pod {
        let volume = |name: &str, medium: &str| Volume {
            name: name.to_owned(),
            volume_source: Some(VolumeSource {
                empty_dir: Some(EmptyDirVolumeSource {
                    medium: medium.to_owned(),
                    size_limit: Some(quantity(size_limit)),
                }),
                ..VolumeSource::default()
            }),
        };
        let container = |name: &str| Container {
            name: name.to_owned(),
            resources: Some(ResourceRequirements {
                limits: [(RESOURCE.to_owned(), quantity("100Ki"))].into(),
                ..ResourceRequirements::default()
            }),
            ..Container::default()
        };
        Pod {
            spec: Some(PodSpec {
                containers: vec![container("a"), container("b")],
                volumes: vec![volume("cache", ""), volume("fast", MEDIUM_MEMORY)],
                ..PodSpec::default()
            }),
            ..Pod::default()
        }
    }

    #[test]
    fn a_pod_above_a_limit_is_found() {
        let used = |kibibytes: u64| DiskUse {
            bytes: kibibytes * KIBIBYTE,
            inodes: 1,
        };
        for (cache, fast, a, expected) in [
            (100, 0, 100, None),
            (
                101,
                0,
                0,
                Some("Usage of EmptyDir volume \"cache\" exceeds the limit \"100Ki\". "),
            ),
            (
                0,
                101,
                0,
                Some("Usage of EmptyDir volume \"fast\" exceeds the limit \"100Ki\". "),
            ),
            (
                0,
                0,
                101,
                Some("Container a exceeded its local ephemeral storage limit \"100Ki\". "),
            ),
            (
                100,
                100,
                101,
                Some("Pod ephemeral local storage usage exceeds the total limit of containers 200Ki. "),
            ),
        ] {
            let disk = PodDisk {
                volumes: [("cache".to_owned(), used(cache)), ("fast".to_owned(), used(fast))].into(),
                containers: [("a".to_owned(), used(a))].into(),
                ..PodDisk::default()
            };
            assert_eq!(excess(&pod("100Ki"), &disk).as_deref(), expected);
        }
        assert!(is_limited(&pod("100Ki")) && !is_limited(&Pod::default()));
    }

    #[test]
    fn a_static_pod_is_not_evicted_for_a_limit() {
        let mut pod = pod("100Ki");
        let annotations = &mut pod.metadata.get_or_insert_default().annotations;
        annotations.insert("kubernetes.io/config.source".to_owned(), "file".to_owned());
        let mut disk = PodDisk::default();
        disk.containers.entry("a".to_owned()).or_default().bytes = 101 * KIBIBYTE;
        assert_eq!(excess(&pod, &disk), None);
    }

    #[test]
    fn a_sidecar_has_its_own_limit() {
        let mut pod = pod("100Ki");
        let spec = pod.spec.as_mut().unwrap();
        spec.init_containers.push(spec.containers.remove(0));
        spec.init_containers[0].restart_policy = Some("Always".to_owned());
        let mut disk = PodDisk::default();
        disk.containers.entry("a".to_owned()).or_default().bytes = 101 * KIBIBYTE;
        assert!(excess(&pod, &disk).unwrap().starts_with("Container a exceeded"));
    }
}
