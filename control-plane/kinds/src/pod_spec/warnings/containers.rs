//! Warnings about containers: duplicate variables and conflicting ports.

use std::collections::{BTreeMap, BTreeSet};

use trireme_proto::api::core::v1::{Container, ContainerPort, EnvVar, PodSpec};

use super::parts;

/// Ports found so far, by container port, protocol, host port and host address. Irrelevant parts are left out.
type Seen<'a> = BTreeMap<(i32, &'a str, Option<i32>, Option<&'a str>), String>;

/// Warns about a container. `path` is that of the container.
pub(super) fn warn(path: &str, container: &Container, found: &mut Vec<String>) {
    if let Some(resources) = &container.resources {
        parts("resources.limits", path, &resources.limits, found);
        parts("resources.requests", path, &resources.requests, found);
    }
    variables(path, &container.env, found);
}

/// Warns about duplicate ports. `path` is that of the pod's spec.
pub(super) fn ports(path: &str, spec: &PodSpec, found: &mut Vec<String>) {
    let (mut seen, mut names) = (Seen::new(), BTreeMap::new());
    for (field, containers) in [
        ("initContainers", &spec.init_containers),
        ("containers", &spec.containers),
    ] {
        for (index, container) in containers.iter().enumerate() {
            for (port_index, port) in container.ports.iter().enumerate() {
                let here = format!("{path}.{field}[{index}].ports[{port_index}]");
                if !port.host_ip.is_empty() && port.host_port == 0 {
                    found.push(format!("{here}: hostIP set without hostPort: {}", port.host_ip));
                }
                if let Some((how, other)) = clash(port, &seen) {
                    found.push(format!("{here}: {how} port definition with {other}"));
                }
                if !port.name.is_empty() {
                    match names.get(&port.name) {
                        Some(other) => found.push(format!(
                            "{here}: duplicate port name {:?} with {other}, services and probes that select ports by name \
                             will use {other}",
                            port.name
                        )),
                        None => drop(names.insert(&port.name, here.clone())),
                    }
                }
                remember(port, &here, &mut seen);
            }
        }
    }
}

/// Returns an earlier port that conflicts, and the reason. Validation rejects equal host ports with equal addresses.
fn clash<'s>(port: &'s ContainerPort, seen: &'s Seen<'_>) -> Option<(&'static str, &'s String)> {
    let (number, protocol, on_host) = (port.container_port, port.protocol.as_str(), Some(port.host_port));
    let find = |host_port, host_ip| seen.get(&(number, protocol, host_port, host_ip));
    let duplicate = find(on_host, Some(port.host_ip.as_str()));
    let overlapping = || match port.host_port {
        0 => find(None, None),
        _ => find(Some(0), None),
    };
    let ambiguous = || match port.host_ip.as_str() {
        "" => find(on_host, None),
        _ => find(on_host, Some("")),
    };
    duplicate
        .map(|other| ("duplicate", other))
        .or_else(|| overlapping().map(|other| ("overlapping", other)))
        .or_else(|| ambiguous().map(|other| ("dangerously ambiguous", other)))
}

fn remember<'a>(port: &'a ContainerPort, here: &str, seen: &mut Seen<'a>) {
    let (number, protocol, on_host) = (port.container_port, port.protocol.as_str(), Some(port.host_port));
    for (host_port, host_ip) in [(on_host, Some(port.host_ip.as_str())), (on_host, None), (None, None)] {
        seen.entry((number, protocol, host_port, host_ip))
            .or_insert_with(|| here.to_owned());
    }
}

fn variables(path: &str, variables: &[EnvVar], found: &mut Vec<String>) {
    let mut seen = BTreeSet::new();
    for (index, variable) in variables.iter().enumerate() {
        let name = &variable.name;
        let reference = format!("$({name})");
        // A variable that refers to the earlier one replaces it on purpose.
        let builds_on_it = variable.value.contains(&reference) && variable.value != reference;
        if !seen.insert(name) && !builds_on_it {
            found.push(format!(
                "{path}.env[{index}]: hides previous definition of {name:?}, which may be dropped when using apply"
            ));
        }
    }
}
