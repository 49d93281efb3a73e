//! Converts a change to other API versions, for managers whose fields are named in another version.

use std::collections::BTreeMap;

use serde_json::Value;
use trireme_apimachinery::fields::{FieldTypes, types::Type};
use trireme_kinds::{custom::custom_kind, object::KindOps};

use super::{compare::Comparison, managers::Managers, update::Change};

impl Change<'_> {
    /// Returns the changes in each version that an entry uses. `own` has those in the request's version. Versions that
    /// the kind does not have are left out.
    pub(super) fn in_versions(
        &self,
        own: Comparison,
        managers: &Managers,
        old: &Value,
        new: &Value,
    ) -> BTreeMap<String, Comparison> {
        let mut by_version = BTreeMap::from([(self.api_version.to_owned(), own)]);
        for managed in managers.entries.values() {
            if by_version.contains_key(&managed.api_version) {
                continue;
            }
            if let Some((of, other)) = self.versions_with(&managed.api_version) {
                // A change that a version cannot express counts as none. An extra owner does less harm than a missing
                // one.
                let comparison = self.compare_in(of, other, old, new).unwrap_or_default();
                by_version.insert(managed.api_version.clone(), comparison);
            }
        }
        by_version
    }

    /// Returns the kind in the request's version and in another.
    fn versions_with(&self, api_version: &str) -> Option<(&'static dyn KindOps, &'static dyn KindOps)> {
        let kind = match self.types {
            FieldTypes::Whole => return None,
            FieldTypes::Message(message) => message.kind?.kind,
            FieldTypes::Custom(_, info) => {
                let of = custom_kind(info)?;
                let other = api_version.strip_prefix(info.group)?.strip_prefix('/')?;
                return Some((of, of.in_version(other)?));
            }
        };
        let of = trireme_kinds::by_api_version(self.api_version, kind)?;
        let other = trireme_kinds::by_api_version(api_version, kind)?;
        trireme_kinds::is_same(of.stored().info(), other.stored().info()).then_some((of, other))
    }

    fn compare_in(&self, of: &dyn KindOps, other: &dyn KindOps, old: &Value, new: &Value) -> Option<Comparison> {
        let (old, new) = (converted(of, other, old)?, converted(of, other, new)?);
        let comparison = Comparison::of(Type::root(other.field_types()), &old, &new);
        Some(comparison.filtered(|set| self.part.reach(set)))
    }
}

/// Converts an object's JSON to another version.
fn converted(of: &dyn KindOps, other: &dyn KindOps, json: &Value) -> Option<Value> {
    let object = of.from_json_value(json.clone()).ok()?;
    serde_json::from_slice(&other.json_of(&*object).ok()?).ok()
}
