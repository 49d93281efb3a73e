//! Custom kinds that the manifests of a command define themselves. A server has them a moment after it has stored their
//! definitions.

use anyhow::Result;
use tokio::time::{Instant, sleep};
use trireme_apimachinery::field_error::FieldErrors;
use trireme_apimachinery::kind_info::api_version;
use trireme_kinds::custom::{CustomKind, requested};
use trireme_kinds::object::{KindOps, OpsOf};
use trireme_kinds::validation::metadata;
use trireme_proto::api::apiextensions::v1::CustomResourceDefinition;

use crate::exit::{Exit, Failure};
use crate::limits;
use crate::object::Object;
use crate::resolve::Discovery;
use crate::session::Session;

/// Custom kinds that the objects of one command define.
#[derive(Default)]
pub struct NewKinds(Vec<&'static CustomKind>);

impl NewKinds {
    /// Adds the kind that an object defines, if it is a CustomResourceDefinition. A server must have validated the object.
    /// Returns the served versions of the kind.
    pub fn add(&mut self, object: &Object) -> &[&'static CustomKind] {
        let known = self.0.len();
        if object.kind() == "CustomResourceDefinition"
            && let Ok(definition) = OpsOf::<CustomResourceDefinition>::new().from_json_value(object.value().clone())
            && let Some(definition) = definition.downcast_ref::<CustomResourceDefinition>()
        {
            self.0.extend(requested(definition).served());
        }
        &self.0[known..]
    }

    /// Returns the kind of an object if it is among these.
    pub fn kind_of(&self, object: &Object) -> Option<&'static CustomKind> {
        let is_its_kind = |kind: &&&'static CustomKind| {
            api_version(kind.info()) == object.api_version() && kind.info().kind == object.kind()
        };
        // A later manifest can change the definition.
        self.0.iter().rev().find(is_its_kind).copied()
    }

    /// Waits until the server has the kind of an object, if it is among these, and reads the kinds again.
    pub async fn await_kind(&self, object: &Object, discovery: &mut Discovery, session: &Session) -> Result<()> {
        if discovery.of_object(object).is_ok() || self.kind_of(object).is_none() {
            return Ok(());
        }
        let deadline = Instant::now() + limits::NEW_KIND_TIMEOUT;
        loop {
            *discovery = session.discovery().await?;
            if discovery.of_object(object).is_ok() || Instant::now() >= deadline {
                return Ok(());
            }
            sleep(limits::NEW_KIND_POLL).await;
        }
    }
}

/// Checks a new object by the definition of its kind. Returns it with the defaults.
pub fn check(object: &Object, kind: &'static CustomKind) -> Result<Object> {
    let invalid = |reason: String| {
        let message = format!("{} {:?} is invalid: {reason}", object.kind(), object.name());
        Failure::new(Exit::Invalid, message).help("correct the field, or the definition of its kind")
    };
    let mut unknown = Vec::new();
    let text = object.value().to_string();
    let decoded = kind.from_json(text.as_bytes(), &mut |path| unknown.push(path));
    let mut decoded = decoded.map_err(|error| invalid(error.to_string()))?;
    if let Some(field) = unknown.first() {
        return Err(invalid(format!("unknown field {field:?}")).into());
    }
    decoded.set_defaults();
    let mut errors = FieldErrors::default();
    metadata::validate(kind.info(), decoded.metadata(), &mut errors);
    decoded.validate(&mut errors);
    decoded.validate_create(&mut errors);
    let errors: Vec<String> = errors.into_errors().iter().map(ToString::to_string).collect();
    if !errors.is_empty() {
        return Err(invalid(errors.join("; ")).into());
    }
    Ok(Object::new(decoded.to_json_value()?)?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::{Value, json};

    use super::*;

    fn object(value: Value) -> Object {
        Object::new(value).unwrap()
    }

    fn definition() -> Object {
        object(json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": "ships.example.com"},
            "spec": {
                "group": "example.com",
                "scope": "Namespaced",
                "names": {"plural": "ships", "singular": "ship", "kind": "Ship", "listKind": "ShipList"},
                "versions": [{
                    "name": "v1",
                    "served": true,
                    "storage": true,
                    "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": {
                        "type": "object",
                        "properties": {
                            "masts": {"type": "integer", "minimum": 1},
                            "flag": {"type": "string", "default": "none"},
                        },
                    }}}},
                }],
            },
        }))
    }

    fn ship(spec: &Value) -> Object {
        let metadata = json!({"name": "argo", "namespace": "default"});
        object(json!({"apiVersion": "example.com/v1", "kind": "Ship", "metadata": metadata, "spec": spec}))
    }

    #[test]
    fn objects_are_checked_by_a_new_definition() {
        let mut kinds = NewKinds::default();
        assert_eq!(kinds.add(&definition()).len(), 1);
        let kind = kinds.kind_of(&ship(&json!({}))).unwrap();
        assert_eq!(kind.info().plural, "ships");
        let good = check(&ship(&json!({"masts": 2})), kind).unwrap();
        assert_eq!(good.text("/spec/flag"), "none");
        for (spec, expected) in [
            (json!({"masts": 0}), "spec.masts"),
            (json!({"masts": "two"}), "spec.masts"),
            (json!({"oars": 9}), "unknown field \"spec.oars\""),
        ] {
            let error = check(&ship(&spec), kind).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn other_objects_define_nothing() {
        let pod = object(json!({"apiVersion": "v1", "kind": "Pod"}));
        let mut kinds = NewKinds::default();
        assert!(kinds.add(&pod).is_empty());
        kinds.add(&definition());
        assert!(kinds.kind_of(&pod).is_none());
    }
}
