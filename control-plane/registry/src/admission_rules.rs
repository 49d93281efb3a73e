//! Caches the webhooks and admission policies of the cluster as one immutable snapshot.
//!
//! One watch follows all kinds of their API group. A request only loads the snapshot, so that a cluster without webhooks pays nothing
//! for them. Until the snapshot is complete, requests read the configurations from the store: after a start, no request must
//! pass a webhook by.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc};

use arc_swap::ArcSwapOption;
use tokio_util::sync::CancellationToken;
use trireme_admission::{matching::MatchedRequest, policies::Policies, webhooks::Webhooks};
use trireme_base::{limits::ADMISSION_RULES_RETRY_PAUSE, status::ApiError};
use trireme_kinds::{REGISTRY_PREFIX, kind::Kind, object::Object};
use trireme_kv::{Consistency, EventKind, KeyRange, KeyValue, Kv, KvError, RangePages, Revision, WatchRequest};
use trireme_proto::api::admissionregistration::v1::{MutatingWebhookConfiguration, ValidatingWebhookConfiguration};

use super::Stored;

/// The cache, updated by a task.
pub(super) struct AdmissionRules {
    kv: Arc<dyn Kv>,
    /// `None` until the cache is complete.
    rules: ArcSwapOption<Rules>,
}

/// Everything that users have to say about requests.
#[derive(Default)]
pub(super) struct Rules {
    pub(super) webhooks: Webhooks,
    pub(super) policies: Policies,
}

impl Rules {
    /// True if there are none.
    pub(super) fn is_empty(&self) -> bool {
        self.webhooks.is_empty() && self.policies.is_empty()
    }

    /// True if the rules of a webhook or policy select the request.
    pub(super) fn concern(&self, request: &MatchedRequest<'_>) -> bool {
        self.webhooks.concern(request) || self.policies.concern(request)
    }
}

/// Configurations by their storage keys.
#[derive(Default)]
struct Configurations(BTreeMap<Vec<u8>, Arc<dyn Object>>);

impl AdmissionRules {
    pub(super) fn start(kv: Arc<dyn Kv>, stop: &CancellationToken) -> Arc<Self> {
        let rules = Arc::new(Self {
            kv,
            rules: ArcSwapOption::empty(),
        });
        let (followed, stop) = (rules.clone(), stop.clone());
        trireme_task::spawn(async move { stop.run_until_cancelled(followed.follow_for_ever()).await });
        rules
    }

    /// Returns the webhooks and policies, if the cache is complete.
    pub(super) fn known(&self) -> Option<Arc<Rules>> {
        self.rules.load_full()
    }

    /// Returns the webhooks and policies.
    ///
    /// # Errors
    /// Those of the store, if the cache is not complete.
    pub(super) async fn rules(&self) -> Result<Arc<Rules>, ApiError> {
        if let Some(rules) = self.known() {
            return Ok(rules);
        }
        let (found, _) = Configurations::read(&*self.kv, Consistency::Linearizable).await?;
        Ok(found.rules(&Policies::default()))
    }

    async fn follow_for_ever(&self) {
        loop {
            let error = match self.follow().await {
                Ok(never) => match never {},
                Err(error) => error,
            };
            tracing::debug!(%error, "watch of webhook configurations failed; restarting");
            self.rules.store(None);
            tokio::time::sleep(ADMISSION_RULES_RETRY_PAUSE).await;
        }
    }

    async fn follow(&self) -> Result<Infallible, KvError> {
        let (mut found, revision) = Configurations::read(&*self.kv, Consistency::Serializable).await?;
        let mut watcher = self
            .kv
            .watch(WatchRequest {
                range: range(),
                start_revision: revision + 1,
            })
            .await?;
        let mut rules = found.rules(&Policies::default());
        self.rules.store(Some(rules.clone()));
        loop {
            let batch = watcher.next().await?;
            if batch.events.is_empty() {
                continue;
            }
            for event in &batch.events {
                found.apply(&event.kv, event.kind);
            }
            rules = found.rules(&rules.policies);
            self.rules.store(Some(rules.clone()));
        }
    }
}

/// Returns the range of all objects of the API group.
fn range() -> KeyRange {
    KeyRange::prefix(format!(
        "{REGISTRY_PREFIX}{}/",
        MutatingWebhookConfiguration::INFO.group
    ))
}

impl Configurations {
    async fn read(kv: &dyn Kv, consistency: Consistency) -> Result<(Self, Revision), KvError> {
        let mut found = Self::default();
        let mut pages = RangePages::new(kv, range(), consistency);
        while let Some(page) = pages.next().await? {
            for kv in &page {
                found.apply(kv, EventKind::Put);
            }
        }
        Ok((found, pages.revision()))
    }

    fn apply(&mut self, kv: &KeyValue, kind: EventKind) {
        let object = match kind {
            EventKind::Put => Stored::of_key_value(kv).and_then(|stored| stored.object().ok().cloned()),
            EventKind::Delete => None,
        };
        match object {
            Some(object) => drop(self.0.insert(kv.key.to_vec(), object)),
            None => drop(self.0.remove(&kv.key[..])),
        }
    }

    /// Returns the webhooks and policies. Those of `previous` are compiled already.
    fn rules(&self, previous: &Policies) -> Arc<Rules> {
        let mutating = self
            .0
            .values()
            .filter_map(|object| object.downcast_ref::<MutatingWebhookConfiguration>());
        let validating = self
            .0
            .values()
            .filter_map(|object| object.downcast_ref::<ValidatingWebhookConfiguration>());
        Arc::new(Rules {
            webhooks: Webhooks::new(mutating, validating),
            policies: Policies::new(self.0.values(), previous),
        })
    }
}
