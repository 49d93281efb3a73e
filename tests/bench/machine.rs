//! Describes the machine and measures processes.

use std::{fs, time::Duration};

use anyhow::{Context, Result};

/// Describes the machine in one line.
pub fn describe() -> String {
    let cpu = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpu
        .lines()
        .find_map(|line| line.strip_prefix("model name"))
        .map_or("unknown processor", |rest| rest.trim_start_matches([' ', '\t', ':']));
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total_kib: u64 = memory
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))
        .and_then(|rest| rest.split_whitespace().next())
        .and_then(|kib| kib.parse().ok())
        .unwrap_or(0);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let release = kernel.split('-').next().unwrap_or_default().trim();
    format!(
        "{cores} cores of {model}, {} GiB, Linux {release}",
        total_kib.div_ceil(1 << 20)
    )
}

/// Returns the resident memory of a process, in bytes.
pub fn resident_bytes(pid: i64) -> Result<u64> {
    memory_bytes(pid, "VmRSS:")
}

/// Returns the resident memory of a process without the pages of files, such as its program, in bytes.
pub fn private_bytes(pid: i64) -> Result<u64> {
    memory_bytes(pid, "RssAnon:")
}

fn memory_bytes(pid: i64, field: &str) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).with_context(|| format!("process {pid}"))?;
    let kib: u64 = status
        .lines()
        .find_map(|line| line.strip_prefix(field))
        .and_then(|rest| rest.split_whitespace().next())
        .with_context(|| format!("process {pid} has no {field}"))?
        .parse()?;
    Ok(kib << 10)
}

/// Returns the CPU time of a process.
pub fn cpu_time(pid: i64) -> Result<Duration> {
    /// Unit of CPU times in `/proc`, the same on every architecture.
    const TICKS_PER_SECOND: u64 = 100;
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).with_context(|| format!("process {pid}"))?;
    let after_name = stat.rsplit_once(") ").context("no command name")?.1;
    let fields: Vec<&str> = after_name.split(' ').collect();
    let ticks: u64 =
        fields.get(11).context("no utime")?.parse::<u64>()? + fields.get(12).context("no stime")?.parse::<u64>()?;
    Ok(Duration::from_millis(ticks * 1_000 / TICKS_PER_SECOND))
}
