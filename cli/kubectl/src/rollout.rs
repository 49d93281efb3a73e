//! `rollout` command: watches and controls the rollouts of Deployments, StatefulSets and DaemonSets.

mod revisions;

use std::borrow::Cow;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::Value;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::follow::Follow;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::{OutputArgs, Printer, say};
use trireme_cli_runtime::resolve::{Discovery, qualified, reference};
use trireme_cli_runtime::resources::{Resources, WriteOptions};
use trireme_cli_runtime::rollout::{KINDS, Progress, progress, revision};
use trireme_cli_runtime::selected::{Selected, SelectedArgs};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::written::WrittenArgs;
use trireme_cli_runtime::{duration, limits, signals, tell};

use crate::why;

/// Annotation of the pod template. Changing it replaces all pods.
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// Flags of `rollout`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme rollout status deploy/hello
  trireme rollout status deploy -l app=shop --timeout 5m
  trireme rollout history sts/db --revision 2
  trireme rollout undo deploy/hello --to-revision 1
  trireme rollout restart deploy/hello")]
pub struct RolloutArgs {
    #[command(subcommand)]
    verb: Verb,
}

/// The objects of one command.
#[derive(Debug, Args)]
struct Targets {
    /// TYPE [NAME...], or TYPE/NAME...
    resource: Vec<String>,
    #[command(flatten)]
    selected: SelectedArgs,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Watch a rollout until it is done, and tell what holds it up
    Status {
        #[command(flatten)]
        targets: Targets,
        /// Wait until it is done
        #[arg(short = 'w', long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
        watch: bool,
        /// Time to wait for each object; 0 waits without a limit
        #[arg(long, default_value = "0", value_parser = duration::parse, value_name = "DURATION")]
        timeout: Duration,
        /// Fail if another revision than this one is rolled out; 0 for the latest
        #[arg(long, default_value_t = 0)]
        revision: i64,
    },
    /// Show the revisions
    History {
        #[command(flatten)]
        targets: Targets,
        /// Show the template of this revision; 0 lists all
        #[arg(long, default_value_t = 0)]
        revision: i64,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Go back to an earlier revision
    Undo {
        #[command(flatten)]
        targets: Targets,
        /// The revision; 0 for the previous one
        #[arg(long, default_value_t = 0)]
        to_revision: i64,
        #[command(flatten)]
        written: WrittenArgs,
    },
    /// Stop rolling out changes
    Pause {
        #[command(flatten)]
        targets: Targets,
        #[command(flatten)]
        written: WrittenArgs,
    },
    /// Continue after a pause
    Resume {
        #[command(flatten)]
        targets: Targets,
        #[command(flatten)]
        written: WrittenArgs,
    },
    /// Replace all pods, like after a change of the template
    Restart {
        #[command(flatten)]
        targets: Targets,
        #[command(flatten)]
        written: WrittenArgs,
    },
}

impl Verb {
    fn targets(&self) -> &Targets {
        match self {
            Self::Status { targets, .. }
            | Self::History { targets, .. }
            | Self::Undo { targets, .. }
            | Self::Pause { targets, .. }
            | Self::Resume { targets, .. }
            | Self::Restart { targets, .. } => targets,
        }
    }

    /// Runs the command on one object. Returns the object and a word for what was done if it was to be changed.
    async fn run(
        &self,
        what: &What,
        session: &Session,
        discovery: &Discovery,
        printer: Option<&mut Printer>,
    ) -> Result<Option<(Object, Cow<'static, str>)>> {
        let resources = &session.resources();
        match self {
            Self::Status {
                watch,
                timeout,
                revision,
                ..
            } => {
                let status = what.status(session, *watch, *revision);
                let status = if timeout.is_zero() {
                    status.await
                } else {
                    tokio::time::timeout(*timeout, status).await.unwrap_or_else(|_| {
                        let help = format!("see `trireme why {}`", what.title());
                        let failure = Failure::new(Exit::Timeout, "timed out waiting for the condition");
                        Err(failure.help(help).into())
                    })
                };
                status.map(|()| None)
            }
            Self::History { revision, .. } => {
                let history = what.history(resources, discovery, *revision, printer);
                history.await.map(|()| None)
            }
            Self::Undo {
                to_revision, written, ..
            } => {
                let options = written.write.options();
                let undone = what.undo(resources, discovery, *to_revision, &options);
                undone.await.map(Some)
            }
            Self::Pause { written, .. } => {
                let object = what.pause(resources, true, &written.write.options()).await?;
                Ok(Some((object, "paused".into())))
            }
            Self::Resume { written, .. } => {
                let object = what.pause(resources, false, &written.write.options()).await?;
                Ok(Some((object, "resumed".into())))
            }
            Self::Restart { written, .. } => {
                let object = what.restart(resources, &written.write.options()).await?;
                Ok(Some((object, "restarted".into())))
            }
        }
    }

    fn written(&self) -> Option<&WrittenArgs> {
        match self {
            Self::Status { .. } | Self::History { .. } => None,
            Self::Undo { written, .. }
            | Self::Pause { written, .. }
            | Self::Resume { written, .. }
            | Self::Restart { written, .. } => Some(written),
        }
    }
}

/// Runs the command on each object.
pub async fn run(args: RolloutArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let mut outcomes = Outcomes::default();
    let verb = &args.verb;
    let default = WrittenArgs::default();
    let mut written = verb.written().unwrap_or(&default).report();
    let targets = verb.targets();
    if matches!(verb, Verb::Status { watch: true, .. }) {
        signals::end_watch()?;
    }
    let mut printer = None;
    match verb {
        Verb::Status { revision, .. } | Verb::History { revision, .. } if *revision < 0 => {
            let message = format!("revision must be a positive integer: {revision}");
            return Err(Failure::usage(message).into());
        }
        Verb::History { output, .. } => printer = output.chosen().map(Printer::new),
        _ => {}
    }
    let pauses = matches!(verb, Verb::Pause { .. } | Verb::Resume { .. });
    let selected = targets.selected.or_all(&targets.resource);
    for Selected { resource, place } in selected.find(&targets.resource, &discovery, session).await? {
        let kind = resource.kind.as_str();
        if !KINDS.contains(&kind) || (pauses && kind != "Deployment") {
            let what = if pauses { "cannot be paused" } else { "have no rollout" };
            let failure =
                Failure::usage(format!("{} {what}", resource.plural)).help("name a deployment, such as deploy/hello");
            outcomes.note::<()>(Err(failure.into()))?;
            continue;
        }
        let what = What {
            namespace: place.namespace,
            name: place.name,
            resource,
        };
        let done = verb.run(&what, session, &discovery, printer.as_mut()).await;
        if let Some(Some((object, done))) = outcomes.note(done)? {
            written.add(object, &done)?;
        }
    }
    written.finish(outcomes)
}

/// One object and its resource type.
struct What {
    resource: trireme_proto::v1::ApiResource,
    namespace: String,
    name: String,
}

impl What {
    fn title(&self) -> String {
        format!("{}/{}", qualified(&self.resource), self.name)
    }

    /// Returns `deployments.apps "web"`, as `kubectl` names an object that it cannot change.
    fn listed(&self) -> String {
        format!("{}.{} {:?}", self.resource.plural, self.resource.group, self.name)
    }

    fn place(&self) -> trireme_proto::v1::ResourceRef {
        reference(&self.resource, &self.namespace, &self.name)
    }

    async fn status(&self, session: &Session, watch: bool, wanted: i64) -> Result<()> {
        let resources = &session.resources();
        // Fail at once, with the server's message, if the object does not exist.
        let present = resources.get(&self.place()).await?;
        let is_other = |object: &Object| wanted > 0 && revision(object) != wanted && object.kind() == "Deployment";
        let other = |object: &Object| {
            let present = revision(object);
            let message = format!("desired revision ({wanted}) is different from the running revision ({present})");
            Failure::new(Exit::Conflict, message)
        };
        if !watch {
            return match progress(&present) {
                _ if is_other(&present) => Err(other(&present).into()),
                Progress::Waiting(text) | Progress::Done(text) => say(text),
                Progress::Failed(text) => Err(Failure::new(Exit::Other, text).into()),
            };
        }
        let mut follow = Follow::object(resources, &self.resource, &self.namespace, &self.name);
        let (mut last, mut cause) = (String::new(), String::new());
        loop {
            let Ok(changed) = tokio::time::timeout(limits::ROLLOUT_STALL, follow.changed()).await else {
                // Standard output has only the lines that `kubectl` prints, too.
                let found = match follow.first() {
                    Some(object) => why::explain(object, session).await.ok(),
                    None => None,
                };
                let found = found.map(|explained| explained.summary()).unwrap_or_default();
                if !found.is_empty() && found != cause {
                    tell!("{} {found}", self.title());
                    cause = found;
                }
                continue;
            };
            changed?;
            let Some(object) = follow.first() else {
                return Err(Failure::new(Exit::NotFound, format!("{} was deleted", self.title())).into());
            };
            if is_other(object) {
                return Err(other(object).into());
            }
            match progress(object) {
                Progress::Waiting(text) => {
                    if text != last {
                        say(&text)?;
                        last = text;
                    }
                }
                Progress::Done(text) => return say(text),
                Progress::Failed(text) => {
                    let help = format!(
                        "see `trireme why {0}`, or go back with `trireme rollout undo {0}`",
                        self.title()
                    );
                    return Err(Failure::new(Exit::Other, text).help(help).into());
                }
            }
        }
    }

    async fn pause(&self, resources: &Resources, paused: bool, options: &WriteOptions) -> Result<Object> {
        let change = |live: &Object| {
            let mut wanted = live.value().clone();
            let is_paused = wanted.pointer("/spec/paused") == Some(&Value::Bool(true));
            if paused == is_paused {
                let state = if paused { "is already paused" } else { "is not paused" };
                let message = format!("{} {state}", self.listed());
                return Err(Failure::new(Exit::Conflict, message).into());
            }
            wanted["spec"]["paused"] = Value::Bool(paused);
            Ok(wanted)
        };
        let changed = resources.change(&self.place(), options, change).await?;
        Ok(changed.object)
    }

    async fn restart(&self, resources: &Resources, options: &WriteOptions) -> Result<Object> {
        let now = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second())?.to_string();
        let change = |live: &Object| {
            if live.value().pointer("/spec/paused") == Some(&Value::Bool(true)) {
                let message = format!(
                    "{} can't restart paused deployment (run rollout resume first)",
                    self.listed()
                );
                return Err(Failure::new(Exit::Conflict, message).into());
            }
            let mut wanted = live.value().clone();
            wanted["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT] = Value::from(now.as_str());
            Ok(wanted)
        };
        // Retry on conflicts: the controller updates the deployment's status at any time.
        let changed = resources.change(&self.place(), options, change).await?;
        Ok(changed.object)
    }
}
