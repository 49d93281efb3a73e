//! `debug pod` command: starts a container with tools in a running pod, in a copy of it, or on a node, and connects to it.

mod copy;

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use trireme_cli_runtime::container_start::{State, started};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::input::manifest::FileArgs;
use trireme_cli_runtime::input::{merge, pairs};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::say;
use trireme_cli_runtime::pod_stream::{attach, or_log, result_of, wanted_streams};
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::resources::{WriteOptions, object_of};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{limits, pods, tell};
use trireme_proto::v1::{DeleteRequest, StandardStreams};
use trireme_proto::yaml;

use crate::debug::copy::{CopyArgs, on_node};
use crate::logs;

/// Flags of `debug pod`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme debug pod -it hello-5d9c7 --image busybox
  trireme debug pod -it deploy/hello --image busybox --target main -- sh
  trireme debug pod -it hello-5d9c7 --copy-to hello-debug --container main -- sh
  trireme debug pod -it node/node-1 --image busybox

The container shares the pod's network. With --target, it also sees the processes of that container. It stays in the pod
until the pod is deleted. On a node, it sees all processes, and the files below /host.")]
pub struct PodArgs {
    /// POD, TYPE/NAME of an object with pods, or node/NAME
    #[arg(required_unless_present_any = ["filename", "kustomize"])]
    pod: Option<String>,
    #[command(flatten)]
    files: FileArgs,
    /// The image with the tools
    #[arg(long, required_unless_present = "copy_to")]
    image: Option<String>,
    /// Name of the new container; in a copy, also that of an existing one
    #[arg(short = 'c', long, default_value = "", hide_default_value = true)]
    container: String,
    /// Share the processes of this container
    #[arg(long, default_value = "", hide_default_value = true)]
    target: String,
    /// Environment variable; repeatable
    #[arg(long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// When to pull the image: `Always`, `IfNotPresent` or `Never`
    #[arg(long, value_name = "WHEN")]
    image_pull_policy: Option<String>,
    /// JSON or YAML file with part of a container, merged over the others
    #[arg(long, value_name = "FILE")]
    custom: Option<PathBuf>,
    /// Rights of the container
    #[arg(long, value_enum, default_value_t)]
    profile: Profile,
    #[command(flatten)]
    copy: CopyArgs,
    /// Pass standard input to the container
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Give the container a terminal
    #[arg(short = 't', long)]
    tty: bool,
    /// Connect to the container; implied by -i
    #[arg(long)]
    attach: bool,
    /// Print only what the container prints
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Use COMMAND as arguments of the image's own program
    #[arg(long)]
    arguments_only: bool,
    /// Program and arguments in place of the image's own, after `--`
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Rights of a debug container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Profile {
    /// The capabilities of any container.
    #[default]
    Legacy,
    /// The capability to trace processes.
    General,
    /// The capabilities of any container.
    Baseline,
    /// Capabilities to change interfaces, routes and the packet filter.
    Netadmin,
    /// No capabilities, and no root.
    Restricted,
    /// All capabilities, and the devices of the node.
    Sysadmin,
}

impl Profile {
    fn security_context(self) -> Value {
        match self {
            Self::Legacy | Self::Baseline => Value::Null,
            Self::General => json!({"capabilities": {"add": ["SYS_PTRACE"]}}),
            Self::Netadmin => json!({"capabilities": {"add": ["NET_ADMIN", "NET_RAW"]}}),
            Self::Restricted => json!({
                "allowPrivilegeEscalation": false,
                "capabilities": {"drop": ["ALL"]},
                "runAsNonRoot": true,
                "seccompProfile": {"type": "RuntimeDefault"},
            }),
            Self::Sysadmin => json!({"privileged": true}),
        }
    }
}

impl PodArgs {
    /// Returns the container, with only the fields that were given.
    fn debugger(&self, name: &str, streams: StandardStreams) -> Result<Value> {
        let variable = |(name, value): (&str, &str)| json!({"name": name, "value": value});
        let env: Vec<Value> = pairs::<Vec<_>>(&self.env)?.into_iter().map(variable).collect();
        let command = if self.arguments_only { "args" } else { "command" };
        let mut debugger = json!({
            "name": name,
            "image": self.image,
            "imagePullPolicy": self.image_pull_policy,
            "securityContext": self.profile.security_context(),
        });
        for (field, value, is_set) in [
            ("env", Value::Array(env), !self.env.is_empty()),
            (command, json!(self.command), !self.command.is_empty()),
            ("stdin", Value::Bool(true), self.stdin),
            ("tty", Value::Bool(true), streams.tty),
        ] {
            if is_set {
                debugger[field] = value;
            }
        }
        if let Some(debugger) = debugger.as_object_mut() {
            debugger.retain(|_, value| !value.is_null());
        }
        if let Some(file) = &self.custom {
            let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
            let documents = yaml::read(&text, &limits::MANIFEST_BOUNDS)
                .map_err(|error| Failure::new(Exit::Invalid, format!("error parsing {}: {error}", file.display())))?;
            documents
                .iter()
                .for_each(|document| merge(&mut debugger, &document.value));
        }
        Ok(debugger)
    }
}

/// Runs `trireme debug pod`.
pub async fn run(args: &PodArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let streams = wanted_streams(args.stdin, args.tty, args.quiet);
    let kind = discovery.resource("pods")?;
    let (pod, name) = start(args, streams, &discovery, session).await?;
    if args.container.is_empty() && !args.quiet {
        say(format!("Defaulting debug container name to {name}."))?;
    }
    let state = started(&pod, &name, args.quiet, kind, &session.resources()).await?;
    if !(args.stdin || args.attach) {
        if !args.quiet {
            let state = if state == State::Ended { "has ended" } else { "runs" };
            tell!("The container {state}; see `trireme logs {} -c {name}`", pod.name());
        }
        return Ok(());
    }
    if streams.tty && !args.quiet {
        tell!("If you don't see a command prompt, try pressing enter.");
    }
    let outcome = match state {
        State::Ended => None,
        _ => or_log(attach(session, &pod, &name, streams).await, &pod)?,
    };
    match outcome {
        Some(outcome) => result_of(&outcome),
        None => logs::follow(&pod, &name, session).await,
    }
}

/// Creates the container. Returns its pod and its name.
async fn start(
    args: &PodArgs,
    streams: StandardStreams,
    discovery: &Discovery,
    session: &Session,
) -> Result<(Object, String)> {
    let target = pods::target(args.pod.as_deref(), &args.files).await?;
    let (resources, kind) = (session.resources(), discovery.resource("pods")?);
    let options = WriteOptions::default();
    let create = async |pod: Object| {
        let created = resources
            .create(&reference(kind, pod.namespace(), ""), &pod, &options)
            .await?;
        let pod = object_of(&created)?;
        if !args.quiet {
            tell!("pod/{} created", pod.name());
        }
        Ok::<_, anyhow::Error>(pod)
    };
    let named = |usual: &str| match args.container.as_str() {
        "" => usual.to_owned(),
        name => name.to_owned(),
    };
    if let Some((_, node)) = target
        .split_once('/')
        .filter(|(kind, _)| matches!(*kind, "node" | "nodes" | "no"))
    {
        let node = session
            .resources()
            .get(&reference(discovery.resource("nodes")?, "", node))
            .await?;
        let name = named("debugger");
        let debugger = args.debugger(&name, streams)?;
        let sees_host = !matches!(args.profile, Profile::Baseline | Profile::Restricted);
        let pod = on_node(node.name(), &session.namespace, &debugger, sees_host)?;
        return Ok((create(pod).await?, name));
    }
    let pod = pods::find(&target, false, discovery, session).await?;
    if args.copy.copy_to.is_empty() {
        let name = named(&free_name(&pod));
        let mut debugger = args.debugger(&name, streams)?;
        debugger["targetContainerName"] = Value::from(args.target.as_str());
        let mut part = reference(kind, pod.namespace(), pod.name());
        "ephemeralcontainers".clone_into(&mut part.subresource);
        let added = |live: &Object| Ok(with_debugger(live, &debugger));
        resources.change(&part, &options, added).await?;
        return Ok((pod, name));
    }
    let first = pod.text("/spec/containers/0/name");
    let name = named(if args.image.is_some() { "debugger" } else { first });
    let is_changed = args.image.is_some() || !args.container.is_empty() || !args.command.is_empty() || args.stdin;
    let debugger = is_changed.then(|| args.debugger(&name, streams)).transpose()?;
    let copy = create(args.copy.copy(&pod, debugger.as_ref())?).await?;
    if args.copy.replace {
        let request = DeleteRequest {
            resource: Some(reference(kind, pod.namespace(), pod.name())),
            precondition_uid: pod.uid().to_owned(),
            ..DeleteRequest::default()
        };
        resources.delete(request).await?;
    }
    Ok((copy, name))
}

/// Returns the first free name of the form `debugger-1`.
fn free_name(pod: &Object) -> String {
    let taken = pod.list("/spec/ephemeralContainers");
    let is_free = |name: &String| taken.iter().all(|container| container["name"] != name.as_str());
    let mut names = (1..).map(|number| format!("debugger-{number}"));
    names.find(is_free).unwrap_or_default()
}

/// Returns the pod with one more debug container.
fn with_debugger(pod: &Object, debugger: &Value) -> Value {
    let mut all = pod.list("/spec/ephemeralContainers").to_vec();
    all.push(debugger.clone());
    let mut wanted = pod.value().clone();
    wanted["spec"]["ephemeralContainers"] = Value::Array(all);
    wanted
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_container_is_added_under_a_free_name() {
        let pod = |names: &[&str]| {
            let containers: Vec<Value> = names.iter().map(|name| json!({"name": name})).collect();
            let spec = json!({"ephemeralContainers": containers});
            Object::new(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": spec})).unwrap()
        };
        assert_eq!(free_name(&pod(&[])), "debugger-1");
        let used = pod(&["debugger-1", "mine"]);
        assert_eq!(free_name(&used), "debugger-2");
        let wanted = with_debugger(&used, &json!({"name": "debugger-2"}));
        assert_eq!(wanted["spec"]["ephemeralContainers"].as_array().unwrap().len(), 3);
    }
}
