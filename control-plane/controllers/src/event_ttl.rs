//! Deletes events one hour after their last occurrence.

use std::collections::BTreeSet;

use trireme_apimachinery::limits::EVENT_TTL_SECONDS;
use trireme_kinds::{
    facts::{owners, times},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::Event,
    meta::v1::{MicroTime, Time},
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// Controller that deletes old events.
pub(crate) struct EventTtl;

impl Controller for EventTtl {
    fn name(&self) -> &'static str {
        "event-ttl-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        // The key of a repeated event is queued already, for the time when the first occurrence expires.
        if let Some((None, Some(_))) = change.of::<Event>() {
            keys.insert(change.key.clone());
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<Event>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let Some(event) = world.get::<Event>(key) else {
            return Outcome::default();
        };
        let due = times::plus_seconds(last_written(event, context.now), EVENT_TTL_SECONDS);
        if times::is_after(due, context.now) {
            return Outcome {
                requeue_at: Some(due),
                ..Outcome::default()
            };
        }
        let delete = Write::delete_any_version(event);
        Outcome {
            writes: vec![delete],
            ..Outcome::default()
        }
    }
}

/// Returns the time of the last write. Times reported by the client may be old or come from a wrong clock, so they
/// count only if they are later than those recorded by the server, and not in the future.
fn last_written(event: &Event, now: Time) -> Time {
    let meta = metadata_of(event);
    let noted = meta
        .managed_fields
        .iter()
        .map(|entry| entry.time)
        .chain([meta.creation_timestamp]);
    let series = event.series.as_ref().and_then(|series| series.last_observed_time);
    let observed = [series, event.event_time].map(|time| time.map(whole_seconds));
    noted
        .chain(observed)
        .chain([event.last_timestamp])
        .flatten()
        .filter(|time| !times::is_after(*time, now))
        .max_by_key(|time| times::order(*time))
        .unwrap_or(now)
}

fn whole_seconds(time: MicroTime) -> Time {
    Time::from_unix_seconds(time.seconds)
}
