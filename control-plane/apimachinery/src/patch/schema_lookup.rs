//! Looks up how a strategic merge patch merges a field.

use trireme_proto::schema::{MessageSchema, Shape};

/// Merge rule of a field.
pub(super) struct FieldRule {
    /// Schema of the field's values, if they are messages.
    pub(super) message: Option<&'static MessageSchema>,
    /// Merge rule of the list, if the field is one.
    pub(super) list: ListRule,
    /// True if the patch replaces the whole value.
    pub(super) replace: bool,
}

/// Merge rule of a list.
pub(super) enum ListRule {
    /// The patch's list replaces the old one.
    Replace,
    /// Merge as a set of scalars.
    Set,
    /// Merge items with the same key.
    ByKey {
        /// Name of the key field.
        merge_key: &'static str,
        /// All fields that identify an item. Two ports, for example, can have the same number with different protocols.
        all_keys: &'static [&'static str],
    },
}

/// Returns the rule of a field. Without a schema, objects are merged and lists are replaced.
pub(super) fn field_rule(schema: Option<&'static MessageSchema>, name: &str) -> FieldRule {
    let Some(field) = schema.and_then(|schema| schema.field(name)) else {
        return FieldRule {
            message: None,
            list: ListRule::Replace,
            replace: false,
        };
    };
    let list = match (field.shape, field.merge_key) {
        (Shape::List, Some(merge_key)) => ListRule::ByKey {
            merge_key,
            all_keys: field.list_map_keys,
        },
        (Shape::List, None) if field.merge => ListRule::Set,
        (Shape::List | Shape::Single | Shape::Map, _) => ListRule::Replace,
    };
    // The values of a map are merged as a whole: their names are keys and not fields.
    let message = if field.shape == Shape::Map {
        None
    } else {
        field.message()
    };
    FieldRule {
        message,
        list,
        replace: field.replace,
    }
}
