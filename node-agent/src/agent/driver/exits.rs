//! Notices the end of a container from its first process, so that services do not wait for the next periodic list.
//!
//! The end only starts a list. The runtime alone says what has happened, and the periodic list finds what is missed here.

use super::{Driver, Event};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use trireme_node_base::limits::{EXIT_RELIST_DELAY_MIN, RELIST_PERIOD};
use trireme_runtime::{ContainerState, Inventory, Runtime};

/// Tasks that wait for the end of running containers, by container id.
pub(super) type ExitWatches = BTreeMap<String, AbortHandle>;

impl Driver {
    /// Watches the containers that a list shows as running, and no others.
    pub(super) fn watch_exits(&mut self, inventory: &Inventory) {
        let mut ended = std::mem::take(&mut self.exit_watches);
        let containers = inventory.containers.iter();
        for container in containers.filter(|container| container.state == ContainerState::Running) {
            let (id, task) = ended.remove_entry(&container.id).unwrap_or_else(|| {
                let runtime = Arc::clone(&self.context.runtime);
                let watch = watch(runtime, container.id.clone(), self.own_events.clone());
                (container.id.clone(), self.tasks.spawn(trireme_task::boxed(watch)))
            });
            self.exit_watches.insert(id, task);
        }
        ended.values().for_each(AbortHandle::abort);
    }
}

async fn watch(runtime: Arc<dyn Runtime>, container_id: String, events: mpsc::Sender<Event>) {
    let Ok(Some(process)) = runtime.main_process(&container_id).await else {
        return;
    };
    if let Err(error) = end_of(process).await {
        tracing::debug!(container_id, %error, "cannot wait for the process of a container");
        return;
    }
    // The runtime shows the end only after it has cleaned up. The list that shows it aborts this task.
    let mut delay = EXIT_RELIST_DELAY_MIN;
    while delay < RELIST_PERIOD {
        tokio::time::sleep(delay).await;
        let _ = events.send(Event::Exited).await;
        delay += delay / 2;
    }
}

/// Returns when a process has ended. It need not be a child.
async fn end_of(process: i32) -> io::Result<()> {
    let process = Pid::from_raw(process).ok_or(io::ErrorKind::InvalidInput)?;
    let descriptor = match pidfd_open(process, PidfdFlags::empty()) {
        Err(rustix::io::Errno::SRCH) => return Ok(()),
        other => trireme_node_base::descriptor::awaitable(other?)?,
    };
    descriptor.readable().await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[tokio::test]
    async fn the_end_of_a_process_is_noticed_also_afterwards() {
        let mut command = tokio::process::Command::new("cat");
        let mut child = command.stdin(std::process::Stdio::piped()).spawn().unwrap();
        let process = i32::try_from(child.id().unwrap()).unwrap();
        let mut end = Box::pin(end_of(process));
        assert!((&mut end).now_or_never().is_none(), "it runs");
        child.start_kill().unwrap();
        end.await.unwrap();
        child.wait().await.unwrap();
        end_of(process).await.unwrap();
    }
}
