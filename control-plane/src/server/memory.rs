//! Measures the memory of this server, and tells the registry when it is short.

use std::{convert::Infallible, fs, path::Path, sync::Arc};

use crate::{
    limits::{MEMORY_CHECK_PERIOD, MEMORY_CRITICAL_PERCENT, MEMORY_HIGH_CHECKS, MEMORY_HIGH_PERCENT},
    registry::Registry,
};

/// Memory of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Memory {
    /// Anonymous memory in RAM. The kernel can drop the page cache, so that does not count.
    used_bytes: u64,
    /// Lowest limit of the machine and of the control groups around the process.
    limit_bytes: u64,
}

/// Tells a shortage from a short peak. No I/O, no clock.
#[derive(Debug, Default)]
struct Shortage {
    /// Number of consecutive measurements above [`MEMORY_HIGH_PERCENT`].
    high_checks: u32,
}

impl Shortage {
    /// Records a measurement. Returns true if memory is short.
    fn note(&mut self, memory: Memory) -> bool {
        let is_above = |percent: u64| memory.used_bytes > memory.limit_bytes / 100 * percent;
        self.high_checks = if is_above(MEMORY_CRITICAL_PERCENT) {
            MEMORY_HIGH_CHECKS
        } else if is_above(MEMORY_HIGH_PERCENT) {
            self.high_checks.saturating_add(1)
        } else {
            0
        };
        self.high_checks >= MEMORY_HIGH_CHECKS
    }
}

/// Measures for as long as the server runs. The limit can change meanwhile.
pub(super) async fn watch(registry: Arc<Registry>) -> Infallible {
    let mut shortage = Shortage::default();
    loop {
        // These files are not on a disk, so reading them does not block.
        if let Some(memory) = measure(|path| fs::read_to_string(path).ok()) {
            let is_short = shortage.note(memory);
            let Memory {
                used_bytes,
                limit_bytes,
            } = memory;
            match (registry.set_memory_short(is_short), is_short) {
                (true, true) => tracing::warn!(
                    used_bytes,
                    limit_bytes,
                    "memory is short; refusing new and larger objects of users"
                ),
                (true, false) => tracing::info!(used_bytes, limit_bytes, "memory is no longer short"),
                (false, _) => {}
            }
        }
        tokio::time::sleep(MEMORY_CHECK_PERIOD).await;
    }
}

/// Reads the memory from the kernel's files; `None` if the use or all limits are unknown.
fn measure(read: impl Fn(&Path) -> Option<String>) -> Option<Memory> {
    let bytes_of = |file: &str, name: &str| {
        let text = read(Path::new(file))?;
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
        Some(kibibytes << 10)
    };
    let mut limits: Vec<u64> = bytes_of("/proc/meminfo", "MemTotal:").into_iter().collect();
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (root, file) = match fields.next() {
            Some("") => ("/sys/fs/cgroup", "memory.max"),
            Some("memory") => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => continue,
        };
        let own = Path::new(fields.next().unwrap_or_default().trim_start_matches('/'));
        for group in own.ancestors() {
            // A group of version 2 without a limit has the value `max`.
            let text = read(&Path::new(root).join(group).join(file));
            limits.extend(text.and_then(|text| text.trim().parse::<u64>().ok()));
        }
    }
    Some(Memory {
        used_bytes: bytes_of("/proc/self/status", "RssAnon:")?,
        limit_bytes: limits.into_iter().min()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_short_if_it_stays_high_or_is_nearly_gone() {
        let mut shortage = Shortage::default();
        let mut note = |used_bytes| {
            shortage.note(Memory {
                used_bytes,
                limit_bytes: 100,
            })
        };
        for _ in 0..2 {
            assert!(!note(MEMORY_HIGH_PERCENT));
            for _ in 1..MEMORY_HIGH_CHECKS {
                assert!(!note(MEMORY_CRITICAL_PERCENT), "a short peak");
            }
        }
        assert!(note(MEMORY_HIGH_PERCENT + 1));
        assert!(!note(MEMORY_HIGH_PERCENT));
        assert!(note(MEMORY_CRITICAL_PERCENT + 1));
        assert!(note(MEMORY_HIGH_PERCENT + 1));
        assert!(!note(MEMORY_HIGH_PERCENT));
    }

    #[test]
    fn the_lowest_limit_counts_and_the_page_cache_does_not() {
        for (groups, limit_bytes) in [
            ("", 8_192),
            ("0::/free\n", 8_192),
            ("0::/slice/server\n", 4_000),
            ("5:cpu:/slice\n4:memory:/hidden/container\n0::/\n", 3_000),
        ] {
            let files = [
                ("/proc/self/cgroup", groups),
                ("/proc/self/status", "VmRSS:\t 7 kB\nRssAnon:\t 2 kB\nRssFile:\t 5 kB\n"),
                ("/proc/meminfo", "MemTotal:   8 kB\n"),
                ("/sys/fs/cgroup/slice/server/memory.max", "max\n"),
                ("/sys/fs/cgroup/slice/memory.max", "4000\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n"),
            ];
            let measured = measure(|path| {
                let found = files.iter().find(|(name, _)| Path::new(name) == path);
                found.map(|(_, text)| (*text).to_owned())
            });
            let expected = Memory {
                used_bytes: 2_048,
                limit_bytes,
            };
            assert_eq!(measured, Some(expected), "{groups}");
        }
        assert_eq!(measure(|_| None), None);
    }
}
