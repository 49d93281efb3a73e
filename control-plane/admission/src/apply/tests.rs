//! Tests server-side apply through a sequence of requests to one object.
#![allow(clippy::needless_pass_by_value, reason = "tables of `json!` values read better")]

mod cases;
mod lists;
mod owners;
mod properties;
mod sets;
mod take_over;

use serde_json::{Map, Value, json};
use trireme_apimachinery::fields::{FieldSet, PathElement, Scalar, from_json, new_fields, to_json, types};
use trireme_kinds::{object::KindOps, testing::at};
use trireme_proto::api::meta::v1::{ManagedFieldsEntry, Time};

use super::*;

/// An object on a server between requests.
#[derive(Clone)]
struct Server {
    ops: &'static dyn KindOps,
    api_version: String,
    live: Option<Value>,
    managers: Vec<ManagedFieldsEntry>,
    now: Time,
}

impl Server {
    fn new(group: &str, kind: &str) -> Self {
        let ops = trireme_kinds::by_kind(group, kind).expect("a kind");
        Self {
            ops,
            api_version: trireme_apimachinery::kind_info::api_version(ops.info()),
            live: None,
            managers: Vec::new(),
            now: at(0),
        }
    }

    fn change(&self, part: Part) -> Change<'_> {
        Change {
            types: self.ops.field_types(),
            api_version: &self.api_version,
            part,
            now: self.now,
        }
    }

    fn object() -> Part {
        Part::Object { status_apart: true }
    }

    /// Adds `apiVersion`, `kind` and name to a configuration.
    fn config(&self, config: Value) -> Map<String, Value> {
        let mut config = config.as_object().expect("an object").clone();
        config.insert("apiVersion".to_owned(), self.api_version.clone().into());
        config.insert("kind".to_owned(), self.ops.info().kind.into());
        let meta = config.entry("metadata").or_insert_with(|| json!({}));
        meta["name"] = "it".into();
        config
    }

    /// Decodes, defaults and encodes an object, as storing it does.
    fn stored(&self, object: &Value) -> Value {
        let mut object = self
            .ops
            .from_json_value(object.clone())
            .unwrap_or_else(|error| panic!("{object}: {error}"));
        object.set_defaults();
        object.metadata_mut().managed_fields.clear();
        serde_json::from_slice(&object.to_json().expect("has JSON")).expect("is JSON")
    }

    fn apply_part(&mut self, part: Part, manager: &str, force: bool, config: Value) -> Result<(), ApplyError> {
        let config = self.config(config);
        let wanted = Config {
            json: &config,
            manager,
            force,
        };
        let applied = apply(&self.change(part), wanted, self.live.as_ref(), &self.managers)?;
        let object = self.stored(&applied.object);
        // An empty list, for example, has no stored form, so it is no change.
        let is_same = self.live.as_ref() == Some(&object) && same_but_times(&applied.managers, &self.managers);
        if !is_same {
            self.managers = applied.managers;
        }
        self.live = Some(object);
        Ok(())
    }

    fn apply(&mut self, manager: &str, config: Value) -> &mut Self {
        self.apply_part(Self::object(), manager, false, config)
            .unwrap_or_else(|error| panic!("{manager}: {error}"));
        self
    }

    fn force(&mut self, manager: &str, config: Value) -> &mut Self {
        self.apply_part(Self::object(), manager, true, config)
            .unwrap_or_else(|error| panic!("{manager}: {error}"));
        self
    }

    fn refusal(&mut self, manager: &str, config: Value) -> ApplyError {
        let before = self.clone();
        let error = self
            .apply_part(Self::object(), manager, false, config)
            .expect_err("it is refused");
        assert!(self.live == before.live && self.managers == before.managers);
        error
    }

    /// Creates the object as a manager.
    fn create(&mut self, manager: &str, object: Value) -> &mut Self {
        let object = self.stored(&Value::Object(self.config(object)));
        let fields = new_fields(self.ops.schema(), &object).expect("has JSON");
        self.managers = owners_of_new(&self.change(Self::object()), manager, fields);
        self.live = Some(object);
        self
    }

    /// Patches the object as a manager. An empty name stands for a loop of the control plane.
    fn patch_part(&mut self, part: Part, manager: Option<&str>, patch: Value) -> &mut Self {
        let live = self.live.clone().expect("there is one");
        let mut new = live.clone();
        json_patch::merge(&mut new, &patch);
        let new = self.stored(&new);
        let change = self.change(part);
        let managers = owners_of_changed(&change, manager, &self.managers, &live, &new);
        let comparison = change.compare(&live, &new);
        if let Some(edited) = change.edited(manager, &self.managers, &comparison) {
            // Editing the encoded entries gives the same result as decoding all of them.
            let read = change.read_and_changed(manager, &self.managers, comparison, &live, &new);
            assert_eq!(edited, read, "{patch}");
        }
        self.managers = managers;
        self.live = Some(new);
        self
    }

    fn patch(&mut self, manager: &str, patch: Value) -> &mut Self {
        self.patch_part(Self::object(), Some(manager), patch)
    }

    fn at(&mut self, seconds: i64) -> &mut Self {
        self.now = at(seconds);
        self
    }

    /// Formats each entry as a line with manager, operation, subresource and fields.
    fn owners(&self) -> Vec<String> {
        let line = |entry: &ManagedFieldsEntry| {
            let fields = entry.fields_v1.as_ref().expect("a set");
            let fields = String::from_utf8_lossy(&fields.raw).into_owned();
            let part = if entry.subresource.is_empty() {
                String::new()
            } else {
                format!("/{}", entry.subresource)
            };
            format!("{}{part} {} {fields}", entry.manager, entry.operation)
        };
        self.managers.iter().map(line).collect()
    }

    #[track_caller]
    fn check_owners(&self, expected: &[&str]) {
        assert_eq!(self.owners(), expected);
    }

    /// Returns the object's value at a JSON pointer.
    fn value(&self, pointer: &str) -> Value {
        let live = self.live.as_ref().expect("there is one");
        live.pointer(pointer).cloned().unwrap_or_default()
    }
}
