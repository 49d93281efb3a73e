//! Compares scalars with the result of `kubectl` 1.32. `kubectl_scalars.json` lists `[TEXT, VALUE]`, or `[TEXT]` if
//! kubectl refuses the text.

use serde_json::json;

use super::*;

/// Limits for small documents.
pub(in crate::yaml) const BOUNDS: Bounds = Bounds {
    bytes: 10_000,
    depth: 5,
    documents: 3,
    aliases: 4,
    nodes: 100,
};

fn one(text: &str) -> Result<Value, YamlError> {
    let mut documents = read(text, &BOUNDS)?;
    assert_eq!(documents.len(), 1, "{text:?}");
    Ok(documents.remove(0).value)
}

/// Compares numbers by value: `1` equals `1.0`.
fn same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => a == b || a.as_f64() == b.as_f64(),
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b)),
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(key, a)| b.get(key).is_some_and(|b| same(a, b)))
        }
        (a, b) => a == b,
    }
}

#[test]
fn scalars_are_read_as_kubectl_reads_them() {
    let table: Vec<Vec<Value>> = serde_json::from_str(include_str!("../kubectl_scalars.json")).expect("a table");
    assert!(table.len() > 200, "{}", table.len());
    let mut wrong = Vec::new();
    for row in table {
        let text = row[0].as_str().expect("a text");
        let found = one(&format!("v: {text}\n")).ok().map(|value| value["v"].clone());
        let fits = match (&found, row.get(1)) {
            (Some(found), Some(expected)) => same(found, expected),
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        };
        if !fits {
            wrong.push(format!("{text:?} is {found:?}, not {:?}", row.get(1)));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn whole_numbers_stay_whole() {
    let read = one("a: 0400\nb: 5.0\nc: 1e3\nd: 9007199254740993\n").expect("YAML");
    assert_eq!(read.to_string(), r#"{"a":256,"b":5,"c":1000,"d":9007199254740993}"#);
}

/// The expected values are from `kubectl`.
#[test]
fn keys_and_merges() {
    for (text, expected) in [
        (
            "{1: a, yes: b, 1.5: c, 2001-01-01: e, 0x10: f, 'no': g}",
            json!({"1": "a", "true": "b", "1.5": "c", "2001-01-01": "e", "16": "f", "no": "g"}),
        ),
        (
            "{base: &b {x: 1, z: 2}, more: {<<: *b, z: 3}, again: {z: 3, <<: *b}}",
            json!({"base": {"x": 1, "z": 2}, "more": {"x": 1, "z": 3}, "again": {"x": 1, "z": 2}}),
        ),
        (
            "{base: &b {x: 1}, list: {<<: [*b, {x: 9, z: 1}]}}",
            json!({"base": {"x": 1}, "list": {"x": 1, "z": 1}}),
        ),
        ("{'<<': 5, a: <<}", json!({"<<": 5, "a": "<<"})),
        ("!!set {a, b}", json!({"a": null, "b": null})),
    ] {
        assert_eq!(one(text).expect(text), expected, "{text}");
    }
    for text in ["{~: a}", "{[a]: b}", "{<<: 5}", "&a [1, *a]", "a: *b"] {
        assert!(read(text, &BOUNDS).is_err(), "{text}");
    }
}

#[test]
fn a_key_that_stands_twice_is_told_and_the_last_one_counts() {
    let documents = read("a: 1\nb: {c: 1, c: 2}\na: 3\n", &BOUNDS).expect("YAML");
    assert_eq!(documents[0].value, json!({"a": 3, "b": {"c": 2}}));
    let told: Vec<String> = documents[0].duplicates.iter().map(ToString::to_string).collect();
    let expected = [
        "line 2: key \"c\" already set in map",
        "line 3: key \"a\" already set in map",
    ];
    assert_eq!(told, expected);
    // Merged keys can be replaced.
    let merged = read("a: &a {x: 1}\nb: {<<: *a, x: 2}\n", &BOUNDS).expect("YAML");
    assert_eq!(merged[0].duplicates, []);
}

#[test]
fn documents_are_counted() {
    let read = |text: &str| {
        let documents = read(text, &BOUNDS)?;
        Ok::<_, YamlError>(documents.into_iter().map(|d| (d.number, d.value)).collect::<Vec<_>>())
    };
    let expected = [(1, json!({"a": 1})), (3, json!(["x"]))];
    assert_eq!(read("a: 1\n---\n# nothing\n---\n- x\n...\n").expect("YAML"), expected);
    assert_eq!(read("").expect("YAML"), []);
    let text = "\u{feff}a: 1\r\nb: |\r\n  one\r\n  two\r\n";
    assert_eq!(read(text).expect("YAML"), [(1, json!({"a": 1, "b": "one\ntwo\n"}))]);
}

#[test]
fn errors_say_where() {
    for (text, document, line) in [
        ("a: [1\n", 1, None),
        ("a: 1\n---\nb: {\n", 2, None),
        ("a: b: c\n", 1, Some(1)),
        ("a: 1\nb: !!int x\n", 1, Some(2)),
    ] {
        let error = read(text, &BOUNDS).expect_err(text);
        assert_eq!(error.document, document, "{text:?}: {error}");
        if let Some(line) = line {
            assert_eq!(error.position.map(|p| p.0), Some(line), "{text:?}: {error}");
        }
        assert!(!error.to_string().contains('\n') && !error.reason.is_empty(), "{error}");
    }
}

#[test]
fn bounds_are_met_exactly() {
    let nested = |levels: usize| "[".repeat(levels) + &"]".repeat(levels);
    let blocks = |levels: usize| -> String { (0..levels).map(|level| " ".repeat(level) + "a:\n").collect() };
    let anchors = |count: usize| -> String { (0..count).map(|index| format!("k{index}: &a{index} x\n")).collect() };
    let aliases = |count: usize| format!("a: &a x\nb: [{}]", vec!["*a"; count].join(","));
    // The list itself counts too.
    let nodes = |count: usize| format!("[{}]", vec!["1"; count - 1].join(","));
    let texts = |bytes: usize| format!("a: &a {}\nb: [*a]", "x".repeat((bytes - 2) / 2));
    let documents = |count: usize| "a\n---\n".repeat(count - 1) + "a\n";
    for (name, text, most) in [
        ("depth", &nested as &dyn Fn(usize) -> String, BOUNDS.depth),
        ("depth of blocks", &blocks, BOUNDS.depth),
        ("anchors", &anchors, BOUNDS.aliases),
        ("aliases", &aliases, BOUNDS.aliases),
        ("nodes", &nodes, BOUNDS.nodes),
        ("bytes", &texts, BOUNDS.bytes),
        ("documents", &documents, BOUNDS.documents),
    ] {
        read(&text(most), &BOUNDS).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(read(&text(most + 2), &BOUNDS).is_err(), "{name}");
    }
}

#[test]
fn values_are_counted_for_each_anchor_around_them() {
    let items = "x,".repeat(40);
    assert!(one(&format!("&a [&b [{items}x]]")).is_ok());
    let error = one(&format!("&a [&b [&c [{items}x]]]")).expect_err("three copies");
    assert_eq!(error.reason, "its nested anchors are too large");
}

#[test]
fn aliases_of_aliases_are_counted_as_often_as_they_repeat() {
    let bounds = Bounds { aliases: 100, ..BOUNDS };
    let mut bomb = "a0: &a0 [x,x,x,x]\n".to_owned();
    for level in 1..5 {
        let below = vec![format!("*a{}", level - 1); 4].join(",");
        bomb += &format!("a{level}: &a{level} [{below}]\n");
    }
    let error = read(&bomb, &bounds).expect_err("a bomb");
    assert!(error.reason.contains("more than 100 values"), "{error}");
}
