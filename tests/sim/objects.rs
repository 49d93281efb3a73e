//! Simulated API clients. They read, write and watch ConfigMaps through a server's whole request path, except HTTP.
//!
//! Each write has a unique token. [`super::invariants`] checks the responses.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use jiff::Timestamp;
use rand::{Rng, RngExt, SeedableRng, rngs::SmallRng};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};
use trireme_auth::{Peer, RawRequest, RequestPermit, Verb};
use trireme_base::{
    environment::{Clock, Entropy, Environment},
    status::{ApiError, Reason},
};
use trireme_pki::Subject;
use trireme_proto::v1::{Encoding, ResourceRef};
use trireme_registry::{
    DeleteOptions, Propagation, ReadFrom, Registry, Selection, Stored, WatchChange, WatchRequest,
    admission::{Decoded, Validation},
};

use super::{client::Shared, server::Access};
use crate::linear::history::Micros;

/// Timeout of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum pause between two requests, in milliseconds.
const PAUSE_MAX_MS: u64 = 80;
/// Maximum duration of a watch, in milliseconds.
const WATCH_MAX_MS: u64 = 4_000;
/// Number of shared objects.
const OBJECTS: u64 = 4;
const NAMESPACE: &str = "default";
/// Start of the simulated wall clock, in seconds since 1970.
const FIRST_SECOND: i64 = 1_700_000_000;

/// Returns a simulated server's clock, and its random source from the seed.
pub fn environment(seed: u64) -> Environment {
    let clock = SimClock(Instant::now());
    let entropy = SimEntropy(Mutex::new(SmallRng::seed_from_u64(seed)));
    Environment::new(Arc::new(clock), Arc::new(entropy))
}

struct SimClock(Instant);

impl Clock for SimClock {
    fn now(&self) -> Timestamp {
        let seconds = i64::try_from(self.0.elapsed().as_secs()).unwrap_or(i64::MAX / 2);
        Timestamp::from_second(FIRST_SECOND + seconds).unwrap_or(Timestamp::MAX)
    }
}

struct SimEntropy(Mutex<SmallRng>);

impl Entropy for SimEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).fill_bytes(bytes);
    }
}

/// Operation on an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Asked {
    /// Read it.
    Get,
    /// Create it.
    Create,
    /// Replace it, if it still has this revision.
    Update(i64),
    /// Delete it, if it still has this revision.
    Delete(i64),
}

/// Response to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObjectResponse {
    /// Success, with the object's revision and token.
    Done(i64, String),
    /// The object does not exist.
    Missing,
    /// Refused without effect.
    Refused,
    /// Unknown outcome.
    Unknown,
}

/// A request for an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectCall {
    /// Name of the object.
    pub name: String,
    /// Requested operation.
    pub asked: Asked,
    /// Token of the write.
    pub token: String,
    /// Time of the request.
    pub invoked: Micros,
    /// Time of the response.
    pub returned: Micros,
    /// Response.
    pub told: ObjectResponse,
}

/// Type of a watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The object was added.
    Added,
    /// The object was modified.
    Modified,
    /// The object was deleted.
    Deleted,
}

/// A watch of all objects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectWatchRecord {
    /// Start revision; 0 to receive the current objects first.
    pub start: i64,
    /// Events in order: type, object, revision and token.
    pub changes: Vec<(Change, String, i64, String)>,
    /// Revision of the last bookmark.
    pub bookmarked: i64,
    /// Revision of the initial objects.
    pub initial: i64,
}

/// Record of a client.
#[derive(Debug, Default)]
pub struct ObjectRecord {
    /// Requests.
    pub calls: Vec<ObjectCall>,
    /// Watches.
    pub watches: Vec<ObjectWatchRecord>,
}

/// A permit as an administrator's request gets it.
fn permit(verb: Verb, name: &str) -> Result<RequestPermit, ApiError> {
    let peer = Peer::for_tests(Some(Subject::Admin));
    let resource = ResourceRef {
        resource: "configmaps".to_owned(),
        namespace: NAMESPACE.to_owned(),
        name: name.to_owned(),
        ..ResourceRef::default()
    };
    RequestPermit::authorize(&RawRequest {
        identity: peer.identity()?,
        verb,
        resource: &resource,
        field_selector: "",
    })
}

fn body(name: &str, token: &str, revision: i64) -> bytes::Bytes {
    let mut metadata = serde_json::json!({ "name": name, "namespace": NAMESPACE });
    if revision > 0 {
        metadata["resourceVersion"] = revision.to_string().into();
    }
    let object = serde_json::json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": metadata,
        "data": { "token": token },
    });
    object.to_string().into()
}

fn token_of(stored: &Stored) -> Result<String, ApiError> {
    let json: serde_json::Value = serde_json::from_slice(&stored.to_json()?).unwrap_or_default();
    Ok(json["data"]["token"].as_str().unwrap_or_default().to_owned())
}

/// Executes a request on the server.
async fn carry_out(registry: &Registry, name: &str, asked: &Asked, token: &str) -> Result<(i64, String), ApiError> {
    let stored = match asked {
        Asked::Get => {
            let permit = permit(Verb::Get, name)?;
            let info = permit.request_info().ok_or_else(no_request)?;
            registry.get(&permit, info.ops(), info.key(), ReadFrom::Latest).await?
        }
        Asked::Create => {
            let permit = permit(Verb::Create, "")?;
            let decoded = Decoded::decode(&permit, body(name, token, 0), Encoding::Json, Validation::Strict)?;
            registry.create(&permit, decoded, false).await?
        }
        Asked::Update(revision) => {
            let permit = permit(Verb::Update, name)?;
            let body = body(name, token, *revision);
            let decoded = Decoded::decode(&permit, body, Encoding::Json, Validation::Strict)?;
            registry.update(&permit, decoded, false).await?.stored
        }
        Asked::Delete(revision) => {
            let permit = permit(Verb::Delete, name)?;
            let info = permit.request_info().ok_or_else(no_request)?;
            let options = DeleteOptions {
                grace_period_seconds: None,
                propagation: Propagation::default(),
                uid: String::new(),
                resource_version: revision.to_string(),
                dry_run: false,
            };
            registry.delete(&permit, info.ops(), info.key(), &options).await?.stored
        }
    };
    Ok((stored.revision(), token_of(&stored)?))
}

fn no_request() -> ApiError {
    ApiError::bad_request("the permit is of no request")
}

/// Sends requests until the run stops.
pub async fn run_objects(shared: Arc<Shared>, client: usize) -> ObjectRecord {
    let mut random = SmallRng::seed_from_u64(shared.seed ^ 0x0b_1ec7 ^ ((client as u64) << 32));
    let mut record = ObjectRecord::default();
    let mut seen: BTreeMap<String, i64> = BTreeMap::new();
    while !shared.is_stopped() {
        tokio::time::sleep(Duration::from_millis(random.random_range(1..=PAUSE_MAX_MS))).await;
        let Some(access) = shared.any_server(&mut random) else {
            continue;
        };
        let name = format!("object-{}", random.random_range(0..OBJECTS));
        let asked = match (seen.get(&name), random.random_range(0..10)) {
            (Some(revision), 0..5) => Asked::Update(*revision),
            (Some(revision), 5) => Asked::Delete(*revision),
            (None, 0..5) => Asked::Create,
            _ => Asked::Get,
        };
        let token = format!("{client}.{}", record.calls.len());
        let call = request(&shared, &access, name, asked, token).await;
        match &call.told {
            // The response to a deletion has the object's last state with the revision of the deletion.
            ObjectResponse::Done(_, _) if matches!(call.asked, Asked::Delete(_)) => seen.remove(&call.name),
            ObjectResponse::Done(revision, _) => seen.insert(call.name.clone(), *revision),
            ObjectResponse::Missing => seen.remove(&call.name),
            ObjectResponse::Refused | ObjectResponse::Unknown => None,
        };
        record.calls.push(call);
    }
    record
}

async fn request(shared: &Shared, access: &Access, name: String, asked: Asked, token: String) -> ObjectCall {
    let invoked = shared.outside.moment();
    let (registry, sent) = (access.registry.clone(), (name.clone(), asked.clone(), token.clone()));
    let task = access.handle.spawn(trireme_task::boxed(async move {
        carry_out(&registry, &sent.0, &sent.1, &sent.2).await
    }));
    let answer = timeout(REQUEST_TIMEOUT * shared.slowdown, task).await;
    let returned = shared.outside.moment();
    let told = match answer {
        Ok(Ok(Ok((revision, token)))) => ObjectResponse::Done(revision, token),
        Ok(Ok(Err(error))) => match error.reason() {
            Reason::NotFound => ObjectResponse::Missing,
            Reason::UnknownOutcome | Reason::InternalError => ObjectResponse::Unknown,
            _ => ObjectResponse::Refused,
        },
        Ok(Err(_)) | Err(_) => ObjectResponse::Unknown,
    };
    let machine = access.machine;
    shared
        .outside
        .note(|| format!("object {name} at {machine}: {asked:?} {token} from {invoked} to {returned}: {told:?}"));
    ObjectCall {
        name,
        asked,
        token,
        invoked,
        returned,
        told,
    }
}

/// Runs short watches of all objects until the run stops.
pub async fn watch_objects(shared: Arc<Shared>, client: usize) -> ObjectRecord {
    let mut random = SmallRng::seed_from_u64(shared.seed ^ 0x3a7c ^ ((client as u64) << 32));
    let mut record = ObjectRecord::default();
    let mut next = 0;
    while !shared.is_stopped() {
        tokio::time::sleep(Duration::from_millis(random.random_range(1..=PAUSE_MAX_MS))).await;
        let Some(access) = shared.any_server(&mut random) else {
            continue;
        };
        // Resume the last watch in half of the cases.
        let start = if random.random_bool(0.5) { next } else { 0 };
        let until = Instant::now() + Duration::from_millis(random.random_range(200..WATCH_MAX_MS));
        let watch = watch(&access, start, until).await;
        next = watch.bookmarked;
        record.watches.push(watch);
    }
    record
}

async fn watch(access: &Access, start: i64, until: Instant) -> ObjectWatchRecord {
    let mut record = ObjectWatchRecord {
        start,
        ..ObjectWatchRecord::default()
    };
    let (sender, mut changes) = mpsc::channel(1);
    let registry = access.registry.clone();
    access.handle.spawn(trireme_task::boxed(async move {
        let follow = async {
            let permit = permit(Verb::Watch, "")?;
            let info = permit.request_info().ok_or_else(no_request)?;
            let request = WatchRequest {
                namespace: NAMESPACE.to_owned(),
                name: String::new(),
                selection: Selection::everything(),
                start,
                bookmarks: true,
            };
            let mut watch = registry.watch(&permit, info.ops(), request).await?;
            loop {
                let change = watch.next().await?;
                if sender.send(change).await.is_err() {
                    return Ok::<(), ApiError>(());
                }
            }
        };
        // The reason for its end does not matter. Its events are checked.
        let _ = follow.await;
    }));
    while let Ok(Some(change)) = timeout_at(until, changes.recv()).await {
        let (change, stored) = match change {
            WatchChange::Added(stored) => (Change::Added, stored),
            WatchChange::Modified(stored) => (Change::Modified, stored),
            WatchChange::Deleted(stored) => (Change::Deleted, stored),
            WatchChange::Bookmark {
                revision,
                initial_events_end,
            } => {
                if initial_events_end {
                    record.initial = revision;
                }
                record.bookmarked = record.bookmarked.max(revision);
                continue;
            }
        };
        let token = token_of(&stored).unwrap_or_default();
        record
            .changes
            .push((change, stored.key().name.clone(), stored.revision(), token));
    }
    record
}
