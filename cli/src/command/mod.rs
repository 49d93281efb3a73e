//! Commands, one file each.

pub(crate) mod agent;
pub(crate) mod api_resources;
pub(crate) mod apply;
pub(crate) mod attach;
pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod autoscale;
pub(crate) mod bench;
pub(crate) mod certificate;
pub(crate) mod cluster;
pub(crate) mod cluster_info;
pub(crate) mod completion;
pub(crate) mod config;
pub(crate) mod cordon;
pub(crate) mod cp;
pub(crate) mod create;
pub(crate) mod debug;
pub(crate) mod delete;
pub(crate) mod describe;
pub(crate) mod diff;
pub(crate) mod down;
pub(crate) mod drain;
pub(crate) mod edit;
pub(crate) mod errors;
pub(crate) mod events;
pub(crate) mod exec;
pub(crate) mod explain;
pub(crate) mod expose;
pub(crate) mod gameday;
pub(crate) mod get;
pub(crate) mod history;
pub(crate) mod image;
pub(crate) mod install;
pub(crate) mod kustomize;
pub(crate) mod label;
pub(crate) mod logs;
pub(crate) mod options;
pub(crate) mod package;
pub(crate) mod patch;
pub(crate) mod plan;
pub(crate) mod plugin;
pub(crate) mod port_forward;
pub(crate) mod proxy;
pub(crate) mod replace;
pub(crate) mod rollout;
pub(crate) mod run;
pub(crate) mod scale;
pub(crate) mod server;
pub(crate) mod set;
pub(crate) mod shim;
pub(crate) mod taint;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod tree;
pub(crate) mod ui;
pub(crate) mod undo;
pub(crate) mod uninstall;
pub(crate) mod up;
pub(crate) mod version;
pub(crate) mod wait;
pub(crate) mod why;

use anyhow::{Context, Result};
use trireme_logic::apply::{APPLIER, CLIENT_SIDE_APPLIER};

use crate::args::{Cli, Command};
use crate::exit::{Exit, Failure};
use crate::session::{ConnectArgs, Session};

/// Runs one command. Servers and agents get a multi-threaded runtime, other commands a single-threaded one.
pub(crate) fn run(cli: Cli) -> Result<()> {
    match cli.command {
        Command::Shim(args) => return shim::run(&args),
        Command::Server(args) => return server::run(*args, cli.from_file),
        Command::Agent(args) => return agent::run(*args, cli.from_file),
        Command::Completion(args) => return completion::run(&args),
        Command::Kustomize(args) => return kustomize::run(&args),
        Command::Plugin(args) => return plugin::run(&args),
        Command::Errors(args) => return errors::run(&args),
        Command::Options(_) => return options::run(),
        Command::Package(args) => return package::run(&args),
        Command::Config(args) => return config::run(args, &cli.connect),
        Command::Use(args) => return config::run_use(&args, &cli.connect),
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
        Command::Down(args) => down::run(args).await,
        Command::Install(args) => install::run(args).await,
        Command::Uninstall(args) => uninstall::run(args).await,
        Command::Version(args) => return version::run(args, &cli.connect).await,
        Command::Image(args) => image::run(args, &cli.connect).await,
        Command::Complete(args) => completion::complete(args, &cli.connect).await,
        Command::Auth(args) => auth::run(args, &cli.connect).await,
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
        Command::Get(args) => get::run(args, &session).await,
        Command::Describe(args) => describe::run(args, &session).await,
        Command::Apply(args) => apply::run(args, &session).await,
        Command::Plan(args) => plan::run(args, &session).await,
        Command::Create(args) => create::run(args, &session).await,
        Command::Run(args) => run::run(*args, &session).await,
        Command::Expose(args) => expose::run(args, &session).await,
        Command::Diff(args) => diff::run(args, &session).await,
        Command::Replace(args) => replace::run(args, &session).await,
        Command::Patch(args) => patch::run(args, &session).await,
        Command::Set(args) => set::run(args, &session).await,
        Command::Autoscale(args) => autoscale::run(args, &session).await,
        Command::ApiVersions(_) => cluster_info::versions(&session).await,
        Command::ClusterInfo(args) => cluster_info::run(&args, &session).await,
        Command::Delete(args) => delete::run(args, &session).await,
        Command::History(args) => history::run(args, &session).await,
        Command::Undo(args) => undo::run(args, &session).await,
        Command::Edit(args) => edit::run(args, &session).await,
        Command::Scale(args) => scale::run(args, &session).await,
        Command::Rollout(args) => rollout::run(args, &session).await,
        Command::Logs(args) => logs::run(args, &session).await,
        Command::Exec(args) => exec::run(args, &session).await,
        Command::Attach(args) => attach::run(args, &session).await,
        Command::PortForward(args) => port_forward::run(args, &session).await,
        Command::Proxy(args) => proxy::run(args, &session).await,
        Command::Ui(args) => ui::run(args, &session).await,
        Command::Cp(args) => cp::run(args, &session).await,
        Command::Wait(args) => wait::run(args, &session).await,
        Command::Why(args) => why::run(args, &session).await,
        Command::Tree(args) => tree::run(args, &session).await,
        Command::WhoCan(args) => auth::who_can(&args.question, &session).await,
        Command::Audit(args) => audit::run(args, &session).await,
        Command::Certificate(args) => certificate::run(args, &session).await,
        Command::Cordon(args) => cordon::run(args, true, &session).await,
        Command::Uncordon(args) => cordon::run(args, false, &session).await,
        Command::Drain(args) => drain::run(args, &session).await,
        Command::Taint(args) => taint::run(args, &session).await,
        Command::Label(args) => label::run(args, label::Field::Labels, &session).await,
        Command::Annotate(args) => label::run(args, label::Field::Annotations, &session).await,
        Command::Events(args) => events::run(args, &session).await,
        Command::Top(args) => top::run(args, &session).await,
        Command::Explain(args) => explain::run(args, &session).await,
        Command::ApiResources(args) => api_resources::run(args, &session).await,
        Command::Cluster(args) => cluster::run(args, &session).await,
        Command::Gameday(args) => gameday::run(args, &session).await,
        Command::Token(args) => token::run(args, &session).await,
        Command::Debug(args) => debug::run(args, &session).await,
        Command::Up(_)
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
