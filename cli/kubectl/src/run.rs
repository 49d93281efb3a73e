//! `run` command: runs an image in a new pod, and can connect to it.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use trireme_cli_runtime::container_start::{State, started};
use trireme_cli_runtime::exit::{CommandFailed, Exit, Failure};
use trireme_cli_runtime::follow::Follow;
use trireme_cli_runtime::input::overrides::OverrideArgs;
use trireme_cli_runtime::input::pairs;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::say;
use trireme_cli_runtime::pod_stream::{attach, feed, or_log, wanted_streams};
use trireme_cli_runtime::resolve::Discovery;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::write_args::DryRun;
use trireme_cli_runtime::written::WrittenArgs;
use trireme_cli_runtime::{duration, tell};

use crate::create::{discovery_for, make};
use crate::delete::{DeletionArgs, remove};
use crate::logs;

/// Treatment of containers that have ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "PascalCase")]
enum Restart {
    #[default]
    Always,
    OnFailure,
    Never,
}

/// Flags of `run`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme run hello --image trireme.local/hello:1 --port 8080
  trireme run -it --rm shell --image debian:12 --restart Never -- bash
  trireme run --rm -i c --image curl:8 --restart Never -- curl -s http://hello/
  trireme run hello --image trireme.local/hello:1 --dry-run=client -o yaml")]
pub struct RunArgs {
    /// Name of the pod
    name: String,
    /// Image of its container
    #[arg(long)]
    image: String,
    /// KEY=VALUE; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    env: Vec<String>,
    /// Port that the container listens on
    #[arg(long)]
    port: Option<u16>,
    /// Create a service with the same name, too
    #[arg(long, requires = "port")]
    expose: bool,
    /// Labels of the pod (default: `run=NAME`)
    #[arg(short = 'l', long, value_delimiter = ',', value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Annotation of the pod; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    annotations: Vec<String>,
    /// Treatment of a container that has ended
    #[arg(long, value_enum, default_value_t)]
    restart: Restart,
    /// When to pull the image: `Always`, `IfNotPresent` or `Never`
    #[arg(long, value_name = "WHEN")]
    image_pull_policy: Option<String>,
    /// Run with all rights on the node
    #[arg(long)]
    privileged: bool,
    #[command(flatten)]
    overrides: OverrideArgs,
    /// Use the arguments as the command, not as arguments of the image's own
    #[arg(long)]
    command: bool,
    /// Pass standard input to the container
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Give the container a terminal
    #[arg(short = 't', long)]
    tty: bool,
    /// Show the container's output until it ends; implied by -i
    #[arg(long)]
    attach: bool,
    /// Delete the pod afterwards
    #[arg(long)]
    rm: bool,
    /// With --rm: delete the pod at once, even if the node has not stopped it
    #[arg(long, hide = true)]
    force: bool,
    #[command(flatten)]
    deletion: DeletionArgs,
    /// Keep the container's standard input open after the first connection
    #[arg(long)]
    leave_stdin_open: bool,
    /// Print only what the container prints
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Time to wait until the container runs
    #[arg(long, default_value = "1m", value_parser = duration::parse, value_name = "DURATION")]
    pod_running_timeout: Duration,
    /// Arguments of the container, after `--`
    #[arg(value_name = "ARGUMENTS")]
    arguments: Vec<String>,
    #[command(flatten)]
    written: WrittenArgs,
}

fn pod(args: &RunArgs) -> Result<Object> {
    let mut container = json!({"name": args.name, "image": args.image});
    if !args.arguments.is_empty() {
        container[if args.command { "command" } else { "args" }] = json!(args.arguments);
    }
    let variable = |(name, value): (&str, &str)| json!({"name": name, "value": value});
    let env: Vec<Value> = pairs::<Vec<_>>(&args.env)?.into_iter().map(variable).collect();
    if !env.is_empty() {
        container["env"] = Value::Array(env);
    }
    if let Some(port) = args.port {
        container["ports"] = json!([{"containerPort": port}]);
    }
    if let Some(policy) = args.image_pull_policy.as_ref().filter(|policy| !policy.is_empty()) {
        container["imagePullPolicy"] = Value::from(policy.as_str());
    }
    if args.privileged {
        container["securityContext"] = json!({"privileged": true});
    }
    if args.stdin {
        container["stdin"] = Value::from(true);
        if !args.leave_stdin_open {
            container["stdinOnce"] = Value::from(true);
        }
    }
    if args.tty {
        container["tty"] = Value::from(true);
    }
    let mut metadata = json!({"name": args.name, "labels": {"run": args.name}});
    if !args.labels.is_empty() {
        metadata["labels"] = pairs(&args.labels)?;
    }
    if !args.annotations.is_empty() {
        metadata["annotations"] = pairs(&args.annotations)?;
    }
    let restart = args.restart.to_possible_value().expect("every value has a name");
    let spec = json!({"containers": [container], "dnsPolicy": "ClusterFirst", "restartPolicy": restart.get_name()});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    Ok(Object::new(args.overrides.apply(pod)?)?)
}

/// Runs `trireme run`.
pub async fn run(args: RunArgs, session: &Session) -> Result<()> {
    let connects = args.attach || args.stdin;
    let stores = args.written.write.dry_run == DryRun::None;
    if args.rm && !connects {
        return Err(Failure::usage("--rm should only be used for attached containers")
            .help("pass --attach or -i, too")
            .into());
    }
    if args.tty && !args.stdin {
        return Err(Failure::usage("-i/--stdin is required for containers with -t/--tty=true").into());
    }
    if args.image.is_empty() {
        return Err(Failure::usage("--image is required").into());
    }
    let policy = args.image_pull_policy.as_deref().unwrap_or_default();
    if !["", "Always", "IfNotPresent", "Never"].contains(&policy) {
        return Err(Failure::usage(format!("invalid image pull policy: {policy}")).into());
    }
    let pod = pod(&args)?;
    let write = &args.written.write;
    let discovery = discovery_for(write, session).await?;
    let mut written = args.written.report();
    let mut outcomes = Outcomes::default();
    let made = make(pod, write, &discovery, session).await;
    let Some(pod) = outcomes.note(made)? else {
        return outcomes.finish();
    };
    if args.expose {
        let made = make(service(&pod, args.port)?, write, &discovery, session).await;
        if let Some(service) = outcomes.note(made)? {
            written.add(service, "created")?;
        }
    }
    if !connects || !stores {
        written.add(pod.clone(), "created")?;
    }
    written.finish(outcomes)?;
    if !connects || !stores {
        return Ok(());
    }
    let ended = tokio::select! {
        ended = connect(&pod, &args, &discovery, session) => ended,
        // The pod is deleted below.
        _ = tokio::signal::ctrl_c() => Err(Failure::new(Exit::Other, "interrupted").into()),
    };
    if args.rm {
        delete(&pod, &args, &discovery, session).await?;
    }
    ended
}

fn service(pod: &Object, port: Option<u16>) -> Result<Object> {
    let ports = json!([{"port": port, "protocol": "TCP", "targetPort": port}]);
    let spec = json!({"selector": pod.texts("/metadata/labels"), "ports": ports});
    let metadata = json!({"name": pod.name(), "namespace": pod.namespace()});
    Ok(Object::new(
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}),
    )?)
}

/// Connects to the container until it has ended. Fails like the container.
async fn connect(pod: &Object, args: &RunArgs, discovery: &Discovery, session: &Session) -> Result<()> {
    let (kind, resources) = (discovery.resource("pods")?, session.resources());
    let started = started(pod, &args.name, args.quiet, kind, &resources);
    let state = tokio::time::timeout(args.pod_running_timeout, started)
        .await
        .map_err(|_| {
            Failure::new(Exit::Timeout, format!("{} does not run in time", pod.title()))
                .help(format!("see `trireme why {}`", pod.title()))
        })??;
    let is_running = state == State::Running;
    let streams = wanted_streams(args.stdin, args.tty, args.quiet);
    let mut is_shown = false;
    if streams.tty && is_running {
        if !args.quiet {
            tell!("If you don't see a command prompt, try pressing enter.");
        }
        is_shown = or_log(attach(session, pod, &args.name, streams).await, pod)?.is_some();
    } else if args.stdin && is_running {
        or_log(feed(session, pod, &args.name).await, pod)?;
    }
    if !is_shown {
        // The log also has what the container printed before this program was connected.
        logs::follow(pod, &args.name, session).await?;
    }
    if args.restart != Restart::Never {
        return Ok(());
    }
    let mut follow = Follow::object(&resources, kind, pod.namespace(), pod.name());
    match follow.until(|now| exit_code(now.first(), pod.name())).await? {
        0 => Ok(()),
        code => Err(CommandFailed(u8::try_from(code).unwrap_or(u8::MAX)).into()),
    }
}

/// Returns the exit code of the pod's container; `None` until it has ended.
fn exit_code(pod: Option<&Object>, name: &str) -> Result<Option<i64>> {
    let pod = pod.ok_or_else(|| Failure::new(Exit::NotFound, format!("pod/{name} was deleted")))?;
    let status = pod.list("/status/containerStatuses").first();
    let code = status.and_then(|status| status.pointer("/state/terminated/exitCode")?.as_i64());
    // A pod that was refused or evicted has no container.
    Ok(code.or((pod.text("/status/phase") == "Failed").then_some(1)))
}

async fn delete(pod: &Object, args: &RunArgs, discovery: &Discovery, session: &Session) -> Result<()> {
    let how = if args.force {
        DeletionArgs::at_once()
    } else {
        args.deletion.clone()
    };
    remove(&session.resources(), discovery.resource("pods")?, pod, &how)
        .await
        .context("the pod was not deleted")?;
    if args.quiet {
        return Ok(());
    }
    say(format!("pod \"{}\" deleted", pod.name()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: RunArgs,
    }

    fn parse(words: &str) -> RunArgs {
        Line::parse_from(["run"].into_iter().chain(words.split_whitespace())).args
    }

    #[test]
    fn the_pod_has_what_the_flags_say() {
        let pod = |words: &str| pod(&parse(words)).unwrap().into_value();
        assert_eq!(
            pod("a --image a:1 --env X=1 --port 80 -- one two"),
            json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "labels": {"run": "a"}},
                "spec": {"dnsPolicy": "ClusterFirst", "restartPolicy": "Always", "containers": [{
                    "name": "a", "image": "a:1", "args": ["one", "two"],
                    "env": [{"name": "X", "value": "1"}], "ports": [{"containerPort": 80}],
                }]},
            })
        );
        let shell = pod("a --image a:1 -it --restart Never --command -l x=y -- sh");
        assert_eq!(shell["metadata"]["labels"], json!({"x": "y"}));
        assert_eq!(shell["spec"]["containers"][0]["command"], json!(["sh"]));
        assert_eq!(shell["spec"]["containers"][0]["stdinOnce"], true);
        let other = pod(r#"a --image a:1 --overrides {"spec":{"hostNetwork":true}}"#);
        assert_eq!(other["spec"]["hostNetwork"], true);
        assert_eq!(other["spec"]["containers"][0]["image"], "a:1");
    }

    #[test]
    fn the_end_of_a_container_is_seen() {
        let pod = |status: Value| Object::new(json!({"apiVersion": "v1", "kind": "Pod", "status": status})).unwrap();
        let with = |state: Value| pod(json!({"containerStatuses": [{"state": state}]}));
        assert_eq!(exit_code(Some(&with(json!({"running": {}}))), "a").unwrap(), None);
        let ended = with(json!({"terminated": {"exitCode": 3}}));
        assert_eq!(exit_code(Some(&ended), "a").unwrap(), Some(3));
        assert_eq!(exit_code(Some(&pod(json!({"phase": "Failed"}))), "a").unwrap(), Some(1));
        assert!(exit_code(None, "a").is_err());
    }
}
