//! Texts of the systemd units.

use trireme_cli_runtime::daemon::Daemon;

/// Directory of the units that an administrator installs.
pub(crate) const UNITS: &str = "/etc/systemd/system";

/// Directory of the units of packages.
pub(crate) const PACKAGED_UNITS: &str = "/usr/lib/systemd/system";

/// Returns the unit of a daemon.
pub(crate) fn unit(daemon: Daemon, program: &str) -> String {
    let (name, service, first_start) = (daemon.name(), daemon.service(), daemon.first_start_file());
    let command = match daemon {
        Daemon::Server => format!("{program} server $TRIREME_FIRST_START"),
        Daemon::Agent => format!("{program} agent"),
    };
    let own = match daemon {
        Daemon::Server => SERVER,
        Daemon::Agent => AGENT,
    };
    format!(
        "# Settings of the {name} are in /etc/trireme/config.yaml. To change this unit: systemctl edit {service}
[Unit]
Description=Trireme {name}
Documentation=man:trireme-{name}(1)
Wants=network-online.target
After=network-online.target time-sync.target containerd.service crio.service
StartLimitIntervalSec=0

[Service]
Type=notify
EnvironmentFile=-{first_start}
ExecStart={command}
ExecReload={program} config check {name}
ExecReload=/bin/sh -c 'kill -HUP $MAINPID'
# Joining a cluster takes as long as copying its data.
TimeoutStartSec=0
Restart=always
RestartSec=2
LimitNOFILE=1048576
TasksMax=infinity
{own}
[Install]
WantedBy=multi-user.target
"
    )
}

const SERVER: &str = "# Flags of the first start, which the file above sets.
Environment=TRIREME_FIRST_START=
OOMScoreAdjust=-900
NoNewPrivileges=yes
ProtectSystem=full
ProtectKernelTunables=yes
ProtectKernelModules=yes
ProtectControlGroups=yes
RestrictSUIDSGID=yes
";

const AGENT: &str = "# Containers and cluster DNS go on while the agent restarts. It manages the cgroups of pods.
KillMode=process
Delegate=yes
# An agent that hangs is restarted.
WatchdogSec=30
";

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use std::process::Command;

    use super::*;

    #[test]
    fn containers_outlive_the_agent_only() {
        let [server, agent] = Daemon::ALL.map(|daemon| unit(daemon, "/usr/bin/trireme"));
        assert!(
            server.contains("\nExecStart=/usr/bin/trireme server $TRIREME_FIRST_START\n"),
            "{server}"
        );
        assert!(!server.contains("KillMode") && !server.contains("Delegate"), "{server}");
        assert!(agent.contains("\nExecStart=/usr/bin/trireme agent\n"), "{agent}");
        // The agent lowers its own score. Plain processes of pods would inherit one that is set here.
        assert!(!agent.contains("OOMScoreAdjust"), "{agent}");
    }

    #[test]
    fn systemd_accepts_the_units() {
        let directory = tempfile::tempdir().unwrap();
        let mut check = Command::new("systemd-analyze");
        check.args(["verify", "--man=no"]);
        for daemon in Daemon::ALL {
            let path = directory.path().join(format!("{}.service", daemon.service()));
            std::fs::write(&path, unit(daemon, "/bin/true")).unwrap();
            check.arg(path);
        }
        // Machines without systemd cannot check its units.
        let Ok(output) = check.output() else {
            return;
        };
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!said.contains("trireme-"), "{said}");
    }
}
