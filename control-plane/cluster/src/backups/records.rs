//! The schedule and the servers' reports in the store.
//!
//! A cluster has no such keys until an administrator sets a schedule or a server takes its first backup.

use std::{sync::Arc, time::Duration};

use prost::Message;
use tokio::time::Instant;
use trireme_base::environment::Environment;
use trireme_engine::engine::limits::INLINE_RANGE_KEYS;
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, Kv, KvError, Op, RangeRequest, Revision, Txn,
};
use trireme_pki::encryption::ClusterKeys;
use trireme_proto::v1::{BackupCredentials, BackupReport, BackupSchedule};
use trireme_store::Member;

use super::{BackupProblem, Bucket, ProblemKind, schedule::default_schedule};

const PREFIX: &str = "/trireme/backups/";
const SCHEDULE: &str = "/trireme/backups/schedule";
const REPORTS: &str = "/trireme/backups/servers/";

#[derive(Clone, PartialEq, Message)]
struct StoredSchedule {
    #[prost(message, optional, tag = "1")]
    schedule: Option<BackupSchedule>,
    /// Credentials of the bucket, sealed with the cluster key before they enter the log.
    #[prost(bytes = "vec", tag = "2")]
    sealed_credentials: Vec<u8>,
    #[prost(int64, tag = "3")]
    changed_at_ms: i64,
}

/// Access to the records.
pub struct BackupRecords {
    kv: Arc<dyn Kv>,
    cluster_keys: ClusterKeys,
    environment: Environment,
    started: Instant,
}

/// The records at one moment.
#[derive(Debug, Clone, Default)]
pub struct Records {
    /// The cluster's backup schedule.
    pub schedule: BackupSchedule,
    /// Revision of the schedule; 0 for the default one.
    pub revision: Revision,
    /// Reports of the present servers, ordered by id.
    pub reports: Vec<BackupReport>,
    pub(super) changed_at_ms: i64,
    /// Time of the read, in milliseconds since 1970.
    pub(super) now_ms: i64,
    /// Time since this server started.
    pub(super) uptime: Duration,
    /// Ids of removed servers that still have a report.
    pub(super) removed: Vec<u64>,
    pub(super) sealed_credentials: Vec<u8>,
}

impl BackupRecords {
    /// Creates a handle to the records in `kv`.
    pub fn new(kv: Arc<dyn Kv>, cluster_keys: ClusterKeys, environment: Environment) -> Arc<Self> {
        Arc::new(Self {
            kv,
            cluster_keys,
            environment,
            started: Instant::now(),
        })
    }

    /// Reads all records. The read is small enough never to wait behind large ones.
    pub async fn read(&self, members: &[Member], consistency: Consistency) -> Result<Records, KvError> {
        let request = RangeRequest {
            limit: INLINE_RANGE_KEYS,
            ..RangeRequest::latest(KeyRange::prefix(PREFIX))
        };
        let found = self.kv.range(request, consistency).await?;
        let mut records = Records {
            schedule: default_schedule(),
            now_ms: self.environment.timestamp().as_millisecond(),
            uptime: self.started.elapsed(),
            ..Records::default()
        };
        for kv in found.kvs {
            if kv.key == SCHEDULE {
                let stored = StoredSchedule::decode(kv.value).unwrap_or_default();
                records.schedule = stored.schedule.unwrap_or_else(default_schedule);
                records.revision = kv.mod_revision;
                records.changed_at_ms = stored.changed_at_ms;
                records.sealed_credentials = stored.sealed_credentials;
            } else if let Ok(report) = BackupReport::decode(kv.value) {
                if members.iter().any(|member| member.id == report.server_id) {
                    records.reports.push(report);
                } else if members.iter().any(|member| member.id > report.server_id) {
                    // A higher id than all known ones belongs to a new server.
                    records.removed.push(report.server_id);
                }
            }
        }
        records.reports.sort_by_key(|report| report.server_id);
        Ok(records)
    }

    /// Returns the stored credentials of the bucket.
    pub(super) fn credentials(&self, records: &Records) -> Result<BackupCredentials, BackupProblem> {
        let plain = self.cluster_keys.open(SCHEDULE, &records.sealed_credentials);
        let credentials = plain.and_then(|plain| BackupCredentials::decode(&plain[..]).ok());
        credentials.ok_or_else(|| {
            BackupProblem::new(
                ProblemKind::Invalid,
                "the stored credentials of the bucket cannot be decrypted",
                "set them again with `trireme cluster backup schedule --to URL`",
            )
        })
    }

    /// Returns the bucket of the schedule, if it has one.
    pub(super) fn bucket(&self, records: &Records) -> Result<Option<Bucket>, BackupProblem> {
        let open = |bucket| Bucket::new(bucket, self.credentials(records)?, self.environment.clone());
        records.schedule.bucket.as_ref().map(open).transpose()
    }

    /// Replaces the schedule. Returns false if it is no longer that of `revision`.
    pub(super) async fn write_schedule(
        &self,
        schedule: BackupSchedule,
        credentials: Option<BackupCredentials>,
        revision: Revision,
    ) -> Result<bool, KvError> {
        let cluster_key = self.cluster_keys.active(&*self.kv).await?;
        let seal = |credentials: BackupCredentials| {
            let nonce = self.environment.bytes();
            cluster_key.seal(SCHEDULE, &credentials.encode_to_vec(), nonce)
        };
        let stored = StoredSchedule {
            schedule: Some(schedule),
            sealed_credentials: credentials.map(seal).unwrap_or_default(),
            changed_at_ms: self.environment.timestamp().as_millisecond(),
        };
        let unchanged = Compare {
            range: KeyRange::key(SCHEDULE),
            result: CompareResult::Equal,
            target: CompareTarget::ModRevision(revision),
        };
        let txn = Txn {
            compares: vec![unchanged],
            success: vec![Op::put(SCHEDULE, stored.encode_to_vec())],
            failure: Vec::new(),
        };
        Ok(self.kv.txn(txn, None).await?.succeeded)
    }

    /// Stores a server's report, and deletes those of removed servers.
    pub(super) async fn write_report(&self, report: &BackupReport, removed: &[u64]) -> Result<(), KvError> {
        let delete = |id: &u64| Op::Delete {
            range: KeyRange::key(format!("{REPORTS}{id}")),
            prev_kv: false,
        };
        let put = Op::put(format!("{REPORTS}{}", report.server_id), report.encode_to_vec());
        let txn = Txn {
            success: removed.iter().map(delete).chain([put]).collect(),
            ..Txn::default()
        };
        self.kv.txn(txn, None).await.map(drop)
    }
}
