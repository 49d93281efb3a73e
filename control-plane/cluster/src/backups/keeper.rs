//! [`BackupKeeper`]: the tasks of one server that take backups by the schedule and report about them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::time::{Instant, sleep};
use trireme_base::{
    environment::Environment,
    limits::{
        BACKUP_CHECK_PERIOD, BACKUP_FIRST_AFTER, BACKUP_FREE_MIN_BYTES, BACKUP_PRUNE_PERIOD, BACKUP_RETRY_PAUSE,
        BACKUP_SHORT_RETRY_PAUSE,
    },
    status::ApiError,
};
use trireme_kv::Consistency;
use trireme_pki::encryption::Recovery;
use trireme_proto::v1::{BackupPlace, BackupReport, SetBackupScheduleRequest, TakeBackupResponse};
use trireme_store::Store;

use super::{
    BACKUPS_DIR, BackupProblem, BackupRecords, Bucket, ProblemKind, blocking,
    directory::{self, BACKUP_PART, Disk, LOG_PART, VERIFYING},
    file::{KeptFile, short_cluster_id},
    millis, plan,
    records::Records,
    schedule,
};

/// Keeps the backups of this server.
pub struct BackupKeeper {
    pub(super) store: Arc<Store>,
    pub(super) records: Arc<BackupRecords>,
    pub(super) recovery: Arc<Recovery>,
    pub(super) environment: Environment,
    pub(super) directory: PathBuf,
    /// The cluster's id as in names of files.
    pub(super) cluster: String,
    name: String,
    state: Mutex<State>,
    /// Each of these steps runs once at a time.
    taking: tokio::sync::Mutex<()>,
    pruning: tokio::sync::Mutex<()>,
    reporting: tokio::sync::Mutex<()>,
    pub(super) sending: tokio::sync::Mutex<()>,
}

#[derive(Default)]
pub(super) struct State {
    /// The records as they were read last. Until the first read, their schedule has no backups.
    pub(super) records: Arc<Records>,
    /// The cluster's files in the directory.
    pub(super) files: Arc<Vec<KeptFile>>,
    /// The newest backup, also while it is being written.
    pub(super) base: Option<KeptFile>,
    pub(super) bucket: Option<BackupPlace>,
    pub(super) requested_at_ms: i64,
    place: BackupPlace,
    has_gap: bool,
    problems: BTreeMap<Step, BackupProblem>,
}

/// Step that can fail while the others go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Take,
    Secrets,
    Log,
    Prune,
    Send,
}

impl BackupKeeper {
    /// Creates the keeper of the server `name`.
    pub fn new(
        store: Arc<Store>,
        recovery: Arc<Recovery>,
        (cluster_id, name): (&str, &str),
        data_dir: &Path,
        environment: Environment,
    ) -> Arc<Self> {
        let directory = data_dir.join(BACKUPS_DIR);
        Arc::new(Self {
            records: BackupRecords::new(store.clone(), recovery.cluster_keys().clone(), environment.clone()),
            store,
            recovery,
            environment,
            directory: std::path::absolute(&directory).unwrap_or(directory),
            cluster: short_cluster_id(cluster_id),
            name: name.to_owned(),
            state: Mutex::default(),
            taking: tokio::sync::Mutex::default(),
            pruning: tokio::sync::Mutex::default(),
            reporting: tokio::sync::Mutex::default(),
            sending: tokio::sync::Mutex::default(),
        })
    }

    /// Returns the handle to the stored schedule and reports.
    pub fn records(&self) -> Arc<BackupRecords> {
        self.records.clone()
    }

    /// Returns the records as they were read last, about a second ago.
    pub(super) fn recent(&self) -> Arc<Records> {
        self.state().records.clone()
    }

    /// Reads the records about backups from the store.
    pub async fn read(&self, consistency: Consistency) -> Result<Arc<Records>, BackupProblem> {
        let records = Arc::new(self.records.read(&self.store.members(), consistency).await?);
        self.state().records = records.clone();
        Ok(records)
    }

    /// Runs until it is dropped.
    pub async fn run(&self) {
        {
            let _taking = self.taking.lock().await;
            let leftovers = [BACKUP_PART, LOG_PART, VERIFYING].map(|name| self.directory.join(name));
            let removed = blocking(move || leftovers.iter().try_for_each(|path| directory::remove(path)));
            self.note(Step::Prune, removed.await.err());
        }
        // An old schedule must not delete backups that the present one keeps.
        while !self.store.is_current() || self.read(Consistency::Serializable).await.is_err() {
            sleep(BACKUP_CHECK_PERIOD).await;
        }
        self.prune().await;
        tokio::join!(self.maintain(), self.follow_schedule(), self.archive(), self.send_all());
    }

    /// Takes a backup for an administrator, and sends it to the bucket.
    pub async fn take_now(&self, on_step: &(dyn Fn(&str) + Sync)) -> Result<TakeBackupResponse, BackupProblem> {
        let records = self.read(Consistency::Linearizable).await?;
        let file = self.take_and_note(on_step, true).await?;
        let mut sent_to = String::new();
        if let Some(bucket) = &records.schedule.bucket {
            on_step("sending");
            if self.send(&records).await {
                sent_to.clone_from(&bucket.url);
            }
        }
        let published = self.publish().await;
        let mut report = self.report();
        // The backup exists, also if the cluster refuses writes.
        if let Err(problem) = published {
            let cause = format!("the cluster's status does not show this backup yet: {problem}");
            report.problems.push(BackupProblem::of_store(cause).to_wire());
        }
        Ok(TakeBackupResponse {
            step: String::new(),
            backup: Some(plan::to_wire(&file)),
            server: report.server,
            directory: self.directory.display().to_string(),
            sent_to,
            problems: report.problems,
        })
    }

    /// Replaces the schedule. New credentials are tried first.
    pub async fn set_schedule(&self, request: SetBackupScheduleRequest) -> Result<(), ApiError> {
        let wanted = request.schedule.unwrap_or_default();
        schedule::check(&wanted)?;
        let present = self.read(Consistency::Linearizable).await?;
        let credentials = match (&wanted.bucket, request.credentials) {
            (None, _) => None,
            (Some(bucket), Some(credentials)) => {
                let bucket = Bucket::new(bucket, credentials.clone(), self.environment.clone())?;
                bucket.probe().await?;
                Some(credentials)
            }
            (Some(_), None) if wanted.bucket == present.schedule.bucket => Some(self.records.credentials(&present)?),
            (Some(_), None) => return Err(ApiError::bad_request("another bucket needs its credentials")),
        };
        let written = self
            .records
            .write_schedule(wanted, credentials, request.schedule_revision);
        if !written.await? {
            let why = "another administrator has changed the schedule meanwhile; run the command again";
            return Err(ApiError::conflict_other(why));
        }
        Ok(())
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.environment.timestamp().as_millisecond()
    }

    /// Returns the free space that backups leave to the store. It may have to write its whole state once more.
    pub(super) fn floor_bytes(&self) -> u64 {
        let state_bytes = self.store.state_usage().map_or(0, |usage| usage.database_bytes);
        BACKUP_FREE_MIN_BYTES.saturating_add(state_bytes)
    }

    /// Records the outcome of a step. A cluster that cannot respond has alarms of its own.
    pub(super) fn note(&self, step: Step, problem: Option<BackupProblem>) {
        let mut state = self.state();
        match problem {
            None => drop(state.problems.remove(&step)),
            Some(problem) if problem.kind == ProblemKind::Store => {
                tracing::info!(?step, cause = problem.cause, "a step of the backups must wait");
            }
            Some(problem) if state.problems.get(&step) == Some(&problem) => {}
            Some(problem) => {
                let BackupProblem { cause, remedy, .. } = &problem;
                tracing::warn!(?step, %cause, %remedy, "a step of the backups failed");
                state.problems.insert(step, problem);
            }
        }
    }

    /// Deletes old files, and reads the directory again.
    pub(super) async fn prune(&self) {
        let _pruning = self.pruning.lock().await;
        let (path, cluster, records) = (self.directory.clone(), self.cluster.clone(), self.recent());
        let listed = blocking(move || {
            let pruned = directory::prune(&path, &cluster, &records.schedule);
            let problem = pruned.as_ref().err().cloned();
            let mut files = pruned.or_else(|_| directory::list(&path))?;
            files.retain(|file| file.cluster == cluster);
            let place = directory::describe(&path, &files);
            Ok((plan::has_gap(&files), place, files, problem))
        });
        let problem = match listed.await {
            Ok((has_gap, place, files, problem)) => {
                let mut state = self.state();
                let bases = plan::backups(&files)
                    .pop()
                    .cloned()
                    .into_iter()
                    .chain(state.base.take());
                state.base = bases.max_by_key(KeptFile::order);
                (state.has_gap, state.place, state.files) = (has_gap, place, Arc::new(files));
                problem
            }
            Err(problem) => Some(problem),
        };
        self.note(Step::Prune, problem);
    }

    fn report(&self) -> BackupReport {
        let state = self.state();
        BackupReport {
            server_id: self.store.server_id(),
            server: self.name.clone(),
            directory: Some(state.place.clone()),
            bucket: state.bucket.clone(),
            problems: state.problems.values().map(BackupProblem::to_wire).collect(),
            requested_at_ms: state.requested_at_ms,
        }
    }

    /// Stores this server's report if it has changed. A server that has nothing to tell writes nothing.
    async fn publish(&self) -> Result<(), BackupProblem> {
        let _reporting = self.reporting.lock().await;
        let records = self.read(Consistency::Serializable).await?;
        let report = self.report();
        let is_needed = match records.reports.iter().find(|old| old.server_id == report.server_id) {
            Some(stored) => *stored != report,
            None => !report.problems.is_empty() || !self.state().files.is_empty(),
        };
        if is_needed && self.store.is_current() {
            self.records.write_report(&report, &records.removed).await?;
        }
        Ok(())
    }

    /// Keeps the report up to date, and gives disk space back to the store.
    async fn maintain(&self) {
        let mut pruned = Instant::now();
        loop {
            if let Err(error) = self.publish().await {
                tracing::debug!(%error, "cannot store the report about backups; trying again");
            }
            sleep(BACKUP_CHECK_PERIOD).await;
            let files = self.state().files.len();
            let is_tight = files > 1 && Disk::of(&self.directory).is_ok_and(|disk| disk.excess(0) > 0);
            if is_tight || pruned.elapsed() >= BACKUP_PRUNE_PERIOD {
                self.prune().await;
                pruned = Instant::now();
            }
        }
    }

    async fn follow_schedule(&self) {
        let mut due_since: Option<Instant> = None;
        loop {
            sleep(BACKUP_CHECK_PERIOD).await;
            let records = self.recent();
            if !self.is_due(&records) {
                due_since = None;
                continue;
            }
            let leader = self.store.leader().map(|leader| leader.id);
            let turn = plan::turn(&records.schedule, &self.store.members(), self.store.server_id(), leader);
            let waited = due_since.get_or_insert_with(Instant::now).elapsed();
            if turn.is_none_or(|turn| waited < turn) {
                continue;
            }
            match self.take_and_note(&|_: &str| {}, false).await {
                Ok(_) => due_since = None,
                Err(problem) => {
                    let is_brief = problem.kind == ProblemKind::Store;
                    let pause = if is_brief {
                        BACKUP_SHORT_RETRY_PAUSE
                    } else {
                        BACKUP_RETRY_PAUSE
                    };
                    // A new schedule can shorten the pause.
                    let failed_at = Instant::now();
                    while failed_at.elapsed() < schedule::at_most(&self.recent().schedule, pause) {
                        sleep(BACKUP_CHECK_PERIOD).await;
                    }
                }
            }
        }
    }

    fn is_due(&self, records: &Records) -> bool {
        // A cluster that lives for minutes, as in tests, is left alone.
        let is_young = records.revision == 0 && records.reports.is_empty() && records.uptime < BACKUP_FIRST_AFTER;
        if is_young || !self.store.is_current() || self.taking.try_lock().is_err() {
            return false;
        }
        let now_ms = self.now_ms();
        if plan::is_due(&records.schedule, &self.report(), &records.reports, now_ms) {
            return true;
        }
        let state = self.state();
        if !state.has_gap || records.schedule.period_seconds == 0 {
            // Other servers have done the work, or none is wanted. An earlier failure no longer matters.
            drop(state);
            self.note(Step::Take, None);
            return false;
        }
        let pause_ms = millis(schedule::at_most(&records.schedule, BACKUP_RETRY_PAUSE).as_secs());
        let base = state.base.as_ref();
        base.is_none_or(|base| (now_ms - base.time_ms).abs() >= pause_ms)
    }

    async fn take_and_note(
        &self,
        on_step: &(dyn Fn(&str) + Sync),
        is_requested: bool,
    ) -> Result<KeptFile, BackupProblem> {
        let _taking = self.taking.lock().await;
        let taken = self.take(on_step).await;
        self.note(Step::Take, taken.as_ref().err().cloned());
        if let Ok(file) = &taken {
            tracing::info!(file = file.name(), bytes = file.bytes, "took and verified a backup");
            if is_requested {
                self.state().requested_at_ms = file.time_ms;
            }
        } else {
            // Log segments are useless after a backup that does not exist.
            let mut state = self.state();
            let newest = plan::backups(&state.files).pop().cloned();
            state.base = newest;
        }
        self.prune().await;
        taken
    }
}
