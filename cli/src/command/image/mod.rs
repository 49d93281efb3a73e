//! `image` command: builds images without a container tool, and manages the images of the nodes.

mod base;
mod build;
mod import;
mod nodes;
mod transfer;

use anyhow::Result;
use clap::{Args, Subcommand};
use trireme_cli_runtime::session::{ConnectArgs, Session};

/// Flags of `image`.
#[derive(Debug, Args)]
#[command(
    after_help = "Images need no registry: they travel to the nodes through the cluster's own connections.

Examples:
  trireme image build ./shop
  trireme image import backup.tar
  trireme image ls
  trireme image rm shop:1"
)]
pub(crate) struct ImageArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Build an image from a folder or a program, and bring it to the nodes
    Build(build::BuildArgs),
    /// Bring images from archives to the nodes
    Import(import::ImportArgs),
    /// List the images of the nodes
    #[command(visible_alias = "list")]
    Ls(nodes::ListArgs),
    /// Remove images from the nodes
    #[command(visible_alias = "remove")]
    Rm(nodes::RemoveArgs),
}

pub(crate) async fn run(args: ImageArgs, connect: &ConnectArgs) -> Result<()> {
    match args.verb {
        Verb::Build(args) => build::run(args, connect).await,
        Verb::Import(args) => import::run(args, &Session::open(connect)?).await,
        Verb::Ls(args) => nodes::list(args, &Session::open(connect)?).await,
        Verb::Rm(args) => nodes::remove(args, &Session::open(connect)?).await,
    }
}
