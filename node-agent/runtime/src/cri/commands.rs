//! Commands of probes and hooks that run in containers.
//!
//! containerd answers only when the command's output is closed. A process that the command has left in the background can keep it
//! open for ever. So that such probes do not pile up in the runtime, a command does not run again while a run goes on that its caller
//! has given up. Several callers can run the same command at the same time: readiness and liveness probes often do.

use super::super::RuntimeError;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// A container, and the words of a command.
type Key = (String, Vec<String>);

/// The commands that the runtime has not answered yet.
#[derive(Debug, Default)]
pub(super) struct Commands {
    running: Arc<Mutex<Vec<Run>>>,
}

/// One run of a command.
#[derive(Debug)]
struct Run {
    key: Key,
    /// Lives while the caller waits for the answer.
    caller: Weak<()>,
}

/// Forgets a run when it is dropped.
struct Running {
    caller: Weak<()>,
    all: Arc<Mutex<Vec<Run>>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        // No code panics while it holds this lock.
        self.all
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .retain(|run| !run.caller.ptr_eq(&self.caller));
    }
}

impl Commands {
    /// Notes a new run. Returns false if an earlier one goes on that was given up.
    fn begin(&self, key: Key, caller: &Arc<()>) -> bool {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let is_given_up = |run: &Run| run.key == key && run.caller.strong_count() == 0;
        if running.iter().any(is_given_up) {
            return false;
        }
        let caller = Arc::downgrade(caller);
        running.push(Run { key, caller });
        true
    }

    /// Runs a command. A caller that waits no longer does not end it, because the runtime would not end it either.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        key: Key,
        answered: impl Future<Output = Result<T, RuntimeError>> + Send + 'static,
    ) -> Result<T, RuntimeError> {
        const OPERATION: &str = "running a command";
        let caller = Arc::new(());
        if !self.begin(key, &caller) {
            return Err(RuntimeError::TimedOut {
                operation: OPERATION,
                message: "its last run has not ended, or has left a process that keeps its output open".to_owned(),
            });
        }
        let running = Running {
            caller: Arc::downgrade(&caller),
            all: Arc::clone(&self.running),
        };
        let task = trireme_task::spawn(async move {
            let _running = running;
            answered.await
        });
        task.await.unwrap_or_else(|error| {
            Err(RuntimeError::Failed {
                operation: OPERATION,
                message: error.to_string(),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn two_probes_can_run_the_same_command_at_the_same_time() {
        let commands = Commands::default();
        let key = || ("c1".to_owned(), vec!["check".to_owned()]);
        let both = tokio::join!(
            commands.run(key(), async { Ok(1) }),
            commands.run(key(), async { Ok(2) })
        );
        assert_eq!((both.0.unwrap(), both.1.unwrap()), (1, 2));
        assert!(commands.running.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_command_that_was_not_answered_does_not_run_again() {
        let commands = Commands::default();
        let key = |word: &str| ("c1".to_owned(), vec![word.to_owned()]);
        let (end, ended) = oneshot::channel::<()>();
        let hanging = async move {
            let _ = ended.await;
            Ok(1)
        };
        assert!(
            commands.run(key("check"), hanging).now_or_never().is_none(),
            "the probe gives up"
        );
        let again = commands.run(key("check"), async { Ok(2) }).await;
        assert!(matches!(again, Err(RuntimeError::TimedOut { .. })), "{again:?}");
        assert_eq!(commands.run(key("other"), async { Ok(3) }).await.unwrap(), 3);
        end.send(()).unwrap();
        while !commands.running.lock().unwrap().is_empty() {
            tokio::task::yield_now().await;
        }
        assert_eq!(commands.run(key("check"), async { Ok(4) }).await.unwrap(), 4);
    }
}
