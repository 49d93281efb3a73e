//! Kubeconfig files as they are on disk, so that entries of other programs stay as they are.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::session::{ConnectArgs, kubeconfig_files};
use trireme_proto::{files, yaml};

/// The three lists of a kubeconfig, and the field of their entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum List {
    Clusters,
    Contexts,
    Users,
}

impl List {
    pub(super) fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Clusters => ("clusters", "cluster"),
            Self::Contexts => ("contexts", "context"),
            Self::Users => ("users", "user"),
        }
    }
}

/// A kubeconfig as it is in its file.
pub(super) struct File {
    pub(super) path: PathBuf,
    pub(super) value: Value,
}

impl File {
    /// Reads all files as one, as `kubectl` does: of entries with the same name, the first one counts.
    pub(super) fn merged(connect: &ConnectArgs) -> Result<Self> {
        let mut files = Self::all(connect)?.into_iter();
        let mut merged = files.next().context("there is always one file")?;
        for next in files {
            for list in [List::Clusters, List::Contexts, List::Users] {
                for entry in next.entries(list) {
                    let name = entry["name"].as_str().unwrap_or_default();
                    if merged.entry(list, name).is_err() {
                        merged.set(list, name, &[]);
                        let entries = merged.value[list.names().0].as_array_mut().into_iter().flatten();
                        entries.last().into_iter().for_each(|last| last.clone_from(entry));
                    }
                }
            }
            if merged.current().is_empty() {
                merged.value["current-context"] = Value::from(next.current());
            }
        }
        Ok(merged)
    }

    /// Reads the file to change: the one that has the entry, or else the first.
    pub(super) fn with_entry(connect: &ConnectArgs, list: List, name: &str) -> Result<Self> {
        let mut files = Self::all(connect)?;
        let position = files.iter().position(|file| file.entry(list, name).is_ok());
        Ok(files.swap_remove(position.unwrap_or(0)))
    }

    pub(super) fn all(connect: &ConnectArgs) -> Result<Vec<Self>> {
        let paths = kubeconfig_files(connect.kubeconfig.as_deref())?;
        paths.into_iter().map(Self::read).collect()
    }

    fn read(path: PathBuf) -> Result<Self> {
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        let documents = yaml::read(&text, &limits::MANIFEST_BOUNDS)
            .map_err(|error| Failure::new(Exit::Invalid, format!("{} is not YAML: {error}", path.display())))?;
        let value = documents.into_iter().next().map(|document| document.value);
        let empty = json!({"apiVersion": "v1", "kind": "Config", "current-context": ""});
        let value = value.filter(Value::is_object).unwrap_or(empty);
        Ok(Self { path, value })
    }

    pub(super) fn write(&self) -> Result<()> {
        files::replace_file(&self.path, yaml::to_string(&self.value).as_bytes(), 0o600)
            .with_context(|| format!("cannot write {}", self.path.display()))
    }

    pub(super) fn current(&self) -> &str {
        self.value
            .get("current-context")
            .and_then(Value::as_str)
            .unwrap_or_default()
    }

    pub(super) fn entries(&self, list: List) -> &[Value] {
        let entries = self.value.get(list.names().0).and_then(Value::as_array);
        entries.map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns an entry's content.
    pub(super) fn entry(&self, list: List, name: &str) -> Result<&Value, Failure> {
        let found = self.entries(list).iter().find(|entry| entry["name"] == name);
        found
            .map(|entry| &entry[list.names().1])
            .ok_or_else(|| self.missing(list, name))
    }

    fn missing(&self, list: List, name: &str) -> Failure {
        let known: Vec<&str> = self
            .entries(list)
            .iter()
            .filter_map(|entry| entry["name"].as_str())
            .collect();
        let message = format!("{} has no {} {name:?}", self.path.display(), list.names().1);
        let help = if known.is_empty() {
            "it has none".to_owned()
        } else {
            format!("it has {}", known.join(", "))
        };
        Failure::new(Exit::NotFound, message).help(help)
    }

    /// Sets fields of an entry, which is created if it is missing. Returns true if it existed.
    pub(super) fn set(&mut self, list: List, name: &str, fields: &[(&str, Option<String>)]) -> bool {
        let (plural, singular) = list.names();
        if !self.value.get(plural).is_some_and(Value::is_array) {
            self.value[plural] = json!([]);
        }
        let entries = self.value[plural].as_array_mut().expect("it was just made a list");
        let position = entries.iter().position(|entry| entry["name"] == name);
        let existed = position.is_some();
        let position = position.unwrap_or_else(|| {
            entries.push(json!({"name": name, singular: {}}));
            entries.len() - 1
        });
        let entry = &mut entries[position][singular];
        if !entry.is_object() {
            *entry = json!({});
        }
        for (field, value) in fields {
            if let Some(value) = value {
                entry[*field] = Value::from(value.as_str());
            }
        }
        existed
    }

    pub(super) fn delete(&mut self, list: List, name: &str) -> Result<(), Failure> {
        self.entry(list, name)?;
        if let Some(entries) = self.value[list.names().0].as_array_mut() {
            entries.retain(|entry| entry["name"] != name);
        }
        Ok(())
    }

    /// Returns an entry's content, to change it. Creates the entry if it is missing.
    pub(super) fn entry_mut(&mut self, list: List, name: &str) -> &mut Value {
        self.set(list, name, &[]);
        let (plural, singular) = list.names();
        let entries = self.value[plural].as_array_mut().into_iter().flatten();
        let mut entry = entries.filter(|entry| entry["name"] == name);
        &mut entry.next().expect("it was just created")[singular]
    }

    /// Returns an error if there is no such context.
    pub(super) fn require_context(&self, name: &str) -> Result<(), Failure> {
        let missing = |failure: Failure| {
            let message = format!("no context exists with the name: {name:?}");
            Failure::new(failure.exit, message).help(failure.help)
        };
        self.entry(List::Contexts, name).map(drop).map_err(missing)
    }

    /// Returns an error if one of the contexts is missing.
    pub(super) fn require_contexts(&self, names: &[String]) -> Result<(), Failure> {
        names.iter().try_for_each(|name| {
            let found = self.entry(List::Contexts, name).map(drop);
            found.map_err(|failure| Failure::new(failure.exit, format!("context {name} not found")).help(failure.help))
        })
    }

    /// Returns the named contexts that exist; all if none is named.
    pub(super) fn contexts(&self, only: &[String]) -> Table {
        let mut table = Table::new(vec!["Current", "Name", "Cluster", "Authinfo", "Namespace"]);
        let mut entries: Vec<&Value> = self.entries(List::Contexts).iter().collect();
        entries.sort_by_key(|entry| entry["name"].as_str().unwrap_or_default());
        for entry in entries {
            let name = entry["name"].as_str().unwrap_or_default();
            if !only.is_empty() && !only.iter().any(|only| only == name) {
                continue;
            }
            let field = |field: &str| entry["context"][field].as_str().unwrap_or_default();
            let mark = if name == self.current() { "*" } else { "" };
            table.row(vec![mark, name, field("cluster"), field("user"), field("namespace")]);
        }
        table
    }

    /// Removes everything that the current context does not use.
    pub(super) fn minify(&mut self) -> Result<(), Failure> {
        let name = self.current().to_owned();
        if name.is_empty() {
            return Err(Failure::new(
                Exit::NotFound,
                "current-context must exist in order to minify",
            ));
        }
        let context = self.entry(List::Contexts, &name).cloned();
        let context = context.map_err(|failure| {
            Failure::new(failure.exit, format!("cannot locate context {name}")).help(failure.help)
        })?;
        let field = |field: &str| context[field].as_str().unwrap_or_default().to_owned();
        for (list, name) in [
            (List::Contexts, name),
            (List::Clusters, field("cluster")),
            (List::Users, field("user")),
        ] {
            if let Some(entries) = self.value[list.names().0].as_array_mut() {
                entries.retain(|entry| entry["name"] == name.as_str());
            }
        }
        Ok(())
    }

    /// Sorts the entries by name.
    pub(super) fn sort(&mut self) {
        for list in [List::Clusters, List::Contexts, List::Users] {
            let entries = self.value.get_mut(list.names().0).and_then(Value::as_array_mut);
            if let Some(entries) = entries {
                entries.sort_by_key(|entry| entry["name"].as_str().unwrap_or_default().to_owned());
            }
        }
    }

    /// Replaces the names of files by their content.
    pub(super) fn flatten(&mut self) -> Result<()> {
        let directory = self.path.parent().unwrap_or(Path::new(".")).to_owned();
        for list in [List::Clusters, List::Users] {
            let (plural, singular) = list.names();
            for entry in self
                .value
                .get_mut(plural)
                .and_then(Value::as_array_mut)
                .into_iter()
                .flatten()
            {
                let Some(fields) = entry.get_mut(singular).and_then(Value::as_object_mut) else {
                    continue;
                };
                for field in ["certificate-authority", "client-certificate", "client-key"] {
                    if let Some(Value::String(file)) = fields.remove(field) {
                        fields.insert(format!("{field}-data"), Value::from(encoded(&directory.join(file))?));
                    }
                }
            }
        }
        Ok(())
    }
}

/// Returns a file's content in base64.
pub(super) fn encoded(path: &Path) -> Result<String> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(STANDARD.encode(bytes))
}

/// Hides credentials, as `kubectl` does.
pub(super) fn hide(value: &mut Value) {
    match value {
        Value::Object(map) => {
            for (key, value) in map.iter_mut() {
                match key.as_str() {
                    "client-certificate-data" | "certificate-authority-data" | "client-key-data" => {
                        *value = json!("DATA+OMITTED");
                    }
                    "token" | "password" => *value = json!("REDACTED"),
                    _ => hide(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(hide),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::Map;

    use super::*;

    fn file() -> File {
        let context = |name: &str| json!({"name": name, "context": {"cluster": name, "user": name}});
        let entry = |field: &str, name: &str| {
            Map::from_iter([("name".to_owned(), json!(name)), (field.to_owned(), json!({"x": 1}))])
        };
        File {
            path: PathBuf::from("config"),
            value: json!({
                "apiVersion": "v1", "kind": "Config", "current-context": "a", "preferences": {"colors": true},
                "contexts": [context("a"), context("b")],
                "clusters": [entry("cluster", "a"), entry("cluster", "b")],
                "users": [entry("user", "a"), {"name": "b", "user": {"exec": {"command": "login"}}}],
            }),
        }
    }

    #[test]
    fn changes_keep_what_others_have_written() {
        let mut file = file();
        file.value["current-context"] = json!("b");
        assert!(file.set(
            List::Contexts,
            "b",
            &[("namespace", Some("shop".to_owned())), ("user", None)]
        ));
        assert!(!file.set(List::Users, "c", &[("token", Some("t".to_owned()))]));
        file.delete(List::Users, "a").unwrap();
        assert_eq!(file.current(), "b");
        assert_eq!(
            file.entry(List::Contexts, "b").unwrap(),
            &json!({"cluster": "b", "user": "b", "namespace": "shop"})
        );
        assert_eq!(file.entry(List::Users, "b").unwrap()["exec"]["command"], "login");
        assert_eq!(file.value["preferences"]["colors"], true);
        let missing = file.require_context("c").unwrap_err();
        assert_eq!((missing.exit, missing.help.as_str()), (Exit::NotFound, "it has a, b"));
    }

    #[test]
    fn a_small_view_has_what_the_current_context_uses() {
        let mut file = file();
        file.minify().unwrap();
        for list in [List::Clusters, List::Contexts, List::Users] {
            assert_eq!(file.entries(list).len(), 1, "{list:?}");
        }
    }

    #[test]
    fn credentials_are_hidden() {
        let mut value = json!({"users": [{"user": {"token": "t", "client-key-data": "k", "username": "u"}}]});
        hide(&mut value);
        let expected = json!({"token": "REDACTED", "client-key-data": "DATA+OMITTED", "username": "u"});
        assert_eq!(value["users"][0]["user"], expected);
    }
}
