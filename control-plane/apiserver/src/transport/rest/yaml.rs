//! Converts YAML to JSON within limits, and JSON to YAML (invariant I9). All other code handles only JSON.

use serde_json::Value;
use trireme_base::{limits, status::ApiError};
use trireme_proto::yaml::{self, Bounds, Document};
use trireme_registry::admission::Validation;

/// Limits of one document.
const BOUNDS: Bounds = Bounds {
    bytes: limits::REQUEST_MAX_BYTES,
    depth: trireme_apimachinery::limits::JSON_DEPTH,
    documents: 1,
    aliases: limits::YAML_ALIASES_MAX,
    nodes: limits::YAML_NODES_MAX,
};

/// A document converted to JSON.
#[derive(Debug)]
pub(super) struct Read {
    /// The JSON text.
    pub(super) json: Vec<u8>,
    /// Warnings for the user.
    pub(super) warnings: Vec<String>,
}

/// Returns true if the conversion of a body can take long. With aliases, that of a small one can.
pub(super) fn is_slow(body: &[u8]) -> bool {
    body.len() > limits::YAML_QUICK_BYTES || may_have_aliases(body)
}

/// Estimates the memory that the conversion of a body can take.
pub(super) fn working_bytes(body: &[u8]) -> usize {
    if may_have_aliases(body) {
        usize::MAX
    } else {
        body.len() * limits::YAML_BYTES_A_BYTE
    }
}

fn may_have_aliases(body: &[u8]) -> bool {
    body.contains(&b'&') && body.contains(&b'*')
}

/// Converts the only document of a body.
///
/// # Errors
/// `BadRequest` for invalid YAML, for duplicate keys unless they are allowed, and above a limit.
pub(super) fn read(body: &[u8], validation: Validation) -> Result<Read, ApiError> {
    let refused = |error: &dyn std::fmt::Display| ApiError::bad_request(format!("yaml: {error}"));
    let text = std::str::from_utf8(body).map_err(|error| refused(&error))?;
    let document = yaml::read(text, &BOUNDS)
        .map_err(|error| refused(&error))?
        .into_iter()
        .next();
    let Document { value, duplicates, .. } = document.unwrap_or_default();
    let warnings = match (validation, duplicates.first()) {
        (Validation::Strict, Some(duplicate)) => return Err(refused(duplicate)),
        (Validation::Warn, Some(_)) => duplicates
            .iter()
            .map(|duplicate| format!("yaml: {duplicate}"))
            .collect(),
        _ => Vec::new(),
    };
    let json = serde_json::to_vec(&value)
        .map_err(|error| ApiError::bad_request(format!("the YAML document has no JSON: {error}")))?;
    if json.len() > limits::REQUEST_MAX_BYTES {
        let limit = limits::REQUEST_MAX_BYTES;
        return Err(ApiError::too_large(format!(
            "Request entity too large: limit is {limit}, and with its aliases the document has more"
        )));
    }
    Ok(Read { json, warnings })
}

/// Converts a JSON document to YAML.
///
/// # Errors
/// `InternalError` if it cannot be converted.
pub(super) fn write(json: &[u8]) -> Result<String, ApiError> {
    let value: Value =
        serde_json::from_slice(json).map_err(|error| ApiError::internal("an answer is no JSON").context(error))?;
    Ok(yaml::to_string(&value))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn value(text: &str) -> Value {
        let read = read(text.as_bytes(), Validation::Strict).unwrap_or_else(|error| panic!("{text}: {error}"));
        serde_json::from_slice(&read.json).expect("JSON")
    }

    #[test]
    fn documents_as_people_write_them() {
        assert_eq!(value("a: 1\r\nb: |\r\n  one\r\n"), json!({"a": 1, "b": "one\n"}));
        assert_eq!(
            value("\u{feff}---\na: 'y'\nb: no\nc: 0400\n"),
            json!({"a": "y", "b": false, "c": 256})
        );
        assert_eq!(
            value("base: &b {x: 1}\nmore: {<<: *b, z: 2}\n"),
            json!({"base": {"x": 1}, "more": {"x": 1, "z": 2}})
        );
        assert_eq!(value("{\"a\": null}"), json!({"a": null}));
    }

    #[test]
    fn a_key_that_stands_twice() {
        let text = b"a: 1\na: 2\n";
        assert!(read(text, Validation::Strict).is_err());
        let warned = read(text, Validation::Warn).expect("the last one counts");
        assert_eq!((warned.json.as_slice(), warned.warnings.len()), (&b"{\"a\":2}"[..], 1));
        let silent = read(text, Validation::Ignore).expect("the last one counts");
        assert_eq!(silent.warnings, Vec::<String>::new());
    }

    #[test]
    fn attacks_end_early() {
        let deep = "[".repeat(10_000) + &"]".repeat(10_000);
        let mut bomb = "a0: &a0 [x,x,x,x,x,x,x,x,x,x]\n".to_owned();
        for level in 1..10 {
            let below = vec![format!("*a{}", level - 1); 10].join(",");
            bomb += &format!("a{level}: &a{level} [{below}]\n");
        }
        let long = format!("a: &a {}\n{}", "x".repeat(1 << 20), "b: *a\n".repeat(3));
        let aliases = format!("a: &a x\nb: [{}]", "*a,".repeat(limits::YAML_ALIASES_MAX + 1));
        let nodes = format!("[{}]", "1,".repeat(limits::YAML_NODES_MAX + 1));
        for text in [&deep, &bomb, &long, &aliases, &nodes, "a: [", "a: 1\n---\nb: 2\n"] {
            for validation in [Validation::Strict, Validation::Ignore] {
                let error = read(text.as_bytes(), validation).expect_err("refused");
                assert!(matches!(error.reason().http_code(), 400 | 413), "{error}");
            }
        }
    }

    #[test]
    fn limits_are_met_exactly() {
        let anchors = |count: usize| -> String { (0..count).map(|index| format!("k{index}: &a{index} x\n")).collect() };
        let aliases = |count: usize| format!("a: &a x\nall: [{}]\n", vec!["*a"; count].join(","));
        let depth = |levels: usize| "[".repeat(levels) + &"]".repeat(levels);
        // The list itself is one of them.
        let nodes = |count: usize| format!("[{}1]", "1,".repeat(count - 2));
        for (name, text, most) in [
            (
                "aliases",
                &aliases as &dyn Fn(usize) -> String,
                limits::YAML_ALIASES_MAX,
            ),
            ("anchors", &anchors, limits::YAML_ALIASES_MAX),
            ("depth", &depth, trireme_apimachinery::limits::JSON_DEPTH),
            ("nodes", &nodes, limits::YAML_NODES_MAX),
        ] {
            read(text(most).as_bytes(), Validation::Ignore).unwrap_or_else(|error| panic!("{name}: {error}"));
            let error = read(text(most + 1).as_bytes(), Validation::Ignore).expect_err(name);
            assert_eq!(
                error.reason(),
                trireme_base::status::Reason::BadRequest,
                "{name}: {error}"
            );
        }
    }

    #[test]
    fn what_is_written_is_read_back() {
        let text = [
            "",
            " ",
            "1",
            "1.0",
            "1e3",
            "0x1f",
            "true",
            "no",
            "y",
            "null",
            "~",
            "- a",
            "a: b",
            "#",
            "&a",
            "*a",
            "!x",
            "%",
            "@",
            "`",
            "'",
            "\"",
            "\\",
            "a\nb\n",
            "\n",
            " a",
            "a ",
            "{}",
            "[]",
            "2001-01-01",
            "<<",
            "=",
            ".inf",
            "\u{7f}",
            "\u{85}",
            "é\u{2028}",
            "-",
            "?",
            "---",
            "...",
            "012",
            "+1",
            "1_000",
            "a\tb",
            "\u{0}",
        ];
        for part in text {
            for value in [json!({"k": part}), json!([part]), json!({part: {"x": [[part], {}]}})] {
                let yaml = write(value.to_string().as_bytes()).expect("YAML");
                let read =
                    read(yaml.as_bytes(), Validation::Strict).unwrap_or_else(|error| panic!("{yaml:?}: {error}"));
                let back: Value = serde_json::from_slice(&read.json).expect("JSON");
                assert_eq!(back, value, "{yaml:?}");
            }
        }
        let numbers =
            json!({"a": 0, "b": -5, "c": 1.5, "d": 9_007_199_254_740_993_i64, "e": true, "f": null, "g": [], "h": {}});
        assert_eq!(value(&write(numbers.to_string().as_bytes()).expect("YAML")), numbers);
    }

    #[test]
    fn large_bodies_and_aliases_are_slow() {
        assert!(!is_slow(b"verbs: ['*']"));
        assert!(is_slow(b"[&a x, *a]"));
        assert!(!is_slow(&[b' '; limits::YAML_QUICK_BYTES]));
        assert!(is_slow(&[b' '; limits::YAML_QUICK_BYTES + 1]));
    }
}
