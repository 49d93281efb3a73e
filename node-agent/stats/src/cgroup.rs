//! Reads the counters of a container's control group, in cgroup v1 and v2.
//!
//! The group is found by the container's process, so the layout of groups does not matter. With v1, each controller has its
//! own hierarchy; a machine can also have some controllers in v1 and some in v2.

use super::rate::Counters;
use std::path::{Path, PathBuf};
use trireme_node_base::cgroups::ROOT;
use trireme_pod::pressure::{Signal, Supplies, Supply};

const NANOS_PER_MICRO: u64 = 1_000;

/// Control group of one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ControlGroup {
    pub(super) cpu: Place,
    pub(super) memory: Place,
    /// Not every kernel counts processes.
    processes: Option<Place>,
    /// Limit on processor time.
    pub(super) quota: Option<Place>,
    pub(super) io: Option<Place>,
}

/// Directory with the files of one controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Place {
    V1(PathBuf),
    V2(PathBuf),
}

impl ControlGroup {
    /// Finds the group in `/proc/<pid>/cgroup` of a container's process. Returns `None` if no group has the container's id
    /// in its name. `root` is [`ROOT`].
    pub(super) fn find(root: &Path, groups: &str, container_id: &str) -> Option<Self> {
        let find = |controller| place(root, groups, controller, container_id);
        Some(Self {
            cpu: find("cpuacct")?,
            memory: find("memory")?,
            processes: find("pids"),
            quota: find("cpu"),
            io: find("blkio"),
        })
    }

    /// Returns the group above. For a container, it is the pod's.
    pub(super) fn parent(&self) -> Self {
        let parent = |place: &Place| {
            let above = |directory: &Path| directory.parent().unwrap_or(directory).to_owned();
            match place {
                Place::V1(directory) => Place::V1(above(directory)),
                Place::V2(directory) => Place::V2(above(directory)),
            }
        };
        Self {
            cpu: parent(&self.cpu),
            memory: parent(&self.memory),
            processes: self.processes.as_ref().map(parent),
            quota: self.quota.as_ref().map(parent),
            io: self.io.as_ref().map(parent),
        }
    }

    /// Returns the group's path in its hierarchy, by which monitoring names it.
    pub(super) fn name(&self) -> String {
        let (root, directory) = match &self.memory {
            Place::V1(directory) => (Path::new(ROOT).join("memory"), directory),
            Place::V2(directory) => (PathBuf::from(ROOT), directory),
        };
        format!("/{}", directory.strip_prefix(root).unwrap_or(directory).display())
    }

    /// Returns the number of threads of all processes.
    pub(super) fn threads(&self) -> Option<u64> {
        let (Place::V1(directory) | Place::V2(directory)) = self.processes.as_ref()?;
        number(&directory.join("pids.current"))
    }

    /// Reads the counters. Returns `None` if the group is gone.
    pub(super) fn read(&self) -> Option<Counters> {
        Some(Counters {
            cpu_nanos: read_cpu(&self.cpu)?,
            memory_bytes: read_memory(&self.memory)?,
        })
    }
}

/// Returns the working set of a group, in bytes. `group` is its path in the hierarchies below `root`.
pub fn memory_of_group(root: &Path, group: &Path) -> Option<u64> {
    read_memory(&Place::V1(root.join("memory").join(group))).or_else(|| read_memory(&Place::V2(root.join(group))))
}

/// Returns the number of threads in a group. `group` is its path in the hierarchies below `root`.
pub fn threads_of_group(root: &Path, group: &Path) -> Option<u64> {
    number_of_group(root, group, "pids", "pids.current")
}

/// Returns the memory and the process ids that a group has left below its limits.
pub fn supplies_of_group(root: &Path, group: &Path) -> Supplies {
    let read = |controller, file| number_of_group(root, group, controller, file);
    let memory_max = read("memory", "memory.limit_in_bytes").or_else(|| read("memory", "memory.max"));
    let measured = [
        (Signal::MemoryAvailable, memory_max, memory_of_group(root, group)),
        (
            Signal::PidAvailable,
            read("pids", "pids.max"),
            threads_of_group(root, group),
        ),
    ];
    let supplies = measured.into_iter().filter_map(|(signal, limit, used)| {
        let capacity = i64::try_from(limit?).ok()?;
        let available = capacity - i64::try_from(used?).ok()?;
        Some((signal, Supply { available, capacity }))
    });
    supplies.collect()
}

fn number_of_group(root: &Path, group: &Path, controller: &str, file: &str) -> Option<u64> {
    let read = |hierarchy: &Path| number(&hierarchy.join(group).join(file));
    read(&root.join(controller)).or_else(|| read(root))
}

/// Returns the container's directory for one controller. Each line of `groups` is `number:controllers:path`; in v2, number
/// and controllers are `0` and empty.
fn place(root: &Path, groups: &str, controller: &str, container_id: &str) -> Option<Place> {
    let entries = || {
        groups.lines().filter_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            Some((controllers, path))
        })
    };
    let in_v1 = entries().find(|(controllers, _)| controllers.split(',').any(|name| name == controller));
    if let Some((_, path)) = in_v1 {
        let group = group_of(path, container_id)?;
        return Some(Place::V1(root.join(controller).join(group)));
    }
    let (_, path) = entries().find(|(controllers, _)| controllers.is_empty())?;
    Some(Place::V2(root.join(group_of(path, container_id)?)))
}

/// Returns the relative path up to the container's own group. Its process can be in a group below, if it manages groups
/// itself.
fn group_of(path: &str, container_id: &str) -> Option<PathBuf> {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let own = parts.iter().position(|part| part.contains(container_id))?;
    Some(parts[..=own].iter().collect())
}

fn read_cpu(place: &Place) -> Option<u64> {
    match place {
        Place::V1(directory) => number(&directory.join("cpuacct.usage")),
        Place::V2(directory) => {
            let text = std::fs::read_to_string(directory.join("cpu.stat")).ok()?;
            Some(value(&text, "usage_usec")?.saturating_mul(NANOS_PER_MICRO))
        }
    }
}

/// Returns the working set: memory that the kernel cannot reclaim by dropping inactive file caches.
fn read_memory(place: &Place) -> Option<u64> {
    let (directory, usage, inactive) = match place {
        Place::V1(directory) => (directory, "memory.usage_in_bytes", "total_inactive_file"),
        Place::V2(directory) => (directory, "memory.current", "inactive_file"),
    };
    let used = number(&directory.join(usage))?;
    let text = std::fs::read_to_string(directory.join("memory.stat")).ok()?;
    Some(used.saturating_sub(value(&text, inactive).unwrap_or(0)))
}

fn number(path: &Path) -> Option<u64> {
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// Returns a value of a file with lines such as `usage_usec 1234`.
fn value(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.find(|(found, _)| *found == name)?.1.trim().parse().ok()
}

#[cfg(test)]
pub(crate) mod testing {
    use super::*;

    /// Writes the files of a v2 group.
    pub(crate) fn unified(root: &Path, name: &str, cpu_micros: u64, memory_bytes: u64) -> ControlGroup {
        let directory = root.join(name);
        std::fs::create_dir_all(&directory).unwrap();
        let write = |file: &str, text: String| std::fs::write(directory.join(file), text).unwrap();
        write("cpu.stat", format!("usage_usec {cpu_micros}\nuser_usec 1\n"));
        write("memory.current", format!("{}\n", memory_bytes + 100));
        write("memory.stat", "anon 5\ninactive_file 100\n".to_owned());
        ControlGroup::find(root, &format!("0::/{name}\n"), name).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_without_a_running_container_is_read_by_its_path() {
        let directory = tempfile::tempdir().unwrap();
        let (root, group) = (directory.path(), Path::new("pods/one"));
        assert_eq!(memory_of_group(root, group), None);
        testing::unified(root, "one", 0, 4_096);
        std::fs::write(root.join("one/pids.current"), "7\n").unwrap();
        assert_eq!(memory_of_group(root, Path::new("one")), Some(4_096));
        assert_eq!(threads_of_group(root, Path::new("one")), Some(7));
    }

    #[test]
    fn the_group_is_found_in_every_layout() {
        let root = Path::new("/r");
        let v2 = |path: &str| Some(Place::V2(PathBuf::from(path)));
        let v1 = |path: &str| Some(Place::V1(PathBuf::from(path)));
        for (groups, cpu, memory) in [
            ("0::/trireme-1/c1\n", v2("/r/trireme-1/c1"), v2("/r/trireme-1/c1")),
            // systemd's names, and a process that made a group of its own.
            (
                "0::/kubepods.slice/cri-containerd-c1.scope/init\n",
                v2("/r/kubepods.slice/cri-containerd-c1.scope"),
                v2("/r/kubepods.slice/cri-containerd-c1.scope"),
            ),
            (
                "5:memory:/a/c1\n4:cpu,cpuacct:/b/c1\n1:name=systemd:/c1\n0::/\n",
                v1("/r/cpuacct/b/c1"),
                v1("/r/memory/a/c1"),
            ),
            ("4:cpuacct:/b/c1\n0::/u/c1\n", v1("/r/cpuacct/b/c1"), v2("/r/u/c1")),
            // A process without a group of its own.
            ("0::/user.slice\n", None, None),
            ("5:memory:/\n4:cpuacct:/\n0::/c1\n", None, None),
            ("", None, None),
        ] {
            assert_eq!(place(root, groups, "cpuacct", "c1"), cpu, "{groups}");
            assert_eq!(place(root, groups, "memory", "c1"), memory, "{groups}");
        }
    }

    #[test]
    fn counters_are_read_in_both_versions() {
        let root = tempfile::tempdir().unwrap();
        let group = testing::unified(root.path(), "c1", 5, 1_000);
        let expected = Counters {
            cpu_nanos: 5_000,
            memory_bytes: 1_000,
        };
        assert_eq!(group.read(), Some(expected));

        for (controller, file, text) in [
            ("cpuacct", "cpuacct.usage", "5000\n"),
            ("memory", "memory.usage_in_bytes", "1300\n"),
            ("memory", "memory.stat", "inactive_file 1\ntotal_inactive_file 300\n"),
        ] {
            let directory = root.path().join(controller).join("g/c1");
            std::fs::create_dir_all(&directory).unwrap();
            std::fs::write(directory.join(file), text).unwrap();
        }
        let groups = "2:memory:/g/c1\n1:cpu,cpuacct:/g/c1\n";
        let group = ControlGroup::find(root.path(), groups, "c1").unwrap();
        assert_eq!(group.read(), Some(expected));

        std::fs::remove_dir_all(root.path().join("memory")).unwrap();
        assert_eq!(group.read(), None, "the container has ended");
    }

    #[test]
    fn a_group_has_a_supply_for_each_limit() {
        let root = tempfile::tempdir().unwrap();
        let files = [
            ("memory.max", "1000"),
            ("memory.current", "900"),
            ("memory.stat", "inactive_file 200"),
            ("pids.max", "max"),
            ("pids.current", "7"),
        ];
        for (file, text) in files {
            std::fs::write(root.path().join(file), text).unwrap();
        }
        let memory = Supply {
            available: 300,
            capacity: 1_000,
        };
        assert_eq!(
            supplies_of_group(root.path(), Path::new("")),
            Supplies::from([(Signal::MemoryAvailable, memory)])
        );
    }
}
