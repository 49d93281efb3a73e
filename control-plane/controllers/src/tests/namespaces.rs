//! Tests the deletion of namespaces, and their default objects.

use serde_json::json;
use trireme_kinds::{
    kind::metadata_of,
    testing::{mk_deployment, mk_namespace, mk_pod, mk_service},
};
use trireme_proto::api::{
    apiregistration::v1::ApiService,
    apps::v1::Deployment,
    core::v1::{ConfigMap, Endpoints, Namespace, Pod, ServiceAccount},
    discovery::v1::EndpointSlice,
    meta::v1::ObjectMeta,
};
use trireme_world::controller::Write;

use crate::{harness::Harness, namespace::sweeps};

fn config(namespace: &str, finalizers: &[&str]) -> ConfigMap {
    let metadata = ObjectMeta {
        namespace: namespace.into(),
        name: "settings".into(),
        finalizers: finalizers.iter().map(|name| (*name).to_owned()).collect(),
        ..ObjectMeta::default()
    };
    ConfigMap {
        metadata: Some(metadata),
        ..ConfigMap::default()
    }
}

#[test]
fn pods_go_first_then_the_rest_then_the_namespace() {
    let mut harness = Harness::new(2, 1);
    harness.create(mk_namespace("team"));
    harness.create(mk_deployment("team", "web", 3));
    harness.create(mk_service("team", "web"));
    harness.create(config("team", &[]));
    harness.create(config("default", &[]));
    harness.settle();
    harness.always(|world| {
        let pods = world.list::<Pod>("team").count();
        let rest = world.list::<ConfigMap>("team").count();
        assert!(pods == 0 || rest == 1, "{pods} pods outlived what was beside them");
    });
    harness.delete::<Namespace>("", "team", None);
    assert_eq!(
        harness.get::<Namespace>("", "team").status.as_ref().unwrap().phase,
        "Terminating"
    );
    harness.settle();
    assert!(
        harness
            .list::<Namespace>()
            .iter()
            .all(|namespace| metadata_of(*namespace).name == "default")
    );
    assert!(harness.store.tables().all(|table| table.list("team").next().is_none()));
    assert_eq!(harness.list::<ConfigMap>().len(), 1);
    assert!(harness.list::<Deployment>().is_empty());
}

#[test]
fn a_finalizer_holds_the_namespace_and_is_named() {
    let mut harness = Harness::new(0, 2);
    harness.create(mk_namespace("team"));
    harness.create(config("team", &["example.com/keep"]));
    harness.settle();
    harness.delete::<Namespace>("", "team", None);
    harness.settle();
    let conditions = harness.get::<Namespace>("", "team").status.clone().unwrap().conditions;
    assert!(
        conditions[0]
            .message
            .contains("configmaps; held by finalizers: example.com/keep"),
        "{conditions:?}"
    );
    harness.change::<ConfigMap>("team", "settings", |config| {
        config.metadata.as_mut().unwrap().finalizers.clear();
    });
    harness.settle();
    assert_eq!(harness.list::<Namespace>().len(), 1);
}

fn aggregated_server(group: &str, namespace: &str) -> ApiService {
    let spec = json!({
        "group": group, "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1, "insecureSkipTLSVerify": true,
        "service": {"namespace": namespace, "name": "api", "port": 443},
    });
    serde_json::from_value(json!({"metadata": {"name": format!("v1.{group}")}, "spec": spec})).unwrap()
}

#[test]
fn a_namespace_waits_for_aggregated_servers_that_can_have_its_objects() {
    for is_emptied in [true, false] {
        let mut harness = Harness::new(0, 4);
        harness.create(mk_namespace("team"));
        harness.create(config("team", &[]));
        harness.create(aggregated_server("fish.example.com", "default"));
        harness.create(aggregated_server("own.example.com", "team"));
        harness.create(aggregated_server("external.metrics.k8s.io", "default"));
        harness.settle();
        assert!(sweeps(&harness.store).is_empty());
        harness.delete::<Namespace>("", "team", None);
        harness.settle();
        assert!(harness.store.list::<ConfigMap>("team").next().is_none());
        let sweep = sweeps(&harness.store).pop().unwrap();
        let groups: Vec<_> = sweep.servers.iter().map(|api| api.spec.group.as_str()).collect();
        assert_eq!(groups, ["fish.example.com"]);
        if is_emptied {
            let Some(Write::UpdateStatus(told)) = sweep.tell(&[], harness.now) else {
                panic!("the outcome is news");
            };
            harness.put(told);
        } else {
            harness.delete::<ApiService>("", "v1.fish.example.com", None);
        }
        harness.settle();
        assert_eq!(harness.list::<Namespace>().len(), 1);
    }
}

#[test]
fn every_namespace_has_a_default_account() {
    let mut harness = Harness::new(0, 3);
    harness.create(mk_namespace("team"));
    harness.settle();
    assert_eq!(harness.list::<ServiceAccount>().len(), 2);
    harness.delete::<ServiceAccount>("team", "default", None);
    harness.settle();
    assert_eq!(harness.list::<ServiceAccount>().len(), 2);
}

#[test]
fn endpoints_stay_true_while_a_pod_holds_the_namespace() {
    let mut harness = Harness::new(2, 1);
    harness.create(mk_namespace("team"));
    harness.create(mk_deployment("team", "web", 2));
    harness.create(mk_service("team", "web"));
    let mut external = mk_service("team", "database");
    external.spec.as_mut().unwrap().selector.clear();
    harness.create(external);
    let endpoints = json!({
        "metadata": {"namespace": "team", "name": "database"},
        "subsets": [{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 80, "protocol": "TCP"}]}],
    });
    harness.create(serde_json::from_value::<Endpoints>(endpoints).unwrap());
    let mut held = mk_pod("team", "held");
    held.metadata.as_mut().unwrap().finalizers = vec!["example.com/keep".into()];
    harness.create(held);
    harness.settle();
    let counts = |harness: &Harness| {
        let slices = harness.store.list::<EndpointSlice>("team");
        let in_slices: usize = slices.map(|slice| slice.endpoints.len()).sum();
        (in_slices, harness.get::<Endpoints>("team", "web").subsets.len())
    };
    assert_eq!(counts(&harness), (3, 1));
    harness.delete::<Namespace>("", "team", None);
    harness.settle();
    harness.new_leader();
    harness.settle();
    assert_eq!(counts(&harness), (1, 0), "only the database is left");
}
