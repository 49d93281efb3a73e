//! Hostile expressions: each limit holds, and what is within it works with little stack.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::thread;

use serde_json::{Value as Json, json};
use trireme_cel::{
    Bindings, Budget, Declarations, EvaluationError, Program, Type, Value,
    limits::{
        CALL_COST, DYNAMIC_REGEXES, EXPRESSION_CHARACTERS, EXPRESSION_NESTING, MATCH_CONDITIONS_COST, OBJECT_COST,
        TREE_HEIGHT,
    },
};

/// Size of the stacks of the server's threads.
const STACK_BYTES: usize = 2 << 20;

fn compile(text: &str) -> Result<Program, String> {
    let declarations = Declarations::new().with("self", Type::Dyn);
    Program::compile(text, &declarations).map_err(|error| error.to_string())
}

fn evaluate(text: &str, data: &Json) -> Result<Json, EvaluationError> {
    let program = compile(text).unwrap();
    let mut bindings = Bindings::new();
    bindings.bind("self", Value::from_data(data));
    let value = program.evaluate(&bindings, &mut Budget::for_object())?;
    Ok(value.to_json().unwrap())
}

/// Runs a test with the stack of a server's thread.
fn with_little_stack(test: impl FnOnce() + Send + 'static) {
    thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(test)
        .unwrap()
        .join()
        .unwrap();
}

#[test]
fn the_deepest_expressions_fit_on_the_stack() {
    with_little_stack(|| {
        let most = EXPRESSION_NESTING as usize;
        for (open, inner, close) in [
            ("(", "1", ")"),
            ("[", "1", "]"),
            ("{'a': ", "1", "}"),
            ("-(", "1", ")"),
            ("size('' + string(", "1", "))"),
            ("(self ? ", "1", " : 2)"),
        ] {
            let nested = |count| format!("{}{inner}{}", open.repeat(count), close.repeat(count));
            assert!(compile(&nested(most + 1)).is_err(), "{open}");
            let program = (1..=most).rev().find_map(|count| compile(&nested(count)).ok()).unwrap();
            let mut bindings = Bindings::new();
            bindings.bind("self", Value::Bool(true));
            program.evaluate(&bindings, &mut Budget::for_object()).unwrap();
        }
        // Loops are several nodes high.
        let mut count = 0;
        let mut deepest = "self".to_owned();
        while let Ok(program) = compile(&format!("[1].exists(x, {deepest})")) {
            deepest = format!("[1].exists(x, {deepest})");
            let mut bindings = Bindings::new();
            bindings.bind("self", Value::Bool(true));
            program.evaluate(&bindings, &mut Budget::for_object()).unwrap();
            count += 1;
        }
        assert!(count > 20, "{count}");
    });
}

#[test]
fn chains_are_bounded() {
    with_little_stack(|| {
        let most = TREE_HEIGHT as usize;
        assert!(compile(&format!("self{}", ".a".repeat(most - 1))).is_ok());
        assert!(compile(&format!("self{}", ".a".repeat(most))).is_err());
        assert!(compile(&format!("1{}", " + 1".repeat(most - 1))).is_ok());
        assert!(compile(&format!("1{}", " + 1".repeat(most))).is_err());
        let text = |length: usize| format!("'{}'", "a".repeat(length - 2));
        assert!(compile(&text(EXPRESSION_CHARACTERS)).is_ok());
        assert!(compile(&text(EXPRESSION_CHARACTERS + 1)).is_err());
    });
}

#[test]
fn definitions_are_bounded_together() {
    with_little_stack(|| {
        let mut declarations = Declarations::new().with_definitions("variables", "variables");
        let sum = " + 1".repeat(97);
        declarations.define("v0", &format!("1{sum}")).unwrap();
        let mut last = 0;
        while declarations
            .define(&format!("v{}", last + 1), &format!("variables.v{last}{sum}"))
            .is_ok()
        {
            last += 1;
        }
        assert_eq!(last, 4, "five times 98 nodes and an access each");
        let program = Program::compile("variables.v4", &declarations).unwrap();
        let mut bindings = Bindings::new();
        bindings.bind_definitions(&declarations);
        let mut budget = Budget::for_object();
        let value = program.evaluate(&bindings, &mut budget).unwrap();
        assert_eq!(value.to_json().unwrap(), json!(1 + 97 * 5));
        // Each definition is evaluated once.
        let before = budget.remaining();
        program.evaluate(&bindings, &mut budget).unwrap();
        assert_eq!(before - budget.remaining(), 2);
        assert!(declarations.define("v0", "1").is_err(), "the name is taken");
    });
}

#[test]
fn costs_are_bounded() {
    let data = json!(vec![1; 2000]);
    let error = evaluate("self.all(x, self.all(y, x == y))", &data).unwrap_err();
    assert_eq!(error, EvaluationError::CallLimit);
    let program = compile("self.all(x, self.all(y, x == y))").unwrap();
    for (mut budget, limit) in [
        (Budget::for_object(), OBJECT_COST),
        (Budget::for_match_conditions(), MATCH_CONDITIONS_COST),
    ] {
        assert_eq!(budget.remaining(), limit);
        let mut bindings = Bindings::new();
        bindings.bind("self", Value::from_data(&data));
        for _ in 0..(limit - 1) / CALL_COST {
            assert_eq!(
                program.evaluate(&bindings, &mut budget).unwrap_err(),
                EvaluationError::CallLimit
            );
        }
        assert_eq!(
            program.evaluate(&bindings, &mut budget).unwrap_err(),
            EvaluationError::BudgetSpent
        );
    }
}

#[test]
fn work_without_a_price_is_bounded() {
    let patterns: Vec<_> = (0..=DYNAMIC_REGEXES).map(|number| format!("a{number}")).collect();
    let error = evaluate("self.all(pattern, !'b'.matches(pattern))", &json!(patterns)).unwrap_err();
    assert_eq!(error, EvaluationError::CallLimit);
    let fewer = json!(patterns[1..]);
    assert_eq!(
        evaluate("self.all(pattern, !'b'.matches(pattern))", &fewer),
        Ok(json!(true))
    );
    let pattern = json!("(a{100}){100}");
    assert!(evaluate("'a'.matches(self)", &pattern).is_err());
}

#[test]
fn values_with_shared_parts_count_in_full() {
    let long_text = json!("a".repeat(1_000));
    for (doubled, last) in [
        ("[a, a]", "a == a"),
        ("[a, a]", "a"),
        ("[a, a]", "a.flatten(30).size()"),
        ("[a, a]", "'%s'.format([a]).size()"),
        ("{'x': a, 'y': a}", "a"),
        ("a + a", "a.size()"),
    ] {
        let steps = format!("cel.bind(a, dyn({doubled}), ").repeat(20);
        let text = format!("cel.bind(a, dyn([self]), {steps}{last}{})", ")".repeat(20));
        let mut bindings = Bindings::new();
        bindings.bind("self", Value::from_data(&long_text));
        let outcome = compile(&text).unwrap().evaluate(&bindings, &mut Budget::for_device());
        assert_eq!(outcome.err(), Some(EvaluationError::CallLimit), "{doubled}, {last}");
    }
}

#[test]
fn definitions_share_the_work_of_their_reader() {
    let mut declarations = Declarations::new()
        .with("self", Type::Dyn)
        .with_definitions("variables", "variables");
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    for name in names {
        declarations.define(name, "lists.range(self).size()").unwrap();
    }
    let count = json!(100);
    let sum = names.map(|name| format!("variables.{name}")).join(" + ");
    for (text, is_allowed) in [("variables.a", true), (sum.as_str(), false)] {
        let program = Program::compile(text, &declarations).unwrap();
        let mut bindings = Bindings::new();
        bindings.bind("self", Value::from_data(&count));
        bindings.bind_definitions(&declarations);
        let outcome = program.evaluate(&bindings, &mut Budget::for_device());
        assert_eq!(outcome.is_ok(), is_allowed, "{text}");
    }
}

#[test]
fn sorting_puts_nan_last() {
    let list = "lists.range(30).map(i, i % 3 == 0 ? 0.0 / 0.0 : double(i * 7 % 31))";
    for sort in ["sort()", "sortBy(x, x)"] {
        let text = format!("{list}.{sort}.slice(0, 20).isSorted()");
        assert_eq!(evaluate(&text, &Json::Null).unwrap(), json!(true), "{sort}");
    }
}

#[test]
fn a_local_time_after_the_last_year_is_written_in_utc() {
    let text = "string(timestamp('9999-12-31T23:00:00+05:00') + duration('2h'))";
    assert_eq!(evaluate(text, &Json::Null).unwrap(), json!("9999-12-31T20:00:00Z"));
}
