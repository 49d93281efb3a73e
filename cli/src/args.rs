//! Global flags and the list of commands.

use clap::{Parser, Subcommand};
use trireme_cli_runtime::exit::EXIT_CODES;
use trireme_cli_runtime::session::ConnectArgs;

use crate::command;
use crate::config_file::flags::FileFlags;
use crate::logging::LogArgs;

/// Largest width of help texts, in columns.
const HELP_COLUMNS: usize = 80;

/// Trireme: a Kubernetes-compatible, highly available cluster in one program
#[derive(Debug, Parser)]
#[command(
    name = "trireme",
    version,
    after_help = exit_codes(),
    max_term_width = HELP_COLUMNS,
    args_override_self = true
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) logging: LogArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Flags that a server or agent has from its configuration file.
    #[arg(skip)]
    pub(crate) from_file: FileFlags,
}

fn exit_codes() -> String {
    let lines = EXIT_CODES
        .iter()
        .map(|(exit, meaning)| format!("  {:>2}  {meaning}\n", *exit as u8));
    format!(
        "Every command has more options: see `trireme options`.\n\n\
         Exit codes:\n   0  success\n{}\nCommands that kubectl has, too, end with 1 after any failure, as there.",
        lines.collect::<String>()
    )
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start a local cluster, or continue an existing one
    Up(command::up::UpArgs),
    /// Stop a local cluster
    Down(command::down::DownArgs),
    /// Install a server or a node agent on this machine, as a service
    Install(command::install::InstallArgs),
    /// Remove the server and the node agent from this machine
    Uninstall(command::uninstall::UninstallArgs),
    /// Run a server
    Server(Box<command::server::ServerArgs>),
    /// Run a node agent
    Agent(Box<command::agent::AgentArgs>),
    /// Show objects
    Get(trireme_kubectl::get::GetArgs),
    /// Show objects in detail, with their events
    Describe(trireme_kubectl::describe::DescribeArgs),
    /// Create or update objects from manifests
    Apply(trireme_kubectl::apply::ApplyArgs),
    /// Show what applying manifests would change, and where the pods would run
    Plan(trireme_kubectl::plan::PlanArgs),
    /// Create objects
    Create(trireme_kubectl::create::CreateArgs),
    /// Run an image in a new pod
    Run(Box<trireme_kubectl::run::RunArgs>),
    /// Create a service for the pods of an object
    Expose(trireme_kubectl::expose::ExposeArgs),
    /// Show what applying manifests would change
    Diff(trireme_kubectl::diff::DiffArgs),
    /// Print the objects of a kustomization
    Kustomize(trireme_kubectl::kustomize::KustomizeArgs),
    /// Replace objects by those of manifests
    Replace(trireme_kubectl::replace::ReplaceArgs),
    /// Delete objects
    Delete(trireme_kubectl::delete::DeleteArgs),
    /// Show the recent changes of an object
    History(trireme_kubectl::history::HistoryArgs),
    /// Revert the last change of an object, or its deletion
    Undo(trireme_kubectl::undo::UndoArgs),
    /// Change an object in an editor
    Edit(trireme_kubectl::edit::EditArgs),
    /// Change fields of objects
    Patch(trireme_kubectl::patch::PatchArgs),
    /// Change images, variables, resources and other single fields
    Set(trireme_kubectl::set::SetArgs),
    /// Change the number of replicas
    Scale(trireme_kubectl::scale::ScaleArgs),
    /// Create an autoscaler
    Autoscale(trireme_kubectl::autoscale::AutoscaleArgs),
    /// Watch and control the rollout of a deployment
    Rollout(trireme_kubectl::rollout::RolloutArgs),
    /// Show the log of a container
    Logs(trireme_kubectl::logs::LogsArgs),
    /// Run a command in a container
    Exec(trireme_kubectl::exec::ExecArgs),
    /// Connect to the main process of a container
    Attach(trireme_kubectl::attach::AttachArgs),
    /// Forward local ports to a pod
    PortForward(trireme_kubectl::port_forward::PortForwardArgs),
    /// Open the Kubernetes API on a local port
    Proxy(trireme_kubectl::proxy::ProxyArgs),
    /// Copy files to and from containers
    Cp(trireme_kubectl::cp::CpArgs),
    /// Wait until objects meet a condition
    Wait(trireme_kubectl::wait::WaitArgs),
    /// Explain why objects are pending, not ready or not deleted
    Why(trireme_kubectl::why::WhyArgs),
    /// Show an object with everything that belongs to it
    Tree(trireme_kubectl::tree::TreeArgs),
    /// Open the cluster's web page in a browser
    Ui(trireme_kubectl::ui::UiArgs),
    /// Show who may do something
    WhoCan(trireme_kubectl::auth::WhoCanArgs),
    /// Stop scheduling new pods onto a node
    Cordon(trireme_kubectl::cordon::CordonArgs),
    /// Allow new pods on a node again
    Uncordon(trireme_kubectl::cordon::CordonArgs),
    /// Remove all pods from a node
    Drain(trireme_kubectl::drain::DrainArgs),
    /// Change the taints of nodes
    Taint(trireme_kubectl::taint::TaintArgs),
    /// Change the labels of objects
    Label(trireme_kubectl::label::LabelArgs),
    /// Change the annotations of objects
    Annotate(trireme_kubectl::label::LabelArgs),
    /// Show events
    Events(trireme_kubectl::events::EventsArgs),
    /// Show the CPU and memory that pods and nodes use
    Top(trireme_kubectl::top::TopArgs),
    /// Explain the fields of a kind
    Explain(trireme_kubectl::explain::ExplainArgs),
    /// List the kinds of objects
    ApiResources(trireme_kubectl::api_resources::ApiResourcesArgs),
    /// List the API versions that the servers support
    ApiVersions(trireme_kubectl::cluster_info::ApiVersionsArgs),
    /// Show the addresses of the control plane
    ClusterInfo(trireme_kubectl::cluster_info::ClusterInfoArgs),
    /// Choose the context and the namespace for the next commands
    Use(trireme_kubectl::config::UseArgs),
    /// Show and change the kubeconfig file; check that of a server or agent
    Config(trireme_kubectl::config::ConfigArgs),
    /// Build container images, and manage those of the nodes
    Image(command::image::ImageArgs),
    /// Show and change the cluster's servers
    Cluster(command::cluster::ClusterArgs),
    /// Inject faults into the cluster, and report lost writes and times
    Gameday(command::gameday::GamedayArgs),
    /// Create credentials for people, and explain permissions
    Auth(trireme_kubectl::auth::AuthArgs),
    /// Show who did what
    Audit(trireme_kubectl::audit::AuditArgs),
    /// Approve and deny certificate requests
    Certificate(trireme_kubectl::certificate::CertificateArgs),
    /// Create, list and revoke join tokens
    Token(trireme_kubectl::token::TokenArgs),
    /// Explain a pod's connections; read the files of a stopped server, and backups
    Debug(command::debug::DebugArgs),
    /// Put load on a cluster, to test and measure it
    Bench(command::bench::BenchArgs),
    /// Show the versions of this program and of the servers
    Version(trireme_kubectl::version::VersionArgs),
    /// Print a completion script for a shell
    Completion(command::completion::CompletionArgs),
    /// Explain the id of an error
    Errors(trireme_kubectl::errors::ErrorsArgs),
    /// Show the options that every command has
    Options(command::options::OptionsArgs),
    /// List the plugins on the path
    Plugin(command::plugin::PluginArgs),
    /// Print the possible ends of a command line; called by completion scripts
    #[command(name = "__complete", hide = true)]
    Complete(command::completion::CompleteArgs),
    /// Write the files that a package has beside the program
    #[command(name = "__package", hide = true)]
    Package(command::package::PackageArgs),
    /// Supervise one container; started only by agents
    #[command(hide = true)]
    Shim(command::shim::ShimArgs),
    /// Forward connections to a ready server of a local cluster; started only by `up`
    #[command(hide = true)]
    Balancer(crate::local::balancer::BalancerArgs),
}

impl Command {
    /// Returns true for long-running programs with their own log.
    pub(crate) fn is_daemon(&self) -> bool {
        matches!(
            self,
            Self::Server(_) | Self::Agent(_) | Self::Shim(_) | Self::Balancer(_)
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_verb_has_help_with_examples() {
        for verb in Cli::command().get_subcommands().filter(|v| !v.is_hide_set()) {
            assert!(verb.get_about().is_some(), "{}", verb.get_name());
            let examples = verb.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(examples.contains("Examples:"), "{} has no examples", verb.get_name());
        }
    }
    /// Returns the examples in the help of a command and of those below it.
    fn examples(command: &clap::Command) -> Vec<String> {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let mut lines: Vec<String> = help
            .lines()
            .filter(|line| line.starts_with("  ") && line.contains("trireme "))
            .map(str::to_owned)
            .collect();
        lines.extend(command.get_subcommands().flat_map(examples));
        lines
    }

    fn too_long(command: &mut clap::Command) -> Vec<String> {
        let help = command.render_help().to_string();
        // clap does not wrap the usage.
        let lines = help.lines().filter(|line| !line.starts_with("Usage: "));
        let long = lines.filter(|line| line.chars().count() > HELP_COLUMNS);
        let mut long: Vec<String> = long.map(str::to_owned).collect();
        long.extend(command.get_subcommands_mut().flat_map(too_long));
        long
    }

    #[test]
    fn help_fits_a_terminal() {
        let mut root = Cli::command();
        root.build();
        let long = too_long(&mut root);
        assert!(long.is_empty(), "{}", long.join("\n"));
    }

    #[test]
    fn examples_are_run_by_a_test() {
        let table = include_str!("../testdata/examples.txt").lines();
        let in_table = table.filter(|line| !line.starts_with(['#', '.']) && !line.is_empty());
        let in_table: BTreeSet<&str> = in_table.filter_map(|line| Some(line.split_once(' ')?.1)).collect();
        let in_help = examples(&Cli::command());
        let in_help: BTreeSet<&str> = in_help.iter().map(|line| line.trim()).collect();
        let different: Vec<_> = in_help.symmetric_difference(&in_table).collect();
        assert!(
            different.is_empty(),
            "cli/testdata/examples.txt differs: {different:#?}"
        );
    }

    #[test]
    fn examples_fit_and_are_understood() {
        let root = Cli::command();
        let mut wrong = Vec::new();
        for line in examples(&root) {
            if line.len() > HELP_COLUMNS {
                wrong.push(format!("longer than {HELP_COLUMNS} characters: {line}"));
            }
            for part in line
                .split(" | ")
                .map(str::trim)
                .filter(|part| part.starts_with("trireme "))
            {
                // An explanation can follow after some spaces.
                let part = part.split("  ").next().unwrap_or_default();
                let part = part.split(" >").next().unwrap_or_default();
                let words = crate::complete::split(part).into_iter().map(Into::into).collect();
                let understood = crate::habits::adapt(words, &root)
                    .map_err(|refusal| refusal.line())
                    .and_then(|words| {
                        let matches = Cli::command().try_get_matches_from(words);
                        matches.map_err(|error| error.to_string())
                    });
                if let Err(error) = understood {
                    wrong.push(format!("{line}: {error}"));
                }
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}
