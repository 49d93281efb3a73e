//! Applies JSON patches (RFC 6902) one operation at a time, with limits for each.
//!
//! Repeated `copy` operations can double an object each time. So the total size of all copies and the depth of an
//! inserted value are checked before each operation (invariant I9). An insertion or removal shifts the rest of its list,
//! so the shifted items are counted too.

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
    let (mut copied_bytes, mut shifted_items) = (0, 0);
    for (index, operation) in operations.into_iter().enumerate() {
        let operation: PatchOperation = serde_json::from_value(operation)
            .map_err(|error| PatchError::Malformed(format!("operation {index}: {error}")))?;
        bound(&patched, &operation, &mut copied_bytes)?;
        if let PatchOperation::Move(moved) = &operation {
            shifted_items += items_from(&patched, moved.from.as_str());
        }
        // This is a copy, so an error in the middle has no effect.
        json_patch::patch_unsafe(&mut patched, std::slice::from_ref(&operation)).map_err(|error| {
            let why = describe(index, &operation, &error.kind);
            if matches!(error.kind, PatchErrorKind::TestFailed) {
                PatchError::TestFailed(why)
            } else {
                PatchError::DoesNotApply(why)
            }
        })?;
        // Counted afterwards, because the removal of a `move` can change the list that its path refers to.
        if !matches!(operation, PatchOperation::Replace(_) | PatchOperation::Test(_)) {
            shifted_items += items_from(&patched, operation.path().as_str());
        }
        if shifted_items > limits::PATCH_SHIFTED_ITEMS {
            return Err(PatchError::Malformed(format!(
                "its operations shift more than {} list items; replace the whole list",
                limits::PATCH_SHIFTED_ITEMS
            )));
        }
    }
    Ok(patched)
}

/// Returns the number of items from a path to the end of its list; 0 if the path names no list item.
fn items_from(object: &Value, path: &str) -> usize {
    let (parent, index) = path.rsplit_once('/').unwrap_or_default();
    match (object.pointer(parent), index.parse::<usize>()) {
        (Some(Value::Array(items)), Ok(index)) => items.len().saturating_sub(index),
        _ => 0,
    }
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

    #[test]
    fn shifted_items_are_bounded() {
        let current = json!({"a": vec![0; limits::PATCH_SHIFTED_ITEMS / 1_000]});
        let moves = |from: &str, count: usize| {
            let operation = json!({"op": "move", "from": from, "path": "/a/-"});
            apply(&current, Value::Array(vec![operation; count]))
        };
        assert!(moves("/a/0", 1_000).is_ok());
        assert!(matches!(moves("/a/0", 1_001), Err(PatchError::Malformed(_))));
        assert!(moves("/a/19999", 1_001).is_ok());
        let insertion = json!({"op": "add", "path": "/a/0", "value": 0});
        let inserted = apply(&current, Value::Array(vec![insertion; 1_000]));
        assert!(matches!(inserted, Err(PatchError::Malformed(_))));
    }
}
