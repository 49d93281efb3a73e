//! `top nodes --requests`: compares what nodes offer with what their pods request, may use, and use.

use std::collections::BTreeMap;

use anyhow::Result;
use trireme_cli_runtime::output::print;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::session::Session;
use trireme_client::Api;
use trireme_kinds::facts::pods;
use trireme_kinds::pod::resources::{Amounts, pod_totals};
use trireme_proto::TypedObject;
use trireme_proto::api::core::v1::{Node, Pod};
use trireme_proto::api::metrics::v1beta1::NodeMetrics;

use super::{NodeArgs, UNKNOWN, Usage, percent};

pub(super) async fn run(args: &NodeArgs, session: &Session) -> Result<()> {
    let api = Api::<Node>::all(&session.client);
    let (nodes, on_node) = match &args.node {
        Some(node) => (vec![api.get(node).await?], format!("spec.nodeName={node}")),
        None => (api.list(&args.labels.selector, "").await?.items, String::new()),
    };
    let pods = Api::<Pod>::all(&session.client).list("", &on_node).await?.items;
    let usage = Api::<NodeMetrics>::all(&session.client).list("", "").await?.items;
    print(&table(&nodes, &pods, &usage).render(!args.shown.no_headers))
}

fn table(nodes: &[Node], all_pods: &[Pod], usage: &[NodeMetrics]) -> Table {
    let of = |amounts: &Amounts| Usage {
        cpu: amounts.get("cpu").copied().unwrap_or_default(),
        memory: amounts.get("memory").copied().unwrap_or_default(),
    };
    let mut sums: BTreeMap<&str, (Usage, Usage)> = BTreeMap::new();
    for pod in all_pods.iter().filter(|pod| !pods::is_finished(pod)) {
        let totals = pod_totals(pod);
        let (requests, limits) = sums.entry(pods::spec(pod).node_name.as_str()).or_default();
        *requests = requests.plus(of(&totals.requests));
        *limits = limits.plus(of(&totals.limits));
    }
    let used: BTreeMap<&str, Usage> = usage.iter().map(|node| (node.name(), Usage::of(&node.usage))).collect();
    let mut table = Table::new([
        "Name",
        "CPU",
        "Requested",
        "Limits",
        "Used",
        "Memory",
        "Requested",
        "Limits",
        "Used",
    ]);
    for node in nodes {
        let whole = node.status.as_ref().map(|status| Usage::of(&status.allocatable));
        let whole = whole.unwrap_or_default();
        let (requests, limits) = sums.get(node.name()).copied().unwrap_or_default();
        let parts = [Some(requests), Some(limits), used.get(node.name()).copied()];
        let cpu = |part: Usage| {
            format!(
                "{} ({})",
                part.shown_cpu(),
                percent(part.cpu.milli_value(), whole.cpu.milli_value())
            )
        };
        let memory = |part: Usage| {
            format!(
                "{} ({})",
                part.shown_memory(),
                percent(part.memory.value(), whole.memory.value())
            )
        };
        let mut cells = vec![node.name().to_owned(), whole.shown_cpu()];
        cells.extend(parts.map(|part| part.map_or_else(|| UNKNOWN.to_owned(), cpu)));
        cells.push(whole.shown_memory());
        cells.extend(parts.map(|part| part.map_or_else(|| UNKNOWN.to_owned(), memory)));
        table.row(cells);
    }
    table
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;
    use trireme_proto::json::decode_value;

    use super::*;

    #[test]
    fn only_unfinished_pods_of_the_node_count() {
        let pod = |node: &str, phase: &str| {
            let resources = json!({"requests": {"cpu": "500m", "memory": "256Mi"}, "limits": {"memory": "512Mi"}});
            let spec = json!({"nodeName": node, "containers": [{"name": "a", "resources": resources}]});
            decode_value::<Pod>(&json!({"spec": spec, "status": {"phase": phase}}))
                .unwrap()
                .value
        };
        let node = json!({"metadata": {"name": "n1"}, "status": {"allocatable": {"cpu": "2", "memory": "1Gi"}}});
        let pods = [pod("n1", "Running"), pod("n1", "Succeeded"), pod("n2", "Running")];
        let text = table(&[decode_value(&node).unwrap().value], &pods, &[]).render(false);
        assert_eq!(
            text.split_whitespace().collect::<Vec<_>>().join(" "),
            "n1 2000m 500m (25%) 0m (0%) <unknown> 1024Mi 256Mi (25%) 512Mi (50%) <unknown>"
        );
    }
}
