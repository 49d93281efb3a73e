//! Measures a decision about a user with 100 bindings, among 10,000 bindings of others, in microseconds.
//!
//! Run it optimised: `cargo run --release -p trireme-policy --example permissions_cost`.

use std::{hint::black_box, sync::Arc, time::Instant};

use serde_json::{Value, json};
use trireme_policy::rbac::{Access, RbacIndex};
use trireme_proto::api::authentication::v1::UserInfo;
use trireme_world::{Mutation, World};

const OWN_BINDINGS: usize = 100;
const OTHER_BINDINGS: usize = 10_000;
const ROUNDS: u32 = 200_000;

/// Returns a world in which each binding has a role of its own, with five rules. All bindings of `ann` are in one namespace, so
/// each of them counts.
fn world() -> World {
    let mut world = World::new();
    let mut revision = 0;
    let mut put = |kind: &str, json: Value| {
        let ops = trireme_kinds::by_kind("rbac.authorization.k8s.io", kind).expect("a kind");
        revision += 1;
        world.apply(
            Mutation::Put(Arc::from(ops.from_json_value(json).expect("an object"))),
            revision,
        );
    };
    for number in 0..OWN_BINDINGS + OTHER_BINDINGS {
        let name = format!("role-{number:05}");
        let metadata = json!({"name": name, "namespace": "shop"});
        let rule = |rule: usize| {
            let resource = format!("things{number}x{rule}");
            json!({"apiGroups": [""], "resources": [resource], "verbs": ["get", "list", "watch"]})
        };
        put(
            "Role",
            json!({"metadata": metadata, "rules": (0..5).map(rule).collect::<Vec<_>>()}),
        );
        let user = if number < OWN_BINDINGS { "ann" } else { &name };
        let (subject, role) = (
            json!({"kind": "User", "name": user}),
            json!({"kind": "Role", "name": name}),
        );
        put(
            "RoleBinding",
            json!({"metadata": metadata, "subjects": [subject], "roleRef": role}),
        );
    }
    world
}

#[expect(clippy::disallowed_methods, reason = "it measures real time")]
fn main() {
    let index = RbacIndex::of(&world());
    let user = UserInfo {
        username: "ann".to_owned(),
        groups: vec!["staff".to_owned(), "system:authenticated".to_owned()],
        ..UserInfo::default()
    };
    for (case, resource, is_allowed) in [
        ("allowed by the last binding", "things99x4", true),
        ("refused", "secrets", false),
    ] {
        let access = Access {
            verb: "list",
            resource,
            namespace: "shop",
            ..Access::default()
        };
        let began = Instant::now();
        for _ in 0..ROUNDS {
            assert_eq!(index.decide(black_box(&user), black_box(access)).is_some(), is_allowed);
        }
        println!("{case}: {:.2} us", (began.elapsed() / ROUNDS).as_secs_f64() * 1e6);
    }
}
