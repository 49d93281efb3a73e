//! The compiled schema of one version of a custom resource.

use std::sync::Arc;

use serde_json::{Map, Value, json};
use trireme_cel::Budget;

use crate::{
    building::{Patterns, build_with},
    checks,
    decoding::{defaults, embedded, nulls, numbers, pruning},
    field_error::{FieldErrorReason, FieldErrors},
    node::Node,
    ownership,
    props::Props,
    rules::{self, Ratcheting},
    shape,
    validation::{self, correlation::Old, lists},
};

/// Schema of one version of a custom resource. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Schema(Arc<Node>);

/// Facts about the definition around a schema.
#[derive(Debug, Clone, Copy)]
pub struct Options<'a> {
    /// The resource has the subresource `status`.
    pub status: bool,
    /// The stored definition's `spec`, for an update. Rules of a schema that it has too may cost more than new ones.
    pub stored: Option<&'a Value>,
    /// Validates `apiVersion`, `kind` and `metadata` of an embedded resource, for defaults.
    pub check_resource: ResourceCheck,
}

/// Function that validates an object by the rules for all objects.
pub type ResourceCheck = fn(&Map<String, Value>, &mut FieldErrors);

/// Part of an object that a request changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The whole object.
    Object,
    /// The status, by its subresource.
    Status,
}

impl Schema {
    /// Compiles the `openAPIV3Schema` of a definition. Returns `None` and adds errors if it breaks a rule.
    ///
    /// The path of `errors` must be that of the schema.
    pub fn compile(schema: &Value, options: &Options<'_>, errors: &mut FieldErrors) -> Option<Self> {
        let mut found = errors.sibling();
        let compiled = compile(schema, options, &mut found);
        let is_valid = found.is_empty();
        errors.append(found);
        compiled.filter(|_| is_valid)
    }

    /// Loads the schema of a stored definition, which has been checked before. Rules and patterns that do not compile
    /// fail when an object is validated.
    pub fn load(schema: &Value) -> Self {
        match Props::of(schema).filter(|_| shape::check(schema).is_ok()) {
            Some(props) => Self::new(props, &mut Patterns::default()),
            None => Self::any(),
        }
    }

    /// Returns the schema of resources without one: it allows everything.
    pub fn any() -> Self {
        let any = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let props = Props::of(&any).expect("the value is an object");
        Self::new(props, &mut Patterns::default())
    }

    fn new<'a>(props: Props<'a>, patterns: &mut Patterns<'a>) -> Self {
        let mut root = build_with(props, patterns);
        rules::attach(&mut root, props, true);
        Self(Arc::new(root))
    }

    /// Gives an object the form of the schema: removes unknown fields, drops nulls and fills in defaults. Returns the
    /// paths of unknown fields, sorted. The object's own `apiVersion`, `kind` and `metadata` stay as they are.
    ///
    /// This applies to requests, to the results of patches and webhooks, and to stored objects, since the schema may
    /// have changed.
    pub fn normalize(&self, object: &mut Value) -> Vec<String> {
        let mut unknown = self.prune(object);
        nulls::drop_nulls(object, &self.0);
        embedded::prune_metadata(object, &self.0, &mut unknown);
        unknown.sort();
        self.apply_defaults(object);
        numbers::make_whole(object);
        unknown
    }

    /// Removes unknown fields, and returns their paths, sorted. The object's own `apiVersion`, `kind` and `metadata`
    /// stay.
    pub fn prune(&self, object: &mut Value) -> Vec<String> {
        pruning::prune(object, &self.0, true)
    }

    /// Fills in the defaults of missing fields.
    pub fn apply_defaults(&self, object: &mut Value) {
        defaults::apply(object, &self.0);
    }

    /// Calls `check` for each embedded resource of an object. The rules for all objects apply to them too.
    pub fn validate_embedded(&self, object: &Value, check: ResourceCheck, errors: &mut FieldErrors) {
        embedded::validate(object, &self.0, check, errors);
    }

    /// Validates an object, and returns warnings. `old` is the stored object if there is one: parts that did not change
    /// may be invalid, and transition rules compare both.
    ///
    /// The path of `errors` must be empty. It can hold errors of the same object, such as those of its metadata: rules
    /// do not run if a field is missing or has a wrong type. The object's own metadata is not validated here.
    pub fn validate(&self, object: &Value, old: Option<&Value>, scope: Scope, errors: &mut FieldErrors) -> Vec<String> {
        let old = old.map(|old| Old::new(old, &self.0));
        match scope {
            Scope::Object => validation::validate(&self.0, object, old, errors),
            Scope::Status => {
                if let (Some(status), Some(node)) = (object.get("status"), self.0.property("status")) {
                    let old = old.and_then(|old| old.field("status"));
                    errors.field("status", |errors| validation::validate(node, status, old, errors));
                }
            }
        }
        self.validate_lists(object, old, errors);
        self.evaluate_rules(object, old, errors)
    }

    /// Reports duplicates in sets and maps, unless the old object had some too.
    fn validate_lists(&self, object: &Value, old: Option<Old<'_>>, errors: &mut FieldErrors) {
        let mut found = errors.sibling();
        lists::validate(object, &self.0, &mut found);
        let mut old_errors = errors.sibling();
        if let Some(old) = old.filter(|_| !found.is_empty()) {
            lists::validate(old.value, &self.0, &mut old_errors);
        }
        if old_errors.is_empty() {
            errors.append(found);
        }
    }

    fn evaluate_rules(&self, object: &Value, old: Option<Old<'_>>, errors: &mut FieldErrors) -> Vec<String> {
        /// Errors after which rules could fail for the wrong reason.
        const BLOCKING: [FieldErrorReason; 5] = [
            FieldErrorReason::NotSupported,
            FieldErrorReason::Required,
            FieldErrorReason::TooLong,
            FieldErrorReason::TooMany,
            FieldErrorReason::TypeInvalid,
        ];
        if !self.0.contents.rules {
            return Vec::new();
        }
        if errors.has_any(&BLOCKING) {
            let why = "Invalid value: null: some validation rules were not checked because the object was invalid; \
                       correct the existing errors to complete validation";
            errors.add(errors.error(FieldErrorReason::Invalid, why.to_owned()));
            return Vec::new();
        }
        rules::evaluate(
            &self.0,
            object,
            old,
            Ratcheting::Warn,
            &mut Budget::for_object(),
            errors,
        )
    }

    /// Returns the root, for the owners of fields in server-side apply.
    pub fn root(&self) -> ownership::Node<'_> {
        ownership::Node::root(&self.0)
    }

    pub(crate) fn root_node(&self) -> &Node {
        &self.0
    }
}

fn compile(schema: &Value, options: &Options<'_>, errors: &mut FieldErrors) -> Option<Schema> {
    if let Err(error) = shape::check(schema) {
        errors.add(error.below(errors.path()));
        return None;
    }
    let props = Props::of(schema)?;
    let mut patterns = Patterns::default();
    checks::structure::check(props, &mut patterns, errors);
    checks::fields::check(props, options.status, errors);
    if !errors.is_empty() {
        return None;
    }
    let compiled = Schema::new(props, &mut patterns);
    let is_stored = options.stored.is_some_and(|stored| has_schema(stored, schema));
    checks::rules::check(&compiled.0, !is_stored, errors);
    if errors.is_empty() {
        checks::defaults::check(&compiled.0, options.check_resource, errors);
    }
    Some(compiled)
}

/// True if a version of a definition has the schema.
fn has_schema(definition: &Value, schema: &Value) -> bool {
    let versions = definition["versions"].as_array().into_iter().flatten();
    versions
        .map(|version| &version["schema"]["openAPIV3Schema"])
        .any(|stored| stored == schema)
}
