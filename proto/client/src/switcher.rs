//! Link between a running server or agent, which receives orders to run another program, and the code that has started it.

use std::process::Command;
use std::sync::OnceLock;

use tokio::sync::{Mutex, watch};
use trireme_proto::release;
use trireme_proto::v1::{ProgramOrder, ProgramStatus, Release};

use crate::programs::{ProgramDirectory, ProgramError};

/// Knows how to start this program again, with its flags.
pub trait Restarter: std::fmt::Debug + Send + Sync {
    /// Returns a command that succeeds if the flags and the configuration file allow a start.
    fn check_command(&self) -> Command;

    /// Returns the command that takes the place of this process, by `exec`.
    fn run_command(&self) -> Command;
}

/// Takes orders to run another program. The default takes none, for servers and agents inside other programs.
#[derive(Debug)]
pub struct Switcher {
    programs: ProgramDirectory,
    status: watch::Sender<ProgramStatus>,
    /// Order whose program is here and runs, with its release.
    prepared: watch::Sender<Option<(ProgramOrder, Release)>>,
    leaves: watch::Sender<bool>,
    preparing: Mutex<()>,
    restarter: OnceLock<Box<dyn Restarter>>,
}

impl Default for Switcher {
    fn default() -> Self {
        Self::new(ProgramDirectory::default(), ProgramStatus::default())
    }
}

impl Switcher {
    /// Creates the switcher of this process. It adds the release to `status`.
    #[must_use]
    pub fn new(programs: ProgramDirectory, status: ProgramStatus) -> Self {
        let release = Some(release::own().clone());
        Self {
            programs,
            status: watch::Sender::new(ProgramStatus { release, ..status }),
            prepared: watch::Sender::new(None),
            leaves: watch::Sender::new(false),
            preparing: Mutex::new(()),
            restarter: OnceLock::new(),
        }
    }

    /// Allows restarts of this program. Only the first call has an effect.
    pub fn allow_restarts(&self, restarter: Box<dyn Restarter>) {
        let _ = self.restarter.set(restarter);
    }

    /// Returns the way to start this program again; `None` on trial, and inside another program.
    #[must_use]
    pub fn restarter(&self) -> Option<&dyn Restarter> {
        self.restarter.get().map(|restarter| &**restarter)
    }

    /// Returns the directory of the received programs.
    #[must_use]
    pub fn programs(&self) -> &ProgramDirectory {
        &self.programs
    }

    /// Returns the status of this process's program.
    #[must_use]
    pub fn status(&self) -> ProgramStatus {
        self.status.borrow().clone()
    }

    /// Returns a receiver for changes of the status.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<ProgramStatus> {
        self.status.subscribe()
    }

    /// Prepares an order, unless this process has followed it or has failed to. `fetch` runs only if the program is missing.
    /// Orders are repeated, so a failed transfer is no failure of the order.
    pub async fn follow(&self, order: &ProgramOrder, fetch: impl Future<Output = Result<(), ProgramError>>) {
        let Ok(_preparing) = self.preparing.try_lock() else {
            return;
        };
        let is_prepared = self.prepared.borrow().is_some();
        if is_prepared || !self.status().needs(order) {
            return;
        }
        let described = async {
            if !self.programs.has(&order.sha256) {
                fetch.await?;
            }
            self.programs.describe(&order.sha256).await
        };
        match described.await {
            Ok(release) => {
                self.prepared.send_replace(Some((order.clone(), release)));
            }
            Err(error @ ProgramError::Transfer(_)) => tracing::warn!(%error, "cannot fetch the new program yet"),
            Err(error) => self.fail(order, error.to_string()),
        }
    }

    /// Waits for a prepared order. The caller then calls [`leave`](Self::leave) or [`fail`](Self::fail).
    pub async fn prepared(&self) -> (ProgramOrder, Release) {
        let mut prepared = self.prepared.subscribe();
        loop {
            let present = prepared.borrow_and_update().clone();
            if let Some(present) = present {
                return present;
            }
            // The sender is in `self`, so this cannot fail.
            let _ = prepared.changed().await;
        }
    }

    /// Reports that this process cannot follow an order.
    pub fn fail(&self, order: &ProgramOrder, failure: String) {
        tracing::error!(failure, "cannot switch to the new program");
        self.status.send_modify(|status| {
            status.failed_upgrade.clone_from(&order.upgrade);
            status.failure = failure;
        });
        self.prepared.send_replace(None);
    }

    /// Tells the server or agent to make room for another program.
    pub fn leave(&self) {
        self.leaves.send_replace(true);
    }

    /// Returns after [`leave`](Self::leave).
    pub async fn leaving(&self) {
        // The sender is in `self`, so this cannot fail.
        let _ = self.leaves.subscribe().wait_for(|leaves| *leaves).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn an_order_is_tried_again_only_after_a_failed_transfer() {
        let data_dir = tempfile::tempdir().unwrap();
        let status = ProgramStatus {
            can_switch: true,
            ..ProgramStatus::default()
        };
        let switcher = Switcher::new(ProgramDirectory::new(data_dir.path(), false), status);
        let order = ProgramOrder {
            upgrade: "u".to_owned(),
            sha256: "a".repeat(64),
            ready_timeout_seconds: 1,
        };
        let failing = |error: ProgramError| std::future::ready(Err(error));
        switcher
            .follow(&order, failing(ProgramError::Transfer("gone".into())))
            .await;
        assert!(switcher.status().needs(&order));
        switcher
            .follow(&order, failing(ProgramError::Mismatch("a".into())))
            .await;
        switcher.follow(&order, failing(ProgramError::TooLarge(1))).await;
        let status = switcher.status();
        assert!(
            !status.needs(&order) && status.failure.contains("SHA-256"),
            "{status:?}"
        );
        assert!(switcher.prepared().now_or_never().is_none());
        assert!(!Switcher::default().status().needs(&order));
    }
}
