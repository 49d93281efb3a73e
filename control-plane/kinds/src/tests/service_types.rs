//! Tests changes of a service's type, and what happens to its allocated fields.

use serde_json::{Value, json};
use trireme_apimachinery::field_error::FieldErrors;

use super::{json_of, lines, object};
use crate::object::Object;

/// A stored service.
fn service(spec: &Value) -> Box<dyn Object> {
    let mut json = super::defaults::example("Service");
    json_patch::merge(&mut json, &json!({ "spec": spec }));
    let mut service = object(&json);
    service.set_defaults();
    service
}

/// Applies a merge patch. Returns the spec and the errors.
fn patched(old: &dyn Object, patch: &Value) -> (Value, String) {
    let mut json = json_of(old);
    json_patch::merge(&mut json, &json!({ "spec": patch }));
    let mut new = object(&json);
    new.inherit(old);
    new.set_defaults();
    new.prepare_update(old);
    let mut errors = FieldErrors::default();
    new.validate(&mut errors);
    new.validate_update(old, &mut errors);
    (json_of(&*new)["spec"].clone(), lines(errors))
}

/// A service of each type, with all fields of the type.
fn of_every_type() -> [(&'static str, Box<dyn Object>); 4] {
    let ports =
        json!([{"name": "http", "port": 80, "nodePort": 30080}, {"name": "dns", "port": 53, "nodePort": 30053}]);
    let (address, addresses) = (json!("10.0.0.1"), json!(["10.0.0.1"]));
    let cluster_ip = json!({"clusterIP": address, "clusterIPs": addresses});
    let node_port = json!({"type": "NodePort", "clusterIP": address, "clusterIPs": addresses, "ports": ports});
    let balanced = json!({"type": "LoadBalancer", "clusterIP": address, "clusterIPs": addresses, "ports": ports,
        "externalTrafficPolicy": "Local", "healthCheckNodePort": 30000, "loadBalancerClass": "example.com/fast"});
    let named = json!({"type": "ExternalName", "externalName": "shop.example.com"});
    [
        ("ClusterIP", service(&cluster_ip)),
        ("NodePort", service(&node_port)),
        ("LoadBalancer", service(&balanced)),
        ("ExternalName", service(&named)),
    ]
}

#[test]
fn every_type_can_become_every_other() {
    for (before, old) in of_every_type() {
        for (after, _) in of_every_type() {
            let patch = json!({"type": after, "externalName": if after == "ExternalName" { json!("shop") } else { json!(null) }});
            let (spec, errors) = patched(&*old, &patch);
            assert_eq!(errors, "", "{before} to {after}: {spec}");
            let has = |field: &str| spec.get(field).is_some();
            let is_balanced = after == "LoadBalancer";
            let has_node_ports = is_balanced || after == "NodePort";
            assert_eq!(has("allocateLoadBalancerNodePorts"), is_balanced, "{before} to {after}");
            assert_eq!(has("loadBalancerClass"), is_balanced && before == after);
            assert_eq!(has("externalTrafficPolicy"), has_node_ports, "{before} to {after}");
            assert_eq!(has("healthCheckNodePort"), is_balanced && before == after);
            assert_eq!(has("clusterIP"), after != "ExternalName" && before != "ExternalName");
            assert_eq!(has("ipFamilies"), after != "ExternalName", "{before} to {after}");
            assert_eq!(has("internalTrafficPolicy"), after != "ExternalName");
            let node_port = spec["ports"][0].get("nodePort").is_some();
            assert_eq!(
                node_port,
                has_node_ports && matches!(before, "NodePort" | "LoadBalancer")
            );
        }
    }
}

#[test]
fn a_cleared_address_clears_the_list_of_addresses() {
    let [(_, old), ..] = of_every_type();
    let (spec, errors) = patched(
        &*old,
        &json!({"type": "ExternalName", "externalName": "shop", "clusterIP": ""}),
    );
    assert!(errors.is_empty() && spec.get("clusterIPs").is_none(), "{errors:?}");
}

/// A client that changes such a field explicitly gets an error.
#[test]
fn what_the_client_changes_is_not_dropped() {
    let [_, (_, node_port), ..] = of_every_type();
    let ports = json!([{"name": "http", "port": 80, "nodePort": 30081}]);
    let (_, errors) = patched(&*node_port, &json!({"type": "ClusterIP", "ports": ports}));
    assert!(errors.starts_with("spec.ports[0].nodePort: Forbidden"), "{errors}");
    let (_, errors) = patched(
        &*node_port,
        &json!({"type": "ClusterIP", "externalTrafficPolicy": "Local"}),
    );
    assert!(errors.starts_with("spec.externalTrafficPolicy: Invalid"), "{errors}");
}

#[test]
fn what_was_given_out_stays_where_a_client_leaves_it_out() {
    let [.., (_, balanced), _] = of_every_type();
    let ports = json!([{"name": "dns", "port": 53}, {"name": "http", "port": 8080}, {"name": "new", "port": 1}]);
    let patch = json!({"clusterIP": null, "clusterIPs": null, "healthCheckNodePort": null, "ports": ports});
    let (spec, errors) = patched(&*balanced, &patch);
    assert_eq!(errors, "");
    assert_eq!(
        (&spec["clusterIP"], &spec["clusterIPs"]),
        (&json!("10.0.0.1"), &json!(["10.0.0.1"]))
    );
    assert_eq!(spec["healthCheckNodePort"], 30000);
    let numbers: Vec<Option<i64>> = (0..3).map(|index| spec["ports"][index]["nodePort"].as_i64()).collect();
    assert_eq!(numbers, [Some(30053), Some(30080), None]);
}

#[test]
fn the_second_address_is_released_when_one_family_is_enough() {
    let dual = service(&json!({"clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1", "fd00::1"],
        "ipFamilies": ["IPv4", "IPv6"], "ipFamilyPolicy": "PreferDualStack"}));
    let (spec, errors) = patched(&*dual, &json!({"ipFamilyPolicy": "SingleStack"}));
    assert_eq!((errors.as_str(), &spec["clusterIPs"]), ("", &json!(["10.0.0.1"])));
    assert_eq!(spec["ipFamilies"], json!(["IPv4"]));
    let (spec, errors) = patched(&*dual, &json!({"clusterIPs": null}));
    assert_eq!((errors.as_str(), &spec["clusterIPs"][1]), ("", &json!("fd00::1")));
    let (spec, errors) = patched(&*dual, &json!({"ipFamilies": null}));
    assert_eq!((errors.as_str(), &spec["ipFamilies"]), ("", &json!(["IPv4", "IPv6"])));
    let single = service(&json!({"clusterIP": "fd00::1", "ipFamilies": ["IPv6"]}));
    let (spec, errors) = patched(
        &*single,
        &json!({"clusterIP": null, "clusterIPs": null, "ipFamilies": null}),
    );
    assert_eq!((errors.as_str(), &spec["ipFamilies"]), ("", &json!(["IPv6"])));
}

#[test]
fn a_load_balancer_can_release_its_node_ports() {
    let old = service(&json!({"type": "LoadBalancer", "ports": [{"name": "http", "port": 80, "nodePort": 30080}]}));
    let patch = json!({"allocateLoadBalancerNodePorts": false, "ports": [{"name": "http", "port": 80}]});
    let (spec, errors) = patched(&*old, &patch);
    assert_eq!((errors.as_str(), &spec["ports"][0]["nodePort"]), ("", &Value::Null));
}

#[test]
fn only_the_policy_changes_the_number_of_families() {
    let (both, first) = (json!(["10.0.0.1", "fd00::1"]), json!(["10.0.0.1"]));
    let dual = service(&json!({"clusterIP": "10.0.0.1", "clusterIPs": both,
        "ipFamilies": ["IPv4", "IPv6"], "ipFamilyPolicy": "PreferDualStack"}));
    let omitted = json!({"clusterIP": null, "clusterIPs": null, "ipFamilies": null, "ipFamilyPolicy": null});
    assert_eq!(patched(&*dual, &omitted), patched(&*dual, &json!({})));
    let (spec, errors) = patched(&*dual, &json!({"ipFamilyPolicy": "SingleStack", "clusterIPs": first}));
    assert_eq!((errors.as_str(), &spec["ipFamilies"]), ("", &json!(["IPv4"])));

    let single = service(&json!({"clusterIP": "10.0.0.1"}));
    for patch in [json!({"ipFamilies": ["IPv4", "IPv6"]}), json!({"clusterIPs": both})] {
        let (_, errors) = patched(&*single, &patch);
        assert!(errors.starts_with("spec.ipFamilyPolicy: Invalid value"), "{errors}");
    }
}
