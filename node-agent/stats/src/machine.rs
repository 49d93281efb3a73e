//! Reads counters of the machine and of its processes from `/proc`.

use super::figures::{Figures, MemoryFigures};
use super::rate::Counters;
use std::collections::BTreeMap;
use trireme_pod::pressure::Supply;

/// Nanoseconds of the kernel's unit of processor time in `/proc`, which is 1/100 s on all supported architectures.
const NANOS_PER_TICK: u64 = 10_000_000;
const BYTES_PER_KIBIBYTE: u64 = 1_024;
/// Fields of the first line of `/proc/stat` that count as use: user and nice, then system, interrupts and soft interrupts. The
/// others are idle time, time of other virtual machines, and time that `user` contains already.
const USER_FIELDS: &[usize] = &[0, 1];
const KERNEL_FIELDS: &[usize] = &[2, 5, 6];
/// Indexes in `/proc/<pid>/stat`, counted after the command name.
const STAT_SESSION: usize = 3;
/// Processor time in user mode and in the kernel, of the process and of its children that have ended.
const STAT_CPU: std::ops::Range<usize> = 11..15;

/// Reads the counters of the machine.
pub(super) fn read() -> Option<Counters> {
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    let memory = std::fs::read_to_string("/proc/meminfo").ok()?;
    Some(Counters {
        cpu_nanos: busy_nanos(&stat)?,
        memory_bytes: working_set(&memory)?,
    })
}

/// Returns the machine's use of processors and memory as monitoring shows it, and the size of its memory in bytes.
pub(super) fn figures() -> (Figures, u64) {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let (stat, meminfo) = (read("/proc/stat"), read("/proc/meminfo"));
    let cpu = |fields| sum_of(&stat, fields).unwrap_or(0);
    let (cpu_user_nanos, cpu_system_nanos) = (cpu(USER_FIELDS), cpu(KERNEL_FIELDS));
    let bytes = |name: &str| kibibytes(&meminfo, name).unwrap_or(0) * BYTES_PER_KIBIBYTE;
    let figures = Figures {
        cpu_nanos: cpu_user_nanos + cpu_system_nanos,
        cpu_user_nanos,
        cpu_system_nanos,
        memory: MemoryFigures {
            usage: bytes("MemTotal:").saturating_sub(bytes("MemFree:")),
            working_set: working_set(&meminfo).unwrap_or(0),
            rss: bytes("AnonPages:"),
            cache: bytes("Cached:"),
            mapped_files: bytes("Mapped:"),
            swap: bytes("SwapTotal:").saturating_sub(bytes("SwapFree:")),
            ..MemoryFigures::default()
        },
        ..Figures::default()
    };
    (figures, bytes("MemTotal:"))
}

fn busy_nanos(stat: &str) -> Option<u64> {
    Some(sum_of(stat, USER_FIELDS)? + sum_of(stat, KERNEL_FIELDS)?)
}

/// Returns the sum of some fields of the first line of `/proc/stat`, in nanoseconds.
fn sum_of(stat: &str, indexes: &[usize]) -> Option<u64> {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let fields: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let ticks: u64 = indexes.iter().filter_map(|index| fields.get(*index)).sum();
    Some(ticks.saturating_mul(NANOS_PER_TICK))
}

/// Returns how much memory is left, counted as in Kubernetes: inactive file caches are free.
pub fn memory() -> Option<Supply> {
    memory_left(&std::fs::read_to_string("/proc/meminfo").ok()?)
}

fn memory_left(meminfo: &str) -> Option<Supply> {
    let bytes = |name| i64::try_from(kibibytes(meminfo, name)? * BYTES_PER_KIBIBYTE).ok();
    let capacity = bytes("MemTotal:")?;
    let unused = capacity - i64::try_from(working_set(meminfo)?).ok()?;
    // The kernel's own reserve counts as free, and can alone exceed the threshold.
    let available = unused.min(bytes("MemAvailable:").unwrap_or(unused));
    Some(Supply { available, capacity })
}

/// Returns how many process ids are left. Threads count too.
pub fn processes() -> Option<Supply> {
    let read = |path: &str| std::fs::read_to_string(path).ok();
    let number = |path: &str| read(path)?.trim().parse::<i64>().ok();
    let capacity = number("/proc/sys/kernel/pid_max")?.min(number("/proc/sys/kernel/threads-max")?);
    Some(Supply {
        available: capacity - running_threads(&read("/proc/loadavg")?)?,
        capacity,
    })
}

/// Returns the number of threads from a text such as `0.20 0.18 0.12 1/80 11206`.
fn running_threads(loadavg: &str) -> Option<i64> {
    let (_, all) = loadavg.split_whitespace().nth(3)?.split_once('/')?;
    all.parse().ok()
}

/// Returns the used memory without inactive file caches, and without the kernel's caches of names and inodes. Those grow until
/// memory is full, so an idle node would evict its pods.
fn working_set(meminfo: &str) -> Option<u64> {
    let total = kibibytes(meminfo, "MemTotal:")?;
    let cache = |name| kibibytes(meminfo, name).unwrap_or(0);
    let rest = kibibytes(meminfo, "MemFree:")? + cache("Inactive(file):") + cache("SReclaimable:");
    Some(total.saturating_sub(rest) * BYTES_PER_KIBIBYTE)
}

/// Returns a value of a file with lines such as `MemTotal:  2048 kB`.
fn kibibytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Returns the session of a process, or `None` if it has ended.
pub(super) fn session_of(process: i32) -> Option<i32> {
    let text = trireme_node_base::paths::read_lossy(format!("/proc/{process}/stat")).ok()?;
    Some(process_stat(&text)?.0)
}

/// Returns session and processor time from `/proc/<pid>/stat`.
fn process_stat(text: &str) -> Option<(i32, u64)> {
    // The command name is in parentheses and can contain any character.
    let (_, after_name) = text.rsplit_once(')')?;
    let fields: Vec<&str> = after_name.split_whitespace().collect();
    let session = fields.get(STAT_SESSION)?.parse().ok()?;
    let ticks: u64 = fields
        .get(STAT_CPU)?
        .iter()
        .filter_map(|word| word.parse::<u64>().ok())
        .sum();
    Some((session, ticks.saturating_mul(NANOS_PER_TICK)))
}

/// Counters of all sessions with more than one process.
#[derive(Debug, Default)]
pub(super) struct Sessions(BTreeMap<i32, Counters>);

impl Sessions {
    /// Reads all processes. The leader of a session does not count: for a container it is the shim.
    pub(super) fn read() -> Self {
        let mut sessions = BTreeMap::new();
        for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
            let Some(process) = entry.file_name().to_str().and_then(|name| name.parse::<i32>().ok()) else {
                continue;
            };
            // A process can end at any time.
            let Ok(stat) = trireme_node_base::paths::read_lossy(entry.path().join("stat")) else {
                continue;
            };
            let Some((session, cpu_nanos)) = process_stat(&stat).filter(|(session, _)| *session != process) else {
                continue;
            };
            let status = trireme_node_base::paths::read_lossy(entry.path().join("status")).unwrap_or_default();
            let memory_bytes = kibibytes(&status, "VmRSS:").unwrap_or(0) * BYTES_PER_KIBIBYTE;
            let sum = sessions.entry(session).or_insert(Counters {
                cpu_nanos: 0,
                memory_bytes: 0,
            });
            sum.cpu_nanos += cpu_nanos;
            sum.memory_bytes += memory_bytes;
        }
        Self(sessions)
    }

    /// Returns the counters of one session.
    pub(super) fn counters(&self, session: i32) -> Option<Counters> {
        self.0.get(&session).copied()
    }
}

/// Returns the number of the machine's processes, without their threads.
pub(super) fn process_count() -> u64 {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    ids.count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_time_has_neither_idle_nor_stolen_time() {
        let stat = "cpu  1 20 300 4000 50000 600000 7000000 80000000 900000000 0\ncpu0 9 9 9 9\n";
        assert_eq!(busy_nanos(stat), Some(7_600_321 * NANOS_PER_TICK));
        assert_eq!(busy_nanos("intr 5\n"), None);
    }

    #[test]
    fn the_working_set_has_no_inactive_files() {
        let text = "MemTotal:  1000 kB\nMemFree:  300 kB\nInactive:  250 kB\nInactive(file):  200 kB\n";
        assert_eq!(working_set(text), Some(500 * 1_024));
        assert_eq!(
            working_set(&format!("{text}SReclaimable:  400 kB\n")),
            Some(100 * 1_024)
        );
        assert_eq!(working_set("MemTotal: 5 kB\n"), None);
    }

    #[test]
    fn a_command_name_can_hold_anything() {
        let text = "42 (a) b (c) S 1 42 7 0 -1 4194560 1 2 3 4 10 20 30 40 20 0 1 0 99 1 1";
        assert_eq!(process_stat(text), Some((7, 100 * NANOS_PER_TICK)));
        assert_eq!(process_stat("42 (a"), None);
    }

    #[test]
    fn threads_are_counted() {
        assert_eq!(running_threads("0.20 0.18 0.12 1/80 11206\n"), Some(80));
        assert_eq!(running_threads("0.20"), None);
        for supply in [memory().unwrap(), processes().unwrap()] {
            assert!(supply.available > 0 && supply.available < supply.capacity);
        }
    }

    #[test]
    fn this_machine_is_measured() {
        let counters = read().unwrap();
        assert!(counters.cpu_nanos > 0 && counters.memory_bytes > 0);
        let own = i32::try_from(std::process::id()).unwrap();
        let session = session_of(own).unwrap();
        if session != own {
            assert!(Sessions::read().counters(session).unwrap().memory_bytes > 0);
        }
    }

    #[test]
    fn the_reserve_of_the_kernel_is_not_available() {
        let text = "MemTotal: 1000 kB\nMemFree: 120 kB\nMemAvailable: 30 kB\n";
        assert_eq!(memory_left(text).unwrap().available, 30 * 1_024);
    }
}
