//! The trait [`Controller`]: a pure, level-triggered function from the world to writes.
//!
//! The control plane calls [`Controller::keys_for`] for each change and [`Controller::reconcile`] for each due key. It
//! executes the writes under the leadership in which they were decided, and calls `reconcile` for the key again only
//! once the world shows them. A controller therefore sees at least its own last write, and needs neither expectations
//! nor locks (invariant I8).

mod batches;
mod effects;
pub mod recognition;
pub mod selection;

use std::collections::{BTreeMap, BTreeSet};

use trireme_apimachinery::{
    kind_info::{KindInfo, api_version},
    limits::{STRUCTURE_BYTES_A_BYTE, WRITTEN_PER_RECONCILE_BYTES},
};
use trireme_kinds::{
    kind::{Kind, metadata_of},
    object::{Object, ObjectKey},
};
use trireme_proto::api::{
    certificates::v1::CertificateSigningRequest,
    core::v1::{Pod, Secret},
    meta::v1::Time,
};

pub use self::{
    batches::batches,
    effects::{Conflict, Effect, effect_of, is_released, mark_terminating},
};
use crate::{Change, ScalingHistory, World, account_tokens::stored::StoredTokenClaims};

/// A pure reconciler.
pub trait Controller: Send + Sync {
    /// Returns the name for logs, metrics and events, such as `deployment-controller`.
    fn name(&self) -> &'static str;

    /// Adds the keys that a change affects. `world` already includes the change. The leader does not call this if
    /// [only the version of a pod](Change::is_only_pod_version) changed.
    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>);

    /// Returns all keys, for the full pass of a new leader.
    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey>;

    /// Computes the writes for one key. Must be idempotent, and must not depend on the reason for the call.
    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome;

    /// Reports a rejected write to users, as events and conditions. The key is retried in any case, with increasing
    /// delay.
    fn on_refusal(&self, _world: &World, _key: &ObjectKey, _refusal: &Refusal, _context: &Context) -> Outcome {
        Outcome::default()
    }
}

/// A write that was rejected for its content, for example by a quota or by validation.
#[derive(Debug, Clone)]
pub struct Refusal {
    /// Type of the write.
    pub action: Action,
    /// Kind of the object.
    pub info: &'static KindInfo,
    /// Namespace of the object.
    pub namespace: String,
    /// Name of the object.
    pub name: String,
    /// Reason for the rejection.
    pub message: String,
}

/// Types of writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Creates an object.
    Create,
    /// Updates an object.
    Update,
    /// Deletes an object.
    Delete,
}

impl Refusal {
    /// Makes the refusal of a write with this [target](Write::target).
    pub fn new((action, info, key): (Action, &'static KindInfo, ObjectKey), message: String) -> Self {
        Self {
            action,
            info,
            namespace: key.namespace,
            name: key.name,
            message,
        }
    }

    /// Returns the message with the object's name replaced by `prefix`. Generated names differ at each attempt, and one
    /// cause should give one message.
    pub fn message_about(&self, prefix: &str) -> String {
        if self.name.is_empty() {
            return self.message.clone();
        }
        self.message.replace(&self.name, prefix)
    }
}

impl Write {
    /// Deletes an object, with its own grace period, if it has not changed since it was read.
    pub fn delete<K: Kind>(object: &K) -> Self {
        Self::delete_version(object, metadata_of(object).resource_version.clone())
    }

    /// Deletes an object, with its own grace period, even if it has changed since it was read.
    pub fn delete_any_version<K: Kind>(object: &K) -> Self {
        Self::delete_version(object, String::new())
    }

    fn delete_version<K: Kind>(object: &K, resource_version: String) -> Self {
        let meta = metadata_of(object);
        Self::Delete {
            info: const { &K::INFO },
            key: ObjectKey::new(meta.namespace.as_str(), meta.name.as_str()),
            uid: meta.uid.clone(),
            resource_version,
            grace_period_seconds: None,
        }
    }

    /// Returns the object that a create or an update stores.
    #[must_use]
    pub fn object(&self) -> Option<&dyn Object> {
        match self {
            Self::Create(object) | Self::Update(object) | Self::UpdateStatus(object) | Self::UpdateMetadata(object) => {
                Some(&**object)
            }
            _ => None,
        }
    }

    /// Returns type, kind and object key of the write.
    pub fn target(&self) -> (Action, &'static KindInfo, ObjectKey) {
        match self {
            Self::Create(object) => (Action::Create, object.info(), object.key()),
            Self::Update(object) | Self::UpdateStatus(object) | Self::UpdateMetadata(object) => {
                (Action::Update, object.info(), object.key())
            }
            Self::Scale { info, key, .. } => (Action::Update, info, key.clone()),
            Self::Bind { pod, .. } => (Action::Update, &Pod::INFO, pod.clone()),
            Self::Disrupt { pod, .. } => (Action::Delete, &Pod::INFO, pod.clone()),
            Self::Delete { info, key, .. } => (Action::Delete, info, key.clone()),
            Self::Migrate(info) => (Action::Update, info, ObjectKey::new("", "")),
        }
    }
}

/// Arguments of a reconcile besides the world.
#[derive(Debug, Clone)]
pub struct Context {
    /// Current time, for timestamps and deadlines.
    pub now: Time,
    /// Seed for generated names and for ties; different in each call.
    pub seed: u64,
}

/// Result of a reconcile.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Writes in order, executed in [`batches`]. The first batch with a failure cancels the others, and the key is
    /// retried.
    pub writes: Vec<Write>,
    /// True if a write that is refused for its content cancels no others. Writes to objects of different users need this:
    /// a user can make an object that takes no further write.
    pub outlasts_refusals: bool,
    /// Events for users.
    pub events: Vec<EventRecord>,
    /// Time of another call, even if nothing changes.
    pub requeue_at: Option<Time>,
    /// New history of the autoscaler with the key. The world gets it before the writes are executed.
    pub scaling_history: Option<ScalingHistory>,
    /// Decision about a certificate request. The control plane turns it into a write after the others.
    pub certificate_order: Option<CertificateOrder>,
    /// Secret that needs a token. The control plane stores it after the other writes.
    pub token_order: Option<TokenOrder>,
}

/// Returns the size with which an object counts in the limits of copies, in bytes.
pub fn copy_bytes(object: &dyn Object) -> usize {
    let (content, structure) = content_and_structure_bytes(object);
    content.max(structure / STRUCTURE_BYTES_A_BYTE)
}

/// Returns the size of an object as Protobuf, and the estimated memory that it takes beside that.
pub fn content_and_structure_bytes(object: &dyn Object) -> (usize, usize) {
    let (schema, encoded) = (object.ops().stored().schema(), object.to_protobuf());
    let structure = schema.map_or(0, |schema| trireme_proto::structure::structure_bytes(schema, &encoded));
    (encoded.len(), structure)
}

/// Ends after the first [`WRITTEN_PER_RECONCILE_BYTES`], so that further objects are not even copied: those of one namespace can
/// take half of the memory. If it ends early, [`Outcome::limit_size`] drops all later writes of the reconcile.
pub fn within_size(writes: impl IntoIterator<Item = Write>) -> impl Iterator<Item = Write> {
    let mut size_bytes = 0;
    writes.into_iter().take_while(move |write| {
        let has_room = size_bytes < WRITTEN_PER_RECONCILE_BYTES;
        size_bytes += write.object().map_or(0, copy_bytes);
        has_room
    })
}

/// Returns a filter that passes the first [`WRITTEN_PER_RECONCILE_BYTES`] of each namespace. So objects that take no write hold
/// back none of other namespaces.
pub fn room_for_copies<K: Kind>() -> impl FnMut(&K) -> bool {
    let mut sizes: BTreeMap<String, usize> = BTreeMap::new();
    move |object: &K| {
        let size_bytes = sizes.entry(metadata_of(object).namespace.clone()).or_default();
        let has_room = *size_bytes < WRITTEN_PER_RECONCILE_BYTES;
        if has_room {
            *size_bytes += copy_bytes(object);
        }
        has_room
    }
}

impl Outcome {
    /// Drops the writes after the first [`WRITTEN_PER_RECONCILE_BYTES`]; the next reconcile decides them again. Otherwise many
    /// owners of the same large objects would each hold copies of all of them.
    pub fn limit_size(&mut self) {
        // Refused writes could fill the limit each time.
        if self.outlasts_refusals || self.writes.len() < 2 {
            return;
        }
        self.writes = within_size(std::mem::take(&mut self.writes)).collect();
    }

    /// Keeps only the writes of statuses. They are true even if other writes were refused.
    #[must_use]
    pub fn statuses(mut self) -> Self {
        self.writes.retain(|write| matches!(write, Write::UpdateStatus(_)));
        Self {
            writes: self.writes,
            ..Self::default()
        }
    }
}

/// A Secret that the control plane stores with a signed token, because only it has the keys.
#[derive(Debug)]
pub struct TokenOrder {
    /// The Secret without its token.
    pub secret: Box<Secret>,
    /// Claims of the token.
    pub claims: StoredTokenClaims,
}

/// A decision about a certificate request that needs what only the control plane has: the permissions of its author, or the
/// key of the cluster's authority.
#[derive(Debug)]
pub enum CertificateOrder {
    /// Approves a request if its author has a permission.
    Approve {
        /// User name of the author.
        username: String,
        /// Groups of the author.
        groups: Vec<String>,
        /// Subresources of requests, each with the approved request. The first that the author may create counts.
        ways: Vec<(&'static str, CertificateSigningRequest)>,
    },
    /// Signs a request, and stores the certificate in its status.
    Sign {
        /// The request. It keeps to the rules of its signer.
        request: Box<CertificateSigningRequest>,
        /// Validity of the certificate in seconds.
        validity_seconds: i32,
    },
}

/// A write to the registry.
#[derive(Debug)]
pub enum Write {
    /// Creates an object. An existing object with the same name and the same controller owner is not an error.
    Create(Box<dyn Object>),
    /// Replaces an object, unless it changed since its `resourceVersion`. Of a certificate request, this changes the approval.
    Update(Box<dyn Object>),
    /// Replaces an object's status, unless it changed since its `resourceVersion`.
    UpdateStatus(Box<dyn Object>),
    /// Replaces only owner references and finalizers, unless the object changed since its `resourceVersion`. Works for
    /// all kinds, even if the world has only an excerpt of the object. It also sets labels, but removes none.
    UpdateMetadata(Box<dyn Object>),
    /// Sets the number of replicas of an object through its `scale` subresource, unless the object changed since it was
    /// read. Works for all kinds, even if the world has only an excerpt of the object.
    Scale {
        /// Kind.
        info: &'static KindInfo,
        /// Key.
        key: ObjectKey,
        /// Version that may be changed.
        resource_version: String,
        /// New number of replicas.
        replicas: i32,
    },
    /// Binds a pod to a node. Fails if the uid differs, or if the pod is already bound or being deleted (I4).
    Bind {
        /// The pod.
        pod: ObjectKey,
        /// Uid.
        uid: String,
        /// The node's name.
        node: String,
    },
    /// Deletes a pod with its own grace period, and tells the reason in its condition `DisruptionTarget`. Does nothing if
    /// the pod is gone or if another one has the name.
    Disrupt {
        /// The pod.
        pod: ObjectKey,
        /// Uid of the pod. A newer pod with the same name stays.
        uid: String,
        /// Reason of the condition in CamelCase. Failure policies of jobs read it.
        reason: &'static str,
        /// Message of the condition.
        message: String,
    },
    /// Deletes an object. Does nothing if it is gone or if another object has the name.
    Delete {
        /// Kind.
        info: &'static KindInfo,
        /// Key.
        key: ObjectKey,
        /// Uid.
        uid: String,
        /// Version that may be deleted; empty for any version. If the object has changed, it stays, and another
        /// reconcile follows.
        resource_version: String,
        /// Grace period in seconds. `None` uses the object's own value, and 0 deletes at once.
        grace_period_seconds: Option<i64>,
    },
    /// Stores the objects of a kind again that an older release stored in another form.
    Migrate(&'static KindInfo),
}

/// An event for users, stored as a core/v1 `Event`. Repetitions are counted in one object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventRecord {
    /// `group/version` of the object.
    pub api_version: String,
    /// Kind of the object.
    pub kind: String,
    /// Key of the object.
    pub key: ObjectKey,
    /// Uid of the object.
    pub uid: String,
    /// Type of the event.
    pub event_type: EventType,
    /// Reason in CamelCase.
    pub reason: String,
    /// Message, a sentence.
    pub message: String,
}

impl EventRecord {
    /// Makes an event for an object of any kind.
    pub fn about(object: &dyn Object, event_type: EventType, reason: &str, message: impl Into<String>) -> Self {
        Self {
            api_version: api_version(object.info()),
            kind: object.info().kind.to_owned(),
            key: object.key(),
            uid: object.metadata().uid.clone(),
            event_type,
            reason: reason.to_owned(),
            message: message.into(),
        }
    }
}

/// Types of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventType {
    /// Expected.
    Normal,
    /// Needs attention.
    Warning,
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::mk_pod;

    use super::*;

    #[test]
    fn copying_ends_at_the_limit() {
        let mut pod = mk_pod("default", "large");
        pod.spec.get_or_insert_default().hostname = "x".repeat(WRITTEN_PER_RECONCILE_BYTES / 2);
        let writes = (0..9).map(|number| {
            assert!(number < 3, "a needless copy");
            Write::Update(Box::new(pod.clone()))
        });
        assert_eq!(within_size(writes).count(), 2);
        let pods = [&pod, &pod, &pod, &mk_pod("other", "small")];
        assert_eq!(pods.map(room_for_copies::<Pod>()), [true, true, false, true]);
    }

    #[test]
    fn large_writes_are_left_to_the_next_reconcile() {
        let mut pod = mk_pod("default", "large");
        pod.spec.get_or_insert_default().hostname = "x".repeat(WRITTEN_PER_RECONCILE_BYTES / 4);
        let mut outcome = Outcome {
            writes: (0..6).map(|_| Write::Update(Box::new(pod.clone()))).collect(),
            ..Outcome::default()
        };
        outcome.limit_size();
        assert_eq!(outcome.writes.len(), 4);
    }
}
