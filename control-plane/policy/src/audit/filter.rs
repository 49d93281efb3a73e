//! Finds stored audit records.

use std::borrow::Cow;

use jiff::Timestamp;
use serde::Deserialize;

/// HTTP codes of refused requests: without credentials, and without permission.
const REFUSALS: [u16; 2] = [401, 403];

/// A stored record, as far as filters look at it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoredEvent<'a> {
    #[serde(borrow)]
    verb: Cow<'a, str>,
    #[serde(borrow)]
    user: User<'a>,
    #[serde(borrow)]
    impersonated_user: Option<User<'a>>,
    #[serde(borrow)]
    object_ref: Option<Object<'a>>,
    response_status: Status,
    #[serde(borrow)]
    stage_timestamp: Cow<'a, str>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct User<'a> {
    #[serde(borrow)]
    username: Cow<'a, str>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Object<'a> {
    #[serde(borrow)]
    resource: Cow<'a, str>,
    #[serde(borrow)]
    namespace: Cow<'a, str>,
    #[serde(borrow)]
    name: Cow<'a, str>,
    #[serde(borrow)]
    api_group: Cow<'a, str>,
    #[serde(borrow)]
    subresource: Cow<'a, str>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    code: u16,
}

impl<'a> StoredEvent<'a> {
    /// Parses a line of an audit file; `None` for a damaged one, such as the last line before a crash.
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        serde_json::from_slice(line).ok()
    }

    /// Returns the time of the record, in microseconds since 1970.
    pub fn time_us(&self) -> i64 {
        let time: Result<Timestamp, _> = self.stage_timestamp.parse();
        time.map_or(0, Timestamp::as_microsecond)
    }
}

/// Selects records. An empty field selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditFilter {
    /// Name of the user who sent the request, or of the impersonated user.
    pub user: String,
    /// Verbs.
    pub verbs: Vec<String>,
    /// Resource with perhaps its group and subresource: `secrets`, `deployments.apps`, `pods/exec`.
    pub resource: String,
    /// Namespace of the object.
    pub namespace: String,
    /// Name of the object.
    pub name: String,
    /// True for refused requests only.
    pub is_refused: bool,
    /// Earliest time, in microseconds since 1970.
    pub since_us: i64,
}

impl AuditFilter {
    /// Returns true if the record is selected.
    pub fn matches(&self, event: &StoredEvent<'_>) -> bool {
        let is = |wanted: &str, value: &str| wanted.is_empty() || wanted == value;
        let acts_as = event.impersonated_user.as_ref();
        let is_user = is(&self.user, &event.user.username) || acts_as.is_some_and(|user| user.username == self.user);
        let object = event.object_ref.as_ref();
        is_user
            && (self.verbs.is_empty() || self.verbs.iter().any(|verb| *verb == event.verb))
            && (!self.is_refused || REFUSALS.contains(&event.response_status.code))
            && is(&self.namespace, object.map_or("", |object| &object.namespace))
            && is(&self.name, object.map_or("", |object| &object.name))
            && (self.resource.is_empty() || object.is_some_and(|object| object.is(&self.resource)))
            && (self.since_us == 0 || event.time_us() >= self.since_us)
    }
}

impl Object<'_> {
    /// Returns true if `wanted` names the resource. Without a group or subresource, it names all.
    fn is(&self, wanted: &str) -> bool {
        let (name, part) = wanted.split_once('/').unwrap_or((wanted, ""));
        let (resource, group) = name.split_once('.').unwrap_or((name, ""));
        self.resource == resource
            && (group.is_empty() || self.api_group == group)
            && (part.is_empty() || self.subresource == part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = r#"{"kind":"Event","verb":"create","user":{"username":"ann","groups":["a"]},
        "impersonatedUser":{"username":"system:serviceaccount:shop:robot"},"responseStatus":{"metadata":{},"code":403},
        "objectRef":{"resource":"deployments","namespace":"shop","name":"web","apiGroup":"apps","subresource":"scale"},
        "stageTimestamp":"2026-01-02T03:04:05.000001Z"}"#;

    #[test]
    fn every_field_selects() {
        let event = StoredEvent::parse(LINE.as_bytes()).expect("a record");
        let time_us = event.time_us();
        assert_eq!(time_us % 1_000_000, 1);
        let filter = |change: &dyn Fn(&mut AuditFilter)| {
            let mut filter = AuditFilter::default();
            change(&mut filter);
            filter.matches(&event)
        };
        assert!(filter(&|_| {}));
        for (user, expected) in [
            ("ann", true),
            ("system:serviceaccount:shop:robot", true),
            ("bob", false),
        ] {
            assert_eq!(filter(&|filter| filter.user = user.to_owned()), expected, "{user}");
        }
        for (resource, expected) in [
            ("deployments", true),
            ("deployments.apps", true),
            ("deployments.apps/scale", true),
            ("deployments/status", false),
            ("deployments.extensions", false),
            ("pods", false),
        ] {
            assert_eq!(
                filter(&|filter| filter.resource = resource.to_owned()),
                expected,
                "{resource}"
            );
        }
        assert!(filter(&|filter| filter.verbs = vec!["get".into(), "create".into()]));
        assert!(!filter(&|filter| filter.verbs = vec!["get".into()]));
        assert!(filter(&|filter| filter.is_refused = true));
        assert!(filter(&|filter| filter.namespace = "shop".into()));
        assert!(!filter(&|filter| filter.name = "api".into()));
        assert!(filter(&|filter| filter.since_us = time_us));
        assert!(!filter(&|filter| filter.since_us = time_us + 1));
    }

    #[test]
    fn damaged_lines_are_no_records() {
        assert!(StoredEvent::parse(&LINE.as_bytes()[..100]).is_none());
        assert!(StoredEvent::parse(b"").is_none());
    }
}
