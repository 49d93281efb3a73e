//! Finds the changes among the versions of an object. Writes of the status, and the bookkeeping of controllers, are none. Pure.

use serde_json::{Value, json};

use crate::apply::changes::{Difference, differences};
use crate::object::Object;
use crate::output::neat::without_bookkeeping;

/// An object after one write.
#[derive(Debug, Clone)]
pub struct Version {
    /// Store revision of the write.
    pub revision: i64,
    /// The write created the object.
    pub is_first: bool,
    /// `None` if the write removed the object.
    pub object: Option<Object>,
}

impl Version {
    /// Returns the object, unless its deletion has begun.
    pub fn living(&self) -> Option<&Object> {
        let object = self.object.as_ref();
        object.filter(|object| object.text("/metadata/deletionTimestamp").is_empty())
    }
}

/// Type of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The object was created.
    Created,
    /// The object was updated.
    Changed,
    /// The write that began the deletion. Finalizers may have held the object for longer.
    Deleted,
    /// The oldest known version, whose predecessor is unknown.
    Existed,
}

/// A change of an object.
#[derive(Debug)]
pub struct Change<'v> {
    /// Type of the change.
    pub action: Action,
    /// The version that the change produced.
    pub version: &'v Version,
    /// The object before the change, if it is known.
    pub before: Option<&'v Object>,
    /// Changed fields. Empty unless the action is `Changed`.
    pub differences: Vec<Difference>,
}

/// Returns the changes among versions. Both are ordered newest first.
pub fn changes(versions: &[Version]) -> Vec<Change<'_>> {
    let mut found = Vec::new();
    for (position, version) in versions.iter().enumerate() {
        let older = versions.get(position + 1);
        let before = older.and_then(Version::living);
        let (action, differences) = match (version.living(), before) {
            (None, None) if older.is_some() => continue,
            (None, _) => (Action::Deleted, Vec::new()),
            (Some(_), _) if version.is_first => (Action::Created, Vec::new()),
            (Some(_), None) => (Action::Existed, Vec::new()),
            (Some(after), Some(before)) => (Action::Changed, chosen_differences(before, after)),
        };
        if action != Action::Changed || !differences.is_empty() {
            found.push(Change {
                action,
                version,
                before,
                differences,
            });
        }
    }
    found
}

/// Returns the part of an object that users choose, and that `undo` reverts.
pub fn chosen(object: &Object) -> Value {
    let mut value = without_bookkeeping(object.value());
    if let Some(Value::Object(metadata)) = value.get_mut("metadata") {
        metadata.remove("finalizers");
        // Otherwise a patch could remove the whole map, with the annotations of controllers.
        metadata.entry("annotations").or_insert_with(|| json!({}));
    }
    value
}

/// Compares the [`chosen`] parts of two versions.
pub fn chosen_differences(before: &Object, after: &Object) -> Vec<Difference> {
    match (Object::new(chosen(before)), Object::new(chosen(after))) {
        (Ok(before), Ok(after)) => differences(&before, &after),
        _ => Vec::new(),
    }
}

impl Change<'_> {
    /// Returns the field manager that made the change, and the time. Each is empty if the object does not tell it.
    pub fn manager_and_time(&self) -> (&str, &str) {
        const ENTRIES: &str = "/metadata/managedFields";
        let (Some(after), Action::Created | Action::Changed) = (&self.version.object, self.action) else {
            return ("", "");
        };
        let old = self.before.map(|before| before.list(ENTRIES)).unwrap_or_default();
        // A manager that only lost fields to another one keeps its time.
        let is_old = |entry: &Value| {
            old.iter()
                .any(|old| old["manager"] == entry["manager"] && old["time"] == entry["time"])
        };
        let written = after.list(ENTRIES).iter().find(|entry| !is_old(entry));
        let text = |field: &str| written.and_then(|entry| entry[field].as_str()).unwrap_or_default();
        match self.action {
            Action::Created => (text("manager"), after.text("/metadata/creationTimestamp")),
            Action::Changed | Action::Deleted | Action::Existed => (text("manager"), text("time")),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::output::neat::without_assignments;

    fn version(revision: i64, replicas: i64, metadata: &Value) -> Version {
        let object = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata,
            "spec": {"replicas": replicas}, "status": {"observedGeneration": revision},
        });
        Version {
            revision,
            is_first: revision == 1,
            object: Some(Object::new(object).unwrap()),
        }
    }

    fn found(versions: &[Version]) -> Vec<(i64, Action, Option<i64>)> {
        let line = |change: &Change<'_>| {
            let before = change.before.and_then(|before| before.number("/spec/replicas"));
            (change.version.revision, change.action, before)
        };
        changes(versions).iter().map(line).collect()
    }

    #[test]
    fn only_what_users_choose_is_a_change() {
        let by_controller = json!({"annotations": {"deployment.kubernetes.io/revision": "2"}, "finalizers": ["a"]});
        let ending = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        let removed = Version {
            object: None,
            ..version(7, 0, &json!({}))
        };
        let versions = [
            removed,
            version(6, 3, &ending),
            version(5, 3, &ending),
            version(4, 3, &by_controller),
            version(3, 3, &json!({})),
            version(2, 1, &json!({})),
            version(1, 1, &json!({})),
        ];
        assert_eq!(
            found(&versions),
            [
                (5, Action::Deleted, Some(3)),
                (3, Action::Changed, Some(1)),
                (1, Action::Created, None)
            ]
        );
        assert_eq!(
            found(&versions[3..5]),
            [(3, Action::Existed, None)],
            "the rest is compacted"
        );
        assert_eq!(found(&versions[..2]), [(6, Action::Deleted, None)]);
    }

    /// The web page has its own undo, whose tests read the same file.
    #[test]
    fn undo_keeps_to_the_shared_examples() {
        let cases: Vec<Value> = serde_json::from_str(include_str!("../../testdata/undo.json")).unwrap();
        for case in cases {
            let object = Object::new(case["object"].clone()).unwrap();
            assert_eq!(chosen(&object), case["chosen"]);
            assert_eq!(without_assignments(object.value()), case["restored"]);
        }
    }

    #[test]
    fn the_manager_with_a_new_time_has_made_the_change() {
        let helm = json!({"manager": "helm", "time": "1"});
        let versions = [
            version(
                3,
                2,
                &json!({"managedFields": [helm, {"manager": "kubectl", "time": "2"}]}),
            ),
            version(2, 1, &json!({"managedFields": [helm]})),
        ];
        assert_eq!(changes(&versions)[0].manager_and_time(), ("kubectl", "2"));
    }
}
