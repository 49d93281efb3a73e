//! `logs` command: shows the logs of containers.

mod many;
mod stream;

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use jiff::Timestamp;
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::tell_none_found;
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{duration, pods, signals, tell};
use trireme_diagnosis::LogSource;
use trireme_proto::v1::{ApiResource, LogsRequest};

use self::many::follow_all;
use self::stream::Stream;

/// Lines that are shown of each pod of a selection, unless `--tail` is given.
const SELECTED_TAIL_LINES: i64 = 10;

/// Flags of `logs`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme logs hello-5d9c7
  trireme logs deploy/hello -f --tail 20
  trireme logs hello-5d9c7 -c main --previous
  trireme logs deploy/hello --all-pods -f
  trireme logs -l app=hello --all-containers --since 10m
  trireme logs --match '^hello-' --tail 5

With -f and several pods, logs of new pods and restarted containers follow, too.")]
pub struct LogsArgs {
    /// POD, or TYPE/NAME of an object with pods
    #[arg(required_unless_present_any = ["selector", "pattern"], conflicts_with_all = ["selector", "pattern"])]
    target: Option<String>,
    /// The same as `--container`
    #[arg(hide = true, conflicts_with = "container")]
    of_container: Option<String>,
    /// The container, if the pod has several
    #[arg(short = 'c', long, default_value = "", hide_default_value = true)]
    container: String,
    /// Show the logs of all containers of the pod
    #[arg(long, conflicts_with = "container")]
    all_containers: bool,
    /// Show the logs of all pods of the object
    #[arg(long, conflicts_with = "selector")]
    all_pods: bool,
    /// Continue with new lines
    #[arg(short = 'f', long)]
    follow: bool,
    /// The log of the container's previous run
    #[arg(short = 'p', long)]
    previous: bool,
    /// Show only this many lines from the end; -1 shows all
    #[arg(long, value_name = "LINES", allow_negative_numbers = true)]
    tail: Option<i64>,
    /// Start each line with its time
    #[arg(long)]
    timestamps: bool,
    /// Show only lines newer than this
    #[arg(long, value_parser = duration::parse, value_name = "DURATION")]
    since: Option<Duration>,
    /// Show only lines after this time, such as `2026-01-31T12:00:00Z`
    #[arg(long, value_name = "TIME", conflicts_with = "since")]
    since_time: Option<Timestamp>,
    /// Show only this many bytes of each log
    #[arg(long, value_name = "BYTES")]
    limit_bytes: Option<usize>,
    /// Show the logs of all pods with these labels
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Show the logs of all pods whose names match this regular expression
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<regex::Regex>,
    /// Start each line with the names of the pod and the container
    #[arg(long)]
    prefix: bool,
    /// Succeed even if some logs cannot be read
    #[arg(long)]
    ignore_errors: bool,
}

/// Runs `trireme logs`.
pub async fn run(mut args: LogsArgs, session: &Session) -> Result<()> {
    if args.pattern.is_some() {
        args.selector.get_or_insert_default();
        args.prefix = true;
    }
    if args.tail.is_some_and(|lines| lines < -1) {
        return Err(Failure::usage("--tail must be greater than or equal to -1").into());
    }
    signals::end_watch()?;
    let discovery = session.discovery().await?;
    let resources = session.resources();
    let pods_kind = discovery.resource("pods")?;
    let selector = match (&args.selector, &args.target) {
        (Some(selector), _) => Some(selector.clone()),
        (None, Some(target)) if args.all_pods => Some(pods::selector(target, &discovery, session).await?),
        _ => None,
    };
    let pods = match (selector, &args.target) {
        (Some(labels), _) => {
            let selection = Selection {
                labels,
                ..Default::default()
            };
            if args.follow && !args.previous {
                return follow_all(&args, pods_kind, &selection, session).await;
            }
            let all = reference(pods_kind, &session.namespace, "");
            let mut pods = resources.list(&all, &selection).await?;
            pods.retain(|pod| args.wants(pod));
            if pods.is_empty() {
                tell_none_found(&session.namespace);
            }
            pods
        }
        (None, Some(target)) => vec![pods::find(target, args.follow, &discovery, session).await?],
        (None, None) => return Err(Failure::usage("no pod given").into()),
    };
    let mut streams = Vec::new();
    for pod in &pods {
        for container in args.containers(pod)? {
            let prefix = if args.prefix || args.all_pods {
                prefix(pod, &container)
            } else {
                String::new()
            };
            streams.push(args.stream(pod, &container, prefix, pods_kind, session));
        }
    }
    let mut outcomes = Outcomes::default();
    let mut note = |result: Result<()>| match result {
        Err(error) if args.ignore_errors => {
            tell!("error: {}", Failure::of(&error).message);
            Ok(None)
        }
        result => outcomes.note(result),
    };
    if args.follow {
        for result in futures::future::join_all(streams.into_iter().map(Stream::run)).await {
            note(result)?;
        }
    } else {
        for stream in streams {
            note(stream.run().await)?;
        }
    }
    outcomes.finish()
}

/// Returns the start of a line, as in `kubectl`.
fn prefix(pod: &Object, container: &str) -> String {
    format!("[pod/{}/{container}] ", pod.name())
}

impl LogsArgs {
    /// Returns true if the name of a selected pod matches the pattern, or if there is no pattern.
    fn wants(&self, pod: &Object) -> bool {
        self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(pod.name()))
    }

    /// Returns the containers whose logs are wanted.
    fn containers(&self, pod: &Object) -> Result<Vec<String>, Failure> {
        if self.all_containers {
            let lists = ["initContainers", "containers", "ephemeralContainers"];
            let all = lists.iter().flat_map(|list| pod.list(&format!("/spec/{list}")));
            return Ok(all
                .filter_map(|container| Some(container["name"].as_str()?.to_owned()))
                .collect());
        }
        let named = self.of_container.as_deref().unwrap_or(&self.container);
        let (container, note) = pods::container(pod, named)?;
        if let Some(note) = note {
            tell!("{note}");
        }
        Ok(vec![container])
    }

    fn stream<'s>(
        &self,
        pod: &Object,
        container: &str,
        prefix: String,
        pods_kind: &'s ApiResource,
        session: &'s Session,
    ) -> Stream<'s> {
        let tail = self.tail.or(self.selector.is_some().then_some(SELECTED_TAIL_LINES));
        let since = self.since.filter(|since| !since.is_zero());
        let request = LogsRequest {
            namespace: pod.namespace().to_owned(),
            pod: pod.name().to_owned(),
            container: container.to_owned(),
            follow: self.follow,
            previous: self.previous,
            tail_lines: tail.filter(|lines| *lines >= 0),
            since_seconds: since.map(|since| i64::try_from(since.as_secs().max(1)).unwrap_or(i64::MAX)),
            ..LogsRequest::default()
        };
        Stream::new(session, pods_kind, request, prefix, self.timestamps)
            .after(self.since_time)
            .at_most(self.limit_bytes.filter(|bytes| *bytes > 0))
    }
}

/// Prints a container's whole log until the container has ended.
pub(crate) async fn follow(pod: &Object, container: &str, session: &Session) -> Result<()> {
    let kinds = Discovery::built_in();
    let request = LogsRequest {
        namespace: pod.namespace().to_owned(),
        pod: pod.name().to_owned(),
        container: container.to_owned(),
        follow: true,
        ..LogsRequest::default()
    };
    Stream::new(session, kinds.resource("pods")?, request, String::new(), false)
        .run()
        .await
}

/// Returns the last line that a container has written; `None` if there is none or it cannot be read.
pub(crate) async fn last_line(session: &Session, namespace: &str, source: &LogSource) -> Option<String> {
    let request = LogsRequest {
        namespace: namespace.to_owned(),
        pod: source.pod.clone(),
        container: source.container.clone(),
        previous: source.is_previous,
        tail_lines: Some(1),
        ..LogsRequest::default()
    };
    let (mut stub, _) = session.client.resources().await.ok()?;
    let mut stream = stub.logs(request).await.ok()?.into_inner();
    let mut line = Vec::new();
    while let Some(chunk) = stream.message().await.ok()? {
        line.extend_from_slice(&chunk.data);
    }
    let line = String::from_utf8_lossy(&line).trim_end().to_owned();
    (!line.is_empty()).then_some(line)
}
