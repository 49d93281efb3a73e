//! Finds the log file for a request, and rotates logs for runtimes that do not.

use super::{Driver, LOG_ROTATION_PERIOD};
use crate::session::{self, LogJob};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::time::Instant;
use trireme_node_base::limits;
use trireme_node_base::logs::{LogOptions, compress_rotated, log_file, restore_rotated, shift_rotated};
use trireme_node_base::time::{Moment, Now, wall_now};
use trireme_pod::containers::record_observations;
use trireme_proto::v1;
use trireme_runtime::{ContainerState, Runtime};

impl Driver {
    /// Renames large log files and tells the runtime to open new ones.
    pub(super) fn rotate_logs_if_due(&mut self) {
        if Instant::now() < self.rotation_at {
            return;
        }
        self.rotation_at = Instant::now() + LOG_ROTATION_PERIOD;
        self.renew_tokens();
        self.republish_volumes();
        if self.context.node.runtime_name == "process" {
            return;
        }
        let mut candidates = Vec::new();
        let logs = self.context.layout.logs();
        for state in self.pods.values() {
            for container in &state.observed.containers {
                let path = logs.of_container(&state.identity, &container.name, container.attempt);
                if let (ContainerState::Running, Ok(path)) = (container.state, path) {
                    candidates.push((container.id.clone(), path));
                }
            }
        }
        let runtime = Arc::clone(&self.context.runtime);
        let compression = Arc::clone(&self.compression);
        self.tasks.spawn(trireme_task::boxed(async move {
            let rotated = rotate_all(runtime.as_ref(), &candidates, limits::LOG_FILE_MAX_BYTES).await;
            // Compression is slow, so nothing waits for it. The next rotation of a log makes up for one that is left out.
            if !rotated.is_empty()
                && let Ok(guard) = compression.try_lock_owned()
            {
                for path in rotated {
                    if let Ok(Err(error)) = trireme_task::spawn_blocking(move || compress_rotated(&path)).await {
                        tracing::warn!(%error, "cannot compress a rotated log");
                    }
                }
                drop(guard);
            }
        }));
    }

    pub(super) fn send_log(&mut self, server: String, command: v1::FetchLogs) {
        let logs = command.logs.unwrap_or_default();
        let by_age = logs.since_seconds.map(|age| wall_now().seconds().saturating_sub(age));
        let options = LogOptions {
            tail_lines: logs.tail_lines.map(|lines| u64::try_from(lines).unwrap_or(0)),
            since: logs.since_time_seconds.or(by_age).map(Moment::from_seconds),
            timestamps: logs.timestamps,
        };
        let uid = self.own_uid(&command.pod_uid);
        let (source, attempt) = self.find_log(&uid, &logs.container, logs.previous);
        let follows = logs.follow && !logs.previous;
        let follow = attempt
            .filter(|_| follows)
            .map(|attempt| (uid, logs.container, attempt));
        let slot = self.log_slots.take(&logs.namespace);
        let job = LogJob {
            request_id: command.request_id,
            server,
            source: if slot.is_some() {
                source
            } else {
                Err("too many logs are being read on this node; close some, and try again".to_owned())
            },
            options,
            follow,
            running: self.running.subscribe(),
        };
        let cluster = self.cluster.clone();
        self.tasks.spawn(trireme_task::boxed(async move {
            let _slot = slot;
            session::send_logs(cluster, job).await;
        }));
    }

    pub(super) fn find_log(
        &self,
        uid: &str,
        container: &str,
        previous: bool,
    ) -> (Result<PathBuf, String>, Option<u32>) {
        let Some(state) = self.pods.get(uid) else {
            return (Err("the pod is not on this node".to_owned()), None);
        };
        // The journal is from the last decision; the runtime's list may be newer.
        let mut journal = state.observed.journal.clone();
        record_observations(&mut journal, &state.observed.containers, Now::read());
        let attempt = journal.containers.get(container).map(|entry| entry.attempt);
        let which = if previous { "previous " } else { "" };
        // As in Kubernetes, the previous run is the one that the status shows as the last state.
        let previous = previous && !attempt.is_some_and(|attempt| state.waits_after(container, attempt));
        let logs = self.context.layout.logs();
        let source = match log_file(logs, &state.identity, (container, attempt), previous) {
            Ok(Some(path)) => Ok(path),
            Ok(None) => Err(format!("there is no {which}run of container {container:?}")),
            Err(error) => Err(error.to_string()),
        };
        (source, attempt)
    }
}

/// Rotates the logs of containers at the same time, so that none delays the others. Returns those that were rotated.
async fn rotate_all(runtime: &dyn Runtime, logs: &[(String, PathBuf)], size_max: u64) -> Vec<PathBuf> {
    let mut rotations = Vec::new();
    for (id, path) in logs {
        rotations.push(rotate_log(runtime, id, path, size_max));
    }
    let outcomes = futures::future::join_all(rotations).await;
    let mut rotated = Vec::new();
    for ((_, path), outcome) in logs.iter().zip(outcomes) {
        match outcome {
            Ok(true) => rotated.push(path.clone()),
            Ok(false) => {}
            // Tried again in the next period.
            Err(error) => tracing::warn!(path = %path.display(), error, "cannot rotate a log"),
        }
    }
    rotated
}

/// Rotates a running container's log if it has reached `size_max` bytes, or if an earlier agent was interrupted during
/// a rotation. Returns true if it did.
async fn rotate_log(runtime: &dyn Runtime, id: &str, path: &Path, size_max: u64) -> Result<bool, String> {
    match std::fs::metadata(path) {
        Ok(metadata) if metadata.len() >= size_max => shift_rotated(path).map_err(|error| error.to_string())?,
        // The runtime still writes to the renamed file.
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Ok(_) | Err(_) => return Ok(false),
    }
    if let Err(error) = runtime.reopen_log(id).await {
        // The runtime keeps writing to the renamed file, so give it its old name again.
        restore_rotated(path).map_err(|error| error.to_string())?;
        return Err(error.one_line());
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_runtime::fake::FakeRuntime;

    #[tokio::test]
    async fn a_log_stays_in_place_if_the_runtime_does_not_open_a_new_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        std::fs::write(&path, "line\n").unwrap();
        let runtime = FakeRuntime::default();
        runtime.set_failing(Some("it restarts"));
        let error = rotate_log(&runtime, "c", &path, 5).await.unwrap_err();
        assert!(error.contains("it restarts"), "{error}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "line\n");
        runtime.set_failing(None);
        rotate_log(&runtime, "c", &path, 6).await.unwrap();
        assert!(path.exists(), "it has not grown that much");
        rotate_log(&runtime, "c", &path, 5).await.unwrap();
        assert!(!path.exists(), "the runtime makes the new file");
        runtime.set_failing(Some("it restarts"));
        rotate_log(&runtime, "c", &path, 5).await.unwrap_err();
        assert!(path.exists(), "a rotation that an earlier agent began is ended");
    }

    #[tokio::test]
    async fn only_large_logs_are_rotated_and_left_to_compress() {
        let directory = tempfile::tempdir().unwrap();
        let logs = ["large", "s", "larger"].map(|name| (name.to_owned(), directory.path().join(name)));
        for (name, path) in &logs {
            std::fs::write(path, name).unwrap();
        }
        let rotated = rotate_all(&FakeRuntime::default(), &logs, 5).await;
        assert_eq!(rotated, [logs[0].1.clone(), logs[2].1.clone()]);
    }
}
