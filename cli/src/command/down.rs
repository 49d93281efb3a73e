//! `down` command: stops a local cluster.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::session::DEFAULT_DATA_DIR;

use crate::local::down::down;
use crate::local::layout::Layout;

/// Flags of `down`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme down
  trireme down --data-dir /tmp/one --wipe")]
pub(crate) struct DownArgs {
    /// The cluster's data directory
    #[arg(long, default_value = DEFAULT_DATA_DIR, value_name = "DIR")]
    data_dir: PathBuf,
    /// Also delete the cluster's data
    #[arg(long)]
    wipe: bool,
}

pub(crate) async fn run(args: DownArgs) -> Result<()> {
    let layout = Layout::new(&args.data_dir)?;
    if !layout.plan().exists() {
        let message = format!("there is no local cluster in {}", layout.root().display());
        return Err(Failure::new(Exit::NotFound, message)
            .help("pass the --data-dir that `trireme up` was given")
            .into());
    }
    let _lock = layout.lock()?;
    down(&layout, args.wipe).await
}
