//! Events: reports about other objects, for users.
//!
//! Events expire, so no component may depend on them. The version in the group `events.k8s.io` has the same content
//! under other names.

mod v1;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{CellType, KindInfo, NameRule},
    limits,
};
use trireme_proto::api::{
    core::v1::{Event, ObjectReference},
    meta::v1::{MicroTime, Time},
};

use super::columns::{UNKNOWN, column, since, wide};
use crate::{
    kind::{Kind, metadata_of},
    validation::one_of,
};

impl Kind for Event {
    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "Event",
        plural: "events",
        singular: "event",
        short_names: &["ev"],
        categories: &[],
        namespaced: true,
        subresources: &[],
        columns: &[
            column("Last Seen", "Time since it happened last."),
            column("Type", "Type of the event: Normal or Warning."),
            column("Reason", "Reason for the event, in one word."),
            column("Object", "Subject of the event."),
            wide("Subobject", "The part of the object, such as a container."),
            wide("Source", "Component that reports the event."),
            column("Message", "Description of the event."),
            wide("First Seen", "Time since it happened first."),
            wide("Count", "Number of occurrences.").of(CellType::IntegerInText),
            wide("Name", "The event's own name, which says little."),
        ],
        selectable_fields: &[
            "involvedObject.kind",
            "involvedObject.namespace",
            "involvedObject.name",
            "involvedObject.uid",
            "involvedObject.apiVersion",
            "involvedObject.resourceVersion",
            "involvedObject.fieldPath",
            "reason",
            "reportingComponent",
            "source",
            "type",
        ],
        // An event is named after its object, which can be a role such as `system:viewer`.
        name_rule: NameRule::PathSegment,
    };

    fn set_defaults(&mut self) {
        self.involved_object.get_or_insert_default();
        self.source.get_or_insert_default();
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let involved = self.involved_object.clone().unwrap_or_default();
        let namespace = metadata_of(self).namespace.as_str();
        // Kubernetes has other rules for events of the newer form, which have this time.
        let has_time = self.event_time.is_some_and(|time| !time.is_zero());
        let is_in_place = match involved.namespace.as_str() {
            "" => namespace == "default" || (has_time && namespace == "kube-system"),
            own => has_time || namespace == own,
        };
        if !is_in_place {
            errors.field("involvedObject.namespace", |errors| {
                errors.invalid(&involved.namespace, "does not match event.namespace");
            });
        }
        if has_time && !self.r#type.is_empty() {
            errors.field("type", |errors| one_of(&self.r#type, &["Normal", "Warning"], errors));
        }
        for (field, text, limit) in [
            ("reason", &self.reason, limits::EVENT_REASON_BYTES),
            ("message", &self.message, limits::EVENT_MESSAGE_BYTES),
        ] {
            if has_time && text.len() > limit {
                errors.field(field, |errors| errors.too_long(limit));
            }
        }
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let moment = |time: Option<&MicroTime>| {
            time.map_or_else(
                || UNKNOWN.to_owned(),
                |time| {
                    since(
                        Some(&Time {
                            seconds: time.seconds,
                            nanos: 0,
                        }),
                        now,
                    )
                },
            )
        };
        let first = match &self.first_timestamp {
            Some(time) => since(Some(time), now),
            None => moment(self.event_time.as_ref()),
        };
        let (last, count) = match (&self.series, &self.last_timestamp) {
            (Some(series), _) => (moment(series.last_observed_time.as_ref()), series.count),
            (None, Some(time)) => (since(Some(time), now), self.count),
            (None, None) => (first.clone(), self.count),
        };
        let involved = self.involved_object.clone().unwrap_or_default();
        vec![
            last,
            self.r#type.clone(),
            self.reason.clone(),
            object_cell(&involved),
            involved.field_path.clone(),
            source_cell(self),
            self.message.trim().to_owned(),
            first,
            count.max(1).to_string(),
            metadata_of(self).name.clone(),
        ]
    }

    fn selectable_field(&self, path: &str) -> Option<String> {
        let involved = self.involved_object.clone().unwrap_or_default();
        // Some fields have other names in the newer version.
        match path {
            "involvedObject.kind" | "regarding.kind" => Some(involved.kind),
            "involvedObject.namespace" | "regarding.namespace" => Some(involved.namespace),
            "involvedObject.name" | "regarding.name" => Some(involved.name),
            "involvedObject.uid" | "regarding.uid" => Some(involved.uid),
            "involvedObject.apiVersion" | "regarding.apiVersion" => Some(involved.api_version),
            "involvedObject.resourceVersion" | "regarding.resourceVersion" => Some(involved.resource_version),
            "involvedObject.fieldPath" | "regarding.fieldPath" => Some(involved.field_path),
            "reason" => Some(self.reason.clone()),
            "reportingComponent" | "reportingController" => Some(self.reporting_component.clone()),
            "source" => {
                let component = self
                    .source
                    .as_ref()
                    .map(|source| source.component.clone())
                    .unwrap_or_default();
                Some(if component.is_empty() {
                    self.reporting_component.clone()
                } else {
                    component
                })
            }
            "type" => Some(self.r#type.clone()),
            _ => None,
        }
    }
}

fn object_cell(involved: &ObjectReference) -> String {
    let kind = involved.kind.to_lowercase();
    if involved.name.is_empty() {
        kind
    } else {
        format!("{kind}/{}", involved.name)
    }
}

fn source_cell(event: &Event) -> String {
    let source = event.source.clone().unwrap_or_default();
    let (component, host) = if source.component.is_empty() {
        (&event.reporting_component, &event.reporting_instance)
    } else {
        (&source.component, &source.host)
    };
    if host.is_empty() {
        component.clone()
    } else {
        format!("{component}, {host}")
    }
}
