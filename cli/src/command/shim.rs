//! `shim` command: supervises one container of the process runtime. Only agents start it.

use std::ffi::OsString;

use anyhow::Result;
use clap::Args;

/// Internal arguments, set by the agent.
#[derive(Debug, Args)]
pub(crate) struct ShimArgs {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Runs the shim. Must be called before any thread is started.
pub(crate) fn run(args: &ShimArgs) -> Result<()> {
    trireme_runtime::process::shim_main(args.arguments.clone())
}
