//! Model check: scheduler, preemption, eviction, rebalancing and autoscaler come to rest together.
//!
//! Each of them is calm alone, but one can undo what another does: a pod is moved away and put back, or an autoscaler adds
//! pods that end others, whose load then grows. So all combinations of a few rules run in a small cluster that loses a
//! node and gets it back. In the end nothing may change any more.

use trireme_kinds::testing::mk_selector;
use trireme_proto::api::core::v1::TopologySpreadConstraint;

use super::*;
use crate::rebalancing::MAY_MOVE;

/// Time in seconds after which an undisturbed cluster is at rest. It is longer than all windows and delays together.
const REST_SECONDS: i64 = 900;
/// Time in seconds for which nothing may change.
const WATCHED_SECONDS: i64 = 300;

#[derive(Debug, Clone, Copy)]
struct Rules {
    /// CPU that each pod requests.
    cpu: &'static str,
    /// Policy for pods that cannot be spread evenly; none without a constraint.
    spread: Option<&'static str>,
    may_move: bool,
    /// Priority of the scaled pods. The others have 0.
    priority: i32,
}

fn apply(rules: Rules, deployment: &mut Deployment) {
    let template = deployment.spec.as_mut().unwrap().template.as_mut().unwrap();
    if rules.may_move {
        let labels = &mut template.metadata.as_mut().unwrap().labels;
        labels.insert(MAY_MOVE.into(), "true".into());
    }
    let spec = template.spec.as_mut().unwrap();
    spec.containers[0].resources = Some(ResourceRequirements {
        requests: resources(&[("cpu", rules.cpu)]),
        ..ResourceRequirements::default()
    });
    let constraint = |when: &str| TopologySpreadConstraint {
        max_skew: 1,
        topology_key: "kubernetes.io/hostname".into(),
        when_unsatisfiable: when.into(),
        label_selector: Some(mk_selector("web")),
        ..TopologySpreadConstraint::default()
    };
    spec.topology_spread_constraints = rules.spread.map(constraint).into_iter().collect();
}

/// Returns how often pods were created and deleted, and the replicas changed.
fn changes(harness: &Harness) -> (Option<usize>, Option<usize>, usize) {
    let count = |counts: &BTreeMap<&str, usize>| counts.get("pods").copied();
    let rescales = harness.messages("SuccessfulRescale").len();
    (count(&harness.created), count(&harness.deleted), rescales)
}

fn check(rules: Rules, seed: u64) {
    let mut harness = Harness::new(3, seed);
    let mut others = mk_deployment("default", "others", 6);
    apply(
        Rules {
            priority: 0,
            spread: None,
            ..rules
        },
        &mut others,
    );
    harness.create(others);
    let mut web = mk_deployment("default", "web", 2);
    apply(rules, &mut web);
    let template = web.spec.as_mut().unwrap().template.as_mut().unwrap();
    template.spec.as_mut().unwrap().priority = Some(rules.priority);
    harness.create(web);
    harness.settle();
    harness.create(autoscaler("web", json!({"minReplicas": 1, "maxReplicas": 8})));
    // Each pod uses 80 % of its request until there are enough of them.
    let load: Load = |_, pods| vec![("main", 3_200 / pods)];
    run(&mut harness, 60, load);
    harness.alive.remove("node-0");
    run(&mut harness, 120, load);
    harness.alive.insert("node-0".into());
    run(&mut harness, REST_SECONDS, load);
    let before = changes(&harness);
    run(&mut harness, WATCHED_SECONDS, load);
    assert_eq!(
        changes(&harness),
        before,
        "{rules:?}: the cluster does not come to rest"
    );
}

#[test]
fn every_combination_of_rules_comes_to_rest() {
    let mut seed = 0;
    for cpu in ["500m", "1500m"] {
        for spread in [None, Some("ScheduleAnyway"), Some("DoNotSchedule")] {
            for may_move in [false, true] {
                for priority in [0, 10] {
                    seed += 1;
                    let rules = Rules {
                        cpu,
                        spread,
                        may_move,
                        priority,
                    };
                    check(rules, seed);
                }
            }
        }
    }
}
