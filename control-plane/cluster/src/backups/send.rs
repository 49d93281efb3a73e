//! Sends backups and log segments to the bucket, and applies the retention there.
//!
//! The bucket's listing decides what is missing, so a new leader, a restart or an emptied bucket need no special care.

use tokio::time::{Instant, sleep};
use trireme_base::limits::{BACKUP_CHECK_PERIOD, BACKUP_SHORT_RETRY_PAUSE};
use trireme_kv::Consistency;

use super::{BackupKeeper, BackupProblem, ProblemKind, file::KeptFile, keeper::Step, plan, records::Records, schedule};

impl BackupKeeper {
    /// Sends after each change of the files or of the schedule.
    pub(super) async fn send_all(&self) {
        let mut done = None;
        let mut failed: Option<(i64, Instant)> = None;
        loop {
            sleep(BACKUP_CHECK_PERIOD).await;
            let records = self.recent();
            let files = self.state().files.clone();
            let newest = |kept: Vec<&KeptFile>| kept.last().map(|file| file.order());
            let present = (
                records.revision,
                [plan::backups(&files), plan::segments(&files)].map(newest),
            );
            let pause = schedule::at_most(&records.schedule, BACKUP_SHORT_RETRY_PAUSE);
            // A new schedule ends the pause after a failure.
            let is_paused = failed.is_some_and(|(revision, at)| revision == records.revision && at.elapsed() < pause);
            if done == Some(present) || is_paused {
                continue;
            }
            if self.send(&records).await {
                done = Some(present);
            } else {
                failed = Some((records.revision, Instant::now()));
            }
        }
    }

    /// Returns true if the bucket has all that it should have from this server.
    pub(super) async fn send(&self, records: &Records) -> bool {
        let _sending = self.sending.lock().await;
        let sent = self.send_missing(records).await;
        let is_sent = sent.is_ok();
        self.note(Step::Send, sent.err());
        is_sent
    }

    async fn send_missing(&self, records: &Records) -> Result<(), BackupProblem> {
        let local = self.state().files.clone();
        let bucket = if local.is_empty() {
            None
        } else {
            self.records.bucket(records)?
        };
        let Some(bucket) = bucket else {
            self.state().bucket = None;
            return Ok(());
        };
        // Other clusters can use the same bucket, such as one that was restored from it.
        let mut remote = bucket.list(&format!("{}-", self.cluster)).await?;
        self.refuse_later_history(&remote).await?;
        let requested_at_ms = self.state().requested_at_ms;
        let unsent = plan::unsent((&local, &remote), &records.schedule, requested_at_ms, self.now_ms());
        for file in unsent {
            let path = self.directory.join(file.name());
            // The retention may have deleted it meanwhile.
            if path.exists() {
                bucket.upload(file, &path).await?;
                remote.push(file.clone());
            }
        }
        let expired = plan::expired(&remote, &records.schedule);
        let expired: Vec<String> = expired.into_iter().map(KeptFile::name).collect();
        self.state().bucket = Some(plan::describe(bucket.url().to_owned(), &remote));
        for name in &expired {
            bucket.delete(name).await?;
        }
        if !expired.is_empty() {
            remote.retain(|file| !expired.contains(&file.name()));
            self.state().bucket = Some(plan::describe(bucket.url().to_owned(), &remote));
        }
        Ok(())
    }

    /// Fails if the bucket has entries that the cluster has not written. No new file would count as missing there.
    async fn refuse_later_history(&self, remote: &[KeptFile]) -> Result<(), BackupProblem> {
        if !plan::is_ahead(remote, self.store.status().state_hash_index) {
            return Ok(());
        }
        // This server may only be behind.
        self.read(Consistency::Linearizable).await?;
        if !plan::is_ahead(remote, self.store.status().state_hash_index) {
            return Ok(());
        }
        Err(BackupProblem::new(
            ProblemKind::Bucket,
            "the bucket has a later history of this cluster, so no backup is sent; the servers have returned to older data",
            "name another folder with `trireme cluster backup schedule --to`",
        ))
    }
}
