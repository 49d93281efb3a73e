//! The kubelet's document `/stats/summary`. Pure.

use super::figures::{InterfaceFigures, MemoryFigures};
use super::monitor::{ContainerFigures, NodeFigures, PodFigures};
use serde_json::{Value, json};
use trireme_node_base::time::Moment;
use trireme_runtime::DiskUse;
use trireme_runtime::disk_usage::FileSystem;

/// Interface whose figures count as the pod's.
const DEFAULT_INTERFACE: &str = "eth0";

fn time(moment: Moment) -> String {
    jiff::Timestamp::from_second(moment.seconds())
        .unwrap_or_default()
        .to_string()
}

/// Adds the fields of one object to another.
fn merged(mut value: Value, more: Value) -> Value {
    if let (Value::Object(fields), Value::Object(more)) = (&mut value, more) {
        fields.extend(more);
    }
    value
}

/// Returns the document.
pub(super) fn of(node: &NodeFigures) -> Value {
    let at = time(node.at);
    let available = node.memory_capacity.saturating_sub(node.figures.memory.working_set);
    json!({
        "node": {
            "nodeName": node.name,
            "startTime": at,
            "cpu": {"time": at, "usageNanoCores": node.nanocores, "usageCoreNanoSeconds": node.figures.cpu_nanos},
            "memory": merged(memory(&at, &node.figures.memory), json!({"availableBytes": available})),
            "network": network(&at, &node.interfaces),
            "fs": node.nodefs.map(|system| file_system(&at, &system)),
            "runtime": {"imageFs": node.imagefs.map(|system| file_system(&at, &system))},
            "rlimit": {"time": at, "maxpid": node.processes_max, "curproc": node.figures.threads},
        },
        "pods": node.pods.iter().map(|found| pod(&at, node, found)).collect::<Vec<_>>(),
    })
}

fn memory(at: &str, memory: &MemoryFigures) -> Value {
    let mut value = json!({
        "time": at,
        "usageBytes": memory.usage,
        "workingSetBytes": memory.working_set,
        "rssBytes": memory.rss,
        "pageFaults": memory.page_faults,
        "majorPageFaults": memory.major_page_faults,
    });
    if let Some(limit) = memory.limit {
        value["availableBytes"] = limit.saturating_sub(memory.working_set).into();
    }
    value
}

fn network(at: &str, interfaces: &[InterfaceFigures]) -> Value {
    let one = |interface: &InterfaceFigures| {
        json!({
            "name": interface.name,
            "rxBytes": interface.received[0],
            "rxErrors": interface.received[2],
            "txBytes": interface.sent[0],
            "txErrors": interface.sent[2],
        })
    };
    let default = interfaces.iter().find(|interface| interface.name == DEFAULT_INTERFACE);
    let value = json!({"time": at, "name": "", "interfaces": interfaces.iter().map(one).collect::<Vec<_>>()});
    merged(value, default.map_or(Value::Null, one))
}

fn file_system(at: &str, system: &FileSystem) -> Value {
    json!({
        "time": at,
        "availableBytes": system.available_bytes,
        "capacityBytes": system.capacity_bytes,
        "usedBytes": system.capacity_bytes.saturating_sub(system.available_bytes),
        "inodesFree": system.inodes_free,
        "inodes": system.inodes,
        "inodesUsed": system.inodes.saturating_sub(system.inodes_free),
    })
}

/// Files on a file system: what they use, and what the others have left them.
fn files(at: &str, system: Option<&FileSystem>, used: DiskUse) -> Value {
    let system = system.map_or(Value::Null, |system| file_system(at, system));
    let used = json!({"time": at, "usedBytes": used.bytes, "inodesUsed": used.inodes});
    merged(merged(json!({}), system), used)
}

fn pod(at: &str, node: &NodeFigures, found: &PodFigures) -> Value {
    let started_at = found
        .containers
        .iter()
        .map(|container| container.measured.info.started_at)
        .min();
    let nanocores = found
        .containers
        .iter()
        .filter_map(|container| container.measured.nanocores);
    let (mut volumes, mut total) = (Vec::new(), DiskUse::default());
    if let Some(disk) = &found.disk {
        for (name, used) in &disk.volumes {
            volumes.push(merged(files(at, node.nodefs.as_ref(), *used), json!({"name": name})));
        }
        for used in disk.volumes.values().chain(disk.containers.values()) {
            total.bytes += used.bytes;
            total.inodes += used.inodes;
        }
    }
    for (volume, claim, system) in &found.claims {
        let reference = json!({"name": claim, "namespace": found.pod.namespace});
        let named = json!({"name": volume, "pvcRef": reference});
        volumes.push(merged(file_system(at, system), named));
    }
    json!({
        "podRef": {"name": found.pod.name, "namespace": found.pod.namespace, "uid": found.pod.uid},
        "startTime": started_at.map(time),
        "containers": found.containers.iter().map(|one| container(at, node, found, one)).collect::<Vec<_>>(),
        "cpu": {
            "time": at,
            "usageNanoCores": nanocores.sum::<u64>(),
            "usageCoreNanoSeconds": found.figures.cpu_nanos,
        },
        "memory": memory(at, &found.figures.memory),
        "network": network(at, &found.interfaces),
        "volume": volumes,
        "ephemeral-storage": files(at, node.nodefs.as_ref(), total),
        "process_stats": {"process_count": found.figures.processes},
    })
}

fn container(at: &str, node: &NodeFigures, pod: &PodFigures, found: &ContainerFigures) -> Value {
    let info = &found.measured.info;
    let mut value = json!({
        "name": info.name,
        "startTime": time(info.started_at),
        "cpu": {"time": at, "usageCoreNanoSeconds": found.figures.cpu_nanos},
        "memory": memory(at, &found.figures.memory),
    });
    if let Some(nanocores) = found.measured.nanocores {
        value["cpu"]["usageNanoCores"] = nanocores.into();
    }
    let used = pod.disk.as_ref().and_then(|disk| disk.containers.get(&info.name));
    if let Some(used) = used {
        value["rootfs"] = files(at, node.imagefs.as_ref(), *used);
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::testing;

    #[test]
    fn the_summary_has_the_kubelets_fields() {
        let value = of(&testing::node());
        assert_eq!(value["node"]["nodeName"], "node-1");
        assert_eq!(value["node"]["memory"]["availableBytes"], 4_800);
        assert_eq!(value["node"]["fs"]["usedBytes"], 600);
        let pod = &value["pods"][0];
        assert_eq!(
            pod["podRef"],
            json!({"name": "web", "namespace": "shop", "uid": "uid-1"})
        );
        assert_eq!(
            (&pod["network"]["name"], &pod["network"]["txBytes"]),
            (&json!("eth0"), &json!(20))
        );
        assert_eq!(pod["ephemeral-storage"]["usedBytes"], 50);
        assert_eq!(pod["volume"][0]["name"], "cache");
        assert_eq!(pod["volume"][1]["pvcRef"]["name"], "data-web-0");
        let container = &pod["containers"][0];
        assert_eq!(container["startTime"], "1970-01-01T00:15:00Z");
        assert_eq!(container["cpu"]["usageNanoCores"], 7);
        assert_eq!(container["memory"]["availableBytes"], 800);
        assert_eq!(container["rootfs"]["usedBytes"], 20);
    }
}
