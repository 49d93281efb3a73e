//! The agent's journal of each pod: state that must survive a restart and that the runtime does not keep.
//!
//! There is one file per pod, replaced atomically and synced. It is written before the operation that depends on it, so
//! that counts never go back (I4). The runtime's list remains the truth about containers: a lost journal costs restart
//! counts and back-off, but never a container.

use crate::resize::{Grants, Outdated};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use trireme_node_base::paths;
use trireme_node_base::paths::{Layout, join_component, make_private_directory, replace_file};
use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_base::time::{Moment, Tick, boot_id};
use trireme_runtime::ContainerInfo;

const JOURNAL_MODE: u32 = 0o600;

/// Journal of one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodJournal {
    /// Identity of the pod.
    pub identity: PodIdentity,
    /// Time at which the agent first saw the pod.
    pub started_at: Option<Moment>,
    /// The same time on the monotonic clock, for the pod's deadline.
    pub active_since: Option<Tick>,
    /// By container name, including init containers.
    pub containers: BTreeMap<String, ContainerJournal>,
    /// Runs whose postStart hook may not have ended, by container name.
    pub pending_hooks: BTreeMap<String, u32>,
    /// All init containers have completed in the current sandbox.
    pub initialized: bool,
    /// Number of sandboxes created so far.
    pub sandbox_attempts: u32,
    /// Set when the pod has finished. It never starts again.
    pub finished: Option<Finish>,
    /// Set if the node itself ended the pod.
    pub ended_by_node: Option<EndedByNode>,
    /// Set when the pod is to stop.
    pub termination: Option<Termination>,
    /// The pod's directories may exist.
    pub has_data: bool,
    /// Storage drivers or the agent may have mounted volumes for the pod, or it has an emptyDir volume, or has lost a sandbox.
    pub holds_volumes: bool,
    /// The pod comes from a manifest on the node, which alone decides on its end.
    pub is_static: bool,
    /// Host id of the pod's root, if the pod has users of its own.
    pub user_ids: Option<u32>,
    /// CPU and memory that the node has granted. Empty for a runtime that limits nothing.
    pub granted: Grants,
    /// Running containers that still have something else, by name.
    pub outdated: BTreeMap<String, Outdated>,
    /// Handler of the sandbox's runtime class. Empty without a class.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub runtime_handler: String,
    /// Claims whose volumes are paths of the node, by the volume's name in the pod.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub local_claims: BTreeMap<String, LocalClaim>,
}

/// A claim's volume as the pod has received it. Containers restart with it if the servers no longer send the volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalClaim {
    /// Path of the volume on the host.
    pub path: PathBuf,
    /// True if the volume is read-only.
    pub is_read_only: bool,
    /// Supplemental group from the volume's annotation.
    pub group: Option<i64>,
}

/// Journal of one container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerJournal {
    /// Number of the latest run, from 0.
    pub attempt: u32,
    /// Runs below this number do not count: those of an init container in an earlier sandbox, and runs stopped because
    /// the image changed.
    pub floor: u32,
    /// Latest run that the agent has stopped before its work was done: a probe had failed, or its sandbox was lost.
    pub interrupted: Option<u32>,
    /// Number of consecutive short runs. Exponent of the back-off.
    pub short_runs: u32,
    /// Start of the latest run that was seen running.
    pub running: Option<RunStart>,
    /// Latest run that has ended.
    pub last: Option<ContainerEnd>,
    /// Time of its end on the monotonic clock, for the back-off.
    pub ended_at: Option<Tick>,
    /// The run before it.
    pub previous: Option<ContainerEnd>,
}

/// Start of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunStart {
    /// Number of the container's run (CRI `attempt`).
    pub attempt: u32,
    /// Time of the start.
    pub at: Tick,
}

/// End of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerEnd {
    /// Number of the container's run (CRI `attempt`).
    pub attempt: u32,
    /// Container id in the runtime.
    pub container_id: String,
    /// Image reference.
    pub image: String,
    /// Image id in the runtime.
    pub image_id: String,
    /// Exit code of the process.
    pub exit_code: i32,
    /// Machine-readable reason, in upper camel case.
    pub reason: String,
    /// Termination message.
    pub message: String,
    /// Time at which the container started.
    pub started_at: Moment,
    /// Time at which the container terminated.
    pub finished_at: Moment,
}

/// Final state of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finish {
    /// True for the phase `Succeeded`, false for `Failed`.
    pub succeeded: bool,
    /// One word. Empty for a normal end.
    pub reason: String,
    /// Human-readable explanation.
    pub message: String,
}

/// End of a pod that its node has decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedByNode {
    /// One word.
    pub reason: String,
    /// Human-readable explanation.
    pub message: String,
    /// Maximum time between SIGTERM and SIGKILL, in seconds. `None` for a pod that was refused before its start.
    pub grace_seconds: Option<i64>,
    /// The pod has exceeded a limit of its own, and would do so on any node.
    #[serde(default)]
    pub is_own_fault: bool,
}

impl EndedByNode {
    /// Ends a pod before its start.
    pub fn refused(reason: &str, message: String) -> Self {
        Self {
            reason: reason.to_owned(),
            message,
            grace_seconds: None,
            is_own_fault: false,
        }
    }

    /// Ends a pod that uses more than it may.
    pub fn over_limit(message: String, grace_seconds: i64) -> Self {
        Self {
            is_own_fault: true,
            ..Self::evicted(message, grace_seconds)
        }
    }

    /// Ends a pod because the node is short of a resource.
    pub fn evicted(message: String, grace_seconds: i64) -> Self {
        Self {
            reason: "Evicted".to_owned(),
            message,
            grace_seconds: Some(grace_seconds),
            is_own_fault: false,
        }
    }
}

/// Stop of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Termination {
    /// Time at which termination was requested.
    pub requested_at: Tick,
    /// Time at which its containers are killed.
    pub kill_at: Tick,
}

impl PodJournal {
    /// Returns true if the postStart hook of this run may not have ended.
    pub fn awaits_hook(&self, run: &ContainerInfo) -> bool {
        self.pending_hooks.get(&run.name) == Some(&run.attempt)
    }

    /// Drops monotonic times from before the machine's last boot. Containers ended with it.
    fn forget_ticks(&mut self) {
        self.active_since = None;
        self.termination = None;
        for container in self.containers.values_mut() {
            container.running = None;
            container.ended_at = None;
        }
    }
}

/// File format: a journal with the boot id that its monotonic times belong to.
#[derive(Serialize, Deserialize)]
struct Stored<J> {
    #[serde(default)]
    boot_id: String,
    #[serde(flatten)]
    journal: J,
}

/// The journals on disk.
#[derive(Clone, Debug)]
pub struct JournalStore {
    directory: PathBuf,
}

impl JournalStore {
    /// Opens the store, and creates its private directory if needed.
    pub fn open(layout: &Layout) -> io::Result<Self> {
        let directory = layout.journal();
        make_private_directory(&directory)?;
        Ok(Self { directory })
    }

    /// Reads all journals, by uid. Logs and skips unreadable ones: the runtime's list still has the pod's containers.
    /// Removes those that a killed agent has not finished writing.
    pub fn load(&self) -> io::Result<BTreeMap<String, PodJournal>> {
        let mut journals = BTreeMap::new();
        let present = boot_id();
        for entry in std::fs::read_dir(&self.directory)? {
            let path = entry?.path();
            if path.extension().is_none_or(|extension| extension != "json") {
                let _ = std::fs::remove_file(&path);
                continue;
            }
            let read =
                std::fs::read(&path).and_then(|content| Ok(serde_json::from_slice::<Stored<PodJournal>>(&content)?));
            match read {
                Ok(Stored {
                    boot_id: of_journal,
                    mut journal,
                }) => {
                    if of_journal != present {
                        journal.forget_ticks();
                    }
                    journals.insert(journal.identity.uid.clone(), journal);
                }
                Err(error) => tracing::warn!(path = %path.display(), %error, "a journal is unreadable"),
            }
        }
        Ok(journals)
    }

    /// Replaces the pod's journal file, and records the current boot id in it.
    pub fn save(&self, journal: &PodJournal) -> io::Result<()> {
        let content = serde_json::to_vec(&Stored {
            boot_id: boot_id(),
            journal,
        })?;
        replace_file(&self.path(&journal.identity.uid)?, &content, JOURNAL_MODE)
    }

    /// Removes a pod's journal. A missing file is not an error.
    pub fn remove(&self, uid: &str) -> io::Result<()> {
        match std::fs::remove_file(self.path(uid)?) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn path(&self, uid: &str) -> io::Result<PathBuf> {
        join_component(&self.directory, &format!("{uid}.json"))
            .map_err(|error: paths::UnsafePath| io::Error::new(io::ErrorKind::InvalidInput, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_is_found_again_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().to_owned());
        let store = JournalStore::open(&layout).unwrap();
        let mut journal = PodJournal::default();
        journal.identity.uid = "uid-1".to_owned();
        journal.containers.insert(
            "main".to_owned(),
            ContainerJournal {
                attempt: 7,
                ..Default::default()
            },
        );
        store.save(&journal).unwrap();
        let again = JournalStore::open(&layout).unwrap();
        assert_eq!(again.load().unwrap().get("uid-1"), Some(&journal));
        again.remove("uid-1").unwrap();
        again.remove("uid-1").unwrap();
        assert!(again.load().unwrap().is_empty());
    }

    #[test]
    fn ticks_of_an_earlier_boot_are_forgotten() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().to_owned());
        let store = JournalStore::open(&layout).unwrap();
        let mut journal = PodJournal {
            active_since: Some(Tick::default()),
            ..PodJournal::default()
        };
        journal.identity.uid = "uid-1".to_owned();
        store.save(&journal).unwrap();
        assert_eq!(store.load().unwrap()["uid-1"], journal);
        let file = layout.journal().join("uid-1.json");
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace(&boot_id(), "another")).unwrap();
        assert_eq!(store.load().unwrap()["uid-1"].active_since, None);
    }

    #[test]
    fn an_unreadable_journal_does_not_hide_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().to_owned());
        let store = JournalStore::open(&layout).unwrap();
        std::fs::write(layout.journal().join("bad.json"), b"{").unwrap();
        let unfinished = layout.journal().join("good.json.1.new");
        std::fs::write(&unfinished, b"{").unwrap();
        let mut journal = PodJournal::default();
        journal.identity.uid = "good".to_owned();
        store.save(&journal).unwrap();
        assert_eq!(store.load().unwrap().keys().collect::<Vec<_>>(), ["good"]);
        assert!(!unfinished.exists());
    }

    #[test]
    fn a_uid_cannot_lead_out_of_the_directory() {
        let directory = tempfile::tempdir().unwrap();
        let store = JournalStore::open(&Layout::new(directory.path().to_owned())).unwrap();
        let mut journal = PodJournal::default();
        journal.identity.uid = "../evil".to_owned();
        assert!(store.save(&journal).is_err());
    }
}
