//! Limits the memory that the commands of users take in the runtime. No limit of a pod covers it.
//!
//! The runtime copies a container's variables several times for each command. So a command counts with the size of the runtime's
//! description of its container.

use super::super::RuntimeError;
use super::super::stream::{StreamRun, detached, failed};
use super::{CriRuntime, call, is_too_large, messages};
use futures::FutureExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use trireme_node_base::limits;
use trireme_proto::cri::v1 as cri;

impl CriRuntime {
    /// Waits until the container's namespace has room for another command.
    pub(super) async fn room_for_command(&self, container_id: &str) -> Result<OwnedSemaphorePermit, RuntimeError> {
        let most = limits::COMMANDS_PER_NAMESPACE_MAX_BYTES;
        let bytes = self.description_bytes(container_id).await?.min(most / 2);
        let namespace = self.namespace_of(container_id);
        let room = self.command_room.get_or_make(&namespace, || Semaphore::new(most));
        let wanted = room.acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX));
        let taken = tokio::time::timeout(limits::COMMAND_ROOM_TIMEOUT, wanted).await;
        taken.ok().and_then(Result::ok).ok_or_else(|| RuntimeError::TimedOut {
            operation: "running a command",
            message: "this namespace runs too many commands with large variables; end some, and try again".to_owned(),
        })
    }

    /// Returns a future that ends when the runtime has ended the container's commands from now until its first poll.
    ///
    /// The runtime reports nothing about a command whose connection is closed. But containerd keeps a directory of FIFOs for it.
    pub(super) fn end_of_commands(&self, container_id: &str) -> impl Future<Output = ()> + Send + use<> {
        let (mut runtime, container_id, since) = (self.runtime.clone(), container_id.to_owned(), SystemTime::now());
        async move {
            let request = cri::StatusRequest { verbose: true };
            let status = call("reading the configuration", runtime.status(request)).await;
            if let Some(state) = status.ok().as_ref().and_then(messages::state_directory) {
                removal_of_entries(&state.join("containers").join(container_id).join("io"), since).await;
            }
        }
    }

    async fn description_bytes(&self, container_id: &str) -> Result<usize, RuntimeError> {
        let known = self.known().description_bytes.get(container_id).copied();
        if let Some(bytes) = known {
            return Ok(bytes);
        }
        let bytes: usize = match self.container_details(container_id).await {
            Err(error) if is_too_large(&error) => usize::MAX,
            details => details?.values().map(String::len).sum(),
        };
        self.known().description_bytes.insert(container_id.to_owned(), bytes);
        Ok(bytes)
    }
}

/// Returns when the entries are gone that a directory has got since a time.
async fn removal_of_entries(directory: &Path, since: SystemTime) {
    let Ok(mut entries) = tokio::fs::read_dir(directory).await else {
        return;
    };
    let mut new: Vec<PathBuf> = Vec::new();
    while let Ok(Some(entry)) = entries.next_entry().await {
        let changed = entry.metadata().await.and_then(|found| found.modified());
        if changed.is_ok_and(|changed| changed + limits::FILE_TIME_LAG_MAX >= since) {
            new.push(entry.path());
        }
    }
    drop(entries);
    for entry in new {
        while tokio::fs::try_exists(&entry).await.unwrap_or(false) {
            tokio::time::sleep(limits::ABANDONED_COMMAND_CHECK_PERIOD).await;
        }
    }
}

/// Keeps `room` while a command runs. After its user has gone, the runtime goes on starting it, and keeps it until `ended`.
pub(super) fn hold(
    run: StreamRun,
    room: OwnedSemaphorePermit,
    ended: impl Future<Output = ()> + Send + 'static,
) -> StreamRun {
    async move {
        let held = detached(move |gone| async move {
            let _room = room;
            if let Some(outcome) = gone.run_until_cancelled(run).await {
                return outcome;
            }
            tokio::time::sleep(limits::STREAM_OPEN_TIMEOUT).await;
            ended.await;
            failed("the user has gone")
        });
        held.await
    }
    .boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[tokio::test(start_paused = true)]
    async fn a_command_keeps_its_room_after_its_user_has_gone() {
        let room = Arc::new(Semaphore::new(1));
        let taken = Arc::clone(&room).try_acquire_owned().unwrap();
        let start = tokio::time::Instant::now();
        let ended = tokio::time::sleep(limits::STREAM_OPEN_TIMEOUT * 3);
        assert!(
            hold(std::future::pending().boxed(), taken, ended)
                .now_or_never()
                .is_none()
        );
        let _free = room.acquire().await.unwrap();
        assert!(start.elapsed() >= limits::STREAM_OPEN_TIMEOUT * 3);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_fifos_of_new_commands_are_awaited() {
        let directory = tempfile::tempdir().unwrap();
        let [of_container, of_command] = ["container", "command"].map(|name| directory.path().join(name));
        std::fs::File::create(of_container)
            .unwrap()
            .set_modified(SystemTime::UNIX_EPOCH)
            .unwrap();
        let since = SystemTime::now();
        std::fs::create_dir(&of_command).unwrap();
        let mut removal = std::pin::pin!(removal_of_entries(directory.path(), since));
        let patience = limits::ABANDONED_COMMAND_CHECK_PERIOD * 3;
        tokio::time::timeout(patience, &mut removal).await.unwrap_err();
        std::fs::remove_dir(&of_command).unwrap();
        tokio::time::timeout(patience, removal).await.unwrap();
    }
}
