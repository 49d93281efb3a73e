//! Applies JSON patches (RFC 6902) one operation at a time, with limits for each.
//!
//! Repeated `copy` operations can double an object each time. So the total size of all copies and the depth of an
//! inserted value are checked before each operation (invariant I9).

use json_patch::{CopyOperation, MoveOperation, PatchErrorKind, PatchOperation};
use serde_json::Value;

use super::PatchError;
use crate::{json, limits};

/// Applies the operations to a copy of the object.
pub(super) fn apply(current: &Value, patch: Value) -> Result<Value, PatchError> {
    let Value::Array(operations) = patch else {
        return Err(PatchError::Malformed("it must be a list of operations".into()));
    };
    if operations.len() > limits::PATCH_OPERATIONS {
        return Err(PatchError::TooManyOperations(operations.len()));
    }
    let mut patched = current.clone();
    let mut copied_bytes = 0;
    for (index, operation) in operations.into_iter().enumerate() {
        let operation: PatchOperation = serde_json::from_value(operation)
            .map_err(|error| PatchError::Malformed(format!("operation {index}: {error}")))?;
        bound(&patched, &operation, &mut copied_bytes)?;
        // This is a copy, so an error in the middle has no effect.
        json_patch::patch_unsafe(&mut patched, std::slice::from_ref(&operation)).map_err(|error| {
            let why = describe(index, &operation, &error.kind);
            if matches!(error.kind, PatchErrorKind::TestFailed) {
                PatchError::TestFailed(why)
            } else {
                PatchError::DoesNotApply(why)
            }
        })?;
    }
    Ok(patched)
}

/// Rejects an operation that would make the object too large or too deep.
fn bound(object: &Value, operation: &PatchOperation, copied_bytes: &mut usize) -> Result<(), PatchError> {
    let inserted = match operation {
        PatchOperation::Add(add) => Some(&add.value),
        PatchOperation::Replace(replace) => Some(&replace.value),
        // Measuring the depth reads the whole value, so a move to a deeper place counts as a copy.
        PatchOperation::Move(moved) if moved.path.tokens().count() <= moved.from.tokens().count() => None,
        PatchOperation::Move(MoveOperation { from, .. }) | PatchOperation::Copy(CopyOperation { from, .. }) => {
            let source = object.pointer(from.as_str());
            *copied_bytes += source.map_or(0, json::value_size);
            if *copied_bytes > limits::PATCH_COPIED_BYTES {
                return Err(PatchError::CopiesTooMuch);
            }
            source
        }
        PatchOperation::Remove(_) | PatchOperation::Test(_) => None,
    };
    let depth = operation.path().tokens().count() + inserted.map_or(0, json::value_depth);
    if depth > limits::JSON_DEPTH {
        Err(PatchError::ResultTooDeep)
    } else {
        Ok(())
    }
}

fn describe(index: usize, operation: &PatchOperation, why: &PatchErrorKind) -> String {
    let verb = match operation {
        PatchOperation::Add(_) => "add",
        PatchOperation::Remove(_) => "remove",
        PatchOperation::Replace(_) => "replace",
        PatchOperation::Move(_) => "move",
        PatchOperation::Copy(_) => "copy",
        PatchOperation::Test(_) => "test",
    };
    format!("operation {index}, {verb} {:?}: {why}", operation.path().as_str())
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, json};

    use super::*;

    #[test]
    fn operations_apply_in_order() {
        let current = json!({"spec": {"replicas": 1, "ports": [{"port": 80}]}});
        let patch = json!([
            {"op": "test", "path": "/spec/replicas", "value": 1},
            {"op": "replace", "path": "/spec/replicas", "value": 3},
            {"op": "add", "path": "/spec/ports/-", "value": {"port": 81}},
            {"op": "copy", "from": "/spec/ports/0", "path": "/spec/ports/0"},
            {"op": "remove", "path": "/spec/ports/1"},
            {"op": "move", "from": "/spec/ports", "path": "/ports"},
        ]);
        let expected = json!({"spec": {"replicas": 3}, "ports": [{"port": 80}, {"port": 81}]});
        assert_eq!(apply(&current, patch).expect("applies"), expected);
    }

    #[test]
    fn failures_name_the_operation() {
        let fail = |patch| apply(&json!({"a": 1}), patch).expect_err("fails").to_string();
        assert_eq!(
            fail(json!([{"op": "test", "path": "/a", "value": 2}])),
            "the patch does not apply: operation 0, test \"/a\": value did not match"
        );
        assert!(fail(json!([{"op": "remove", "path": "/b"}])).contains("operation 0, remove \"/b\""));
        assert!(fail(json!([{"op": "fly", "path": "/b"}])).starts_with("the patch is malformed: operation 0"));
        assert!(fail(json!({})).contains("list of operations"));
    }

    #[test]
    fn count_of_operations_is_bounded() {
        let test = json!({"op": "test", "path": "/a", "value": 1});
        let many = |count| Value::Array(vec![test.clone(); count]);
        assert!(apply(&json!({"a": 1}), many(limits::PATCH_OPERATIONS)).is_ok());
        let error = apply(&json!({"a": 1}), many(limits::PATCH_OPERATIONS + 1)).expect_err("too many");
        assert!(matches!(error, PatchError::TooManyOperations(10_001)));
    }

    #[test]
    fn the_bound_of_copies_is_met_exactly() {
        // The size of a text includes its quotes.
        let third = limits::PATCH_COPIED_BYTES / 3;
        let current = json!({"text": "x".repeat(third - 2)});
        let copies =
            |count: usize| (0..count).map(|index| json!({"op": "copy", "from": "/text", "path": format!("/{index}")}));
        let most: Value = copies(3).collect();
        assert_eq!(
            apply(&current, most).expect("at the bound").as_object().map(Map::len),
            Some(4)
        );
        let more: Value = copies(3)
            .chain([json!({"op": "copy", "from": "/absent", "path": "/y"})])
            .collect();
        assert!(matches!(
            apply(&current, more).expect_err("not there"),
            PatchError::DoesNotApply(_)
        ));
        let current = json!({"text": "x".repeat(third - 1)});
        let error = apply(&current, copies(3).collect()).expect_err("over it");
        assert!(matches!(error, PatchError::CopiesTooMuch), "{error}");
    }

    #[test]
    fn copies_cannot_amplify() {
        let double = json!({"op": "copy", "from": "/a", "path": "/a/-"});
        let current = json!({"a": ["x".repeat(1000)]});
        let error = apply(&current, Value::Array(vec![double; 50])).expect_err("grows without end");
        assert!(
            matches!(error, PatchError::CopiesTooMuch | PatchError::ResultTooDeep),
            "{error}"
        );
        let flat = json!({"op": "copy", "from": "/a/0", "path": "/a/-"});
        let error = apply(&current, Value::Array(vec![flat; 4000])).expect_err("grows without end");
        assert!(matches!(error, PatchError::CopiesTooMuch), "{error}");
    }

    #[test]
    fn only_moves_to_a_deeper_place_count_as_copies() {
        let current = json!({"a": "x".repeat(limits::PATCH_COPIED_BYTES / 2), "b": {}});
        let there_and_back = |place: &str| {
            let there = json!({"op": "move", "from": "/a", "path": place});
            let back = json!({"op": "move", "from": place, "path": "/a"});
            apply(&current, json!([there, back, there, back]))
        };
        assert!(there_and_back("/c").is_ok());
        assert!(matches!(there_and_back("/b/c"), Err(PatchError::CopiesTooMuch)));
    }
}
