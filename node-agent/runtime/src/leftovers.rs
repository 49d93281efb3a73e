//! Kills containers that containerd could not stop, and removes the shims, mounts and network namespaces that it has forgotten.
//!
//! It finds those of a whole containerd by names that only this one uses: its control group, its socket and its directory.

use super::{ContainerState, Inventory, SandboxState};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;
use trireme_node_base::cgroups::Hierarchies;
use trireme_node_base::paths::join_component;
use trireme_node_base::{limits, mounts};

/// Period for looking whether a killed process is gone.
const POLL_PERIOD: Duration = Duration::from_millis(100);
/// Levels of control groups: agent, all pods, class, pod, container.
const CONTAINER_GROUP_DEPTH: usize = 5;
const SHIM_PREFIX: &str = "containerd-shim";

/// Shims and network namespaces of a containerd that has ended. One that was killed while it started or ended a pod never removes some
/// of them.
pub(super) struct Leftovers {
    shims: Vec<i32>,
    /// Files that hold the namespaces.
    namespaces: Vec<PathBuf>,
}

/// Kills every container process in the control group `group`, and every shim of the containerd at `socket`. Returns
/// their number.
pub(super) fn kill_all(group: &str, socket: &Path) -> usize {
    let mut processes = Hierarchies::of_machine().processes(Path::new(group));
    processes.extend(shims(socket));
    // Ignore errors: a process may have exited.
    processes
        .iter()
        .filter(|process| kill(Pid::from_raw(**process), Signal::SIGKILL).is_ok())
        .count()
}

impl Leftovers {
    /// Finds those of the containerd at `socket`, which keeps its network namespaces in the directory `namespaces`.
    pub(super) fn find(socket: &Path, namespaces: &Path) -> Self {
        let files = std::fs::read_dir(namespaces).into_iter().flatten().flatten();
        Self {
            shims: shims(socket),
            namespaces: files.map(|entry| entry.path()).collect(),
        }
    }

    /// Removes what no pod uses. `inventory` is what the next containerd at `socket` has found.
    pub(super) fn remove_unused(&self, inventory: &Inventory, socket: &Path) {
        kill_unused_shims(&self.shims, inventory, socket);
        let inode = |path: &Path| path.metadata().map(|metadata| metadata.ino());
        let used: BTreeSet<u64> = processes()
            .filter_map(|process| inode(Path::new(&format!("/proc/{process}/ns/net"))).ok())
            .collect();
        for file in &self.namespaces {
            if inode(file).is_ok_and(|namespace| !used.contains(&namespace)) {
                let path = file.display();
                match mounts::unmount(file).and_then(|()| std::fs::remove_file(file)) {
                    Ok(()) => tracing::info!(%path, "removed an unused network namespace"),
                    Err(error) => tracing::warn!(%path, %error, "cannot remove an unused network namespace"),
                }
            }
        }
    }
}

/// Returns the shims of the containerd at `socket` whose working directory, the sandbox's bundle, is deleted. A sandbox that is still
/// starting is not listed yet, but has its bundle.
pub(super) fn shims_without_bundle(socket: &Path) -> Vec<i32> {
    let has_no_bundle = |process: &i32| {
        let directory = std::fs::read_link(format!("/proc/{process}/cwd"));
        directory.is_ok_and(|path| path.as_os_str().as_encoded_bytes().ends_with(b" (deleted)"))
    };
    processes()
        .filter(has_no_bundle)
        .filter(|process| is_shim(*process, socket))
        .collect()
}

/// Kills each of `shims` in whose sandbox nothing runs. `inventory` must be newer than `shims`.
pub(super) fn kill_unused_shims(shims: &[i32], inventory: &Inventory, socket: &Path) {
    for shim in shims.iter().filter(|shim| is_shim(**shim, socket)) {
        if sandbox_of(&command_line(*shim)).is_some_and(|sandbox| !has_processes(inventory, &sandbox)) {
            tracing::info!(shim, "killing a shim that has no container");
            let _ = kill(Pid::from_raw(*shim), Signal::SIGKILL);
        }
    }
}

/// Kills the containers and sandboxes below `group` that still run although containerd lists them as ended. It does so after the
/// loss of its state or of runc's. They would run beside their replacements.
pub(super) fn kill_forgotten(group: &str, inventory: &Inventory) {
    let containers = inventory
        .containers
        .iter()
        .filter(|info| info.state == ContainerState::Exited);
    let sandboxes = inventory
        .sandboxes
        .iter()
        .filter(|info| info.state != SandboxState::Ready);
    let ended: BTreeSet<&String> = containers
        .map(|info| &info.id)
        .chain(sandboxes.map(|info| &info.id))
        .collect();
    let (hierarchies, mut groups) = (Hierarchies::of_machine(), vec![PathBuf::from(group)]);
    while let Some(parent) = groups.pop() {
        for name in hierarchies.children(&parent) {
            let group = parent.join(&name);
            if ended.contains(&name) {
                if !hierarchies.processes(&group).is_empty() {
                    tracing::warn!(id = name, "killing a container that containerd lists as ended");
                }
                hierarchies.remove(&group);
            } else if group.components().count() < CONTAINER_GROUP_DEPTH {
                groups.push(group);
            }
        }
    }
}

/// Unmounts the root file systems in the bundles of removed containers and sandboxes. containerd can leave them after a shim's death.
pub(super) fn unmount_roots(bundles: &Path, ids: &[String]) {
    let roots = ids
        .iter()
        .filter_map(|id| Some(join_component(bundles, id).ok()?.join("rootfs")));
    for root in roots.filter(|root| root.exists()) {
        if let Err(error) = mounts::unmount(&root) {
            tracing::warn!(path = %root.display(), %error, "cannot unmount the files of a removed container");
        }
    }
}

/// Returns true if something of a sandbox may run.
fn has_processes(inventory: &Inventory, sandbox: &str) -> bool {
    let mut sandboxes = inventory.sandboxes.iter();
    let mut containers = inventory.containers.iter();
    sandboxes.any(|info| info.id == sandbox && info.state == SandboxState::Ready)
        || containers.any(|info| info.sandbox_id == sandbox && info.state != ContainerState::Exited)
}

/// Kills the first process of a container that the containerd at `socket` does not stop. If its shim does not notice
/// that, kills the shim, too: then containerd itself cleans up.
pub(super) async fn kill_container(process: i32, socket: &Path) {
    // Ignore errors: the process may have exited.
    let _ = kill(Pid::from_raw(process), Signal::SIGKILL);
    let deadline = Instant::now() + limits::REAP_TIMEOUT;
    while Instant::now() < deadline {
        if !Path::new("/proc").join(process.to_string()).exists() {
            return;
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
    if let Some(shim) = parent_of_zombie(process).filter(|parent| is_shim(*parent, socket)) {
        tracing::warn!(shim, "killing a shim that does not notice the end of its container");
        let _ = kill(Pid::from_raw(shim), Signal::SIGKILL);
    }
}

/// Kills each `runc exec` for a container or sandbox. runc hangs if its error is longer than a pipe, and the shim then does not end
/// the container. Blocks.
pub(super) fn kill_execs(id: &str, socket: &Path) {
    for process in processes().filter(|process| has_word(*process, "exec")) {
        let shim = parent_of(process).filter(|parent| is_shim(*parent, socket));
        // runc names the container, and the shim its sandbox.
        if shim.is_some_and(|shim| has_word(process, id) || has_word(shim, id)) {
            tracing::warn!(process, "killing a command that the runtime has not started");
            let _ = kill(Pid::from_raw(process), Signal::SIGKILL);
        }
    }
}

/// Returns the parent of a process that has ended, if the parent has not noticed it yet.
fn parent_of_zombie(process: i32) -> Option<i32> {
    status_field(process, "State:").filter(|state| state.starts_with('Z'))?;
    parent_of(process)
}

fn parent_of(process: i32) -> Option<i32> {
    status_field(process, "PPid:")?.parse().ok()
}

fn status_field(process: i32, name: &str) -> Option<String> {
    let status = trireme_node_base::paths::read_lossy(format!("/proc/{process}/status")).ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix(name))?;
    Some(value.trim().to_owned())
}

/// Returns the shims of the containerd at `socket`.
fn shims(socket: &Path) -> Vec<i32> {
    processes().filter(|process| is_shim(*process, socket)).collect()
}

/// Returns the ids of all processes.
pub(super) fn processes() -> impl Iterator<Item = i32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns the beginning of a process's command line; an empty one if it has exited.
pub(super) fn command_line(process: i32) -> Vec<u8> {
    let mut line = Vec::new();
    let file = std::fs::File::open(format!("/proc/{process}/cmdline"));
    let read = file.and_then(|file| file.take(limits::COMMAND_LINE_MAX_BYTES).read_to_end(&mut line));
    read.map_or_else(|_| Vec::new(), |_| line)
}

/// Returns true if the command line of a process has this word.
pub(super) fn has_word(process: i32, wanted: &str) -> bool {
    let command = command_line(process);
    command.split(|byte| *byte == 0).any(|word| word == wanted.as_bytes())
}

fn is_shim(process: i32, socket: &Path) -> bool {
    // A pod's process can take the command line of a shim.
    let namespace = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/pid")).ok();
    is_shim_of(&command_line(process), socket) && namespace(&process.to_string()) == namespace("self")
}

/// Returns true if a command line is that of a shim. Its words end with zero bytes.
fn is_shim_of(command: &[u8], socket: &Path) -> bool {
    let words: Vec<&[u8]> = command.split(|byte| *byte == 0).collect();
    let program = words.first().and_then(|word| std::str::from_utf8(word).ok());
    let name = program.and_then(|program| program.rsplit('/').next());
    let address = socket.as_os_str().as_encoded_bytes();
    name.is_some_and(|name| name.starts_with(SHIM_PREFIX)) && words.iter().skip(1).any(|word| *word == address)
}

/// Returns the sandbox that a shim was started for, from its command line.
fn sandbox_of(command: &[u8]) -> Option<String> {
    let mut words = command.split(|byte| *byte == 0);
    words.find(|word| *word == b"-id")?;
    String::from_utf8(words.next()?.to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::mount::{MsFlags, mount};
    use nix::sched::{CloneFlags, unshare};

    #[test]
    fn only_the_beginning_of_a_command_line_is_read() {
        let limit = usize::try_from(limits::COMMAND_LINE_MAX_BYTES).unwrap();
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", "echo; read line", &"x".repeat(limit)]);
        let piped = std::process::Stdio::piped;
        let mut child = shell.stdin(piped()).stdout(piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let line = command_line(i32::try_from(child.id()).unwrap());
        child.wait().unwrap();
        assert_eq!(line.len(), limit);
    }

    #[test]
    fn a_process_cannot_hide_behind_its_name() {
        let is_found = std::thread::spawn(|| {
            std::fs::write("/proc/thread-self/comm", b"\xff").unwrap();
            status_field(nix::unistd::gettid().as_raw(), "PPid:").is_some()
        });
        assert!(is_found.join().unwrap());
    }

    #[test]
    fn a_shim_names_its_sandbox() {
        let command = b"/usr/bin/containerd-shim-runc-v2\0-namespace\0k8s.io\0-id\0s1\0-address\0/run/a.sock\0";
        assert_eq!(sandbox_of(command).as_deref(), Some("s1"));
        assert_eq!(sandbox_of(b""), None);
    }

    #[test]
    fn only_network_namespaces_without_processes_are_removed() {
        if !trireme_require::root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let [used, unused, unmounted] = ["used", "unused", "unmounted"].map(|name| directory.path().join(name));
        for file in [&used, &unused, &unmounted] {
            std::fs::write(file, "").unwrap();
        }
        let hold = |file: &Path| {
            let own = Some("/proc/thread-self/ns/net");
            mount(own, file, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
        };
        hold(&used);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                unshare(CloneFlags::CLONE_NEWNET).unwrap();
                hold(&unused);
            });
        });
        let socket = Path::new("/none");
        Leftovers::find(socket, directory.path()).remove_unused(&Inventory::default(), socket);
        let kept = [&used, &unused, &unmounted].map(|file| file.exists());
        mounts::unmount(&used).unwrap();
        assert_eq!(kept, [true, false, false]);
    }

    #[test]
    fn only_the_roots_of_removed_containers_are_unmounted() {
        if !trireme_require::root() {
            return;
        }
        let bundles = tempfile::tempdir().unwrap();
        let roots = ["removed", "running"].map(|id| bundles.path().join(id).join("rootfs"));
        for root in &roots {
            std::fs::create_dir_all(root).unwrap();
            mount(Some("tmpfs"), root, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
        }
        unmount_roots(bundles.path(), &["absent".to_owned(), "removed".to_owned()]);
        let left = mounts::below(bundles.path()).unwrap();
        mounts::unmount_below(bundles.path()).unwrap();
        assert_eq!(left, roots[1..]);
    }

    #[test]
    fn a_process_that_nobody_waits_for_has_a_parent() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let process = i32::try_from(child.id()).unwrap();
        let own = i32::try_from(std::process::id()).unwrap();
        let deadline = Instant::now() + Duration::from_secs(30);
        while parent_of_zombie(process) != Some(own) {
            assert!(Instant::now() < deadline, "the process has not ended");
            std::thread::yield_now();
        }
        child.wait().unwrap();
        assert_eq!(parent_of_zombie(process), None);
        assert_eq!(parent_of_zombie(own), None, "it runs");
    }

    #[test]
    fn only_shims_of_the_same_containerd_are_ended() {
        let socket = Path::new("/run/trireme/a/containerd.sock");
        for (command, expected) in [
            (
                "/usr/bin/containerd-shim-runc-v2\0-namespace\0k8s.io\0-address\0/run/trireme/a/containerd.sock\0",
                true,
            ),
            (
                "/usr/bin/containerd-shim-runc-v2\0-address\0/run/trireme/b/containerd.sock\0",
                false,
            ),
            ("ctr\0--address\0/run/trireme/a/containerd.sock\0", false),
            ("", false),
        ] {
            assert_eq!(is_shim_of(command.as_bytes(), socket), expected, "{command:?}");
        }
    }
}
