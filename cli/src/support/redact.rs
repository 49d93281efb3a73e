//! Hides secrets in texts and objects that are given to other people.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::{Map, Value};

/// Replacement for a secret.
const HIDDEN: &str = "<hidden>";

/// Fields of objects in which people put passwords, or that only repeat others.
const OPEN_FIELDS: [&str; 8] = [
    "annotations",
    "args",
    "binaryData",
    "command",
    "data",
    "httpHeaders",
    "managedFields",
    "stringData",
];

static PATTERNS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    [
        // Join tokens.
        (r"(trireme\.(?:server|node)\.)[0-9a-f]{64}\.\w+\.\w+", "${1}<hidden>"),
        (
            r"(?s)(-----BEGIN [A-Z ]*PRIVATE KEY-----).*?(?:-----END [A-Z ]*PRIVATE KEY-----|$)",
            "${1}<hidden>",
        ),
        // Tokens of service accounts and OpenID Connect.
        (r"eyJ[\w-]+\.[\w-]+\.[\w-]+", HIDDEN),
        // Credentials in URLs and in headers, and recovery keys.
        (r"(://)[^/@\s:]*:[^/@\s]+@", "${1}<hidden>@"),
        (r"\b(Bearer )[\w.~+/=-]{8,}", "${1}<hidden>"),
        (r"(trireme-recovery-[0-9a-f]{8}-)[0-9a-f]+", "${1}<hidden>"),
        // Queries of URLs, such as that of a failed probe in an event.
        (r#"(https?://[^\s"?]*\?)[^\s"\\]+"#, "${1}<hidden>"),
        // Bootstrap tokens.
        (r"\b([a-z0-9]{6}\.)[a-z0-9]{16}\b", "${1}<hidden>"),
        (
            r#"(?i)((?:password|passwd|secret|token|(?:api|access|secret)[-_]?key|key-data)["']?[ \t]*[:=][ \t]*["']?)[^\s"',]+"#,
            "${1}<hidden>",
        ),
    ]
    .into_iter()
    .filter_map(|(pattern, replacement)| Some((Regex::new(pattern).ok()?, replacement)))
    .collect()
});

/// Hides everything in a text that looks like a secret.
pub(crate) fn text(text: &str) -> String {
    let patterns = PATTERNS.iter();
    patterns.fold(text.to_owned(), |text, (pattern, replacement)| {
        pattern.replace_all(&text, *replacement).into_owned()
    })
}

/// Hides the fields of an object that can contain anything, such as variables and arguments.
pub(crate) fn object(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(object),
        Value::Object(fields) => {
            for (name, field) in fields {
                match field {
                    Value::Array(variables) if name == "env" => {
                        variables.iter_mut().filter_map(Value::as_object_mut).for_each(variable);
                    }
                    // Probes and hooks have the query of their URL there.
                    Value::String(path) if name == "path" => {
                        if let Some(at) = path.find('?') {
                            path.replace_range(at + 1.., HIDDEN);
                        }
                    }
                    field if OPEN_FIELDS.contains(&name.as_str()) => *field = HIDDEN.into(),
                    field => object(field),
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Hides the value of an environment variable.
fn variable(variable: &mut Map<String, Value>) {
    if let Some(value) = variable.get_mut("value") {
        *value = HIDDEN.into();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_pattern_is_valid() {
        assert_eq!(PATTERNS.len(), 9);
    }

    #[test]
    fn secrets_are_hidden_in_texts() {
        let token = format!("trireme.node.{}.abc123.s3cret", "0f".repeat(32));
        for (secret, expected) in [
            (token.as_str(), "join with trireme.node.<hidden> now"),
            (
                "-----BEGIN PRIVATE KEY-----\nMIIE\n-----END PRIVATE KEY-----",
                "join with -----BEGIN PRIVATE KEY-----<hidden> now",
            ),
            ("eyJhbGciOi.eyJpc3Mi.c2ln", "join with <hidden> now"),
            ("abcdef.0123456789abcdef", "join with abcdef.<hidden> now"),
            ("https://ann:pw@a.test/b", "join with https://<hidden>@a.test/b now"),
            (
                r#"Get \"http://10.0.0.7:80/ready?k=1&l=2\": reset"#,
                r#"join with Get \"http://10.0.0.7:80/ready?<hidden>\": reset now"#,
            ),
            ("Bearer 0123456789", "join with Bearer <hidden> now"),
            ("SECRET_ACCESS_KEY=a/b", "join with SECRET_ACCESS_KEY=<hidden> now"),
            (
                "trireme-recovery-0a0b0c0d-ff00",
                "join with trireme-recovery-0a0b0c0d-<hidden> now",
            ),
            ("DB_PASSWORD=hunter2", "join with DB_PASSWORD=<hidden> now"),
            (
                "\"client-key-data\": \"TUlJ\"",
                "join with \"client-key-data\": \"<hidden>\" now",
            ),
        ] {
            assert_eq!(text(&format!("join with {secret} now")), expected);
        }
        let harmless =
            "term 4, leader oar-1, revision 1234567890123456, 10.0.0.1:6443, serviceAccountToken:\n  path: a\n";
        assert_eq!(text(harmless), harmless);
    }

    #[test]
    fn secrets_are_hidden_in_objects() {
        let mut pod = json!({
            "metadata": {"name": "a", "annotations": {"x": "secret"}},
            "spec": {"containers": [{
                "image": "b",
                "args": ["secret"],
                "env": [{"name": "C", "value": "secret"}, {"name": "D", "valueFrom": {"secretKeyRef": {"name": "e"}}}],
                "livenessProbe": {"exec": {"command": ["secret"]}},
                "readinessProbe": {"httpGet": {"path": "/ready?k=1"}},
                "lifecycle": {"preStop": {"httpGet": {"path": "/stop?k=2"}}},
            }]},
            "status": {"phase": "Running"},
        });
        object(&mut pod);
        let shown = pod.to_string();
        assert!(!shown.contains("\"secret\""), "{shown}");
        for kept in [
            "Running",
            "\"b\"",
            "\"C\"",
            "secretKeyRef",
            "\"/ready?<hidden>\"",
            "\"/stop?<hidden>\"",
        ] {
            assert!(shown.contains(kept), "{kept}: {shown}");
        }
    }
}
