//! `up` command: starts a local cluster, or continues an existing one.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::input::manifest;
use trireme_cli_runtime::input::manifest::FileArgs;
use trireme_cli_runtime::output::{print, warn};
use trireme_cli_runtime::session::DEFAULT_DATA_DIR;
use trireme_cli_runtime::tell;

use crate::command::agent::{Cni, RuntimeKind};
use crate::local::down::down;
use crate::local::layout::Layout;
use crate::local::plan::Wish;
use crate::local::up::Up;

/// Period in which the foreground process checks the others.
const LOOK_AFTER: Duration = Duration::from_millis(250);

/// Flags of `up`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme up
  trireme up --detach -f examples/hello.yaml
  trireme up --servers 1 --agents 1 --data-dir /tmp/one --base-port 7443

Every server and agent is a separate process. Run the command again to start those that are not running, with the existing data.")]
pub(crate) struct UpArgs {
    /// Number of servers (default: as many as the cluster has; 3 for a new one)
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=9))]
    servers: Option<u16>,
    /// Number of node agents (default: as many as the cluster has; 2 for a new one)
    #[arg(long, value_parser = clap::value_parser!(u16).range(0..=100))]
    agents: Option<u16>,
    /// The cluster's data directory
    #[arg(long, default_value = DEFAULT_DATA_DIR, value_name = "DIR")]
    data_dir: PathBuf,
    /// Leave the cluster running and return
    #[arg(short = 'd', long)]
    detach: bool,
    /// Runtime that runs the pods
    #[arg(long, value_enum, default_value_t, value_name = "KIND")]
    runtime: RuntimeKind,
    /// Network plugin of the pods; settled when the cluster is made
    #[arg(long, value_enum, default_value = "trireme", value_name = "KIND")]
    cni: Cni,
    /// Address of this machine at which new servers listen; nodes on other machines need one that they reach
    #[arg(long, default_value = "127.0.0.1", value_name = "IP")]
    address: IpAddr,
    /// Address ranges of a new cluster's pods, as for `trireme server` (default: depends on --data-dir)
    #[arg(long, value_name = "CIDR")]
    cluster_cidr: Option<String>,
    /// Address ranges of a new cluster's services, as for `trireme server` (default: depends on --data-dir)
    #[arg(long, value_name = "CIDR")]
    service_cidr: Option<String>,
    /// First port; each server uses two, and the load balancer of several servers uses PORT-1
    #[arg(long, default_value_t = 6443, value_name = "PORT", value_parser = clap::value_parser!(u16).range(2..))]
    base_port: u16,
    /// Also serve etcd's API, without TLS on 127.0.0.1; one port per server, starting at PORT+18
    #[arg(long)]
    etcd: bool,
    /// Directory with image archives (*.tar) that the nodes import
    #[arg(long, value_name = "DIR")]
    image_dir: Option<PathBuf>,
    #[command(flatten)]
    files: FileArgs,
}

pub(crate) async fn run(args: UpArgs) -> Result<()> {
    if args.address.is_unspecified() {
        return Err(Failure::usage("--address takes one address of this machine, which others can use").into());
    }
    // Report unreadable manifests before starting anything.
    let documents = manifest::read(&args.files).await?;
    let image_dir = args
        .image_dir
        .map(std::path::absolute)
        .transpose()
        .context("--image-dir is not a valid path")?;
    let layout = Layout::new(&args.data_dir)?;
    layout.create()?;
    let lock = layout.lock()?;
    let wish = Wish {
        servers: args.servers,
        agents: args.agents,
        host: args.address,
        ranges: [args.cluster_cidr, args.service_cidr],
        base_port: args.base_port,
        runtime: args.runtime,
        cni: args.cni,
        image_dir,
        etcd: args.etcd,
    };
    let mut up = Up::prepare(layout, &wish)?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for signals")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for signals")?;
    let brought_up = tokio::select! {
        result = async {
            up.start().await?;
            up.apply(&documents).await
        } => Some(result),
        _ = interrupt.recv() => None,
        _ = terminate.recv() => None,
    };
    match brought_up {
        None => {
            warn("interrupted: stopping what was started");
            return down(&up.layout, false).await;
        }
        Some(Err(error)) => {
            if !args.detach {
                // In the foreground, stop everything on failure. To inspect the processes, use `--detach`.
                down(&up.layout, false).await?;
            }
            return Err(error);
        }
        Some(Ok(())) => {}
    }
    print(&up.summary())?;
    if args.detach {
        return Ok(());
    }
    // From here on another process may run `down`.
    drop(lock);
    tell!("Ctrl-C stops the cluster and keeps its data.");
    loop {
        tokio::select! {
            _ = interrupt.recv() => break,
            _ = terminate.recv() => break,
            () = tokio::time::sleep(LOOK_AFTER) => {
                while let Some((name, status)) = up.ended() {
                    warn(format!("{name} exited with {status}; run `trireme up` to start it again, and see its log {}", up.layout.log(&name).display()));
                }
            }
        }
    }
    let _lock = up.layout.lock()?;
    down(&up.layout, false).await
}
