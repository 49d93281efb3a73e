//! `install` command: runs a server or an agent as a service of this machine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::error_id::ErrorId;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::{print, say, warn};
use trireme_cli_runtime::session::{ConnectArgs, Session};
use trireme_kubectl::token::create_token;
use trireme_proto::v1::JoinRole;

use crate::command::agent::AgentArgs;
use crate::command::server::ServerArgs;
use crate::config_file::flags::{failure_in, parse_alone};
use crate::config_file::{ConfigFile, DEFAULT_PATH, Settings};
use crate::install::advice::{Invitation, after_server, without_systemd};
use crate::install::checks::{self, Finding, Verdict};
use crate::install::given::Given;
use crate::install::plan::{data_dir as data_dir_of, program_path};
use crate::install::prepare::{Prepared, has_joined, needs, prepare};
use crate::install::target::Target;
use crate::install::unit::{PACKAGED_UNITS, UNITS, unit};
use crate::install::{machine, service};
use crate::local::progress::Progress;

/// Mode of files that can contain a token.
const SECRET_MODE: u32 = 0o600;

/// Mode of units.
const UNIT_MODE: u32 = 0o644;

/// Flags of `install`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme install server --cluster-init
  trireme install server --join 10.0.0.1:6443 --token TOKEN
  trireme install agent --join 10.0.0.1:6443 --token TOKEN
  trireme install check

The settings are in /etc/trireme/config.yaml. Run a command again to change them; if nothing differs, it changes nothing.")]
pub(crate) struct InstallArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Install a server
    Server(ServerInstallArgs),
    /// Install a node agent
    Agent(AgentInstallArgs),
    /// Check the configuration file and this machine, and change nothing
    Check(CheckArgs),
}

/// Flags of `install server`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme install server --cluster-init --with-agent
  trireme install server --cluster-init --virtual-ip 10.0.0.100
  trireme install server --join 10.0.0.1:6443 --token TOKEN --with-agent
  trireme install server --cluster-init --print

All flags of `trireme server` are accepted. Only --cluster-init creates a cluster.")]
struct ServerInstallArgs {
    /// Also make this machine a node, which runs pods
    #[arg(long)]
    with_agent: bool,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    given: Given<ServerArgs>,
}

/// Flags of `install agent`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme install agent --join 10.0.0.1:6443 --token TOKEN
  trireme install agent --max-pods 200

All flags of `trireme agent` are accepted.")]
struct AgentInstallArgs {
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    given: Given<AgentArgs>,
}

/// Flags of both.
#[derive(Debug, Clone, Args)]
struct Options {
    /// Only show the files that would be written
    #[arg(long)]
    print: bool,
    /// Write the files below this directory, for the image of a machine, and start nothing
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
}

/// Flags of `install check`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme install check
  trireme install check agent
  trireme install check --config new.yaml")]
struct CheckArgs {
    /// Check only this one (default: those in the configuration file)
    #[arg(value_enum)]
    daemon: Option<Daemon>,
    /// Configuration file
    #[arg(long, default_value = DEFAULT_PATH, value_name = "FILE")]
    config: PathBuf,
}

pub(crate) async fn run(args: InstallArgs) -> Result<()> {
    match args.verb {
        Verb::Server(args) => server(args).await,
        Verb::Agent(args) => install(Daemon::Agent, args.given.settings, &args.options, &mut Vec::new())
            .await
            .map(drop),
        Verb::Check(args) => check(&args).await,
    }
}

/// Installs a server, invites others, and makes the machine a node if that is wanted.
async fn server(args: ServerInstallArgs) -> Result<()> {
    let mut told = Vec::new();
    let outcome = install(Daemon::Server, args.given.settings, &args.options, &mut told).await?;
    let Outcome::Runs { is_new, data_dir } = outcome else {
        if args.with_agent {
            say("\nWhen the server runs, make this machine a node with `trireme install agent`.")?;
        }
        return Ok(());
    };
    let kubeconfig = data_dir.join("admin.kubeconfig");
    let session = Session::open(&ConnectArgs {
        kubeconfig: Some(kubeconfig.display().to_string()),
        ..ConnectArgs::default()
    })?;
    if args.with_agent {
        let file = ConfigFile::read(Path::new(DEFAULT_PATH))?;
        let present = file.section(Daemon::Agent).cloned().unwrap_or_default();
        let mut given = Settings::new();
        if !has_joined(Daemon::Agent, data_dir_of(Daemon::Agent, &present), &present)? {
            given.insert("join".to_owned(), servers(&session).await?.into());
            given.insert("token".to_owned(), invite(&session, JoinRole::Node).await?.into());
        }
        install(Daemon::Agent, given, &args.options, &mut told).await?;
    }
    if !is_new {
        return Ok(());
    }
    let invitation = Invitation {
        servers: servers(&session).await?.join(","),
        server_token: invite(&session, JoinRole::Server).await?,
        node_token: invite(&session, JoinRole::Node).await?,
    };
    print(&after_server(&invitation, &kubeconfig, args.with_agent))
}

/// Returns the addresses of all servers. A new server does not know the others before it has their log.
async fn servers(session: &Session) -> Result<Vec<String>> {
    let status = session.client.cluster_status().await?;
    let addresses = status.members.into_iter().map(|member| member.api_address);
    let known: Vec<String> = addresses.filter(|address| !address.is_empty()).collect();
    Ok(if known.is_empty() {
        session.client.connection().endpoints()
    } else {
        known
    })
}

async fn invite(session: &Session, role: JoinRole) -> Result<String> {
    create_token(session, role, Duration::ZERO, "made by `trireme install`".to_owned()).await
}

/// State of a daemon after its installation.
enum Outcome {
    /// It runs. It is new if this installation has started it for the first time.
    Runs { is_new: bool, data_dir: PathBuf },
    /// The files are written, or only shown.
    Prepared,
}

/// Installs one daemon. `told` has the findings about the machine that the user has seen.
async fn install(daemon: Daemon, given: Settings, options: &Options, told: &mut Vec<Finding>) -> Result<Outcome> {
    let (prepared, mut findings) = prepare(daemon, given, options.root.clone()).await?;
    findings.retain(|finding| !told.contains(finding));
    told.extend_from_slice(&findings);
    refuse(findings, options.print)?;
    let program = std::env::current_exe()?;
    let installed_program = program_path(&program);
    let unit = unit(daemon, &installed_program.display().to_string());
    let service_file = format!("{}.service", daemon.service());
    let unit_path = format!("{UNITS}/{service_file}");
    if options.print {
        let environment = &prepared.environment;
        let mut files = vec![(DEFAULT_PATH, &prepared.config), (unit_path.as_str(), &unit)];
        files.extend((!environment.is_empty()).then_some((daemon.first_start_file(), environment)));
        let texts = files.into_iter().map(|(path, text)| format!("==> {path}\n{text}\n"));
        print(&texts.collect::<String>())?;
        return Ok(Outcome::Prepared);
    }
    let target = Target::new(options.root.clone());
    let mut has_changed = target.copy_program(&program, installed_program)?;
    has_changed |= target.write(DEFAULT_PATH, &prepared.config, SECRET_MODE)?;
    let packaged = format!("{PACKAGED_UNITS}/{service_file}");
    let is_packaged = target.read(&packaged)? == unit;
    has_changed |= if is_packaged {
        // One of an earlier installation would take precedence.
        target.remove(&unit_path)?
    } else {
        target.write(&unit_path, &unit, UNIT_MODE)?
    };
    if let Some(root) = &options.root {
        let unit_path = if is_packaged { &packaged } else { &unit_path };
        target.link(&format!("{UNITS}/multi-user.target.wants/{service_file}"), unit_path)?;
        say(format!(
            "{} is installed in {}, and starts with the machine",
            daemon.service(),
            root.display()
        ))?;
        return Ok(Outcome::Prepared);
    }
    if !service::has_systemd() {
        print(&without_systemd(daemon, installed_program, &prepared.environment))?;
        return Ok(Outcome::Prepared);
    }
    let is_new = run_service(daemon, &prepared, has_changed).await?;
    Ok(Outcome::Runs {
        is_new,
        data_dir: prepared.data_dir,
    })
}

/// Starts the service, unless it runs. Returns true if this was its first start.
async fn run_service(daemon: Daemon, prepared: &Prepared, has_changed: bool) -> Result<bool> {
    let service = daemon.service();
    if has_changed {
        service::systemctl(&["daemon-reload"]).await?;
    }
    // A running agent reads neither a token nor a new address. Its containers outlive the stop.
    let needs_token = !prepared.has_joined;
    if daemon == Daemon::Agent
        && ((needs_token && service::is_active(daemon).await)
            || ((needs_token || has_changed) && service::is_activating(daemon).await))
    {
        service::systemctl(&["stop", service]).await?;
    }
    if service::is_active(daemon).await {
        say(match (has_changed, daemon) {
            (false, _) => format!("{service} runs already, and nothing has changed"),
            (true, Daemon::Agent) => {
                format!("{service} runs with its old settings until `systemctl restart {service}`")
            }
            (true, Daemon::Server) => format!(
                "{service} runs with its old settings until `systemctl restart {service}`; restart one server after the other"
            ),
        })?;
        return Ok(false);
    }
    let target = Target::new(None);
    let first_start = daemon.first_start_file();
    if !prepared.environment.is_empty() {
        target.write(first_start, &prepared.environment, SECRET_MODE)?;
    }
    let started = service::start(daemon, &Progress::start()).await;
    if started.is_err() && !prepared.has_joined {
        // Without its cluster, it would fail again and again.
        service::systemctl(&["disable", "--now", "--quiet", service]).await?;
    }
    target.remove(first_start)?;
    started?;
    Ok(!prepared.has_joined)
}

/// Prints warnings. Fails if the machine cannot run the daemon, unless the files are only shown.
fn refuse(findings: Vec<Finding>, is_dry: bool) -> Result<(), Failure> {
    let mut failed: Vec<Finding> = Vec::new();
    for finding in findings {
        match finding.verdict {
            Verdict::Good => {}
            Verdict::Failed if !is_dry => failed.push(finding),
            Verdict::Warning | Verdict::Failed => warn(format!("{}; {}", finding.message, finding.help)),
        }
    }
    let join = |texts: Vec<String>| texts.join("; ");
    if failed.is_empty() {
        return Ok(());
    }
    let message = join(failed.iter().map(|finding| finding.message.clone()).collect());
    Err(Failure::new(Exit::Local, message)
        .id(ErrorId::MachineNotReady)
        .help(join(failed.into_iter().map(|finding| finding.help).collect())))
}

/// Checks the configuration file, and the machine for each daemon in it.
async fn check(args: &CheckArgs) -> Result<()> {
    let file = ConfigFile::read(&args.config)?;
    let is_chosen = |daemon: &Daemon| match args.daemon {
        Some(chosen) => chosen == *daemon,
        None => file.section(*daemon).is_some(),
    };
    let daemons: Vec<Daemon> = Daemon::ALL.into_iter().filter(is_chosen).collect();
    if daemons.is_empty() {
        let message = format!("{} has no settings of a server or an agent", args.config.display());
        return Err(Failure::new(Exit::NotFound, message)
            .help("to check the machine alone, run `trireme install check server`")
            .into());
    }
    let mut has_failed = false;
    for daemon in daemons {
        let mut settings = file.section(daemon).cloned().unwrap_or_default();
        if daemon == Daemon::Agent && file.section(daemon).is_none() {
            // The machine can be checked before it is known where the servers are.
            settings.insert("join".to_owned(), "localhost:6443".into());
        }
        let in_file = |failure| failure_in(&args.config, daemon, failure);
        let command = parse_alone(&settings, daemon).map_err(in_file)?;
        let needs = needs(command, &settings, service::is_active(daemon).await).map_err(in_file)?;
        say(format!("{}:", daemon.name()))?;
        for finding in checks::check(&machine::look(&needs.data_dir), &needs) {
            has_failed |= finding.verdict == Verdict::Failed;
            say(shown(&finding))?;
        }
    }
    if has_failed {
        return Err(Failure::new(Exit::Local, "this machine is not ready")
            .id(ErrorId::MachineNotReady)
            .into());
    }
    Ok(())
}

fn shown(finding: &Finding) -> String {
    let mark = match finding.verdict {
        Verdict::Good => "ok",
        Verdict::Warning => "warning",
        Verdict::Failed => "FAILED",
    };
    let help = if finding.help.is_empty() {
        String::new()
    } else {
        format!("\n           {}", finding.help)
    };
    format!("  {mark:<7}  {}{help}", finding.message)
}
