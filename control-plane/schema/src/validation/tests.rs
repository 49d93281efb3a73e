//! Tables of values and their errors. The facts are those of Kubernetes' own tests.

use serde_json::{Value, json};

use super::*;
use crate::{building::build, props::Props};

fn errors_of(schema: &Value, value: &Value, old: Option<&Value>) -> Vec<String> {
    let node = build(Props::of(schema).expect("a schema"));
    let mut errors = FieldErrors::default();
    validate(&node, value, old.map(|old| Old::new(old, &node)), &mut errors);
    errors.into_errors().iter().map(ToString::to_string).collect()
}

/// Checks the errors of values of one field.
#[track_caller]
fn check(field: &Value, cases: &[(Value, &[&str])]) {
    let schema = json!({"type": "object", "properties": {"field": field}});
    for (value, expected) in cases {
        let found = errors_of(&schema, &json!({ "field": value }), None);
        assert_eq!(found, *expected, "{value} in {field}");
    }
}

/// `field: Invalid value: "FOUND": field in body must be of type EXPECTED: "FOUND"`
fn type_error(expected: &str, found: &str) -> String {
    format!("field: Invalid value: {found:?}: field in body must be of type {expected}: {found:?}")
}

#[test]
fn values_have_the_type_of_their_schema() {
    let values = [
        ("null", Value::Null),
        ("boolean", json!(true)),
        ("integer", json!(42)),
        ("number", json!(1.2)),
        ("string", json!("foo")),
        ("array", json!([])),
        ("object", json!({})),
    ];
    let int_or_string = json!({"x-kubernetes-int-or-string": true});
    let nullable = json!({"type": "object", "nullable": true});
    for (schema, name, allowed) in [
        (json!({"type": "object"}), "object", &["object"][..]),
        (nullable, "object", &["null", "object"]),
        (json!({"type": "number"}), "number", &["integer", "number"]),
        (int_or_string, "integer,string", &["integer", "string"]),
        (
            json!({}),
            "",
            &["null", "boolean", "integer", "number", "string", "array", "object"],
        ),
    ] {
        for (found, value) in &values {
            let is_allowed = allowed.contains(found);
            let expected = if is_allowed {
                Vec::new()
            } else {
                vec![type_error(name, found)]
            };
            let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
            check(&schema, &[(value.clone(), &expected)]);
        }
    }
}

#[test]
fn numbers_have_ranges() {
    check(
        &json!({"type": "integer", "minimum": 1, "maximum": 10, "multipleOf": 3}),
        &[
            (json!(9), &[]),
            (json!(3.0), &[]),
            (
                json!(0),
                &["field: Invalid value: 0: field in body should be greater than or equal to 1"],
            ),
            (
                json!(11),
                &[
                    "field: Invalid value: 11: field in body should be a multiple of 3",
                    "field: Invalid value: 11: field in body should be less than or equal to 10",
                ],
            ),
            (
                json!(1.5),
                &[
                    &type_error("integer", "number"),
                    "<nil>: Invalid value: \"\": Checked value must be of type integer (default format) in field",
                    "field: Invalid value: 1.5: field in body should be a multiple of 3",
                ],
            ),
        ],
    );
    check(
        &json!({"type": "number", "minimum": 0.5, "exclusiveMinimum": true, "maximum": 2, "exclusiveMaximum": true}),
        &[
            (json!(1), &[]),
            (
                json!(0.5),
                &["field: Invalid value: 0.5: field in body should be greater than 0.5"],
            ),
            (
                json!(2),
                &["field: Invalid value: 2: field in body should be less than 2"],
            ),
        ],
    );
    check(
        &json!({"type": "number", "multipleOf": 0.1}),
        &[
            (json!(0.3), &[]),
            (
                json!(0.35),
                &["field: Invalid value: 0.35: field in body should be a multiple of 0.1"],
            ),
        ],
    );
    check(
        &json!({"type": "integer", "format": "int32"}),
        &[
            (json!(i32::MAX), &[]),
            (
                json!(1_i64 << 31),
                &["<nil>: Invalid value: \"\": Checked value must be of type integer with format int32 in field"],
            ),
        ],
    );
}

#[test]
fn texts_have_lengths_patterns_and_formats() {
    check(
        &json!({"type": "string", "minLength": 2, "maxLength": 3, "pattern": "^[a-zä]+$"}),
        &[
            (json!("ää"), &[]),
            (
                json!("a"),
                &["field: Invalid value: \"a\": field in body should be at least 2 chars long"],
            ),
            (json!("abcd"), &["field: Too long: may not be more than 3 bytes"]),
            (
                json!("ab1"),
                &["field: Invalid value: \"ab1\": field in body should match '^[a-zä]+$'"],
            ),
        ],
    );
    check(
        &json!({"type": "string", "format": "date-time"}),
        &[
            (json!("2026-01-02T03:04:05Z"), &[]),
            (json!("now"), &[&type_error("date-time", "now")]),
            (json!(5), &[&type_error("date-time", "int64")]),
        ],
    );
    check(&json!({"type": "string", "format": "unknown"}), &[(json!("x"), &[])]);
}

#[test]
fn collections_have_sizes() {
    check(
        &json!({"type": "array", "minItems": 1, "maxItems": 1}),
        &[
            (json!([1]), &[]),
            (
                json!([]),
                &["field: Invalid value: 0: field in body should have at least 1 items"],
            ),
            (json!([1, 2]), &["field: Too many: 2: must have at most 1 item"]),
        ],
    );
    check(
        &json!({"type": "object", "minProperties": 1, "maxProperties": 2}),
        &[
            (json!({"a": 1}), &[]),
            (
                json!({}),
                &["field: Invalid value: 0: field in body should have at least 1 properties"],
            ),
            (
                json!({"a": 1, "b": 1, "c": 1}),
                &["field: Too many: 3: must have at most 2 items"],
            ),
        ],
    );
}

#[test]
fn only_listed_values_are_allowed() {
    check(
        &json!({"type": "string", "enum": ["a", "b"], "nullable": true}),
        &[
            (json!("a"), &[]),
            (
                json!("c"),
                &["field: Unsupported value: \"c\": supported values: \"a\", \"b\""],
            ),
            (
                Value::Null,
                &["field: Unsupported value: null: supported values: \"a\", \"b\""],
            ),
        ],
    );
    check(
        &json!({"type": "integer", "enum": [1, 2]}),
        &[
            (json!(1.0), &[]),
            (
                json!(3),
                &["field: Unsupported value: 3: supported values: \"1\", \"2\""],
            ),
        ],
    );
}

#[test]
fn fields_are_required_and_forbidden() {
    check(
        &json!({"type": "object", "required": ["a"], "properties": {"a": {"type": "string"}}}),
        &[(json!({"a": ""}), &[]), (json!({"b": 1}), &["field.a: Required value"])],
    );
    check(
        &json!({"type": "object", "additionalProperties": false}),
        &[(
            json!({"a": 1}),
            &["field: Invalid value: \"a\": field.a in body is a forbidden property"],
        )],
    );
    check(
        &json!({"type": "object", "additionalProperties": {"type": "array", "items": {"type": "string"}}}),
        &[(
            json!({"a": ["x", 1]}),
            &["field.a[1]: Invalid value: \"integer\": field.a[1] in body must be of type string: \"integer\""],
        )],
    );
    let schema = json!({"type": "object", "required": ["spec"]});
    assert_eq!(errors_of(&schema, &json!({}), None), ["spec: Required value"]);
}

#[test]
fn combinations_report_the_best_match() {
    let at_least_one = "<nil>: Invalid value: \"\": \"field\" must validate at least one schema (anyOf)";
    check(
        &json!({
            "x-kubernetes-int-or-string": true, "nullable": true,
            "anyOf": [{"type": "integer"}, {"type": "string"}],
        }),
        &[
            (json!(1), &[]),
            (json!("a"), &[]),
            (Value::Null, &[]),
            (
                json!(true),
                &[
                    &type_error("integer,string", "boolean"),
                    at_least_one,
                    &type_error("integer", "boolean"),
                ],
            ),
        ],
    );
    let one_of = |found: &str| {
        format!("<nil>: Invalid value: \"\": \"field\" must validate one and only one schema (oneOf). {found}")
    };
    check(
        &json!({
            "type": "object", "properties": {"a": {"type": "string"}, "b": {"type": "string"}},
            "oneOf": [{"required": ["a"]}, {"required": ["b"]}],
        }),
        &[
            (json!({"a": ""}), &[]),
            (json!({}), &[&one_of("Found none valid"), "field.a: Required value"]),
            (json!({"a": "", "b": ""}), &[&one_of("Found 2 valid alternatives")]),
        ],
    );
    let all_of =
        |rest: &str| format!("<nil>: Invalid value: \"\": \"field\" must validate all the schemas (allOf){rest}");
    check(
        &json!({"type": "string", "allOf": [{"maxLength": 1}, {"pattern": "^b"}]}),
        &[
            (json!("b"), &[]),
            (
                json!("a"),
                &[
                    "field: Invalid value: \"a\": field in body should match '^b'",
                    &all_of(""),
                ],
            ),
            (
                json!("aa"),
                &[
                    "field: Too long: may not be more than 1 byte",
                    "field: Invalid value: \"aa\": field in body should match '^b'",
                    &all_of(". None validated"),
                ],
            ),
        ],
    );
    check(
        &json!({"type": "string", "not": {"enum": ["a"]}}),
        &[
            (json!("b"), &[]),
            (
                json!("a"),
                &["<nil>: Invalid value: \"\": \"field\" must not validate the schema (not)"],
            ),
        ],
    );
}

/// The schema that passes more checks is the one that was meant.
#[test]
fn the_closest_alternative_explains_the_failure() {
    let alternative = |kind: &str, field: &str| json!({"properties": {"kind": {"enum": [kind]}}, "required": [field]});
    let schema = json!({"type": "object", "anyOf": [alternative("a", "one"), alternative("b", "two")]});
    let errors = errors_of(&schema, &json!({"kind": "b", "one": 1}), None);
    assert_eq!(errors.len(), 2, "{errors:?}");
}

#[test]
fn unchanged_parts_may_stay_invalid() {
    let short = json!({"type": "string", "maxLength": 1});
    let schema = json!({
        "type": "object",
        "required": ["new"],
        "properties": {
            "a": short, "b": short, "new": short,
            "list": {"type": "array", "items": short},
            "keyed": {
                "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
                "items": {"type": "object", "properties": {"k": {"type": "string"}, "v": short}},
            },
        },
    });
    let old = json!({
        "a": "old", "b": "old", "list": ["old"], "keyed": [{"k": "1", "v": "old"}, {"k": "2", "v": "old"}],
    });
    assert_eq!(errors_of(&schema, &old, Some(&old)), [""; 0]);
    let new = json!({
        "a": "old", "b": "new", "list": ["old", "x"], "keyed": [{"k": "2", "v": "old"}, {"k": "1", "v": "new"}],
    });
    let too_long = |path: &str| format!("{path}: Too long: may not be more than 1 byte");
    let expected = [
        too_long("b"),
        too_long("keyed[1].v"),
        too_long("list[0]"),
        "new: Required value".to_owned(),
    ];
    assert_eq!(errors_of(&schema, &new, Some(&old)), expected);
}

#[test]
fn comparisons_have_a_limit() {
    let mut alternatives = vec![json!({"maximum": 0}); 1_000];
    alternatives.push(json!({"maximum": 1}));
    let schema = json!({"type": "object", "properties": {"list": {"type": "array", "items": {"anyOf": alternatives}}}});
    let small = json!({"list": [0, 0]});
    assert_eq!(errors_of(&schema, &small, None), [""; 0]);
    let large = json!({"list": vec![1; limits::COMPARISONS / 1_000]});
    let expected = "<nil>: Internal error: the schema compares parts of this object too often";
    assert_eq!(errors_of(&schema, &large, None), [expected]);
}

#[test]
fn undeclared_fields_count_as_comparisons() {
    let schema = json!({"type": "object", "allOf": vec![json!({"minProperties": 1}); 1_000]});
    let fields = (0..6_000).map(|index| (format!("k{index}"), Value::Null));
    let expected = "<nil>: Internal error: the schema compares parts of this object too often";
    assert_eq!(errors_of(&schema, &Value::Object(fields.collect()), None), [expected]);
}

#[test]
fn errors_do_not_multiply_long_keys_or_schemas() {
    let long = "k".repeat(50_000);
    let value = json!({ long.as_str(): vec![1; 1_000] });
    for items in [
        json!({"type": "string"}),
        json!({"maximum": 0}),
        json!({"not": {"maximum": 1}}),
        json!({"anyOf": [{"maximum": 0}]}),
        json!({"enum": [long]}),
    ] {
        let schema = json!({"type": "object", "additionalProperties": {"type": "array", "items": items}});
        let errors = errors_of(&schema, &value, None);
        assert!(!errors.is_empty());
        assert!(errors.concat().len() < 2 * limits::ERRORS_SIZE_BYTES);
        assert!(errors.iter().all(|error| error.len() < 2 * long.len()));
    }
}

#[test]
fn many_unchanged_errors_do_not_hide_a_new_one() {
    let text = json!({"type": "string"});
    let schema = json!({"type": "object", "properties": {"a": {"type": "array", "items": text}, "field": text}});
    let list = vec![1; 2 * limits::FIELD_ERRORS];
    let (old, new) = (json!({ "a": list }), json!({"a": list, "field": 1}));
    assert_eq!(errors_of(&schema, &new, Some(&old)), [type_error("string", "integer")]);
}

#[test]
fn an_old_item_corresponds_to_one_new_item() {
    let schema = json!({
        "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
        "items": {"type": "object", "properties": {"k": {"type": "string"}, "v": {"type": "integer"}}},
    });
    let node = build(Props::of(&schema).expect("a schema"));
    let list = json!([{"k": "a", "v": 1}, {"k": "a", "v": 2}]);
    let old = Old::new(&list, &node);
    let mut items = old.items();
    let taken = [(); 3].map(|()| items.take(&list[0]).map(|old| old.value));
    assert_eq!(taken, [Some(&list[0]), Some(&list[1]), None]);
    assert!(old.equals(&list));
    assert!(!old.equals(&json!([list[0], list[0]])));
}
