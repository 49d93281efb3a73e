//! Names a conversion webhook that does not answer, in a condition of its definition and in an event.
//!
//! Each server reports the result of its own latest call, so no webhook is probed. A definition gets the condition with the first
//! failure. The writes are not fenced by a term: the definition's revision is their precondition.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    mem,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::Permit;
use trireme_base::{
    limits::{CONVERTER_REPORT_PAUSE, CONVERTER_REPORT_PAUSE_MAX},
    status::ApiError,
};
use trireme_kinds::{facts::conditions, kind::metadata_of, object::ObjectKey};
use trireme_proto::api::{apiextensions::v1::CustomResourceDefinition, meta::v1::Time};
use trireme_world::{
    World,
    controller::{EventRecord, EventType},
};

use super::{Registry, new_event, world_cache::WorldCache};
use crate::admission::Decoded;

/// Name in permits and events.
const NAME: &str = "conversion-webhook-monitor";
/// Type of the condition.
const AVAILABLE: &str = "ConversionWebhookAvailable";
/// Reason of the condition and the event after a failure.
const FAILED: &str = "FailedConversionWebhook";

/// Error of the latest call by the name of the definition; `None` if the webhook answered.
type LatestCalls = BTreeMap<String, Option<String>>;

/// Results of calls that are not reported yet.
#[derive(Default)]
pub(super) struct ConverterCalls {
    latest: Mutex<LatestCalls>,
    added: Notify,
}

impl ConverterCalls {
    /// Records a call to the webhook of a kind, with its error if there was no answer.
    pub(super) fn record(&self, kind: &KindInfo, error: Option<String>) {
        let name = format!("{}.{}", kind.plural, kind.group);
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        latest.insert(name, error);
        self.added.notify_one();
    }

    fn take(&self) -> LatestCalls {
        mem::take(&mut *self.latest.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Doubles the pause after each write to a definition, so that a webhook that comes and goes causes few writes (D15).
#[derive(Default)]
struct WriteBackoff {
    /// Time of the last write and the pause after it, by the name of the definition.
    written: BTreeMap<String, (Instant, Duration)>,
}

impl WriteBackoff {
    /// Returns true if the definition may be written now, and counts the write.
    fn try_write(&mut self, name: &str, now: Instant) -> bool {
        self.written
            .retain(|_, (at, _)| now < *at + 2 * CONVERTER_REPORT_PAUSE_MAX);
        let pause = match self.written.get(name) {
            Some(&(at, pause)) if now < at + pause => return false,
            Some(&(_, pause)) => CONVERTER_REPORT_PAUSE_MAX.min(2 * pause),
            None => CONVERTER_REPORT_PAUSE,
        };
        self.written.insert(name.to_owned(), (now, pause));
        true
    }
}

impl Registry {
    /// Reports this server's calls to conversion webhooks. It sleeps until there is a call, or the served kinds change.
    pub async fn report_converters(self: Arc<Self>, world: Arc<WorldCache>) -> Infallible {
        let permit = Permit::system(NAME, None).authorized_by(world.authorizer().clone());
        let mut kinds = world.authorizer().served_kinds();
        let (mut pending, mut backoff) = (LatestCalls::new(), WriteBackoff::default());
        loop {
            if pending.is_empty() {
                tokio::select! {
                    biased;
                    Ok(()) = kinds.changed() => {}
                    () = self.converter_calls.added.notified() => {}
                }
            }
            sleep(CONVERTER_REPORT_PAUSE).await;
            pending.extend(self.converter_calls.take());
            pending.extend(world.read(without_webhook));
            for (name, error) in mem::take(&mut pending) {
                let (key, now) = (ObjectKey::new("", name.as_str()), self.environment.now());
                let Some(changed) = world
                    .read(|world| with_condition(world.get::<CustomResourceDefinition>(&key)?, error.as_deref(), now))
                else {
                    continue;
                };
                if backoff.try_write(&name, Instant::now()) {
                    match self.store_condition(&permit, &world, changed).await {
                        Ok(()) => continue,
                        Err(error) => tracing::debug!(%error, definition = name, "cannot report a conversion webhook"),
                    }
                }
                pending.insert(name, error);
            }
        }
    }

    /// Stores the status of a definition, and an event if its webhook does not answer.
    async fn store_condition(
        &self,
        permit: &Permit,
        world: &WorldCache,
        definition: CustomResourceDefinition,
    ) -> Result<(), ApiError> {
        let known = definition.status.as_ref().map(|status| &status.conditions);
        let record = known
            .and_then(|known| conditions::find(known, AVAILABLE))
            .filter(|condition| condition.reason == FAILED)
            .map(|condition| EventRecord::about(&definition, EventType::Warning, FAILED, condition.message.as_str()));
        let definition = Decoded::internal(Box::new(definition));
        let revision = self.update_status(permit, definition, false).await?.stored.revision();
        if let Some(record) = record {
            let now = self.environment.now();
            let mut event = new_event(NAME, &record, now, self.environment.seed());
            event.count = 1;
            event.last_timestamp = Some(now);
            if let Err(error) = self.create(permit, Decoded::internal(Box::new(event)), false).await {
                tracing::debug!(%error, "an event was not stored");
            }
        }
        // Decide again only on a world that shows this write.
        world.wait_for(revision).await
    }
}

/// Returns the service or the URL of a definition's webhook, if it has one.
fn webhook_of(definition: &CustomResourceDefinition) -> Option<String> {
    let conversion = definition.spec.as_ref()?.conversion.as_ref()?;
    let client = conversion.webhook.as_ref()?.client_config.as_ref()?;
    match &client.service {
        Some(service) => Some(format!("service {}/{}", service.namespace, service.name)),
        None => client.url.clone(),
    }
}

/// Returns the definitions that still have the condition, but no webhook any more.
fn without_webhook(world: &World) -> LatestCalls {
    let is_stale = |definition: &&CustomResourceDefinition| {
        let status = definition.status.as_ref();
        status.is_some_and(|status| conditions::find(&status.conditions, AVAILABLE).is_some())
            && webhook_of(definition).is_none()
    };
    let stale = world.list::<CustomResourceDefinition>("").filter(is_stale);
    stale
        .map(|definition| (metadata_of(definition).name.clone(), None))
        .collect()
}

/// Returns the definition with the condition that follows from a call; `None` if nothing changes.
fn with_condition(
    definition: &CustomResourceDefinition,
    error: Option<&str>,
    now: Time,
) -> Option<CustomResourceDefinition> {
    let mut known = definition.status.as_ref()?.conditions.clone();
    let is_changed = match (webhook_of(definition), error) {
        (None, _) => conditions::remove(&mut known, AVAILABLE),
        (Some(webhook), Some(error)) => {
            let message = format!("the conversion webhook at {webhook} does not answer: {error}");
            conditions::set(&mut known, AVAILABLE, "False", FAILED, &message, now)
        }
        (Some(webhook), None) => {
            let message = format!("the conversion webhook at {webhook} answers");
            conditions::find(&known, AVAILABLE).is_some()
                && conditions::set(&mut known, AVAILABLE, "True", "Passed", &message, now)
        }
    };
    is_changed.then(|| {
        let mut changed = definition.clone();
        changed.status.get_or_insert_default().conditions = known;
        changed
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_become_rare_and_a_quiet_time_resets_the_pause() {
        let (mut backoff, start) = (WriteBackoff::default(), Instant::now());
        let mut allowed = |name: &str, seconds: std::ops::Range<u64>| -> Vec<u64> {
            seconds
                .filter(|second| backoff.try_write(name, start + Duration::from_secs(*second)))
                .collect()
        };
        assert_eq!(allowed("a", 0..400), [0, 1, 3, 7, 15, 31, 63, 127, 247, 367]);
        assert_eq!(allowed("b", 400..402), [400, 401]);
        assert_eq!(allowed("a", 700..704), [700, 701, 703]);
    }
}
