//! Facts about this machine for the archive: what the kernel and systemd tell, and the logs of the services.

use tokio::process::Command;
use trireme_cli_runtime::limits;

use super::Bundle;
use crate::config_file::DEFAULT_PATH;

/// Files, with their names in the archive.
const FILES: [(&str, &str); 9] = [
    ("config.yaml", DEFAULT_PATH),
    ("kernel.txt", "/proc/version"),
    ("load.txt", "/proc/loadavg"),
    ("memory.txt", "/proc/meminfo"),
    ("mounts.txt", "/proc/self/mounts"),
    ("pressure-cpu.txt", "/proc/pressure/cpu"),
    ("pressure-io.txt", "/proc/pressure/io"),
    ("pressure-memory.txt", "/proc/pressure/memory"),
    ("system.txt", "/etc/os-release"),
];

/// Commands, with the names of their output. None shows the arguments of processes, which can contain passwords.
const COMMANDS: [(&str, &str); 10] = [
    ("addresses.txt", "ip -brief address"),
    (
        "agent.log",
        "journalctl --unit trireme-agent --lines 20000 --no-pager --output short-iso",
    ),
    ("clock.txt", "timedatectl"),
    ("disks.txt", "df --human-readable --print-type"),
    ("inodes.txt", "df --inodes"),
    (
        "kernel.log",
        "journalctl --dmesg --lines 5000 --no-pager --output short-iso",
    ),
    ("processes.txt", "ps -eo pid,ppid,state,rss,etimes,comm --sort=-rss"),
    ("routes.txt", "ip route"),
    (
        "server.log",
        "journalctl --unit trireme-server --lines 20000 --no-pager --output short-iso",
    ),
    (
        "services.txt",
        "systemctl show trireme-server trireme-agent --no-pager --property \
         Id,LoadState,UnitFileState,DropInPaths,ActiveState,SubState,StateChangeTimestamp,StatusText,Result,NRestarts,MemoryCurrent",
    ),
];

/// Adds the facts. Missing ones are listed in the index.
pub(crate) async fn add(bundle: &mut Bundle) {
    for (name, path) in FILES {
        let content = tokio::fs::read_to_string(path).await.map_err(|error| error.to_string());
        bundle.add(format!("machine/{name}"), content);
    }
    for (name, line) in COMMANDS {
        bundle.add(format!("machine/{name}"), output(line).await);
    }
}

async fn output(line: &str) -> Result<String, String> {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    let run = command.args(words).kill_on_drop(true).output();
    let output = match tokio::time::timeout(limits::SUPPORT_TIMEOUT, run).await {
        Ok(output) => output.map_err(|error| error.to_string())?,
        Err(_) => return Err("it took too long".to_owned()),
    };
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if text.is_empty() && !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(reason.lines().next().unwrap_or("it failed").to_owned());
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[tokio::test]
    async fn failures_do_not_stop_the_collection() {
        assert_eq!(output("echo a b").await.unwrap(), "a b\n");
        assert!(output("trireme-absent").await.is_err());
        assert!(output("ls /absent").await.unwrap_err().contains("/absent"));
        let mut bundle = Bundle::default();
        add(&mut bundle).await;
        assert!(bundle.index().contains("machine/memory.txt: "), "{}", bundle.index());
    }
}
