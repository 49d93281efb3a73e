//! Resource usage of nodes and pods, as Kubernetes' metrics server shows it: the kinds of `metrics.k8s.io`.
//!
//! Clients can only read these objects. They are not stored: the servers make them from the latest reports of the nodes.
//! ComponentStatuses are served in the same way.

mod component_status;
mod node_metrics;
mod pod_metrics;

use std::collections::BTreeMap;

use trireme_apimachinery::kind_info::{ColumnDefinition, KindInfo, NameRule};
use trireme_proto::{
    api::{
        core::v1::ComponentStatus,
        meta::v1::{Duration, ObjectMeta, Quantity, Time},
        metrics::v1beta1::{NodeMetrics, PodMetrics},
    },
    quantity::{Amount, Format},
    v1::ResourceUsage,
};

pub use self::{component_status::component_statuses, node_metrics::node_metrics, pod_metrics::pod_metrics};
use super::columns::column;
use crate::object::{KindOps, OpsOf};

/// The kinds, in the order of discovery.
pub static METRICS: &[&dyn KindOps] = &[
    &OpsOf::<NodeMetrics>::new(),
    &OpsOf::<PodMetrics>::new(),
    &OpsOf::<ComponentStatus>::new(),
];

const CPU: &str = "cpu";
const MEMORY: &str = "memory";
const NANOS_PER_MILLI: i64 = 1_000_000;

const COLUMNS: &[ColumnDefinition] = &[
    column(CPU, "Used processors, on average over the window."),
    column(MEMORY, "Used memory without inactive file caches."),
    column("Window", "Length of time that the averages are for."),
];

/// Returns one of the kinds by group, version and plural name. An empty version means any.
pub fn metrics_by_resource(group: &str, version: &str, plural: &str) -> Option<&'static dyn KindOps> {
    METRICS.iter().copied().find(|ops| {
        let info = ops.info();
        info.group == group && info.plural == plural && (version.is_empty() || info.version == version)
    })
}

/// True for a kind of `metrics.k8s.io`, and for ComponentStatus.
pub fn is_metrics(info: &KindInfo) -> bool {
    METRICS.iter().any(|ops| super::is_same(ops.info(), info))
}

/// Makes the facts of a kind. Pods and nodes have the same plural names in the core group.
const fn info(kind: &'static str, plural: &'static str, singular: &'static str, namespaced: bool) -> KindInfo {
    KindInfo {
        group: "metrics.k8s.io",
        version: "v1beta1",
        kind,
        plural,
        singular,
        short_names: &[],
        categories: &[],
        namespaced,
        subresources: &[],
        columns: COLUMNS,
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    }
}

/// Returns the metadata of an object about `subject`, whose labels it has.
fn metadata_about(subject: &ObjectMeta, usage: &ResourceUsage) -> ObjectMeta {
    ObjectMeta {
        name: subject.name.clone(),
        namespace: subject.namespace.clone(),
        labels: subject.labels.clone(),
        creation_timestamp: Some(timestamp(usage)),
        ..ObjectMeta::default()
    }
}

/// A node can report any time. Nanoseconds reach only the years 1677 to 2262, which every format can show.
fn timestamp(usage: &ResourceUsage) -> Time {
    Time::from_unix_nanos(usage.measured_at_ms.saturating_mul(NANOS_PER_MILLI))
}

fn window(usage: &ResourceUsage) -> Duration {
    Duration::from_millis(usage.window_ms.into())
}

fn amounts(usage: &ResourceUsage) -> BTreeMap<String, Quantity> {
    let cpu = Amount::from_nano(i64::try_from(usage.cpu_nanocores).unwrap_or(i64::MAX));
    let bytes = i64::try_from(usage.memory_bytes).unwrap_or(i64::MAX);
    let memory = Amount::from_units(bytes, Format::BinarySi);
    BTreeMap::from([(CPU.to_owned(), cpu.into()), (MEMORY.to_owned(), memory.into())])
}

/// Returns the cells of a row.
fn cells(usage: &BTreeMap<String, Quantity>, window: Option<&Duration>) -> Vec<String> {
    let amount = |name| usage.get(name).map_or_else(|| "0".to_owned(), Quantity::to_string);
    vec![
        amount(CPU),
        amount(MEMORY),
        window.copied().unwrap_or_default().to_string(),
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_proto::{
        json::encode_value,
        v1::{ContainerUsage, PodUsage},
    };

    use super::*;
    use crate::{
        kind::Kind,
        testing::{at, mk_node, mk_pod},
    };

    fn usage(cpu_nanocores: u64) -> ResourceUsage {
        ResourceUsage {
            cpu_nanocores,
            memory_bytes: 3 << 20,
            measured_at_ms: 61_999,
            window_ms: 10_062,
        }
    }

    #[test]
    fn objects_look_as_those_of_the_metrics_server() {
        let mut pod = mk_pod("shop", "web");
        pod.metadata.get_or_insert_default().labels = BTreeMap::from([("app".to_owned(), "web".to_owned())]);
        let container = |name: &str, cpu| ContainerUsage {
            name: name.to_owned(),
            usage: Some(usage(cpu)),
        };
        let reported = PodUsage {
            containers: vec![container("main", 1_500_000), container("proxy", 250_000_001)],
            ..PodUsage::default()
        };
        let metrics = pod_metrics(&pod, &reported).expect("has containers");
        assert_eq!(
            encode_value(&metrics).expect("JSON"),
            json!({
                "apiVersion": "metrics.k8s.io/v1beta1",
                "kind": "PodMetrics",
                "metadata": {
                    "name": "web", "namespace": "shop", "labels": {"app": "web"},
                    "creationTimestamp": "1970-01-01T00:01:01Z",
                },
                "timestamp": "1970-01-01T00:01:01Z",
                "window": "10.062s",
                "containers": [
                    {"name": "main", "usage": {"cpu": "1500u", "memory": "3Mi"}},
                    {"name": "proxy", "usage": {"cpu": "250000001n", "memory": "3Mi"}},
                ],
            })
        );
        assert_eq!(metrics.cells(at(0)), ["251500001n", "6Mi", "10.062s"]);
        assert_eq!(pod_metrics(&pod, &PodUsage::default()), None);

        let metrics = node_metrics(&mk_node("n1"), &usage(2_000_000_000));
        assert_eq!(metrics.cells(at(0)), ["2", "3Mi", "10.062s"]);
    }

    #[test]
    fn any_reported_time_can_be_shown() {
        for (measured_at_ms, expected) in [(i64::MAX, "2262-04-11T23:47:16Z"), (i64::MIN, "1677-09-21T00:12:43Z")] {
            let reported = ResourceUsage {
                measured_at_ms,
                ..usage(u64::MAX)
            };
            let metrics = node_metrics(&mk_node("n1"), &reported);
            assert_eq!(encode_value(&metrics).expect("JSON")["timestamp"], expected);
        }
    }

    #[test]
    fn the_kinds_are_found_but_not_stored() {
        for ops in METRICS {
            let info = ops.info();
            assert!(is_metrics(info) && crate::by_kind(info.group, info.kind).is_none());
            for version in ["", info.version] {
                let found = metrics_by_resource(info.group, version, info.plural).expect("is found");
                assert_eq!(found.info().kind, info.kind);
            }
        }
        assert!(metrics_by_resource("", "v1", "pods").is_none());
        assert!(!is_metrics(&trireme_proto::api::core::v1::Pod::INFO));
    }
}
