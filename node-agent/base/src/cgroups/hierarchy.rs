//! Creates, changes and removes groups in the control group file system, in cgroup v1 and v2.

use super::settings::{GroupSettings, GroupVersion, class_weight, huge_page_files, weight_file};
use crate::huge_pages::HugePages;
use nix::sys::signal::{Signal, kill};
use nix::sys::statfs::{CGROUP2_SUPER_MAGIC, statfs};
use nix::unistd::Pid;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, unlinkat};
use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

/// Directory in which all hierarchies are mounted.
pub const ROOT: &str = "/sys/fs/cgroup";
/// Controllers of cgroup v1 in which a pod gets a group here. The container runtime creates the others.
const V1_CONTROLLERS: [&str; 5] = ["cpu", "cpuacct", "hugetlb", "memory", "pids"];
const ENABLED_CONTROLLERS: &str = "cgroup.subtree_control";
const PROCESSES: &str = "cgroup.procs";
/// Group for the processes of a container in which the agent runs.
const GROUP_OF_OTHERS: &str = "init";

/// The mounted hierarchies.
#[derive(Clone, Debug)]
pub struct Hierarchies {
    root: PathBuf,
    version: GroupVersion,
}

impl Hierarchies {
    /// Finds the version of this machine. A machine with both has its controllers in v1.
    pub fn of_machine() -> Self {
        let is_unified = statfs(ROOT).is_ok_and(|found| found.filesystem_type() == CGROUP2_SUPER_MAGIC);
        Self {
            root: PathBuf::from(ROOT),
            version: if is_unified { GroupVersion::V2 } else { GroupVersion::V1 },
        }
    }

    /// Returns the cgroup version.
    pub fn version(&self) -> GroupVersion {
        self.version
    }

    /// Returns a group's directory with the files of one controller.
    fn of_controller(&self, controller: &str, group: &Path) -> PathBuf {
        match self.version {
            GroupVersion::V1 => self.root.join(controller).join(group),
            GroupVersion::V2 => self.root.join(group),
        }
    }

    /// Returns a group's directories in all hierarchies.
    fn directories(&self, group: &Path) -> Vec<PathBuf> {
        let hierarchies = match self.version {
            GroupVersion::V1 => children(&self.root),
            GroupVersion::V2 => vec![self.root.clone()],
        };
        let directories = hierarchies.into_iter().map(|hierarchy| hierarchy.join(group));
        directories.filter(|directory| directory.is_dir()).collect()
    }

    /// True if the cgroup exists in at least one hierarchy.
    pub fn exists(&self, group: &Path) -> bool {
        !self.directories(group).is_empty()
    }

    /// Moves the processes of the top group into one below it, if the agent runs in a container. Only the machine's own top group of
    /// cgroup v2 can have both processes and controllers for the groups below.
    pub(crate) fn vacate_top(&self) -> io::Result<()> {
        // All other groups have this file.
        if self.version == GroupVersion::V1 || !self.root.join("cgroup.type").exists() {
            return Ok(());
        }
        let shelter = self.root.join(GROUP_OF_OTHERS);
        for process in std::fs::read_to_string(self.root.join(PROCESSES))?.lines() {
            std::fs::create_dir_all(&shelter)?;
            // It may have ended.
            let _ = std::fs::write(shelter.join(PROCESSES), process);
        }
        Ok(())
    }

    /// Creates a group and its parents.
    pub fn make(&self, group: &Path) -> io::Result<()> {
        match self.version {
            GroupVersion::V1 => {
                for controller in V1_CONTROLLERS {
                    let hierarchy = self.root.join(controller);
                    // A kernel can lack one, or a container can have an empty directory in its place.
                    let is_unmounted = || !hierarchy.join(PROCESSES).exists();
                    if hierarchy.is_dir() {
                        match std::fs::create_dir_all(hierarchy.join(group)) {
                            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem && is_unmounted() => {}
                            made => made?,
                        }
                    }
                }
                let first = group.iter().next().unwrap_or_default();
                // Before Linux 5.11, a limit counts for the groups below only with this setting.
                let setting = self.root.join("memory").join(first).join("memory.use_hierarchy");
                let _ = std::fs::write(setting, "1");
                Ok(())
            }
            GroupVersion::V2 => {
                let mut directory = self.root.clone();
                for part in group {
                    enable_controllers(&directory);
                    directory.push(part);
                    match std::fs::create_dir(&directory) {
                        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                        _ => {}
                    }
                }
                Ok(())
            }
        }
    }

    /// Writes a group's limits. Skips controllers that the kernel lacks: the runtime refuses containers that need them.
    pub fn apply(&self, group: &Path, settings: &GroupSettings) -> io::Result<()> {
        let mut files = settings.files(self.version).into_iter();
        files.try_for_each(|(controller, file, content)| self.write(controller, &group.join(file), &content))
    }

    /// Writes a group's limits of huge pages.
    pub(crate) fn limit_huge_pages(&self, group: &Path, limits: &HugePages) -> io::Result<()> {
        for (size, bytes) in limits {
            for file in huge_page_files(self.version, *size) {
                match self.write("hugetlb", &group.join(file), &bytes.to_string()) {
                    // A pod of an earlier agent has taken more. It keeps running.
                    Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
                    other => other?,
                }
            }
        }
        Ok(())
    }

    /// Writes a file of a group, if the kernel has it.
    fn write(&self, controller: &str, file: &Path, content: &str) -> io::Result<()> {
        let path = self.of_controller(controller, file);
        if !path.exists() {
            return Ok(());
        }
        std::fs::write(&path, content).map_err(|error| {
            let message = format!("cannot write {content:?} to {}: {error}", path.display());
            io::Error::new(error.kind(), message)
        })
    }

    /// Returns the weight that a class of pods should have, from the weights of its pods.
    pub(crate) fn wanted_weight(&self, class: &Path) -> i64 {
        let (controller, file) = weight_file(self.version);
        let pods = children(&self.of_controller(controller, class));
        let weights = pods.iter().filter_map(|pod| {
            let text = std::fs::read_to_string(pod.join(file)).ok()?;
            text.trim().parse().ok()
        });
        class_weight(self.version, weights)
    }

    pub(crate) fn set_weight(&self, group: &Path, weight: i64) -> io::Result<()> {
        let (controller, file) = weight_file(self.version);
        std::fs::write(self.of_controller(controller, group).join(file), weight.to_string())
    }

    /// Returns the names of the groups directly below a group.
    pub fn children(&self, group: &Path) -> BTreeSet<String> {
        let below = self
            .directories(group)
            .into_iter()
            .flat_map(|directory| children(&directory));
        below
            .filter_map(|directory| Some(directory.file_name()?.to_str()?.to_owned()))
            .collect()
    }

    /// Returns the processes in a group and in the groups below.
    pub fn processes(&self, group: &Path) -> BTreeSet<i32> {
        let directories = self.directories(group);
        directories
            .iter()
            .flat_map(|directory| processes_below(directory))
            .collect()
    }

    /// Kills the processes of a group and removes it, with the groups below. Returns false while processes are ending.
    pub fn remove(&self, group: &Path) -> bool {
        for process in self.processes(group) {
            // It may have ended.
            let _ = kill(Pid::from_raw(process), Signal::SIGKILL);
        }
        self.thaw(group);
        self.remove_empty(group);
        !self.exists(group)
    }

    /// Thaws a group and the groups below. In cgroup v1 a frozen process does not die, and a container can freeze its own groups.
    pub fn thaw(&self, group: &Path) {
        if self.version == GroupVersion::V1 {
            walk(&self.of_controller("freezer", group), thaw, |_, _| {});
        }
    }

    /// Removes a group and the groups below, except for those with processes.
    pub fn remove_empty(&self, group: &Path) {
        for directory in self.directories(group) {
            remove_below(&directory);
        }
    }
}

/// Lets the groups below a group use all controllers of cgroup v2.
fn enable_controllers(directory: &Path) {
    let read = |file: &str| std::fs::read_to_string(directory.join(file)).unwrap_or_default();
    let (available, enabled) = (read("cgroup.controllers"), read(ENABLED_CONTROLLERS));
    let is_enabled = |controller: &&str| enabled.split_whitespace().any(|enabled| enabled == *controller);
    for controller in available.split_whitespace().filter(|name| !is_enabled(name)) {
        // Some cannot be enabled everywhere. If one that a container needs is missing, the runtime refuses the container.
        let _ = std::fs::write(directory.join(ENABLED_CONTROLLERS), format!("+{controller}"));
    }
}

fn thaw(group: &OwnedFd) {
    let state = openat(group, "freezer.state", OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty());
    let _ = state.and_then(|file| rustix::io::write(file, b"THAWED"));
}

/// The kernel removes only empty groups, so running processes are safe.
fn remove_below(directory: &Path) {
    let remove = |parent: &OwnedFd, name: &CStr| {
        let _ = unlinkat(parent, name, AtFlags::REMOVEDIR);
    };
    walk(directory, |_| {}, remove);
    let _ = std::fs::remove_dir(directory);
}

/// Calls `enter` for a group and for each below it. Calls `leave` for each below it after its children, with its parent and its name.
///
/// A container can nest groups deeper than a path or the stack allows. The kernel moves no group to another parent, so `..` leads back.
fn walk(top: &Path, mut enter: impl FnMut(&OwnedFd), mut leave: impl FnMut(&OwnedFd, &CStr)) -> Option<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let mut names_in = |group: &OwnedFd| -> Vec<CString> {
        enter(group);
        let entries = Dir::read_from(group).into_iter().flatten().map_while(Result::ok);
        let groups = entries.filter(|entry| entry.file_type() == FileType::Directory);
        let names = groups.map(|entry| entry.file_name().to_owned());
        names.filter(|name| !matches!(name.to_bytes(), b"." | b"..")).collect()
    };
    let mut current = rustix::fs::open(top, flags, Mode::empty()).ok()?;
    let (mut remaining, mut above) = (names_in(&current), Vec::new());
    loop {
        if let Some(name) = remaining.pop() {
            if let Ok(child) = openat(&current, &name, flags, Mode::empty()) {
                current = child;
                above.push((name, std::mem::replace(&mut remaining, names_in(&current))));
            }
        } else {
            let (name, siblings) = above.pop()?;
            (current, remaining) = (openat(&current, "..", flags, Mode::empty()).ok()?, siblings);
            leave(&current, &name);
        }
    }
}

fn children(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    directories.map(|entry| entry.path()).collect()
}

/// Returns the processes of a group's directory and of the groups below, without their threads.
pub fn processes_below(directory: &Path) -> Vec<i32> {
    let mut processes: Vec<i32> = Vec::new();
    let read = |group: &OwnedFd| {
        if let Ok(file) = openat(group, PROCESSES, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()) {
            let own = io::read_to_string(std::fs::File::from(file)).unwrap_or_default();
            processes.extend(own.lines().filter_map(|line| line.trim().parse::<i32>().ok()));
        }
    };
    walk(directory, read, |_, _| {});
    // 0 is a process in another namespace. As an argument of `kill`, it would mean the agent's own group.
    processes.retain(|process| *process > 0);
    processes
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: GroupSettings = GroupSettings {
        cpu_shares: 1_024,
        cpu_quota_micros: None,
        memory_bytes: Some(4_096),
        processes: None,
    };

    /// Creates the files that the kernel would create.
    fn add_files(directory: &Path, files: &[(&str, &str)]) {
        for (file, content) in files {
            std::fs::write(directory.join(file), content).unwrap();
        }
    }

    #[test]
    fn a_group_is_made_and_limited_in_the_unified_hierarchy() {
        let root = tempfile::tempdir().unwrap();
        let hierarchies = Hierarchies {
            root: root.path().to_owned(),
            version: GroupVersion::V2,
        };
        add_files(
            root.path(),
            &[("cgroup.controllers", "cpu\n"), (ENABLED_CONTROLLERS, "")],
        );
        let group = Path::new("agent/kubepods/pod1");
        hierarchies.make(group).unwrap();
        hierarchies.make(group).unwrap();
        let enabled = std::fs::read_to_string(root.path().join(ENABLED_CONTROLLERS)).unwrap();
        assert_eq!(enabled, "+cpu");
        let directory = root.path().join(group);
        add_files(&directory, &[("memory.max", "max"), ("cpu.weight", "100")]);
        hierarchies.apply(group, &SETTINGS).unwrap();
        assert_eq!(std::fs::read_to_string(directory.join("memory.max")).unwrap(), "4096");
        assert_eq!(hierarchies.wanted_weight(Path::new("agent/kubepods")), 39);
        assert_eq!(hierarchies.children(Path::new("agent/kubepods")).len(), 1);
    }

    #[test]
    fn only_the_top_group_of_a_container_is_vacated() {
        let root = tempfile::tempdir().unwrap();
        let hierarchies = Hierarchies {
            root: root.path().to_owned(),
            version: GroupVersion::V2,
        };
        let moved = || std::fs::read_to_string(root.path().join(GROUP_OF_OTHERS).join(PROCESSES)).ok();
        add_files(root.path(), &[(PROCESSES, "7\n")]);
        hierarchies.vacate_top().unwrap();
        assert_eq!(moved(), None);
        add_files(root.path(), &[("cgroup.type", "domain\n")]);
        hierarchies.vacate_top().unwrap();
        assert_eq!(moved().as_deref(), Some("7"));
    }

    #[test]
    fn a_group_is_made_in_each_hierarchy_of_version_1() {
        let root = tempfile::tempdir().unwrap();
        let hierarchies = Hierarchies {
            root: root.path().to_owned(),
            version: GroupVersion::V1,
        };
        for controller in ["cpu", "memory", "freezer"] {
            std::fs::create_dir(root.path().join(controller)).unwrap();
        }
        let group = Path::new("agent/pod1");
        hierarchies.make(group).unwrap();
        assert!(root.path().join("cpu/agent/pod1").is_dir());
        // The runtime created a group for a container there.
        std::fs::create_dir_all(root.path().join("freezer/agent/pod1/container")).unwrap();
        assert!(hierarchies.remove(group));
        assert!(!root.path().join("freezer/agent/pod1").exists());
        assert!(root.path().join("freezer/agent").exists());
    }

    #[test]
    fn groups_beyond_the_longest_path_are_read_and_removed() {
        let root = tempfile::tempdir().unwrap();
        let top = root.path().join("pod");
        std::fs::create_dir_all(top.join("sibling")).unwrap();
        let mut deepest = OwnedFd::from(std::fs::File::open(&top).unwrap());
        for _ in 0..1_000 {
            rustix::fs::mkdirat(&deepest, "nested", Mode::RWXU).unwrap();
            deepest = openat(&deepest, "nested", OFlags::RDONLY, Mode::empty()).unwrap();
        }
        let file = openat(&deepest, PROCESSES, OFlags::WRONLY | OFlags::CREATE, Mode::RWXU).unwrap();
        rustix::io::write(file, b"7\n").unwrap();
        assert_eq!(processes_below(&top), [7]);
        unlinkat(&deepest, PROCESSES, AtFlags::empty()).unwrap();
        remove_below(&top);
        assert!(!top.exists());
    }

    #[test]
    fn huge_pages_are_limited_in_the_files_that_the_kernel_has() {
        for (version, directory, files) in [
            (
                GroupVersion::V1,
                "hugetlb/pod",
                ["hugetlb.2MB.limit_in_bytes", "hugetlb.2MB.rsvd.limit_in_bytes"],
            ),
            (GroupVersion::V2, "pod", ["hugetlb.2MB.max", "hugetlb.2MB.rsvd.max"]),
        ] {
            let temporary = tempfile::tempdir().unwrap();
            let (root, directory) = (temporary.path().to_owned(), temporary.path().join(directory));
            std::fs::create_dir_all(&directory).unwrap();
            for file in files {
                std::fs::write(directory.join(file), "").unwrap();
            }
            let limits = [(2 << 20, 4 << 20), (1 << 30, 0)];
            let limits = limits.map(|(size, bytes)| (crate::huge_pages::PageSize(size), bytes));
            Hierarchies { root, version }
                .limit_huge_pages(Path::new("pod"), &limits.into())
                .unwrap();
            for file in files {
                assert_eq!(std::fs::read_to_string(directory.join(file)).unwrap(), "4194304");
            }
            assert_eq!(std::fs::read_dir(directory).unwrap().count(), files.len());
        }
    }
}
