//! Rules on objects: where they run, what they see, and what they report.

use serde_json::{Value, json};
use trireme_cel::Budget;

use super::*;
use crate::{
    building::{Patterns, build_with},
    field_error::FieldErrors,
    node::Node,
    props::Props,
    validation::correlation::Old,
};

fn compile(schema: &Value) -> Node {
    let props = Props::of(schema).expect("a schema");
    let mut node = build_with(props, &mut Patterns::default());
    attach(&mut node, props, true);
    node
}

/// Returns errors and warnings.
fn evaluated(schema: &Value, object: &Value, old: Option<&Value>) -> (Vec<String>, Vec<String>) {
    let node = compile(schema);
    let mut errors = FieldErrors::default();
    let old = old.map(|old| Old::new(old, &node));
    let budget = &mut Budget::for_object();
    let warnings = evaluate(&node, object, old, Ratcheting::Warn, budget, &mut errors);
    let errors = errors.into_errors().iter().map(ToString::to_string).collect();
    (errors, warnings)
}

/// Checks the errors of a field with one rule.
#[track_caller]
#[expect(clippy::needless_pass_by_value, reason = "callers write JSON in place")]
fn check(mut field: Value, rule: Value, value: &Value, old: Option<&Value>, expected: &[&str]) {
    field["x-kubernetes-validations"] = json!([rule]);
    let schema = json!({"type": "object", "properties": {"f": field}});
    let old = old.map(|old| json!({ "f": old }));
    let (errors, _) = evaluated(&schema, &json!({ "f": value }), old.as_ref());
    assert_eq!(errors, expected, "{rule}");
}

#[test]
fn failures_have_message_reason_and_place() {
    let integer = json!({"type": "integer"});
    for (rule, expected) in [
        (
            json!({"rule": "self > 0"}),
            "f: Invalid value: 0: failed rule: self > 0",
        ),
        (
            json!({"rule": "self > 0", "message": " positive "}),
            "f: Invalid value: 0: positive",
        ),
        (
            json!({"rule": "self > 0", "message": "x", "messageExpression": "'not ' + string(self)"}),
            "f: Invalid value: 0: not 0",
        ),
        // An empty text is no message.
        (
            json!({"rule": "self > 0", "message": "x", "messageExpression": "''"}),
            "f: Invalid value: 0: x",
        ),
        (
            json!({"rule": "self > 0", "message": "x", "messageExpression": "string(1 / self)"}),
            "f: Invalid value: 0: x",
        ),
        (
            json!({"rule": "self > 0", "message": "x", "reason": "FieldValueRequired"}),
            "f: Required value: x",
        ),
        (
            json!({"rule": "self > 0", "message": "x", "reason": "FieldValueForbidden"}),
            "f: Forbidden: x",
        ),
        (
            json!({"rule": "self > 0", "message": "x", "reason": "FieldValueDuplicate"}),
            "f: Duplicate value: 0",
        ),
    ] {
        check(integer.clone(), rule, &json!(0), None, &[expected]);
    }
    let object =
        json!({"type": "object", "properties": {"a": {"type": "object", "additionalProperties": {"type": "string"}}}});
    let rule = json!({"rule": "has(self.a)", "message": "x", "fieldPath": ".a['b']"});
    check(object, rule, &json!({}), None, &["f.a[b]: Invalid value: x"]);
    let root = json!({"type": "object", "x-kubernetes-validations": [{"rule": "self.metadata.name != 'a'"}]});
    let (errors, _) = evaluated(&root, &json!({"metadata": {"name": "a"}}), None);
    assert_eq!(errors, ["<nil>: Invalid value: failed rule: self.metadata.name != 'a'"]);
}

#[test]
fn rules_run_at_every_level() {
    let short = json!({"type": "string", "x-kubernetes-validations": [{"rule": "self.size() < 2", "message": "long"}]});
    let schema = json!({
        "type": "object",
        "properties": {
            "list": {"type": "array", "items": {"type": "object", "properties": {"a": short}}},
            "map": {"type": "object", "additionalProperties": short},
            "null": {"type": "string", "nullable": true, "x-kubernetes-validations": [{"rule": "false"}]},
        },
    });
    let object = json!({"list": [{"a": "x"}, {"a": "xx"}], "map": {"k": "xx", "l": "x"}, "null": null});
    let expected = [
        "list[1].a: Invalid value: \"xx\": long".to_owned(),
        "map[k]: Invalid value: \"xx\": long".to_owned(),
    ];
    assert_eq!(evaluated(&schema, &object, None).0, expected);
}

#[test]
fn transition_rules_need_an_old_value() {
    let text = || json!({"type": "string"});
    let rule = || json!({"rule": "self == oldSelf", "message": "immutable"});
    let (a, b) = (json!("a"), json!("b"));
    check(text(), rule(), &a, None, &[]);
    check(text(), rule(), &a, Some(&Value::Null), &[]);
    check(text(), rule(), &a, Some(&a), &[]);
    check(text(), rule(), &b, Some(&a), &["f: Invalid value: \"b\": immutable"]);
    let optional =
        || json!({"rule": "oldSelf.hasValue() || self == 'a'", "optionalOldSelf": true, "message": "first a"});
    check(text(), optional(), &b, None, &["f: Invalid value: \"b\": first a"]);
    check(text(), optional(), &a, None, &[]);
    check(text(), optional(), &b, Some(&b), &[]);
}

#[test]
fn items_are_compared_by_their_keys() {
    let size =
        json!({"type": "integer", "x-kubernetes-validations": [{"rule": "self >= oldSelf", "message": "shrinks"}]});
    let schema = json!({
        "type": "object",
        "properties": {
            "disks": {
                "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
                "items": {"type": "object", "properties": {"name": {"type": "string"}, "size": size}},
            },
        },
    });
    let old = json!({"disks": [{"name": "a", "size": 5}, {"name": "b", "size": 1}]});
    let new = json!({"disks": [{"name": "b", "size": 1}, {"name": "c", "size": 0}, {"name": "a", "size": 4}]});
    assert_eq!(
        evaluated(&schema, &new, Some(&old)).0,
        ["disks[2].size: Invalid value: 4: shrinks"]
    );
}

/// An object that was stored before a rule existed can still be changed elsewhere.
#[test]
fn unchanged_values_only_warn() {
    let rule = |rule: &str| json!([{"rule": rule, "message": "bad"}]);
    let schema = json!({
        "type": "object",
        "properties": {
            "a": {"type": "integer", "x-kubernetes-validations": rule("self > 0")},
            "b": {"type": "integer", "x-kubernetes-validations": rule("self > 0")},
            "list": {"type": "array", "items": {"type": "integer", "x-kubernetes-validations": rule("self > 0")}},
            "c": {"type": "integer", "x-kubernetes-validations": rule("self != oldSelf")},
        },
    });
    let old = json!({"a": 0, "b": 0, "c": 0, "list": [0]});
    let new = json!({"a": 0, "b": -1, "c": 0, "list": [0]});
    let (errors, warnings) = evaluated(&schema, &new, Some(&old));
    assert_eq!(errors, ["b: Invalid value: -1: bad", "c: Invalid value: 0: bad"]);
    assert_eq!(warnings, ["a: Invalid value: 0: bad", "list[0]: Invalid value: 0: bad"]);
}

#[test]
fn rules_that_cannot_run_are_errors() {
    let check_text = |rule: &str, expected: &str| {
        let value = json!("x");
        check(
            json!({"type": "string"}),
            json!({ "rule": rule }),
            &value,
            None,
            &[expected],
        );
    };
    check_text(
        "1 / self.indexOf('x') > 0",
        "f: Invalid value: \"string\": division by zero evaluating rule: 1 / self.indexOf('x') > 0",
    );
    let node = compile(&json!({"type": "object", "properties": {"f": {
        "type": "string", "x-kubernetes-validations": [{"rule": "self.foo"}],
    }}}));
    let mut errors = FieldErrors::default();
    evaluate(
        &node,
        &json!({"f": "x"}),
        None,
        Ratcheting::Warn,
        &mut Budget::for_object(),
        &mut errors,
    );
    let error = errors.into_errors().remove(0).to_string();
    assert!(
        error.starts_with("f: Invalid value: \"string\": rule compile error: compilation failed: "),
        "{error}"
    );
}

/// After the budget is spent, no further rule runs.
#[test]
fn the_budget_is_that_of_the_object() {
    // Kubernetes prices a match by the lengths of text and pattern: this one at 400,000 units.
    let pattern = format!("^(x|{})*$", "y".repeat(153));
    let rules = json!([{ "rule": format!("self.matches('{pattern}')") }]);
    let text = json!({"type": "string", "x-kubernetes-validations": rules});
    let schema = json!({"type": "object", "properties": {"texts": {"type": "array", "items": text}}});
    let object = json!({"texts": vec!["x".repeat(100_000); 30]});
    let (errors, _) = evaluated(&schema, &object, None);
    let expected = "validation failed due to running out of cost budget, no further validation rules will be run";
    assert_eq!(errors.len(), 1, "{errors:?}");
    assert!(errors[0].ends_with(expected), "{errors:?}");
}

#[test]
fn warnings_have_a_limit() {
    let items = json!({"type": "integer", "x-kubernetes-validations": [{"rule": "self > 0"}]});
    let schema = json!({"type": "object", "properties": {"f": {"type": "array", "items": items}}});
    let object = json!({"f": vec![0; 2 * crate::limits::RULE_WARNINGS]});
    let (errors, warnings) = evaluated(&schema, &object, Some(&object));
    assert_eq!((errors.len(), warnings.len()), (0, crate::limits::RULE_WARNINGS));
}
