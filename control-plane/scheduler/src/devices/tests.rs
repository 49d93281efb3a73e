//! Tests which devices claims get.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde_json::{Value, json};
use trireme_apimachinery::{
    deadline::Deadline,
    limits::{DEVICE_CRITERIA, DEVICE_TRIALS},
};
use trireme_kinds::{
    kind::{Kind, metadata_of},
    testing::{labels, mk_namespace},
};
use trireme_proto::{
    api::resource::v1::{AllocationResult, DeviceClass, ResourceClaim, ResourceSlice},
    json::decode_value,
};
use trireme_world::{DeviceUsage, Mutation, World};

use super::{Demand, DeviceCache, allocate};

fn put<K: Kind>(world: &mut World, object: &Value) {
    let object = decode_value::<K>(object).expect("an object").value;
    let revision = world.revision() + 1;
    world.apply(Mutation::Put(Arc::new(object)), revision);
}

/// Devices of a pool of a node, as a driver lists them.
fn slice(node: &str, devices: &Value) -> Value {
    json!({"metadata": {"name": node}, "spec": {
        "driver": "gpu.example.com", "nodeName": node, "devices": devices,
        "pool": {"name": node, "generation": 1, "resourceSliceCount": 1},
    }})
}

fn device(name: &str, model: &str, numa: i64) -> Value {
    json!({"name": name, "attributes": {"model": {"string": model}, "numa": {"int": numa}}})
}

fn world() -> World {
    let mut world = World::new();
    let devices = json!([
        device("a", "small", 0),
        device("b", "large", 0),
        device("c", "large", 1)
    ]);
    put::<ResourceSlice>(&mut world, &slice("n1", &devices));
    put::<ResourceSlice>(&mut world, &slice("n2", &json!([device("a", "small", 0)])));
    let selector = json!({"cel": {"expression": "device.driver == 'gpu.example.com'"}});
    put::<DeviceClass>(
        &mut world,
        &json!({"metadata": {"name": "gpu"}, "spec": {"selectors": [selector]}}),
    );
    world
}

fn claim(name: &str, devices: &Value) -> Value {
    json!({
        "metadata": {"name": name, "namespace": "default", "uid": "0b5ff5a2-7c2f-4a6b-9d3e-000000000010"},
        "spec": {"devices": devices},
    })
}

fn request(name: &str, changes: &Value) -> Value {
    let mut exactly = json!({"deviceClassName": "gpu"});
    let fields = exactly.as_object_mut().expect("an object");
    fields.extend(changes.as_object().expect("an object").clone());
    json!({"name": name, "exactly": exactly})
}

fn of_model(model: &str) -> Value {
    let expression = format!("device.attributes['gpu.example.com'].model == '{model}'");
    json!({"selectors": [{"cel": {"expression": expression}}]})
}

/// Returns the allocation for a claim on a node, after those that the world has.
fn allocated(world: &World, claim: &Value, node: &str) -> Option<AllocationResult> {
    let claim = decode_value::<ResourceClaim>(claim).expect("a claim").value;
    let demand =
        Demand::of(world, &mut DeviceCache::default(), &claim, Deadline::default()).expect("the claim is possible");
    let none = DeviceUsage::default();
    allocate(
        &demand,
        [world.device_usage(), &none, &none],
        (node, &labels(&[])),
        Deadline::default(),
    )
}

/// Returns the names of the devices.
fn names(allocation: Option<AllocationResult>) -> Vec<String> {
    let devices = allocation.and_then(|allocation| allocation.devices).unwrap_or_default();
    devices
        .results
        .into_iter()
        .map(|result| format!("{} {}", result.request, result.device))
        .collect()
}

#[test]
fn devices_suit_the_request_and_have_one_claim() {
    let mut world = world();
    let large = |count: i64| {
        let mut fields = of_model("large");
        fields["count"] = count.into();
        claim("large", &json!({"requests": [request("r", &fields)]}))
    };
    assert_eq!(names(allocated(&world, &large(2), "n1")), ["r b", "r c"]);
    assert!(allocated(&world, &large(3), "n1").is_none());
    assert!(allocated(&world, &large(1), "n2").is_none());
    let first = allocated(&world, &large(1), "n1").expect("there are two");
    let terms = &first
        .node_selector
        .as_ref()
        .expect("the device is on one node")
        .node_selector_terms;
    assert_eq!(terms[0].match_fields[0].values, ["n1"]);
    let mut taken = decode_value::<ResourceClaim>(&large(1)).expect("a claim").value;
    taken.status.get_or_insert_default().allocation = Some(first);
    assert_eq!(metadata_of(&taken).name, "large");
    let revision = world.revision() + 1;
    world.apply(Mutation::Put(Arc::new(taken)), revision);
    assert_eq!(names(allocated(&world, &large(1), "n1")), ["r c"]);
}

/// Devices of other nodes do not count as trials.
#[test]
fn the_last_of_many_nodes_gets_its_device() {
    let mut world = world();
    put::<DeviceClass>(&mut world, &json!({"metadata": {"name": "any"}, "spec": {}}));
    let devices: Vec<Value> = (0..100).map(|number| json!({"name": format!("d{number}")})).collect();
    let devices = json!(devices);
    for number in 0..=DEVICE_TRIALS / 100 {
        put::<ResourceSlice>(&mut world, &slice(&format!("n{number}"), &devices));
    }
    put::<ResourceSlice>(&mut world, &slice("z", &json!([{"name": "a"}])));
    let fields = json!({"deviceClassName": "any"});
    let claim = claim("one", &json!({"requests": [request("r", &fields)]}));
    assert_eq!(names(allocated(&world, &claim, "z")), ["r a"]);
}

#[test]
fn devices_are_searched_once_for_equal_requests() {
    let mut world = world();
    let mut cache = DeviceCache::default();
    let mut search = |world: &World, model: &str| {
        let claim = claim("c", &json!({"requests": [request("r", &of_model(model))]}));
        let claim = decode_value::<ResourceClaim>(&claim).expect("a claim").value;
        Demand::of(world, &mut cache, &claim, Deadline::default()).expect("the claim is possible");
        cache.len()
    };
    assert_eq!([search(&world, "large"), search(&world, "large")], [1, 1]);
    let kept = (0..DEVICE_CRITERIA).map(|number| search(&world, &number.to_string()));
    assert_eq!(kept.max(), Some(DEVICE_CRITERIA));
    put::<ResourceSlice>(&mut world, &slice("n3", &json!([device("a", "large", 0)])));
    assert_eq!(search(&world, "large"), 1, "the devices have changed");
}

#[test]
fn constraints_hold_for_all_requests_together() {
    let world = world();
    let requests = [request("one", &of_model("large")), request("two", &of_model("small"))];
    let with = |constraint: &Value| claim("pair", &json!({"requests": requests, "constraints": [constraint]}));
    let same = with(&json!({"matchAttribute": "gpu.example.com/numa"}));
    assert_eq!(names(allocated(&world, &same, "n1")), ["one b", "two a"]);
    let other = with(&json!({"distinctAttribute": "gpu.example.com/numa"}));
    assert_eq!(names(allocated(&world, &other, "n1")), ["one c", "two a"]);
}

#[test]
fn the_first_possible_alternative_counts() {
    let world = world();
    let alternative = |name: &str, model: &str| {
        let mut fields = of_model(model);
        fields["name"] = name.into();
        fields["deviceClassName"] = "gpu".into();
        fields
    };
    let alternatives = [alternative("best", "large"), alternative("rest", "small")];
    let claim = claim(
        "any",
        &json!({"requests": [{"name": "r", "firstAvailable": alternatives}]}),
    );
    assert_eq!(names(allocated(&world, &claim, "n1")), ["r/best b"]);
    assert_eq!(names(allocated(&world, &claim, "n2")), ["r/rest a"]);
}

#[test]
fn all_devices_of_a_node_can_be_claimed() {
    let world = world();
    let all = claim(
        "all",
        &json!({"requests": [request("r", &json!({"allocationMode": "All"}))]}),
    );
    assert_eq!(names(allocated(&world, &all, "n1")), ["r a", "r b", "r c"]);
    assert!(allocated(&world, &all, "n3").is_none(), "it has none");
}

#[test]
fn parts_of_one_device_share_its_counters() {
    let mut world = world();
    let part = |name: &str, memory: &str| {
        let counters = json!([{"counterSet": "gpu-0", "counters": {"memory": {"value": memory}}}]);
        json!({"name": name, "consumesCounters": counters})
    };
    let pool = json!({"name": "n3", "generation": 2, "resourceSliceCount": 2});
    let counters = json!([{"name": "gpu-0", "counters": {"memory": {"value": "40Gi"}}}]);
    let common = json!({"driver": "gpu.example.com", "nodeName": "n3", "pool": pool});
    for (name, field, value) in [
        ("counters", "sharedCounters", counters),
        (
            "devices",
            "devices",
            json!([part("whole", "40Gi"), part("half-0", "20Gi"), part("half-1", "20Gi")]),
        ),
    ] {
        let mut spec = common.clone();
        spec[field] = value;
        put::<ResourceSlice>(&mut world, &json!({"metadata": {"name": name}, "spec": spec}));
        let is_complete = field == "devices";
        let two = claim("two", &json!({"requests": [request("r", &json!({"count": 2}))]}));
        let expected: &[&str] = if is_complete { &["r half-0", "r half-1"] } else { &[] };
        assert_eq!(names(allocated(&world, &two, "n3")), expected);
    }
}

#[test]
fn a_shared_device_is_divided_by_its_capacity() {
    let mut world = world();
    let network = json!({"name": "nic", "allowMultipleAllocations": true, "capacity": {"bandwidth": {
        "value": "10G", "requestPolicy": {"default": "1G", "validRange": {"min": "1G", "step": "1G"}}}}});
    put::<ResourceSlice>(&mut world, &slice("n4", &json!([network])));
    let asking = |bandwidth: &str| {
        let fields = json!({"count": 2, "capacity": {"requests": {"bandwidth": bandwidth}}});
        claim("nic", &json!({"requests": [request("r", &fields)]}))
    };
    let fields = json!({"capacity": {"requests": {"bandwidth": "4500M"}}});
    let pair = json!({"requests": [request("one", &fields), request("two", &fields)]});
    let devices = allocated(&world, &claim("nic", &pair), "n4").and_then(|allocation| allocation.devices);
    let results = devices.expect("both fit").results;
    let amounts: Vec<&str> = results
        .iter()
        .map(|result| result.consumed_capacity["bandwidth"].string.as_str())
        .collect();
    assert_eq!(amounts, ["5G", "5G"], "rounded up to whole steps");
    assert_ne!(results[0].share_id, results[1].share_id);
    assert!(allocated(&world, &asking("6G"), "n4").is_none());
}

#[test]
fn taints_keep_claims_away() {
    let mut world = world();
    let mut tainted = device("t", "small", 0);
    tainted["taints"] = json!([{"key": "broken", "effect": "NoSchedule"}]);
    put::<ResourceSlice>(&mut world, &slice("n5", &json!([tainted])));
    let plain = claim("plain", &json!({"requests": [request("r", &json!({}))]}));
    assert!(allocated(&world, &plain, "n5").is_none());
    let fields = json!({"tolerations": [{"key": "broken", "operator": "Exists"}]});
    let tolerant = claim("tolerant", &json!({"requests": [request("r", &fields)]}));
    assert_eq!(names(allocated(&world, &tolerant, "n5")), ["r t"]);
}

#[test]
fn impossible_claims_are_explained() {
    let mut world = world();
    let mut namespace = mk_namespace("default");
    let problem = |world: &World, request: Value| {
        let claim = claim("c", &json!({"requests": [request]}));
        let claim = decode_value::<ResourceClaim>(&claim).expect("a claim").value;
        Demand::of(world, &mut DeviceCache::default(), &claim, Deadline::default())
            .err()
            .unwrap_or_default()
    };
    let absent = request("r", &json!({"deviceClassName": "absent"}));
    assert_eq!(
        problem(&world, absent),
        "resourceclaim default/c: request r: device class absent does not exist"
    );
    let admin = request("r", &json!({"adminAccess": true}));
    assert!(problem(&world, admin.clone()).contains("admin access"));
    namespace.metadata.get_or_insert_default().labels =
        BTreeMap::from([("resource.kubernetes.io/admin-access".to_owned(), "true".to_owned())]);
    let revision = world.revision() + 1;
    world.apply(Mutation::Put(Arc::new(namespace)), revision);
    assert_eq!(problem(&world, admin), "");
}

#[test]
fn searches_end_at_the_deadline_and_leave_no_result() {
    let (world, mut cache) = (world(), DeviceCache::default());
    let over = Deadline::after(Some(Duration::default), Duration::ZERO);
    let claim = claim("c", &json!({"requests": [request("r", &of_model("large"))]}));
    let claim = decode_value::<ResourceClaim>(&claim).expect("a claim").value;
    assert!(Demand::of(&world, &mut cache, &claim, over).is_err());
    let demand = Demand::of(&world, &mut cache, &claim, Deadline::default()).expect("the claim is possible");
    let none = DeviceUsage::default();
    assert!(allocate(&demand, [&none; 3], ("n1", &labels(&[])), over).is_none());
}
