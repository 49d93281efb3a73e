//! Tests of the page of kube-state-metrics.

use std::collections::BTreeSet;

use trireme_kinds::{
    kind::metadata_of,
    testing::{mk_deployment, mk_job, mk_namespace, mk_node, mk_owner, mk_pod, mk_pod_with_requests},
};
use trireme_proto::api::core::v1::{Pod, Taint};

use super::*;
use crate::{Mutation, take_excerpt};

fn put(world: &mut World, mut object: impl Kind) {
    take_excerpt(&mut object);
    world.apply(Mutation::Put(Arc::new(object)), 1);
}

fn text(world: &World) -> String {
    StateMetrics::of(world).collect()
}

fn has(text: &str, line: &str) {
    assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
}

fn identity(pod: &Pod) -> String {
    let meta = metadata_of(pod);
    format!("namespace=\"shop\",pod=\"{}\",uid=\"{}\"", meta.name, meta.uid)
}

#[test]
fn objects_have_the_labels_of_kube_state_metrics() {
    let mut world = World::new();
    let mut pod = mk_pod_with_requests("shop", "web", &[("cpu", "250m"), ("ephemeral-storage", "1Ki")]);
    pod.status.get_or_insert_default().phase = "Running".to_owned();
    let spec = pod.spec.get_or_insert_default();
    spec.node_name = "n1".to_owned();
    spec.containers[0].name = "app".to_owned();
    let web = identity(&pod);
    put(&mut world, pod);
    put(&mut world, mk_node("n1"));
    put(&mut world, mk_deployment("shop", "web", 3));
    put(&mut world, mk_job("shop", "import", 2));
    let text = text(&world);
    let requests = format!("kube_pod_container_resource_requests{{{web},container=\"app\",node=\"n1\"");
    for line in [
        format!("{requests},resource=\"cpu\",unit=\"core\"}} 0.25"),
        format!("{requests},resource=\"ephemeral_storage\",unit=\"byte\"}} 1024"),
        format!("kube_pod_status_phase{{{web},phase=\"Running\"}} 1"),
        format!("kube_pod_status_phase{{{web},phase=\"Failed\"}} 0"),
        format!("kube_pod_owner{{{web},owner_kind=\"\",owner_name=\"\",owner_is_controller=\"\"}} 1"),
    ] {
        has(&text, &line);
    }
    for line in [
        "kube_node_spec_unschedulable{node=\"n1\"} 0",
        "kube_node_status_condition{node=\"n1\",condition=\"Ready\",status=\"true\"} 1",
        "kube_deployment_spec_replicas{namespace=\"shop\",deployment=\"web\"} 3",
        "kube_job_spec_completions{namespace=\"shop\",job_name=\"import\"} 2",
    ] {
        has(&text, line);
    }
}

/// Prometheus drops repeated series: kubernetes/kube-state-metrics#2390.
#[test]
fn no_object_can_repeat_a_series_or_add_a_line() {
    let mut world = World::new();
    let mut owner = mk_owner(&mk_deployment("shop", "web", 1));
    owner.name = "x\"} 1\nforged 1".to_owned();
    let mut pod = mk_pod_with_requests("shop", "web", &[("a.b/c", "1"), ("a-b/c", "2")]);
    pod.metadata.get_or_insert_default().owner_references = vec![owner.clone(), owner];
    put(&mut world, pod);
    let mut node = mk_node("n1");
    node.spec.get_or_insert_default().taints = vec![Taint::default(); 2];
    put(&mut world, node);
    let text = text(&world);
    let mut seen = BTreeSet::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        assert!(line.starts_with("kube_"), "{line}");
        assert!(seen.insert(line.rsplit_once(' ').unwrap().0), "{line}");
    }
    assert!(text.contains(r#"owner_name="x\"} 1\nforged 1""#), "{text}");
}

#[test]
fn a_large_page_comes_in_small_pieces_of_one_revision() {
    let mut world = World::new();
    let count = 2 * STATE_METRICS_PIECE_OBJECTS + 1;
    for number in 0..count {
        put(&mut world, mk_pod("shop", &format!("web-{number}")));
    }
    let page = StateMetrics::of(&world);
    put(&mut world, mk_namespace("later"));
    let pieces: Vec<String> = page.collect();
    let largest = pieces.iter().map(String::len).max().unwrap();
    assert!((STATE_METRICS_PIECE_BYTES..STATE_METRICS_PIECE_BYTES + 1_024).contains(&largest));
    // No pod has a deletion timestamp, and the work for that family is divided, too.
    assert!(pieces.iter().any(String::is_empty));
    let text = pieces.concat();
    assert_eq!(text.matches("\nkube_pod_info{").count(), count);
    assert_eq!(text.matches("# TYPE kube_pod_info ").count(), 1);
    assert!(!text.contains("\"later\""));
}

#[test]
fn each_family_is_in_the_document() {
    let document = include_str!("../../../../docs/METRICS.md");
    let text = text(&World::new());
    let mut names = BTreeSet::new();
    for line in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
        let name = line.split(' ').next().unwrap();
        assert!(names.insert(name), "{name} occurs twice");
        assert!(document.contains(&format!("`{name}`")), "docs/METRICS.md lacks {name}");
    }
    assert!(names.len() > 49);
}
