//! Input: manifests from files, directories, the web and standard input, and KEY=VALUE arguments.

mod glob;
pub mod manifest;
pub mod overrides;
pub mod static_pod;
pub(crate) mod url;

use serde_json::Value;

use crate::exit::Failure;

/// Splits a KEY=VALUE argument.
pub fn pair(text: &str) -> Result<(&str, &str), Failure> {
    text.split_once('=')
        .ok_or_else(|| Failure::usage(format!("{text:?} is not KEY=VALUE")))
}

/// Splits KEY=VALUE arguments into a collection, such as a map.
pub fn pairs<'t, C: FromIterator<(&'t str, &'t str)>>(texts: &'t [String]) -> Result<C, Failure> {
    texts.iter().map(|text| pair(text)).collect()
}

/// Sets the fields of `over` in `value`. Lists are replaced.
pub fn merge(value: &mut Value, over: &Value) {
    match (value, over) {
        (Value::Object(value), Value::Object(over)) => {
            for (key, over) in over {
                merge(value.entry(key).or_insert(Value::Null), over);
            }
        }
        (value, over) => *value = over.clone(),
    }
}
