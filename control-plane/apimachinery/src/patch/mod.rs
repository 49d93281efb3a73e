//! Applies patches in three formats: JSON patch, merge patch and strategic merge patch.
//!
//! Patches are parsed within limits (invariant I9). A patch returns a new object or an error, and never changes its
//! input. The caller decodes and validates the result.

mod operations;
mod schema_lookup;
mod strategic;

use serde_json::{Map, Value};
use trireme_proto::schema::MessageSchema;

use crate::{json, limits};

/// Formats of patches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatchType {
    /// RFC 6902: a list of operations.
    Json,
    /// RFC 7386: values replace, and `null` deletes.
    Merge,
    /// Kubernetes' format: like a merge patch, but lists of objects are merged by key.
    StrategicMerge,
}

/// Reason why a patch was not applied. The first three are bad requests. The others depend on the object.
#[derive(Debug, thiserror::Error)]
pub enum PatchError {
    /// The patch exceeds the maximum size of an object.
    #[error("the patch has {0} bytes, more than {limit}", limit = limits::PATCH_SIZE_BYTES)]
    TooLarge(usize),
    /// The patch is not JSON, or is nested too deeply.
    #[error("the patch cannot be read: {0}")]
    Unreadable(#[source] json::ParseError),
    /// The patch is JSON, but not a valid patch.
    #[error("the patch is malformed: {0}")]
    Malformed(String),
    /// A JSON patch has too many operations.
    #[error("the patch has {0} operations, more than {limit}", limit = limits::PATCH_OPERATIONS)]
    TooManyOperations(usize),
    /// The `copy` operations add too much data.
    #[error("the copies of the patch add more than {} bytes", limits::PATCH_COPIED_BYTES)]
    CopiesTooMuch,
    /// The result would be nested too deeply.
    #[error("the patched object would nest deeper than {} levels", limits::JSON_DEPTH)]
    ResultTooDeep,
    /// An operation failed, for example because its path is missing.
    #[error("the patch does not apply: {0}")]
    DoesNotApply(String),
    /// A `test` operation found another value.
    #[error("the patch does not apply: {0}")]
    TestFailed(String),
}

impl PatchError {
    /// True if the request is invalid for any object.
    pub fn is_bad_request(&self) -> bool {
        matches!(
            self,
            Self::TooLarge(_)
                | Self::Unreadable(_)
                | Self::Malformed(_)
                | Self::TooManyOperations(_)
                | Self::CopiesTooMuch
        )
    }
}

/// A parsed patch.
#[derive(Debug, Clone)]
pub struct Patch {
    patch_type: PatchType,
    document: Value,
    twice: Vec<String>,
}

impl Patch {
    /// Parses a patch.
    pub fn read(patch_type: PatchType, text: &[u8]) -> Result<Self, PatchError> {
        if text.len() > limits::PATCH_SIZE_BYTES {
            return Err(PatchError::TooLarge(text.len()));
        }
        let (mut document, twice) = json::parse_last_wins(text).map_err(PatchError::Unreadable)?;
        if patch_type != PatchType::Json {
            must_be_object(&document)?;
        }
        if patch_type == PatchType::Merge {
            drop_nulls_in_lists(&mut document, false);
        }
        Ok(Self {
            patch_type,
            document,
            twice,
        })
    }

    /// Returns the paths of duplicate fields. The last value counts.
    pub fn twice(&self) -> &[String] {
        &self.twice
    }

    /// Returns a document that names all fields which the patch reads or changes, or `None` if they are unknown.
    pub fn names(&self) -> Option<&Map<String, Value>> {
        match self.patch_type {
            // Operations can refer to any path.
            PatchType::Json => None,
            PatchType::Merge | PatchType::StrategicMerge => self.document.as_object(),
        }
    }

    /// Applies the patch and returns the new object. `schema` defines how lists are merged. Without it, a strategic
    /// merge patch replaces lists.
    pub fn apply(&self, schema: Option<&'static MessageSchema>, current: &Value) -> Result<Value, PatchError> {
        let patched = match self.patch_type {
            PatchType::Json => operations::apply(current, self.document.clone())?,
            PatchType::Merge => {
                let mut patched = current.clone();
                json_patch::merge(&mut patched, &self.document);
                patched
            }
            PatchType::StrategicMerge => strategic::apply(schema, current, must_be_object(&self.document)?)?,
        };
        if json::value_depth(&patched) > limits::JSON_DEPTH {
            return Err(PatchError::ResultTooDeep);
        }
        Ok(patched)
    }
}

/// Parses and applies a patch. See [`Patch`].
pub fn apply(
    schema: Option<&'static MessageSchema>,
    patch_type: PatchType,
    current: &Value,
    patch: &[u8],
) -> Result<Value, PatchError> {
    Patch::read(patch_type, patch)?.apply(schema, current)
}

/// Removes the null members of objects in lists. Kubernetes does so in a merge patch, although the RFC keeps them.
fn drop_nulls_in_lists(value: &mut Value, is_in_list: bool) {
    match value {
        Value::Array(items) => {
            for item in items {
                drop_nulls_in_lists(item, true);
            }
        }
        Value::Object(fields) => fields.retain(|_, member| {
            drop_nulls_in_lists(member, is_in_list);
            !(is_in_list && member.is_null())
        }),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn must_be_object(patch: &Value) -> Result<&Map<String, Value>, PatchError> {
    patch
        .as_object()
        .ok_or_else(|| PatchError::Malformed("it must be a JSON object".into()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check_merge(current: &Value, patch: &Value, expected: &Value) {
        let patched = apply(None, PatchType::Merge, current, patch.to_string().as_bytes()).expect("applies");
        assert_eq!(&patched, expected, "{patch}");
    }

    #[test]
    fn merge_patches_follow_rfc_7386() {
        check_merge(
            &json!({"a": {"b": 1, "c": 2}}),
            &json!({"a": {"b": null}}),
            &json!({"a": {"c": 2}}),
        );
        check_merge(&json!({"a": [1, 2]}), &json!({"a": [3]}), &json!({"a": [3]}));
        check_merge(
            &json!({"a": 1}),
            &json!({"b": {"c": null, "d": 1}}),
            &json!({"a": 1, "b": {"d": 1}}),
        );
        check_merge(&json!({"a": {"x": 1}}), &json!({"a": "text"}), &json!({"a": "text"}));
    }

    #[test]
    fn merge_patches_drop_null_members_in_lists() {
        check_merge(
            &json!({"a": [1]}),
            &json!({"a": [null, {"b": null, "c": {"d": null}}]}),
            &json!({"a": [null, {"c": {}}]}),
        );
    }

    #[test]
    fn bad_patches_are_named() {
        let fail = |patch_type, patch: &[u8]| apply(None, patch_type, &json!({}), patch).expect_err("fails");
        assert!(matches!(fail(PatchType::Merge, b"[]"), PatchError::Malformed(_)));
        assert!(matches!(
            fail(PatchType::StrategicMerge, b"1"),
            PatchError::Malformed(_)
        ));
        assert!(matches!(fail(PatchType::Merge, b"{"), PatchError::Unreadable(_)));
        let most = [b"{}".to_vec(), vec![b' '; limits::PATCH_SIZE_BYTES - 2]].concat();
        apply(None, PatchType::Merge, &json!({}), &most).expect("at the limit");
        let large = vec![b' '; limits::PATCH_SIZE_BYTES + 1];
        assert!(matches!(fail(PatchType::Merge, &large), PatchError::TooLarge(_)));
        let deep = format!("{}1{}", r#"{"a":"#.repeat(65), "}".repeat(65));
        assert!(matches!(
            fail(PatchType::Merge, deep.as_bytes()),
            PatchError::Unreadable(json::ParseError::TooDeep)
        ));
    }
}
