//! Builds the `Event` objects of this server's own components.

use trireme_proto::api::{
    core::v1::{Event, EventSource, ObjectReference},
    meta::v1::{ObjectMeta, Time},
};
use trireme_world::controller::{EventRecord, EventType};

/// Returns an event that has not occurred yet.
pub fn new_event(component: &str, record: &EventRecord, at: Time, unique: u64) -> Event {
    // As in Kubernetes, events about cluster-scoped objects are in the default namespace.
    let namespace = if record.key.namespace.is_empty() {
        "default"
    } else {
        &record.key.namespace
    };
    Event {
        metadata: Some(ObjectMeta {
            name: format!("{}.{unique:016x}", record.key.name),
            namespace: namespace.to_owned(),
            ..ObjectMeta::default()
        }),
        involved_object: Some(ObjectReference {
            api_version: record.api_version.clone(),
            kind: record.kind.clone(),
            namespace: record.key.namespace.clone(),
            name: record.key.name.clone(),
            uid: record.uid.clone(),
            ..ObjectReference::default()
        }),
        reason: record.reason.clone(),
        message: record.message.clone(),
        source: Some(EventSource {
            component: component.to_owned(),
            ..EventSource::default()
        }),
        first_timestamp: Some(at),
        r#type: match record.event_type {
            EventType::Normal => "Normal",
            EventType::Warning => "Warning",
        }
        .to_owned(),
        reporting_component: component.to_owned(),
        ..Event::default()
    }
}
