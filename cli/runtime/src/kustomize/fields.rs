//! Finds the fields of an object that a path names. Lists on the way are passed through, item by item.

use serde_json::{Map, Value};

/// Treatment of missing fields.
#[derive(Debug, Clone)]
pub(super) enum Missing {
    Skip,
    /// Create the field with this value, and maps on the way to it.
    Create(Value),
}

/// Calls `set` for each value at the path.
pub(super) fn visit(value: &mut Value, path: &[&str], missing: Missing, set: &mut dyn FnMut(&mut Value)) {
    let Some((name, rest)) = path.split_first() else {
        return set(value);
    };
    match value {
        Value::Array(items) => {
            for item in items {
                visit(item, path, missing.clone(), set);
            }
        }
        Value::Object(map) => {
            // A list is not created, because its length is unknown.
            let (name, is_list) = name.strip_suffix("[]").map_or((*name, false), |name| (name, true));
            if let Missing::Create(new) = &missing
                && !is_list
                && map.get(name).is_none_or(Value::is_null)
            {
                let new = if rest.is_empty() {
                    new.clone()
                } else {
                    Value::Object(Map::new())
                };
                map.insert(name.to_owned(), new);
            }
            if let Some(inner) = map.get_mut(name) {
                visit(inner, rest, missing, set);
            }
        }
        _ => {}
    }
}

/// Returns the text at a path of map keys, or an empty one.
pub(super) fn at<'v>(value: &'v Value, path: &[&str]) -> &'v str {
    let found = path.iter().try_fold(value, |value, name| value.get(name));
    found.and_then(Value::as_str).unwrap_or_default()
}

/// Splits a path at its slashes. `\/` stands for a slash in a name.
pub(super) fn split(path: &str) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    for part in path.trim_start_matches('/').split('/') {
        match parts.last_mut() {
            Some(last) if last.ends_with('\\') => {
                last.pop();
                last.push('/');
                last.push_str(part);
            }
            _ => parts.push(part.to_owned()),
        }
    }
    parts
}
