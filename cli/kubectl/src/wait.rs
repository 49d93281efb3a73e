//! `wait` command: waits until objects meet a condition.

use std::str::FromStr;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use serde_json::Value;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::follow::Follow;
use trireme_cli_runtime::input::manifest;
use trireme_cli_runtime::input::manifest::FileArgs;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::{OutputArgs, Printer, say};
use trireme_cli_runtime::resolve::{Discovery, qualified, reference};
use trireme_cli_runtime::resources::Resources;
use trireme_cli_runtime::selected::SelectionArgs;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{duration, signals};
use trireme_schema::jsonpath::JsonPath;
use trireme_schema::text::shown;

/// Condition to wait for.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Condition {
    /// `condition=Type[=Status]`: a condition of the status.
    Status(String, String),
    /// `jsonpath=PATH[=VALUE]`: a field has this value, or any value.
    Path(JsonPath, Option<String>),
    /// `create`: the object exists.
    Create,
    /// `delete`: the object is gone.
    Delete,
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(condition) = text.strip_prefix("condition=") {
            let (kind, status) = condition.split_once('=').unwrap_or((condition, "True"));
            return Ok(Self::Status(kind.to_owned(), status.to_owned()));
        }
        if let Some(rest) = text.strip_prefix("jsonpath=") {
            if rest.is_empty() {
                return Err("jsonpath expression cannot be empty".to_owned());
            }
            // The value follows the braces. The path itself may contain `==`.
            let end = rest.rfind('}').map_or(0, |p| p + 1);
            let (path, value) = match rest[end..].split_once('=') {
                Some((more, value)) => (
                    format!("{}{more}", &rest[..end]),
                    Some(value.trim_matches(['\'', '"']).to_owned()),
                ),
                None => (rest.to_owned(), None),
            };
            // A script whose variable is empty would wait in vain.
            if value.as_ref().is_some_and(String::is_empty) {
                let message = "jsonpath wait has to have a value after equal sign, like \
                               --for=jsonpath='{.status.readyReplicas}'=3";
                return Err(message.to_owned());
            }
            return Ok(Self::Path(JsonPath::path(&path)?, value));
        }
        match text.to_lowercase().as_str() {
            "create" => Ok(Self::Create),
            "delete" => Ok(Self::Delete),
            _ => Err(format!(
                "unrecognized condition: {text:?}; use condition=TYPE[=STATUS], jsonpath=PATH[=VALUE], create or delete"
            )),
        }
    }
}

impl Condition {
    /// Returns true if the condition holds. `object` is `None` if it does not exist. Fails if it can never hold.
    fn holds(&self, object: Option<&Object>) -> Result<bool, Failure> {
        Ok(match (self, object) {
            (Self::Delete, object) => object.is_none(),
            (Self::Create, object) => object.is_some(),
            (_, None) => false,
            (Self::Status(kind, wanted), Some(object)) => {
                let all = object.list("/status/conditions").iter();
                let mut all = all.filter(|condition| text(condition, "type").eq_ignore_ascii_case(kind));
                all.next().is_some_and(|condition| {
                    text(condition, "status").eq_ignore_ascii_case(wanted) && is_present(object, condition)
                })
            }
            (Self::Path(path, wanted), Some(object)) => {
                // A path that does not match yet can match later, for example in a list that is still empty.
                let values = path.values(object.value()).unwrap_or_default();
                let Some(wanted) = wanted else {
                    return Ok(!values.is_empty());
                };
                if values.iter().any(|value| value.is_object() || value.is_array()) {
                    let message = "jsonpath leads to a nested object or list which is not supported";
                    return Err(Failure::usage(message));
                }
                !values.is_empty() && values.iter().all(|value| shown(value).trim() == wanted.trim())
            }
        })
    }
}

fn text<'v>(condition: &'v Value, field: &str) -> &'v str {
    condition[field].as_str().unwrap_or_default()
}

/// Returns true if the controller has seen the present specification. An older condition tells nothing about it.
fn is_present(object: &Object, condition: &Value) -> bool {
    let observed = condition["observedGeneration"].as_i64();
    let observed = observed.or_else(|| object.number("/status/observedGeneration"));
    match (object.number("/metadata/generation"), observed) {
        (Some(generation), Some(observed)) => observed >= generation,
        _ => true,
    }
}

/// Flags of `wait`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme wait deploy/hello --for condition=Available --timeout 60s
  trireme wait pods -l app=hello --for condition=Ready
  trireme wait pod/hello --for jsonpath='{.status.phase}'=Running
  trireme wait pod/hello --for delete")]
pub struct WaitArgs {
    /// TYPE NAME..., TYPE/NAME..., or TYPE with -l or --all
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// condition=TYPE[=STATUS], jsonpath=PATH[=VALUE], create, or delete
    #[arg(long = "for", value_name = "CONDITION")]
    condition: Condition,
    /// Time to wait; 0 checks once, and -1 waits for a week
    #[arg(
        long,
        default_value = "30s",
        value_parser = patience,
        value_name = "DURATION",
        allow_hyphen_values = true
    )]
    timeout: Duration,
    #[command(flatten)]
    selection: SelectionArgs,
    /// All objects of the type in the namespace
    #[arg(long)]
    all: bool,
    /// All namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Check only the manifests that -f names, and no object of the cluster
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Longest wait, for negative timeouts.
const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// Parses a timeout. A negative one stands for a week, as in `kubectl`.
fn patience(text: &str) -> Result<Duration, String> {
    match text.strip_prefix('-') {
        Some(text) => duration::parse(text).map(|_| WEEK),
        None => duration::parse(text),
    }
}

struct Awaited {
    resource: trireme_proto::v1::ApiResource,
    namespace: String,
    name: String,
    /// Set for `delete`: a new object with the same name does not count.
    uid: String,
}

/// Runs `trireme wait`.
pub async fn run(args: WaitArgs, session: &Session) -> Result<()> {
    if args.local {
        for document in manifest::read_named(&args.files).await? {
            if !args.condition.holds(Some(&document.object))? {
                let message = format!("condition not met for {}", document.object.title());
                return Err(Failure::new(Exit::Timeout, message).into());
            }
            say(format!("{} condition met", document.object.title()))?;
        }
        return Ok(());
    }
    let discovery = session.discovery().await?;
    let resources = session.resources();
    let awaited = find(&args, session, &discovery, &resources).await?;
    if awaited.is_empty() {
        if args.condition == Condition::Delete {
            return Ok(());
        }
        return Err(Failure::new(Exit::NotFound, "no matching resources found").into());
    }
    signals::end_watch()?;
    let mut printer = args.output.chosen().map(Printer::new);
    let waits = awaited.iter().map(|one| one.wait(&resources, &args));
    let mut waits: FuturesOrdered<_> = waits.collect();
    let mut outcomes = Outcomes::default();
    // All are awaited at once, and told in order.
    for one in &awaited {
        let Some(ended) = waits.next().await else { break };
        match (outcomes.note(ended)?, &mut printer) {
            (None | Some(End::Silent), _) => {}
            (Some(End::Met(Some(object))), Some(printer)) => printer.print(&object)?,
            (Some(End::Met(_)), _) => say(format!("{} condition met", one.title()))?,
        }
    }
    outcomes.finish()
}

/// Result of a wait.
enum End {
    /// The condition is met, with the last state of the object.
    Met(Option<Object>),
    /// The object was gone before. As in `kubectl`, nothing is said about it.
    Silent,
}

impl Awaited {
    fn title(&self) -> String {
        format!("{}/{}", qualified(&self.resource), self.name)
    }

    /// Waits for the condition, or until the timeout.
    async fn wait(&self, resources: &Resources, args: &WaitArgs) -> Result<End> {
        let deadline = args.timeout.max(Duration::from_secs(1));
        let ended = tokio::time::timeout(deadline, self.until(resources, &args.condition)).await;
        ended.unwrap_or_else(|_| {
            let what = if args.timeout.is_zero() {
                "condition not met for"
            } else {
                "timed out waiting for the condition on"
            };
            let message = format!("{what} {}/{}", self.resource.plural, self.name);
            let help = format!("see `trireme why {}`", self.title());
            Err(Failure::new(Exit::Timeout, message).help(help).into())
        })
    }

    async fn until(&self, resources: &Resources, condition: &Condition) -> Result<End> {
        let place = reference(&self.resource, &self.namespace, &self.name);
        if !matches!(condition, Condition::Create | Condition::Delete) {
            // Fail at once, with the server's message, if the object does not exist.
            resources.get(&place).await?;
        }
        if *condition == Condition::Delete && resources.get_opt(&place).await?.is_none() {
            return Ok(End::Silent);
        }
        let mut follow = Follow::object(resources, &self.resource, &self.namespace, &self.name);
        let mut last = None;
        let step = |now: &Follow| {
            let object = now
                .first()
                .filter(|object| self.uid.is_empty() || object.uid() == self.uid);
            if object.is_none() && !matches!(condition, Condition::Create | Condition::Delete) {
                return Err(Failure::new(Exit::NotFound, format!("{} was deleted", self.title())).into());
            }
            last = object.cloned().or(last.take());
            Ok(condition.holds(object)?.then_some(()))
        };
        follow.until(step).await?;
        Ok(End::Met(last))
    }
}

async fn find(
    args: &WaitArgs,
    session: &Session,
    discovery: &Discovery,
    resources: &Resources,
) -> Result<Vec<Awaited>> {
    let mut awaited = Vec::new();
    let documents = if args.files.is_given() {
        args.selection.documents(&args.files).await?
    } else {
        Vec::new()
    };
    for document in documents {
        let resource = discovery.of_document(&document)?;
        awaited.push(Awaited {
            resource: resource.clone(),
            namespace: session.namespace_of(&document.object, resource)?.to_owned(),
            name: document.object.name().to_owned(),
            uid: String::new(),
        });
    }
    let targets = if args.resources.is_empty() && args.files.is_given() {
        Vec::new()
    } else {
        args.selection.targets(args.all, &args.resources, discovery)?
    };
    for target in targets {
        let namespace = if args.all_namespaces { "" } else { &session.namespace };
        let names: Vec<(String, String, String)> = if target.names.is_empty() {
            let all = reference(&target.resource, namespace, "");
            let objects = resources.list(&all, &args.selection.selection()).await?;
            let name = |o: &Object| (o.namespace().to_owned(), o.name().to_owned(), o.uid().to_owned());
            objects.iter().map(name).collect()
        } else {
            let name = |name: &String| (session.namespace.clone(), name.clone(), String::new());
            target.names.iter().map(name).collect()
        };
        for (namespace, name, uid) in names {
            let uid = if args.condition == Condition::Delete {
                uid
            } else {
                String::new()
            };
            awaited.push(Awaited {
                resource: target.resource.clone(),
                namespace,
                name,
                uid,
            });
        }
    }
    Ok(awaited)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn conditions() {
        let object = Object::new(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"labels": {"a": "b"}},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}, {"type": "Bad", "status": "False"}]},
        }))
        .unwrap();
        for (text, there, gone) in [
            ("condition=Ready", true, false),
            ("condition=ready=true", true, false),
            ("condition=Bad", false, false),
            ("condition=Bad=False", true, false),
            ("condition=Missing", false, false),
            ("jsonpath={.status.phase}=Running", true, false),
            ("jsonpath={.status.phase}", true, false),
            ("jsonpath=.status.phase=Pending", false, false),
            (
                "jsonpath={.status.conditions[?(@.type==\"Ready\")].status}=True",
                true,
                false,
            ),
            ("jsonpath={.status.x}", false, false),
            ("create", true, false),
            ("Delete", false, true),
            ("delete", false, true),
        ] {
            let condition: Condition = text.parse().unwrap();
            assert_eq!(
                (condition.holds(Some(&object)), condition.holds(None)),
                (Ok(there), Ok(gone)),
                "{text}"
            );
        }
        for wrong in ["ready", "jsonpath=", "jsonpath={.status.phase}="] {
            assert!(wrong.parse::<Condition>().is_err(), "{wrong}");
        }
        let nested: Condition = "jsonpath={.metadata.labels}=x".parse().unwrap();
        assert!(nested.holds(Some(&object)).is_err());
    }

    #[test]
    fn a_condition_is_about_the_present_specification() {
        let check = |observed: Value, of_condition: Value| {
            let condition = json!({"type": "Available", "status": "True", "observedGeneration": of_condition});
            let object = json!({
                "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"generation": 2},
                "status": {"observedGeneration": observed, "conditions": [condition]},
            });
            let condition: Condition = "condition=available".parse().unwrap();
            condition.holds(Some(&Object::new(object).unwrap())).unwrap()
        };
        assert!(check(json!(2), Value::Null));
        assert!(!check(json!(1), Value::Null));
        assert!(!check(json!(2), json!(1)));
        assert!(check(Value::Null, Value::Null));
    }
}
