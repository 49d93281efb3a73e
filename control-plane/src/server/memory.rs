//! Measures the memory of this server, and tells the registry how much of it one namespace may take. The limits on requests in
//! progress follow its memory limit.

use std::{convert::Infallible, fs, path::Path, sync::Arc};

use trireme_base::limits::{
    MEMORY_CHECK_PERIOD, MEMORY_CRITICAL_PERCENT, MEMORY_HIGH_PERCENT, NAMESPACE_BYTES_A_FREE_BYTE, scaled,
    scaled::{RESPONSE_BYTES, Scaled},
};
use trireme_registry::{Registry, world_cache::WorldCache};

/// Memory of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Memory {
    /// Anonymous memory in RAM. The kernel can drop the page cache, so that does not count.
    used_bytes: u64,
    /// Lowest limit of the machine and of the control groups around the process.
    limit_bytes: u64,
}

impl Memory {
    /// Returns the footprint from which on a namespace may not grow, in bytes; `None` if memory is not short.
    ///
    /// The limit falls as the memory fills. So a growing namespace meets it while memory is left for the smaller ones, even if
    /// its footprint is estimated too low. The rule is that of Choudhury and Hahne for shared buffers ("dynamic thresholds").
    fn footprint_max_bytes(self) -> Option<u64> {
        let level = |percent: u64| self.limit_bytes / 100 * percent;
        let free_bytes = level(MEMORY_CRITICAL_PERCENT).saturating_sub(self.used_bytes);
        (self.used_bytes > level(MEMORY_HIGH_PERCENT)).then(|| free_bytes.saturating_mul(NAMESPACE_BYTES_A_FREE_BYTE))
    }
}

/// Measures for as long as the server runs. The limit can change meanwhile.
pub(super) async fn watch(registry: Arc<Registry>, world: Arc<WorldCache>) -> Infallible {
    let mut logged = None;
    loop {
        // These files are not on a disk, so reading them does not block.
        if let Some(memory) = measure(|path| fs::read_to_string(path).ok()) {
            scaled::follow_memory_limit(memory.limit_bytes);
            registry.limit_responses(RESPONSE_BYTES.map(Scaled::now));
            // A copy is smaller than the process.
            world.allow_copies(memory.used_bytes <= memory.limit_bytes / 2);
            let max_bytes = memory.footprint_max_bytes();
            registry.limit_footprints(max_bytes);
            let refuses_all = max_bytes.map(|bytes| bytes == 0);
            if refuses_all != logged {
                logged = refuses_all;
                log_change(memory, refuses_all, &world);
            }
        }
        tokio::time::sleep(MEMORY_CHECK_PERIOD).await;
    }
}

/// Logs a new level of shortage. `refuses_all` is `None` if there is no shortage.
fn log_change(memory: Memory, refuses_all: Option<bool>, world: &WorldCache) {
    let Memory {
        used_bytes,
        limit_bytes,
    } = memory;
    let Some(refuses_all) = refuses_all else {
        tracing::info!(used_bytes, limit_bytes, "memory is no longer short");
        return;
    };
    let (largest_namespace, its_bytes) = world.largest_footprint().unwrap_or_default();
    let refused = if refuses_all { "all" } else { "the largest" };
    tracing::warn!(
        used_bytes,
        limit_bytes,
        ?largest_namespace,
        its_bytes,
        "memory is short; refusing new and larger objects of users in {refused} namespaces"
    );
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

    /// Returns the largest footprint at a use of memory. Both are in percent of the limit.
    fn footprint_max(used_bytes: u64) -> Option<u64> {
        let memory = Memory {
            used_bytes,
            limit_bytes: 100,
        };
        memory.footprint_max_bytes()
    }

    #[test]
    fn footprints_have_a_limit_only_while_memory_is_short() {
        assert_eq!(footprint_max(MEMORY_HIGH_PERCENT), None);
        assert_eq!(
            footprint_max(MEMORY_CRITICAL_PERCENT - 1),
            Some(NAMESPACE_BYTES_A_FREE_BYTE)
        );
        assert_eq!(footprint_max(MEMORY_CRITICAL_PERCENT), Some(0));
        assert_eq!(footprint_max(101), Some(0));
    }

    #[test]
    fn a_growing_namespace_stops_while_smaller_ones_have_room() {
        // Use by others, factor by which the estimate is too low, and the use at which the namespace is refused.
        for (others, error, expected) in [(10_u64, 1_u64, 61), (10, 4, 73), (40, 1, 67), (60, 1, 74)] {
            let is_refused = |used: &u64| footprint_max(*used).is_some_and(|max| (used - others) / error >= max);
            assert_eq!((others..100).find(is_refused), Some(expected));
            assert!(footprint_max(expected) > Some(10));
        }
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
