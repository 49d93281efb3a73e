//! Tests admission plugins and quotas.
#![allow(clippy::needless_pass_by_value, reason = "tables of `json!` values read better")]

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Value, json};
use trireme_apimachinery::field_error::FieldErrors;
use trireme_kinds::{
    kind::Kind,
    object::{Object, ObjectKey},
    testing::{at, mk_deployment, mk_namespace, mk_node, mk_pod, mk_pod_with_requests, mk_service, quantity},
};
use trireme_proto::{
    api::{
        core::v1::{ConfigMap, LimitRange, PersistentVolumeClaim, Pod, ResourceQuota, Service},
        networking::v1::{Ingress, IngressClass},
        node::v1::RuntimeClass,
        resource::v1::ResourceClaim,
        scheduling::v1::PriorityClass,
        storage::v1::StorageClass,
    },
    json::decode_value,
};

use super::{
    AdmissionLookup, AdmissionReason, AdmissionRequest, NamespacePhase, Operation, PodAccount, PriorityClasses,
    QuotaExceeded, Usage, charge, charge_change, default_ingress_class_of, default_storage_class_of, mutate,
    recalculate, usage_of, validate, validate_change,
};

/// A cluster with the namespaces `shop` and `ending`, and limit ranges for all.
#[derive(Default)]
struct Cluster {
    limit_ranges: Vec<Arc<LimitRange>>,
    priority_classes: Arc<PriorityClasses>,
    default_storage_class: Option<String>,
    default_ingress_class: Option<String>,
    runtime_classes: Vec<Arc<RuntimeClass>>,
}

impl AdmissionLookup for Cluster {
    fn namespace(&self, name: &str) -> Option<NamespacePhase> {
        match name {
            "shop" => Some(NamespacePhase::Active),
            "ending" => Some(NamespacePhase::Terminating),
            _ => None,
        }
    }

    fn limit_ranges(&self, _namespace: &str) -> Vec<Arc<LimitRange>> {
        self.limit_ranges.clone()
    }

    fn priority_classes(&self) -> Arc<PriorityClasses> {
        self.priority_classes.clone()
    }

    fn default_storage_class(&self) -> Option<String> {
        self.default_storage_class.clone()
    }

    fn default_ingress_class(&self) -> Option<String> {
        self.default_ingress_class.clone()
    }

    fn can_expand(&self, storage_class: &str) -> bool {
        storage_class == "elastic"
    }

    fn service_account(&self, namespace: &str, name: &str) -> Option<PodAccount> {
        ((namespace, name) == ("shop", "robot")).then(PodAccount::default)
    }

    fn runtime_class(&self, name: &str) -> Option<Arc<RuntimeClass>> {
        let mut classes = self.runtime_classes.iter();
        classes.find(|class| class.metadata().name == name).cloned()
    }
}

fn request(operation: Operation, object: &dyn Object) -> AdmissionRequest {
    AdmissionRequest {
        operation,
        info: object.info(),
        key: object.key(),
    }
}

fn refusal(operation: Operation, object: &dyn Object) -> Option<(AdmissionReason, String)> {
    let refused = validate(&request(operation, object), object, &Cluster::default()).err()?;
    Some((refused.reason, refused.message))
}

fn from_json<K: Kind>(json: Value) -> K {
    let mut object: K = serde_json::from_value(json).expect("an object");
    object.set_defaults();
    object
}

#[test]
fn only_bound_claims_of_elastic_classes_grow() {
    let claim = |size: &str, class: &str, phase: &str| {
        let json = json!({"metadata": {"name": "data", "namespace": "shop"},
            "spec": {"storageClassName": class, "resources": {"requests": {"storage": size}}}, "status": {"phase": phase}});
        decode_value::<PersistentVolumeClaim>(&json).expect("a claim").value
    };
    for (old, new, expected) in [
        (claim("1Gi", "elastic", "Bound"), claim("2Gi", "elastic", "Bound"), ""),
        (claim("2Gi", "stiff", "Bound"), claim("1Gi", "stiff", "Bound"), ""),
        (
            claim("1Gi", "elastic", "Pending"),
            claim("2Gi", "elastic", "Pending"),
            "Only bound persistent volume claims can be expanded",
        ),
        (
            claim("1Gi", "stiff", "Bound"),
            claim("2Gi", "stiff", "Bound"),
            "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
        ),
    ] {
        let request = AdmissionRequest {
            operation: Operation::Update,
            info: &PersistentVolumeClaim::INFO,
            key: ObjectKey::new("shop", "data"),
        };
        let found = validate_change(&request, &new, &old, &Cluster::default()).err();
        let message = found.map(|error| error.message).unwrap_or_default();
        assert!(
            message.ends_with(expected) && message.is_empty() == expected.is_empty(),
            "{message}"
        );
    }
}

#[test]
fn namespaces_must_exist_and_not_be_ending() {
    let forbidden = |message: &str| Some((AdmissionReason::NamespaceTerminating, message.to_owned()));
    assert_eq!(refusal(Operation::Create, &mk_pod("shop", "web")), None);
    assert_eq!(
        refusal(Operation::Create, &mk_pod("none", "web")),
        Some((AdmissionReason::NotFound, "namespaces \"none\" not found".into()))
    );
    let why = "is forbidden: unable to create new content in namespace ending because it is being terminated";
    assert_eq!(
        refusal(Operation::Create, &mk_pod("ending", "web")),
        forbidden(&format!("pods \"web\" {why}"))
    );
    assert_eq!(
        refusal(Operation::Create, &mk_deployment("ending", "web", 1)),
        forbidden(&format!("deployments.apps \"web\" {why}"))
    );
    assert_eq!(refusal(Operation::Update, &mk_pod("ending", "web")), None);
    assert_eq!(refusal(Operation::Create, &mk_node("n1")), None);
}

#[test]
fn a_pool_must_be_readable() {
    for (data, is_allowed) in [
        (json!({"addresses": "10.0.0.1-10.0.0.9"}), true),
        (json!({"addresses": "10.0.0.1 - 10.0.0.9"}), false),
        (json!({"address": "10.0.0.1"}), false),
    ] {
        let map: ConfigMap = from_json(json!({"apiVersion": "v1", "kind": "ConfigMap", "data": data,
            "metadata": {"namespace": "kube-system", "name": "load-balancer-addresses"}}));
        assert_eq!(refusal(Operation::Update, &map).is_none(), is_allowed, "{data}");
        assert_eq!(refusal(Operation::Delete, &map), None);
    }
}

#[test]
fn the_network_keeps_its_ranges() {
    let map = |data: Value| -> ConfigMap {
        from_json(json!({"apiVersion": "v1", "kind": "ConfigMap", "data": data,
            "metadata": {"namespace": "kube-system", "name": "cluster-network"}}))
    };
    let old = map(json!({"podCIDRs": "10.64.0.0/12"}));
    assert!(refusal(Operation::Delete, &old).is_some());
    for (data, is_allowed) in [
        (json!({"podCIDRs": "10.64.0.0/12", "externalIPs": "true"}), true),
        (json!({"podCIDRs": "10.64.0.0/12", "externalIPs": "yes"}), false),
        (json!({"podCIDRs": "10.32.0.0/12"}), false),
        (json!({}), false),
    ] {
        let new = map(data);
        let request = request(Operation::Update, &new);
        let changed = validate_change(&request, &new, &old, &Cluster::default());
        let is_valid = refusal(Operation::Update, &new).is_none() && changed.is_ok();
        assert_eq!(is_valid, is_allowed, "{:?}", new.data);
    }
}

#[test]
fn some_namespaces_may_not_be_deleted() {
    for name in ["default", "kube-system", "kube-public"] {
        let refused = refusal(Operation::Delete, &mk_namespace(name)).expect("refused");
        assert_eq!(
            refused.1,
            format!("namespaces {name:?} is forbidden: this namespace may not be deleted")
        );
    }
    assert_eq!(refusal(Operation::Delete, &mk_namespace("shop")), None);
    assert_eq!(refusal(Operation::Delete, &mk_pod("default", "default")), None);
}

#[test]
fn pods_get_an_account_and_tolerations() {
    let mut pod = mk_pod("shop", "web");
    for _ in 0..2 {
        let admission = request(Operation::Create, &pod);
        mutate(&admission, &mut pod, &Cluster::default());
    }
    let spec = pod.spec.expect("a spec");
    assert_eq!(
        (spec.service_account_name.as_str(), spec.service_account.as_str()),
        ("default", "default")
    );
    let tolerations: Vec<_> = spec
        .tolerations
        .iter()
        .map(|given| (given.key.as_str(), given.operator.as_str(), given.toleration_seconds))
        .collect();
    assert_eq!(
        tolerations,
        [
            ("node.kubernetes.io/not-ready", "Exists", Some(30)),
            ("node.kubernetes.io/unreachable", "Exists", Some(30)),
        ]
    );
}

#[test]
fn new_nodes_are_tainted_once() {
    let mut node = mk_node("n1");
    for operation in [Operation::Create, Operation::Create, Operation::Update] {
        let admission = request(operation, &node);
        mutate(&admission, &mut node, &Cluster::default());
        let taints = &node.spec.as_ref().expect("a spec").taints;
        let found: Vec<_> = taints
            .iter()
            .map(|taint| (taint.key.as_str(), taint.effect.as_str()))
            .collect();
        assert_eq!(found, [("node.kubernetes.io/not-ready", "NoSchedule")]);
    }
}

#[test]
fn a_pod_has_an_account_that_exists() {
    let refused = |name: &str| {
        let mut pod = mk_pod("shop", "web");
        pod.spec.as_mut().expect("a spec").service_account_name = name.to_owned();
        refusal(Operation::Create, &pod).map(|(_, message)| message)
    };
    assert_eq!((refused("robot"), refused("default")), (None, None));
    let message =
        "pods \"web\" is forbidden: error looking up service account shop/other: serviceaccount \"other\" not found";
    assert_eq!(refused("other").as_deref(), Some(message));
}

#[test]
fn a_runtime_class_says_what_its_pods_are_like() {
    let class: RuntimeClass = from_json(json!({"metadata": {"name": "sandbox"}, "handler": "sandboxed",
        "overhead": {"podFixed": {"memory": "120Mi"}},
        "scheduling": {"nodeSelector": {"sandbox": "yes"}, "tolerations": [{"key": "sandbox", "operator": "Exists"}]}}));
    let cluster = Cluster {
        runtime_classes: vec![Arc::new(class)],
        ..Cluster::default()
    };
    let admitted = |more: Value| {
        let mut spec = json!({"containers": [{"name": "main", "image": "web:1"}]});
        json_patch::merge(&mut spec, &more);
        let mut pod: Pod = from_json(json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}));
        let request = request(Operation::Create, &pod);
        for _ in 0..2 {
            mutate(&request, &mut pod, &cluster);
        }
        validate(&request, &pod, &cluster).map_err(|error| error.message)?;
        Ok::<_, String>(serde_json::to_value(pod.spec).expect("JSON"))
    };
    let spec = admitted(json!({"runtimeClassName": "sandbox", "nodeSelector": {"disk": "fast"}})).expect("admitted");
    assert_eq!(spec["overhead"], json!({"memory": "120Mi"}));
    assert_eq!(spec["nodeSelector"], json!({"disk": "fast", "sandbox": "yes"}));
    assert_eq!(spec["tolerations"].as_array().map(Vec::len), Some(3));
    for (given, why) in [
        (json!({"runtimeClassName": "other"}), "RuntimeClass \"other\" not found"),
        (
            json!({"overhead": {"memory": "1Mi"}}),
            "without corresponding RuntimeClass",
        ),
        (
            json!({"runtimeClassName": "sandbox", "overhead": {"memory": "1Mi"}}),
            "doesn't match",
        ),
        (
            json!({"runtimeClassName": "sandbox", "nodeSelector": {"sandbox": "no"}}),
            "conflict: runtimeClass",
        ),
    ] {
        let error = admitted(given).expect_err("refused");
        assert!(
            error.starts_with("pods \"web\" is forbidden: ") && error.contains(why),
            "{error}"
        );
    }
    assert!(admitted(json!({})).is_ok());
}

/// A client that replaces a pod may omit fields that admission added.
#[test]
fn a_changed_pod_gets_again_what_it_got_when_it_was_new() {
    let mut old = mk_pod("shop", "web");
    let spec = old.spec.as_mut().expect("a spec");
    spec.runtime_class_name = Some("sandbox".to_owned());
    let class = json!({"metadata": {"name": "sandbox"}, "handler": "a",
        "scheduling": {"tolerations": [{"key": "sandbox", "operator": "Exists"}]}});
    let cluster = Cluster {
        runtime_classes: vec![Arc::new(from_json(class))],
        ..Cluster::default()
    };
    let admission = request(Operation::Create, &old);
    mutate(&admission, &mut old, &cluster);
    let mut new = old.clone();
    let spec = new.spec.as_mut().expect("a spec");
    (spec.tolerations, spec.priority, spec.preemption_policy) = (Vec::new(), None, None);
    super::mutate_update(&mut new, &old);
    assert_eq!(new, old);
}

#[test]
fn given_tolerations_stay() {
    for (given, count) in [
        (json!([{"operator": "Exists"}]), 1),
        (
            json!([{"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5}]),
            2,
        ),
        (
            json!([{"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoSchedule"}]),
            3,
        ),
    ] {
        let mut pod: Pod =
            from_json(json!({"metadata": {"namespace": "shop"}, "spec": {"tolerations": given, "containers": []}}));
        let admission = request(Operation::Create, &pod);
        mutate(&admission, &mut pod, &Cluster::default());
        assert_eq!(pod.spec.expect("a spec").tolerations.len(), count, "{given}");
    }
}

fn limit_range(limits: Value) -> Vec<Arc<LimitRange>> {
    vec![Arc::new(from_json(json!({"spec": {"limits": limits}})))]
}

fn limited(resources: Value, limits: Value) -> (Value, String) {
    let cluster = Cluster {
        limit_ranges: limit_range(limits),
        ..Cluster::default()
    };
    let mut pod: Pod = from_json(json!({"metadata": {"name": "web", "namespace": "shop"},
        "spec": {"containers": [{"name": "main", "image": "a:1", "resources": resources}]}}));
    let admission = request(Operation::Create, &pod);
    mutate(&admission, &mut pod, &cluster);
    let refused = validate(&admission, &pod, &cluster)
        .err()
        .map(|error| error.message)
        .unwrap_or_default();
    let mut errors = FieldErrors::default();
    super::check_limit_ranges(&pod, &cluster.limit_ranges, &mut errors);
    assert_eq!(errors.is_empty(), refused.is_empty(), "both ways of asking agree");
    (
        serde_json::to_value(&pod).expect("has JSON")["spec"]["containers"][0]["resources"].clone(),
        refused,
    )
}

#[test]
fn limit_ranges_fill_in() {
    let limits =
        || json!([{"type": "Container", "default": {"cpu": "1"}, "defaultRequest": {"cpu": "100m", "memory": "1Mi"}}]);
    let (resources, refused) = limited(json!({}), limits());
    assert_eq!(
        resources,
        json!({"limits": {"cpu": "1"}, "requests": {"cpu": "100m", "memory": "1Mi"}})
    );
    assert_eq!(refused, "");
    let (resources, _) = limited(json!({"limits": {"cpu": "2"}}), limits());
    assert_eq!(
        resources,
        json!({"limits": {"cpu": "2"}, "requests": {"cpu": "2", "memory": "1Mi"}})
    );
}

#[test]
fn default_resources_decide_the_class() {
    let cluster = Cluster {
        limit_ranges: limit_range(json!([{"type": "Container", "defaultRequest": {"cpu": "1"}}])),
        ..Cluster::default()
    };
    let mut pod: Pod = from_json(
        json!({"metadata": {}, "spec": {"containers": [{"name": "main"}]}, "status": {"qosClass": "BestEffort"}}),
    );
    mutate(&request(Operation::Create, &pod), &mut pod, &cluster);
    assert_eq!(pod.status.expect("a status").qos_class, "Burstable");
}

#[test]
fn limit_ranges_do_not_multiply_without_limit() {
    let defaults: BTreeMap<String, &str> = (0..999).map(|index| (format!("example.com/r{index}"), "1")).collect();
    let ranges = limit_range(json!([{"type": "Container", "defaultRequest": defaults}]));
    let most = trireme_apimachinery::limits::LIMIT_RANGE_CHECKS / 1_000;
    for (count, is_admitted) in [(most, true), (most + 1, false)] {
        let mut pod: Pod = from_json(json!({"spec": {"containers": vec![json!({"name": "main"}); count]}}));
        super::apply_limit_ranges(&mut pod, &ranges);
        let mut errors = FieldErrors::default();
        super::check_limit_ranges(&pod, &ranges, &mut errors);
        assert_eq!(errors.is_empty(), is_admitted);
        let spec = pod.spec.expect("a spec");
        let resources = spec.containers[0].resources.clone().unwrap_or_default();
        assert_eq!(resources.requests.is_empty(), !is_admitted);
    }
}

#[test]
fn scopes_of_a_quota_are_limited() {
    let most = trireme_apimachinery::limits::QUOTA_SCOPE_TERMS;
    for (count, is_valid) in [(most - 1, true), (most, false)] {
        let term = json!({"scopeName": "PriorityClass", "operator": "In", "values": vec!["high"; count]});
        let quota: ResourceQuota = from_json(json!({"spec": {"scopeSelector": {"matchExpressions": [term]}}}));
        let mut errors = FieldErrors::default();
        Kind::validate(&quota, &mut errors);
        assert_eq!(errors.is_empty(), is_valid);
    }
}

#[test]
fn limit_ranges_ignore_the_overhead() {
    let container = json!({"name": "main", "resources": {"limits": {"cpu": "1"}}});
    let pod: Pod = from_json(json!({"spec": {"containers": [container], "overhead": {"cpu": "100m"}}}));
    let mut errors = FieldErrors::default();
    super::check_limit_ranges(
        &pod,
        &limit_range(json!([{"type": "Pod", "max": {"cpu": "1"}}])),
        &mut errors,
    );
    assert!(errors.is_empty(), "{errors:?}");
}

#[test]
fn limit_ranges_bound() {
    for (resources, limits, message) in [
        (
            json!({"requests": {"cpu": "50m"}}),
            json!([{"type": "Container", "min": {"cpu": "100m"}}]),
            "pods \"web\" is forbidden: minimum cpu usage per Container is 100m, but request is 50m",
        ),
        (
            json!({"limits": {"cpu": "2"}}),
            json!([{"type": "Container", "max": {"cpu": "1"}}]),
            "pods \"web\" is forbidden: maximum cpu usage per Container is 1, but limit is 2",
        ),
        (
            json!({}),
            json!([{"type": "Pod", "max": {"cpu": "1"}, "min": {"memory": "1Mi"}}]),
            "pods \"web\" is forbidden: [minimum memory usage per Pod is 1Mi.  No request is specified, \
             maximum cpu usage per Pod is 1.  No limit is specified]",
        ),
        (
            json!({"limits": {"cpu": "2"}, "requests": {"cpu": "500m"}}),
            json!([{"type": "Container", "maxLimitRequestRatio": {"cpu": "3"}}]),
            "pods \"web\" is forbidden: cpu max limit to request ratio per Container is 3, but provided ratio is 4.000000",
        ),
        (
            json!({"limits": {"cpu": "1"}}),
            json!([{"type": "Container", "max": {"cpu": "1"}, "min": {"cpu": "1"}}]),
            "",
        ),
    ] {
        assert_eq!(limited(resources, limits).1, message);
    }
}

fn quota(hard: Value, used: Value) -> ResourceQuota {
    from_json(
        json!({"metadata": {"name": "q", "namespace": "shop"}, "spec": {"hard": hard}, "status": {"hard": hard, "used": used}}),
    )
}

fn used_of(quota: &ResourceQuota) -> Value {
    serde_json::to_value(quota).expect("has JSON")["status"]["used"].clone()
}

#[test]
fn usage_of_objects() {
    let amounts = |object: &dyn Object| -> BTreeMap<String, String> {
        usage_of(object)
            .amounts
            .into_iter()
            .map(|(name, amount)| (name, amount.to_string()))
            .collect()
    };
    let expect = |list: &[(&str, &str)]| -> BTreeMap<String, String> {
        list.iter()
            .map(|(name, amount)| ((*name).into(), (*amount).into()))
            .collect()
    };
    assert_eq!(amounts(&mk_node("n1")), expect(&[]));
    assert_eq!(
        amounts(&mk_deployment("shop", "web", 3)),
        expect(&[("count/deployments.apps", "1")])
    );
    assert_eq!(
        amounts(&mk_service("shop", "web")),
        expect(&[("count/services", "1"), ("services", "1")])
    );
    let pod = mk_pod_with_requests("shop", "web", &[("cpu", "500m"), ("example.com/gpu", "2")]);
    assert_eq!(
        amounts(&pod),
        expect(&[
            ("count/pods", "1"),
            ("pods", "1"),
            ("cpu", "500m"),
            ("requests.cpu", "500m"),
            ("requests.example.com/gpu", "2")
        ])
    );
    let mut finished = pod;
    finished.status.get_or_insert_default().phase = "Succeeded".into();
    assert_eq!(amounts(&finished), expect(&[("count/pods", "1")]));
}

#[test]
fn init_containers_count_by_their_largest_step() {
    let mut pod: Pod = from_json(json!({"metadata": {"namespace": "shop"}, "spec": {
        "overhead": {"cpu": "100m"},
        "initContainers": [
            {"name": "side", "image": "a:1", "restartPolicy": "Always", "resources": {"requests": {"cpu": "1"}}},
            {"name": "init", "image": "a:1", "resources": {"requests": {"cpu": "4", "memory": "1Gi"}}},
        ],
        "containers": [{"name": "main", "image": "a:1", "resources": {"requests": {"cpu": "2"}}}],
    }}));
    Kind::prepare_create(&mut pod);
    let usage = usage_of(&pod);
    assert_eq!(usage.amounts["requests.cpu"].to_string(), "5100m");
    assert_eq!(usage.amounts["requests.memory"].to_string(), "1Gi");
}

#[test]
fn quotas_are_charged_until_they_are_full() {
    let one = usage_of(&mk_pod_with_requests("shop", "web", &[("cpu", "600m")]));
    let empty = quota(
        json!({"pods": "3", "requests.cpu": "1500m"}),
        json!({"pods": "0", "requests.cpu": "0"}),
    );
    let first = charge(&empty, &one).expect("room").expect("concerned");
    assert_eq!(used_of(&first), json!({"pods": "1", "requests.cpu": "600m"}));
    let second = charge(&first, &one).expect("room").expect("concerned");
    let error = charge(&second, &one).expect_err("full");
    assert_eq!(
        error.to_string(),
        "exceeded quota: q, requested: requests.cpu=600m, used: requests.cpu=1200m, limited: requests.cpu=1500m"
    );
    let full = quota(json!({"pods": "3"}), json!({"pods": "3"}));
    let error = charge(&full, &one).expect_err("full");
    assert_eq!(
        error.to_string(),
        "exceeded quota: q, requested: pods=1, used: pods=3, limited: pods=3"
    );
}

#[test]
fn quotas_of_other_things_are_not_charged() {
    let configmaps = quota(json!({"configmaps": "0"}), json!({"configmaps": "0"}));
    assert_eq!(charge(&configmaps, &usage_of(&mk_pod("shop", "web"))), Ok(None));
}

#[test]
fn quotas_ask_for_requests() {
    let bound = quota(
        json!({"requests.cpu": "1", "limits.memory": "1Gi"}),
        json!({"requests.cpu": "0", "limits.memory": "0"}),
    );
    let bare = usage_of(&mk_pod_with_requests("shop", "web", &[("memory", "1Mi")]));
    // The quota needs the limit even though the pod uses nothing of it.
    let error = charge(&bound, &bare).expect_err("must say");
    assert_eq!(
        error.to_string(),
        "failed quota: q: must specify limits.memory for: main; requests.cpu for: main"
    );
}

#[test]
fn a_quota_limits_huge_pages_by_their_plain_name() {
    let bound = quota(json!({"hugepages-2Mi": "2Mi"}), json!({"hugepages-2Mi": "0"}));
    let spec = json!({"containers": [{"name": "main", "resources": {"requests": {"hugepages-2Mi": "4Mi"}}}]});
    let pod: Pod = from_json(json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}));
    assert!(charge(&bound, &usage_of(&pod)).is_err());
}

#[test]
fn a_claim_pays_for_the_most_devices_that_it_can_get() {
    let requests = json!([
        {"name": "a", "exactly": {"deviceClassName": "gpu", "count": 2}},
        {"name": "b", "firstAvailable": [
            {"name": "many", "deviceClassName": "gpu", "count": 3},
            {"name": "one", "deviceClassName": "gpu"},
            {"name": "all", "deviceClassName": "nic", "allocationMode": "All"},
        ]},
    ]);
    let claim: ResourceClaim = from_json(json!({"metadata": {}, "spec": {"devices": {"requests": requests}}}));
    let usage = usage_of(&claim);
    let count = |class: &str| usage.amounts[&format!("{class}.deviceclass.resource.k8s.io/devices")].value();
    assert_eq!((count("gpu"), count("nic")), (5, 32));
}

#[test]
fn a_resize_with_the_same_totals_stays_within_limit_ranges() {
    let cluster = Cluster {
        limit_ranges: limit_range(json!([{"type": "Container", "max": {"memory": "100Mi"}}])),
        ..Cluster::default()
    };
    let pod = |first: &str, second: &str| -> Pod {
        let container = |name: &str, size: &str| json!({"name": name, "resources": {"limits": {"memory": size}}});
        let spec = json!({"containers": [container("a", first), container("b", second)]});
        from_json(json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}))
    };
    let (old, new) = (pod("100Mi", "100Mi"), pod("190Mi", "10Mi"));
    let update = request(Operation::Update, &new);
    let refused = validate_change(&update, &new, &old, &cluster).expect_err("too large");
    assert!(refused.message.contains("maximum memory usage"), "{refused}");
    assert_eq!(validate_change(&update, &new, &new, &cluster), Ok(()));
}

#[test]
fn a_quota_accepts_the_amounts_of_a_whole_pod() {
    let bound = quota(json!({"limits.memory": "1Gi"}), json!({"limits.memory": "0"}));
    let spec = json!({"containers": [{"name": "main"}], "resources": {"limits": {"memory": "1Mi"}}});
    let pod: Pod = from_json(json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}));
    let charged = charge(&bound, &usage_of(&pod)).expect("fits").expect("applies");
    assert_eq!(used_of(&charged), json!({"limits.memory": "1Mi"}));
}

#[test]
fn a_load_balancer_pays_for_the_node_ports_that_it_names() {
    let none = quota(json!({"services.nodeports": "0"}), json!({"services.nodeports": "0"}));
    for (node_port, fits) in [(0, true), (30_080, false)] {
        let ports = json!([{"port": 80, "nodePort": node_port}]);
        let spec = json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": ports});
        let service: Service = from_json(json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}));
        assert_eq!(charge(&none, &usage_of(&service)).is_ok(), fits, "{node_port}");
    }
}

#[test]
fn new_quotas_must_be_summed_up_first() {
    let fresh = quota(json!({"pods": "3"}), json!({}));
    let error = charge(&fresh, &usage_of(&mk_pod("shop", "web"))).expect_err("not known");
    assert!(matches!(error, QuotaExceeded::NotCalculated { .. }));
    assert_eq!(error.to_string(), "status unknown for quota: q, resources: pods");
    let objects = [mk_pod("shop", "a"), mk_pod("shop", "b"), mk_pod("other", "c")];
    let summed = recalculate(&fresh, objects.iter().map(|pod| pod as &dyn Object), at(0));
    assert_eq!(used_of(&summed), json!({"pods": "2"}));
    assert!(charge(&summed, &usage_of(&mk_pod("shop", "web"))).is_ok());
}

#[test]
fn changes_charge_the_difference() {
    let bound = quota(json!({"requests.cpu": "1"}), json!({"requests.cpu": "900m"}));
    let of = |cpu: &str| usage_of(&mk_pod_with_requests("shop", "web", &[("cpu", cpu)]));
    let change = |from: &str, to: &str| charge_change(&bound, &of(from), &of(to));
    assert_eq!(change("500m", "500m"), Ok(None));
    assert_eq!(
        used_of(&change("500m", "600m").expect("room").expect("changed")),
        json!({"requests.cpu": "1"})
    );
    assert!(change("500m", "601m").is_err());
    // An object can shrink above the limit. Only the controller releases its usage.
    let over = quota(json!({"requests.cpu": "1"}), json!({"requests.cpu": "5"}));
    assert_eq!(charge_change(&over, &of("2"), &of("1")), Ok(None));
    assert_eq!(charge_change(&over, &of("2"), &Usage::default()), Ok(None));
}

#[test]
fn scopes_narrow_a_quota() {
    let scoped = |scopes: Value| {
        let mut quota = quota(json!({"pods": "0"}), json!({"pods": "0"}));
        quota.spec.get_or_insert_default().scopes = serde_json::from_value(scopes).expect("scopes");
        quota
    };
    let best_effort = usage_of(&mk_pod("shop", "web"));
    let burstable = usage_of(&mk_pod_with_requests("shop", "web", &[("cpu", "1")]));
    for (scopes, usage, concerned) in [
        (json!(["BestEffort"]), &best_effort, true),
        (json!(["BestEffort"]), &burstable, false),
        (json!(["NotBestEffort", "NotTerminating"]), &burstable, true),
        (json!(["Terminating"]), &burstable, false),
    ] {
        assert_eq!(charge(&scoped(scopes.clone()), usage).is_err(), concerned, "{scopes}");
    }
    let service = usage_of(&mk_service("shop", "web"));
    assert_eq!(charge(&scoped(json!(["BestEffort"])), &service), Ok(None));
}

#[test]
fn a_quota_can_forbid_affinities_to_other_namespaces() {
    let mut none = quota(json!({"pods": "0"}), json!({"pods": "0"}));
    let scopes = &mut none.spec.get_or_insert_default().scopes;
    scopes.push("CrossNamespacePodAffinity".to_owned());
    let term = |more: Value| {
        let mut term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {}});
        term.as_object_mut()
            .expect("an object")
            .extend(more.as_object().expect("an object").clone());
        term
    };
    let required = |term: Value| json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]});
    let preferred = |term: Value| json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": term}]});
    for (affinity, is_forbidden) in [
        (json!({}), false),
        (json!({"podAntiAffinity": required(term(json!({})))}), false),
        (
            json!({"podAntiAffinity": required(term(json!({"namespaces": ["other"]})))}),
            true,
        ),
        (
            json!({"podAffinity": preferred(term(json!({"namespaceSelector": {}})))}),
            true,
        ),
    ] {
        let mut pod = mk_pod("shop", "web");
        let spec = pod.spec.get_or_insert_default();
        spec.affinity = Some(serde_json::from_value(affinity.clone()).expect("an affinity"));
        assert_eq!(charge(&none, &usage_of(&pod)).is_err(), is_forbidden, "{affinity}");
    }
}

#[test]
fn quota_names_and_amounts_are_canonical() {
    let bound = quota(json!({"requests.memory": "2Gi"}), json!({"requests.memory": "1Gi"}));
    let usage = usage_of(&mk_pod_with_requests("shop", "web", &[("memory", "512Mi")]));
    let charged = charge(&bound, &usage).expect("room").expect("concerned");
    assert_eq!(
        charged.status.expect("a status").used["requests.memory"],
        quantity("1536Mi")
    );
}

/// A cluster with the priority classes `high`, `quiet` and a default one.
fn ranked() -> Cluster {
    let class = |json: Value| {
        let class: PriorityClass = from_json(json);
        let name = class.metadata.as_ref().expect("metadata").name.clone();
        (name, Arc::new(class))
    };
    let classes = [
        class(json!({"metadata": {"name": "high"}, "value": 1000})),
        class(json!({"metadata": {"name": "quiet"}, "value": -5, "preemptionPolicy": "Never"})),
        class(json!({"metadata": {"name": "usual"}, "value": 10, "globalDefault": true})),
        class(json!({"metadata": {"name": "zealous"}, "value": 20, "globalDefault": true})),
    ];
    Cluster {
        priority_classes: Arc::new(classes.into_iter().collect()),
        ..Cluster::default()
    }
}

/// Returns class, priority and preemption policy of an admitted pod, or the rejection.
fn ranked_pod(cluster: &Cluster, spec: Value) -> Result<(String, i32, String), String> {
    let mut json = json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": {"containers": [{"name": "main", "image": "web:1"}]}});
    json_patch::merge(&mut json["spec"], &spec);
    let mut pod: Pod = from_json(json);
    let admission = request(Operation::Create, &pod);
    for _ in 0..2 {
        mutate(&admission, &mut pod, cluster);
    }
    validate(&admission, &pod, cluster).map_err(|refused| refused.message)?;
    let spec = pod.spec.expect("a spec");
    Ok((
        spec.priority_class_name,
        spec.priority.expect("a priority"),
        spec.preemption_policy.expect("a policy"),
    ))
}

#[test]
fn pods_get_the_priority_of_their_class() {
    let lower = "PreemptLowerPriority";
    let none = Cluster::default();
    for (cluster, spec, expected) in [
        (&none, json!({}), ("", 0, lower)),
        (&none, json!({"priority": 0}), ("", 0, lower)),
        (
            &none,
            json!({"priorityClassName": "system-node-critical"}),
            ("system-node-critical", 2_000_001_000, lower),
        ),
        (&ranked(), json!({}), ("usual", 10, lower)),
        (&ranked(), json!({"priorityClassName": "high"}), ("high", 1000, lower)),
        (
            &ranked(),
            json!({"priorityClassName": "quiet", "priority": -5, "preemptionPolicy": "Never"}),
            ("quiet", -5, "Never"),
        ),
    ] {
        let expected = Ok((expected.0.to_owned(), expected.1, expected.2.to_owned()));
        assert_eq!(ranked_pod(cluster, spec.clone()), expected, "{spec}");
    }
}

#[test]
fn pods_give_themselves_no_priority() {
    for (spec, why) in [
        (
            json!({"priorityClassName": "none"}),
            "no PriorityClass with name none was found",
        ),
        (
            json!({"priority": 11}),
            "the integer value of priority (11) must not be provided in pod spec; priority admission controller computed \
             10 from the given PriorityClass name",
        ),
        (
            json!({"priorityClassName": "quiet", "preemptionPolicy": "PreemptLowerPriority"}),
            "the string value of PreemptionPolicy (PreemptLowerPriority) must not be provided in pod spec; priority \
             admission controller computed Never from the given PriorityClass name",
        ),
    ] {
        let refused = ranked_pod(&ranked(), spec.clone()).expect_err("refused");
        assert_eq!(refused, format!("pods \"web\" is forbidden: {why}"), "{spec}");
    }
}

#[test]
fn one_priority_class_is_the_default() {
    let judge = |operation: Operation, cluster: &Cluster, name: &str, global_default: bool| {
        let class: PriorityClass =
            from_json(json!({"metadata": {"name": name}, "value": 1, "globalDefault": global_default}));
        let refused = validate(&request(operation, &class), &class, cluster).err();
        refused.map(|refused| refused.message)
    };
    let already = |name: &str| {
        Some(format!(
            "priorityclasses.scheduling.k8s.io {name:?} is forbidden: PriorityClass usual is already marked as default. \
             Only one default can exist"
        ))
    };
    for operation in [Operation::Create, Operation::Update] {
        assert_eq!(judge(operation, &ranked(), "new", true), already("new"));
        assert_eq!(judge(operation, &ranked(), "new", false), None);
        assert_eq!(judge(operation, &ranked(), "usual", true), None);
        assert_eq!(judge(operation, &Cluster::default(), "new", true), None);
    }
    let protected = Some(
        "priorityclasses.scheduling.k8s.io \"system-node-critical\" is forbidden: this is a system priority class and \
         cannot be deleted"
            .to_owned(),
    );
    assert_eq!(
        judge(Operation::Delete, &ranked(), "system-node-critical", false),
        protected
    );
    assert_eq!(judge(Operation::Delete, &ranked(), "usual", true), None);
}

fn claim(spec: Value) -> PersistentVolumeClaim {
    let mut json = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "namespace": "shop"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}});
    json_patch::merge(&mut json["spec"], &spec);
    from_json(json)
}

#[test]
fn claims_without_a_class_get_the_default_one() {
    let class_of = |mut claim: PersistentVolumeClaim, default: Option<&str>, operation: Operation| {
        let cluster = Cluster {
            default_storage_class: default.map(str::to_owned),
            ..Cluster::default()
        };
        for _ in 0..2 {
            mutate(&request(operation, &claim), &mut claim, &cluster);
        }
        claim.spec.unwrap_or_default().storage_class_name
    };
    let old_style = || {
        let mut claim = claim(json!({}));
        let annotations = &mut claim.metadata_mut().annotations;
        annotations.insert("volume.beta.kubernetes.io/storage-class".into(), "old".into());
        claim
    };
    for (claim, default, operation, expected) in [
        (claim(json!({})), Some("fast"), Operation::Create, Some("fast")),
        (claim(json!({})), None, Operation::Create, None),
        (claim(json!({})), Some("fast"), Operation::Update, None),
        (
            claim(json!({"storageClassName": "slow"})),
            Some("fast"),
            Operation::Create,
            Some("slow"),
        ),
        (
            claim(json!({"storageClassName": ""})),
            Some("fast"),
            Operation::Create,
            Some(""),
        ),
        (old_style(), Some("fast"), Operation::Create, None),
    ] {
        assert_eq!(class_of(claim, default, operation).as_deref(), expected);
    }
}

#[test]
fn ingresses_without_a_class_get_the_default_one() {
    let cluster = Cluster {
        default_ingress_class: Some("nginx".to_owned()),
        ..Cluster::default()
    };
    let class_of = |annotations: Value, spec: Value| {
        let mut ingress: Ingress = from_json(json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": "web", "namespace": "shop", "annotations": annotations}, "spec": spec}));
        mutate(&request(Operation::Create, &ingress), &mut ingress, &cluster);
        ingress.spec.unwrap_or_default().ingress_class_name
    };
    assert_eq!(class_of(json!({}), json!({})).as_deref(), Some("nginx"));
    let own = json!({"ingressClassName": "own"});
    assert_eq!(class_of(json!({}), own).as_deref(), Some("own"));
    let old_style = json!({"kubernetes.io/ingress.class": "old"});
    assert_eq!(class_of(old_style, json!({})), None);
    let class = |name: &str, is_default: &str| -> IngressClass {
        from_json(
            json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": name,
            "annotations": {"ingressclass.kubernetes.io/is-default-class": is_default}}}),
        )
    };
    let classes = [class("a", "false"), class("c", "true"), class("b", "true")];
    assert_eq!(default_ingress_class_of(&classes), Some("b"));
    assert_eq!(default_ingress_class_of(&classes[..1]), None);
}

#[test]
fn the_newest_default_class_is_taken() {
    let class = |name: &str, created: i64, mark: &str, value: &str| -> StorageClass {
        from_json(
            json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "a.b",
            "metadata": {"name": name, "creationTimestamp": at(created).to_string(), "annotations": {mark: value}}}),
        )
    };
    let (mark, old_mark) = (
        "storageclass.kubernetes.io/is-default-class",
        "storageclass.beta.kubernetes.io/is-default-class",
    );
    let classes = [
        class("a", 1, mark, "true"),
        class("c", 5, mark, "true"),
        class("b", 5, old_mark, "true"),
        class("d", 9, mark, "false"),
        class("e", 9, "other", "true"),
    ];
    assert_eq!(default_storage_class_of(&classes), Some("b"));
    assert_eq!(default_storage_class_of(&classes[..1]), Some("a"));
    assert_eq!(default_storage_class_of(&classes[3..]), None);
}

#[test]
fn claims_take_up_their_size() {
    let amounts = |claim: &PersistentVolumeClaim| {
        let usage = usage_of(claim).amounts;
        usage
            .into_iter()
            .map(|(name, amount)| format!("{name}={amount}"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(
        amounts(&claim(json!({}))),
        "count/persistentvolumeclaims=1 persistentvolumeclaims=1 requests.storage=10Gi"
    );
    assert_eq!(
        amounts(&claim(json!({"storageClassName": "fast"}))),
        "count/persistentvolumeclaims=1 fast.storageclass.storage.k8s.io/persistentvolumeclaims=1 \
         fast.storageclass.storage.k8s.io/requests.storage=10Gi persistentvolumeclaims=1 requests.storage=10Gi"
    );
    let mut growing = claim(json!({}));
    growing.status =
        Some(serde_json::from_value(json!({"allocatedResources": {"storage": "20Gi"}})).expect("a status"));
    assert!(
        amounts(&growing).ends_with("requests.storage=20Gi"),
        "{}",
        amounts(&growing)
    );
}

#[test]
fn claims_stay_within_limit_ranges() {
    let range: LimitRange = from_json(
        json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "sizes", "namespace": "shop"},
        "spec": {"limits": [{"type": "PersistentVolumeClaim", "min": {"storage": "1Gi"}, "max": {"storage": "20Gi"}}]}}),
    );
    let cluster = Cluster {
        limit_ranges: vec![Arc::new(range)],
        ..Cluster::default()
    };
    let refused = |size: &str| {
        let claim = claim(json!({"resources": {"requests": {"storage": size}}}));
        validate(&request(Operation::Create, &claim), &claim, &cluster)
            .err()
            .map(|error| error.message)
    };
    assert_eq!(refused("1Gi"), None);
    assert_eq!(refused("20Gi"), None);
    assert_eq!(
        refused("21Gi").as_deref(),
        Some(
            "persistentvolumeclaims \"data\" is forbidden: maximum storage usage per PersistentVolumeClaim is 20Gi, but request is 21Gi"
        )
    );
    assert_eq!(
        refused("1Mi").as_deref(),
        Some(
            "persistentvolumeclaims \"data\" is forbidden: minimum storage usage per PersistentVolumeClaim is 1Gi, but request is 1Mi"
        )
    );
}

#[test]
fn admin_access_to_devices_needs_the_label_of_the_namespace() {
    for is_admin in [false, true] {
        let claim = json!({
            "metadata": {"name": "a", "namespace": "shop"},
            "spec": {"devices": {"requests": [{"name": "a", "exactly": {"adminAccess": is_admin}}]}},
        });
        let claim: ResourceClaim = decode_value(&claim).unwrap().value;
        assert_eq!(refusal(Operation::Create, &claim).is_some(), is_admin);
        assert_eq!(refusal(Operation::Delete, &claim), None);
    }
}
