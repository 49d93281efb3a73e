//! Follows the logs of all pods of a selection in one stream, with new pods and restarted containers.

use std::collections::BTreeSet;
use std::io::IsTerminal;

use anyhow::Result;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde_json::Value;
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::follow::Follow;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::tell_none_found;
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::tell;
use trireme_proto::v1::ApiResource;

use super::stream::waits_for;
use super::{LogsArgs, prefix};

/// Colours of the pods' names on a terminal: cyan, yellow, green, magenta, blue, red.
const COLOURS: [u8; 6] = [36, 33, 32, 35, 34, 31];

/// One run of a container: the pod's uid, the container's name, and how often it was restarted.
type Run = (String, String, i64);

/// Prints the logs of a selection until all of its pods have finished. Waits for pods only on a terminal, so that no script hangs.
pub(super) async fn follow_all(
    args: &LogsArgs,
    pods_kind: &ApiResource,
    selection: &Selection,
    session: &Session,
) -> Result<()> {
    let mut pods = Follow::selection(&session.resources(), pods_kind, &session.namespace, selection);
    let mut seen: BTreeSet<Run> = BTreeSet::new();
    let mut colours = Colours::new();
    let mut streams = FuturesUnordered::new();
    let mut is_first = true;
    let waits = std::io::stdout().is_terminal();
    loop {
        tokio::select! {
            changed = pods.changed() => changed?,
            Some((title, ended)) = streams.next() => {
                let ended: Result<()> = ended;
                // A pod that was deleted has no more log, and others continue.
                if let Err(error) = ended {
                    tell!("{title}: {}", Failure::of(&error).message);
                }
            }
        }
        let wanted: Vec<&Object> = pods.objects().filter(|pod| args.wants(pod)).collect();
        if is_first && wanted.is_empty() {
            tell_none_found(&session.namespace);
            if waits {
                tell!("Waiting for pods.");
            }
        }
        for &pod in &wanted {
            for container in args.containers_of(pod) {
                let run = (pod.uid().to_owned(), container.clone(), restarts(pod, &container));
                if waits_for(pod, &container).is_some() || !seen.insert(run) {
                    continue;
                }
                let plain = prefix(pod, &container);
                let shown = match &mut colours {
                    Some(colours) => colours.of(pod, &plain),
                    None if args.prefix || args.all_pods => plain.clone(),
                    None => String::new(),
                };
                let stream = args.stream(pod, &container, shown, pods_kind, session);
                // Containers that start later are shown from their first line.
                let stream = if is_first { stream } else { stream.whole() };
                streams.push(async move { (plain.trim().to_owned(), stream.run().await) });
            }
        }
        is_first = false;
        let is_finished = Object::has_finished;
        if streams.is_empty() && wanted.iter().copied().all(is_finished) && !(waits && wanted.is_empty()) {
            return Ok(());
        }
    }
}

/// Returns how often a container was restarted.
fn restarts(pod: &Object, container: &str) -> i64 {
    let lists = [
        "containerStatuses",
        "initContainerStatuses",
        "ephemeralContainerStatuses",
    ];
    let mut statuses = lists.iter().flat_map(|list| pod.list(&format!("/status/{list}")));
    let status = statuses.find(|status| status["name"] == container);
    status.and_then(|status| status["restartCount"].as_i64()).unwrap_or(0)
}

impl LogsArgs {
    /// Returns the containers of one of several pods. The named one may be missing in some.
    fn containers_of(&self, pod: &Object) -> Vec<String> {
        let names = |list: &str| -> Vec<String> {
            let name = |container: &Value| Some(container["name"].as_str()?.to_owned());
            pod.list(&format!("/spec/{list}")).iter().filter_map(name).collect()
        };
        let all = [
            names("initContainers"),
            names("containers"),
            names("ephemeralContainers"),
        ]
        .concat();
        if self.all_containers {
            return all;
        }
        if !self.container.is_empty() {
            return all.into_iter().filter(|name| *name == self.container).collect();
        }
        let chosen = trireme_cli_runtime::pods::container(pod, "").map(|(container, _)| container);
        chosen.into_iter().collect()
    }
}

/// Gives each pod a colour, in turn.
struct Colours {
    pods: Vec<String>,
}

impl Colours {
    /// Returns `None` if standard output is no terminal, or the user wants no colours.
    fn new() -> Option<Self> {
        let is_wanted = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
        is_wanted.then(|| Self { pods: Vec::new() })
    }

    fn of(&mut self, pod: &Object, text: &str) -> String {
        let position = self.pods.iter().position(|known| known == pod.name());
        let position = position.unwrap_or_else(|| {
            self.pods.push(pod.name().to_owned());
            self.pods.len() - 1
        });
        let colour = COLOURS[position % COLOURS.len()];
        format!("\u{1b}[{colour}m{}\u{1b}[0m ", text.trim_end())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn pods_have_colours_and_containers_have_runs() {
        let pod = |name: &str| {
            let status = json!({"containerStatuses": [{"name": "main", "restartCount": 2}]});
            Object::new(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "status": status}))
                .unwrap()
        };
        assert_eq!(restarts(&pod("a"), "main"), 2);
        assert_eq!(restarts(&pod("a"), "other"), 0);
        let mut colours = Colours { pods: Vec::new() };
        let first = colours.of(&pod("a"), "[pod/a/main] ");
        assert_eq!(first, "\u{1b}[36m[pod/a/main]\u{1b}[0m ");
        assert_ne!(colours.of(&pod("b"), "[pod/a/main] "), first);
        assert_eq!(colours.of(&pod("a"), "[pod/a/main] "), first);
    }
}
