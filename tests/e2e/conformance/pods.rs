//! The course of pods, as `pods.yaml` says.

use std::{cell::RefCell, collections::BTreeMap};

use anyhow::Result;
use serde_json::{Value, json};
use trireme_tests::harness::{Cluster, PATIENCE, poll_until, text};

use super::{items, report, table};
use crate::e2e::manifests::IMAGE;

/// A spec, with the name of its pod.
type Named<'a> = (String, &'a Value);

pub(super) async fn take_their_course(cluster: &Cluster) -> Result<()> {
    let table = table(include_str!("pods.yaml"))?;
    let specs = items(&table).enumerate();
    let specs = specs.map(|(index, spec)| (format!("pod-{index}"), spec));
    let (refused, accepted): (Vec<Named<'_>>, Vec<Named<'_>>) =
        specs.partition(|(_, spec)| spec.get("refused").is_some());
    let mut problems = Vec::new();
    for (name, spec) in &refused {
        let manifest = pod(name, &spec["pod"]).to_string();
        let output = cluster.run_with_input(&["apply", "-f", "-"], &manifest).await?;
        if output.code == 0 || !output.stderr.contains(text(spec, "/refused")) {
            problems.push(format!("{}: {output:?}", spec["spec"]));
        }
    }
    let manifests = accepted.iter().map(|(name, spec)| pod(name, &spec["pod"]).to_string());
    cluster.apply(&manifests.collect::<Vec<_>>().join("\n---\n")).await?;
    // One pod's state can be over before another has reached its own.
    let awaited = RefCell::new(accepted.iter().collect::<Vec<_>>());
    let pods = poll_until("the pods to take their course", PATIENCE, || async {
        let pods = by_name(cluster).await?;
        let mut missing = Vec::new();
        awaited.borrow_mut().retain(|(name, spec)| {
            let found = differences(spec, "becomes", &pods[name]);
            let is_awaited = !found.is_empty();
            missing.extend(found);
            is_awaited
        });
        report(&missing)?;
        Ok(Some(pods))
    })
    .await?;
    for (name, spec) in &accepted {
        let pod = &pods[name];
        problems.extend(differences(spec, "stays", pod));
        let Some(line) = spec["logs"].as_str() else { continue };
        let pointer = line.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
        let line = pointer.map_or(line, |pointer| text(pod, pointer).trim_end());
        let log = cluster.ok(&["logs", name, "--all-containers"]).await?;
        if line.is_empty() || !log.contains(line) {
            problems.push(format!("{}: {line:?} is not in {log:?}", spec["spec"]));
        }
    }
    report(&problems)
}

fn pod(name: &str, spec: &Value) -> Value {
    let mut spec = spec.clone();
    for field in ["initContainers", "containers"] {
        for container in spec[field].as_array_mut().into_iter().flatten() {
            for (key, usual) in [("image", IMAGE), ("name", "main")] {
                if container.get(key).is_none() {
                    container[key] = usual.into();
                }
            }
        }
    }
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

async fn by_name(cluster: &Cluster) -> Result<BTreeMap<String, Value>> {
    let pods = cluster.items(&["pods"]).await?;
    let named = pods
        .into_iter()
        .map(|pod| (text(&pod, "/metadata/name").to_owned(), pod));
    Ok(named.collect())
}

/// Returns the fields that differ from those in one part of a spec.
fn differences(spec: &Value, part: &str, pod: &Value) -> Vec<String> {
    let fields = spec[part].as_object().into_iter().flatten();
    fields
        .filter_map(|(pointer, expected)| {
            let found = pod.pointer(pointer).unwrap_or(&Value::Null);
            let is_other = found != expected;
            is_other.then(|| format!("{}: {pointer} is {found} instead of {expected}", spec["spec"]))
        })
        .collect()
}
