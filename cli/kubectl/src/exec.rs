//! `exec` command: runs a command in a container.

use anyhow::Result;
use clap::Args;
use trireme_cli_runtime::input::manifest::FileArgs;
use trireme_cli_runtime::pod_stream::{carry, open, result_of, wanted_streams};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{pods, tell};
use trireme_proto::v1::ExecAction;
use trireme_proto::v1::stream_target::Action;

/// Flags of `exec`.
#[derive(Debug, Args)]
#[command(after_help = "The exit code is that of the command.

Examples:
  trireme exec hello-5d9c7 -- date
  trireme exec -it deploy/hello -- sh
  trireme exec hello-5d9c7 -c main -i -- tee /tmp/notes < notes")]
pub struct ExecArgs {
    /// POD, or TYPE/NAME of an object with pods
    #[arg(required_unless_present_any = ["filename", "kustomize"])]
    target: Option<String>,
    #[command(flatten)]
    files: FileArgs,
    /// The container, if the pod has several
    #[arg(short = 'c', long, default_value = "", hide_default_value = true)]
    container: String,
    /// Pass standard input to the command
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Give the command a terminal
    #[arg(short = 't', long)]
    tty: bool,
    /// Print only what the command prints
    #[arg(short = 'q', long)]
    quiet: bool,
    /// The command and its arguments, after `--`
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Runs `trireme exec`.
pub async fn run(args: ExecArgs, session: &Session) -> Result<()> {
    let target = pods::target(args.target.as_deref(), &args.files).await?;
    let pod = pods::find(&target, false, &session.discovery().await?, session).await?;
    let (container, note) = pods::container(&pod, &args.container)?;
    if let Some(note) = note.filter(|_| !args.quiet) {
        tell!("{note}");
    }
    let streams = wanted_streams(args.stdin, args.tty, args.quiet);
    let exec = ExecAction {
        container,
        command: args.command,
        streams: Some(streams),
    };
    let stream = open(session, &pod, Action::Exec(exec)).await?;
    result_of(&carry(stream, &streams).await?)
}
