//! Applies JSON patches (RFC 6902) one operation at a time, with limits for each.
//!
//! Kubernetes accepts more than the RFC, and clients and webhooks rely on that:
//!
//! - A missing `value` is null. So is a missing member of an object, except for `remove` and `move`.
//! - A negative index counts from the end of its list.
//! - A path starts at its first slash, and a `~` that starts no escape is a plain character.
//!
//! Repeated `copy` operations can double an object each time. So the total size of all copies and the depth of an
//! inserted value are checked before each operation (invariant I9). An insertion or removal shifts the rest of its list,
//! so the shifted items are counted too.

use serde_json::Value;

use super::PatchError;
use crate::{json, limits};

/// Applies the operations to a copy of the object.
pub(super) fn apply(current: &Value, patch: Value) -> Result<Value, PatchError> {
    let operations = match patch {
        Value::Array(operations) => operations,
        // Go encodes a list without operations as null.
        Value::Null => Vec::new(),
        _ => return Err(PatchError::Malformed("it must be a list of operations".into())),
    };
    if operations.len() > limits::PATCH_OPERATIONS {
        return Err(PatchError::TooManyOperations(operations.len()));
    }
    let mut patching = Patching {
        object: current.clone(),
        copied_bytes: 0,
        shifted_items: 0,
    };
    for (index, mut operation) in operations.into_iter().enumerate() {
        let value = operation.get_mut("value").map(Value::take).unwrap_or_default();
        patching
            .run(&operation, value)
            .map_err(|error| located(error, index, &operation))?;
        if patching.shifted_items > limits::PATCH_SHIFTED_ITEMS {
            return Err(PatchError::Malformed(format!(
                "its operations shift more than {} list items; replace the whole list",
                limits::PATCH_SHIFTED_ITEMS
            )));
        }
    }
    Ok(patching.object)
}

/// An object under a patch, with the cost of the operations so far.
struct Patching {
    object: Value,
    copied_bytes: usize,
    shifted_items: usize,
}

impl Patching {
    fn run(&mut self, operation: &Value, value: Value) -> Result<(), PatchError> {
        let path = steps(operation, "path")?;
        match operation["op"].as_str() {
            Some("add") => {
                check_depth(&path, &value)?;
                self.add(&path, value)
            }
            Some("remove") => self.remove(&path).map(drop),
            Some("replace") => {
                check_depth(&path, &value)?;
                if let Ok(present) = find(&mut self.object, &path) {
                    *present = value;
                    return Ok(());
                }
                read(&mut self.object, &path)?;
                self.add(&path, value)
            }
            Some("move") => {
                let from = steps(operation, "from")?;
                let moved = self.remove(&from)?;
                // Measuring the depth reads the whole value, so a move to a deeper place counts as a copy.
                if path.len() > from.len() {
                    count_copy(&mut self.copied_bytes, &moved)?;
                    check_depth(&path, &moved)?;
                }
                self.add(&path, moved)
            }
            Some("copy") => {
                let source = read(&mut self.object, &steps(operation, "from")?)?;
                count_copy(&mut self.copied_bytes, source)?;
                check_depth(&path, source)?;
                let copy = source.clone();
                self.add(&path, copy)
            }
            Some("test") => {
                if *read(&mut self.object, &path)? == value {
                    Ok(())
                } else {
                    Err(PatchError::TestFailed("value did not match".into()))
                }
            }
            _ => Err(PatchError::Malformed(
                "`op` must be add, remove, replace, move, copy or test".into(),
            )),
        }
    }

    fn add(&mut self, path: &[String], value: Value) -> Result<(), PatchError> {
        let Some((last, parents)) = path.split_last() else {
            self.object = value;
            return Ok(());
        };
        match find(&mut self.object, parents)? {
            Value::Object(fields) => {
                fields.insert(last.clone(), value);
            }
            Value::Array(items) if last == "-" => items.push(value),
            Value::Array(items) => {
                let index = index_among(last, items.len() + 1)?;
                self.shifted_items += items.len() - index;
                items.insert(index, value);
            }
            _ => return Err(missing(last)),
        }
        Ok(())
    }

    fn remove(&mut self, path: &[String]) -> Result<Value, PatchError> {
        let (last, parents) = path.split_last().ok_or_else(|| missing(""))?;
        match find(&mut self.object, parents)? {
            Value::Object(fields) => fields.remove(last).ok_or_else(|| missing(last)),
            Value::Array(items) => {
                let index = index_among(last, items.len())?;
                self.shifted_items += items.len() - index;
                Ok(items.remove(index))
            }
            _ => Err(missing(last)),
        }
    }
}

/// Returns the names and indexes of the path in a field of an operation.
fn steps(operation: &Value, field: &str) -> Result<Vec<String>, PatchError> {
    let Some(path) = operation[field]
        .as_str()
        .filter(|path| path.is_empty() || path.contains('/'))
    else {
        return Err(PatchError::Malformed(format!(
            "`{field}` must be a path, such as /spec/replicas"
        )));
    };
    if path.matches('/').count() > limits::JSON_DEPTH {
        return Err(PatchError::ResultTooDeep);
    }
    let escaped = path.split('/').skip(1);
    Ok(escaped.map(|step| step.replace("~1", "/").replace("~0", "~")).collect())
}

/// Returns the value at a path, which must exist.
fn find<'v>(object: &'v mut Value, path: &[String]) -> Result<&'v mut Value, PatchError> {
    path.iter().try_fold(object, |value, step| match value {
        Value::Object(fields) => fields.get_mut(step).ok_or_else(|| missing(step)),
        Value::Array(items) => {
            let index = index_among(step, items.len())?;
            Ok(&mut items[index])
        }
        _ => Err(missing(step)),
    })
}

/// Returns the value at a path. A missing member of an existing object is null.
fn read<'v>(object: &'v mut Value, path: &[String]) -> Result<&'v Value, PatchError> {
    let Some((last, parents)) = path.split_last() else {
        return Ok(&*object);
    };
    let parent: &Value = find(object, parents)?;
    match parent {
        Value::Object(_) => Ok(&parent[last.as_str()]),
        Value::Array(items) => Ok(&items[index_among(last, items.len())?]),
        _ => Err(missing(last)),
    }
}

/// Returns the index that a step names among so many places.
fn index_among(step: &str, places: usize) -> Result<usize, PatchError> {
    let index = match step.parse::<isize>() {
        Ok(index) if index < 0 => places.checked_add_signed(index),
        Ok(index) => Some(index.unsigned_abs()),
        Err(_) => None,
    };
    index.filter(|index| *index < places).ok_or_else(|| missing(step))
}

fn count_copy(copied_bytes: &mut usize, value: &Value) -> Result<(), PatchError> {
    *copied_bytes += json::value_size(value) + json::value_overhead_bytes(value);
    if *copied_bytes > limits::PATCH_COPIED_BYTES {
        return Err(PatchError::CopiesTooMuch);
    }
    Ok(())
}

fn check_depth(path: &[String], value: &Value) -> Result<(), PatchError> {
    if path.len() + json::value_depth(value) > limits::JSON_DEPTH {
        return Err(PatchError::ResultTooDeep);
    }
    Ok(())
}

fn missing(step: &str) -> PatchError {
    PatchError::DoesNotApply(format!("{step:?} does not exist"))
}

/// Adds the operation to its error.
fn located(error: PatchError, index: usize, operation: &Value) -> PatchError {
    let verb = operation["op"].as_str().unwrap_or_default();
    let place = format!("operation {index}, {verb} {}", operation["path"]);
    match error {
        PatchError::Malformed(why) => PatchError::Malformed(format!("{place}: {why}")),
        PatchError::DoesNotApply(why) => PatchError::DoesNotApply(format!("{place}: {why}")),
        PatchError::TestFailed(why) => PatchError::TestFailed(format!("{place}: {why}")),
        PatchError::TooLarge(_)
        | PatchError::Unreadable(_)
        | PatchError::TooManyOperations(_)
        | PatchError::CopiesTooMuch
        | PatchError::ResultTooDeep => error,
    }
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
    fn missing_members_and_values_are_null() {
        let current = json!({"labels": {}, "list": [], "none": null});
        let one = |operation: Value| apply(&current, Value::Array(vec![operation]));
        let labels = |operation: Value| one(operation).expect("applies")["labels"].clone();
        assert_eq!(
            labels(json!({"op": "replace", "path": "/labels/a", "value": "b"})),
            json!({"a": "b"})
        );
        assert_eq!(labels(json!({"op": "add", "path": "/labels/a"})), json!({"a": null}));
        assert_eq!(
            labels(json!({"op": "copy", "from": "/b", "path": "/labels/a"})),
            json!({"a": null})
        );
        assert_eq!(
            labels(json!({"op": "test", "path": "/labels/a", "value": null})),
            json!({})
        );
        let differs = one(json!({"op": "test", "path": "/labels/a", "value": "b"}));
        assert!(matches!(differs, Err(PatchError::TestFailed(_))));
        for (op, path) in [
            ("replace", "/absent/a"),
            ("replace", "/list/0"),
            ("replace", "/list/-"),
            ("test", "/absent/a"),
            ("add", "/none/a"),
            ("remove", "/labels/a"),
            ("move", "/labels/a"),
        ] {
            let failed = one(json!({"op": op, "from": "/absent", "path": path}));
            assert!(matches!(failed, Err(PatchError::DoesNotApply(_))), "{op} {path}");
        }
        assert_eq!(apply(&current, Value::Null).expect("applies"), current);
    }

    #[test]
    fn paths_are_read_as_in_kubernetes() {
        let current = json!({"a": [1, 2]});
        let one = |op: &str, path: &str| apply(&current, json!([{"op": op, "path": path, "value": 0}])).ok();
        assert_eq!(one("add", "/a/-1"), Some(json!({"a": [1, 2, 0]})));
        assert_eq!(one("add", "/a/-3"), Some(json!({"a": [0, 1, 2]})));
        assert_eq!(one("replace", "/a/-1"), Some(json!({"a": [1, 0]})));
        assert_eq!(one("remove", "/a/-2"), Some(json!({"a": [2]})));
        assert_eq!(one("remove", "/a/01"), Some(json!({"a": [1]})));
        assert_eq!(one("remove", "ignored/a"), Some(json!({})));
        assert_eq!(one("add", "/~1~01~"), Some(json!({"a": [1, 2], "/~1~": 0})));
        for (op, path) in [("add", "/a/3"), ("add", "/a/-4"), ("remove", "/a/-3"), ("remove", "a")] {
            assert_eq!(one(op, path), None, "{op} {path}");
        }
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
            .chain([json!({"op": "copy", "from": "/absent/a", "path": "/y"})])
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

    #[test]
    fn copies_count_with_their_memory() {
        let double = json!({"op": "copy", "from": "/a", "path": "/a/-"});
        let outcome = apply(&json!({"a": [{"": 0}]}), Value::Array(vec![double; 14]));
        assert!(matches!(outcome, Err(PatchError::CopiesTooMuch)));
    }
}
