//! Checks that a schema is structural.

use serde_json::Value;

use crate::{
    building::Patterns,
    field_error::{FieldErrors, shown_path},
    props::Props,
};

/// Position of a schema in the whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

/// Reports what is not structural. As in Kubernetes, the errors are sorted.
pub(crate) fn check<'a>(props: Props<'a>, known_patterns: &mut Patterns<'a>, errors: &mut FieldErrors) {
    let mut found = errors.sibling();
    node(props, Level::Root, &mut found);
    patterns(props, known_patterns, &mut found);
    let path = errors.path().to_owned();
    complete_combinations(props, Some(props), &path, &path, &mut found);
    let mut found = found.into_errors();
    found.sort_by_cached_key(ToString::to_string);
    found.into_iter().for_each(|error| errors.add(error));
}

fn node(props: Props<'_>, level: Level, errors: &mut FieldErrors) {
    match props.schema("items") {
        Some(items) => errors.field("items", |errors| node(items, Level::Item, errors)),
        None if props.value_type() == "array" && props.value("items").is_none() => {
            errors.field("items", |errors| errors.required("must be specified"));
        }
        None => {}
    }
    errors.field("properties", |errors| {
        for (name, property) in props.properties() {
            errors.index(name, |errors| node(property, Level::Field, errors));
        }
    });
    if props.value("additionalProperties").is_some() {
        errors.field("additionalProperties", |errors| {
            if level == Level::Root {
                errors.forbidden("must not be used at the root");
            }
            if let Some(values) = props.schema("additionalProperties") {
                node(values, Level::Field, errors);
            }
        });
    }
    extensions(props, errors);
    let skips_any_of = is_int_or_string(props.list("anyOf"));
    let skips_first_all_of = is_int_or_string(first_all_of(props));
    constraints(props, skips_any_of, skips_first_all_of, errors);
    value_type(props, level, errors);
    metadata(props, level, errors);
}

fn extensions(props: Props<'_>, errors: &mut FieldErrors) {
    if !props.flag("x-kubernetes-int-or-string") {
        return;
    }
    for name in ["x-kubernetes-preserve-unknown-fields", "x-kubernetes-embedded-resource"] {
        if props.flag(name) {
            let why = "must be false if x-kubernetes-int-or-string is true";
            errors.field(name, |errors| errors.invalid(true, why));
        }
    }
}

fn value_type(props: Props<'_>, level: Level, errors: &mut FieldErrors) {
    let value_type = props.value_type();
    let is_embedded = props.flag("x-kubernetes-embedded-resource");
    let can_be_any = props.flag("x-kubernetes-int-or-string") || props.flag("x-kubernetes-preserve-unknown-fields");
    errors.field("type", |errors| {
        if is_embedded && value_type != "object" {
            let why = "must be object if x-kubernetes-embedded-resource is true";
            if value_type.is_empty() {
                errors.required(why);
            } else {
                errors.invalid(value_type, why);
            }
        } else if value_type.is_empty() && !can_be_any {
            errors.required(match level {
                Level::Root => "must not be empty at the root",
                Level::Item => "must not be empty for specified array items",
                Level::Field => "must not be empty for specified object fields",
            });
        }
        if level == Level::Root && !value_type.is_empty() && value_type != "object" {
            errors.invalid(value_type, "must be object at the root");
        }
    });
    if is_embedded && props.value("additionalProperties").is_some() {
        let why = "must not be used if x-kubernetes-embedded-resource is set";
        errors.field("additionalProperties", |errors| errors.forbidden(why));
    }
    if is_embedded && !props.flag("x-kubernetes-preserve-unknown-fields") && !props.has_properties() {
        let why = "must not be empty if x-kubernetes-embedded-resource is true without \
                   x-kubernetes-preserve-unknown-fields";
        errors.field("properties", |errors| errors.required(why));
    }
}

/// Checks the fields that every resource has.
fn metadata(props: Props<'_>, level: Level, errors: &mut FieldErrors) {
    let is_resource = level == Level::Root || props.flag("x-kubernetes-embedded-resource");
    let mut has_type = |name: &str, expected: &str| {
        let property = props.property(name).filter(|_| is_resource);
        if let Some(property) = property.filter(|property| property.value_type() != expected) {
            errors.field("properties", |errors| {
                errors.index(name, |errors| {
                    let why = format!("must be {expected}");
                    errors.field("type", |errors| errors.invalid(property.value_type(), why));
                });
            });
        }
    };
    has_type("kind", "string");
    has_type("apiVersion", "string");
    has_type("metadata", "object");
    if let Some(metadata) = props.property("metadata").filter(|_| level == Level::Root) {
        let names_only = metadata
            .properties()
            .all(|(name, _)| matches!(name, "name" | "generateName"));
        let allowed = |name: &str| matches!(name, "type" | "default" | "properties");
        if !names_only || metadata.fields().any(|(name, _)| !allowed(name) && metadata.says(name)) {
            let why =
                "must not specify anything other than name and generateName, but metadata is implicitly specified";
            errors.field("properties", |errors| {
                errors.index("metadata", |errors| errors.forbidden(why));
            });
        }
    }
}

/// Checks constraints, and that combinations hold nothing else.
fn constraints(props: Props<'_>, skips_any_of: bool, skips_first_all_of: bool, errors: &mut FieldErrors) {
    let mut combined = |name: &str, index: Option<usize>, schema: Props<'_>, skips_any_of: bool| {
        errors.field(name, |errors| match index {
            Some(index) => errors.index(index, |errors| combined_schema(schema, skips_any_of, errors)),
            None => combined_schema(schema, skips_any_of, errors),
        });
    };
    if !skips_any_of {
        for (index, schema) in props.schemas("anyOf").enumerate() {
            combined("anyOf", Some(index), schema, false);
        }
    }
    for (index, schema) in props.schemas("allOf").enumerate() {
        combined("allOf", Some(index), schema, skips_first_all_of && index == 0);
    }
    for (index, schema) in props.schemas("oneOf").enumerate() {
        combined("oneOf", Some(index), schema, false);
    }
    if let Some(schema) = props.schema("not") {
        combined("not", None, schema, false);
    }
}

/// Checks that all patterns are regular expressions.
fn patterns<'a>(props: Props<'a>, known: &mut Patterns<'a>, errors: &mut FieldErrors) {
    let source = props.text("pattern");
    if !source.is_empty()
        && let Err(why) = known.get(source).regex()
    {
        let why = format!("must be a valid regular expression, but isn't: {why}");
        errors.field("pattern", |errors| errors.invalid(source, why));
    }
    props.each_below(errors, |_, props, errors| patterns(props, known, errors));
}

/// Checks a schema in a combination.
fn combined_schema(props: Props<'_>, skips_any_of: bool, errors: &mut FieldErrors) {
    const FORBIDDEN: [(&str, &str); 13] = [
        ("type", "must be empty to be structural"),
        ("additionalProperties", "must be undefined to be structural"),
        ("default", "must be undefined to be structural"),
        ("title", "must be empty to be structural"),
        ("description", "must be empty to be structural"),
        ("nullable", "must be false to be structural"),
        ("x-kubernetes-preserve-unknown-fields", "must be false to be structural"),
        ("x-kubernetes-embedded-resource", "must be false to be structural"),
        ("x-kubernetes-int-or-string", "must be false to be structural"),
        ("x-kubernetes-list-map-keys", "must be empty to be structural"),
        ("x-kubernetes-list-type", "must be undefined to be structural"),
        ("x-kubernetes-map-type", "must be undefined to be structural"),
        ("x-kubernetes-validations", "must be empty to be structural"),
    ];
    constraints(props, skips_any_of, false, errors);
    if let Some(items) = props.schema("items") {
        errors.field("items", |errors| combined_schema(items, false, errors));
    }
    errors.field("properties", |errors| {
        for (name, property) in props.properties() {
            errors.index(name, |errors| combined_schema(property, false, errors));
        }
        if props.property("metadata").is_some() {
            let why = "must not be specified in a nested context";
            errors.index("metadata", |errors| errors.forbidden(why));
        }
    });
    for (name, why) in FORBIDDEN {
        let is_set = match name {
            // Even an empty schema, list or default is one.
            "additionalProperties" => !matches!(props.value(name), None | Some(Value::Bool(false))),
            "default" => props.value(name).is_some(),
            _ => props.says(name),
        };
        if is_set {
            errors.field(name, |errors| errors.forbidden(why));
        }
    }
}

/// Requires that all fields in the root's combinations are declared outside of them too. `declared_path` and `path` are
/// those of the declaration and of the combination.
fn complete_combinations(
    props: Props<'_>,
    declared: Option<Props<'_>>,
    declared_path: &str,
    path: &str,
    errors: &mut FieldErrors,
) {
    for name in ["not", "allOf", "anyOf", "oneOf"] {
        if let Some(schema) = props.schema(name) {
            complete(schema, declared, declared_path, &format!("{path}.{name}"), errors);
        }
        for (index, schema) in props.schemas(name).enumerate() {
            complete(
                schema,
                declared,
                declared_path,
                &format!("{path}.{name}[{index}]"),
                errors,
            );
        }
    }
}

fn complete(props: Props<'_>, declared: Option<Props<'_>>, declared_path: &str, path: &str, errors: &mut FieldErrors) {
    let (declared_path, path) = (shown_path(declared_path), shown_path(path));
    let Some(declaration) = declared else {
        let mut missing = FieldErrors::default();
        missing.field(declared_path, |errors| {
            errors.required(format!("because it is defined in {path}"));
        });
        return missing.into_errors().into_iter().for_each(|error| errors.add(error));
    };
    complete_combinations(props, declared, declared_path, path, errors);
    if let Some(items) = props.schema("items") {
        let (declared_path, path) = (format!("{declared_path}.items"), format!("{path}.items"));
        complete(items, declaration.schema("items"), &declared_path, &path, errors);
    }
    for (name, property) in props.properties() {
        let below = |path: &str| format!("{path}.properties[{name}]");
        let declared = declaration.property(name);
        complete(property, declared, &below(declared_path), &below(path), errors);
    }
}

fn first_all_of(props: Props<'_>) -> &[Value] {
    props
        .schemas("allOf")
        .next()
        .map(|schema| schema.list("anyOf"))
        .unwrap_or_default()
}

/// True for the two schemas that say "integer or string".
fn is_int_or_string(any_of: &[Value]) -> bool {
    let is_only = |value: &Value, value_type: &str| {
        Props::of(value).is_some_and(|props| {
            props.value_type() == value_type && props.fields().all(|(name, _)| name == "type" || !props.says(name))
        })
    };
    matches!(any_of, [one, two] if is_only(one, "integer") && is_only(two, "string"))
}
