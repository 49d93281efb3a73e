//! Measures the disk space that pods use, and what file systems have left. Blocks, so call it in a blocking task. A pod's
//! paths can block for ever, so measure them with a [`Measurer`](super::measurer::Measurer).

use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};
use rustix::fs::{AtFlags, CWD, StatxFlags};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use trireme_node_base::cgroups::GroupNames;
use trireme_node_base::convert::quantity_value;
use trireme_node_base::limits;
use trireme_node_base::paths::{Layout, TERMINATION_DIRECTORY, join_component};
use trireme_node_base::pod_spec::{PodIdentity, all_containers, spec_of};
use trireme_node_base::resources::{MILLI_PER_UNIT, QosClass};
use trireme_pod::pressure::storage::PodDisk;
use trireme_pod::pressure::{Signal, Supplies, Supply, storage};
use trireme_pod::volumes::Place;
use trireme_pod::{References, hosts};
use trireme_proto::api::core::v1::{Pod, Volume};
use trireme_runtime::disk_usage::{FileSystem, all_in_use, device_of, entries, is_cut_short, of_file, used};
use trireme_runtime::{ContainerInfo, ContainerState, DiskUse};

/// Directory of containerd, beside that of its images, with files that containers can write: `resolv.conf` and `hostname` of each
/// sandbox, and the volumes that the image of a container declares.
const CONTAINERD_FILES: &str = "io.containerd.grpc.v1.cri";

/// Places of a pod's files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodFiles {
    /// Identity of the pod.
    pub pod: PodIdentity,
    /// Volumes that end with the pod, by name.
    volumes: BTreeMap<String, PathBuf>,
    /// Volumes of claims: name, claim and path.
    pub claims: Vec<(String, String, PathBuf)>,
    /// Directories of the agent's volumes to which the pod can write, with their sizes in bytes.
    local_claims: BTreeMap<PathBuf, u64>,
    /// Paths in the containers at which a `subPath` is mounted, without the leading slash.
    sub_path_mounts: BTreeSet<PathBuf>,
    /// The pod's own directory.
    directory: PathBuf,
    /// Logs, one directory for each container.
    logs: PathBuf,
    /// Containers by id, with their names.
    containers: BTreeMap<String, String>,
    /// Ids of the containers that have ended.
    ended: BTreeSet<String>,
    /// Ids of the containers' sandboxes.
    sandboxes: BTreeSet<String>,
    /// Path of the pod's control group.
    pub group: PathBuf,
    /// The pod has a limit on its disk space.
    pub is_limited: bool,
}

/// Returns true for a volume below the pod's own directory.
fn is_own(volume: &Volume) -> bool {
    volume.volume_source.as_ref().is_some_and(|source| {
        source.empty_dir.is_some()
            || source.config_map.is_some()
            || source.secret.is_some()
            || source.downward_api.is_some()
            || source.projected.is_some()
    })
}

impl PodFiles {
    /// Finds the files of a pod. Returns `None` if its uid is not a file name.
    pub fn of(
        identity: &PodIdentity,
        pod: &Pod,
        containers: &[ContainerInfo],
        (references, layout, groups): (&References, &Layout, &GroupNames),
    ) -> Option<Self> {
        let directory = layout.pod(&identity.uid).ok()?.join("volumes");
        let volumes = &spec_of(pod).volumes;
        let own = volumes.iter().filter(|volume| is_own(volume));
        let claims = volumes.iter().filter_map(|volume| {
            let claim = trireme_pod::volumes::usable_claim(references, identity, volume).ok()??;
            let place = trireme_pod::volumes::place_of(references, layout, identity, &claim).ok()?;
            let has_files = !matches!(place, Place::Device(_));
            has_files.then(|| (volume.name.clone(), claim, place.path().to_owned()))
        });
        let writable = volumes
            .iter()
            .filter(|volume| !trireme_pod::volumes::is_read_only(references, pod, volume));
        let local_claims = writable.filter_map(|volume| {
            let claim = trireme_pod::volumes::usable_claim(references, identity, volume).ok()??;
            let Ok(Place::Own(place)) = trireme_pod::volumes::place_of(references, layout, identity, &claim) else {
                return None;
            };
            let bound = trireme_pod::volumes::bound_volume(references, &identity.namespace, &claim)?;
            let size = bound.spec.as_ref()?.capacity.get("storage").and_then(quantity_value);
            Some((place, u64::try_from(size.unwrap_or(0) / MILLI_PER_UNIT).unwrap_or(0)))
        });
        let specified = all_containers(spec_of(pod));
        let sub_path_mounts = specified
            .flat_map(|container| &container.volume_mounts)
            .filter(|mount| !mount.sub_path.is_empty() || !mount.sub_path_expr.is_empty())
            .map(|mount| PathBuf::from(mount.mount_path.trim_start_matches('/')));
        Some(Self {
            pod: identity.clone(),
            volumes: own
                .filter_map(|volume| Some((volume.name.clone(), join_component(&directory, &volume.name).ok()?)))
                .collect(),
            claims: claims.collect(),
            local_claims: local_claims.collect(),
            sub_path_mounts: sub_path_mounts.collect(),
            directory: layout.pod(&identity.uid).ok()?,
            logs: layout.logs().of_pod(identity).ok()?,
            containers: containers
                .iter()
                .map(|container| (container.id.clone(), container.name.clone()))
                .collect(),
            ended: containers
                .iter()
                .filter(|container| container.state == ContainerState::Exited)
                .map(|container| container.id.clone())
                .collect(),
            sandboxes: containers
                .iter()
                .map(|container| container.sandbox_id.clone())
                .collect(),
            group: groups.pod(&identity.uid, QosClass::of(spec_of(pod))).path(),
            is_limited: storage::is_limited(pod),
        })
    }

    /// Measures the files. `layers` has what containers have written to their root file systems. `images` is the runtime's directory
    /// of images.
    pub fn measure(&self, layers: &BTreeMap<String, DiskUse>, images: Option<&Path>) -> PodDisk {
        let of_runtime = |kind: &str, id: &str| {
            let all = images.map(|images| images.with_file_name(CONTAINERD_FILES).join(kind));
            let place = all.and_then(|all| join_component(&all, id).ok());
            place.map(|place| used(&place)).unwrap_or_default()
        };
        let volumes = self.volumes.iter();
        let mut containers: BTreeMap<String, DiskUse> = BTreeMap::new();
        for name in self.containers.values() {
            // Its logs, and its termination messages.
            let places = [&self.logs, &self.directory.join(TERMINATION_DIRECTORY)].map(|all| join_component(all, name));
            let files = places.iter().flatten().map(|place| used(place));
            containers.insert(name.clone(), files.fold(DiskUse::default(), DiskUse::plus));
        }
        let mut ended = DiskUse::default();
        for (id, name) in &self.containers {
            if let Some(own) = containers.get_mut(name) {
                let sum = if self.ended.contains(id) { &mut ended } else { own };
                let layer = layers.get(id).copied().unwrap_or_default();
                *sum = sum.plus(layer).plus(of_runtime("containers", id));
            }
        }
        let hosts = self.directory.join(hosts::FILE_NAME).symlink_metadata();
        let hosts = hosts.map(|file| of_file(file.blocks())).unwrap_or_default();
        let sandboxes = self.sandboxes.iter().map(|id| of_runtime("sandboxes", id));
        PodDisk {
            volumes: volumes.map(|(name, place)| (name.clone(), used(place))).collect(),
            containers,
            shared: sandboxes.fold(hosts, DiskUse::plus),
            ended,
        }
    }

    /// Measures the use that no limit counts: files of ended containers, deleted files that `processes` hold, local claims beyond
    /// their sizes, and files beyond the limit of a scan. It is costly and partly an upper bound, so it only ranks pods for eviction.
    pub fn measure_hidden(&self, measured: &PodDisk, processes: &BTreeSet<i32>, images: Option<&Path>) -> DiskUse {
        let device = |place: &Path| place.metadata().ok().map(|found| found.dev());
        let watched = [Some(self.directory.as_path()), images];
        let devices: Vec<u64> = watched.into_iter().flatten().filter_map(device).collect();
        let all = all_in_use(&self.directory);
        let mut scans = measured.volumes.values().chain(measured.containers.values());
        if is_cut_short(measured.ended) || scans.any(|scan| is_cut_short(*scan)) {
            return all;
        }
        let deleted = deleted_files(Path::new("/proc"), processes, &self.sub_path_mounts, &devices);
        let mut sum = deleted.unwrap_or(all).plus(measured.ended);
        for (place, size_bytes) in &self.local_claims {
            if device(place).is_some_and(|found| devices.contains(&found)) {
                let scan = used(place);
                let mut claim = if is_cut_short(scan) { all } else { scan };
                claim.bytes = claim.bytes.saturating_sub(*size_bytes);
                sum = sum.plus(claim);
            }
        }
        sum
    }
}

/// Returns the directories of a process's threads in `proc`, from the first one that runs. A main thread that has ended shows no files.
fn threads(proc: &Path, process: i32) -> Vec<PathBuf> {
    // Unlike `PID/task/TID`, the directory `TID` has `map_files`.
    let tasks = entries(proc.join(format!("{process}/task")));
    let mut threads: Vec<PathBuf> = tasks.map(|task| proc.join(task.file_name())).collect();
    // The main thread comes first, because others can be short-lived.
    let main = proc.join(process.to_string());
    threads.sort_by(|left, right| (*left != main, left).cmp(&(*right != main, right)));
    threads
        .into_iter()
        .skip_while(|thread| !thread.join("root").exists())
        .collect()
}

/// Returns the space of the deleted files that processes have open, mapped, or mounted at one of `mounts`. The files must be on one
/// of `devices` or in a container's root file system. Returns `None` if the processes hold more than
/// [`limits::MEASURED_ENTRIES_MAX`] files.
fn deleted_files(
    proc: &Path,
    processes: &BTreeSet<i32>,
    mounts: &BTreeSet<PathBuf>,
    devices: &[u64],
) -> Option<DiskUse> {
    let (mut first, mut further) = (Vec::new(), Vec::new());
    for process in processes {
        let mut threads = threads(proc, *process).into_iter();
        first.extend(threads.next());
        further.extend(threads);
    }
    let links_in = |list: PathBuf| entries(list).map(|link| link.path());
    let of_processes = first.iter().flat_map(|thread| {
        let mounted = mounts.iter().map(move |mount| thread.join("root").join(mount));
        let open = links_in(thread.join("fd"));
        open.chain(links_in(thread.join("map_files"))).chain(mounted)
    });
    // A thread can have its own table of files.
    let of_threads = further.iter().flat_map(|thread| links_in(thread.join("fd")));
    let links = of_processes.chain(of_threads.take(limits::MEASURED_THREAD_FILES_MAX));
    let (mut sum, mut seen) = (DiskUse::default(), BTreeSet::new());
    for (count, link) in (0_u64..).zip(links) {
        if count >= limits::MEASURED_ENTRIES_MAX {
            return None;
        }
        // The flag avoids a wait for the server of a network file system.
        let found = rustix::fs::statx(CWD, &link, AtFlags::STATX_DONT_SYNC, StatxFlags::BASIC_STATS);
        let Some(file) = found.ok().filter(|file| file.stx_nlink == 0) else {
            continue;
        };
        let device = device_of(&file);
        let is_in_root = || statfs(&link).is_ok_and(|system| system.filesystem_type() == OVERLAYFS_SUPER_MAGIC);
        if seen.insert((device, file.stx_ino)) && (devices.contains(&device) || is_in_root()) {
            sum = sum.plus(of_file(file.stx_blocks));
        }
    }
    Some(sum)
}

/// Adds what a file system has left.
pub fn add_supplies(supplies: &mut Supplies, system: &FileSystem, [space, inodes]: [Signal; 2]) {
    let supply = |available: u64, capacity: u64| Supply {
        available: i64::try_from(available).unwrap_or(i64::MAX),
        capacity: i64::try_from(capacity).unwrap_or(i64::MAX),
    };
    supplies.insert(space, supply(system.available_bytes, system.capacity_bytes));
    if system.inodes > 0 {
        supplies.insert(inodes, supply(system.inodes_free, system.inodes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::os::fd::AsRawFd as _;

    #[test]
    fn a_file_system_tells_what_is_left() {
        let found = FileSystem::at(Path::new("/")).unwrap();
        assert!(found.capacity_bytes > found.available_bytes);
        let mut supplies = Supplies::new();
        add_supplies(
            &mut supplies,
            &found,
            [Signal::NodefsAvailable, Signal::NodefsInodesFree],
        );
        assert!(supplies[&Signal::NodefsAvailable].available > 0);
    }

    #[test]
    fn a_deleted_file_counts_once_while_a_process_holds_it() {
        const SIZE: usize = 1 << 20;
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path().join("data");
        std::fs::write(&place, vec![7; SIZE]).unwrap();
        let mut holder = std::process::Command::new("sleep")
            .arg("60")
            .stdin(File::open(&place).unwrap())
            .stdout(File::open(&place).unwrap())
            .stderr(std::process::Stdio::null())
            .spawn()
            .unwrap();
        let files = PodFiles {
            directory: directory.path().to_owned(),
            ..PodFiles::default()
        };
        let processes = BTreeSet::from([i32::try_from(holder.id()).unwrap()]);
        let hidden = || files.measure_hidden(&PodDisk::default(), &processes, None).bytes / SIZE as u64;
        let before = hidden();
        std::fs::remove_file(&place).unwrap();
        let after = hidden();
        holder.kill().unwrap();
        holder.wait().unwrap();
        assert_eq!((before, after), (0, 1));
    }

    #[test]
    fn a_deleted_file_counts_after_the_main_thread_has_ended_and_in_a_sub_path() {
        let proc = tempfile::tempdir().unwrap();
        let at = |path: &str| proc.path().join(path);
        // The main thread 1 has ended, so it has no root.
        for directory in ["1/task/1", "1/task/2", "1/task/3", "2/root", "3/root"] {
            std::fs::create_dir_all(at(directory)).unwrap();
        }
        let link_to = |file: &File, link: &str| {
            std::fs::create_dir_all(at(link).parent().unwrap()).unwrap();
            std::os::unix::fs::symlink(format!("/proc/self/fd/{}", file.as_raw_fd()), at(link)).unwrap();
        };
        let files = ["2/fd/0", "2/map_files/0", "2/root/etc/part", "3/fd/0"].map(|link| {
            let file = File::create(at("data")).unwrap();
            std::fs::remove_file(at("data")).unwrap();
            link_to(&file, link);
            file
        });
        let devices = [files[0].metadata().unwrap().dev()];
        let mounts = BTreeSet::from([PathBuf::from("etc/part")]);
        let count = || deleted_files(proc.path(), &BTreeSet::from([1]), &mounts, &devices).map(|sum| sum.inodes);
        assert_eq!(count(), Some(4));

        // Further threads have a limit, and exceeding it does not count as hiding.
        std::fs::remove_file(at("3/fd/0")).unwrap();
        std::fs::write(at("plain"), []).unwrap();
        for number in 0..limits::MEASURED_THREAD_FILES_MAX {
            std::fs::hard_link(at("plain"), at(&format!("3/fd/{number}"))).unwrap();
        }
        std::fs::create_dir(at("1/task/4")).unwrap();
        link_to(&files[3], "4/fd/0");
        assert_eq!(count(), Some(3));
    }

    #[test]
    fn a_claim_counts_beyond_its_size_and_a_scan_that_was_cut_short_hides_nothing() {
        const SIZE: usize = 1 << 20;
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("data"), vec![7; 3 * SIZE]).unwrap();
        let hidden = |size: u64, inodes: u64| {
            let files = PodFiles {
                directory: directory.path().to_owned(),
                local_claims: [(directory.path().to_owned(), size * SIZE as u64)].into(),
                ..PodFiles::default()
            };
            let measured = PodDisk {
                volumes: [("cache".to_owned(), DiskUse { bytes: 0, inodes })].into(),
                ..PodDisk::default()
            };
            files.measure_hidden(&measured, &BTreeSet::new(), None).bytes / SIZE as u64
        };
        assert_eq!(hidden(1, 0), 2);
        assert_eq!(hidden(4, limits::MEASURED_ENTRIES_MAX - 1), 0);
        assert!(hidden(4, limits::MEASURED_ENTRIES_MAX) >= 3);
    }

    #[test]
    fn all_files_that_containers_can_write_count() {
        const SIZE: usize = 64 * 1024;
        let directory = tempfile::tempdir().unwrap();
        let of_runtime = directory.path().join(CONTAINERD_FILES);
        for file in [
            directory.path().join(TERMINATION_DIRECTORY).join("web/0"),
            directory.path().join(hosts::FILE_NAME),
            of_runtime.join("sandboxes/sandbox/resolv.conf"),
            of_runtime.join("containers/id/volumes/declared/data"),
            of_runtime.join("containers/of-another-pod/volumes/declared/data"),
        ] {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, vec![7; SIZE]).unwrap();
        }
        let files = PodFiles {
            directory: directory.path().to_owned(),
            containers: [("id".to_owned(), "web".to_owned())].into(),
            sandboxes: ["sandbox".to_owned()].into(),
            ..PodFiles::default()
        };
        let images = directory.path().join("snapshots");
        let total = files.measure(&BTreeMap::new(), Some(&images)).total(&Pod::default());
        assert_eq!(total.bytes / SIZE as u64, 4, "{total:?}");
    }

    #[test]
    fn the_files_of_ended_containers_count_only_for_the_order_of_eviction() {
        let directory = tempfile::tempdir().unwrap();
        let runs = [("1", "init"), ("2", "web"), ("3", "web")];
        let files = PodFiles {
            directory: directory.path().to_owned(),
            logs: directory.path().to_owned(),
            containers: runs.map(|(id, name)| (id.to_owned(), name.to_owned())).into(),
            ended: ["1", "2"].map(str::to_owned).into(),
            ..PodFiles::default()
        };
        let layers = runs.map(|(id, _)| (id.to_owned(), DiskUse { bytes: 60, inodes: 1 }));
        let disk = files.measure(&layers.into(), None);
        assert_eq!(disk.containers["web"].bytes, 60);
        assert_eq!(disk.total(&Pod::default()).bytes, 60);
        assert_eq!(files.measure_hidden(&disk, &BTreeSet::new(), None).bytes, 120);
    }
}
