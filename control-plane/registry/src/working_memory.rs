//! Limits the memory of the decoded objects that requests work on.
//!
//! A decoded object can take hundreds of times the size of its encoding, and a write keeps it while it waits for webhooks and the
//! store. So a request estimates that memory before it decodes, and waits for its turn. No estimate is too large for a turn.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::LazyLock,
};

use memchr::memmem;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::{Semaphore, SemaphorePermit},
};
use trireme_apimachinery::{json, limits::PATCH_COPIED_BYTES, patch::PatchType};
use trireme_auth::{Identity, Permit};
use trireme_base::{limits, limits::scaled::WORKING_BYTES, status::ApiError};
use trireme_kinds::object::KindOps;
use trireme_kv::flow_control::Flow;
use trireme_proto::v1::Encoding;

use super::footprint::footprint;

/// Number of equal parts of a pool. Their size follows the server's memory limit.
const PARTS: u32 = 4_096;
/// Parts that the requests of one tenant share.
const TENANT_PARTS: u32 = PARTS / 4;

static POOLS: LazyLock<[Pool; 5]> = LazyLock::new(|| std::array::from_fn(|_| Pool::new()));

/// Step in which a request decodes. Each stage has its own pool, and a request passes them in this order, so no two wait for each other.
#[derive(Debug, Clone, Copy)]
pub enum Stage {
    /// A body in YAML, during its conversion.
    Yaml,
    /// The sent object or patch.
    Body,
    /// The pod of an eviction, while its budgets are read.
    Eviction,
    /// The stored object that the request changes.
    Stored,
    /// The stored object that a loop of the leader changes. Loops must not wait for the webhooks of clients.
    Loop,
}

/// Memory of a request, until it is dropped.
pub type Turn<'a> = [SemaphorePermit<'a>; 2];

struct Pool {
    all: Semaphore,
    tenants: Vec<Semaphore>,
}

impl Pool {
    fn new() -> Self {
        Self {
            all: Semaphore::new(PARTS as usize),
            tenants: (0..limits::CALLER_COUNTERS)
                .map(|_| Semaphore::new(TENANT_PARTS as usize))
                .collect(),
        }
    }

    /// Waits for the tenant's share first, so that one tenant cannot fill the common queue. The largest request leaves one share.
    async fn acquire(&self, flow: Flow, parts: u32) -> Option<Turn<'_>> {
        let tenant = &self.tenants[flow.0 as usize % self.tenants.len()];
        let own = tenant.acquire_many(parts.min(TENANT_PARTS)).await.ok()?;
        let common = self.all.acquire_many(parts.min(PARTS - TENANT_PARTS)).await.ok()?;
        Some([common, own])
    }
}

/// Waits until a caller may decode something that takes so many bytes. Small things need no turn.
///
/// # Errors
/// Status 429 if the wait is too long.
pub async fn turn(stage: Stage, caller: &Identity, bytes: usize) -> Result<Option<Turn<'static>>, ApiError> {
    turn_of(stage, caller.tenant_flow(), bytes).await
}

/// Does the same for the stored object of a change, or for the defaults of a new one. The writes of loops share turns by namespace.
///
/// # Errors
/// As [`turn`].
pub(super) async fn turn_to_change(
    permit: &Permit,
    namespace: &str,
    bytes: usize,
) -> Result<Option<Turn<'static>>, ApiError> {
    if permit.request_info().is_some() {
        turn(Stage::Stored, permit.identity(), bytes).await
    } else if permit.is_system() && !namespace.is_empty() {
        turn_of(Stage::Loop, flow_of_namespace(namespace), bytes).await
    } else {
        // The reports of nodes have limits of their own, and a failover must not wait for tenants.
        Ok(None)
    }
}

/// Returns the flow for work on the objects of a namespace.
pub(super) fn flow_of_namespace(namespace: &str) -> Flow {
    Flow(BuildHasherDefault::<DefaultHasher>::default().hash_one(namespace))
}

async fn turn_of(stage: Stage, flow: Flow, bytes: usize) -> Result<Option<Turn<'static>>, ApiError> {
    // The simulations of one process must not share a pool.
    if bytes < limits::WORKING_UNCOUNTED_BYTES || Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return Ok(None);
    }
    let parts = u32::try_from(bytes.div_ceil(WORKING_BYTES.now() / PARTS as usize)).unwrap_or(PARTS);
    let acquired = POOLS[stage as usize].acquire(flow, parts);
    // The box keeps the futures of all requests small.
    Box::pin(tokio::time::timeout(limits::WORKING_WAIT, acquired))
        .await
        .map_err(|_| {
            let message = "the server works on too many large objects; send fewer at a time";
            ApiError::too_many_requests(message, limits::BODY_RETRY)
        })
}

/// Estimates the memory of a decoded object.
pub fn object_bytes(ops: &'static dyn KindOps, encoded: &[u8], encoding: Encoding) -> usize {
    match encoding {
        Encoding::Json => json_bytes(encoded),
        Encoding::Protobuf => footprint(ops, encoded) + json::overhead_bytes(encoded),
    }
}

/// Estimates the memory of parsed JSON.
pub fn json_bytes(text: &[u8]) -> usize {
    text.len() + json::overhead_bytes(text)
}

/// Estimates the memory of a patch and of what it adds.
pub fn patch_bytes(patch_type: PatchType, patch: &[u8]) -> usize {
    let has = |text: &str| memmem::find(patch, text.as_bytes()).is_some();
    // The letters of an operation's name can be escaped.
    let may_copy = patch_type == PatchType::Json && (has("\"copy\"") || has("\\u006") || has("\\u007"));
    json_bytes(patch) + if may_copy { PATCH_COPIED_BYTES } else { 0 }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn the_largest_requests_take_turns_and_leave_room_for_other_tenants() {
        let pool = Pool::new();
        let take = |flow: u64, parts: u32| pool.acquire(Flow(flow), parts).now_or_never().flatten();
        let largest = take(1, u32::MAX).expect("the pool is empty");
        assert!(take(1, 1).is_none());
        assert!(take(2, u32::MAX).is_none());
        assert!(take(2, TENANT_PARTS).is_some());
        drop(largest);
        assert!(take(2, u32::MAX).is_some());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn loops_take_turns_at_the_objects_of_tenants() {
        let permit = Permit::system("test", None);
        for (namespace, has_turn) in [("shop", true), ("", false)] {
            let taken = turn_to_change(&permit, namespace, limits::WORKING_UNCOUNTED_BYTES).await;
            assert_eq!(taken.expect("there is room").is_some(), has_turn);
        }
    }

    #[test]
    fn small_texts_that_grow_need_a_turn() {
        let needs_turn = |text: &str| patch_bytes(PatchType::Json, text.as_bytes()) >= limits::WORKING_UNCOUNTED_BYTES;
        assert!(!needs_turn(r#"[{"op":"add"}]"#));
        assert!(needs_turn(r#"[{"op":"copy"}]"#));
        assert!(needs_turn(r#"[{"op":"c\u006Fpy"}]"#));
        assert!(needs_turn(&"{},".repeat(1_000)));
    }
}
