//! Test data of each kind: one file in `tests/kinds/`, such as `apps.v1.Deployment.json`.

use std::{fs, path::PathBuf};

use serde_json::Value;
use trireme_apimachinery::kind_info::api_version;

use crate::{KINDS, object::KindOps};

/// Returns one object of every kind, as users write them.
pub fn examples() -> Vec<Value> {
    let example = |ops: &&dyn KindOps| test_data(*ops)["example"].take();
    KINDS.iter().map(example).collect()
}

/// Returns the test data of a kind: `example`, `invalid` (a change of the example, and the field at fault) and `stored`
/// (size and digest of a stored object with every field set).
pub fn test_data(ops: &dyn KindOps) -> Value {
    let path = test_data_path(ops);
    let text = fs::read_to_string(&path);
    let text = text.unwrap_or_else(|error| panic!("{}: {error}; every kind has such a file", path.display()));
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the file with a kind's test data.
pub(crate) fn test_data_path(ops: &dyn KindOps) -> PathBuf {
    let api_version = api_version(ops.info()).replace('/', ".");
    let name = format!("{api_version}.{}.json", ops.info().kind);
    [env!("CARGO_MANIFEST_DIR"), "testdata", &name].iter().collect()
}
