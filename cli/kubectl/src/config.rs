//! `config` and `use` commands: show and change kubeconfig files.

mod entries;
mod file;
mod property;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::Value;
use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::{Format, OutputArgs, print, say, show, warn};
use trireme_cli_runtime::session::ConnectArgs;
use trireme_proto::yaml;

use self::entries::{ClusterArgs, CredentialsArgs};
use self::file::{File, List, hide};

/// Flags of `config`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme config get-contexts
  trireme config use-context staging
  trireme config set-context --current --namespace shop
  trireme config view --minify")]
pub struct ConfigArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Show the file; credentials are hidden
    View {
        /// Show only what the current context uses
        #[arg(long)]
        minify: bool,
        /// Show credentials, too
        #[arg(long)]
        raw: bool,
        /// Include the content of files that are referred to
        #[arg(long)]
        flatten: bool,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Check the configuration file of a server or agent
    Check(CheckArgs),
    /// Show the current context
    CurrentContext,
    /// List the contexts
    GetContexts {
        /// Show only these
        names: Vec<String>,
        /// Omit the headings
        #[arg(long)]
        no_headers: bool,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// List the clusters
    GetClusters,
    /// List the users
    GetUsers,
    /// Make a context the current one
    #[command(visible_alias = "use")]
    UseContext {
        /// Name
        name: String,
    },
    /// Create or change a context
    SetContext {
        /// Name
        #[arg(required_unless_present = "current")]
        name: Option<String>,
        /// Change the current context
        #[arg(long, conflicts_with = "name")]
        current: bool,
        /// Name of the cluster
        #[arg(long)]
        cluster: Option<String>,
        /// Name of the user
        #[arg(long)]
        user: Option<String>,
    },
    /// Create or change a cluster
    SetCluster {
        /// Name
        name: String,
        #[command(flatten)]
        fields: ClusterArgs,
    },
    /// Create or change a user
    SetCredentials {
        /// Name
        name: String,
        #[command(flatten)]
        fields: Box<CredentialsArgs>,
    },
    /// Set a field, such as `clusters.NAME.server`
    Set {
        /// Names of the fields on the way, separated by dots
        property: String,
        /// New value
        value: String,
        /// The value is no base64 yet
        #[arg(long)]
        set_raw_bytes: bool,
    },
    /// Remove a field, such as `contexts.NAME.namespace`
    Unset {
        /// Names of the fields on the way, separated by dots
        property: String,
    },
    /// Rename a context
    RenameContext {
        /// Present name
        old: String,
        /// New name
        new: String,
    },
    /// Delete a context
    DeleteContext {
        /// Name
        name: String,
    },
    /// Delete a cluster
    DeleteCluster {
        /// Name
        name: String,
    },
    /// Delete a user
    DeleteUser {
        /// Name
        name: String,
    },
}

impl Verb {
    /// Reads the file that the verb shows or changes.
    fn file(&self, connect: &ConnectArgs) -> Result<File> {
        let (list, name) = match self {
            Self::Check(_) => unreachable!("it reads no kubeconfig"),
            Self::View { .. }
            | Self::CurrentContext
            | Self::GetContexts { .. }
            | Self::GetClusters
            | Self::GetUsers => {
                return File::merged(connect);
            }
            Self::UseContext { .. } | Self::Set { .. } | Self::Unset { .. } => {
                return Ok(File::all(connect)?.swap_remove(0));
            }
            Self::SetContext { name: None, .. } => {
                let current = File::merged(connect)?.current().to_owned();
                return File::with_entry(connect, List::Contexts, &current);
            }
            Self::SetContext { name: Some(name), .. }
            | Self::RenameContext { old: name, .. }
            | Self::DeleteContext { name } => (List::Contexts, name),
            Self::SetCluster { name, .. } | Self::DeleteCluster { name } => (List::Clusters, name),
            Self::SetCredentials { name, .. } | Self::DeleteUser { name } => (List::Users, name),
        };
        File::with_entry(connect, list, name)
    }
}

/// Flags of `use`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme use                list the contexts
  trireme use staging        use another cluster
  trireme use -n shop        use another namespace")]
pub struct UseArgs {
    /// Name of the context
    context: Option<String>,
}

/// Returns the names in a list of the kubeconfig files, such as `contexts`.
pub fn names_in(connect: &ConnectArgs, list: &str) -> Result<Vec<String>> {
    let file = File::merged(connect)?;
    let entries = file.value.get(list).and_then(Value::as_array).into_iter().flatten();
    let names = entries.filter_map(|entry| entry["name"].as_str());
    Ok(names.map(str::to_owned).collect())
}

/// Runs `config`. The caller provides `config check`, which needs the flags of servers and agents.
pub fn run(args: ConfigArgs, connect: &ConnectArgs, check: fn(&CheckArgs) -> Result<()>) -> Result<()> {
    if let Verb::Check(args) = &args.verb {
        return check(args);
    }
    let mut file = args.verb.file(connect)?;
    let message = match args.verb {
        Verb::Check(_) => unreachable!("handled above"),
        Verb::View {
            minify,
            raw,
            flatten,
            output,
        } => {
            if minify {
                if let Some(context) = &connect.context {
                    file.value["current-context"] = Value::from(context.as_str());
                }
                file.minify()?;
            }
            if flatten {
                file.flatten()?;
            }
            if !raw && !flatten {
                hide(&mut file.value);
            }
            file.sort();
            return view(&file.value, &output);
        }
        Verb::CurrentContext => {
            if file.current().is_empty() {
                let failure = Failure::new(Exit::NotFound, "current-context is not set");
                return Err(failure.help("set it with `trireme config use-context NAME`").into());
            }
            return say(file.current());
        }
        Verb::GetContexts {
            names,
            no_headers,
            output,
        } => {
            match output.format() {
                Format::Name => {
                    let all = lines(&file, List::Contexts);
                    let is_wanted = |line: &&str| names.is_empty() || names.iter().any(|name| name == line);
                    all.lines().filter(is_wanted).try_for_each(say)?;
                }
                Format::Table => print(&file.contexts(&names).render(!no_headers))?,
                _ => return Err(Failure::usage("this list has no other format than -o name").into()),
            }
            return Ok(file.require_contexts(&names)?);
        }
        Verb::GetClusters => return names(&file, List::Clusters),
        Verb::GetUsers => return names(&file, List::Users),
        Verb::UseContext { name } => {
            File::merged(connect)?.require_context(&name)?;
            file.value["current-context"] = Value::from(name.as_str());
            format!("Switched to context \"{name}\".")
        }
        Verb::SetContext {
            name, cluster, user, ..
        } => {
            let name = match name {
                Some(name) => name,
                None => File::merged(connect)?.current().to_owned(),
            };
            if name.is_empty() {
                return Err(Failure::new(Exit::NotFound, "no current context is set").into());
            }
            let fields = [
                ("cluster", cluster),
                ("user", user),
                ("namespace", connect.namespace.clone()),
            ];
            let verb = if file.set(List::Contexts, &name, &fields) {
                "modified"
            } else {
                "created"
            };
            format!("Context \"{name}\" {verb}.")
        }
        Verb::SetCluster { name, fields } => {
            let server = connect.server.first().map(|server| match server.contains("://") {
                true => server.clone(),
                false => format!("https://{server}"),
            });
            fields.apply(server.as_deref(), file.entry_mut(List::Clusters, &name))?;
            format!("Cluster \"{name}\" set.")
        }
        Verb::SetCredentials { name, fields } => {
            fields.apply(file.entry_mut(List::Users, &name))?;
            format!("User \"{name}\" set.")
        }
        Verb::RenameContext { old, new } => {
            let path = file.path.display().to_string();
            let missing = |failure: Failure| {
                let message = format!("cannot rename the context {old:?}, it's not in {path}");
                Failure::new(failure.exit, message).help(failure.help)
            };
            let context = file.entry(List::Contexts, &old).map_err(missing)?.clone();
            if file.entry(List::Contexts, &new).is_ok() {
                let message =
                    format!("cannot rename the context {old:?}, the context {new:?} already exists in {path}");
                return Err(Failure::new(Exit::Conflict, message).into());
            }
            *file.entry_mut(List::Contexts, &new) = context;
            file.delete(List::Contexts, &old)?;
            if file.current() == old {
                file.value["current-context"] = Value::from(new.as_str());
            }
            format!("Context \"{old}\" renamed to \"{new}\".")
        }
        Verb::Set {
            property,
            value,
            set_raw_bytes,
        } => {
            property::set(&mut file, &property, &value, set_raw_bytes)?;
            format!("Property \"{property}\" set.")
        }
        Verb::Unset { property } => {
            property::unset(&mut file, &property)?;
            format!("Property \"{property}\" unset.")
        }
        Verb::DeleteContext { name } => deleted(&mut file, List::Contexts, &name)?,
        Verb::DeleteCluster { name } => deleted(&mut file, List::Clusters, &name)?,
        Verb::DeleteUser { name } => deleted(&mut file, List::Users, &name)?,
    };
    file.write()?;
    say(message)
}

fn deleted(file: &mut File, list: List, name: &str) -> Result<String> {
    let path = file.path.display().to_string();
    file.delete(list, name).map_err(|failure| {
        let message = format!("cannot delete {} {name}, not in {path}", list.names().1);
        Failure::new(failure.exit, message).help(failure.help)
    })?;
    if matches!(list, List::Contexts) && file.current() == name {
        warn("this removed your active context, use \"trireme config use-context\" to select a different one");
    }
    Ok(format!(
        "deleted {} {name} from {}",
        list.names().1,
        file.path.display()
    ))
}

fn names(file: &File, list: List) -> Result<()> {
    print(&format!("NAME\n{}", lines(file, list)))
}

/// Returns the names in a list, sorted, each on a line.
fn lines(file: &File, list: List) -> String {
    let names = file.entries(list).iter().filter_map(|entry| entry["name"].as_str());
    let names: BTreeSet<&str> = names.collect();
    names.into_iter().map(|name| format!("{name}\n")).collect()
}

fn view(value: &Value, output: &OutputArgs) -> Result<()> {
    show(&output.format(), || value.clone(), || yaml::to_string(value))
}

/// Runs `use`: changes the current context, its namespace, or both. Without either, lists the contexts.
pub fn run_use(args: &UseArgs, connect: &ConnectArgs) -> Result<()> {
    let all = File::merged(connect)?;
    if args.context.is_none() && connect.namespace.is_none() {
        return print(&all.contexts(&[]).render(true));
    }
    let name = args.context.clone().unwrap_or_else(|| all.current().to_owned());
    all.require_context(&name)?;
    if args.context.is_some() {
        let mut first = File::all(connect)?.swap_remove(0);
        first.value["current-context"] = Value::from(name.as_str());
        first.write()?;
    }
    let mut file = File::with_entry(connect, List::Contexts, &name)?;
    file.set(List::Contexts, &name, &[("namespace", connect.namespace.clone())]);
    let namespace = file.entry(List::Contexts, &name)?["namespace"]
        .as_str()
        .unwrap_or("default")
        .to_owned();
    file.write()?;
    say(format!("using context {name:?}, namespace {namespace:?}"))
}

/// Flags of `config check`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme config check
  trireme config check server --config new.yaml

It also lists the step that makes a change of each setting take effect.")]
pub struct CheckArgs {
    /// Check only this section
    #[arg(value_enum)]
    pub daemon: Option<Daemon>,
    /// The file (default: /etc/trireme/config.yaml)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}
