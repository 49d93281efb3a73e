//! Limits of a control group, and the files that set them in cgroup v1 and v2. Pure.

use crate::huge_pages::PageSize;
use crate::resources;
use crate::resources::{MILLI_PER_UNIT, QosClass};
use trireme_proto::api::core::v1::PodSpec;

/// One scheduling period, in microseconds.
pub const CPU_PERIOD_MICROS: i64 = 100_000;
/// Minimum CPU quota that the kernel accepts for one period, in microseconds.
const CPU_QUOTA_MIN_MICROS: i64 = 1_000;
const CPU_SHARES_PER_CPU: i64 = 1_024;
const CPU_SHARES_MIN: i64 = 2;
const CPU_SHARES_MAX: i64 = 262_144;
const CPU_WEIGHT_MAX: i64 = 10_000;

/// Converts requested CPU to the weight against others in cgroup v1.
pub fn cpu_shares(request_millis: i64) -> i64 {
    let shares = request_millis.saturating_mul(CPU_SHARES_PER_CPU) / 1_000;
    shares.clamp(CPU_SHARES_MIN, CPU_SHARES_MAX)
}

/// Returns the CPU quota for one period, in microseconds. 0 means no limit.
pub fn cpu_quota_micros(limit_millis: i64) -> i64 {
    match limit_millis {
        0 => 0,
        limit => (limit.saturating_mul(CPU_PERIOD_MICROS) / 1_000).max(CPU_QUOTA_MIN_MICROS),
    }
}

/// Converts the weight of cgroup v1 to that of v2, as the kubelet does.
fn cpu_weight(shares: i64) -> i64 {
    1 + (shares - CPU_SHARES_MIN) * (CPU_WEIGHT_MAX - 1) / (CPU_SHARES_MAX - CPU_SHARES_MIN)
}

/// Version of control groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupVersion {
    /// One hierarchy for each controller.
    V1,
    /// One hierarchy.
    V2,
}

/// Limits of a control group. `None` means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    /// Weight against siblings, in the unit of cgroup v1.
    pub cpu_shares: i64,
    /// Processor time for one period, in microseconds.
    pub cpu_quota_micros: Option<i64>,
    /// Memory limit.
    pub memory_bytes: Option<i64>,
    /// PID limit (`pids.max`).
    pub processes: Option<i64>,
}

/// One setting: the controller, its file, and the content.
pub(super) type Setting = (&'static str, &'static str, String);

impl GroupSettings {
    /// Limits of a pod, as the kubelet sets them.
    pub fn of_pod(spec: &PodSpec, processes_max: Option<i64>) -> Self {
        let unlimited = Self {
            cpu_shares: CPU_SHARES_MIN,
            cpu_quota_micros: None,
            memory_bytes: None,
            processes: processes_max,
        };
        if QosClass::of(spec) == QosClass::BestEffort {
            return unlimited;
        }
        let (requests, limits) = (resources::requests(spec), resources::limits(spec));
        let clamped = |amount: i128| i64::try_from(amount).unwrap_or(i64::MAX);
        let request_millis = clamped(requests.get("cpu").copied().unwrap_or(0));
        Self {
            cpu_shares: cpu_shares(request_millis),
            cpu_quota_micros: limits.get("cpu").map(|millis| cpu_quota_micros(clamped(*millis))),
            memory_bytes: limits.get("memory").map(|milli| clamped(*milli / MILLI_PER_UNIT)),
            ..unlimited
        }
    }

    /// Returns the larger of both for each limit.
    pub(crate) fn or_more(&self, other: &Self) -> Self {
        let larger = |one: Option<i64>, other: Option<i64>| Some(one?.max(other?));
        Self {
            cpu_shares: self.cpu_shares.max(other.cpu_shares),
            cpu_quota_micros: larger(self.cpu_quota_micros, other.cpu_quota_micros),
            memory_bytes: larger(self.memory_bytes, other.memory_bytes),
            processes: larger(self.processes, other.processes),
        }
    }

    /// Returns the files to write.
    pub fn files(&self, version: GroupVersion) -> Vec<Setting> {
        // -1 and `max` remove a limit that an earlier version of the pod had.
        let number = |value: Option<i64>| value.unwrap_or(-1).to_string();
        let text = |value: Option<i64>| value.map_or_else(|| "max".to_owned(), |value| value.to_string());
        match version {
            GroupVersion::V1 => vec![
                ("cpu", "cpu.shares", self.cpu_shares.to_string()),
                ("cpu", "cpu.cfs_period_us", CPU_PERIOD_MICROS.to_string()),
                ("cpu", "cpu.cfs_quota_us", number(self.cpu_quota_micros)),
                ("memory", "memory.limit_in_bytes", number(self.memory_bytes)),
                ("pids", "pids.max", text(self.processes)),
            ],
            GroupVersion::V2 => vec![
                ("cpu", "cpu.weight", cpu_weight(self.cpu_shares).to_string()),
                (
                    "cpu",
                    "cpu.max",
                    format!("{} {CPU_PERIOD_MICROS}", text(self.cpu_quota_micros)),
                ),
                ("memory", "memory.max", text(self.memory_bytes)),
                ("pids", "pids.max", text(self.processes)),
            ],
        }
    }

    /// Returns the properties of a systemd slice: name, type and value.
    pub(crate) fn properties(&self, version: GroupVersion) -> Vec<(&'static str, &'static str, String)> {
        let unlimited = u64::MAX.to_string();
        let number = |value: Option<i64>| value.map_or_else(|| unlimited.clone(), |value| value.to_string());
        // systemd counts the quota for one second.
        let quota = self
            .cpu_quota_micros
            .map(|micros| micros * (1_000_000 / CPU_PERIOD_MICROS));
        let (weight, memory) = match version {
            GroupVersion::V1 => (("CPUShares", self.cpu_shares), "MemoryLimit"),
            GroupVersion::V2 => (("CPUWeight", cpu_weight(self.cpu_shares)), "MemoryMax"),
        };
        vec![
            (weight.0, "t", weight.1.to_string()),
            ("CPUQuotaPerSecUSec", "t", number(quota)),
            (memory, "t", number(self.memory_bytes)),
            ("TasksMax", "t", number(self.processes)),
        ]
    }
}

/// Returns the files that limit the used and the reserved huge pages of a size. With the second, `mmap` fails, and programs such as
/// PostgreSQL take ordinary pages instead. With only the first, they die of SIGBUS.
pub(crate) fn huge_page_files(version: GroupVersion, size: PageSize) -> [String; 2] {
    let limit = match version {
        GroupVersion::V1 => "limit_in_bytes",
        GroupVersion::V2 => "max",
    };
    ["", "rsvd."].map(|counter| format!("hugetlb.{}.{counter}{limit}", size.in_control_groups()))
}

/// Returns the file with a group's weight.
pub(crate) fn weight_file(version: GroupVersion) -> (&'static str, &'static str) {
    match version {
        GroupVersion::V1 => ("cpu", "cpu.shares"),
        GroupVersion::V2 => ("cpu", "cpu.weight"),
    }
}

/// Returns the weight of a class with pods of these weights.
pub(crate) fn class_weight(version: GroupVersion, pods: impl Iterator<Item = i64>) -> i64 {
    let (min, max) = match version {
        GroupVersion::V1 => (CPU_SHARES_MIN, CPU_SHARES_MAX),
        GroupVersion::V2 => (1, CPU_WEIGHT_MAX),
    };
    pods.fold(0, i64::saturating_add).clamp(min, max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::api::core::v1::{Container, ResourceRequirements};
    use trireme_proto::api::meta::v1::Quantity;

    #[test]
    fn the_kernel_accepts_every_limit_of_processor_time() {
        for (millis, micros) in [
            (0, 0),
            (1, 1_000),
            (5, 1_000),
            (10, 1_000),
            (11, 1_100),
            (2_500, 250_000),
        ] {
            assert_eq!(cpu_quota_micros(millis), micros, "{millis}m");
        }
        for (millis, shares, weight) in [
            (0, 2, 1),
            (100, 102, 4),
            (1_000, 1_024, 39),
            (i64::MAX, 262_144, 10_000),
        ] {
            assert_eq!(cpu_shares(millis), shares, "{millis}m");
            assert_eq!(cpu_weight(shares), weight, "{millis}m");
        }
    }

    #[test]
    fn no_limit_is_more_than_any() {
        let small = GroupSettings {
            cpu_shares: 512,
            cpu_quota_micros: Some(1_000),
            memory_bytes: Some(4_096),
            processes: None,
        };
        let large = GroupSettings {
            cpu_shares: 2,
            cpu_quota_micros: None,
            memory_bytes: Some(8_192),
            processes: None,
        };
        let both = GroupSettings {
            cpu_shares: 512,
            ..large
        };
        assert_eq!(small.or_more(&large), both);
        assert_eq!(large.or_more(&small), both);
    }

    #[test]
    fn a_pod_has_the_limits_of_its_containers() {
        let container = |requests: &[(&str, &str)], limits: &[(&str, &str)]| {
            let quantities = |list: &[(&str, &str)]| {
                let quantity = |text: &str| Quantity {
                    string: text.to_owned(),
                };
                list.iter()
                    .map(|(name, text)| ((*name).to_owned(), quantity(text)))
                    .collect()
            };
            Container {
                resources: Some(ResourceRequirements {
                    requests: quantities(requests),
                    limits: quantities(limits),
                    ..ResourceRequirements::default()
                }),
                ..Container::default()
            }
        };
        let files = |container: Container, version| {
            let spec = PodSpec {
                containers: vec![container],
                ..PodSpec::default()
            };
            let files = GroupSettings::of_pod(&spec, Some(100)).files(version);
            let lines = files.iter().map(|(_, file, content)| format!("{file}={content}"));
            lines.collect::<Vec<_>>().join(" ")
        };
        let limited = || container(&[("cpu", "500m")], &[("cpu", "2"), ("memory", "64Mi")]);
        assert_eq!(
            files(limited(), GroupVersion::V1),
            "cpu.shares=512 cpu.cfs_period_us=100000 cpu.cfs_quota_us=200000 memory.limit_in_bytes=67108864 pids.max=100"
        );
        assert_eq!(
            files(limited(), GroupVersion::V2),
            "cpu.weight=20 cpu.max=200000 100000 memory.max=67108864 pids.max=100"
        );
        assert_eq!(
            files(container(&[], &[]), GroupVersion::V1),
            "cpu.shares=2 cpu.cfs_period_us=100000 cpu.cfs_quota_us=-1 memory.limit_in_bytes=-1 pids.max=100"
        );
    }
}
