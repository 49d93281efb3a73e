//! Sorts objects by a field: `--sort-by`.

use std::str::FromStr;

use anyhow::Result;
use serde_json::Value;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_proto::quantity::Amount;
use trireme_schema::jsonpath::JsonPath;
use trireme_schema::text::shown;

/// The field to sort by.
#[derive(Debug, Clone)]
pub(super) struct SortKey {
    path: JsonPath,
    text: String,
}

impl FromStr for SortKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self {
            path: JsonPath::path(text)?,
            text: text.trim_matches(['{', '}']).trim_start_matches('.').to_owned(),
        })
    }
}

impl SortKey {
    /// Returns true if nothing is to be sorted.
    pub(super) fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// Sorts things by the field of their objects. Those without it come first. Numbers and amounts, such as `1Gi`, are compared by
    /// their value. Fails, and changes nothing, if no object has the field.
    pub(super) fn sort<T>(&self, all: &mut Vec<T>, object_of: impl Fn(&T) -> Result<Value>) -> Result<()> {
        let mut texts = Vec::with_capacity(all.len());
        for one in all.iter() {
            let object = object_of(one)?;
            let found = self.path.values(&object);
            let found = found.map_err(|reason| Failure::new(Exit::Other, format!("sorting error: {reason}")))?;
            texts.push(found.first().filter(|value| !value.is_null()).map(|value| shown(value)));
        }
        if !all.is_empty() && texts.iter().all(Option::is_none) {
            let message = format!(
                "couldn't find any field with path \"{{.{}}}\" in the list of objects",
                self.text
            );
            return Err(Failure::new(Exit::Other, message)
                .help("`trireme explain` documents the fields")
                .into());
        }
        let amounts = texts
            .iter()
            .map(|text| text.as_deref().map(str::parse::<Amount>).transpose());
        match amounts.collect::<Result<Vec<_>, _>>() {
            Ok(amounts) => arrange(all, amounts),
            Err(_) => arrange(all, texts),
        }
        Ok(())
    }
}

/// Sorts things by their keys.
fn arrange<T, K: Ord>(all: &mut Vec<T>, keys: Vec<K>) {
    let mut keyed: Vec<(K, T)> = keys.into_iter().zip(std::mem::take(all)).collect();
    keyed.sort_by(|(a, _), (b, _)| a.cmp(b));
    all.extend(keyed.into_iter().map(|(_, one)| one));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    fn sorted(values: &[Value], path: &str) -> Result<Vec<Value>> {
        let mut all = values.to_vec();
        let key: SortKey = path.parse().unwrap();
        let result = key.sort(&mut all, |value| Ok(json!({"spec": {"x": value}})));
        assert!(result.is_ok() || all == values, "an error changes nothing");
        result.map(|()| all)
    }

    #[test]
    fn values_are_compared_by_what_they_mean() {
        for (values, expected) in [
            (json!([10, 9, 1]), json!([1, 9, 10])),
            (json!(["1Gi", "500Mi", "2Gi"]), json!(["500Mi", "1Gi", "2Gi"])),
            (json!(["b", "10", "a", null]), json!([null, "10", "a", "b"])),
            (
                json!(["2026-01-02T00:00:00Z", "2026-01-01T00:00:00Z"]),
                json!(["2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z"]),
            ),
        ] {
            let values = values.as_array().unwrap();
            for path in [".spec.x", "{.spec.x}", "spec.x"] {
                assert_eq!(sorted(values, path).unwrap(), *expected.as_array().unwrap(), "{path}");
            }
        }
    }

    #[test]
    fn a_field_that_no_object_has_is_a_mistake() {
        let error = sorted(&[json!(1), json!(2)], ".spec.y").unwrap_err().to_string();
        assert_eq!(
            error,
            "couldn't find any field with path \"{.spec.y}\" in the list of objects"
        );
        assert!(sorted(&[], ".spec.y").unwrap().is_empty());
        assert!("".parse::<SortKey>().unwrap().is_empty());
        assert!(".a[".parse::<SortKey>().is_err());
    }
}
