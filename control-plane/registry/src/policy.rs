//! Caches the objects that admission depends on: namespaces, quotas, limit ranges, service accounts, and priority,
//! storage, ingress and runtime classes.
//!
//! The cache follows this server's replica, so that a create needs no read. A stale entry does no harm: a create uses
//! the revisions that it saw as preconditions, and reads from the store if they do not hold or if admission would
//! refuse the object.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use tokio::sync::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;
use trireme_admission::{
    DEFAULT_SERVICE_ACCOUNT, PodAccount, PodSecurityPolicy, PriorityClasses, default_ingress_class_of,
    default_storage_class_of,
};
use trireme_apimachinery::{kind_info::KindInfo, limits::DEFAULT_TOLERATION_SECONDS};
use trireme_auth::{Permit, RequestInfo, Subresource};
use trireme_base::status::ApiError;
use trireme_kinds::{
    kind::metadata_of,
    object::{Object, ObjectKey},
};
use trireme_kv::{Consistency, EventKind, KeyRange, KeyValue, Kv, KvError, RangePages, Revision, WatchRequest};
use trireme_proto::api::{
    core::v1::{LimitRange, Namespace, Pod, ResourceQuota, ServiceAccount},
    networking::v1::IngressClass,
    node::v1::RuntimeClass,
    scheduling::v1::PriorityClass,
    storage::v1::StorageClass,
};

use super::{Stored, object_range};
use crate::admission::{
    admit::{AdmissionContext, NamespaceState, QuotaState},
    ops_of,
};

/// Number of locks that order the creates of all namespaces.
const TURNS: usize = 64;

/// Pause before the cache restarts after an error.
const RESTART_PAUSE: Duration = Duration::from_millis(200);

/// The cache, updated by a task.
pub(super) struct PolicyCache {
    kv: Arc<dyn Kv>,
    state: RwLock<State>,
    turns: [Mutex<()>; TURNS],
    /// Set by [`Registry::set_default_toleration`](super::Registry::set_default_toleration).
    pub(super) default_toleration_seconds: AtomicI64,
}

#[derive(Default)]
struct State {
    /// True for each kind that was read completely and is being followed.
    following: [bool; Followed::ALL.len()],
    namespaces: BTreeMap<String, NamespaceState>,
    quotas: BTreeMap<ObjectKey, QuotaState>,
    limit_ranges: BTreeMap<ObjectKey, Arc<LimitRange>>,
    priority_classes: Arc<PriorityClasses>,
    storage_classes: BTreeMap<String, StorageClass>,
    ingress_classes: BTreeMap<String, IngressClass>,
    /// By namespace, then by name. A change copies the map of a namespace while a request holds it, but not the accounts.
    service_accounts: BTreeMap<String, Arc<BTreeMap<String, Arc<PodAccount>>>>,
    runtime_classes: Arc<BTreeMap<String, Arc<RuntimeClass>>>,
}

/// Service accounts that a read from the store includes. Tenants decide their number and size, so a request reads only
/// the one that it needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Accounts {
    /// No account.
    None,
    /// The account of this name.
    One(String),
    /// All accounts of the namespace, in place of an incomplete cache.
    All,
}

impl Accounts {
    /// Returns the accounts that admission of a new object reads. The object need not have its defaults.
    pub(super) fn of(object: &dyn Object) -> Self {
        let Some(spec) = object.downcast_ref::<Pod>().and_then(|pod| pod.spec.as_ref()) else {
            return Self::None;
        };
        let names = [spec.service_account_name.as_str(), spec.service_account.as_str()];
        let name = names.into_iter().find(|name| !name.is_empty());
        Self::One(name.unwrap_or(DEFAULT_SERVICE_ACCOUNT).to_owned())
    }
}

/// Kinds in the cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Followed {
    Namespaces,
    Quotas,
    LimitRanges,
    PriorityClasses,
    StorageClasses,
    IngressClasses,
    ServiceAccounts,
    RuntimeClasses,
}

impl Followed {
    const ALL: [Self; 8] = [
        Self::Namespaces,
        Self::Quotas,
        Self::LimitRanges,
        Self::PriorityClasses,
        Self::StorageClasses,
        Self::IngressClasses,
        Self::ServiceAccounts,
        Self::RuntimeClasses,
    ];

    fn info(self) -> &'static KindInfo {
        match self {
            Self::Namespaces => ops_of("", "namespaces").info(),
            Self::Quotas => ops_of("", "resourcequotas").info(),
            Self::LimitRanges => ops_of("", "limitranges").info(),
            Self::PriorityClasses => ops_of("scheduling.k8s.io", "priorityclasses").info(),
            Self::StorageClasses => ops_of("storage.k8s.io", "storageclasses").info(),
            Self::IngressClasses => ops_of("networking.k8s.io", "ingressclasses").info(),
            Self::ServiceAccounts => ops_of("", "serviceaccounts").info(),
            Self::RuntimeClasses => ops_of("node.k8s.io", "runtimeclasses").info(),
        }
    }
}

impl PolicyCache {
    pub(super) fn start(kv: Arc<dyn Kv>, stop: &CancellationToken) -> Arc<Self> {
        let turns = std::array::from_fn(|_| Mutex::new(()));
        let cache = Arc::new(Self {
            kv,
            state: RwLock::default(),
            turns,
            default_toleration_seconds: AtomicI64::new(DEFAULT_TOLERATION_SECONDS),
        });
        for followed in Followed::ALL {
            let (cache, stop) = (cache.clone(), stop.clone());
            trireme_task::spawn(async move { stop.run_until_cancelled(cache.follow_for_ever(followed)).await });
        }
        cache
    }

    /// Returns the admission context of a create in `namespace`, empty for cluster-scoped kinds.
    pub(super) async fn context(&self, namespace: &str) -> Result<AdmissionContext, ApiError> {
        if let Some(context) = self.at_hand(namespace) {
            return Ok(context);
        }
        self.read(namespace, &Accounts::All).await
    }

    /// Returns the admission context of a change. It is empty, except for priority classes, of which only one may be the
    /// default, for claims and pods that users make larger, for containers that they add, and for the standards that pods must meet.
    pub(super) async fn around_change(
        &self,
        permit: &Permit,
        info: &KindInfo,
        namespace: &str,
    ) -> Result<AdmissionContext, ApiError> {
        let part = permit.request_info().map(RequestInfo::subresource);
        match (info.kind, part) {
            // A custom kind can have any name.
            _ if info.is_custom() => Ok(AdmissionContext::default()),
            ("PriorityClass", _) => self.read("", &Accounts::None).await,
            ("PersistentVolumeClaim", Some(Subresource::None)) | ("Pod", Some(Subresource::Resize)) => {
                self.read(namespace, &Accounts::None).await
            }
            ("Pod", Some(Subresource::EphemeralContainers)) => {
                let mut context = self.read(namespace, &Accounts::None).await?;
                // The pod is not read yet. Its account is older than the pod, so the cache suffices.
                context.service_accounts = self.context(namespace).await?.service_accounts;
                Ok(context)
            }
            ("Pod", _) => {
                let pod_security = match self.known_pod_security(namespace) {
                    Some(known) => known,
                    None => self.context(namespace).await?.pod_security,
                };
                Ok(AdmissionContext {
                    pod_security,
                    ..AdmissionContext::default()
                })
            }
            _ => Ok(AdmissionContext::default()),
        }
    }

    /// Returns the standards for the pods of a namespace, possibly stale; `None` if the cache does not have it.
    pub(super) fn known_pod_security(&self, namespace: &str) -> Option<PodSecurityPolicy> {
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        let is_followed = state.following[Followed::Namespaces as usize];
        let found = state.namespaces.get(namespace).filter(|_| is_followed);
        found.map(|namespace| namespace.pod_security)
    }

    /// Returns the context from the cache, possibly stale; `None` if the cache is incomplete.
    pub(super) fn at_hand(&self, namespace: &str) -> Option<AdmissionContext> {
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        if state.following.contains(&false) {
            return None;
        }
        if namespace.is_empty() {
            return Some(AdmissionContext {
                priority_classes: state.priority_classes.clone(),
                ..AdmissionContext::default()
            });
        }
        let found = state.namespaces.get(namespace)?.clone();
        let first = ObjectKey::new(namespace, "");
        let quotas = state
            .quotas
            .range(&first..)
            .take_while(|(key, _)| key.namespace == namespace);
        let limit_ranges = state
            .limit_ranges
            .range(&first..)
            .take_while(|(key, _)| key.namespace == namespace);
        Some(AdmissionContext {
            pod_security: found.pod_security,
            namespace: Some(found),
            quotas: quotas.map(|(_, quota)| quota.clone()).collect(),
            limit_ranges: limit_ranges.map(|(_, limits)| limits.clone()).collect(),
            priority_classes: state.priority_classes.clone(),
            default_storage_class: state.default_storage_class(),
            default_ingress_class: state.default_ingress_class(),
            default_toleration_seconds: Some(self.default_toleration_seconds.load(Ordering::Relaxed)),
            // Only changes of claims need it, and they read it from the store.
            expandable_storage_classes: BTreeSet::new(),
            service_accounts: state.service_accounts.get(namespace).cloned().unwrap_or_default(),
            runtime_classes: state.runtime_classes.clone(),
        })
    }

    /// Reads the current context from the store.
    pub(super) async fn read(&self, namespace: &str, accounts: &Accounts) -> Result<AdmissionContext, ApiError> {
        let mut state = State::default();
        let mut consistency = Consistency::Linearizable;
        for followed in Followed::ALL {
            let range = match followed {
                Followed::PriorityClasses => KeyRange::prefix(trireme_kinds::storage_prefix(followed.info())),
                // Cluster-scoped kinds do not depend on these.
                _ if namespace.is_empty() => continue,
                Followed::Namespaces => object_range(followed.info(), &ObjectKey::new("", namespace)),
                Followed::ServiceAccounts => match accounts {
                    Accounts::None => continue,
                    Accounts::One(name) => object_range(followed.info(), &ObjectKey::new(namespace, name.as_str())),
                    Accounts::All => KeyRange::prefix(trireme_kinds::namespace_prefix(followed.info(), namespace)),
                },
                Followed::Quotas | Followed::LimitRanges => {
                    KeyRange::prefix(trireme_kinds::namespace_prefix(followed.info(), namespace))
                }
                Followed::StorageClasses | Followed::IngressClasses | Followed::RuntimeClasses => {
                    KeyRange::prefix(trireme_kinds::storage_prefix(followed.info()))
                }
            };
            state.read(&*self.kv, followed, range, consistency).await?;
            // The first read updated this replica.
            consistency = Consistency::Serializable;
        }
        let found = state.namespaces.remove(namespace);
        Ok(AdmissionContext {
            default_toleration_seconds: Some(self.default_toleration_seconds.load(Ordering::Relaxed)),
            default_storage_class: state.default_storage_class(),
            default_ingress_class: state.default_ingress_class(),
            expandable_storage_classes: state.expandable_storage_classes(),
            pod_security: found.as_ref().map(|found| found.pod_security).unwrap_or_default(),
            namespace: found,
            quotas: state.quotas.into_values().collect(),
            limit_ranges: state.limit_ranges.into_values().collect(),
            priority_classes: state.priority_classes,
            service_accounts: state.service_accounts.remove(namespace).unwrap_or_default(),
            runtime_classes: state.runtime_classes,
        })
    }

    /// Waits until no other create on this server charges the quotas of this namespace.
    pub(super) async fn turn(&self, namespace: &str) -> MutexGuard<'_, ()> {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(namespace);
        self.turns[usize::try_from(hash % TURNS as u64).unwrap_or(0)]
            .lock()
            .await
    }

    /// Adds what a create on this server charged, before the watch delivers it.
    pub(super) fn note_charges(&self, namespace: &str, charges: Vec<(String, ResourceQuota)>, revision: Revision) {
        if charges.is_empty() {
            return;
        }
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        for (name, quota) in charges {
            let key = ObjectKey::new(namespace, name.as_str());
            // An unknown quota may have been deleted since.
            if let Some(known) = state.quotas.get_mut(&key).filter(|known| known.revision < revision) {
                *known = QuotaState {
                    name,
                    revision,
                    quota: Arc::new(quota),
                };
            }
        }
    }

    async fn follow_for_ever(&self, followed: Followed) {
        loop {
            let error = match self.follow(followed).await {
                Ok(never) => match never {},
                Err(error) => error,
            };
            tracing::debug!(%error, kind = followed.info().kind, "watch of policies failed; restarting");
            self.state.write().unwrap_or_else(PoisonError::into_inner).following[followed as usize] = false;
            tokio::time::sleep(RESTART_PAUSE).await;
        }
    }

    async fn follow(&self, followed: Followed) -> Result<std::convert::Infallible, KvError> {
        let range = KeyRange::prefix(trireme_kinds::storage_prefix(followed.info()));
        let mut present = State::default();
        let revision = present
            .read(&*self.kv, followed, range.clone(), Consistency::Serializable)
            .await?;
        let mut watcher = self
            .kv
            .watch(WatchRequest {
                range,
                start_revision: revision + 1,
            })
            .await?;
        {
            let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
            state.replace(followed, present);
            state.following[followed as usize] = true;
        }
        loop {
            let batch = watcher.next().await?;
            if batch.events.is_empty() {
                continue;
            }
            let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
            for event in &batch.events {
                state.apply(followed, &event.kv, event.kind);
            }
        }
    }
}

impl State {
    /// Reads the objects of one kind in `range`. Returns their revision.
    async fn read(
        &mut self,
        kv: &dyn Kv,
        followed: Followed,
        range: KeyRange,
        consistency: Consistency,
    ) -> Result<Revision, KvError> {
        let mut pages = RangePages::new(kv, range, consistency);
        while let Some(page) = pages.next().await? {
            for kv in &page {
                self.apply(followed, kv, EventKind::Put);
            }
        }
        Ok(pages.revision())
    }

    /// Replaces the objects of one kind.
    fn replace(&mut self, followed: Followed, by: Self) {
        match followed {
            Followed::Namespaces => self.namespaces = by.namespaces,
            Followed::Quotas => self.quotas = by.quotas,
            Followed::LimitRanges => self.limit_ranges = by.limit_ranges,
            Followed::PriorityClasses => self.priority_classes = by.priority_classes,
            Followed::StorageClasses => self.storage_classes = by.storage_classes,
            Followed::IngressClasses => self.ingress_classes = by.ingress_classes,
            Followed::ServiceAccounts => self.service_accounts = by.service_accounts,
            Followed::RuntimeClasses => self.runtime_classes = by.runtime_classes,
        }
    }

    fn default_storage_class(&self) -> Option<String> {
        default_storage_class_of(self.storage_classes.values()).map(str::to_owned)
    }

    fn default_ingress_class(&self) -> Option<String> {
        default_ingress_class_of(self.ingress_classes.values()).map(str::to_owned)
    }

    fn expandable_storage_classes(&self) -> BTreeSet<String> {
        let classes = self.storage_classes.iter();
        let can_grow = classes.filter(|(_, class)| class.allow_volume_expansion == Some(true));
        can_grow.map(|(name, _)| name.clone()).collect()
    }

    fn apply(&mut self, followed: Followed, kv: &KeyValue, kind: EventKind) {
        let Some(stored) = Stored::of_key_value(kv) else {
            return;
        };
        let (key, revision) = (stored.key().clone(), stored.revision());
        let object = match kind {
            EventKind::Put => stored.object().ok(),
            EventKind::Delete => None,
        };
        match followed {
            Followed::Namespaces => {
                let namespace = object.and_then(|object| object.downcast_ref::<Namespace>());
                match namespace {
                    Some(namespace) => {
                        let marked = namespace
                            .metadata
                            .as_ref()
                            .is_some_and(|meta| meta.deletion_timestamp.is_some());
                        let state = NamespaceState {
                            revision,
                            terminating: marked,
                            pod_security: namespace
                                .metadata
                                .as_ref()
                                .map(|meta| PodSecurityPolicy::of_labels(&meta.labels))
                                .unwrap_or_default(),
                            labels: Arc::new(metadata_of(namespace).labels.clone()),
                        };
                        self.namespaces.insert(key.name, state);
                    }
                    None => drop(self.namespaces.remove(&key.name)),
                }
            }
            Followed::Quotas => match object.and_then(|object| object.downcast_ref::<ResourceQuota>()) {
                // Keep newer entries, which this server wrote itself.
                Some(_) if self.quotas.get(&key).is_some_and(|known| known.revision >= revision) => {}
                Some(quota) => {
                    let state = QuotaState {
                        name: key.name.clone(),
                        revision,
                        quota: Arc::new(quota.clone()),
                    };
                    self.quotas.insert(key, state);
                }
                None => drop(self.quotas.remove(&key)),
            },
            Followed::LimitRanges => match object.and_then(|object| object.downcast_ref::<LimitRange>()) {
                Some(limits) => drop(self.limit_ranges.insert(key, Arc::new(limits.clone()))),
                None => drop(self.limit_ranges.remove(&key)),
            },
            Followed::PriorityClasses => {
                let classes = Arc::make_mut(&mut self.priority_classes);
                match object.and_then(|object| object.downcast_ref::<PriorityClass>()) {
                    Some(class) => drop(classes.insert(key.name, Arc::new(class.clone()))),
                    None => drop(classes.remove(&key.name)),
                }
            }
            Followed::StorageClasses => match object.and_then(|object| object.downcast_ref::<StorageClass>()) {
                Some(class) => drop(self.storage_classes.insert(key.name, class.clone())),
                None => drop(self.storage_classes.remove(&key.name)),
            },
            Followed::IngressClasses => match object.and_then(|object| object.downcast_ref::<IngressClass>()) {
                Some(class) => drop(self.ingress_classes.insert(key.name, class.clone())),
                None => drop(self.ingress_classes.remove(&key.name)),
            },
            Followed::ServiceAccounts => {
                let accounts = Arc::make_mut(self.service_accounts.entry(key.namespace.clone()).or_default());
                match object.and_then(|object| object.downcast_ref::<ServiceAccount>()) {
                    Some(account) => drop(accounts.insert(key.name, Arc::new(PodAccount::of(account)))),
                    None => drop(accounts.remove(&key.name)),
                }
                if accounts.is_empty() {
                    self.service_accounts.remove(&key.namespace);
                }
            }
            Followed::RuntimeClasses => {
                let classes = Arc::make_mut(&mut self.runtime_classes);
                match object.and_then(|object| object.downcast_ref::<RuntimeClass>()) {
                    Some(class) => drop(classes.insert(key.name, Arc::new(class.clone()))),
                    None => drop(classes.remove(&key.name)),
                }
            }
        }
    }
}
