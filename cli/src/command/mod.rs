//! Commands, one file each.

pub(crate) mod agent;
pub(crate) mod bench;
pub(crate) mod cluster;
pub(crate) mod completion;
mod config_check;
pub(crate) mod debug;
pub(crate) mod down;
pub(crate) mod gameday;
pub(crate) mod image;
pub(crate) mod install;
pub(crate) mod options;
pub(crate) mod package;
pub(crate) mod plugin;
pub(crate) mod server;
pub(crate) mod shim;
pub(crate) mod uninstall;
pub(crate) mod up;

use anyhow::{Context, Result};
use trireme_admission::apply::{APPLIER, CLIENT_SIDE_APPLIER};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::session::{ConnectArgs, Session};

use crate::args::{Cli, Command};

/// Runs one command. Servers and agents get a multi-threaded runtime, other commands a single-threaded one.
pub(crate) fn run(cli: Cli) -> Result<()> {
    match cli.command {
        Command::Shim(args) => return shim::run(&args),
        Command::Server(args) => return server::run(*args, cli.from_file),
        Command::Agent(args) => return agent::run(*args, cli.from_file),
        Command::Completion(args) => return completion::run(&args),
        Command::Kustomize(args) => return trireme_kubectl::kustomize::run(&args),
        Command::Plugin(args) => return plugin::run(&args),
        Command::Errors(args) => return trireme_kubectl::errors::run(&args),
        Command::Options(_) => return options::run(),
        Command::Package(args) => return package::run(&args),
        Command::Config(args) => return trireme_kubectl::config::run(args, &cli.connect, config_check::run),
        Command::Use(args) => return trireme_kubectl::config::run_use(&args, &cli.connect),
        Command::Debug(args) if args.is_offline() => return debug::run_offline(&args),
        _ => {}
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let timeout = cli.connect.request_timeout.filter(|timeout| !timeout.is_zero());
    runtime.block_on(async {
        let Some(timeout) = timeout else {
            return verb(cli).await;
        };
        tokio::time::timeout(timeout, verb(cli)).await.unwrap_or_else(|_| {
            let message = format!("not done within the --request-timeout of {} s", timeout.as_secs_f32());
            Err(Failure::new(Exit::Timeout, message).into())
        })
    })
}

async fn verb(cli: Cli) -> Result<()> {
    // These commands need no cluster, or connect in their own way.
    let command = match cli.command {
        Command::Cluster(args) => match args
            .run_offline(cli.connect.namespace.as_deref().unwrap_or_default())
            .await?
        {
            Some(args) => Command::Cluster(args),
            None => return Ok(()),
        },
        other => other,
    };
    match command {
        Command::Up(args) => up::run(args).await,
        Command::Balancer(args) => crate::local::balancer::run(args).await,
        Command::Down(args) => down::run(args).await,
        Command::Install(args) => install::run(args).await,
        Command::Uninstall(args) => uninstall::run(args).await,
        Command::Version(args) => return trireme_kubectl::version::run(args, &cli.connect).await,
        Command::Image(args) => image::run(args, &cli.connect).await,
        Command::Complete(args) => completion::complete(args, &cli.connect).await,
        Command::Auth(args) => trireme_kubectl::auth::run(args, &cli.connect).await,
        Command::Bench(args) => bench::run(args).await,
        command => with_cluster(command, &cli.connect).await,
    }
}

/// Returns the owner of the fields that a command changes. It is that of `kubectl`, so that both can change an object in turn.
fn field_manager(command: &Command) -> &'static str {
    match command {
        Command::Annotate(_) => "kubectl-annotate",
        Command::Apply(_) | Command::Diff(_) | Command::Plan(_) => CLIENT_SIDE_APPLIER,
        Command::Autoscale(_) => "kubectl-autoscale",
        Command::Create(_) => "kubectl-create",
        Command::Edit(_) => "kubectl-edit",
        Command::Expose(_) => "kubectl-expose",
        Command::Label(_) => "kubectl-label",
        Command::Patch(_) => "kubectl-patch",
        Command::Replace(_) => "kubectl-replace",
        Command::Rollout(_) => "kubectl-rollout",
        Command::Run(_) => "kubectl-run",
        Command::Set(_) => "kubectl-set",
        Command::Taint(_) => "kubectl-taint",
        Command::Undo(_) => "trireme-undo",
        // `kubectl` names no manager for the others, so that servers take the name of the program.
        _ => APPLIER,
    }
}

async fn with_cluster(command: Command, connect: &ConnectArgs) -> Result<()> {
    let session = Session::open(connect)?.managed_by(field_manager(&command));
    match command {
        Command::Get(args) => trireme_kubectl::get::run(args, &session).await,
        Command::Describe(args) => trireme_kubectl::describe::run(args, &session).await,
        Command::Apply(args) => trireme_kubectl::apply::run(args, &session).await,
        Command::Plan(args) => trireme_kubectl::plan::run(args, &session).await,
        Command::Create(args) => trireme_kubectl::create::run(args, &session).await,
        Command::Run(args) => trireme_kubectl::run::run(*args, &session).await,
        Command::Expose(args) => trireme_kubectl::expose::run(args, &session).await,
        Command::Diff(args) => trireme_kubectl::diff::run(args, &session).await,
        Command::Replace(args) => trireme_kubectl::replace::run(args, &session).await,
        Command::Patch(args) => trireme_kubectl::patch::run(args, &session).await,
        Command::Set(args) => trireme_kubectl::set::run(args, &session).await,
        Command::Autoscale(args) => trireme_kubectl::autoscale::run(args, &session).await,
        Command::ApiVersions(_) => trireme_kubectl::cluster_info::versions(&session).await,
        Command::ClusterInfo(args) => trireme_kubectl::cluster_info::run(&args, &session).await,
        Command::Delete(args) => trireme_kubectl::delete::run(args, &session).await,
        Command::History(args) => trireme_kubectl::history::run(args, &session).await,
        Command::Undo(args) => trireme_kubectl::undo::run(args, &session).await,
        Command::Edit(args) => trireme_kubectl::edit::run(args, &session).await,
        Command::Scale(args) => trireme_kubectl::scale::run(args, &session).await,
        Command::Rollout(args) => trireme_kubectl::rollout::run(args, &session).await,
        Command::Logs(args) => trireme_kubectl::logs::run(args, &session).await,
        Command::Exec(args) => trireme_kubectl::exec::run(args, &session).await,
        Command::Attach(args) => trireme_kubectl::attach::run(args, &session).await,
        Command::PortForward(args) => trireme_kubectl::port_forward::run(args, &session).await,
        Command::Proxy(args) => trireme_kubectl::proxy::run(args, &session).await,
        Command::Ui(args) => trireme_kubectl::ui::run(args, &session).await,
        Command::Cp(args) => trireme_kubectl::cp::run(args, &session).await,
        Command::Wait(args) => trireme_kubectl::wait::run(args, &session).await,
        Command::Why(args) => trireme_kubectl::why::run(args, &session).await,
        Command::Tree(args) => trireme_kubectl::tree::run(args, &session).await,
        Command::WhoCan(args) => trireme_kubectl::auth::who_can(&args.question, &session).await,
        Command::Audit(args) => trireme_kubectl::audit::run(args, &session).await,
        Command::Certificate(args) => trireme_kubectl::certificate::run(args, &session).await,
        Command::Cordon(args) => trireme_kubectl::cordon::run(args, true, &session).await,
        Command::Uncordon(args) => trireme_kubectl::cordon::run(args, false, &session).await,
        Command::Drain(args) => trireme_kubectl::drain::run(args, &session).await,
        Command::Taint(args) => trireme_kubectl::taint::run(args, &session).await,
        Command::Label(args) => {
            trireme_kubectl::label::run(args, trireme_kubectl::label::Field::Labels, &session).await
        }
        Command::Annotate(args) => {
            trireme_kubectl::label::run(args, trireme_kubectl::label::Field::Annotations, &session).await
        }
        Command::Events(args) => trireme_kubectl::events::run(args, &session).await,
        Command::Top(args) => trireme_kubectl::top::run(args, &session).await,
        Command::Explain(args) => trireme_kubectl::explain::run(args, &session).await,
        Command::ApiResources(args) => trireme_kubectl::api_resources::run(args, &session).await,
        Command::Cluster(args) => cluster::run(args, &session).await,
        Command::Gameday(args) => gameday::run(args, &session).await,
        Command::Token(args) => trireme_kubectl::token::run(args, &session).await,
        Command::Debug(args) => debug::run(args, &session).await,
        Command::Up(_)
        | Command::Balancer(_)
        | Command::Down(_)
        | Command::Install(_)
        | Command::Uninstall(_)
        | Command::Version(_)
        | Command::Auth(_)
        | Command::Image(_)
        | Command::Complete(_)
        | Command::Bench(_) => unreachable!("handled above"),
        Command::Server(_)
        | Command::Agent(_)
        | Command::Completion(_)
        | Command::Config(_)
        | Command::Errors(_)
        | Command::Kustomize(_)
        | Command::Options(_)
        | Command::Package(_)
        | Command::Plugin(_)
        | Command::Shim(_)
        | Command::Use(_) => {
            unreachable!("handled before the runtime was started")
        }
    }
}
