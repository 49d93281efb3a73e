//! Reads the facts about this machine that `checks` judges.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;

use jiff::Timestamp;
use nix::sys::statfs::{NFS_SUPER_MAGIC, SMB_SUPER_MAGIC, TMPFS_MAGIC, statfs};
use nix::sys::statvfs::statvfs;
use trireme_runtime::containerd;

use super::checks::{Clock, Disk, Machine, Medium, Port, PortState};

/// Programs that run pods for other distributions of Kubernetes.
const OTHER_AGENTS: [&str; 4] = ["kubelet", "k3s-server", "k3s-agent", "k0s"];

/// Reads the facts. `data_dir` need not exist.
pub(crate) fn look(data_dir: &Path) -> Machine {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    Machine {
        is_root: nix::unistd::geteuid().is_root(),
        kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
        controllers: controllers(&read("/sys/fs/cgroup/cgroup.controllers"), &read("/proc/cgroups")),
        disk: disk(data_dir),
        clock: clock(),
        has_containerd: containerd::is_installed(),
        others: processes()
            .into_iter()
            .filter_map(|(_, name)| OTHER_AGENTS.contains(&name.as_str()).then_some(name))
            .collect(),
    }
}

/// Returns the controllers of cgroup v2, or if there are none, the enabled ones of v1.
fn controllers(unified: &str, table: &str) -> Vec<String> {
    if !unified.trim().is_empty() {
        return unified.split_whitespace().map(str::to_owned).collect();
    }
    // The fields are: name, hierarchy, number of groups, and 1 if it is enabled.
    let lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    lines
        .filter_map(|fields| matches!(fields[..], [_, _, _, "1"]).then(|| fields[0].to_owned()))
        .collect()
}

fn disk(data_dir: &Path) -> Disk {
    let place = data_dir.ancestors().find(|path| path.exists()).unwrap_or(data_dir);
    let medium = statfs(place).map_or(Medium::Disk, |found| match found.filesystem_type() {
        TMPFS_MAGIC => Medium::Memory,
        NFS_SUPER_MAGIC | SMB_SUPER_MAGIC => Medium::Network,
        _ => Medium::Disk,
    });
    let bytes = |blocks: u64, size: u64| blocks.saturating_mul(size);
    statvfs(place).map_or(Disk::default(), |found| Disk {
        available_bytes: bytes(found.blocks_available(), found.fragment_size()),
        total_bytes: bytes(found.blocks(), found.fragment_size()),
        medium,
    })
}

fn clock() -> Clock {
    let program = std::env::current_exe().and_then(|path| path.metadata()?.modified());
    let written = program.ok().and_then(|time| Timestamp::try_from(time).ok());
    if written.is_some_and(|written| Timestamp::now() < written) {
        return Clock::Wrong;
    }
    let asked = Command::new("timedatectl")
        .args(["show", "--property=NTPSynchronized", "--value"])
        .output();
    match asked.as_ref().map(|output| output.stdout.trim_ascii()) {
        Ok(b"yes") => Clock::Synchronized,
        Ok(b"no") => Clock::Free,
        _ => Clock::Unknown,
    }
}

/// Tries an address at which a server is to listen.
pub(crate) fn port(flag: &'static str, address: SocketAddr) -> Port {
    let state = match TcpListener::bind(address) {
        Ok(_) => PortState::Free,
        Err(error) if error.kind() == ErrorKind::AddrInUse => PortState::InUse(listener(address.port())),
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => PortState::NotHere,
        Err(error) => PortState::Other(error.to_string()),
    };
    Port { flag, address, state }
}

/// Finds the process that listens on a port.
fn listener(port: u16) -> Option<String> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| std::fs::read_to_string(path).unwrap_or_default());
    let sockets: Vec<PathBuf> = tables
        .iter()
        .flat_map(|table| inodes(table, port))
        .map(|inode| format!("socket:[{inode}]").into())
        .collect();
    process_with(|file| sockets.iter().any(|socket| socket == file))
}

/// Finds a process that has files open below a directory.
pub(crate) fn user_of(directory: &Path) -> Option<String> {
    process_with(|file| file.starts_with(directory))
}

/// Finds a process that has such a file or socket open: `nginx (process 812)`.
fn process_with(is_wanted: impl Fn(&Path) -> bool) -> Option<String> {
    let has_it = |process: &(u32, String)| {
        let files = std::fs::read_dir(format!("/proc/{}/fd", process.0));
        let mut files = files.into_iter().flatten().flatten();
        files.any(|file| std::fs::read_link(file.path()).is_ok_and(|target| is_wanted(&target)))
    };
    let (id, name) = processes().into_iter().find(has_it)?;
    Some(format!("{name} (process {id})"))
}

/// Returns the inodes of the sockets that listen on a port, from the text of `/proc/net/tcp`.
fn inodes(table: &str, port: u16) -> Vec<&str> {
    const LISTENING: &str = "0A";
    let port = format!(":{port:04X}");
    let lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let listening = lines.filter_map(|fields| match fields[..] {
        [_, local, _, LISTENING, _, _, _, _, _, inode, ..] if local.ends_with(&port) => Some(inode),
        _ => None,
    });
    listening.collect()
}

/// Returns the ids and names of all processes.
fn processes() -> Vec<(u32, String)> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter_map(|id: u32| {
        let name = std::fs::read_to_string(format!("/proc/{id}/comm")).ok()?;
        Some((id, name.trim_end().to_owned()))
    })
    .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn both_versions_of_control_groups_are_read() {
        let table = "#subsys_name\thierarchy\tnum_cgroups\tenabled\ncpu\t2\t9\t1\nmemory\t0\t9\t0\npids\t3\t9\t1\n";
        assert_eq!(controllers("", table), ["cpu", "pids"]);
        assert_eq!(controllers("cpuset cpu memory\n", table), ["cpuset", "cpu", "memory"]);
    }

    #[test]
    fn the_program_that_uses_a_port_is_named() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let PortState::InUse(Some(program)) = port("--listen", address).state else {
            panic!("{address} is in use by this test");
        };
        assert!(
            program.ends_with(&format!("(process {})", std::process::id())),
            "{program}"
        );
        drop(taken);
        assert_eq!(
            port("--listen", "192.0.2.1:50000".parse().unwrap()).state,
            PortState::NotHere
        );
    }

    #[test]
    fn the_program_that_uses_a_directory_is_named() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(user_of(directory.path()), None);
        let _file = std::fs::File::create(directory.path().join("lock")).unwrap();
        assert!(user_of(directory.path()).is_some());
    }

    #[test]
    fn a_directory_that_does_not_exist_yet_has_a_disk() {
        let directory = tempfile::tempdir().unwrap();
        let machine = look(&directory.path().join("a/b"));
        assert!(
            machine.disk.total_bytes > 0 && !machine.kernel.is_empty(),
            "{machine:?}"
        );
    }
}
