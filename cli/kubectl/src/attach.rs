//! `attach` command: connects to the main process of a container.

use anyhow::Result;
use clap::Args;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::pod_stream::{attach, result_of, wanted_streams};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{pods, tell};

/// Flags of `attach`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme attach hello-5d9c7
  trireme attach -it console -c shell")]
pub struct AttachArgs {
    /// POD, or TYPE/NAME of an object with pods
    target: String,
    /// The container, if the pod has several
    #[arg(short = 'c', long, default_value = "", hide_default_value = true)]
    container: String,
    /// Pass standard input to the container
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Standard input is a terminal; the container must have one, too
    #[arg(short = 't', long)]
    tty: bool,
    /// Print only what the container prints
    #[arg(short = 'q', long)]
    quiet: bool,
}

/// Runs `trireme attach`.
pub async fn run(args: AttachArgs, session: &Session) -> Result<()> {
    let pod = pods::find(&args.target, false, &session.discovery().await?, session).await?;
    let (container, note) = pods::container(&pod, &args.container)?;
    if let Some(note) = note.filter(|_| !args.quiet) {
        tell!("{note}");
    }
    let mut specs = pod.all_containers();
    let has_tty = specs.any(|spec| spec["name"] == container.as_str() && spec["tty"] == true);
    if args.tty && !has_tty && !args.quiet {
        tell!("error: Unable to use a TTY - container {container} did not allocate one");
    }
    let streams = wanted_streams(args.stdin, args.tty && has_tty, args.quiet);
    if streams.tty && !args.quiet {
        tell!("If you don't see a command prompt, try pressing enter.");
    }
    match attach(session, &pod, &container, streams).await? {
        Some(outcome) => result_of(&outcome),
        None => {
            let failure = Failure::new(
                Exit::Conflict,
                format!("container {container} of {} has ended", pod.title()),
            );
            let help = format!("see `trireme logs {} -c {container}`", pod.name());
            Err(failure.help(help).into())
        }
    }
}
