//! `set env` command: changes and shows the environment variables of containers.

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde_json::{Map, Value, json};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::{say, warn};
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::tell;

use super::variables::{Variables, describe, env, is_change, name};
use super::{Common, Unchanged, change, containers};

#[derive(Debug, Args)]
pub(super) struct EnvArgs {
    #[command(flatten)]
    common: Common,
    /// Change only these containers; `*` matches any characters
    #[arg(short = 'c', long, value_name = "NAME", default_value = "*")]
    containers: String,
    /// KEY=VALUE, or `-` for lines of standard input; repeatable
    #[arg(short = 'e', long, value_name = "KEY=VALUE", allow_hyphen_values = true)]
    env: Vec<String>,
    /// Take the variables from this ConfigMap or Secret
    #[arg(long, value_name = "TYPE/NAME")]
    from: Option<String>,
    /// Start of the names of the variables
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Take only these keys of `--from`
    #[arg(long, value_delimiter = ',', value_name = "KEYS", requires = "from")]
    keys: Vec<String>,
    /// Show the variables, and change none
    #[arg(long, conflicts_with = "output")]
    list: bool,
    /// With --list: show the values that ConfigMaps and Secrets give
    #[arg(long)]
    resolve: bool,
    /// Replace the values of existing variables
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    overwrite: bool,
}

/// Sets, removes or shows variables.
pub(super) async fn run(args: &EnvArgs, session: &Session) -> Result<()> {
    let arguments = &args.common.arguments;
    let first = arguments.iter().position(|argument| is_change(argument));
    let (objects, changes) = arguments.split_at(first.unwrap_or(arguments.len()));
    if !changes.iter().all(|argument| is_change(argument)) {
        let all = arguments.join(" ");
        let message = format!("all resources must be specified before environment changes: {all}");
        return Err(Failure::usage(message).into());
    }
    let mut variables = Variables::parse(args.env.iter().chain(changes), std::io::stdin().lock())?;
    if let Some(source) = &args.from {
        variables.set.extend(from_source(source, &args.keys, session).await?);
    }
    variables.add_prefix(&args.prefix);
    if args.list {
        return list(args, objects, &variables, session).await;
    }
    change(
        &args.common,
        objects,
        "env updated",
        Unchanged::Silent,
        session,
        |object| args.update(object, &variables),
    )
    .await
}

impl EnvArgs {
    /// Changes the variables of the chosen containers.
    fn update(&self, object: &mut Value, variables: &Variables) -> Result<(), Failure> {
        let chosen = containers(object, &self.containers)?;
        let is_none = chosen.is_empty();
        for container in chosen {
            if !self.overwrite {
                variables.refuse_existing(container)?;
            }
            variables.apply(container);
        }
        if is_none {
            let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
            warn(format!(
                "{}/{} does not have any containers matching {:?}",
                text("/kind"),
                text("/metadata/name"),
                self.containers
            ));
        }
        Ok(())
    }
}

/// Returns variables that refer to the keys of a ConfigMap or Secret.
async fn from_source(source: &str, wanted: &[String], session: &Session) -> Result<Vec<Value>> {
    let discovery = session.discovery().await?;
    let (resource, name) = discovery.one(&[source.to_owned()])?;
    let reference_field = match resource.kind.as_str() {
        "ConfigMap" => "configMapKeyRef",
        "Secret" => "secretKeyRef",
        kind => {
            return Err(Failure::usage(format!("a {kind} has no variables"))
                .help("name a configmap or secret")
                .into());
        }
    };
    let place = reference(&resource, &session.namespace, &name);
    let object = session.resources().get(&place).await?;
    let data = object.value().get("data").and_then(Value::as_object);
    let keys = data.into_iter().flat_map(Map::keys);
    let keys = keys.filter(|key| wanted.is_empty() || wanted.contains(key));
    let variable = |key: &String| {
        let variable = variable_name(key);
        if variable != *key {
            warn(format!("key {key} transferred to {variable}"));
        }
        let reference = json!({"name": name, "key": key});
        json!({"name": variable, "valueFrom": {reference_field: reference}})
    };
    Ok(keys.map(variable).collect())
}

/// Turns a key into the usual form of a variable: `log.level` becomes `LOG_LEVEL`.
fn variable_name(key: &str) -> String {
    let form = |letter: char| match letter {
        letter if letter.is_ascii_alphanumeric() => letter.to_ascii_uppercase(),
        _ => '_',
    };
    key.chars().map(form).collect()
}

/// Prints the variables of the selected objects, as they would be with the changes.
async fn list(args: &EnvArgs, objects: &[String], variables: &Variables, session: &Session) -> Result<()> {
    let mut outcomes = Outcomes::default();
    let Common { local, selected, .. } = &args.common;
    for object in selected.read(objects, *local, session, &mut outcomes).await? {
        let mut value = object.value().clone();
        args.update(&mut value, variables)?;
        for container in containers(&mut value, &args.containers)? {
            say(format!(
                "# {} {}, container {}",
                object.kind(),
                object.name(),
                name(container)
            ))?;
            for variable in env(container) {
                say(shown(variable, args.resolve, &object, session).await)?;
            }
        }
    }
    outcomes.finish()
}

/// Formats a variable, and looks up its value if that is wanted.
async fn shown(variable: &Value, resolve: bool, object: &Object, session: &Session) -> String {
    if !resolve || variable.get("valueFrom").is_none() {
        return describe(variable);
    }
    let namespace = match object.namespace() {
        "" => &session.namespace,
        namespace => namespace,
    };
    match resolved(variable, namespace, session).await {
        Ok(Some(value)) => format!("{}={value}", name(variable)),
        Ok(None) => describe(variable),
        Err(error) => {
            let reason = Failure::of(&error).message;
            tell!("error retrieving reference for {}: {reason}", name(variable));
            describe(variable)
        }
    }
}

/// Returns the value that a variable takes from a ConfigMap or Secret.
async fn resolved(variable: &Value, namespace: &str, session: &Session) -> Result<Option<String>> {
    let kinds = Discovery::built_in();
    for (field, kind) in [("configMapKeyRef", "configmaps"), ("secretKeyRef", "secrets")] {
        let Some(source) = variable.pointer(&format!("/valueFrom/{field}")) else {
            continue;
        };
        let (name, key) = (name(source), source["key"].as_str().unwrap_or_default());
        let object = session
            .resources()
            .get(&reference(kinds.resource(kind)?, namespace, name))
            .await?;
        let data = object.texts("/data");
        let value = data.get(key).copied().ok_or_else(|| {
            let kind = object.kind().to_lowercase();
            Failure::new(Exit::NotFound, format!("key {key} not found in {kind} {name}"))
        })?;
        if kind == "configmaps" {
            return Ok(Some(value.to_owned()));
        }
        let bytes = STANDARD.decode(value).unwrap_or_default();
        return Ok(Some(String::from_utf8_lossy(&bytes).into_owned()));
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_become_variables() {
        for (key, expected) in [("log.level", "LOG_LEVEL"), ("A", "A"), ("tls-key.pem", "TLS_KEY_PEM")] {
            assert_eq!(variable_name(key), expected);
        }
    }
}
