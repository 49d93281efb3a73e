//! Formats the description of a node: its state, its pods, and what they take of it.

use jiff::Timestamp;
use serde_json::Value;
use trireme_diagnosis::pods::problem;
use trireme_kinds::pod::resources::{Amounts, pod_totals};
use trireme_proto::api::core::v1::Pod;
use trireme_proto::quantity::Amount;

use super::{conditions, events_section, head, joined, section, text_of};
use crate::duration;
use crate::object::Object;
use crate::output::table::Table;

/// Percent of a whole.
const PERCENT: f64 = 100.0;

/// Formats the `describe` output for a Node and its pods.
pub fn describe_node(node: &Object, state: &str, pods: &[&Pod], events: &[Object], now: Timestamp) -> String {
    let mut lines = head(node);
    lines.pair(0, "State", state);
    lines.pair(0, "Age", &duration::age(node.text("/metadata/creationTimestamp"), now));
    let taints: Vec<String> = node.list("/spec/taints").iter().map(taint).collect();
    lines.pair(0, "Taints", &taints.join(", "));
    let is_closed = node.value().pointer("/spec/unschedulable") == Some(&Value::Bool(true));
    lines.pair(0, "Unschedulable", &is_closed.to_string());
    let addresses = node.list("/status/addresses").iter();
    let addresses: Vec<String> = addresses.map(|address| text_of(&address["address"])).collect();
    lines.pair(0, "Addresses", &addresses.join(", "));
    for (label, pointer) in [
        ("Pod Addresses", "/spec/podCIDRs"),
        ("Version", "/status/nodeInfo/kubeletVersion"),
        ("Operating System", "/status/nodeInfo/osImage"),
        ("Kernel", "/status/nodeInfo/kernelVersion"),
        ("Architecture", "/status/nodeInfo/architecture"),
        ("Container Runtime", "/status/nodeInfo/containerRuntimeVersion"),
    ] {
        let text = node.value().pointer(pointer).map(joined).unwrap_or_default();
        lines.pair(0, label, &text);
    }
    let mut text = lines.render();
    text.push_str(&section("Conditions", &conditions(node.list("/status/conditions"))));
    let (requests, limits) = sums(pods);
    text.push_str(&section("Resources", &resources(node, &requests, &limits)));
    let most = node.text("/status/allocatable/pods");
    let title = if most.is_empty() {
        "Pods".to_owned()
    } else {
        format!("Pods ({} of {most})", pods.len())
    };
    text.push_str(&section(&title, &pod_table(pods, now)));
    text.push_str(&events_section(events, now));
    text
}

fn taint(taint: &Value) -> String {
    let text = |field: &str| taint[field].as_str().unwrap_or_default();
    match text("value") {
        "" => format!("{}:{}", text("key"), text("effect")),
        value => format!("{}={value}:{}", text("key"), text("effect")),
    }
}

/// Returns the requests and limits of all pods.
fn sums(pods: &[&Pod]) -> (Amounts, Amounts) {
    let (mut requests, mut limits) = (Amounts::new(), Amounts::new());
    for totals in pods.iter().map(|pod| pod_totals(pod)) {
        for (sum, amounts) in [(&mut requests, totals.requests), (&mut limits, totals.limits)] {
            for (name, amount) in amounts {
                *sum.entry(name).or_default() += amount;
            }
        }
    }
    (requests, limits)
}

fn resources(node: &Object, requests: &Amounts, limits: &Amounts) -> Table {
    let mut table = Table::new(["Resource", "Capacity", "For-Pods", "Requested", "Limits"]);
    let capacity = node.texts("/status/capacity");
    for (name, allocatable) in node.texts("/status/allocatable") {
        if name == "pods" {
            continue;
        }
        let whole: Amount = allocatable.parse().unwrap_or_default();
        let part = |amounts: &Amounts| {
            let amount = amounts.get(name).copied().unwrap_or_default();
            if amount.is_zero() || whole.is_zero() {
                return amount.to_string();
            }
            format!("{amount} ({:.0}%)", amount.as_f64() * PERCENT / whole.as_f64())
        };
        let capacity = capacity.get(name).copied().unwrap_or_default();
        table.row([name, capacity, allocatable, &part(requests), &part(limits)]);
    }
    table
}

fn pod_table(pods: &[&Pod], now: Timestamp) -> Table {
    let mut table = Table::new(["Namespace", "Name", "CPU", "Memory", "Age", "State"]);
    for pod in pods {
        let totals = pod_totals(pod);
        let requested = |name: &str| {
            totals
                .requests
                .get(name)
                .map_or_else(|| "-".to_owned(), ToString::to_string)
        };
        let metadata = pod.metadata.clone().unwrap_or_default();
        let seconds = metadata.creation_timestamp.map_or(now.as_second(), |time| time.seconds);
        let state = problem(pod).map_or_else(
            || "ok".to_owned(),
            |problem| format!("{}: {}", problem.state, problem.cause),
        );
        table.row([
            metadata.namespace,
            metadata.name,
            requested("cpu"),
            requested("memory"),
            duration::human(now.as_second() - seconds),
            state,
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use expect_test::expect;
    use serde_json::json;
    use trireme_kinds::testing::mk_pod_with_requests;

    use super::*;

    #[test]
    fn a_node_with_a_pod() {
        let node = Object::new(json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": "oar", "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"taints": [{"key": "a", "value": "b", "effect": "NoSchedule"}]},
            "status": {
                "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
                "allocatable": {"cpu": "2", "memory": "1Gi", "pods": "110"}, "capacity": {"cpu": "2", "memory": "2Gi"},
                "conditions": [{"type": "Ready", "status": "True", "reason": "AgentReady", "message": "ok"}],
            },
        }))
        .unwrap();
        let pod = mk_pod_with_requests("shop", "web", &[("cpu", "500m"), ("memory", "256Mi")]);
        let now = "2026-01-01T00:01:00Z".parse().unwrap();
        let text = describe_node(&node, "is ready", &[&pod], &[], now);
        let shown: Vec<&str> = text.lines().filter(|line| !line.ends_with("<none>")).collect();
        expect![[r#"
            Name:               oar
            State:              is ready
            Age:                60s
            Taints:             a=b:NoSchedule
            Unschedulable:      false
            Addresses:          10.0.0.1
            Conditions:
              TYPE    STATUS   REASON       MESSAGE
              Ready   True     AgentReady   ok
            Resources:
              RESOURCE   CAPACITY   FOR-PODS   REQUESTED     LIMITS
              cpu        2          2          500m (25%)    0
              memory     2Gi        1Gi        256Mi (25%)   0
            Pods (1 of 110):
              NAMESPACE   NAME   CPU    MEMORY   AGE     STATE
              shop        web    500m   256Mi    2y48d   is pending: the scheduler has not placed it yet"#]]
        .assert_eq(&shown.join("\n"));
    }
}
