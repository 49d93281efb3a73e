//! Identifies processes by id and start time, because the kernel reuses ids.

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use trireme_node_base::time::boot_id;

/// Index of the state in `/proc/<pid>/stat`, counted after the command name.
const STAT_STATE: usize = 0;
/// Index of the process group.
const STAT_GROUP: usize = 2;
/// Index of the start time, which is in clock ticks since boot.
const STAT_START_TIME: usize = 19;

/// Identity of a process since the last boot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessIdentity {
    pub(crate) pid: i32,
    start_time_ticks: u64,
    boot_id: String,
}

impl ProcessIdentity {
    /// Reads the identity of a running process, or `None` if it has exited.
    pub(crate) fn of(pid: i32) -> Option<Self> {
        let (_, start_time_ticks) = stat(pid)?;
        Some(Self {
            pid,
            start_time_ticks,
            boot_id: boot_id(),
        })
    }

    /// Returns true if exactly this process is running. A zombie does not count.
    pub(crate) fn is_alive(&self) -> bool {
        let same_boot = self.boot_id == boot_id();
        same_boot
            && stat(self.pid)
                .is_some_and(|(state, start)| start == self.start_time_ticks && !matches!(state, 'Z' | 'X'))
    }

    /// Sends a signal to the process group that this process leads, if it is still running.
    pub(crate) fn signal_group(&self, signal: Signal) {
        if self.is_alive() {
            // The group may have exited in the meantime.
            let _ = killpg(Pid::from_raw(self.pid), signal);
        }
    }
}

fn stat(pid: i32) -> Option<(char, u64)> {
    let fields = stat_fields(pid)?;
    let state = fields.get(STAT_STATE)?.chars().next()?;
    Some((state, fields.get(STAT_START_TIME)?.parse().ok()?))
}

/// Returns the leader of the process group to which a process belongs.
pub(super) fn group_of(pid: i32) -> Option<i32> {
    stat_fields(pid)?.get(STAT_GROUP)?.parse().ok()
}

fn stat_fields(pid: i32) -> Option<Vec<String>> {
    let text = trireme_node_base::paths::read_lossy(format!("/proc/{pid}/stat")).ok()?;
    // The command name is in parentheses and can contain any character.
    let (_, after_name) = text.rsplit_once(')')?;
    Some(after_name.split_whitespace().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_alive_and_a_namesake_is_not() {
        let pid = i32::try_from(std::process::id()).unwrap();
        let mut identity = ProcessIdentity::of(pid).unwrap();
        assert!(identity.is_alive());
        identity.start_time_ticks += 1;
        assert!(!identity.is_alive(), "another process under the same number");
    }

    #[test]
    fn a_process_of_an_earlier_boot_is_dead() {
        let pid = i32::try_from(std::process::id()).unwrap();
        let mut identity = ProcessIdentity::of(pid).unwrap();
        identity.boot_id = "another".to_owned();
        assert!(!identity.is_alive());
    }
}
