//! `kustomize` command: prints the objects of a kustomization.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use trireme_cli_runtime::kustomize::{build, to_yaml};
use trireme_cli_runtime::output::print;

/// Flags of `kustomize`.
#[derive(Debug, Args)]
#[command(after_help = "Commands with -f also take a kustomization with -k.

Examples:
  trireme kustomize overlays/production
  trireme apply -k overlays/production
  trireme diff -k overlays/production")]
pub struct KustomizeArgs {
    /// Folder with a kustomization.yaml
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// Write to this file instead of standard output
    #[arg(short = 'o', long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Both values of `kubectl` mean the same here: a kustomization can name files outside its folder
    #[arg(long, hide = true, value_parser = ["LoadRestrictionsNone", "LoadRestrictionsRootOnly"])]
    load_restrictor: Option<String>,
}

/// Runs `trireme kustomize`.
pub fn run(args: &KustomizeArgs) -> Result<()> {
    let text = to_yaml(&build(&args.folder)?);
    match &args.output {
        Some(path) => std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display())),
        None => print(&text),
    }
}
