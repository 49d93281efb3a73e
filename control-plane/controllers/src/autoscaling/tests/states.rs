//! Exhaustive model check: scheduler, preemption, rebalancing and autoscaler cannot go round in a circle.
//!
//! The cluster has two nodes and two workloads, of which one is scaled. The check starts from every state that fits on
//! these nodes, so it covers whatever a lost node or a user leaves behind. In each state any loop may act next. Only the
//! owner of the pods and the nodes are modelled: pods are replaced, start and end at once.

use std::{collections::BTreeSet, sync::Arc};

use trireme_kinds::testing::{labels, mk_node, mk_owner, mk_pod_with_requests, mk_replica_set, mk_selector};
use trireme_proto::api::core::v1::TopologySpreadConstraint;
use trireme_scheduler::{Options, schedule};
use trireme_world::{Mutation, ScalingHistory, SizeAt, World};

use super::*;
use crate::rebalancing::{MAY_MOVE, Rebalancing};

const NODES: [&str; 2] = ["a", "b"];
/// The scaled workload and the other one.
const APPS: [&str; 2] = ["web", "others"];
const WEB: usize = 0;
/// CPU that each pod requests, and the number of such pods that fit on a node.
const CPU: &str = "1200m";
const ROOM: usize = 3;
/// Largest size of the scaled workload, and size of the other one. Together they do not fit.
const MOST: usize = 4;
const OTHERS: usize = 3;
/// Age of all pods in seconds. It is above all windows and delays.
const AGE_SECONDS: i64 = 1_000;

/// Numbers of pods by workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Pods {
    /// On each node.
    running: [[usize; 2]; 2],
    pending: [usize; 2],
}

/// The pods, and the wanted size of the scaled workload.
type State = (Pods, usize);

impl Pods {
    /// Returns all ways to place the pods.
    fn all() -> Vec<Self> {
        let of_node = (0..=ROOM).flat_map(|web| (0..=ROOM - web).map(move |others| [web, others]));
        let of_node: Vec<[usize; 2]> = of_node.collect();
        let mut all = Vec::new();
        for a in &of_node {
            for b in of_node.iter().filter(|b| a[0] + b[0] <= MOST && a[1] + b[1] <= OTHERS) {
                all.extend((0..=MOST - a[0] - b[0]).map(|web| Self {
                    running: [*a, *b],
                    pending: [web, OTHERS - a[1] - b[1]],
                }));
            }
        }
        all
    }

    /// Returns the numbers of running and of pending pods of the scaled workload.
    fn of_web(self) -> (usize, usize) {
        (self.running[0][WEB] + self.running[1][WEB], self.pending[WEB])
    }

    fn mirrored(mut self) -> Self {
        self.running.reverse();
        self
    }

    /// Returns the number of a workload's pods on a node, or of those without one if the name is empty.
    fn count_at(&mut self, app: usize, node: &str) -> &mut usize {
        match NODES.iter().position(|name| *name == node) {
            Some(place) => &mut self.running[place][app],
            None => &mut self.pending[app],
        }
    }

    /// Moves a pod to a node. If the name is empty, the pod ends and its replacement waits.
    fn shift(&mut self, world: &World, pod: &ObjectKey, to: &str) {
        let app = usize::from(!pod.name.starts_with(APPS[WEB]));
        *self.count_at(app, &pods::spec(world.get(pod).unwrap()).node_name) -= 1;
        *self.count_at(app, to) += 1;
    }

    /// Returns the objects. `templates` has a pod of each workload.
    fn objects(mut self, templates: &[Pod; 2]) -> Vec<Pod> {
        let mut objects = Vec::new();
        for (app, template) in templates.iter().enumerate() {
            for node in NODES.into_iter().chain([""]) {
                for _ in 0..*self.count_at(app, node) {
                    let mut pod = template.clone();
                    let meta = pod.metadata.as_mut().unwrap();
                    meta.name = format!("{}-{}", APPS[app], objects.len());
                    meta.uid.clone_from(&meta.name);
                    if !node.is_empty() {
                        run_on(&mut pod, node);
                    }
                    objects.push(pod);
                }
            }
        }
        objects
    }
}

fn run_on(pod: &mut Pod, node: &str) {
    pod.spec.as_mut().unwrap().node_name = node.into();
    let status = pod.status.as_mut().unwrap();
    (status.phase, status.start_time) = ("Running".into(), Some(at(0)));
    conditions::set(&mut status.conditions, "Ready", "True", "", "", at(0));
}

/// Returns a pod of each workload. The scaled ones have this priority and this policy for spreading.
fn templates(priority: i32, spread: Option<&str>) -> [Pod; 2] {
    let mut templates = APPS.map(|app| {
        let mut pod = mk_pod_with_requests("default", app, &[("cpu", CPU)]);
        let meta = pod.metadata.as_mut().unwrap();
        meta.labels = labels(&[("app", app), (MAY_MOVE, "true")]);
        meta.owner_references = vec![mk_owner(&mk_replica_set("default", app, 1))];
        pod
    });
    let spec = templates[WEB].spec.as_mut().unwrap();
    spec.priority = Some(priority);
    spec.topology_spread_constraints
        .extend(spread.map(|when| TopologySpreadConstraint {
            max_skew: 1,
            topology_key: "kubernetes.io/hostname".into(),
            when_unsatisfiable: when.into(),
            label_selector: Some(mk_selector(APPS[WEB])),
            ..TopologySpreadConstraint::default()
        }));
    templates
}

fn context() -> Context {
    Context {
        now: at(AGE_SECONDS),
        seed: 0,
    }
}

/// Returns the pods after a pass of the scheduler. If it has nothing to do, the rebalancing controller may move pods. Notes
/// in `seen` why pods end.
fn placed(before: Pods, templates: &[Pod; 2], seen: &mut BTreeSet<&'static str>) -> Pods {
    let mut world = World::new();
    for node in NODES {
        world.apply(Mutation::Put(Arc::new(mk_node(node))), 1);
    }
    for pod in before.objects(templates) {
        world.apply(Mutation::Put(Arc::new(pod)), 1);
    }
    let options = Options {
        limit: usize::MAX,
        seed: 0,
        now: context().now,
    };
    let decisions = schedule(&world, &options);
    let mut after = before;
    for binding in &decisions.bindings {
        after.shift(&world, &binding.pod, &binding.node);
    }
    for victim in decisions.preemptions.iter().flat_map(|preemption| &preemption.victims) {
        seen.insert("preempted");
        after.shift(&world, victim, "");
    }
    for refused in &decisions.unschedulable {
        after.shift(&world, &refused.pod, &refused.nominated_node);
    }
    if after == before {
        for write in Rebalancing
            .reconcile(&world, &ObjectKey::new("", ""), &context())
            .writes
        {
            seen.insert("moved");
            after.shift(&world, &write.target().2, "");
        }
    }
    after
}

/// Returns the size that the autoscaler sets. The load needs three pods.
fn scaled((running, pending): (usize, usize), size: usize) -> usize {
    let replicas = i32::try_from(size).unwrap();
    let mut harness = Harness::with(Vec::new(), 0);
    harness.create(mk_deployment("default", APPS[WEB], replicas));
    harness.create(autoscaler("web", json!({"minReplicas": 1, "maxReplicas": MOST})));
    let counts = Pods {
        running: [[running, 0], [0, 0]],
        pending: [pending, 0],
    };
    for pod in counts.objects(&templates(0, None)) {
        harness.put(Box::new(pod));
    }
    harness.settle();
    harness.now = context().now;
    report(&mut harness, |_, pods| vec![("main", 1_800 / pods)]);
    let key = ObjectKey::new("default", "web");
    let mut history = ScalingHistory::default();
    history.recommendations.push(SizeAt { at: at(0), replicas });
    harness.view.set_scaling_history(&key, history);
    let outcome = AutoscalingController.reconcile(&harness.view, &key, &context());
    match outcome.writes.first() {
        Some(Write::Scale { replicas, .. }) => usize::try_from(*replicas).unwrap(),
        _ => size,
    }
}

/// Returns what the owner of the scaled pods can do: it creates a missing pod, or deletes any if there are too many.
fn replicated(before: Pods, size: usize) -> Vec<Pods> {
    let (running, pending) = before.of_web();
    let change = |node: &str| {
        let mut after = before;
        let count = after.count_at(WEB, node);
        if running + pending > size {
            *count = count.saturating_sub(1);
        } else if running + pending < size && node.is_empty() {
            *count += 1;
        }
        after
    };
    NODES.into_iter().chain([""]).map(change).collect()
}

/// Returns the states from which steps can go on for ever.
fn endless(mut steps: BTreeMap<State, Vec<State>>) -> BTreeMap<State, Vec<State>> {
    loop {
        let left: BTreeSet<State> = steps.keys().copied().collect();
        steps.retain(|state, next| next.iter().any(|next| next != state && left.contains(next)));
        if steps.len() == left.len() {
            return steps;
        }
    }
}

#[test]
fn no_order_of_steps_goes_on_for_ever() {
    let mut sizes = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for (priority, spread) in [
        (0, None),
        (10, Some("ScheduleAnyway")),
        (0, Some("DoNotSchedule")),
        (10, Some("DoNotSchedule")),
    ] {
        let templates = templates(priority, spread);
        let place = |pods: Pods| (pods, placed(pods, &templates, &mut seen));
        let places: BTreeMap<Pods, Pods> = Pods::all().into_iter().map(place).collect();
        let mut steps = BTreeMap::new();
        for (&before, &after) in &places {
            assert!(places.contains_key(&after), "{before:?} overfills a node: {after:?}");
            for size in 1..=MOST {
                // The mirror image decides for the other node where both are equal.
                let changed = [after, places[&before.mirrored()].mirrored()];
                let changed = changed.into_iter().chain(replicated(before, size));
                let mut next: Vec<State> = changed.map(|pods| (pods, size)).collect();
                let known = sizes.entry((before.of_web(), size));
                next.push((before, *known.or_insert_with(|| scaled(before.of_web(), size))));
                steps.insert((before, size), next);
            }
        }
        let endless = endless(steps);
        assert!(endless.is_empty(), "priority {priority}, {spread:?}: {endless:?}");
    }
    assert_eq!(seen, BTreeSet::from(["moved", "preempted"]));
    assert_eq!([sizes[&((1, 0), 1)], sizes[&((MOST, 0), MOST)]], [3, 3]);
}
