//! Detailed counters of a control group, and of network interfaces, for monitoring. Read on request.

use super::cgroup::{ControlGroup, Place};
use std::collections::BTreeMap;
use std::path::Path;
use trireme_node_base::cgroups::processes_below;

const NANOS_PER_MICRO: u64 = 1_000;
/// Nanoseconds of the unit of processor time in cgroup v1.
const NANOS_PER_TICK: u64 = 10_000_000;
/// Limits from this value on are the kernel's way to say that there is none.
const UNLIMITED_BYTES: u64 = 1 << 62;
/// Fields of `/proc/<pid>/net/dev` after the interface's name.
const NETWORK_FIELDS: [usize; 8] = [0, 1, 2, 3, 8, 9, 10, 11];

/// Counters of a control group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Figures {
    pub(super) cpu_nanos: u64,
    pub(super) cpu_user_nanos: u64,
    pub(super) cpu_system_nanos: u64,
    /// Scheduling periods, those in which the group had to wait, and the nanoseconds that it waited.
    pub(super) throttling: Option<[u64; 3]>,
    pub(super) memory: MemoryFigures,
    pub(super) processes: u64,
    /// Threads of all processes, with their main threads.
    pub(super) threads: u64,
    pub(super) devices: Vec<DeviceFigures>,
}

/// Memory of a control group, in bytes unless the name says otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MemoryFigures {
    pub(super) usage: u64,
    /// Usage without inactive file caches.
    pub(super) working_set: u64,
    pub(super) rss: u64,
    pub(super) cache: u64,
    pub(super) mapped_files: u64,
    pub(super) swap: u64,
    pub(super) peak: u64,
    pub(super) limit: Option<u64>,
    /// Number of times that the limit was reached.
    pub(super) failures: u64,
    pub(super) page_faults: u64,
    pub(super) major_page_faults: u64,
    /// Processes that the kernel killed because memory ran out.
    pub(super) kills: u64,
}

/// Input and output of a control group on one device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DeviceFigures {
    /// Path such as `/dev/sda`.
    pub(super) device: String,
    pub(super) reads: u64,
    pub(super) writes: u64,
    pub(super) read_bytes: u64,
    pub(super) written_bytes: u64,
}

/// Counters of a network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct InterfaceFigures {
    pub(super) name: String,
    /// Bytes, packets, errors and dropped packets.
    pub(super) received: [u64; 4],
    pub(super) sent: [u64; 4],
}

fn number(path: &Path) -> Option<u64> {
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// Reads a file with lines such as `usage_usec 1234`. A missing file is empty.
fn table(path: &Path) -> BTreeMap<String, u64> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    lines
        .filter_map(|(name, value)| Some((name.to_owned(), value.trim().parse().ok()?)))
        .collect()
}

impl ControlGroup {
    /// Reads all counters. Returns `None` if the group is gone.
    pub(super) fn figures(&self) -> Option<Figures> {
        let counters = self.read()?;
        let (Place::V1(directory) | Place::V2(directory)) = &self.memory;
        let mut figures = Figures {
            cpu_nanos: counters.cpu_nanos,
            processes: processes_below(directory).len() as u64,
            threads: self.threads().unwrap_or(0),
            ..Figures::default()
        };
        read_cpu_times(&self.cpu, &mut figures);
        if let Some(place) = &self.quota {
            figures.throttling = read_throttling(place);
        }
        figures.memory = read_memory(&self.memory, counters.memory_bytes);
        if let Some(place) = &self.io {
            figures.devices = read_devices(place);
        }
        Some(figures)
    }
}

fn read_cpu_times(place: &Place, figures: &mut Figures) {
    let (table, [user, system], unit) = match place {
        Place::V1(directory) => (
            table(&directory.join("cpuacct.stat")),
            ["user", "system"],
            NANOS_PER_TICK,
        ),
        Place::V2(directory) => (
            table(&directory.join("cpu.stat")),
            ["user_usec", "system_usec"],
            NANOS_PER_MICRO,
        ),
    };
    let nanos = |name| table.get(name).copied().unwrap_or(0).saturating_mul(unit);
    (figures.cpu_user_nanos, figures.cpu_system_nanos) = (nanos(user), nanos(system));
}

fn read_throttling(place: &Place) -> Option<[u64; 3]> {
    let (Place::V1(directory) | Place::V2(directory)) = place;
    let table = table(&directory.join("cpu.stat"));
    let micros = table
        .get("throttled_usec")
        .map(|micros| micros.saturating_mul(NANOS_PER_MICRO));
    let nanos = micros.or_else(|| table.get("throttled_time").copied())?;
    Some([*table.get("nr_periods")?, *table.get("nr_throttled")?, nanos])
}

fn read_memory(place: &Place, working_set: u64) -> MemoryFigures {
    let (Place::V1(directory) | Place::V2(directory)) = place;
    let statistics = table(&directory.join("memory.stat"));
    let read = |file: &str| number(&directory.join(file)).unwrap_or(0);
    let value = |name: &str| statistics.get(name).copied().unwrap_or(0);
    match place {
        Place::V1(_) => MemoryFigures {
            usage: read("memory.usage_in_bytes"),
            working_set,
            rss: value("total_rss"),
            cache: value("total_cache"),
            mapped_files: value("total_mapped_file"),
            swap: value("total_swap"),
            peak: read("memory.max_usage_in_bytes"),
            limit: Some(read("memory.limit_in_bytes")).filter(|limit| *limit < UNLIMITED_BYTES),
            failures: read("memory.failcnt"),
            page_faults: value("total_pgfault"),
            major_page_faults: value("total_pgmajfault"),
            kills: table(&directory.join("memory.oom_control"))
                .get("oom_kill")
                .copied()
                .unwrap_or(0),
        },
        Place::V2(_) => {
            let events = table(&directory.join("memory.events"));
            MemoryFigures {
                usage: read("memory.current"),
                working_set,
                rss: value("anon"),
                cache: value("file"),
                mapped_files: value("file_mapped"),
                swap: read("memory.swap.current"),
                peak: read("memory.peak"),
                // Without a limit, the file has the word `max`.
                limit: number(&directory.join("memory.max")),
                failures: events.get("max").copied().unwrap_or(0),
                page_faults: value("pgfault"),
                major_page_faults: value("pgmajfault"),
                kills: events.get("oom_kill").copied().unwrap_or(0),
            }
        }
    }
}

fn read_devices(place: &Place) -> Vec<DeviceFigures> {
    let read = |directory: &Path, file: &str| std::fs::read_to_string(directory.join(file)).unwrap_or_default();
    let mut devices: BTreeMap<String, DeviceFigures> = BTreeMap::new();
    match place {
        Place::V1(directory) => {
            for (file, in_bytes) in [
                ("blkio.throttle.io_service_bytes", true),
                ("blkio.throttle.io_serviced", false),
            ] {
                for (device, operation, value) in v1_operations(&read(directory, file)) {
                    let figures = devices.entry(device).or_default();
                    match (operation, in_bytes) {
                        ("Read", true) => figures.read_bytes = value,
                        ("Read", false) => figures.reads = value,
                        ("Write", true) => figures.written_bytes = value,
                        ("Write", false) => figures.writes = value,
                        _ => {}
                    }
                }
            }
        }
        Place::V2(directory) => devices = v2_operations(&read(directory, "io.stat")),
    }
    let named = devices.into_iter().filter_map(|(number, figures)| {
        Some(DeviceFigures {
            device: device_name(&number)?,
            ..figures
        })
    });
    named.collect()
}

/// Parses lines such as `8:0 Read 4096`. Returns device, operation and value.
fn v1_operations(text: &str) -> Vec<(String, &str, u64)> {
    let lines = text.lines().filter_map(|line| {
        let mut words = line.split(' ');
        let (device, operation) = (words.next()?, words.next()?);
        Some((device.to_owned(), operation, words.next()?.parse().ok()?))
    });
    lines.collect()
}

/// Parses lines such as `8:0 rbytes=1 wbytes=2 rios=3 wios=4 dbytes=0 dios=0`.
fn v2_operations(text: &str) -> BTreeMap<String, DeviceFigures> {
    let lines = text.lines().filter_map(|line| {
        let (device, values) = line.split_once(' ')?;
        let values: BTreeMap<&str, &str> = values.split(' ').filter_map(|pair| pair.split_once('=')).collect();
        let value = |name: &str| values.get(name).and_then(|text| text.parse().ok()).unwrap_or(0);
        let figures = DeviceFigures {
            device: String::new(),
            reads: value("rios"),
            writes: value("wios"),
            read_bytes: value("rbytes"),
            written_bytes: value("wbytes"),
        };
        Some((device.to_owned(), figures))
    });
    lines.collect()
}

/// Returns the path of a device with a number such as `8:0`.
fn device_name(number: &str) -> Option<String> {
    let text = std::fs::read_to_string(format!("/sys/dev/block/{number}/uevent")).ok()?;
    let name = text.lines().find_map(|line| line.strip_prefix("DEVNAME="))?;
    Some(format!("/dev/{name}"))
}

/// Reads the network interfaces that a process sees, without the loopback interface.
pub(super) fn interfaces(process: &str) -> Vec<InterfaceFigures> {
    let text = trireme_node_base::paths::read_lossy(format!("/proc/{process}/net/dev")).unwrap_or_default();
    parse_interfaces(&text)
}

fn parse_interfaces(text: &str) -> Vec<InterfaceFigures> {
    let lines = text.lines().filter_map(|line| {
        let (name, values) = line.split_once(':')?;
        let values: Vec<u64> = values.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        let mut found = NETWORK_FIELDS.iter().map(|field| values.get(*field).copied());
        let mut take =
            || -> Option<[u64; 4]> { Some([found.next()??, found.next()??, found.next()??, found.next()??]) };
        Some(InterfaceFigures {
            name: name.trim().to_owned(),
            received: take()?,
            sent: take()?,
        })
    });
    lines.filter(|interface| interface.name != "lo").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(directory: &Path, files: &[(&str, &str)]) {
        for (file, text) in files {
            std::fs::write(directory.join(file), text).unwrap();
        }
    }

    #[test]
    fn memory_is_read_in_both_versions() {
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path().to_owned();
        write(
            &place,
            &[
                ("memory.usage_in_bytes", "100\n"),
                ("memory.limit_in_bytes", "9223372036854771712\n"),
                ("memory.oom_control", "oom_kill_disable 0\nunder_oom 0\noom_kill 3\n"),
                ("memory.current", "100\n"),
                ("memory.max", "200\n"),
                ("memory.events", "low 0\nmax 7\noom_kill 3\n"),
                ("memory.stat", "anon 5\ntotal_rss 5\nfile 6\ntotal_cache 6\n"),
            ],
        );
        let expected = |limit, failures| MemoryFigures {
            usage: 100,
            working_set: 80,
            rss: 5,
            cache: 6,
            limit,
            failures,
            kills: 3,
            ..MemoryFigures::default()
        };
        assert_eq!(read_memory(&Place::V1(place.clone()), 80), expected(None, 0));
        assert_eq!(read_memory(&Place::V2(place.clone()), 80), expected(Some(200), 7));
        write(
            &place,
            &[("cpu.stat", "nr_periods 9\nnr_throttled 2\nthrottled_time 5000\n")],
        );
        assert_eq!(read_throttling(&Place::V1(place.clone())), Some([9, 2, 5_000]));
        write(
            &place,
            &[(
                "cpu.stat",
                "usage_usec 1\nnr_periods 9\nnr_throttled 2\nthrottled_usec 5\n",
            )],
        );
        assert_eq!(read_throttling(&Place::V2(place)), Some([9, 2, 5_000]));
    }

    #[test]
    fn threads_do_not_count_as_processes() {
        let root = tempfile::tempdir().unwrap();
        let group = crate::cgroup::testing::unified(root.path(), "c1", 5, 1_000);
        let (own, below) = (root.path().join("c1"), root.path().join("c1/below"));
        std::fs::create_dir(&below).unwrap();
        write(&own, &[("cgroup.procs", "10\n11\n"), ("pids.current", "9\n")]);
        write(&below, &[("cgroup.procs", "12\n")]);
        let figures = group.figures().unwrap();
        assert_eq!((figures.processes, figures.threads), (3, 9));
    }

    #[test]
    fn devices_and_interfaces_are_parsed() {
        let lines = v1_operations("8:0 Read 4096\n8:0 Write 1\nTotal 5\n");
        assert_eq!(
            lines,
            [("8:0".to_owned(), "Read", 4_096), ("8:0".to_owned(), "Write", 1)]
        );
        let found = v2_operations("8:0 rbytes=1 wbytes=2 rios=3 wios=4 dbytes=0 dios=0\n");
        assert_eq!((found["8:0"].reads, found["8:0"].written_bytes), (3, 2));
        let text = "Inter-|   Receive |  Transmit\n face |bytes packets\n    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n  \
                    eth0: 10 11 12 13 0 0 0 0 20 21 22 23 0 0 0 0\n";
        let expected = InterfaceFigures {
            name: "eth0".to_owned(),
            received: [10, 11, 12, 13],
            sent: [20, 21, 22, 23],
        };
        assert_eq!(parse_interfaces(text), [expected]);
    }
}
