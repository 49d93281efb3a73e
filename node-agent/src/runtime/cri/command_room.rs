//! Limits the memory that the commands of users take in the runtime. No limit of a pod covers it.
//!
//! The runtime copies a container's variables several times for each command. So a command counts with the size of the runtime's
//! description of its container.

use super::super::RuntimeError;
use super::super::stream::{StreamRun, detached, failed};
use super::{CriRuntime, is_too_large};
use crate::limits;
use futures::FutureExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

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

/// Keeps `room` while a command runs, and for a while after its user has gone: the runtime goes on starting it.
pub(super) fn hold(run: StreamRun, room: OwnedSemaphorePermit) -> StreamRun {
    async move {
        let held = detached(move |gone| async move {
            let _room = room;
            if let Some(outcome) = gone.run_until_cancelled(run).await {
                return outcome;
            }
            tokio::time::sleep(limits::STREAM_OPEN_TIMEOUT).await;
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
        assert!(hold(std::future::pending().boxed(), taken).now_or_never().is_none());
        let _free = room.acquire().await.unwrap();
        assert!(start.elapsed() >= limits::STREAM_OPEN_TIMEOUT);
    }
}
