//! Configuration files of a server, in Kubernetes' formats. Mistakes in them are errors, since some protect the cluster.

use serde::de::DeserializeOwned;
use trireme_proto::yaml;

use crate::limits::CONFIGURATION_FILE_BOUNDS;

/// Reads a file, which is YAML or JSON. A key that occurs twice is refused: one of its values would have no effect.
///
/// # Errors
/// The reason, with the line if it is known.
pub fn read<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    let documents = yaml::read(text, &CONFIGURATION_FILE_BOUNDS).map_err(|error| error.to_string())?;
    let document = documents.into_iter().next().unwrap_or_default();
    match document.duplicates.first() {
        Some(duplicate) => Err(duplicate.to_string()),
        None => serde_json::from_value(document.value).map_err(|error| error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::read;

    #[test]
    fn keys_occur_once() {
        let good: BTreeMap<String, u8> = read("a: 1\nb: 2\n").expect("a map");
        assert_eq!(good["b"], 2);
        let error = read::<BTreeMap<String, u8>>("a: 1\na: 2\n").expect_err("refused");
        assert_eq!(error, "line 2: key \"a\" already set in map");
    }
}
