//! Finds the log file for a request, and rotates logs for runtimes that do not.

use super::{Driver, LOG_ROTATION_PERIOD};
use crate::limits;
use crate::logs::{LogOptions, compress_rotated, log_file, restore_rotated, shift_rotated};
use crate::pod::containers::record_observations;
use crate::runtime::{ContainerState, Runtime};
use crate::session::{self, LogJob};
use crate::time::{Moment, Now, wall_now};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use tokio::time::Instant;
use trireme_proto::v1;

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
        self.tasks.spawn(async move {
            for (id, path) in candidates {
                if let Err(error) = rotate_log(runtime.as_ref(), &id, &path, limits::LOG_FILE_MAX_BYTES).await {
                    // Tried again in the next period.
                    tracing::warn!(path = %path.display(), error, "cannot rotate a log");
                }
            }
        });
    }

    pub(super) fn send_log(&mut self, server: String, command: v1::FetchLogs) {
        let logs = command.logs.unwrap_or_default();
        let options = LogOptions {
            tail_lines: logs.tail_lines.map(|lines| u64::try_from(lines).unwrap_or(0)),
            since: logs
                .since_seconds
                .map(|seconds| Moment::from_seconds(wall_now().seconds().saturating_sub(seconds))),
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
        self.tasks.spawn(async move {
            let _slot = slot;
            session::send_logs(cluster, job).await;
        });
    }

    pub(super) fn find_log(
        &self,
        uid: &str,
        container: &str,
        previous: bool,
    ) -> (Result<std::path::PathBuf, String>, Option<u32>) {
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

/// Rotates a running container's log if it has reached `size_max` bytes, or if an earlier agent was interrupted during
/// a rotation.
async fn rotate_log(runtime: &dyn Runtime, id: &str, path: &Path, size_max: u64) -> Result<(), String> {
    match tokio::fs::metadata(path).await {
        Ok(metadata) if metadata.len() >= size_max => shift_rotated(path).map_err(|error| error.to_string())?,
        // The runtime still writes to the renamed file.
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Ok(_) | Err(_) => return Ok(()),
    }
    if let Err(error) = runtime.reopen_log(id).await {
        // The runtime keeps writing to the renamed file, so give it its old name again.
        restore_rotated(path).map_err(|error| error.to_string())?;
        return Err(error.one_line());
    }
    let path = path.to_owned();
    let compressed = tokio::task::spawn_blocking(move || compress_rotated(&path)).await;
    compressed
        .unwrap_or_else(|error| Err(std::io::Error::other(error)))
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::fake::FakeRuntime;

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
}
