//! `why` command: answers why an object is pending, not ready or not deleted.

use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use tokio::time::Instant;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::print;
use trireme_cli_runtime::output::table::harmless;
use trireme_cli_runtime::resolve::{qualified, reference};
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::world::{WorldReader, by_field};
use trireme_diagnosis::{Explanation, why, why_unknown};
use trireme_kinds::facts::endpoint_slices::SERVICE_NAME;
use trireme_kinds::object::Object as AnyObject;
use trireme_proto::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use trireme_proto::api::batch::v1::Job;
use trireme_proto::api::core::v1::{Event, Node, PersistentVolume, Pod};
use trireme_proto::api::discovery::v1::EndpointSlice;
use trireme_proto::api::meta::v1::Time;
use trireme_proto::api::storage::v1::StorageClass;
use trireme_world::World;

use crate::logs::last_line;

/// Flags of `why`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme why pod/hello-5d9c7
  trireme why deploy/hello
  trireme why service hello
  trireme why namespace old

For a pod without a node, the scheduler's rules are applied to all nodes again, so the answer holds for this moment.")]
pub struct WhyArgs {
    /// TYPE NAME..., or TYPE/NAME...
    #[arg(required = true)]
    resources: Vec<String>,
}

/// Runs `trireme why`.
pub async fn run(args: WhyArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let resources = session.resources();
    let mut outcomes = Outcomes::default();
    for target in discovery.named_targets(&args.resources)? {
        for name in &target.names {
            let found = resources
                .get(&reference(&target.resource, &session.namespace, name))
                .await;
            let Some(object) = outcomes.note(found)? else {
                continue;
            };
            let title = format!("{}/{name}", qualified(&target.resource));
            let explained = explain(&object, session).await;
            if let Some(Explained { answer, log_line, .. }) = outcomes.also(explained)? {
                print(&render(&title, &answer, log_line.as_deref()))?;
            }
        }
    }
    outcomes.finish()
}

/// An object's state with its cause.
#[derive(Debug)]
pub(crate) struct Explained {
    answer: Explanation,
    /// The last line of the log that the answer names.
    log_line: Option<String>,
    /// The object and those around it.
    pub(crate) world: World,
}

impl Explained {
    /// Returns the state with its cause, to be read after the object's name.
    pub(crate) fn summary(&self) -> String {
        harmless(self.answer.summary.clone())
    }
}

/// Finds out why an object is as it is.
pub(crate) async fn explain(object: &Object, session: &Session) -> Result<Explained> {
    let now = jiff::Timestamp::now();
    let now = Time {
        seconds: now.as_second(),
        nanos: 0,
    };
    let mut reader = WorldReader::new(session.resources());
    let Some(kind) = trireme_kinds::by_api_version(object.api_version(), object.kind()) else {
        read_workloads(&mut reader, object.namespace()).await?;
        read_events(&mut reader, object).await?;
        read_for_pending(&mut reader).await?;
        return Ok(Explained {
            answer: why_unknown(&reader.world, object.value(), now, Some(clock)),
            log_line: None,
            world: reader.world,
        });
    };
    let typed = kind.from_json_value(object.value().clone())?;
    reader.add(typed.clone_object());
    read_surroundings(&mut reader, object, &*typed).await?;
    let answer = why(&reader.world, &*typed, now, Some(clock));
    let log_line = match &answer.log {
        Some(source) => last_line(session, object.namespace(), source).await,
        None => None,
    };
    Ok(Explained {
        answer,
        log_line,
        world: reader.world,
    })
}

/// Reads the objects that can explain the state of this one.
async fn read_surroundings(reader: &mut WorldReader, object: &Object, typed: &dyn AnyObject) -> Result<()> {
    let (namespace, all) = (object.namespace(), Selection::default());
    let is_deleted = typed.metadata().deletion_timestamp.is_some();
    match object.kind() {
        "Pod" => {}
        "Service" => {
            let slices = Selection {
                labels: format!("{SERVICE_NAME}={}", object.name()),
                ..Selection::default()
            };
            reader.read_if_allowed::<EndpointSlice>(namespace, &slices).await?;
            reader.read_if_allowed::<Pod>(namespace, &all).await?;
        }
        "PersistentVolumeClaim" => {
            reader.read_if_allowed::<Pod>(namespace, &all).await?;
            reader.read_if_allowed::<PersistentVolume>("", &all).await?;
            reader.read_if_allowed::<StorageClass>("", &all).await?;
        }
        "Deployment" | "ReplicaSet" | "ReplicationController" | "StatefulSet" | "DaemonSet" | "Job" => {
            reader.read_if_allowed::<ReplicaSet>(namespace, &all).await?;
            reader.read_if_allowed::<Pod>(namespace, &all).await?;
        }
        _ if is_deleted && !namespace.is_empty() => {
            reader.read_if_allowed::<Pod>(namespace, &all).await?;
            reader.read_if_allowed::<Job>(namespace, &all).await?;
        }
        _ => {}
    }
    read_events(reader, object).await?;
    let node = object.text("/spec/nodeName");
    if object.kind() == "Pod" && !node.is_empty() {
        let node = by_field("metadata.name", node);
        return reader.read_if_allowed::<Node>("", &node).await;
    }
    if object.kind() == "Service" || is_deleted {
        return Ok(());
    }
    read_for_pending(reader).await
}

/// Reads the workloads and pods of a namespace.
async fn read_workloads(reader: &mut WorldReader, namespace: &str) -> Result<()> {
    // An empty namespace means all namespaces, whose objects can be too many.
    if namespace.is_empty() {
        return Ok(());
    }
    let all = Selection::default();
    reader.read_if_allowed::<Deployment>(namespace, &all).await?;
    reader.read_if_allowed::<StatefulSet>(namespace, &all).await?;
    reader.read_if_allowed::<DaemonSet>(namespace, &all).await?;
    reader.read_if_allowed::<ReplicaSet>(namespace, &all).await?;
    reader.read_if_allowed::<Job>(namespace, &all).await?;
    reader.read_if_allowed::<Pod>(namespace, &all).await
}

/// Reads what the scheduler looks at, if a pod waits for it.
async fn read_for_pending(reader: &mut WorldReader) -> Result<()> {
    if reader.world.pending_pods().next().is_none() {
        return Ok(());
    }
    reader.read_for_scheduling().await
}

/// Reads the events about an object.
async fn read_events(reader: &mut WorldReader, object: &Object) -> Result<()> {
    // Events about cluster-scoped objects are in this namespace.
    let namespace = match object.namespace() {
        "" => "default",
        namespace => namespace,
    };
    let events = Selection {
        fields: format!(
            "involvedObject.name={},involvedObject.kind={}",
            object.name(),
            object.kind()
        ),
        ..Selection::default()
    };
    reader.read_if_allowed::<Event>(namespace, &events).await
}

fn render(title: &str, answer: &Explanation, log_line: Option<&str>) -> String {
    let mut text = format!("{title} {}\n", harmless(answer.summary.clone()));
    let mut line = |fact: &str| text.push_str(&format!("  {}\n", harmless(fact.to_owned())));
    answer.facts.iter().for_each(|fact| line(fact));
    if let (Some(log), Some(last)) = (&answer.log, log_line) {
        line(&format!("last log line of {}: {last}", log.pod));
    }
    if !answer.help.is_empty() {
        line(&format!("try: {}", answer.help));
    }
    text
}

/// Monotonic time, for the deadlines of the diagnosis.
fn clock() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use trireme_diagnosis::LogSource;

    use super::*;

    #[test]
    fn an_answer_is_a_sentence_with_facts() {
        let answer = Explanation {
            summary: "is not ready: container main crashes again and again: it ended with exit code 1".into(),
            facts: vec!["restarted 5 times".into()],
            log: Some(LogSource {
                pod: "web".into(),
                container: "main".into(),
                is_previous: true,
            }),
            help: "trireme logs web -c main --previous".into(),
            funnel: None,
        };
        expect![[r#"
            pod/web is not ready: container main crashes again and again: it ended with exit code 1
              restarted 5 times
              last log line of web: no file /etc/a.conf
              try: trireme logs web -c main --previous
        "#]]
        .assert_eq(&render("pod/web", &answer, Some("no file\u{1b} /etc/a.conf")));
    }
}
