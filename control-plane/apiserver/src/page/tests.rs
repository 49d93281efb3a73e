//! Tests the pure parts of the views. `transport/tests/page.rs` tests who may see them.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trireme_base::limits::*;
use trireme_kinds::{
    kind::Kind,
    object::Object,
    testing::{at, mk_deployment, mk_node, mk_owner, mk_pod, mk_pod_with_requests, mk_replica_set, mk_service},
};
use trireme_proto::{
    api::{
        core::v1::Pod,
        meta::v1::OwnerReference,
        networking::v1::{Ingress, NetworkPolicy},
    },
    json::decode_value,
    v1::{Member, StatusResponse},
};
use trireme_world::{Mutation, World};

use super::{
    map::{MapSource, map},
    nodes::{self, Nodes, Usage},
    overview::{found, overview},
    servers::described,
    snapshot::Snapshot,
    stream::{admit, budget_parts, pause},
    summary::summary,
    *,
};

fn now() -> i64 {
    at(0).seconds
}

fn pod_with(name: &str, status: &Value) -> Pod {
    let mut pod = mk_pod("shop", name);
    pod.status = Some(decode_value(status).expect("a status").value);
    pod
}

fn ready() -> Value {
    json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]})
}

fn waiting(reason: &str) -> Value {
    json!({"phase": "Pending", "containerStatuses": [{"name": "main", "state": {"waiting": {"reason": reason}}}]})
}

fn owned<K: Kind>(mut object: K, owner: &OwnerReference) -> Arc<dyn Object> {
    Object::metadata_mut(&mut object).owner_references = vec![owner.clone()];
    Arc::new(object)
}

fn from_json<K: Kind>(name: &str, spec: &Value) -> Arc<dyn Object> {
    let object = json!({"metadata": {"name": name, "namespace": "shop", "uid": format!("uid-{name}")}, "spec": spec});
    Arc::new(serde_json::from_value::<K>(object).expect("an object"))
}

/// The Deployment `web` with ten old ReplicaSets and a current one, whose last pod crashes; then a Service, an Ingress and a policy.
fn shop(pods: usize) -> Snapshot {
    let mut deployment = mk_deployment("shop", "web", 3);
    let template = deployment.spec.as_mut().and_then(|spec| spec.template.as_mut());
    let spec = template
        .and_then(|template| template.spec.as_mut())
        .expect("a template");
    spec.service_account_name = "gone".to_owned();
    let (of_sets, set) = (mk_owner(&deployment), mk_replica_set("shop", "web-new", 3));
    let of_pods = mk_owner(&set);
    let mut objects: Vec<Arc<dyn Object>> = vec![Arc::new(deployment), owned(set, &of_sets)];
    objects.extend((0..10).map(|number| owned(mk_replica_set("shop", &format!("web-old{number}"), 0), &of_sets)));
    objects.extend((1..pods).map(|number| owned(pod_with(&format!("web-p{number}"), &ready()), &of_pods)));
    objects.push(owned(pod_with("web-z", &waiting("CrashLoopBackOff")), &of_pods));
    objects.push(from_json::<NetworkPolicy>("deny", &json!({"podSelector": {}})));
    let backend = json!({"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
    objects.push(from_json::<Ingress>("site", &backend));
    let mut service = mk_service("shop", "web");
    service.metadata.get_or_insert_default().uid = "uid-service".to_owned();
    objects.push(Arc::new(service));
    Snapshot(objects)
}

fn map_of(root: &dyn Object, snapshot: &Snapshot, unseen: &[&'static str], open: &[String]) -> Value {
    map(&MapSource {
        root,
        snapshot,
        unseen: &unseen.iter().copied().collect::<BTreeSet<_>>(),
        open,
        now: now(),
    })
}

/// Returns each edge as a sentence of kinds and names. A group has its count in place of a name.
fn sentences(map: &Value) -> Vec<String> {
    let name = |id: &Value| {
        let mut items = map["items"].as_array().into_iter().flatten();
        let item = items.find(|item| item["id"] == *id).expect("an item");
        format!("{} {}", item["kind"], item.get("name").unwrap_or(&item["count"]))
    };
    let edges = map["edges"].as_array().into_iter().flatten();
    let lines = edges.map(|edge| format!("{} {} {}", name(&edge["from"]), edge["relation"], name(&edge["to"])));
    lines.map(|line| line.replace('"', "")).collect()
}

#[test]
fn pods_are_judged_by_their_status_and_age() {
    let unschedulable = json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]});
    let late = PAGE_STARTING_SECONDS + 1;
    for (status, age, health, text) in [
        (ready(), late, "ok", "Running"),
        (json!({"phase": "Succeeded"}), 0, "done", "Completed"),
        (json!({"phase": "Failed", "reason": "Evicted"}), 0, "trouble", "Evicted"),
        (unschedulable, 0, "trouble", "Unschedulable"),
        (waiting("ErrImagePull"), 0, "trouble", "ErrImagePull"),
        (waiting("ContainerCreating"), late - 1, "waiting", "Pending"),
        (waiting("ContainerCreating"), late, "trouble", "Pending"),
    ] {
        let found = summary(&pod_with("web", &status), now() + age);
        assert_eq!((&found["health"], &found["status"]), (&json!(health), &json!(text)));
    }
    let long = summary(&pod_with("web", &waiting(&"x".repeat(PAGE_TEXT_MAX_CHARS + 1))), now());
    assert_eq!(long["status"], "x".repeat(PAGE_TEXT_MAX_CHARS));
}

#[test]
fn a_map_groups_the_many_and_keeps_the_current_replica_set() {
    let snapshot = shop(MAP_MEMBERS_MAX + 1);
    let closed = map_of(&*snapshot.0[0], &snapshot, &[], &[]);
    let expected = [
        "Deployment web owns ReplicaSet 10",
        "Deployment web owns ReplicaSet web-new",
        "ReplicaSet web-new owns Pod 101",
        "Service web selects Deployment web",
        "Ingress site routes Service web",
        "NetworkPolicy deny restricts Deployment web",
        "Deployment web uses ServiceAccount gone",
    ];
    assert_eq!(sentences(&closed), expected);
    let group = &closed["items"][3];
    assert_eq!(
        (&group["health"]["trouble"], &group["members"]),
        (&json!(1), &Value::Null)
    );

    let open = [group["id"].as_str().expect("an id").to_owned()];
    let opened = map_of(&*snapshot.0[0], &snapshot, &["serviceaccounts"], &open);
    let members = opened["items"][3]["members"].as_array().expect("members");
    assert_eq!((members.len(), &members[0]["name"]), (MAP_MEMBERS_MAX, &json!("web-z")));
    assert_eq!(
        sentences(&opened),
        expected[..6],
        "what the viewer may not list is not missing"
    );
}

#[test]
fn a_map_leads_from_a_service_to_its_pods() {
    let snapshot = shop(MAP_UNGROUPED_MAX);
    let service = snapshot.all().last().expect("the service");
    let lines = sentences(&map_of(service, &snapshot, &[], &[]));
    assert_eq!(
        lines[..2],
        ["Ingress site routes Service web", "Service web selects Deployment web"]
    );
    assert_eq!(lines.last().expect("a line"), "ReplicaSet web-new owns Pod web-z");
}

#[test]
fn a_map_of_hostile_owners_is_a_bounded_tree() {
    // Each set owns three more, and the last one owns the first.
    let sets: Vec<_> = (0..=MAP_ITEMS_MAX)
        .map(|number| mk_replica_set("shop", &format!("s{number}"), 0))
        .collect();
    let owner_of = |number: usize| mk_owner(&sets[number.checked_sub(1).map_or(MAP_ITEMS_MAX, |before| before / 3)]);
    let objects = sets
        .iter()
        .enumerate()
        .map(|(number, set)| owned(set.clone(), &owner_of(number)));
    let mut snapshot = Snapshot(objects.collect());
    let whole = map_of(&*snapshot.0[0], &snapshot, &[], &[]);
    assert!(sentences(&whole).len() < MAP_ITEMS_MAX);
    snapshot.0[0] = Arc::new(sets[0].clone());
    let cut = map_of(&*snapshot.0[0], &snapshot, &[], &[]);
    assert_eq!(
        (sentences(&cut).len(), &cut["isTruncated"]),
        (MAP_ITEMS_MAX - 1, &json!(true))
    );
}

#[test]
fn a_large_object_is_compared_with_fewer_others() {
    const OTHERS: usize = MAP_CANDIDATES_MAX / 4;
    let policies = (0..OTHERS).map(|number| from_json::<NetworkPolicy>(&format!("p{number}"), &json!({})));
    let snapshot = Snapshot(policies.collect());
    let mut pod = mk_pod("shop", "web");
    assert_eq!(map_of(&pod, &snapshot, &[], &[])["isTruncated"], false);
    pod.spec.get_or_insert_default().node_name = "x".repeat(MAP_COMPARED_MAX_BYTES / OTHERS);
    assert_eq!(map_of(&pod, &snapshot, &[], &[])["isTruncated"], true);
}

#[test]
fn the_overview_lists_like_pods_once() {
    let mut snapshot = shop(3);
    let owner = mk_owner(&mk_replica_set("shop", "a-set", 2));
    let pulling = (0..2).map(|number| owned(pod_with(&format!("a{number}"), &waiting("ErrImagePull")), &owner));
    snapshot.0.extend(pulling);
    for number in 0..PAGE_FOUND_MAX {
        let pod = pod_with(&format!("new{number}"), &waiting("ContainerCreating"));
        snapshot.0.push(Arc::new(pod));
    }
    let all = overview(&snapshot, now());
    let counts = json!({"trouble": 3, "waiting": PAGE_FOUND_MAX, "ok": 2, "done": 0, "none": 0});
    assert_eq!(all["pods"], counts);
    let troubled = all["troubled"].as_array().expect("a list");
    assert_eq!(troubled.len(), PAGE_LISTED_MAX);
    assert_eq!(
        (&troubled[0]["count"], &troubled[1]["name"]),
        (&json!(2), &json!("web-z"))
    );

    let named = found(&snapshot, "E", now());
    assert_eq!(named["objects"].as_array().map(Vec::len), Some(PAGE_FOUND_MAX));
    assert_eq!(named["objects"][0]["name"], "web-z");
}

#[test]
fn only_changed_nodes_are_sent_again() {
    let mut world = World::new();
    let mut rows = |object: Arc<dyn Object>, with_requests| {
        world.apply(Mutation::Put(object), 1);
        Nodes::read(&world, with_requests).rows(&Usage::new())
    };
    let first = rows(Arc::new(mk_node("n1")), false);
    let unknown = json!([["n1", "ready", 4_000, null, null, 8_192, null, null, null]]);
    assert_eq!(nodes::changes(None, &first).expect("all")["set"], unknown);
    let before = rows(Arc::new(mk_node("n2")), true);
    assert_eq!(nodes::changes(Some(&before), &before), None);
    let mut pod = mk_pod_with_requests("shop", "web", &[("cpu", "500m"), ("memory", "1Gi")]);
    pod.spec.get_or_insert_default().node_name = "n2".to_owned();
    let after = rows(Arc::new(pod), true);
    let set = json!([["n2", "ready", 4_000, 500, null, 8_192, 1_024, null, 1]]);
    let expected = json!({"reset": false, "set": set, "removed": []});
    assert_eq!(nodes::changes(Some(&before), &after), Some(expected));
    assert_eq!(
        nodes::changes(Some(&after), &after[..1]).expect("a removal")["removed"],
        json!(["n2"])
    );
}

#[test]
fn the_lag_of_a_silent_server_is_unknown() {
    let members = [("Leader", 9), ("Follower", 7), ("Unknown", 0)].map(|(role, applied_index)| Member {
        role: role.to_owned(),
        applied_index,
        ..Member::default()
    });
    let status = described(&StatusResponse {
        members: members.to_vec(),
        ..StatusResponse::default()
    });
    let lags = [0_usize, 1, 2].map(|place| status["servers"][place]["lag"].as_u64());
    assert_eq!(lags, [Some(0), Some(2), None]);
}

#[test]
fn streams_are_limited_for_each_user_and_for_all() {
    let mut streams = BTreeMap::new();
    for number in 0..PAGE_STREAMS_MAX {
        let user = format!("user{}", number / PAGE_STREAMS_PER_USER_MAX);
        assert!(admit(&mut streams, &user, false).is_ok());
    }
    assert!(admit(&mut streams, "ann", false).is_err());
    assert!(admit(&mut streams, "user0", true).is_err());
    assert!(admit(&mut streams, "admin", true).is_ok());
}

#[test]
fn streams_share_one_budget() {
    let cost = Duration::from_millis(20);
    assert_eq!(pause(Duration::ZERO, 1), PAGE_PAUSE_MIN);
    assert_eq!(pause(cost, 3), cost * PAGE_PAUSE_FACTOR * 3);
    assert_eq!(pause(cost, PAGE_STREAMS_MAX), PAGE_PAUSE_MAX);
}

#[test]
fn more_streams_of_a_tenant_slow_only_its_own() {
    for count in [1, PAGE_STREAMS_PER_USER_MAX] {
        let streams = BTreeMap::from([("ann".to_owned(), count), ("bob".to_owned(), 1)]);
        assert_eq!(budget_parts(&streams, "ann"), 2 * count);
        assert_eq!(budget_parts(&streams, "bob"), 2);
    }
}
