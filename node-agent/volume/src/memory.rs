//! Volumes in memory: emptyDir volumes of the media `Memory` and `HugePages`, and all that can hold secrets.

use nix::mount::{MsFlags, mount};
use std::io;
use std::path::Path;
use trireme_node_base::convert::quantity_value;
use trireme_node_base::huge_pages::PageSize;
use trireme_node_base::mounts::has_own_device;
use trireme_node_base::pod_spec::spec_of;
use trireme_node_base::resources::MILLI_PER_UNIT;
use trireme_node_base::{huge_pages, limits, resources};
use trireme_pod::env::{Budget, Context};
use trireme_pod::volumes::can_hold_secrets;
use trireme_proto::api::core::v1::{Pod, Volume};
use trireme_proto::api::meta::v1::Quantity;

/// Medium of an emptyDir volume in memory.
const MEMORY: &str = "Memory";
/// Size limit of a volume with secrets, in bytes. The API accepts objects of 1 MiB, and a volume can combine several.
const SECRETS_MAX_BYTES: i64 = 64 << 20;

/// File system of a volume in memory, with its size limit in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) enum FileSystem {
    Tmpfs(i64),
    Hugetlbfs(PageSize, i64),
}

/// Returns the file system of a volume in memory; `None` for a volume on disk.
///
/// As in Kubernetes, an emptyDir volume is as large as its own limit, the pod's memory or the node's allocatable memory,
/// whatever is least.
pub(super) fn file_system_of(context: &Context<'_>, volume: &Volume) -> Option<FileSystem> {
    let source = volume.volume_source.as_ref()?;
    if can_hold_secrets(source) {
        return Some(FileSystem::Tmpfs(SECRETS_MAX_BYTES));
    }
    let directory = source.empty_dir.as_ref()?;
    if directory.medium.starts_with(huge_pages::MEDIUM) {
        let (page_size, size_bytes) = huge_pages::of_volume(spec_of(context.pod), &directory.medium).ok()?;
        return Some(FileSystem::Hugetlbfs(page_size, size_bytes));
    }
    if directory.medium != MEMORY {
        return None;
    }
    let allocatable = context.node.allocatable.get("memory");
    let limits = [
        directory.size_limit.as_ref().and_then(bytes),
        pod_limit(context.pod),
        allocatable.and_then(|amount| i64::try_from(amount / 1_000).ok()),
    ];
    let limits = limits.into_iter().flatten().filter(|limit| *limit > 0);
    Some(FileSystem::Tmpfs(limits.fold(context.node.memory_bytes, i64::min)))
}

/// Returns the budget for the files that the agent writes into memory for a pod. The kernel does not count them for the pod.
pub(super) fn budget_of(pod: &Pod) -> Budget {
    let limit = pod_limit(pod).and_then(|limit| usize::try_from(limit).ok());
    let max_bytes = limit.unwrap_or(usize::MAX).max(limits::MEMORY_FILES_MIN_BYTES);
    Budget::new(
        "the files in memory, which must fit into the pod's memory limit,",
        max_bytes,
    )
}

fn bytes(quantity: &Quantity) -> Option<i64> {
    i64::try_from(quantity_value(quantity)? / 1_000).ok()
}

/// Returns the memory limit of the whole pod, if it has one.
fn pod_limit(pod: &Pod) -> Option<i64> {
    i64::try_from(resources::limits(spec_of(pod)).get("memory")? / MILLI_PER_UNIT).ok()
}

/// Returns true if `place` has a file system of its own.
pub(super) fn is_made(place: &Path) -> bool {
    has_own_device(place).unwrap_or(false)
}

/// Mounts an empty file system in memory at `place`, unless there is one.
pub(super) fn make(place: &Path, file_system: FileSystem) -> io::Result<()> {
    std::fs::create_dir_all(place)?;
    if is_made(place) {
        return Ok(());
    }
    let with = |kind: &str, size_bytes: i64, more: &str| {
        let options = format!("size={size_bytes},mode=1777{more}");
        mount(Some(kind), place, Some(kind), MsFlags::empty(), Some(options.as_str()))
    };
    Ok(match file_system {
        // Secrets must not reach the disk. Linux knows the option since 6.4.
        FileSystem::Tmpfs(size) => with("tmpfs", size, ",noswap").or_else(|_| with("tmpfs", size, "")),
        FileSystem::Hugetlbfs(PageSize(page), size) => with("hugetlbfs", size, &format!(",pagesize={page}")),
    }?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt as _;
    use trireme_node_base::mounts::unmount_below;

    #[test]
    fn a_volume_in_memory_is_mounted_once() {
        if !trireme_require::root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path().join("cache");
        make(&place, FileSystem::Tmpfs(1 << 20)).unwrap();
        assert_eq!(place.metadata().unwrap().mode() & 0o7777, 0o1777);
        std::fs::write(place.join("file"), "kept").unwrap();
        make(&place, FileSystem::Tmpfs(1 << 20)).unwrap();
        assert_eq!(std::fs::read_to_string(place.join("file")).unwrap(), "kept");
        let full = std::fs::write(place.join("large"), vec![1; 2 << 20]).unwrap_err();
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
        unmount_below(directory.path()).unwrap();
        assert!(!place.join("file").exists());
    }

    #[test]
    fn an_init_container_can_use_all_of_its_memory() {
        let limited = |amount: &str| {
            let mut container = trireme_proto::api::core::v1::Container::default();
            let string = amount.to_owned();
            container
                .resources
                .get_or_insert_default()
                .limits
                .insert("memory".to_owned(), Quantity { string });
            vec![container]
        };
        let mut pod = Pod::default();
        let spec = pod.spec.get_or_insert_default();
        (spec.init_containers, spec.containers) = (limited("200Mi"), limited("20Mi"));
        assert_eq!(pod_limit(&pod), Some(200 << 20));
        let mut budget = budget_of(&pod);
        assert!(budget.spend(200 << 20).is_ok() && budget.spend(1).is_err());
    }

    #[test]
    fn a_volume_of_huge_pages_has_the_size_of_its_pod() {
        let sizes = huge_pages::of_machine(Path::new(huge_pages::KERNEL_DIRECTORY));
        let Some(&size) = sizes.keys().next().filter(|_| nix::unistd::geteuid().is_root()) else {
            trireme_require::skip("root and a kernel with huge pages");
            return;
        };
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path().join("pages");
        make(&place, FileSystem::Hugetlbfs(size, 3 * size.0)).unwrap();
        let found = nix::sys::statvfs::statvfs(&place);
        unmount_below(directory.path()).unwrap();
        let found = found.unwrap();
        assert_eq!((i64::try_from(found.block_size()), found.blocks()), (Ok(size.0), 3));
    }
}
