//! `plan` command: shows what applying manifests would change, where the pods would run, and which pods would make room
//! for them. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use clap::Args;
use serde_json::{Value, json};
use trireme_cli_runtime::apply::changes::{Difference, differences};
use trireme_cli_runtime::definitions::check;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::input::manifest;
use trireme_cli_runtime::input::manifest::{Document, FileArgs};
use trireme_cli_runtime::limits::PLANNED_NODES_SHOWN;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::table::{Table, harmless};
use trireme_cli_runtime::output::{OutputArgs, show, warn};
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::world::WorldReader;
use trireme_cli_runtime::write_args::WriteArgs;
use trireme_forecast::{Forecast, PodCount, Workload, forecast};
use trireme_kinds::object::{KindOps, Object as AnyObject};
use trireme_proto::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use trireme_proto::api::batch::v1::Job;
use trireme_proto::api::core::v1::{LimitRange, PersistentVolumeClaim, ReplicationController, ResourceQuota, Service};
use trireme_proto::api::meta::v1::Time;
use trireme_proto::api::node::v1::RuntimeClass;
use trireme_proto::api::scheduling::v1::PriorityClass;
use trireme_schema::text::counted;

use crate::apply::{Applied, Applier, Outcome};

/// Kinds whose objects have pods.
const WORKLOADS: [&str; 7] = [
    "Pod",
    "Deployment",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
    "DaemonSet",
    "Job",
];

/// Flags of `plan`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme plan -f hello.yaml
  trireme plan -R -f manifests/ -o json
  cat hello.yaml | trireme plan -f -

Controllers and scheduler run on a copy of the cluster, with every pod that gets a node ready at once. The real nodes can
differ, because equally good nodes take turns.")]
pub struct PlanArgs {
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// A document and what applying it would change.
#[derive(Debug)]
struct Planned {
    /// `deployment.apps/web`
    name: String,
    object: Object,
    outcome: Outcome,
    differences: Vec<Difference>,
}

/// Runs `trireme plan`.
pub async fn run(args: PlanArgs, session: &Session) -> Result<()> {
    let documents = manifest::read_named(&args.files).await?;
    let mut applier = Applier::new(session, WriteArgs::server_dry_run(None)).await?;
    let mut planned: Vec<Planned> = Vec::new();
    let mut outcomes = Outcomes::default();
    for document in &documents {
        let applied = match applier.apply(document).await {
            Err(error) if Failure::of(&error).exit == Exit::NotFound => {
                match of_manifest(&applier, document, &planned) {
                    Ok(None) => Err(error),
                    Ok(Some(applied)) => Ok(applied),
                    Err(invalid) => Err(invalid.context(document.place.clone())),
                }
            }
            other => other,
        };
        let Some(applied) = outcomes.note(applied)? else {
            continue;
        };
        if applied.outcome != Outcome::Unchanged {
            let new = applier.new_kinds.add(&applied.object).iter().map(|kind| kind.info());
            applier.discovery = std::mem::take(&mut applier.discovery).with(new);
        }
        let before = applied.before.as_ref();
        planned.push(Planned {
            name: applied.object.title(),
            differences: before.map_or_else(Vec::new, |before| differences(before, &applied.object)),
            object: applied.object,
            outcome: applied.outcome,
        });
    }
    let forecast = predict(session, &planned).await?;
    if forecast.as_ref().is_some_and(|forecast| forecast.is_cut_off) {
        warn("these are too many pods for a complete forecast: more may start and end than shown");
    }
    if !planned.is_empty() {
        let json = || to_json(&planned, forecast.as_ref());
        show(&args.output.format(), json, || render(&planned, forecast.as_ref()))?;
    }
    outcomes.finish()
}

/// Returns an object as its manifest describes it, if the same plan creates its namespace or defines its kind. The server cannot
/// check such an object yet.
fn of_manifest(applier: &Applier<'_>, document: &Document, planned: &[Planned]) -> Result<Option<Applied>> {
    let Ok((_, object)) = applier.place(document) else {
        return Ok(None);
    };
    let is_its_namespace = |other: &Planned| {
        let is_new = other.outcome == Outcome::Created;
        is_new && other.object.kind() == "Namespace" && other.object.name() == object.namespace()
    };
    let object = match applier.new_kinds.kind_of(&object) {
        Some(kind) => check(&object, kind)?,
        None if planned.iter().any(is_its_namespace) => object,
        None => return Ok(None),
    };
    Ok(Some(Applied {
        before: None,
        object,
        outcome: Outcome::Created,
    }))
}

/// Predicts the changes of pods. Returns `None` if no changed object has pods.
async fn predict(session: &Session, planned: &[Planned]) -> Result<Option<Forecast>> {
    let changed = || planned.iter().filter(|planned| planned.outcome != Outcome::Unchanged);
    let workloads = changed().filter(|planned| WORKLOADS.contains(&planned.object.kind()));
    let namespaces: BTreeSet<&str> = workloads.map(|planned| planned.object.namespace()).collect();
    if namespaces.is_empty() {
        return Ok(None);
    }
    let objects: Vec<Box<dyn AnyObject>> = changed()
        .filter_map(|planned| typed(&planned.object).transpose())
        .collect::<Result<_>>()?;
    let mut reader = WorldReader::new(session.resources());
    let all = Selection::default();
    for namespace in namespaces {
        reader.read_if_allowed::<Deployment>(namespace, &all).await?;
        reader.read_if_allowed::<ReplicaSet>(namespace, &all).await?;
        reader.read_if_allowed::<ReplicationController>(namespace, &all).await?;
        reader.read_if_allowed::<StatefulSet>(namespace, &all).await?;
        reader.read_if_allowed::<DaemonSet>(namespace, &all).await?;
        reader.read_if_allowed::<ControllerRevision>(namespace, &all).await?;
        reader.read_if_allowed::<Job>(namespace, &all).await?;
        reader.read_if_allowed::<Service>(namespace, &all).await?;
        reader.read_if_allowed::<PersistentVolumeClaim>(namespace, &all).await?;
        reader.read_if_allowed::<LimitRange>(namespace, &all).await?;
        reader.read_if_allowed::<ResourceQuota>(namespace, &all).await?;
    }
    reader.read_if_allowed::<PriorityClass>("", &all).await?;
    reader.read_if_allowed::<RuntimeClass>("", &all).await?;
    reader.read_for_scheduling().await?;
    let now = Time {
        seconds: jiff::Timestamp::now().as_second(),
        nanos: 0,
    };
    Ok(Some(forecast(reader.world, objects, now)))
}

/// Converts an object, with defaults. Returns `None` if this program does not know the kind.
fn typed(object: &Object) -> Result<Option<Box<dyn AnyObject>>> {
    let Some(kind) = trireme_kinds::by_api_version(object.api_version(), object.kind()) else {
        return Ok(None);
    };
    let decoded = kind.from_json_value(object.value().clone());
    let mut decoded = decoded.with_context(|| format!("cannot read {} {:?}", object.kind(), object.name()))?;
    decoded.set_defaults();
    Ok(Some(decoded))
}

fn change_of(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Created => "created",
        Outcome::Configured => "changed",
        Outcome::Unchanged => "unchanged",
    }
}

fn to_json(planned: &[Planned], forecast: Option<&Forecast>) -> Value {
    let objects = planned.iter().map(|planned| {
        let differences = planned.differences.iter().map(Difference::to_json);
        json!({
            "apiVersion": planned.object.api_version(),
            "kind": planned.object.kind(),
            "namespace": planned.object.namespace(),
            "name": planned.object.name(),
            "change": change_of(planned.outcome),
            "differences": differences.collect::<Vec<_>>(),
        })
    });
    let workload = |workload: &Workload| json!({"namespace": workload.key.namespace, "name": label(workload)});
    let groups = |groups: &[PodCount]| -> Vec<Value> {
        let group = |group: &PodCount| {
            json!({
                "workload": workload(&group.workload),
                "node": group.node,
                "count": group.count,
                "whyPending": group.why_pending,
            })
        };
        groups.iter().map(group).collect()
    };
    let default = Forecast::default();
    let forecast = forecast.unwrap_or(&default);
    let displaced = forecast.displaced.iter().map(|displaced| {
        json!({
            "namespace": displaced.pod.namespace,
            "name": displaced.pod.name,
            "node": displaced.node,
            "displacedBy": workload(&displaced.displaced_by),
        })
    });
    let refusals = forecast.refusals.iter();
    let refusals = refusals.map(|(refused, why)| json!({"workload": workload(refused), "why": why}));
    json!({
        "objects": objects.collect::<Vec<_>>(),
        "startedPods": groups(&forecast.started),
        "endedPods": groups(&forecast.ended),
        "displacedPods": displaced.collect::<Vec<_>>(),
        "refusals": refusals.collect::<Vec<_>>(),
        "isComplete": !forecast.is_cut_off,
    })
}

fn render(planned: &[Planned], forecast: Option<&Forecast>) -> String {
    let mut table = Table::new(["Object", "Change"]);
    for planned in planned {
        table.row([planned.name.as_str(), change_of(planned.outcome)]);
        for difference in &planned.differences {
            table.row([format!("  {}", difference.path), difference.values_text()]);
        }
    }
    let mut text = table.render(true);
    let Some(forecast) = forecast else {
        return text;
    };
    text.push('\n');
    let pods = pods_table(forecast);
    if pods.is_empty() {
        text.push_str("No pods would start or end.\n");
    } else {
        text.push_str(&pods.render(true));
    }
    if !forecast.displaced.is_empty() {
        let mut table = Table::new(["Displaced pod", "Node", "Displaced by"]);
        for displaced in &forecast.displaced {
            let by = format!(
                "{} in {}",
                label(&displaced.displaced_by),
                displaced.displaced_by.key.namespace
            );
            table.row([displaced.pod.to_string(), displaced.node.clone(), by]);
        }
        text.push('\n');
        text.push_str(&table.render(true));
    }
    for (workload, why) in &forecast.refusals {
        let why = harmless(why.clone());
        text.push_str(&format!("\n{} gets fewer pods than it wants: {why}\n", label(workload)));
    }
    text
}

/// One row for the pods of a workload on a node. Ended pods have a minus.
fn pods_table(forecast: &Forecast) -> Table {
    let mut table = Table::new(["Pods", "Namespace", "Workload", "Node", "Reason"]);
    let mut hidden: BTreeMap<(&Workload, char), (usize, usize)> = BTreeMap::new();
    let mut shown: BTreeMap<(&Workload, char), usize> = BTreeMap::new();
    let started = forecast.started.iter().map(|group| (group, '+'));
    let mut groups: Vec<_> = started.chain(forecast.ended.iter().map(|group| (group, '-'))).collect();
    groups.sort_by_key(|(group, sign)| (&group.workload, *sign, group.node.is_empty(), &group.node));
    let row = |workload: &Workload, count: String, node: String, reason: &str| {
        [
            count,
            workload.key.namespace.clone(),
            label(workload),
            node,
            reason.to_owned(),
        ]
    };
    for (group, sign) in groups {
        let rows = shown.entry((&group.workload, sign)).or_default();
        if *rows >= PLANNED_NODES_SHOWN && !group.node.is_empty() {
            let (nodes, pods) = hidden.entry((&group.workload, sign)).or_default();
            *nodes += 1;
            *pods += group.count;
            continue;
        }
        *rows += 1;
        let (node, reason) = match (group.node.as_str(), group.why_pending.as_str()) {
            ("", "") => ("<none>", "pending"),
            ("", why) => ("<none>", why),
            (node, _) => (node, ""),
        };
        table.row(row(
            &group.workload,
            format!("{sign}{}", group.count),
            node.to_owned(),
            reason,
        ));
    }
    for ((workload, sign), (nodes, pods)) in hidden {
        let more = counted(nodes, "more node");
        table.row(row(workload, format!("{sign}{pods}"), more, "see -o json"));
    }
    table
}

/// `deployment.apps/web`
fn label(workload: &Workload) -> String {
    let dot = if workload.group.is_empty() { "" } else { "." };
    format!("{}{dot}{}/{}", workload.singular, workload.group, workload.key.name)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use expect_test::expect;
    use trireme_cli_runtime::limits::SHOWN_VALUE_CHARS;
    use trireme_forecast::DisplacedPod;
    use trireme_kinds::object::ObjectKey;

    use super::*;

    fn workload(name: &str) -> Workload {
        Workload {
            group: "apps",
            singular: "deployment",
            key: ObjectKey::new("default", name),
        }
    }

    fn group(name: &str, node: &str, count: usize, why_pending: &str) -> PodCount {
        PodCount {
            workload: workload(name),
            node: node.into(),
            why_pending: why_pending.into(),
            count,
        }
    }

    fn planned(outcome: Outcome, differences: Vec<Difference>) -> Planned {
        let object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}});
        Planned {
            name: "deployment.apps/web".into(),
            object: Object::new(object).unwrap(),
            outcome,
            differences,
        }
    }

    #[test]
    fn a_plan_is_aligned() {
        let difference = |path: &str, before: Value, after: Value| Difference {
            path: path.into(),
            before: Some(before),
            after: Some(after),
        };
        let differences = vec![
            difference("spec.replicas", json!(2), json!(4)),
            difference("spec.note", json!("a"), json!("x".repeat(SHOWN_VALUE_CHARS + 1))),
        ];
        let forecast = Forecast {
            started: vec![
                group("web", "node-1", 2, ""),
                group(
                    "web",
                    "",
                    1,
                    "of 2 nodes 2 lack memory (largest free 1 GiB of 2 GiB asked)",
                ),
            ],
            ended: vec![group("web", "node-2", 1, "")],
            displaced: vec![DisplacedPod {
                pod: ObjectKey::new("default", "batch"),
                node: "node-1".into(),
                displaced_by: workload("web"),
            }],
            refusals: BTreeMap::from([(workload("api"), "exceeded quota: all".to_owned())]),
            is_cut_off: false,
        };
        let plan = [
            planned(Outcome::Configured, differences),
            planned(Outcome::Unchanged, vec![]),
        ];
        expect![[r#"
            OBJECT                CHANGE
            deployment.apps/web   changed
              spec.replicas       2 -> 4
              spec.note           a -> xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx...
            deployment.apps/web   unchanged

            PODS   NAMESPACE   WORKLOAD              NODE     REASON
            +2     default     deployment.apps/web   node-1
            +1     default     deployment.apps/web   <none>   of 2 nodes 2 lack memory (largest free 1 GiB of 2 GiB asked)
            -1     default     deployment.apps/web   node-2

            DISPLACED POD   NODE     DISPLACED BY
            default/batch   node-1   deployment.apps/web in default

            deployment.apps/api gets fewer pods than it wants: exceeded quota: all
        "#]].assert_eq(&render(&plan, Some(&forecast)));
        let json = to_json(&plan, Some(&forecast));
        assert_eq!(json.pointer("/startedPods/0/whyPending"), Some(&json!("")));
        assert_eq!(json.pointer("/objects/0/differences/0/after"), Some(&json!(4)));
    }

    #[test]
    fn many_nodes_are_counted() {
        let started = (0..PLANNED_NODES_SHOWN + 5).map(|node| group("log", &format!("node-{node:03}"), 1, ""));
        let forecast = Forecast {
            started: started.collect(),
            ..Forecast::default()
        };
        let text = pods_table(&forecast).render(false);
        assert_eq!(text.lines().count(), PLANNED_NODES_SHOWN + 1);
        let last: Vec<&str> = text.lines().last().unwrap().split_whitespace().collect();
        assert_eq!(
            last.join(" "),
            "+5 default deployment.apps/log 5 more nodes see -o json"
        );
    }

    #[test]
    fn a_plan_without_pods_says_so() {
        let text = render(&[planned(Outcome::Configured, vec![])], Some(&Forecast::default()));
        assert!(text.ends_with("No pods would start or end.\n"), "{text}");
        let text = render(&[planned(Outcome::Configured, vec![])], None);
        assert_eq!(text.lines().count(), 2);
    }
}
