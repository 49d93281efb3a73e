//! Tests that scores add up by weight, as in Kubernetes.

use trireme_kinds::testing::mk_service;
use trireme_proto::api::core::v1::Service;

use super::*;
use crate::scores::{CHANGING, INTER_POD_AFFINITY, SCALED, TOPOLOGY_SPREAD, scaled_sum};

/// Returns the node that is chosen for the pod `p`.
fn chosen(mut objects: Vec<Box<dyn trireme_kinds::object::Object>>, change: impl FnOnce(&mut Pod)) -> String {
    objects.push(pod("p", change));
    let decisions = schedule(&world(objects), &options());
    bound(&decisions)["p"].to_owned()
}

fn running(name: &str, node: &str, cpu: &str, memory: &str) -> Box<dyn trireme_kinds::object::Object> {
    pod(name, |pod| {
        requests(pod, &[("cpu", cpu), ("memory", memory)]);
        pod.spec.as_mut().unwrap().node_name = node.into();
    })
}

#[test]
fn the_weights_are_those_of_kubernetes() {
    let weights = |scores: &[&dyn crate::scores::Score]| -> Vec<(&'static str, i32)> {
        scores.iter().map(|score| (score.name(), score.weight())).collect()
    };
    assert_eq!(weights(&SCALED), [("TaintToleration", 3), ("NodeAffinity", 2)]);
    assert_eq!(
        weights(&CHANGING),
        [
            ("NodeResourcesFit", 1),
            ("NodeResourcesBalancedAllocation", 1),
            ("ImageLocality", 1)
        ]
    );
    assert_eq!(TOPOLOGY_SPREAD, ("PodTopologySpread", 2));
    assert_eq!(INTER_POD_AFFINITY, ("InterPodAffinity", 2));
}

#[test]
fn values_are_scaled_to_the_highest() {
    for (values, highest, expected) in [
        // Without taints and preferences every node gets the whole score for taints.
        ([0, 0], [0, 0], 300),
        ([1, 0], [2, 0], 150),
        ([2, 10], [2, 10], 200),
        ([0, 5], [2, 10], 400),
    ] {
        assert_eq!(
            scaled_sum(&values, &highest, &[3, 2]),
            expected,
            "{values:?} of {highest:?}"
        );
    }
}

#[test]
fn a_weak_preference_does_not_fill_a_node_to_the_brim() {
    let ssd = |node: &mut Node| {
        node.metadata
            .as_mut()
            .unwrap()
            .labels
            .insert("disk".into(), "ssd".into());
    };
    let hdd = |node: &mut Node| {
        node.metadata
            .as_mut()
            .unwrap()
            .labels
            .insert("disk".into(), "hdd".into());
    };
    let like = |disk: &str, weight| (weight, expressions(vec![requirement("disk", "In", &[disk])]));
    let objects = || vec![node("a", hdd), node("b", ssd), running("there", "b", "3900m", "7800Mi")];
    // Scaled, the weaker one is a hundredth of the stronger one.
    let likes_both = |pod: &mut Pod| {
        pod.spec.as_mut().unwrap().affinity = Some(affinity(vec![], vec![like("hdd", 99), like("ssd", 100)]));
    };
    assert_eq!(chosen(objects(), likes_both), "a");
    let likes_one = |pod: &mut Pod| {
        pod.spec.as_mut().unwrap().affinity = Some(affinity(vec![], vec![like("ssd", 1)]));
    };
    assert_eq!(chosen(objects(), likes_one), "b");
}

#[test]
fn a_pod_goes_where_it_evens_out_cpu_and_memory() {
    // Both nodes have half of the sum of their shares free.
    let objects = vec![
        node("a", |_| {}),
        node("b", |_| {}),
        running("cpu", "a", "3", "2Gi"),
        running("memory", "b", "1", "6Gi"),
    ];
    assert_eq!(chosen(objects, |pod| requests(pod, &[("cpu", "1")])), "b");
}

#[test]
fn pods_of_a_service_are_spread_over_hosts_and_zones() {
    let zoned = |name: &str, zone: &str| {
        let zone = zone.to_owned();
        node(name, |node| {
            let labels = &mut node.metadata.as_mut().unwrap().labels;
            labels.insert("topology.kubernetes.io/zone".into(), zone);
        })
    };
    let of_service = |name: &str| {
        pod(name, |pod| {
            pod.metadata.as_mut().unwrap().labels = labels(&[("app", "web"), ("pod", name)]);
        })
    };
    let mut objects = vec![zoned("a", "x"), zoned("b", "x"), zoned("c", "y")];
    let service: Service = mk_service("default", "web");
    objects.push(boxed(service));
    objects.extend(["p1", "p2", "p3", "p4"].map(of_service));
    let decisions = schedule(&world(objects), &options());
    let nodes: Vec<&str> = decisions.bindings.iter().map(|binding| binding.node.as_str()).collect();
    assert_eq!(nodes, ["a", "c", "b", "c"]);
}
