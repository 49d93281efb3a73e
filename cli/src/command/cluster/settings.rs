//! `cluster settings` command: shows and changes the settings that all servers share.

use std::net::SocketAddr;

use anyhow::Result;
use clap::Args;
use serde_json::{Map, Value, json};
use trireme_base::settings::{ClusterSettings, NAME, NAMESPACE, Setting};
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{OutputArgs, show};
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::resources::{WriteOptions, object_of};
use trireme_cli_runtime::session::Session;

use crate::command::server::set_setting;

/// Flags of `cluster settings`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster settings
  trireme cluster settings history-min-age=24h default-toleration-seconds=300
  trireme cluster settings default-toleration-seconds-

All servers apply a change at once, without a restart. The names are those of the flags of `trireme server`.")]
pub(super) struct SettingsArgs {
    /// NAME=VALUE to change a setting, or NAME- to return to its default
    changes: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: SettingsArgs, session: &Session) -> Result<()> {
    let changes = parse(&args.changes)?;
    let place = reference(Discovery::built_in().resource("configmaps")?, NAMESPACE, NAME);
    let mut settings = settings_in(session.resources().get_opt(&place).await?.as_ref());
    let virtual_ip = changes
        .get(Setting::VirtualIp.name())
        .and_then(|value| value.as_str()?.parse().ok());
    if let Some(address) = virtual_ip.filter(|_| virtual_ip != settings.virtual_ip()) {
        crate::virtual_ip::check(address).await?;
        // A server that is down does not answer the probe.
        for member in session.client.cluster_status().await?.members {
            if member
                .api_address
                .parse()
                .is_ok_and(|own: SocketAddr| own.ip() == address)
            {
                let failure = Failure::usage(format!(
                    "cannot use {address} as the virtual IP: it belongs to {}",
                    member.name
                ));
                return Err(failure.help("choose an unused address").into());
            }
        }
    }
    if !changes.is_empty() {
        settings = settings_in(Some(&change(changes, session).await?));
    }
    let json = || {
        let values = Setting::ALL.map(|setting| (setting.name().to_owned(), Value::from(settings.value(setting))));
        Value::Object(values.into_iter().collect())
    };
    show(&args.output.format(), json, || {
        let mut table = Table::new(["Name", "Value", "Default"]);
        for setting in Setting::ALL {
            table.row([
                setting.name().to_owned(),
                settings.value(setting),
                setting.default_value(),
            ]);
        }
        table.render(true)
    })
}

fn settings_in(map: Option<&Object>) -> ClusterSettings {
    let texts = map.into_iter().flat_map(|map| map.texts("/data"));
    let data = texts.map(|(name, value)| (name.to_owned(), value.to_owned()));
    ClusterSettings::read(&data.collect()).0
}

/// Checks all changes, and returns them as a merge patch of the ConfigMap's data.
fn parse(changes: &[String]) -> Result<Map<String, Value>, Failure> {
    let named = |name: &str| {
        name.parse::<Setting>()
            .map_err(|error| Failure::usage(error.to_string()))
    };
    let mut patch = Map::new();
    for change in changes {
        match (change.split_once('='), change.strip_suffix('-')) {
            // An unset variable of the shell must not switch all controllers off.
            (Some((name, "")), _) => {
                let failure = Failure::usage(format!("the value for {name} is empty"));
                return Err(failure.help(format!("write `{name}-` to return to the default")));
            }
            (Some((name, value)), _) => {
                let (setting, mut settings) = (named(name)?, ClusterSettings::default());
                set_setting(&mut settings, setting, value)?;
                patch.insert(name.to_owned(), settings.value(setting).into());
            }
            (None, Some(name)) => {
                patch.insert(named(name)?.name().to_owned(), Value::Null);
            }
            (None, None) => return Err(Failure::usage(format!("{change:?} is neither NAME=VALUE nor NAME-"))),
        }
    }
    Ok(patch)
}

/// Changes the ConfigMap, or creates it.
async fn change(mut data: Map<String, Value>, session: &Session) -> Result<Object> {
    let (resources, options) = (session.resources(), WriteOptions::default());
    let kind = Discovery::built_in().resource("configmaps")?.clone();
    let (place, patch) = (reference(&kind, NAMESPACE, NAME), json!({"data": data}));
    match resources.merge_patch(&place, &patch, &options).await {
        Err(error) if error.is_not_found() => {}
        patched => return object_of(&patched?),
    }
    data.retain(|_, value| !value.is_null());
    let map = Object::new(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}, "data": data}))?;
    match resources.create(&reference(&kind, NAMESPACE, ""), &map, &options).await {
        Err(error) if error.is_already_exists() => object_of(&resources.merge_patch(&place, &patch, &options).await?),
        created => object_of(&created?),
    }
}
