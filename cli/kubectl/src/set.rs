//! `set` command: changes single fields of workloads, services and role bindings.

mod env;
mod variables;

use std::collections::BTreeMap;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::warn_all;
use trireme_cli_runtime::selected::{Selected, SelectedArgs, changes, check_exist};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::written::WrittenArgs;
use trireme_proto::quantity::Amount;

use self::env::EnvArgs;

/// Flags of `set`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme set image deploy/hello hello=trireme.local/hello:2
  trireme set env deploy/hello MODE=fast DEBUG-
  trireme set env deploy/hello --from configmap/settings --prefix APP_
  trireme set resources deploy/hello --requests cpu=50m --limits memory=128Mi")]
pub struct SetArgs {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Images of containers
    #[command(after_help = "Examples:
  trireme set image deploy/hello hello=trireme.local/hello:2
  trireme set image ds --all '*=trireme.local/hello:2'")]
    Image(Common),
    /// Environment variables
    #[command(after_help = "Examples:
  trireme set env deploy/hello MODE=fast DEBUG-
  trireme set env deploy/hello --list")]
    Env(EnvArgs),
    /// Requests and limits of containers
    #[command(after_help = "Examples:
  trireme set resources deploy/hello --requests cpu=50m --limits memory=128Mi")]
    Resources(ResourcesArgs),
    /// Service account of the pods
    #[command(
        visible_alias = "sa",
        after_help = "Examples:
  trireme set serviceaccount deploy/hello robot"
    )]
    Serviceaccount(Common),
    /// Selector of a service
    #[command(after_help = "Examples:
  trireme set selector svc/hello app=hello,tier=web")]
    Selector(SelectorArgs),
    /// Users, groups and service accounts of a role binding
    #[command(after_help = "Examples:
  trireme set subject rolebinding/read --user jane --serviceaccount shop:robot")]
    Subject(SubjectArgs),
}

/// Flags of all forms of `set`.
#[derive(Debug, Args)]
struct Common {
    /// TYPE NAME... or TYPE/NAME..., then the new values
    arguments: Vec<String>,
    /// Change the manifest that -f names, and no object of the cluster
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    selected: SelectedArgs,
    #[command(flatten)]
    written: WrittenArgs,
}

#[derive(Debug, Args)]
struct ResourcesArgs {
    #[command(flatten)]
    common: Common,
    /// Change only these containers; `*` matches any characters
    #[arg(short = 'c', long, value_name = "NAME", default_value = "*")]
    containers: String,
    /// Most that a container may use, such as `cpu=200m,memory=512Mi`
    #[arg(long, value_name = "RESOURCES", default_value = "", hide_default_value = true)]
    limits: String,
    /// Resources that a container needs
    #[arg(long, value_name = "RESOURCES", default_value = "", hide_default_value = true)]
    requests: String,
}

#[derive(Debug, Args)]
struct SelectorArgs {
    #[command(flatten)]
    common: Common,
    /// Change it only if the service has this version
    #[arg(long, value_name = "VERSION")]
    resource_version: Option<String>,
}

#[derive(Debug, Args)]
struct SubjectArgs {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    subjects: Subjects,
}

/// Flags that name the subjects of a role binding.
#[derive(Debug, Default, Args)]
pub(crate) struct Subjects {
    /// A user; repeatable
    #[arg(long, value_name = "NAME")]
    pub(crate) user: Vec<String>,
    /// A group; repeatable
    #[arg(long, value_name = "NAME")]
    pub(crate) group: Vec<String>,
    /// A service account; repeatable
    #[arg(long, value_name = "NAMESPACE:NAME")]
    pub(crate) serviceaccount: Vec<String>,
}

impl Subjects {
    /// Returns the subjects as a role binding holds them.
    pub(crate) fn values(&self) -> Result<Vec<Value>, Failure> {
        let group = "rbac.authorization.k8s.io";
        let named = |kind: &str, name: &String| json!({"kind": kind, "apiGroup": group, "name": name});
        let mut subjects: Vec<Value> = self.user.iter().map(|name| named("User", name)).collect();
        subjects.extend(self.group.iter().map(|name| named("Group", name)));
        for account in &self.serviceaccount {
            let (namespace, name) = account
                .split_once(':')
                .filter(|(namespace, name)| !namespace.is_empty() && !name.is_empty())
                .ok_or_else(|| Failure::usage("serviceaccount must be <namespace>:<name>"))?;
            subjects.push(json!({"kind": "ServiceAccount", "name": name, "namespace": namespace}));
        }
        Ok(subjects)
    }
}

/// Runs `trireme set`.
pub async fn run(args: SetArgs, session: &Session) -> Result<()> {
    match args.what {
        What::Image(common) => {
            let (objects, images) = assignments(&common.arguments)?;
            if images.is_empty() {
                return Err(Failure::usage("at least one image update is required")
                    .help("write CONTAINER=IMAGE")
                    .into());
            }
            if images.len() > 1 && images.contains_key("*") {
                let message = "all containers are already specified by *, but saw more than one \
                               container_name=container_image pairs";
                return Err(Failure::usage(message).into());
            }
            change(
                &common,
                &objects,
                "image updated",
                Unchanged::Silent,
                session,
                |object| set_images(object, &images),
            )
            .await
        }
        What::Env(args) => env::run(&args, session).await,
        What::Resources(args) => {
            let amounts = [
                ("limits", quantities(&args.limits)?),
                ("requests", quantities(&args.requests)?),
            ];
            if amounts.iter().all(|(_, amounts)| amounts.is_empty()) {
                let message = "you must specify an update to requests or limits (in the form of --requests/--limits)";
                return Err(Failure::usage(message).into());
            }
            let objects = &args.common.arguments;
            let done = "resource requirements updated";
            change(&args.common, objects, done, Unchanged::Silent, session, |object| {
                let chosen = containers(object, &args.containers)?;
                if chosen.is_empty() {
                    let message = format!("unable to find container named {}", args.containers);
                    return Err(Failure::new(Exit::NotFound, message));
                }
                chosen
                    .into_iter()
                    .for_each(|container| set_resources(container, &amounts));
                Ok(())
            })
            .await
        }
        What::Serviceaccount(mut common) => {
            let name = common
                .arguments
                .pop()
                .ok_or_else(|| Failure::usage("serviceaccount is required"))?;
            let objects = std::mem::take(&mut common.arguments);
            let done = "serviceaccount updated";
            change(&common, &objects, done, Unchanged::Told, session, |object| {
                let spec = pod_spec(object)?;
                spec.insert("serviceAccountName".to_owned(), Value::from(name.as_str()));
                // The old name of the field.
                if let Some(account) = spec.get_mut("serviceAccount") {
                    *account = Value::from(name.as_str());
                }
                Ok(())
            })
            .await
        }
        What::Selector(args) => {
            let joined: Vec<String> = args
                .common
                .arguments
                .iter()
                .flat_map(|a| a.split(','))
                .map(str::to_owned)
                .collect();
            let (objects, labels) = assignments(&joined)?;
            if labels.is_empty() {
                return Err(Failure::usage("one selector is required")
                    .help("write KEY=VALUE")
                    .into());
            }
            let done = "selector updated";
            change(&args.common, &objects, done, Unchanged::Told, session, |object| {
                if object.pointer("/kind").and_then(Value::as_str) != Some("Service") {
                    return Err(Failure::usage("setting a selector is only supported for Services"));
                }
                let version = object["metadata"]["resourceVersion"].as_str().unwrap_or_default();
                if let Some(wanted) = args.resource_version.as_deref().filter(|wanted| *wanted != version) {
                    let message = format!("the service is at version {version}, not {wanted}");
                    return Err(Failure::new(Exit::Conflict, message));
                }
                object["spec"]["selector"] = json!(labels);
                Ok(())
            })
            .await
        }
        What::Subject(args) => {
            let subjects = args.subjects.values()?;
            if subjects.is_empty() {
                let message = "you must specify at least one value of user, group or serviceaccount";
                return Err(Failure::usage(message).into());
            }
            let objects = &args.common.arguments;
            let done = "subjects updated";
            change(&args.common, objects, done, Unchanged::Silent, session, |object| {
                add_subjects(object, &subjects)
            })
            .await
        }
    }
}

/// Output of a form of `set` for an object that needs no change, as in `kubectl`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unchanged {
    /// The same as about others.
    Told,
    Silent,
}

/// Changes the selected objects and prints each. Changes none if one of them is missing.
async fn change(
    args: &Common,
    objects: &[String],
    done: &str,
    unchanged: Unchanged,
    session: &Session,
    set: impl Fn(&mut Value) -> Result<(), Failure>,
) -> Result<()> {
    let wanted = |live: &Object| {
        let mut wanted = live.value().clone();
        set(&mut wanted)?;
        Ok(wanted)
    };
    if args.local {
        return args.selected.change_local(objects, &args.written, done, wanted).await;
    }
    let discovery = session.discovery().await?;
    let resources = session.resources();
    let mut written = args.written.report();
    let mut outcomes = Outcomes::default();
    let selected = args.selected.find(objects, &discovery, session).await?;
    check_exist(selected.iter().map(|one| &one.place), &resources).await?;
    for Selected { place, .. } in selected {
        let changed = resources.change(&place, &args.written.write.options(), &wanted).await;
        if let Some(changed) = outcomes.note(changed)? {
            warn_all(&changed.warnings);
            if changed.changed || unchanged == Unchanged::Told {
                written.add(changed.object, done)?;
            }
        }
    }
    written.finish(outcomes)
}

/// Splits arguments into objects and KEY=VALUE pairs.
fn assignments(arguments: &[String]) -> Result<(Vec<String>, BTreeMap<String, String>), Failure> {
    let (objects, changes) = changes(arguments)?;
    let assigned = |(key, value): (String, Option<String>)| match value {
        Some(value) => Ok((key, value)),
        None => Err(Failure::usage(format!("{key}- removes nothing here")).help("write KEY=VALUE")),
    };
    Ok((objects, changes.into_iter().map(assigned).collect::<Result<_, _>>()?))
}

fn pod_spec(object: &mut Value) -> Result<&mut Map<String, Value>, Failure> {
    let kind = object
        .pointer("/kind")
        .and_then(Value::as_str)
        .unwrap_or_default()
        .to_owned();
    let pointer = Object::new(object.clone())
        .ok()
        .and_then(|object| object.pod_spec_pointer());
    let spec = pointer.and_then(|pointer| object.pointer_mut(pointer)?.as_object_mut());
    spec.ok_or_else(|| {
        Failure::usage(format!("a {kind} has no containers")).help("name a workload, such as deploy/hello")
    })
}

/// Returns the containers whose names match, the main ones first.
fn containers<'v>(object: &'v mut Value, pattern: &str) -> Result<Vec<&'v mut Value>, Failure> {
    let (mut main, mut init) = (Vec::new(), Vec::new());
    for (field, value) in pod_spec(object)? {
        let found = match field.as_str() {
            "containers" => &mut main,
            "initContainers" => &mut init,
            _ => continue,
        };
        let all = value.as_array_mut().into_iter().flatten();
        found.extend(all.filter(|container| container["name"].as_str().is_some_and(|name| matches(pattern, name))));
    }
    main.extend(init);
    Ok(main)
}

/// Returns true if the name matches a pattern, in which `*` stands for any characters.
fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some((start, rest)) => name
            .strip_prefix(start)
            .is_some_and(|name| (0..=name.len()).any(|at| name.get(at..).is_some_and(|name| matches(rest, name)))),
    }
}

fn set_images(object: &mut Value, images: &BTreeMap<String, String>) -> Result<(), Failure> {
    let spec = pod_spec(object)?;
    for (name, image) in images {
        let containers = ["containers", "initContainers"].map(|field| spec.get(field).cloned().unwrap_or_default());
        let names = containers.iter().filter_map(Value::as_array).flatten();
        let mut names = names.filter_map(|container| container.get("name")?.as_str());
        if name != "*" && !names.any(|known| known == name) {
            let message = format!("unable to find container named {name:?}");
            return Err(Failure::new(Exit::NotFound, message).help("write CONTAINER=IMAGE, or '*'=IMAGE for all"));
        }
        for field in ["containers", "initContainers"] {
            for container in spec.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten() {
                if name == "*" || container["name"] == name.as_str() {
                    container["image"] = Value::from(image.as_str());
                }
            }
        }
    }
    Ok(())
}

/// Parses `cpu=100m,memory=64Mi`.
pub(crate) fn quantities(text: &str) -> Result<BTreeMap<String, String>, Failure> {
    let parts = text.split(',').filter(|part| !part.is_empty());
    let amount = |part: &str| {
        let (name, amount) = part.split_once('=').ok_or_else(|| {
            Failure::usage(format!("Invalid argument syntax {part}, expected <resource>=<value>"))
                .help("write cpu=100m,memory=64Mi")
        })?;
        if amount.parse::<Amount>().is_err() {
            let form = "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'";
            return Err(Failure::usage(format!("{name}={amount}: {form}")));
        }
        Ok((name.to_owned(), amount.to_owned()))
    };
    parts.map(amount).collect()
}

fn set_resources(container: &mut Value, amounts: &[(&str, BTreeMap<String, String>)]) {
    for (field, amounts) in amounts {
        for (resource, amount) in amounts {
            // An amount of 0 removes it, as in `kubectl`.
            if amount == "0" {
                if let Some(map) = container
                    .pointer_mut(&format!("/resources/{field}"))
                    .and_then(Value::as_object_mut)
                {
                    map.remove(resource);
                }
            } else {
                container["resources"][field][resource] = Value::from(amount.as_str());
            }
        }
    }
}

fn add_subjects(object: &mut Value, subjects: &[Value]) -> Result<(), Failure> {
    let kind = object["kind"].as_str().unwrap_or_default().to_owned();
    if !kind.ends_with("RoleBinding") {
        return Err(
            Failure::usage(format!("a {kind} has no subjects")).help("name a rolebinding or clusterrolebinding")
        );
    }
    let mut all = object
        .get("subjects")
        .and_then(Value::as_array)
        .cloned()
        .unwrap_or_default();
    all.extend(
        subjects
            .iter()
            .filter(|subject| !all.contains(subject))
            .cloned()
            .collect::<Vec<_>>(),
    );
    object["subjects"] = Value::Array(all);
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn deployment() -> Value {
        let containers = json!([{"name": "a", "image": "a:1"}, {"name": "b"}]);
        let spec = json!({"initContainers": [{"name": "first"}], "containers": containers});
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": {"spec": spec}}})
    }

    #[test]
    fn containers_are_chosen_by_name() {
        let mut object = deployment();
        for (pattern, expected) in [("*", &["a", "b", "first"][..]), ("f*", &["first"]), ("c", &[])] {
            let found = containers(&mut object, pattern).unwrap();
            let names: Vec<&str> = found
                .iter()
                .filter_map(|container| container["name"].as_str())
                .collect();
            assert_eq!(names, expected, "{pattern}");
        }
        let mut service = json!({"apiVersion": "v1", "kind": "Service", "spec": {}});
        assert!(containers(&mut service, "*").is_err());
    }

    #[test]
    fn images() {
        let set = |name: &str| {
            let mut object = deployment();
            let images = BTreeMap::from([(name.to_owned(), "new:2".to_owned())]);
            set_images(&mut object, &images)
                .map(|()| object["spec"]["template"]["spec"]["containers"].clone())
                .map_err(|f| f.exit)
        };
        assert_eq!(set("b").unwrap()[1]["image"], "new:2");
        assert_eq!(set("b").unwrap()[0]["image"], "a:1");
        assert_eq!(set("*").unwrap()[0]["image"], "new:2");
        assert_eq!(set("c"), Err(Exit::NotFound));
    }

    #[test]
    fn amounts() {
        let mut container = json!({"resources": {"limits": {"cpu": "1"}}});
        let amounts = [
            ("limits", quantities("cpu=0,memory=64Mi").unwrap()),
            ("requests", quantities("cpu=1").unwrap()),
        ];
        set_resources(&mut container, &amounts);
        assert_eq!(
            container["resources"],
            json!({"limits": {"memory": "64Mi"}, "requests": {"cpu": "1"}})
        );
        assert!(quantities("cpu").is_err());
        assert!(quantities("cpu=much").is_err());
    }

    #[test]
    fn patterns() {
        for (pattern, name, expected) in [
            ("*", "a", true),
            ("a*", "ab", true),
            ("*b", "ab", true),
            ("a", "ab", false),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern} {name}");
        }
    }
}
