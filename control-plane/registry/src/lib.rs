//! Stores, reads and watches objects of every kind. Only this crate accesses them in the store.
//!
//! Every function requires a [`Permit`] for what it does. A write is one transaction with the revision that it was
//! decided on as its precondition. If another write came first, the registry decides again, unless the client gave the
//! precondition. Objects are stored as protobuf without `resourceVersion`, which is the store's revision (D2).

pub mod admission;
mod admission_rules;
pub mod aggregation;
mod ahead;
mod apply;
mod bind;
mod bootstrap;
mod change;
pub mod change_queue;
mod charge;
mod claims;
mod cluster_settings;
mod contact;
mod continue_token;
mod conversion;
mod converter_health;
mod create;
mod definition;
mod delete;
mod delete_collection;
mod enrolment;
mod event;
mod evict;
mod excerpt;
mod existing_pods;
mod find;
mod footprint;
pub mod fuzz;
mod growth;
mod history;
pub mod large_objects;
mod list;
mod list_admission;
mod migrate;
mod node;
mod own_writes;
mod patch;
mod pod_ranges;
mod policing;
mod policy;
mod policy_params;
mod read;
mod recent_changes;
mod resize;
mod retry_queues;
mod reviewer;
mod reviewing;
mod scale;
mod selection;
mod shared_events;
mod stored;
pub mod testing;
mod topics;
mod unread_watches;
mod update;
mod watch;
mod watch_object;
pub mod webhooks;
pub mod working_memory;
pub mod world_cache;

#[cfg(test)]
mod tests;

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering},
};

use admission_rules::AdmissionRules;
pub use ahead::ListAhead;
pub use apply::{AppliedObject, ApplyRequest};
pub use change::Changed;
pub use contact::Contact;
use converter_health::ConverterCalls;
pub use delete::{DeleteOptions, Deleted, Propagation};
pub use event::new_event;
pub use evict::Eviction;
pub use find::{Finder, Found};
pub use footprint::footprint;
pub use history::{HistoryPage, ObjectWrite};
pub use list::{ListEnd, ObjectList};
pub use node::{ReportOutcome, name_taken};
pub use patch::PatchRequest;
use policy::PolicyCache;
pub use read::{ListPage, ListRequest, ReadFrom, latest_revision};
pub use recent_changes::{Action as ChangeAction, RecentChange, RecentChanges};
pub use selection::Selection;
use shared_events::SharedEvents;
pub use stored::Stored;
use tokio_util::sync::{CancellationToken, DropGuard};
use trireme_admission::{network_settings::NetworkSettings, pod_security_annotation, pod_security_warning};
use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::Permit;
use trireme_base::{
    environment::Environment,
    status::ApiError,
    trace::{record, timed},
};
use trireme_kinds::object::{Object, ObjectKey};
use trireme_kv::{Compare, CompareResult, CompareTarget, KeyRange, Kv, Op, Revision, Txn, TxnResponse};
use trireme_proto::REVISION_ANNOTATION;
pub use watch::{ObjectWatch, WatchChange, WatchRequest};
pub use watch_object::{ApiKind, EncodingKey, WatchObject, shared_for_tests};

use crate::webhooks::WebhookClient;

/// Access to stored objects of every kind.
pub struct Registry {
    kv: Arc<dyn Kv>,
    environment: Environment,
    policies: Arc<PolicyCache>,
    admission_rules: Arc<AdmissionRules>,
    webhook_client: WebhookClient,
    converter_calls: ConverterCalls,
    /// Index of objects by label and field, if there is one.
    finder: OnceLock<Arc<dyn Finder>>,
    shared_events: Arc<SharedEvents>,
    unread_watches: unread_watches::UnreadWatches,
    contact: Arc<Contact>,
    /// Network settings of a new cluster.
    initial_network: OnceLock<NetworkSettings>,
    offered_ranges: pod_ranges::OfferedRanges,
    /// Footprint from which on a namespace may not grow, in bytes. `u64::MAX` while memory is not short.
    footprint_max_bytes: AtomicU64,
    reserves: growth::Reserves,
    retry_queues: retry_queues::RetryQueues,
    _stop_policies: DropGuard,
}

impl Registry {
    /// Creates the registry on `kv`. Starts a task on the current runtime that keeps the admission policies up to date
    /// until the registry is dropped.
    #[must_use]
    pub fn start(kv: Arc<dyn Kv>, environment: Environment) -> Arc<Self> {
        let stop = CancellationToken::new();
        let policies = PolicyCache::start(kv.clone(), &stop);
        let admission_rules = AdmissionRules::start(kv.clone(), &stop);
        Arc::new(Self {
            contact: Contact::of(kv.clone()),
            kv,
            environment,
            policies,
            admission_rules,
            webhook_client: WebhookClient::default(),
            converter_calls: ConverterCalls::default(),
            finder: OnceLock::new(),
            initial_network: OnceLock::new(),
            offered_ranges: pod_ranges::OfferedRanges::default(),
            shared_events: Arc::default(),
            unread_watches: unread_watches::UnreadWatches::default(),
            footprint_max_bytes: AtomicU64::new(u64::MAX),
            reserves: growth::Reserves::default(),
            retry_queues: retry_queues::RetryQueues::default(),
            _stop_policies: stop.drop_guard(),
        })
    }

    /// Sets the seconds for which new pods stay on an unready node, unless they specify a toleration.
    pub fn set_default_toleration(&self, seconds: i64) {
        self.policies
            .default_toleration_seconds
            .store(seconds, Ordering::Relaxed);
    }

    /// Sets the network settings that [`bootstrap`](Self::bootstrap) stores. Only the first call has an effect.
    pub fn set_initial_network(&self, settings: NetworkSettings) {
        let _ = self.initial_network.set(settings);
    }

    /// Returns the state of this replica's contact with the leader.
    pub fn contact(&self) -> &Arc<Contact> {
        &self.contact
    }

    /// Returns the clock and the random source.
    #[must_use]
    pub fn environment(&self) -> &Environment {
        &self.environment
    }

    /// Returns a warning about a pod, or an object with a pod template, that breaks the standards of its namespace.
    pub fn pod_security_warning(&self, object: &dyn Object) -> Option<String> {
        let policy = self.policies.known_pod_security(&object.metadata().namespace)?;
        pod_security_warning(&policy, object)
    }

    /// Returns the annotation of the audit record for such an object, by the standard for audits.
    pub fn pod_security_annotation(&self, object: &dyn Object) -> Option<(&'static str, String)> {
        let policy = self.policies.known_pod_security(&object.metadata().namespace)?;
        pod_security_annotation(&policy, object)
    }

    /// Returns the revision that this server's replica has applied.
    #[must_use]
    pub fn applied_revision(&self) -> Revision {
        self.kv.applied_revision()
    }

    async fn commit(&self, permit: &Permit, txn: Txn) -> Result<TxnResponse, ApiError> {
        self.contact.confirm(permit).await?;
        let level = permit.requester(0).level;
        let response = timed("commit_ms", self.kv.txn_in(level, txn, permit.fence())).await?;
        record("revision", || response.revision);
        if response.succeeded {
            let revision = response.revision;
            permit
                .identity()
                .note(|notes| notes.annotate(REVISION_ANNOTATION, revision.to_string()));
        }
        Ok(response)
    }
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Registry")
    }
}

fn object_range(info: &KindInfo, key: &ObjectKey) -> KeyRange {
    KeyRange::key(trireme_kinds::storage_key(info, key))
}

/// Compares a key's revision; 0 if the key must not exist.
fn at_revision(range: KeyRange, revision: Revision) -> Compare {
    Compare {
        range,
        result: CompareResult::Equal,
        target: CompareTarget::ModRevision(revision),
    }
}

fn put(range: &KeyRange, value: bytes::Bytes) -> Op {
    Op::put(range.start.clone(), value)
}
