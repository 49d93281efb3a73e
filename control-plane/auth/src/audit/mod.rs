//! Records who did what: one line of JSON for each request, in files of limited number and size.
//!
//! Records are made when a request ends, gathered in memory, and written by a task, so that no request waits for the disk. If the
//! disk is too slow, records are dropped and counted. So are those of strangers beyond a rate: they would push all others out of the files.

mod files;
mod served;

use std::{
    io,
    path::Path,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use tokio::sync::{Notify, watch};
use trireme_base::{
    environment::Environment,
    limits::{AUDIT_BUFFER_BYTES, AUDIT_STRANGERS_BURST_BYTES, AUDIT_STRANGERS_BYTES_PER_SECOND, AUDIT_WRITE_PERIOD},
};
use trireme_policy::audit::{AuditFilter, AuditPolicy};

use self::files::AuditFiles;
pub(crate) use self::files::FoundRecords;
pub use self::served::{Served, verb_of};

/// Audit log of one server.
pub struct AuditLog {
    policy: ArcSwap<AuditPolicy>,
    environment: Environment,
    waiting: Mutex<Waiting>,
    strangers: Mutex<Allowance>,
    /// Notified when the first record waits.
    begun: Notify,
    files: Arc<Mutex<AuditFiles>>,
    dropped: AtomicU64,
}

/// Records that are not written yet.
#[derive(Default)]
struct Waiting {
    lines: Vec<u8>,
    records: u64,
}

/// Limits the rate of records about strangers (a leaky bucket).
#[derive(Default)]
struct Allowance {
    used_bytes: usize,
    /// Time of `used_bytes`, in seconds since 1970.
    at_seconds: i64,
}

impl Allowance {
    /// Counts a record. Returns false if there is no room for it.
    fn take(&mut self, bytes: usize, now_seconds: i64) -> bool {
        let passed = usize::try_from(now_seconds - self.at_seconds).unwrap_or(0);
        let leaked = passed.saturating_mul(AUDIT_STRANGERS_BYTES_PER_SECOND);
        self.used_bytes = self.used_bytes.saturating_sub(leaked);
        // Requests end on several threads, so their times are not in order. No second may count twice.
        self.at_seconds = self.at_seconds.max(now_seconds);
        let has_room = self.used_bytes + bytes <= AUDIT_STRANGERS_BURST_BYTES;
        if has_room {
            self.used_bytes += bytes;
        }
        has_room
    }
}

impl AuditLog {
    /// Creates the log with its files in `directory`.
    #[must_use]
    pub fn new(directory: &Path, policy: AuditPolicy, environment: Environment) -> Arc<Self> {
        Arc::new(Self {
            policy: ArcSwap::from_pointee(policy),
            environment,
            waiting: Mutex::default(),
            strangers: Mutex::default(),
            begun: Notify::new(),
            files: Arc::new(Mutex::new(AuditFiles::new(directory))),
            dropped: AtomicU64::new(0),
        })
    }

    /// Returns the rules that choose which requests are recorded, and how much of them.
    #[must_use]
    pub fn policy(&self) -> Arc<AuditPolicy> {
        self.policy.load_full()
    }

    /// Uses each new policy, until the future is dropped.
    pub async fn follow_policy(&self, policies: &watch::Sender<AuditPolicy>) {
        let mut policies = policies.subscribe();
        loop {
            self.policy.store(Arc::new(policies.borrow_and_update().clone()));
            if policies.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the number of records that were lost because the disk was too slow or full, or because strangers caused too many.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Records a request, if the policy wants it.
    pub fn record(&self, served: &Served<'_>) {
        let policy = self.policy.load();
        let Some(rule) = served.rule(&policy) else { return };
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let before = waiting.lines.len();
        served.write_line(rule, &mut waiting.lines);
        let is_allowed = !served.is_of_stranger() || {
            let mut strangers = self.strangers.lock().unwrap_or_else(PoisonError::into_inner);
            strangers.take(waiting.lines.len() - before, served.now.as_second())
        };
        if !is_allowed || waiting.lines.len() > AUDIT_BUFFER_BYTES {
            waiting.lines.truncate(before);
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        waiting.records += 1;
        drop(waiting);
        if before == 0 {
            self.begun.notify_one();
        }
    }

    /// Writes records until the future is dropped. Call [`flush`](Self::flush) afterwards.
    pub async fn run(&self) {
        loop {
            self.begun.notified().await;
            tokio::time::sleep(AUDIT_WRITE_PERIOD).await;
            self.flush().await;
        }
    }

    /// Writes all records that wait.
    pub async fn flush(&self) {
        let Waiting { lines, records } = {
            let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::take(&mut *waiting)
        };
        if lines.is_empty() {
            return;
        }
        let now = self.environment.timestamp();
        let written = self.with_files(move |files| files.append(&lines, now)).await;
        if let Err(error) = written {
            self.dropped.fetch_add(records, Ordering::Relaxed);
            tracing::error!(%error, records, "audit records are lost: the audit file cannot be written");
        }
    }

    /// Returns the newest records that the filter selects, also those that were made just now.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub async fn read(&self, filter: AuditFilter, limit: usize) -> io::Result<FoundRecords> {
        self.flush().await;
        let opened = self.with_files(|files| files.open_all()).await?;
        let read = trireme_task::spawn_blocking(move || files::read(opened, &filter, limit));
        read.await.unwrap_or_else(|error| Err(io::Error::other(error)))
    }

    /// Works with the files on a thread that may block.
    async fn with_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut AuditFiles) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let files = self.files.clone();
        let work = trireme_task::spawn_blocking(move || {
            let mut files = files.lock().unwrap_or_else(PoisonError::into_inner);
            work(&mut files)
        });
        work.await.unwrap_or_else(|error| Err(io::Error::other(error)))
    }
}

impl std::fmt::Debug for AuditLog {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("AuditLog")
    }
}

#[cfg(test)]
mod tests;
