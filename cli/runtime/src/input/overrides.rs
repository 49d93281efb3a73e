//! Flags that change an object which other flags have made: `--overrides` of `run` and `expose`.

use anyhow::Result;
use clap::{Args, ValueEnum};
use serde_json::Value;
use trireme_apimachinery::patch;

use crate::apply::three_way::schema_of;
use crate::exit::{Exit, Failure};

/// Form of the overrides.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum OverrideType {
    /// JSON patch (RFC 6902).
    Json,
    /// JSON merge patch (RFC 7386): lists are replaced.
    #[default]
    Merge,
    /// Kubernetes' strategic merge patch: lists of objects merge by their key.
    Strategic,
}

/// Flags of commands that make an object.
#[derive(Debug, Default, Args)]
pub struct OverrideArgs {
    /// Part of the object as JSON, merged over the others
    #[arg(long, value_name = "JSON")]
    overrides: Option<String>,
    /// Form of --overrides
    #[arg(long, value_enum, default_value_t, value_name = "TYPE")]
    override_type: OverrideType,
}

impl OverrideArgs {
    /// Returns the object with the overrides.
    pub fn apply(&self, object: Value) -> Result<Value, Failure> {
        let Some(overrides) = &self.overrides else {
            return Ok(object);
        };
        let invalid = |reason: String| Failure::new(Exit::Invalid, format!("--overrides: {reason}"));
        serde_json::from_str::<Value>(overrides).map_err(|error| invalid(error.to_string()))?;
        let how = match self.override_type {
            OverrideType::Json => patch::PatchType::Json,
            OverrideType::Merge => patch::PatchType::Merge,
            OverrideType::Strategic => patch::PatchType::StrategicMerge,
        };
        patch::apply(schema_of(&object), how, &object, overrides.as_bytes()).map_err(|error| invalid(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn lists_are_merged_if_that_is_wanted() {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [{"name": "a", "image": "x"}]}});
        let over = json!({"spec": {"containers": [{"name": "a", "tty": true}]}}).to_string();
        let containers = |override_type| {
            let args = OverrideArgs {
                overrides: Some(over.clone()),
                override_type,
            };
            args.apply(pod.clone()).unwrap()["spec"]["containers"].clone()
        };
        assert_eq!(containers(OverrideType::Merge), json!([{"name": "a", "tty": true}]));
        assert_eq!(
            containers(OverrideType::Strategic),
            json!([{"name": "a", "image": "x", "tty": true}])
        );
        assert_eq!(OverrideArgs::default().apply(pod.clone()).unwrap(), pod);
    }
}
