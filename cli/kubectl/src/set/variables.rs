//! Changes of the environment variables of a container.

use std::io::BufRead;

use serde_json::{Value, json};
use trireme_cli_runtime::exit::{Exit, Failure};

/// Variables to set and to remove.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Variables {
    /// As containers have them. Of several with the same name, the first counts.
    pub(super) set: Vec<Value>,
    removed: Vec<String>,
}

/// Returns true if an argument changes a variable, and names no object.
pub(super) fn is_change(argument: &str) -> bool {
    argument.contains('=') || argument.ends_with('-')
}

impl Variables {
    /// Parses NAME=VALUE to set and NAME- to remove a variable. `-` stands for the lines of `input`.
    pub(super) fn parse<'t>(texts: impl IntoIterator<Item = &'t String>, input: impl BufRead) -> Result<Self, Failure> {
        let mut variables = Self::default();
        let mut named = Vec::new();
        let mut input = Some(input);
        for text in texts {
            if text == "-" {
                for line in input.take().into_iter().flat_map(BufRead::lines) {
                    let line = line.map_err(|error| Failure::new(Exit::Local, error.to_string()))?;
                    let line = line.split('#').next().unwrap_or_default();
                    variables
                        .set
                        .extend(line.split_once('=').map(|(name, value)| plain(name, value)));
                }
            } else if let Some((name, value)) = text.split_once('=') {
                variables.set.push(plain(name, value));
                named.push(name);
            } else if let Some(name) = text.strip_suffix('-') {
                variables.removed.push(name.to_owned());
            } else {
                return Err(Failure::usage(format!("unknown environment variable: {text}")));
            }
        }
        if variables.removed.iter().any(|name| named.contains(&name.as_str())) {
            let message = "can not both modify and remove the same environment variable in the same command";
            return Err(Failure::usage(message));
        }
        Ok(variables)
    }

    /// Starts all names with a prefix.
    pub(super) fn add_prefix(&mut self, prefix: &str) {
        for variable in &mut self.set {
            variable["name"] = Value::from(format!("{prefix}{}", name(variable)));
        }
    }

    /// Changes the variables of a container. Present ones keep their places.
    pub(super) fn apply(&self, container: &mut Value) {
        let mut wanted: Vec<&Value> = Vec::new();
        for variable in &self.set {
            if !wanted.iter().any(|known| name(known) == name(variable)) {
                wanted.push(variable);
            }
        }
        wanted.retain(|variable| !self.removed.iter().any(|removed| removed == name(variable)));
        let mut env = env(container).to_vec();
        env.retain(|variable| !self.removed.iter().any(|removed| removed == name(variable)));
        for variable in wanted {
            match env.iter_mut().find(|present| name(present) == name(variable)) {
                Some(present) => *present = variable.clone(),
                None => env.push(variable.clone()),
            }
        }
        let Some(container) = container.as_object_mut() else {
            return;
        };
        if env.is_empty() {
            container.remove("env");
        } else {
            container.insert("env".to_owned(), Value::Array(env));
        }
    }

    /// Fails if a container has one of the variables with another value.
    pub(super) fn refuse_existing(&self, container: &Value) -> Result<(), Failure> {
        for variable in &self.set {
            let present = env(container).iter().find(|present| name(present) == name(variable));
            if let Some(present) = present.filter(|present| present["value"] != variable["value"]) {
                let value = present["value"].as_str().unwrap_or_default();
                let message = format!(
                    "'{}' already has a value ({value}), and --overwrite is false",
                    name(variable)
                );
                return Err(Failure::new(Exit::Conflict, message));
            }
        }
        Ok(())
    }
}

/// Returns a container's variables.
pub(super) fn env(container: &Value) -> &[Value] {
    container
        .get("env")
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

fn plain(name: &str, value: &str) -> Value {
    json!({"name": name, "value": value})
}

pub(super) fn name(variable: &Value) -> &str {
    variable["name"].as_str().unwrap_or_default()
}

/// Formats a variable: NAME=VALUE, or a comment that says where its value comes from.
pub(super) fn describe(variable: &Value) -> String {
    let text = |pointer: &str| variable.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    let source = match variable.get("valueFrom").and_then(Value::as_object) {
        None => return format!("{}={}", name(variable), text("/value")),
        Some(source) => source.keys().next().map(String::as_str).unwrap_or_default(),
    };
    let of = |part: &str| text(&format!("/valueFrom/{source}/{part}"));
    let source = match source {
        "configMapKeyRef" => format!("configmap {}, key {}", of("name"), of("key")),
        "secretKeyRef" => format!("secret {}, key {}", of("name"), of("key")),
        "fieldRef" => format!("field path {}", of("fieldPath")),
        "resourceFieldRef" if of("containerName").is_empty() => format!("resource field {}", of("resource")),
        "resourceFieldRef" => format!("resource field {}/{}", of("containerName"), of("resource")),
        other => other.to_owned(),
    };
    format!("# {} from {source}", name(variable))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn parsed(texts: &[&str], input: &str) -> Result<Variables, String> {
        let texts: Vec<String> = texts.iter().map(|&text| text.to_owned()).collect();
        Variables::parse(&texts, input.as_bytes()).map_err(|failure| failure.message)
    }

    #[test]
    fn variables_are_set_and_removed() {
        let mut container = json!({"env": [{"name": "A", "value": "1"}, {"name": "B", "value": "1"}]});
        let variables = parsed(&["A-", "C=x=y", "B=2", "B=3", "-"], "D=4 # the last\n# E=5\nF\n").unwrap();
        variables.apply(&mut container);
        let texts: Vec<String> = env(&container).iter().map(describe).collect();
        assert_eq!(texts, ["B=2", "C=x=y", "D=4 "]);
        parsed(&["B-", "C-", "D-"], "").unwrap().apply(&mut container);
        assert_eq!(container, json!({}));
    }

    #[test]
    fn mistakes_are_refused() {
        let error = parsed(&["A=1", "A-"], "").unwrap_err();
        assert!(error.contains("both modify and remove"), "{error}");
        assert_eq!(parsed(&["A"], "").unwrap_err(), "unknown environment variable: A");
        let container = json!({"env": [{"name": "A", "value": "1"}]});
        assert!(parsed(&["A=1", "B=2"], "").unwrap().refuse_existing(&container).is_ok());
        let refused = parsed(&["A=2"], "").unwrap().refuse_existing(&container);
        let message = "'A' already has a value (1), and --overwrite is false";
        assert_eq!(refused.unwrap_err().message, message);
    }

    #[test]
    fn sources_are_named() {
        for (source, expected) in [
            (
                json!({"fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.name"}}),
                "field path metadata.name",
            ),
            (
                json!({"resourceFieldRef": {"resource": "limits.cpu"}}),
                "resource field limits.cpu",
            ),
            (json!({"secretKeyRef": {"name": "s", "key": "k"}}), "secret s, key k"),
        ] {
            let variable = json!({"name": "A", "valueFrom": source});
            assert_eq!(describe(&variable), format!("# A from {expected}"));
        }
    }
}
