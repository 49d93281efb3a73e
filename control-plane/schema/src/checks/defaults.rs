//! Checks that defaults are valid: pruned, of the right type, and within the rules.

use serde_json::{Map, Value, json};
use trireme_cel::Budget;

use crate::{
    decoding::{
        OBJECT_FIELDS,
        embedded::{self, prune_metadata},
        pruning,
    },
    field_error::FieldErrors,
    node::Node,
    rules::{self, Ratcheting},
    schema::ResourceCheck,
    text::Shown,
    validation::{self, correlation::Old},
};

/// Checks all defaults in a schema, except those in the values of maps, as in Kubernetes.
pub(crate) fn check(node: &Node, check_resource: ResourceCheck, errors: &mut FieldErrors) {
    let mut checker = Checker {
        check_resource,
        budget: Budget::for_object(),
        resource: node,
        place: Vec::new(),
    };
    checker.node(node, false, errors);
}

struct Checker<'n> {
    check_resource: ResourceCheck,
    /// Budget for the rules of all defaults.
    budget: Budget,
    /// Schema of the nearest resource, and the way from it to the current schema.
    resource: &'n Node,
    place: Vec<Step<'n>>,
}

#[derive(Clone, Copy)]
enum Step<'n> {
    Field(&'n str),
    Item,
}

impl<'n> Checker<'n> {
    fn node(&mut self, node: &'n Node, in_object_fields: bool, errors: &mut FieldErrors) {
        if !node.contents.defaults {
            return;
        }
        if let Some(default) = &node.default {
            errors.field("default", |errors| {
                if in_object_fields {
                    self.metadata(node, &default.value, errors);
                } else {
                    self.value(node, &default.value, errors);
                }
            });
        }
        if node.embedded {
            let outer = (
                std::mem::replace(&mut self.resource, node),
                std::mem::take(&mut self.place),
            );
            self.below(node, false, errors);
            (self.resource, self.place) = outer;
        } else {
            self.below(node, in_object_fields, errors);
        }
    }

    fn below(&mut self, node: &'n Node, in_object_fields: bool, errors: &mut FieldErrors) {
        if let Some(items) = &node.items {
            self.place.push(Step::Item);
            errors.field("items", |errors| self.node(items, in_object_fields, errors));
            self.place.pop();
        }
        errors.field("properties", |errors| {
            for (name, property) in &node.properties {
                let is_object_field = node.embedded && OBJECT_FIELDS.contains(&&**name);
                self.place.push(Step::Field(name));
                errors.index(name, |errors| {
                    self.node(property, in_object_fields || is_object_field, errors);
                });
                self.place.pop();
            }
        });
    }

    fn value(&mut self, node: &Node, default: &Value, errors: &mut FieldErrors) {
        let mut pruned = default.clone();
        pruning::prune(&mut pruned, node, node.embedded);
        if pruned != *default {
            errors.invalid(Shown(default), "must not have unknown fields");
        }
        let mut found = errors.sibling();
        embedded::validate(default, node, self.check_resource, &mut found);
        self.constraints(node, default, &mut found);
        errors.append(found);
    }

    /// Validates against the schema and, if that succeeds, by the rules.
    fn constraints(&mut self, node: &Node, default: &Value, errors: &mut FieldErrors) {
        if errors.is_empty() {
            validation::validate(node, default, None, errors);
        }
        // Rules must hold for an object that had the value before, and for one that did not.
        for old in [Some(Old::new(default, node)), None] {
            if errors.is_empty() {
                rules::evaluate(node, default, old, Ratcheting::Refuse, &mut self.budget, errors);
            }
        }
    }

    /// Validates a default in the metadata of an embedded resource, as part of such a resource.
    fn metadata(&mut self, node: &Node, default: &Value, errors: &mut FieldErrors) {
        let surround = |inner: Value, step: &Step<'_>| match step {
            Step::Field(name) => Value::Object(Map::from_iter([((*name).to_owned(), inner)])),
            Step::Item => json!([inner]),
        };
        let mut object = self.place.iter().rev().fold(default.clone(), surround);
        prune_metadata(&mut object, self.resource, &mut Vec::new());
        let mut found = FieldErrors::default();
        if let Value::Object(fields) = &mut object {
            fields.entry("apiVersion").or_insert_with(|| json!("validation/v1"));
            fields.entry("kind").or_insert_with(|| json!("Validation"));
            (self.check_resource)(fields, &mut found);
        }
        if found.is_empty() {
            let mut found = errors.sibling();
            self.constraints(node, default, &mut found);
            return errors.append(found);
        }
        let reasons: Vec<String> = found.into_errors().iter().map(ToString::to_string).collect();
        let why = format!("must result in valid metadata: {}", reasons.join(", "));
        errors.invalid(Shown(default), why);
    }
}
