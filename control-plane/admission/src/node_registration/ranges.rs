//! Pod address ranges of nodes.

use ipnet::IpNet;
use trireme_proto::api::core::v1::Node;

use crate::network_settings::overlap;

/// Returns a pod range that an agent asks for outside the cluster's ranges. Every node would send it the packets for those
/// addresses. Loopback addresses, which plain processes have, are never sent.
#[must_use]
pub fn foreign_range(node: &Node, cluster: &[IpNet]) -> Option<IpNet> {
    let spec = node.spec.as_ref()?;
    let texts = spec.pod_cidrs.iter().chain([&spec.pod_cidr]);
    let mut ranges = texts.filter_map(|text| text.parse::<IpNet>().ok());
    ranges.find(|range| {
        let is_loopback = range.network().is_loopback() && range.broadcast().is_loopback();
        !is_loopback && !cluster.iter().any(|own| own.contains(range))
    })
}

/// Removes from a new Node the pod ranges that overlap a range of another node. The node runs without them; its entry
/// must not claim the addresses of another node's pods.
pub fn withhold_taken_ranges<'a>(node: &mut Node, others: impl Iterator<Item = &'a Node>) {
    let Some(spec) = node.spec.as_mut().filter(|spec| !spec.pod_cidrs.is_empty()) else {
        return;
    };
    let taken: Vec<IpNet> = others
        .filter_map(|other| other.spec.as_ref())
        .flat_map(|spec| &spec.pod_cidrs)
        .filter_map(|text| text.parse().ok())
        .collect();
    spec.pod_cidrs.retain(|text| {
        // Validation refuses text that is not a range.
        let range = text.parse::<IpNet>().ok();
        range.is_none_or(|range| !taken.iter().any(|taken| overlap(taken, &range)))
    });
    spec.pod_cidr = spec.pod_cidrs.first().cloned().unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use trireme_proto::api::core::v1::NodeSpec;

    use super::*;

    fn mk_node(ranges: &[&str]) -> Node {
        let pod_cidrs: Vec<String> = ranges.iter().map(|range| (*range).to_owned()).collect();
        let spec = NodeSpec {
            pod_cidr: pod_cidrs.first().cloned().unwrap_or_default(),
            pod_cidrs,
            ..NodeSpec::default()
        };
        Node {
            spec: Some(spec),
            ..Node::default()
        }
    }

    #[test]
    fn a_range_of_another_node_is_withheld() {
        let others = [mk_node(&["10.64.1.0/24", "fd00:1::/64"]), mk_node(&["10.65.0.0/16"])];
        for (wanted, left) in [
            (vec!["10.64.2.0/24"], vec!["10.64.2.0/24"]),
            (vec!["10.64.1.0/24"], vec![]),
            (vec!["10.64.1.128/25", "fd00:2::/64"], vec!["fd00:2::/64"]),
            (vec!["10.65.7.0/24"], vec![]),
            (vec!["0.0.0.0/0"], vec![]),
            (vec!["::/0"], vec![]),
            (vec!["nonsense"], vec!["nonsense"]),
        ] {
            let mut node = mk_node(&wanted);
            withhold_taken_ranges(&mut node, others.iter());
            assert_eq!(node, mk_node(&left), "{wanted:?}");
        }
    }

    #[test]
    fn a_range_outside_of_the_clusters_is_found() {
        let cluster = ["10.64.0.0/12".parse().unwrap()];
        for (range, is_foreign) in [
            ("10.64.2.0/24", false),
            ("127.9.1.0/24", false),
            ("192.0.2.0/24", true),
            ("10.0.0.0/8", true),
            ("fd00::/64", true),
        ] {
            assert_eq!(
                foreign_range(&mk_node(&[range]), &cluster).is_some(),
                is_foreign,
                "{range}"
            );
        }
    }
}
