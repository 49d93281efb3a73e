//! Tests of webhook configurations, with the messages of Kubernetes.

use serde_json::{Value, json};
use trireme_apimachinery::limits;

use super::{complaints, defaults::example, json_of, object};

/// Returns what is wrong with a webhook that is changed so, without the path of the webhook.
fn wrong(change: &Value) -> String {
    let mut configuration = example("ValidatingWebhookConfiguration");
    json_patch::merge(&mut configuration["webhooks"][0], change);
    complaints(&configuration).replace("webhooks[0].", "")
}

fn rule(change: &Value) -> Value {
    let mut rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]});
    json_patch::merge(&mut rule, change);
    json!({ "rules": [rule] })
}

#[test]
fn webhooks_need_a_name_an_address_and_no_side_effects() {
    let long = limits::WEBHOOK_TIMEOUT_SECONDS;
    for (change, expected) in [
        (json!({}), ""),
        (
            json!({"name": "a.b"}),
            "name: Invalid value: \"a.b\": should be a domain with at least three segments separated by dots\n",
        ),
        (json!({"name": null}), "name: Required value\n"),
        (json!({"timeoutSeconds": long}), ""),
        (
            json!({"timeoutSeconds": long + 1}),
            "timeoutSeconds: Invalid value: 31: the timeout value must be between 1 and 30 seconds\n",
        ),
        (
            json!({"timeoutSeconds": 0}),
            "timeoutSeconds: Invalid value: 0: the timeout value must be between 1 and 30 seconds\n",
        ),
        (
            json!({"sideEffects": null}),
            "sideEffects: Required value: must specify one of None, NoneOnDryRun\n",
        ),
        (
            json!({"sideEffects": "Some"}),
            "sideEffects: Unsupported value: \"Some\": supported values: \"None\", \"NoneOnDryRun\"\n",
        ),
        (
            json!({"failurePolicy": "No"}),
            "failurePolicy: Unsupported value: \"No\": supported values: \"Fail\", \"Ignore\"\n",
        ),
        (
            json!({"admissionReviewVersions": []}),
            "admissionReviewVersions: Required value: must specify one of v1, v1beta1\n",
        ),
        (
            json!({"admissionReviewVersions": ["v2"]}),
            "admissionReviewVersions: Invalid value: [\"v2\"]: must include at least one of v1, v1beta1\n",
        ),
        (
            json!({"admissionReviewVersions": ["v1", "v1"]}),
            "admissionReviewVersions[1]: Invalid value: \"v1\": duplicate version\n",
        ),
        (
            json!({"clientConfig": {"service": null}}),
            "clientConfig: Required value: exactly one of url or service is required\n",
        ),
        (
            json!({"clientConfig": {"url": "https://x"}}),
            "clientConfig: Required value: exactly one of url or service is required\n",
        ),
        (
            json!({"clientConfig": {"service": {"name": null}}}),
            "clientConfig.service.name: Required value: service name is required\n",
        ),
        (
            json!({"clientConfig": {"service": {"port": 0}}}),
            "clientConfig.service.port: Invalid value: 0: port is not valid: must be between 1 and 65535, inclusive\n",
        ),
        (
            json!({"clientConfig": {"service": {"path": "x"}}}),
            "clientConfig.service.path: Invalid value: \"x\": must start with a '/'\n",
        ),
        (
            json!({"clientConfig": {"service": {"path": "/a//b"}}}),
            "clientConfig.service.path: Invalid value: \"/a//b\": segment[1] may not be empty\n",
        ),
    ] {
        assert_eq!(wrong(&change), expected, "{change}");
    }
}

#[test]
fn urls_are_https_without_anything_secret() {
    let form = "; desired format: https://host[/path]";
    for (url, expected) in [
        ("https://example.com:8443/a/b", String::new()),
        (
            "http://x",
            format!("Invalid value: \"http\": 'https' is the only allowed URL scheme{form}\n"),
        ),
        (
            "https:///x",
            format!("Invalid value: \"\": host must be specified{form}\n"),
        ),
        (
            "https://me:secret@x/",
            "Invalid value: \"me:secret\": user information is not permitted in the URL\n".to_owned(),
        ),
        (
            "https://x/?a=1",
            "Invalid value: \"a=1\": query parameters are not permitted in the URL\n".to_owned(),
        ),
        (
            "https://x/#a",
            "Invalid value: \"a\": fragments are not permitted in the URL\n".to_owned(),
        ),
    ] {
        let found = wrong(&json!({"clientConfig": {"service": null, "url": url}}));
        assert_eq!(found.replace("clientConfig.url: ", ""), expected, "{url}");
    }
}

#[test]
fn rules_name_each_resource_once() {
    for (change, expected) in [
        (json!({"resources": ["pods", "pods/status", "*/scale"]}), ""),
        (json!({"resources": ["*", "pods/status"]}), ""),
        (json!({"operations": []}), "operations: Required value\n"),
        (
            json!({"operations": ["*", "CREATE"]}),
            "operations: Invalid value: [\"*\",\"CREATE\"]: if '*' is present, must not specify other operations\n",
        ),
        (
            json!({"apiGroups": ["*", "a"]}),
            "apiGroups: Invalid value: [\"*\",\"a\"]: if '*' is present, must not specify other API groups\n",
        ),
        (json!({"apiVersions": [""]}), "apiVersions[0]: Required value\n"),
        (json!({"resources": [""]}), "resources[0]: Required value\n"),
        (
            json!({"resources": ["*", "pods"]}),
            "resources: Invalid value: [\"*\",\"pods\"]: if '*' is present, must not specify other resources without subresources\n",
        ),
        (
            json!({"resources": ["*/*", "pods"]}),
            "resources: Invalid value: [\"*/*\",\"pods\"]: if '*/*' is present, must not specify other resources\n",
        ),
        (
            json!({"resources": ["pods/*", "pods/log"]}),
            "resources[1]: Invalid value: \"pods/log\": if 'pods/*' is present, must not specify pods/log\n",
        ),
        (
            json!({"resources": ["*/log", "pods/log"]}),
            "resources[1]: Invalid value: \"pods/log\": if '*/log' is present, must not specify pods/log\n",
        ),
        (
            json!({"scope": "World"}),
            "scope: Unsupported value: \"World\": supported values: \"*\", \"Cluster\", \"Namespaced\"\n",
        ),
    ] {
        assert_eq!(wrong(&rule(&change)).replace("rules[0].", ""), expected, "{change}");
    }
}

#[test]
fn conditions_are_named_and_few() {
    let conditions = |count: usize| {
        let all = (0..count).map(|number| json!({"name": format!("c{number}"), "expression": "true"}));
        json!({"matchConditions": all.collect::<Vec<_>>()})
    };
    assert!(!wrong(&conditions(limits::MATCH_CONDITIONS)).contains("Too many"));
    let found = wrong(&conditions(limits::MATCH_CONDITIONS + 1));
    assert!(
        found.contains("matchConditions: Too many: 65: must have at most 64 items"),
        "{found}"
    );
    let found =
        wrong(&json!({"matchConditions": [{"name": "a", "expression": " "}, {"name": "a", "expression": "true"}]}));
    for words in [
        "matchConditions[0].expression: Required value",
        "matchConditions[1].name: Duplicate value: \"a\"",
    ] {
        assert!(found.contains(words), "{found}");
    }
}

#[test]
fn both_types_have_the_same_defaults() {
    for (kind, reinvocation) in [("Mutating", json!("Never")), ("Validating", Value::Null)] {
        let mut configuration = object(&example(&format!("{kind}WebhookConfiguration")));
        configuration.set_defaults();
        let hook = json_of(&*configuration)["webhooks"][0].clone();
        let found = [
            "failurePolicy",
            "matchPolicy",
            "timeoutSeconds",
            "namespaceSelector",
            "objectSelector",
        ]
        .map(|field| &hook[field]);
        assert_eq!(
            found,
            [&json!("Fail"), &json!("Equivalent"), &json!(10), &json!({}), &json!({})]
        );
        assert_eq!(hook["reinvocationPolicy"], reinvocation);
        assert_eq!(
            (&hook["rules"][0]["scope"], &hook["clientConfig"]["service"]["port"]),
            (&json!("*"), &json!(443))
        );
    }
}
