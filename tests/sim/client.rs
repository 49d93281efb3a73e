//! Simulated client of the store. It sends one request at a time through a chosen server, and records times and
//! outcomes.
//!
//! No request is sent twice. Without a response, the outcome is unknown, except for reads.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use trireme_kv::{Consistency, Kv, KvError, Leadership, Leases, Txn};

use super::{convert, server::Access, world::Outside};
use crate::linear::{
    history::{Call, LeaseTerm, Outcome, PastRead},
    load::{Load, only_reads},
    model::{Answer, KeyOp, KeyRange, Op, Refusal},
};

/// Timeout of a request. Short, to produce unknown outcomes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum pause between two requests, in milliseconds.
const PAUSE_MAX_MS: u64 = 40;
/// Pause after a failure.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(60);
/// Time to live of leases, in seconds.
const LEASE_TTL_SECONDS: i64 = 2;
/// Maximum age of historical reads, in revisions.
const PAST_REVISIONS: i64 = 60;
/// Percentage of requests after which a client changes its server.
const MOVES_PERCENT: u32 = 8;

/// State shared by all clients of a run.
pub struct Shared {
    /// The clients' view of the simulated world.
    pub outside: Arc<Outside>,
    /// Seed of all random choices.
    pub seed: u64,
    /// Factor for timeouts.
    pub slowdown: u32,
    stopped: AtomicBool,
    newest: AtomicI64,
    compacted: AtomicI64,
}

/// Record of a client.
#[derive(Debug, Default)]
pub struct ClientRecord {
    /// Requests.
    pub calls: Vec<Call>,
    /// Historical reads.
    pub past_reads: Vec<PastRead>,
    /// Leases.
    pub leases: Vec<LeaseTerm>,
    /// Acknowledged fenced writes: the term and a unique value.
    pub fenced: Vec<(u64, String)>,
}

impl Shared {
    /// Creates the state of a new run.
    pub fn new(outside: Arc<Outside>, seed: u64, slowdown: u32) -> Self {
        Self {
            outside,
            seed,
            slowdown,
            stopped: AtomicBool::new(false),
            newest: AtomicI64::new(1),
            compacted: AtomicI64::new(0),
        }
    }

    /// Stops the clients.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Returns true if clients must stop.
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Records a revision from a response.
    pub fn answered_at(&self, revision: i64) {
        self.newest.fetch_max(revision, Ordering::Relaxed);
    }

    /// Returns the latest revision in any response.
    pub fn newest(&self) -> i64 {
        self.newest.load(Ordering::Relaxed)
    }

    /// Records a requested compaction.
    pub fn compacted_at(&self, revision: i64) {
        self.compacted.fetch_max(revision, Ordering::Relaxed);
    }

    /// Returns the highest revision of all requested compactions.
    pub fn compacted(&self) -> i64 {
        self.compacted.load(Ordering::Relaxed)
    }

    /// Returns a random server.
    pub fn any_server(&self, random: &mut SmallRng) -> Option<Access> {
        let reachable: Vec<Access> = self.outside.reachable().into_values().collect();
        (!reachable.is_empty()).then(|| reachable[random.random_range(0..reachable.len())].clone())
    }
}

/// Reason for a missing response.
#[derive(Debug)]
pub enum Failure {
    /// Refused because of its content. The model checks the reason.
    Refused(Refusal),
    /// Refused without effect. The model ignores it.
    NotDone(KvError),
    /// Unknown outcome.
    Unknown,
}

/// Sends requests until the run stops.
pub async fn run_client(shared: Arc<Shared>, client: usize) -> ClientRecord {
    let mut random = SmallRng::seed_from_u64(shared.seed ^ (client as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut load = Load::new(client);
    let mut record = ClientRecord::default();
    let mut at: Option<Access> = None;
    while !shared.is_stopped() {
        if random.random_ratio(MOVES_PERCENT, 100) {
            at = None;
        }
        // Reconnect to a restarted server.
        let current = at.take().and_then(|access| shared.outside.access(access.machine));
        let Some(access) = current.or_else(|| shared.any_server(&mut random)) else {
            tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
            continue;
        };
        let healthy = match random.random_range(0..100) {
            0..5 => read_past(&shared, &access, &mut record, &mut random).await,
            5..7 => keep_alive(&shared, &access, &mut record).await,
            _ => {
                let op = load.next(&mut random);
                request(&shared, &access, client, op, &mut load, &mut record).await
            }
        };
        if healthy {
            at = Some(access);
            tokio::time::sleep(Duration::from_millis(random.random_range(0..=PAUSE_MAX_MS))).await;
        } else {
            tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
        }
    }
    record
}

/// Sends one request and records it. Returns true if the server still works.
async fn request(
    shared: &Shared,
    access: &Access,
    client: usize,
    op: Op,
    load: &mut Load,
    record: &mut ClientRecord,
) -> bool {
    // The leader sends some writes like its controllers: with its term as a fence.
    let fence = match &op {
        Op::Txn(_) => *access.store.leadership().borrow(),
        _ => None,
    };
    let invoked = shared.outside.moment();
    let sent = send(access, &op, fence, REQUEST_TIMEOUT * shared.slowdown).await;
    let returned = shared.outside.moment();
    shared.outside.note(|| {
        let asked = format!(
            "client {client} at {} asked {op:?} fence {fence:?} from {invoked} to {returned}",
            access.machine
        );
        format!("{asked}: {sent:?}")
    });
    let outcome = match sent {
        Ok((revision, answer)) => {
            shared.answered_at(revision);
            Outcome::Done { revision, answer }
        }
        Err(Failure::Refused(refusal)) => Outcome::Refused(refusal),
        Err(Failure::NotDone(error)) => return !matches!(error, KvError::Unavailable(_)),
        Err(Failure::Unknown) => Outcome::Unknown,
    };
    load.learn(&op, &outcome);
    let healthy = outcome != Outcome::Unknown;
    if let (Op::Grant { lease }, Outcome::Done { .. }) = (&op, &outcome) {
        record.leases.push(LeaseTerm {
            lease: *lease,
            ttl_seconds: LEASE_TTL_SECONDS.unsigned_abs(),
            kept_from: invoked,
        });
    }
    if let (
        Some(Leadership { term }),
        Outcome::Done {
            answer: Answer::Txn { succeeded: true, .. },
            ..
        },
    ) = (fence, &outcome)
        && let Some((_, value)) = op.writes().first()
    {
        record.fenced.push((term, (*value).to_owned()));
    }
    if healthy || !only_reads(&op) {
        record.calls.push(Call {
            client,
            op,
            invoked,
            returned,
            outcome,
        });
    }
    healthy
}

/// Sends one request with a timeout. It runs on the server's machine.
pub async fn send(
    access: &Access,
    op: &Op,
    fence: Option<Leadership>,
    patience: Duration,
) -> Result<(i64, Answer), Failure> {
    let (store, asked) = (access.store.clone(), op.clone());
    let task = access.handle.spawn(trireme_task::boxed(
        async move { carry_out(&*store, &asked, fence).await },
    ));
    let abort = task.abort_handle();
    match tokio::time::timeout(patience, task).await {
        Ok(Ok(Ok(answer))) => Ok(answer),
        Ok(Ok(Err(error))) => Err(failure(error)),
        // The server is gone or has panicked. Panics are reported separately.
        Ok(Err(_)) => Err(Failure::Unknown),
        Err(_) => {
            // A client that disconnects cancels its request.
            abort.abort();
            Err(Failure::Unknown)
        }
    }
}

async fn carry_out(store: &(impl Kv + Leases), op: &Op, fence: Option<Leadership>) -> Result<(i64, Answer), KvError> {
    match op {
        Op::One(KeyOp::Range { range, limit }) => {
            let response = store
                .range(convert::range_request(range, *limit), Consistency::Linearizable)
                .await?;
            Ok((response.revision, Answer::One(convert::range_answer(&response))))
        }
        Op::One(one) => {
            let txn = Txn {
                success: vec![convert::op(one)],
                ..Txn::default()
            };
            let response = store.txn(txn, fence).await?;
            let answer = response.responses.first().and_then(convert::answer);
            Ok((response.revision, Answer::One(answer.ok_or_else(wrong)?)))
        }
        Op::Txn(txn) => {
            let response = store.txn(convert::txn(txn), fence).await?;
            let answers: Option<Vec<_>> = response.responses.iter().map(convert::answer).collect();
            let answer = Answer::Txn {
                succeeded: response.succeeded,
                answers: answers.ok_or_else(wrong)?,
            };
            Ok((response.revision, answer))
        }
        Op::Grant { lease } => {
            let granted = store.grant(*lease, LEASE_TTL_SECONDS).await?;
            Ok((granted.revision, Answer::Lease))
        }
        Op::Revoke { lease } => Ok((store.revoke(*lease).await?, Answer::Lease)),
        // Clients never send these.
        Op::Expire { .. } | Op::Foreign { .. } => Err(wrong()),
    }
}

fn wrong() -> KvError {
    KvError::UnknownOutcome("the answer does not fit the request".to_owned())
}

/// Converts an error to an outcome.
fn failure(error: KvError) -> Failure {
    match error {
        KvError::LeaseNotFound { .. } => Failure::Refused(Refusal::LeaseNotFound),
        KvError::LeaseExists { .. } => Failure::Refused(Refusal::LeaseExists),
        KvError::UnknownOutcome(_) | KvError::Stopped(_) => Failure::Unknown,
        KvError::Compacted { .. }
        | KvError::FutureRevision { .. }
        | KvError::Invalid(_)
        | KvError::Deposed { .. }
        | KvError::Unavailable(_)
        | KvError::KeyNotFound
        | KvError::NoSpace
        | KvError::Corrupt
        | KvError::Encryption(_)
        | KvError::Overloaded { .. } => Failure::NotDone(error),
    }
}

/// Reads a past revision, or the server's own state.
async fn read_past(shared: &Shared, access: &Access, record: &mut ClientRecord, random: &mut SmallRng) -> bool {
    let range = KeyRange::between("k", "l");
    let asked = if random.random_bool(0.5) {
        (shared.newest() - random.random_range(0..PAST_REVISIONS)).max(1)
    } else {
        0
    };
    let consistency = if asked == 0 || random.random_bool(0.5) {
        Consistency::Serializable
    } else {
        Consistency::Linearizable
    };
    let mut request = convert::range_request(&range, 0);
    request.revision = asked;
    let invoked = shared.outside.moment();
    let store = access.store.clone();
    let task = access.handle.spawn(trireme_task::boxed(
        async move { store.range(request, consistency).await },
    ));
    match tokio::time::timeout(REQUEST_TIMEOUT * shared.slowdown, task).await {
        Ok(Ok(Ok(response))) => {
            record.past_reads.push(PastRead {
                range,
                asked,
                header: response.revision,
                kvs: response.kvs.iter().map(convert::key_value).collect(),
                invoked,
            });
            true
        }
        // The revision may be compacted, or not yet applied on this server.
        Ok(Ok(Err(KvError::Compacted { .. } | KvError::FutureRevision { .. }))) => true,
        _ => false,
    }
}

/// Renews the latest lease.
async fn keep_alive(shared: &Shared, access: &Access, record: &mut ClientRecord) -> bool {
    let Some(term) = record.leases.last_mut() else {
        return true;
    };
    let invoked = shared.outside.moment();
    let (store, lease) = (access.store.clone(), term.lease);
    let task = access
        .handle
        .spawn(trireme_task::boxed(async move { store.keep_alive(lease).await }));
    let sent = tokio::time::timeout(REQUEST_TIMEOUT * shared.slowdown, task).await;
    shared.outside.note(|| {
        format!(
            "lease {lease} was renewed at {} from {invoked}: {sent:?}",
            access.machine
        )
    });
    match sent {
        Ok(Ok(Ok(Some(_)))) => {
            term.kept_from = invoked;
            true
        }
        // An expired lease is a valid response too.
        Ok(Ok(Ok(None))) => true,
        _ => false,
    }
}
