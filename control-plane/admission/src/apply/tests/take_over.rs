//! Tests how an object goes over from client-side apply to server-side apply.

use super::*;

const OWN: &str = r#"{"f:data":{"f:a":{}}}"#;

/// Creates a ConfigMap of two keys as client-side apply does.
fn applied_on_the_client(manager: &str) -> Server {
    let mut server = Server::new("", "ConfigMap");
    let data = json!({"a": "1", "b": "1"});
    let config = Value::Object(server.config(json!({"data": data})));
    let annotations = json!({LAST_APPLIED: config.to_string()});
    server.create(manager, json!({"metadata": {"annotations": annotations}, "data": data}));
    server
}

impl Server {
    /// Applies, takes over and applies again, as `kubectl` does. Returns false if there was nothing to take over.
    fn go_over(&mut self, manager: &str, config: Value) -> bool {
        self.apply(manager, config.clone());
        let Some(owners) = take_over(&self.managers, &self.api_version, manager) else {
            return false;
        };
        self.managers = owners;
        self.apply(manager, config);
        true
    }
}

#[test]
fn keys_that_are_no_longer_applied_go() {
    let mut server = applied_on_the_client(CLIENT_SIDE_APPLIER);
    assert!(server.go_over(APPLIER, json!({"data": {"a": "2"}})));
    assert_eq!(server.value("/data"), json!({"a": "2"}));
    let record = server.value("/metadata/annotations")[LAST_APPLIED].clone();
    assert!(
        record.as_str().expect("kept").contains(r#""data":{"a":"2"}"#),
        "{record}"
    );
    let keeper =
        format!(r#"kubectl-last-applied Apply {{"f:metadata":{{"f:annotations":{{"f:{LAST_APPLIED}":{{}}}}}}}}"#);
    server.check_owners(&[&format!("kubectl Apply {OWN}"), &keeper]);
    assert!(!server.go_over(APPLIER, json!({"data": {"a": "3"}})), "it is done once");
}

#[test]
fn another_manager_drops_the_record() {
    let mut server = applied_on_the_client(CLIENT_SIDE_APPLIER);
    assert!(server.go_over("release", json!({"data": {"a": "1"}})));
    assert_eq!(server.value("/data"), json!({"a": "1"}));
    assert_eq!(server.value("/metadata/annotations"), Value::Null);
    server.check_owners(&[&format!("release Apply {OWN}")]);
}

/// Objects of the control plane have no owners before their first server-side apply.
#[test]
fn only_what_was_applied_is_taken_from_an_object_without_owners() {
    let mut server = applied_on_the_client(CLIENT_SIDE_APPLIER);
    server.patch("", json!({"metadata": {"labels": {"zone": "x"}}, "data": {"c": "1"}}));
    server.managers.clear();
    assert!(server.go_over(APPLIER, json!({"data": {"a": "2"}})));
    assert_eq!(server.value("/data"), json!({"a": "2", "c": "1"}));
    assert_eq!(server.value("/metadata/labels/zone"), "x");
}

#[test]
fn what_other_commands_set_under_the_former_name_stays() {
    let mut server = applied_on_the_client("trireme");
    server.patch("trireme", json!({"metadata": {"labels": {"tier": "front"}}}));
    assert!(server.go_over(APPLIER, json!({"data": {"a": "2", "b": "1"}})));
    assert_eq!(server.value("/metadata/labels/tier"), "front");
    assert!(!server.go_over(APPLIER, json!({"data": {"a": "2"}})));
    assert_eq!(server.value("/data"), json!({"a": "2"}));

    let mut server = Server::new("", "ConfigMap");
    server.apply("trireme", json!({"data": {"a": "1", "b": "1"}}));
    assert!(server.go_over(APPLIER, json!({"data": {"a": "1"}})));
    server.check_owners(&[&format!("kubectl Apply {OWN}")]);
}
