//! Table columns and cells that several kinds share.

use trireme_apimachinery::kind_info::{CellType, ColumnDefinition};
use trireme_proto::api::meta::v1::{ObjectMeta, Time};

use crate::human::duration_between;

/// Cell for an empty value.
pub(crate) const NONE: &str = "<none>";
/// Cell for an unknown value.
pub(crate) const UNKNOWN: &str = "<unknown>";

/// Makes a column that is always shown.
pub(crate) const fn column(name: &'static str, description: &'static str) -> ColumnDefinition {
    ColumnDefinition {
        name,
        priority: 0,
        description,
        cell_type: CellType::Text,
    }
}

/// Makes a column for `-o wide`.
pub(crate) const fn wide(name: &'static str, description: &'static str) -> ColumnDefinition {
    ColumnDefinition {
        name,
        priority: 1,
        description,
        cell_type: CellType::Text,
    }
}

/// Column with the object's age.
pub(crate) const AGE: ColumnDefinition = column("Age", "Time since the object was created.");

/// Returns the cell of [`AGE`].
pub(crate) fn age(meta: &ObjectMeta, now: Time) -> String {
    since(meta.creation_timestamp.as_ref(), now)
}

/// Column with the time of creation, for kinds that have no other column in Kubernetes.
pub(crate) const CREATED_AT: ColumnDefinition = column("Created At", "When the object was created.");

/// Returns the cell of [`CREATED_AT`].
pub(crate) fn created_at(meta: &ObjectMeta) -> String {
    meta.creation_timestamp
        .map_or_else(|| UNKNOWN.to_owned(), |created| created.to_string())
}

/// Formats the time since a moment.
pub(crate) fn since(then: Option<&Time>, now: Time) -> String {
    match then {
        Some(then) if !then.is_zero() => duration_between(*then, now),
        Some(_) | None => UNKNOWN.into(),
    }
}

/// Returns the text, or [`NONE`] if it is empty.
pub(crate) fn or_none(text: &str) -> String {
    if text.is_empty() { NONE.into() } else { text.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;

    /// Protocol Buffers can encode times outside of any calendar.
    #[test]
    fn moments_beyond_all_time_have_an_age() {
        let moment = |seconds| Time { seconds, nanos: 0 };
        assert_eq!(
            since(Some(&moment(i64::MIN)), at(0)),
            format!("{}y", i64::MAX / (365 * 86_400))
        );
        assert_eq!(since(Some(&moment(i64::MAX)), at(0)), "<invalid>");
        assert_eq!(since(Some(&at(-60)), at(0)), "60s");
        assert_eq!(since(None, at(0)), UNKNOWN);
    }
}
