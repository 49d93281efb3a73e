//! `image build` command: makes an image of a folder, and brings it to the nodes.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use tempfile::TempDir;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::{say, size, warn};
use trireme_cli_runtime::session::{ConnectArgs, Session};
use trireme_cli_runtime::tell;
use trireme_image::build::{Build, BuildError, BuildRequest, BuiltImage};
use trireme_image::{is_latest, short_name};

use super::base;
use super::import::{Content, send_to_nodes};
use super::transfer::ready_nodes;

/// Flags of `image build`.
#[derive(Debug, Args)]
#[command(
    after_help = "Without a Containerfile, the folder must have one program. It is packed to /app with all files of the folder, and
with the shared libraries that it needs.

A Containerfile (or Dockerfile) can use FROM, COPY, RUN, ENV, ARG, LABEL, ENTRYPOINT, CMD, WORKDIR, USER, EXPOSE, VOLUME
and STOPSIGNAL. RUN needs root and runc, and uses this machine's network, also 127.0.0.1.
FROM takes an image, an archive (*.tar) in the folder, `scratch`, or packages of this
machine's Debian or Ubuntu sources:

  FROM debian-packages redis-server
  USER redis
  CMD [\"redis-server\"]

Nodes provide the other images. A name with @sha256: is verified. Otherwise all nodes must have the same content, unless
--base-node names one that you trust.

The command prints the image's name. Without --output, the image is then on all nodes.

Examples:
  trireme image build ./shop
  trireme image build target/release/shop --tag shop:1
  trireme create deployment shop --image shop:3f2a91c04b7e
  trireme image build . --output shop.tar"
)]
pub(crate) struct BuildArgs {
    /// The folder, or one program
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// The image's name [default: that of the folder]. Without a tag, its digest is the tag
    #[arg(short = 't', long = "tag", value_name = "NAME[:TAG]")]
    name: Option<String>,
    /// The Containerfile [default: DIR/Containerfile or DIR/Dockerfile]
    #[arg(short = 'f', long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Set a variable that the Containerfile declares with ARG; repeatable
    #[arg(long = "build-arg", value_name = "NAME=VALUE")]
    arguments: Vec<String>,
    /// Build this stage of the Containerfile instead of the last one
    #[arg(long, value_name = "STAGE")]
    target: Option<String>,
    /// Write the image to an archive instead of the nodes
    #[arg(short = 'o', long, value_name = "FILE", conflicts_with = "nodes")]
    output: Option<PathBuf>,
    /// Bring the image only to this node; repeatable
    #[arg(long = "node", value_name = "NAME")]
    nodes: Vec<String>,
    /// Take the images of FROM and COPY --from from this node, and ask no other
    #[arg(long, value_name = "NAME")]
    base_node: Option<String>,
    /// Print only errors and the image's name
    #[arg(short = 'q', long)]
    quiet: bool,
}

pub(super) async fn run(args: BuildArgs, connect: &ConnectArgs) -> Result<()> {
    let build = Build::read(request(&args)?).map_err(failure)?;
    let bases = build.base_images().map_err(failure)?;
    // A build can take long, so a missing cluster is told before.
    let session = if args.output.is_none() || !bases.is_empty() {
        Some(Session::open(connect)?)
    } else {
        None
    };
    let nodes = match session.as_ref().filter(|_| args.output.is_none()) {
        Some(session) => ready_nodes(session, &args.nodes).await?,
        None => Vec::new(),
    };
    let scratch = trireme_cli_runtime::scratch::directory("trireme-image.")?;
    let mut archives = BTreeMap::new();
    if let Some(session) = session.as_ref().filter(|_| !bases.is_empty()) {
        let sources = ready_nodes(session, args.base_node.as_slice()).await?;
        for name in bases {
            let archive = scratch.path().join(format!("base-{}.tar", archives.len()));
            let fetched = base::fetch(session, &sources, &name, &archive).await;
            fetched.with_context(|| format!("image {name}"))?;
            archives.insert(name, archive);
        }
    }
    let (built, archive) = build_image(build, archives, &args, &scratch).await?;
    if is_latest(&built.name) {
        warn("pods pull images with the tag `latest` always; set `imagePullPolicy: IfNotPresent`, or use another tag");
    }
    match session.filter(|_| args.output.is_none()) {
        None => tell!(
            "{} was written to {} ({})",
            short_name(&built.name),
            archive.display(),
            size(built.size_bytes)
        ),
        Some(session) => {
            let content = Content {
                name: built.name.clone(),
                id: format!("sha256:{}", built.id),
            };
            send_to_nodes(&session, &archive, &[content], &nodes).await?;
        }
    }
    say(short_name(&built.name))
}

fn request(args: &BuildArgs) -> Result<BuildRequest, Failure> {
    let pair = |text: &String| match text.split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => Err(Failure::usage(format!("--build-arg {text} has no value")).help(format!("write {text}=VALUE"))),
    };
    let home = || std::env::home_dir().map(|home| home.join(".cache"));
    let cache = std::env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute());
    Ok(BuildRequest {
        context: args.folder.clone(),
        file: args.file.clone(),
        name: args.name.clone(),
        arguments: args.arguments.iter().map(pair).collect::<Result<_, _>>()?,
        target: args.target.clone(),
        cache: cache.or_else(home).unwrap_or_else(std::env::temp_dir).join("trireme"),
    })
}

/// Builds on a thread of its own, so that connections to the cluster stay alive. Returns the image and its archive.
async fn build_image(
    build: Build,
    archives: BTreeMap<String, PathBuf>,
    args: &BuildArgs,
    scratch: &TempDir,
) -> Result<(BuiltImage, PathBuf)> {
    let output = args.output.clone().unwrap_or_else(|| scratch.path().join("image.tar"));
    let (quiet, path) = (args.quiet, output.clone());
    let built = trireme_task::spawn_blocking(move || {
        build.run(&archives, &path, &mut |line| {
            if !quiet {
                tell!("{line}");
            }
        })
    });
    Ok((built.await?.map_err(failure)?, output))
}

fn failure(error: BuildError) -> anyhow::Error {
    match error {
        BuildError::Statement { .. } | BuildError::Input(_) => Failure::new(Exit::Invalid, error.to_string()).into(),
        BuildError::Image(error) => error.into(),
    }
}
