//! Decides what an uninstallation deletes, and describes it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use trireme_cli_runtime::daemon::Daemon;

/// Files and directories that a server makes in its data directory.
const SERVER_DATA: [&str; 6] = ["admin.kubeconfig", "audit", "pki", "programs", "server.json", "store"];

/// Files and directories that an agent makes in its data directory, except the persistent volumes.
const AGENT_DATA: [&str; 24] = [
    "agent-programs",
    "announced-addresses",
    "arriving-images",
    "boot-id",
    "containerd",
    "dns-addresses",
    "fifos",
    "identity",
    "image-checks",
    "image-pulls.json",
    "in-service",
    "installation",
    "instance",
    "journal",
    "kubelet",
    "lock",
    "logs",
    "pod-network.json",
    "pods",
    "process",
    "restore-hold",
    "service-table",
    "user-ports",
    "volumes.used",
];

/// Directory of an agent's persistent volumes.
pub(crate) const VOLUMES: &str = "volumes";

/// Directory of a server's scheduled backups.
const BACKUPS: &str = "backups";

/// A daemon on this machine.
#[derive(Debug, Clone)]
pub(crate) struct Installed {
    pub(crate) daemon: Daemon,
    /// Name of the server or node.
    pub(crate) name: String,
    pub(crate) data_dir: PathBuf,
    /// Names in the data directory.
    pub(crate) entries: Vec<String>,
    /// There are persistent volumes.
    pub(crate) has_volumes: bool,
}

/// Place of a server in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The cluster does not answer.
    Unknown,
    /// The cluster has removed it.
    Removed,
    /// It is the only server.
    Only,
    /// There are others.
    OneOf(usize),
}

/// Files and directories of an installation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Contents {
    pub(crate) deleted: BTreeSet<PathBuf>,
    /// Files and directories that stay, with the reason.
    pub(crate) kept: BTreeMap<PathBuf, &'static str>,
}

impl Installed {
    /// Returns false if there are only settings of the daemon.
    pub(crate) fn has_run(&self) -> bool {
        let mark = match self.daemon {
            Daemon::Server => "server.json",
            Daemon::Agent => "installation",
        };
        self.entries.iter().any(|entry| entry == mark)
    }

    /// Returns true if the daemon makes files or directories of this name.
    fn makes(&self, entry: &str) -> bool {
        match self.daemon {
            Daemon::Server => SERVER_DATA.contains(&entry),
            Daemon::Agent => AGENT_DATA.contains(&entry) || entry == VOLUMES,
        }
    }
}

/// Decides about each entry of the data directories. Only what Trireme has made is deleted, as other programs may use the same
/// directory.
pub(crate) fn contents(installed: &[Installed], deletes_volumes: bool) -> Contents {
    let mut contents = Contents::default();
    for one in installed {
        for entry in &one.entries {
            let path = one.data_dir.join(entry);
            let maker = installed
                .iter()
                .find(|other| other.data_dir == one.data_dir && other.makes(entry));
            let reason = match maker {
                None if entry == BACKUPS => "backups; delete them when you no longer need the cluster's data",
                None => "not made by this program",
                Some(maker) if entry == VOLUMES && maker.has_volumes && !deletes_volumes => {
                    "persistent volumes; to delete them, pass --delete-volumes"
                }
                Some(_) => {
                    contents.deleted.insert(path);
                    continue;
                }
            };
            contents.kept.insert(path, reason);
        }
    }
    contents
}

/// Describes an uninstallation before it begins.
pub(crate) fn describe(installed: &[Installed], standing: Standing, contents: &Contents) -> String {
    let mut text = String::new();
    for one in installed {
        let name = &one.name;
        text += &match (one.daemon, standing) {
            (Daemon::Agent, _) if !one.has_run() => continue,
            (Daemon::Agent, _) => format!("The node {name} ends all its pods.\n"),
            (Daemon::Server, Standing::Removed) => {
                format!("The server {name} is no longer in its cluster.\n")
            }
            (Daemon::Server, Standing::Only) => {
                format!(
                    "The server {name} is the only one of its cluster. ALL DATA OF THE CLUSTER is lost without a backup.\n\
                     Backups then open only with the recovery key. Save it first: trireme cluster recovery-key\n"
                )
            }
            (Daemon::Server, Standing::OneOf(count)) => {
                format!(
                    "The server {name} leaves its cluster. Servers that remain: {}.\n",
                    count - 1
                )
            }
            (Daemon::Server, Standing::Unknown) => format!(
                "The cluster of the server {name} does not answer. If it has other servers, run there: \
                 trireme cluster remove {name}\n"
            ),
        };
    }
    let deleted = contents.deleted.iter().map(|path| format!("  {}\n", path.display()));
    text += &format!("\nDeleted:\n{}", deleted.collect::<String>());
    if !contents.kept.is_empty() {
        let kept = contents.kept.iter();
        let kept = kept.map(|(path, reason)| format!("  {} ({reason})\n", path.display()));
        text += &format!("\nKept:\n{}", kept.collect::<String>());
    }
    text + "\nServices and their settings are removed, too. So is the program, unless it belongs to a package.\n"
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use expect_test::expect;

    use super::*;

    fn installed(daemon: Daemon, data_dir: &str, entries: &[&str]) -> Installed {
        Installed {
            daemon,
            name: "oar-1".to_owned(),
            data_dir: data_dir.into(),
            entries: entries.iter().map(|&entry| entry.to_owned()).collect(),
            has_volumes: true,
        }
    }

    #[test]
    fn files_of_an_agent_with_containers_are_deleted() {
        let agent = installed(Daemon::Agent, "/data", &["installation", "instance", "fifos"]);
        assert_eq!(contents(&[agent], false).deleted.len(), 3);
    }

    #[test]
    fn volumes_and_files_of_others_stay() {
        let installed = [
            installed(Daemon::Server, "/srv", &["store", "pki", "backups", "photos"]),
            installed(Daemon::Agent, "/data", &["installation", "pods", "volumes"]),
        ];
        expect![[r#"
            The server oar-1 leaves its cluster. Servers that remain: 2.
            The node oar-1 ends all its pods.

            Deleted:
              /data/installation
              /data/pods
              /srv/pki
              /srv/store

            Kept:
              /data/volumes (persistent volumes; to delete them, pass --delete-volumes)
              /srv/backups (backups; delete them when you no longer need the cluster's data)
              /srv/photos (not made by this program)

            Services and their settings are removed, too. So is the program, unless it belongs to a package.
        "#]]
        .assert_eq(&describe(&installed, Standing::OneOf(3), &contents(&installed, false)));
        assert!(contents(&installed, true).deleted.contains(Path::new("/data/volumes")));
    }

    #[test]
    fn daemons_can_share_a_directory() {
        let entries = ["store", "pods", "volumes"];
        let mut both = Daemon::ALL.map(|daemon| installed(daemon, "/data", &entries));
        both[1].has_volumes = false;
        let all = contents(&both, false);
        assert_eq!((all.deleted.len(), all.kept.len()), (3, 0));
        let server = contents(&both[..1], false);
        assert_eq!(
            (server.deleted.len(), server.kept.len()),
            (1, 2),
            "the agent still needs its data"
        );
    }
}
