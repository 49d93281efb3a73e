//! Keeps an APIService for each version of a group that this cluster's own servers serve, and tells whether other servers answer.
//! `kubectl get apiservices` and some operators read them.
//!
//! As in Kubernetes, a label marks these objects. One without the label belongs to users, and stays as it is. So do changes of
//! those for groups that are part of the program: many clusters install another server for `metrics.k8s.io`, which has no effect
//! here.

use std::collections::BTreeSet;

use trireme_kinds::{
    AggregatedApi,
    api_service::AVAILABLE,
    custom_resource_definition::spec_of,
    facts::{conditions, owners},
    kind::{Kind, metadata_of},
    object::ObjectKey,
    webhook::DEFAULT_PORT,
};
use trireme_proto::api::{
    apiextensions::v1::CustomResourceDefinition,
    apiregistration::v1::{ApiService, ApiServiceSpec, ServiceReference},
    core::v1::{Endpoints, Service},
    meta::v1::{ObjectMeta, Time},
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// Label of the objects that belong to this controller.
const MANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";
/// Value for groups that are part of the program.
const ON_START: &str = "onstart";
/// Value for groups of custom kinds.
const FOLLOWS: &str = "true";

/// Order of the groups in Kubernetes.
const GROUP_PRIORITIES: [(&str, i32); 21] = [
    ("", 18_000),
    ("apps", 17_800),
    ("events.k8s.io", 17_750),
    ("authentication.k8s.io", 17_700),
    ("authorization.k8s.io", 17_600),
    ("autoscaling", 17_500),
    ("batch", 17_400),
    ("certificates.k8s.io", 17_300),
    ("networking.k8s.io", 17_200),
    ("policy", 17_100),
    ("rbac.authorization.k8s.io", 17_000),
    ("storage.k8s.io", 16_800),
    ("apiextensions.k8s.io", 16_700),
    ("admissionregistration.k8s.io", 16_700),
    ("scheduling.k8s.io", 16_600),
    ("coordination.k8s.io", 16_500),
    ("node.k8s.io", 16_300),
    ("discovery.k8s.io", 16_200),
    ("flowcontrol.apiserver.k8s.io", 16_100),
    ("resource.k8s.io", 15_900),
    ("storagemigration.k8s.io", 15_800),
];
/// Priority of a group that Kubernetes' own server does not have, and of its versions.
const OTHER_PRIORITY: i32 = 100;
/// Priority of the groups of custom kinds.
const CUSTOM_GROUP_PRIORITY: i32 = 1_000;
/// Priority of the versions of custom kinds. The names decide about their order.
const CUSTOM_VERSION_PRIORITY: i32 = 100;

/// Name of the controller.
pub(crate) const NAME: &str = "apiservice-registration-controller";

/// Controller of these objects. Its keys are their names.
pub(crate) struct ApiServiceRegistration;

impl Controller for ApiServiceRegistration {
    fn name(&self) -> &'static str {
        NAME
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<ApiService>().is_some() {
            keys.insert(change.key.clone());
        } else if let Some((old, new)) = change.of::<CustomResourceDefinition>() {
            for definition in old.into_iter().chain(new) {
                let spec = spec_of(definition);
                let versions = spec.versions.iter();
                keys.extend(versions.map(|version| key_of(&spec.group, &version.name)));
            }
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let stored = world.list::<ApiService>("").map(owners::key_of);
        let served = world.kinds().served();
        let served = served.iter().map(|ops| key_of(ops.info().group, ops.info().version));
        stored.chain(served).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let (wanted, known) = (wanted(world, key), world.get::<ApiService>(key));
        let label = known.and_then(|known| metadata_of(known).labels.get(MANAGED));
        match (wanted, known) {
            (Some(wanted), None) => outcome.writes.push(Write::Create(Box::new(wanted))),
            (Some(wanted), Some(known)) if label.is_some_and(|label| label == FOLLOWS) && wanted.spec != known.spec => {
                let mut changed = known.clone();
                changed.spec = wanted.spec;
                outcome.writes.push(Write::Update(Box::new(changed)));
            }
            (None, Some(known)) if label.is_some() => outcome.writes.push(Write::Delete {
                info: const { &ApiService::INFO },
                key: key.clone(),
                uid: metadata_of(known).uid.clone(),
                resource_version: metadata_of(known).resource_version.clone(),
                grace_period_seconds: None,
            }),
            (_, Some(known)) if !is_aggregated(world, known) => {
                let mut changed = known.clone();
                let known = &mut changed.status.get_or_insert_default().conditions;
                let (reason, message) = ("Local", "Local APIServices are always available");
                if conditions::set(known, AVAILABLE, "True", reason, message, context.now) {
                    outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
                }
            }
            (_, _) => {}
        }
        outcome
    }
}

/// Returns true if another server serves the version.
fn is_aggregated(world: &World, service: &ApiService) -> bool {
    let spec = service.spec.as_ref();
    spec.is_some_and(|spec| world.kinds().aggregated_at(&spec.group, &spec.version).is_some())
}

fn key_of(group: &str, version: &str) -> ObjectKey {
    ObjectKey::new("", format!("{version}.{group}"))
}

/// Returns the object of a version that this cluster's servers serve.
fn wanted(world: &World, key: &ObjectKey) -> Option<ApiService> {
    let (version, group) = key.name.split_once('.')?;
    let served = world.kinds().served();
    let mut served = served.iter().map(|ops| ops.info());
    let info = served.find(|info| (info.group, info.version) == (group, version))?;
    let spec = if info.is_custom() {
        ApiServiceSpec {
            group_priority_minimum: CUSTOM_GROUP_PRIORITY,
            version_priority: CUSTOM_VERSION_PRIORITY,
            ..ApiServiceSpec::default()
        }
    } else {
        let known = GROUP_PRIORITIES.iter().find(|(name, _)| *name == group);
        ApiServiceSpec {
            group_priority_minimum: known.map_or(OTHER_PRIORITY, |(_, priority)| *priority),
            version_priority: known.map_or(OTHER_PRIORITY, |_| version_priority(version)),
            ..ApiServiceSpec::default()
        }
    };
    let value = if info.is_custom() { FOLLOWS } else { ON_START };
    Some(ApiService {
        metadata: Some(ObjectMeta {
            name: key.name.clone(),
            labels: [(MANAGED.to_owned(), value.to_owned())].into(),
            ..ObjectMeta::default()
        }),
        spec: Some(ApiServiceSpec {
            group: group.to_owned(),
            version: version.to_owned(),
            ..spec
        }),
        ..ApiService::default()
    })
}

/// Returns the reason why another API server cannot answer, as far as its service shows: a word and a message.
pub fn obstacle(world: &World, api: &AggregatedApi) -> Option<(&'static str, String)> {
    let ServiceReference { namespace, name, port } = &api.service;
    let key = ObjectKey::new(namespace.as_str(), name.as_str());
    let Some(service) = world.get::<Service>(&key) else {
        let message = format!("service/{name} in {namespace:?} is not present");
        return Some(("ServiceNotFound", message));
    };
    let spec = service.spec.clone().unwrap_or_default();
    if spec.r#type != "ClusterIP" {
        return None;
    }
    let port = port.unwrap_or(DEFAULT_PORT);
    let Some(port) = spec.ports.iter().find(|known| known.port == port) else {
        let message = format!("service/{name} in {namespace:?} is not listening on port {port}");
        return Some(("ServicePortError", message));
    };
    if !world.ready_addresses(&key, &port.name, 0, 1).is_empty() {
        return None;
    }
    let endpoints = world.get::<Endpoints>(&key);
    if endpoints.is_none() && world.slices_of_service(&key).is_empty() {
        let message = format!("cannot find endpoints for service/{name} in {namespace:?}");
        return Some(("EndpointsNotFound", message));
    }
    let mut subsets = endpoints.into_iter().flat_map(|endpoints| &endpoints.subsets);
    let is_reached = subsets.any(|subset| {
        let has_port = subset.ports.iter().any(|known| known.name == port.name);
        has_port && !subset.addresses.is_empty()
    });
    let message = || {
        let port = &port.name;
        format!("endpoints for service/{name} in {namespace:?} have no addresses with port name {port:?}")
    };
    (!is_reached).then(|| ("MissingEndpoints", message()))
}

/// Returns the write that tells whether another API server answers, if that is news. `failure` is the reason why it does not.
pub fn tell(world: &World, api: &AggregatedApi, failure: Option<(&str, String)>, now: Time) -> Option<Write> {
    let mut changed = world
        .get::<ApiService>(&key_of(&api.spec.group, &api.spec.version))?
        .clone();
    let known = &mut changed.status.get_or_insert_default().conditions;
    let is_news = match failure {
        Some((reason, message)) => conditions::set(known, AVAILABLE, "False", reason, &message, now),
        None => conditions::set(known, AVAILABLE, "True", "Passed", "all checks passed", now),
    };
    is_news.then(|| Write::UpdateStatus(Box::new(changed)))
}

/// Returns the priority of a version within its group. A better version has a greater one.
fn version_priority(version: &str) -> i32 {
    match version {
        "v1" => 15,
        "v2" => 30,
        version if version.contains("beta") => 9,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};
    use trireme_kinds::{
        METRICS,
        testing::{at, custom_definition},
    };
    use trireme_proto::api::discovery::v1::EndpointSlice;
    use trireme_world::Mutation;

    use super::*;
    use crate::{custom_resource_definition::CustomResourceDefinitions, harness::Harness};

    fn harness() -> Harness {
        Harness::with(
            vec![Box::new(ApiServiceRegistration), Box::new(CustomResourceDefinitions)],
            1,
        )
    }

    #[test]
    fn every_served_version_has_an_object() {
        let mut harness = harness();
        harness.full_pass();
        harness.settle();
        for (name, group, version) in [
            ("v1.", 18_000, 15),
            ("v2.autoscaling", 17_500, 30),
            ("v1.apps", 17_800, 15),
        ] {
            let service: &ApiService = harness.get("", name);
            let spec = service.spec.clone().expect("a spec");
            assert_eq!(
                (spec.group_priority_minimum, spec.version_priority),
                (group, version),
                "{name}"
            );
            assert_eq!(service.cells(harness.now)[..2], ["Local", "True"]);
        }
        let metrics = METRICS[0].info();
        let service: &ApiService = harness.get("", &key_of(metrics.group, metrics.version).name);
        assert_eq!(service.spec.as_ref().expect("a spec").group_priority_minimum, 100);
    }

    #[test]
    fn those_of_custom_kinds_come_and_go() {
        let mut harness = harness();
        harness.create(custom_definition("widgets.example.com", "Widget", &json!({})));
        harness.settle();
        let service: &ApiService = harness.get("", "v1.example.com");
        assert_eq!(metadata_of(service).labels[MANAGED], "true");
        harness.delete::<CustomResourceDefinition>("", "widgets.example.com", None);
        harness.settle();
        assert_eq!(harness.store.count::<ApiService>(), 0);
    }

    #[test]
    fn objects_of_users_stay() {
        let mut harness = harness();
        let spec = json!({"group": "example.org", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1});
        let object = json!({"metadata": {"name": "v1.example.org"}, "spec": spec});
        harness.create(serde_json::from_value::<ApiService>(object).expect("an object"));
        harness.settle();
        assert_eq!(harness.store.count::<ApiService>(), 1);
    }

    /// Stores an object of the namespace `default`.
    fn put<K: Kind + DeserializeOwned>(world: &mut World, object: Value) {
        let object: K = serde_json::from_value(object).expect("an object");
        world.apply(Mutation::Put(Arc::new(object)), 1);
    }

    fn with_another_server() -> World {
        let mut world = World::new();
        let spec = json!({
            "group": "example.org", "version": "v1", "service": {"namespace": "default", "name": "api"},
        });
        put::<ApiService>(
            &mut world,
            json!({"metadata": {"name": "v1.example.org"}, "spec": spec}),
        );
        world
    }

    fn api(world: &World) -> AggregatedApi {
        let api = world.kinds().aggregated_at("example.org", "v1");
        (**api.expect("served")).clone()
    }

    #[test]
    fn a_server_can_answer_when_its_service_has_addresses() {
        let mut world = with_another_server();
        let reason = |world: &World| obstacle(world, &api(world)).map(|(reason, _)| reason);
        assert_eq!(reason(&world), Some("ServiceNotFound"));
        let metadata = json!({"metadata": {"name": "api", "namespace": "default"}});
        let with = |field: &str, value: Value| {
            let mut object = metadata.clone();
            object[field] = value;
            object
        };
        for (port, expected) in [(80, "ServicePortError"), (443, "EndpointsNotFound")] {
            let spec = json!({"type": "ClusterIP", "ports": [{"name": "https", "port": port}]});
            put::<Service>(&mut world, with("spec", spec));
            assert_eq!(reason(&world), Some(expected));
        }
        put::<Endpoints>(&mut world, metadata.clone());
        assert_eq!(reason(&world), Some("MissingEndpoints"));
        let subset = json!({"addresses": [{"ip": "10.0.0.1"}], "ports": [{"name": "https", "port": 8443}]});
        put::<Endpoints>(&mut world, with("subsets", json!([subset])));
        assert_eq!(reason(&world), None);

        put::<Endpoints>(&mut world, metadata.clone());
        let mut slice = with("endpoints", json!([{"addresses": ["10.0.0.1"]}]));
        slice["metadata"]["labels"] = json!({"kubernetes.io/service-name": "api"});
        slice["ports"] = subset["ports"].clone();
        put::<EndpointSlice>(&mut world, slice);
        assert_eq!(reason(&world), None);
    }

    #[test]
    fn only_news_are_told() {
        let mut world = with_another_server();
        let mut tell_again = |failure: Option<(&str, String)>| {
            let write = tell(&world, &api(&world), failure, at(0))?;
            let Write::UpdateStatus(object) = write else {
                panic!("only the status changes");
            };
            world.apply(Mutation::Put(object.into()), 2);
            Some(api(&world).is_available)
        };
        let failure = || Some(("FailedDiscoveryCheck", "EOF".to_owned()));
        let told = [None, None, failure(), failure()].map(&mut tell_again);
        assert_eq!(told, [Some(true), None, Some(false), None]);
    }
}
