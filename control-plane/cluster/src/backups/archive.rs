//! Saves the log after a server's backup in sealed segments, so that a restore can reach every point in time.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::{Instant, sleep};
use trireme_base::limits::{BACKUP_CHECK_PERIOD, BACKUP_MARK_PERIOD, BACKUP_SEGMENT_BYTES, BACKUP_SEGMENT_ENTRIES};
use trireme_registry::latest_revision;

use super::{
    BackupKeeper, BackupProblem, blocking,
    directory::{self, LOG_PART},
    file::{Content, KeptFile},
    keeper::Step,
    millis, plan,
    segment::{Mark, Marks, write_message},
};

/// Periods for which a server saves the log after its backup. By then the next one must exist, also if it is late.
const ARCHIVED_PERIODS: i64 = 2;

fn lock(marks: &Mutex<Marks>) -> MutexGuard<'_, Marks> {
    marks.lock().unwrap_or_else(PoisonError::into_inner)
}

impl BackupKeeper {
    /// Writes segments whenever this server has a recent backup.
    pub(super) async fn archive(&self) {
        loop {
            sleep(BACKUP_CHECK_PERIOD).await;
            let Some(base) = self.recent_base() else { continue };
            let marks = Mutex::new(Marks {
                complete_since_ms: self.now_ms(),
                marks: Vec::new(),
            });
            tokio::select! {
                () = self.note_marks(&marks) => {}
                () = self.write_segments(base, &marks) => {}
            }
            self.store.keep_log_after(None);
            self.note(Step::Log, None);
        }
    }

    /// Returns the index of this server's newest backup, if the log after it is wanted.
    fn recent_base(&self) -> Option<u64> {
        let state = self.state();
        let (schedule, base) = (&state.records.schedule, state.base.as_ref()?);
        let wanted_ms = millis(schedule.period_seconds).saturating_mul(ARCHIVED_PERIODS);
        let is_recent = (self.now_ms() - base.time_ms).abs() < wanted_ms;
        (schedule.log_period_seconds > 0 && is_recent).then_some(base.index)
    }

    fn mark(&self) -> Mark {
        let status = self.store.status();
        Mark {
            // Rounded up, so that a restore never includes a later write.
            time_ms: self.now_ms() + 1,
            index: status.state_hash_index,
            state_hash: status.state_hash,
        }
    }

    async fn note_marks(&self, marks: &Mutex<Marks>) {
        loop {
            let mark = self.mark();
            if !self.store.is_current() {
                lock(marks).complete_since_ms = mark.time_ms;
            }
            lock(marks).note(mark);
            sleep(BACKUP_MARK_PERIOD).await;
        }
    }

    async fn write_segments(&self, base: u64, marks: &Mutex<Marks>) {
        let files = self.state().files.clone();
        let mut archived = plan::segments(&files).pop().map_or(base, |last| last.index);
        let (mut written_at, mut log_bytes) = (Instant::now(), self.store.log_usage().bytes);
        let mut has_failed = false;
        while let Some(base) = self.recent_base() {
            let status = self.store.status();
            if archived + 1 < status.first_log_index {
                // The gap makes a new backup due, unless the newest one covers it.
                let is_covered = base + 1 >= status.first_log_index;
                archived = if is_covered { base } else { status.state_hash_index };
            }
            self.store.keep_log_after(Some(archived));
            // Under load, the store would purge the entries before the period ends.
            let is_large = status.state_hash_index.saturating_sub(archived) >= BACKUP_SEGMENT_ENTRIES
                || self.store.log_usage().bytes.saturating_sub(log_bytes) >= BACKUP_SEGMENT_BYTES;
            let is_late = written_at.elapsed().as_secs() >= self.recent().schedule.log_period_seconds;
            if is_late || (is_large && !has_failed) {
                (written_at, log_bytes) = (Instant::now(), self.store.log_usage().bytes);
                let written = self.write_segment(archived + 1, marks).await;
                has_failed = written.is_err();
                archived = written.as_ref().map_or(archived, |last| *last);
                self.note(Step::Log, written.err());
                self.prune().await;
            }
            sleep(BACKUP_CHECK_PERIOD).await;
        }
    }

    /// Writes the entries from `first` on, and returns the index of the last one.
    async fn write_segment(&self, first: u64, marks: &Mutex<Marks>) -> Result<u64, BackupProblem> {
        let until_ms = self.now_ms();
        // Afterwards this server has every write that was acknowledged until then.
        latest_revision(&*self.store).await?;
        let mark = self.mark();
        let file = KeptFile {
            cluster: self.cluster.clone(),
            time_ms: until_ms,
            server: self.store.server_id(),
            index: mark.index,
            content: Content::Log { first },
            bytes: 0,
        };
        lock(marks).note(mark);
        let header = lock(marks).clone();
        let part = self.directory.join(LOG_PART);
        let written = async {
            let output = self.create(&part, None, self.floor_bytes()).await?;
            let mut output = output.write(move |writer| write_message(writer, &header)).await?;
            let mut next = first;
            while next <= file.index {
                let entries = self.entries(next, file.index).await?;
                next += entries.len() as u64;
                output = output
                    .write(move |writer| entries.iter().try_for_each(|entry| write_message(writer, entry)))
                    .await?;
            }
            output.finish().await
        };
        let written = written.await;
        let last = file.index;
        blocking(move || match written {
            Ok(_) => directory::publish(&part, &file),
            Err(problem) => directory::remove(&part).and(Err(problem)),
        })
        .await?;
        let mut marks = lock(marks);
        marks.marks.retain(|mark| mark.index > last);
        marks.complete_since_ms = marks.complete_since_ms.max(until_ms);
        Ok(last)
    }
}
