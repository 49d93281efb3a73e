//! Judges whether a server or agent can run on a machine.

use std::net::SocketAddr;
use std::path::PathBuf;

use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::limits::{AGENT_DISK_MIN_PERCENT, AGENT_KERNEL_MIN, SERVER_DISK_MIN_BYTES};
use trireme_cli_runtime::output::size;

/// Facts about a machine.
#[derive(Debug, Clone, Default)]
pub(crate) struct Machine {
    pub(crate) is_root: bool,
    /// Release of the kernel, such as `6.1.0-18-amd64`.
    pub(crate) kernel: String,
    /// Controllers of control groups that the kernel has.
    pub(crate) controllers: Vec<String>,
    /// File system of the data directory.
    pub(crate) disk: Disk,
    pub(crate) clock: Clock,
    /// containerd and an OCI runtime are installed.
    pub(crate) has_containerd: bool,
    /// Programs of other Kubernetes distributions that run here.
    pub(crate) others: Vec<String>,
}

/// A file system.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Disk {
    pub(crate) available_bytes: u64,
    pub(crate) total_bytes: u64,
    pub(crate) medium: Medium,
}

/// Medium of a file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Medium {
    #[default]
    Disk,
    /// A restart of the machine deletes it.
    Memory,
    /// Another machine has the disk.
    Network,
}

/// State of the clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Clock {
    /// The system does not tell.
    #[default]
    Unknown,
    Synchronized,
    /// No time server corrects it.
    Free,
    /// It is earlier than the date of this program.
    Wrong,
}

/// Needs of a daemon.
#[derive(Debug, Clone)]
pub(crate) struct Needs {
    pub(crate) daemon: Daemon,
    pub(crate) data_dir: PathBuf,
    /// Addresses that it cannot use, each with its flag and the reason.
    pub(crate) ports: Vec<Port>,
    /// A new server cannot detect the address at which other machines reach it.
    pub(crate) lacks_address: bool,
    /// Pods run in containers that the agent's own containerd starts.
    pub(crate) starts_containerd: bool,
    /// Pods run in containers.
    pub(crate) has_containers: bool,
}

/// An address at which a server listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Port {
    /// Flag that sets it.
    pub(crate) flag: &'static str,
    pub(crate) address: SocketAddr,
    pub(crate) state: PortState,
}

/// Reason why an address cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PortState {
    Free,
    /// The program that uses it, such as `nginx (process 812)`, if it is known.
    InUse(Option<String>),
    /// The machine does not have this address.
    NotHere,
    Other(String),
}

/// Result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) verdict: Verdict,
    pub(crate) message: String,
    /// Remedy; empty if there is nothing to do.
    pub(crate) help: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    Good,
    /// The daemon runs, but perhaps not well.
    Warning,
    /// The daemon cannot run.
    Failed,
}

fn good(message: impl Into<String>) -> Finding {
    Finding {
        verdict: Verdict::Good,
        message: message.into(),
        help: String::new(),
    }
}

fn bad(verdict: Verdict, message: impl Into<String>, help: impl Into<String>) -> Finding {
    Finding {
        verdict,
        message: message.into(),
        help: help.into(),
    }
}

/// Compares a machine with the needs of a daemon.
pub(crate) fn check(machine: &Machine, needs: &Needs) -> Vec<Finding> {
    let mut findings = vec![root(machine), clock(machine.clock)];
    findings.extend(disk(machine.disk, needs));
    findings.extend(needs.ports.iter().map(port));
    if needs.lacks_address {
        findings.push(bad(
            Verdict::Failed,
            "this machine has no default route, so its address cannot be detected",
            "pass --advertise-address with the address at which other machines reach it",
        ));
    }
    if needs.daemon == Daemon::Agent {
        findings.extend([
            kernel(&machine.kernel),
            controllers(machine, needs),
            runtime(machine, needs),
        ]);
        findings.extend(machine.others.iter().map(|other| {
            let message =
                format!("{other} runs on this machine, and two agents manage the same containers and network");
            bad(
                Verdict::Warning,
                message,
                "remove the other Kubernetes distribution first",
            )
        }));
    }
    findings
}

fn root(machine: &Machine) -> Finding {
    if machine.is_root {
        return good("running as root");
    }
    bad(
        Verdict::Failed,
        "installing a service needs root",
        "run the same command with sudo",
    )
}

fn clock(clock: Clock) -> Finding {
    match clock {
        Clock::Synchronized => good("the clock is synchronized"),
        Clock::Unknown => good("the system does not tell whether its clock is synchronized"),
        Clock::Free => bad(
            Verdict::Warning,
            "no time server corrects the clock, and certificates and leases depend on it",
            "install a time service, such as systemd-timesyncd or chrony",
        ),
        Clock::Wrong => bad(
            Verdict::Failed,
            "the clock is wrong: it is earlier than the date of this program, so no certificate would be valid",
            "set it, and install a time service such as chrony",
        ),
    }
}

fn disk(disk: Disk, needs: &Needs) -> Vec<Finding> {
    let (path, free) = (needs.data_dir.display(), size(disk.available_bytes));
    let space = match needs.daemon {
        Daemon::Server if disk.available_bytes < SERVER_DISK_MIN_BYTES => bad(
            Verdict::Failed,
            format!(
                "{path} has only {free} of free space, and a server needs {}",
                size(SERVER_DISK_MIN_BYTES)
            ),
            "free some space, or choose another disk with --data-dir",
        ),
        Daemon::Agent if disk.available_bytes * 100 < disk.total_bytes * AGENT_DISK_MIN_PERCENT => bad(
            Verdict::Warning,
            format!("less than {AGENT_DISK_MIN_PERCENT} % of the disk of {path} is free, so the node would evict pods"),
            "free some space, or choose another disk with --data-dir",
        ),
        Daemon::Server | Daemon::Agent => good(format!("{path} has {free} of free space")),
    };
    let medium = match (disk.medium, needs.daemon) {
        (Medium::Disk, _) | (Medium::Network, Daemon::Agent) => None,
        (Medium::Memory, _) => Some(format!("{path} is in memory, and a restart of the machine deletes it")),
        (Medium::Network, Daemon::Server) => Some(format!(
            "{path} is on another machine, so each write waits for the network"
        )),
    };
    let medium = medium.map(|message| bad(Verdict::Warning, message, "choose a local disk with --data-dir"));
    std::iter::once(space).chain(medium).collect()
}

fn port(port: &Port) -> Finding {
    let (address, flag) = (port.address, port.flag);
    let (message, help) = match &port.state {
        PortState::Free => return good(format!("{address} is free")),
        PortState::InUse(program) => (
            format!(
                "{address} is in use by {}",
                program.as_deref().unwrap_or("another program")
            ),
            format!("stop it, or choose another address with {flag}"),
        ),
        PortState::NotHere => (
            format!("this machine does not have the address {}", address.ip()),
            format!("correct {flag}"),
        ),
        PortState::Other(reason) => (format!("{address} cannot be used: {reason}"), format!("correct {flag}")),
    };
    bad(Verdict::Failed, message, help)
}

fn kernel(release: &str) -> Finding {
    let mut numbers = release.split(|letter: char| !letter.is_ascii_digit()).map(str::parse);
    let version = match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor),
        _ => return good(format!("Linux {release}")),
    };
    if version >= AGENT_KERNEL_MIN {
        return good(format!("Linux {release}"));
    }
    let (major, minor) = AGENT_KERNEL_MIN;
    bad(
        Verdict::Failed,
        format!("Linux {release} is too old: services and network policies need {major}.{minor}"),
        "update the system",
    )
}

fn controllers(machine: &Machine, needs: &Needs) -> Finding {
    let needed = ["cpu", "memory", "pids"];
    let missing: Vec<&str> = needed
        .into_iter()
        .filter(|needed| !machine.controllers.iter().any(|found| found == needed))
        .collect();
    if missing.is_empty() || !needs.has_containers {
        return good("the kernel limits the CPU, memory and processes of pods");
    }
    bad(
        Verdict::Failed,
        format!("the kernel has no control groups for {}", missing.join(", ")),
        "add `cgroup_enable=memory` to the kernel's command line if memory is missing, and restart the machine",
    )
}

fn runtime(machine: &Machine, needs: &Needs) -> Finding {
    if machine.has_containerd || !needs.starts_containerd {
        return good("a container runtime is there");
    }
    bad(
        Verdict::Failed,
        "containerd and runc are not installed, so pods would run without isolation",
        "install them (`apt install containerd runc`), or pass --runtime process",
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn machine() -> Machine {
        Machine {
            is_root: true,
            kernel: "6.1.0-18-amd64".to_owned(),
            controllers: ["cpu", "memory", "pids"].map(str::to_owned).to_vec(),
            disk: Disk {
                available_bytes: 20 << 30,
                total_bytes: 100 << 30,
                medium: Medium::Disk,
            },
            clock: Clock::Synchronized,
            has_containerd: true,
            others: Vec::new(),
        }
    }

    fn needs(daemon: Daemon) -> Needs {
        Needs {
            daemon,
            data_dir: "/data".into(),
            ports: vec![Port {
                flag: "--listen",
                address: "0.0.0.0:6443".parse().unwrap(),
                state: PortState::Free,
            }],
            lacks_address: false,
            starts_containerd: true,
            has_containers: true,
        }
    }

    /// The findings that are not good.
    fn complaints(machine: &Machine, needs: &Needs) -> Vec<(Verdict, String)> {
        let findings = check(machine, needs).into_iter();
        let complaints = findings.filter(|finding| finding.verdict != Verdict::Good);
        complaints
            .map(|finding| {
                assert!(!finding.help.is_empty(), "{finding:?}");
                (finding.verdict, finding.message)
            })
            .collect()
    }

    #[test]
    fn a_usual_machine_is_good() {
        for daemon in Daemon::ALL {
            assert_eq!(complaints(&machine(), &needs(daemon)), []);
        }
    }

    #[test]
    fn each_problem_is_found() {
        type Change = fn(&mut Machine, &mut Needs);
        let cases: [(Daemon, Change, Verdict, &str); 14] = [
            (Daemon::Server, |m, _| m.is_root = false, Verdict::Failed, "needs root"),
            (
                Daemon::Server,
                |m, _| m.clock = Clock::Wrong,
                Verdict::Failed,
                "the clock is wrong",
            ),
            (
                Daemon::Agent,
                |m, _| m.clock = Clock::Free,
                Verdict::Warning,
                "no time server",
            ),
            (
                Daemon::Server,
                |m, _| m.disk.available_bytes = SERVER_DISK_MIN_BYTES - 1,
                Verdict::Failed,
                "/data has only 1024.0 MiB of free space, and a server needs 1.0 GiB",
            ),
            (
                Daemon::Agent,
                |m, _| m.disk.available_bytes = (15 << 30) - 1,
                Verdict::Warning,
                "less than 15 % of the disk",
            ),
            (
                Daemon::Server,
                |m, _| m.disk.medium = Medium::Memory,
                Verdict::Warning,
                "is in memory",
            ),
            (
                Daemon::Server,
                |m, _| m.disk.medium = Medium::Network,
                Verdict::Warning,
                "another machine",
            ),
            (
                Daemon::Server,
                |_, n| n.ports[0].state = PortState::InUse(Some("nginx (process 8)".to_owned())),
                Verdict::Failed,
                "0.0.0.0:6443 is in use by nginx (process 8)",
            ),
            (
                Daemon::Server,
                |_, n| n.ports[0].state = PortState::NotHere,
                Verdict::Failed,
                "does not have",
            ),
            (
                Daemon::Agent,
                |m, _| m.kernel = "5.10.0".to_owned(),
                Verdict::Failed,
                "Linux 5.10.0 is too old",
            ),
            (
                Daemon::Agent,
                |m, _| m.controllers.truncate(1),
                Verdict::Failed,
                "control groups for memory, pids",
            ),
            (
                Daemon::Agent,
                |m, _| m.has_containerd = false,
                Verdict::Failed,
                "containerd and runc are not installed",
            ),
            (
                Daemon::Agent,
                |m, _| m.others.push("kubelet".to_owned()),
                Verdict::Warning,
                "kubelet runs",
            ),
            (
                Daemon::Server,
                |_, n| n.ports[0].state = PortState::Other("no".to_owned()),
                Verdict::Failed,
                "0.0.0.0:6443 cannot be used: no",
            ),
        ];
        for (daemon, change, verdict, message) in cases {
            let (mut machine, mut needs) = (machine(), needs(daemon));
            change(&mut machine, &mut needs);
            let found = complaints(&machine, &needs);
            assert!(
                matches!(&found[..], [(v, m)] if *v == verdict && m.contains(message)),
                "{message}: {found:?}"
            );
        }
    }

    #[test]
    fn plain_processes_need_no_containers() {
        let (mut machine, mut needs) = (machine(), needs(Daemon::Agent));
        (machine.has_containerd, machine.controllers) = (false, Vec::new());
        (needs.starts_containerd, needs.has_containers) = (false, false);
        assert_eq!(complaints(&machine, &needs), []);
    }
}
