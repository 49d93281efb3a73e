//! The configuration of the last apply, which an object remembers in an annotation. Fields that the user has removed since are
//! removed from the object; fields that others set stay.

use serde_json::Value;
use trireme_admission::apply::LAST_APPLIED;

use crate::limits;
use crate::object::Object;
use crate::output::warn;

/// Adds the annotation with the applied configuration, unless it is too large.
pub fn annotate(object: &Object) -> Object {
    let mut plain = object.clone();
    plain.remove_annotation(LAST_APPLIED);
    let mut record = plain.value().clone();
    if record.pointer("/metadata/annotations").is_none() {
        // `kubectl` records an empty map, and would change an object without it.
        record["metadata"]["annotations"] = Value::Object(serde_json::Map::new());
    }
    let last_applied = format!("{record}\n");
    if last_applied.len() > limits::LAST_APPLIED_MAX_BYTES {
        warn(format!(
            "{} {:?} is too large for the last-applied annotation: fields that you later remove from its manifest will stay",
            plain.kind(),
            plain.name()
        ));
        return plain;
    }
    let mut annotated = plain;
    annotated.set_annotation(LAST_APPLIED, &last_applied);
    annotated
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn the_annotation_does_not_hold_itself() {
        let object =
            Object::new(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"annotations": {}, "name": "a"}}))
                .unwrap();
        let once = annotate(&object);
        assert_eq!(once, annotate(&once));
        assert_eq!(
            serde_json::from_str::<Value>(once.annotation(LAST_APPLIED).unwrap()).unwrap(),
            *object.value()
        );
    }

    #[test]
    fn what_is_too_large_is_not_remembered() {
        let text = "x".repeat(limits::LAST_APPLIED_MAX_BYTES);
        let large = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"a": text}});
        assert_eq!(annotate(&Object::new(large).unwrap()).annotation(LAST_APPLIED), None);
    }
}
