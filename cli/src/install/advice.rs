//! Tells the next commands after an installation.

use std::path::Path;

use trireme_cli_runtime::daemon::Daemon;
use trireme_kinds::human::shell_word;

/// Everything that another machine needs to join.
#[derive(Debug, Clone)]
pub(crate) struct Invitation {
    /// Addresses of the servers, with commas between.
    pub(crate) servers: String,
    pub(crate) server_token: String,
    pub(crate) node_token: String,
}

/// Tells how other machines join, and how to use the cluster.
pub(crate) fn after_server(invitation: &Invitation, kubeconfig: &Path, with_agent: bool) -> String {
    let Invitation {
        servers,
        server_token,
        node_token,
    } = invitation;
    let with_agent = if with_agent { " --with-agent" } else { "" };
    format!(
        "
On each further server, within 24 hours (with three servers, one may fail):

  trireme install server{with_agent} --join {servers} --token {server_token}

On each further node, within 24 hours:

  trireme install agent --join {servers} --token {node_token}

To use the cluster from this machine, with this program or with kubectl:

  export KUBECONFIG={}
  trireme get nodes
",
        shell_word(kubeconfig.display())
    )
}

/// Tells how to start a daemon on a machine without systemd. `environment` is that of its first start.
pub(crate) fn without_systemd(daemon: Daemon, program: &Path, environment: &str) -> String {
    let (name, program) = (daemon.name(), program.display());
    let mut first = String::new();
    let mut flags = "";
    for line in environment.lines() {
        match line.strip_prefix("TRIREME_FIRST_START=") {
            Some(quoted) => flags = quoted.trim_matches('"'),
            None => first += &format!("{line} "),
        }
    }
    let later = format!("{program} {name}");
    let first = format!("{first}{later} {flags}");
    let first = first.trim_end();
    if first == later {
        return format!("\nThis machine has no systemd. Let its service manager run this as root:\n\n  {later}\n");
    }
    format!(
        "
This machine has no systemd. Start the {name} once by hand, as root:

  {first}

Stop it when it is ready, and let the machine's service manager run this from then on:

  {later}
"
    )
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn the_next_machine_gets_one_command() {
        let invitation = Invitation {
            servers: "10.0.0.1:6443".to_owned(),
            server_token: "S".to_owned(),
            node_token: "N".to_owned(),
        };
        expect![[r#"

            On each further server, within 24 hours (with three servers, one may fail):

              trireme install server --with-agent --join 10.0.0.1:6443 --token S

            On each further node, within 24 hours:

              trireme install agent --join 10.0.0.1:6443 --token N

            To use the cluster from this machine, with this program or with kubectl:

              export KUBECONFIG=/data/admin.kubeconfig
              trireme get nodes
        "#]]
        .assert_eq(&after_server(&invitation, Path::new("/data/admin.kubeconfig"), true));
    }

    #[test]
    fn other_service_managers_get_a_command() {
        let environment = "TRIREME_TOKEN=S\nTRIREME_FIRST_START=\"--join=a:1\"\n";
        expect![[r#"

            This machine has no systemd. Start the server once by hand, as root:

              TRIREME_TOKEN=S /usr/bin/trireme server --join=a:1

            Stop it when it is ready, and let the machine's service manager run this from then on:

              /usr/bin/trireme server
        "#]]
        .assert_eq(&without_systemd(
            Daemon::Server,
            Path::new("/usr/bin/trireme"),
            environment,
        ));
        let later = without_systemd(Daemon::Agent, Path::new("/usr/bin/trireme"), "");
        assert!(
            later.ends_with("run this as root:\n\n  /usr/bin/trireme agent\n"),
            "{later}"
        );
    }
}
