//! `image import` command: sends archives to the nodes, several at the same time.

use std::cell::{Cell, RefCell};
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use futures::{StreamExt, stream};
use tokio::time::Instant;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::{say, size};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{limits, tell, tell_part};
use trireme_image::{Archive, short_name};
use trireme_schema::text::counted;

use super::transfer::{self, ready_nodes};

/// Flags of `image import`.
#[derive(Debug, Args)]
#[command(
    after_help = "An archive is a tar file of `trireme image build --output`, `docker save`, `podman save` or `skopeo copy`.

Examples:
  trireme image import shop.tar
  docker save shop:1 -o shop.tar && trireme image import shop.tar --node node-1"
)]
pub(crate) struct ImportArgs {
    /// The archives
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Import only into this node; repeatable
    #[arg(long = "node", value_name = "NAME")]
    nodes: Vec<String>,
}

pub(super) async fn run(args: ImportArgs, session: &Session) -> Result<()> {
    let mut archives = Vec::new();
    for file in &args.files {
        archives.push((file, contents(file)?));
    }
    let nodes = ready_nodes(session, &args.nodes).await?;
    for (file, images) in archives {
        send_to_nodes(session, file, &images, &nodes).await?;
        for image in &images {
            say(short_name(&image.name))?;
        }
    }
    Ok(())
}

/// An image of an archive.
#[derive(Clone, Debug)]
pub(super) struct Content {
    /// Full name.
    pub(super) name: String,
    /// Id as runtimes write it.
    pub(super) id: String,
}

/// Returns the images of an archive by name.
fn contents(file: &Path) -> Result<Vec<Content>> {
    let images = Archive::open(file).and_then(|archive| archive.images());
    let images = images.with_context(|| file.display().to_string())?;
    let contents: Vec<Content> = images
        .iter()
        .flat_map(|image| {
            image.names.iter().map(|name| Content {
                name: name.clone(),
                id: format!("sha256:{}", image.id),
            })
        })
        .collect();
    if contents.is_empty() {
        let failure = Failure::new(Exit::Invalid, format!("{} has no image with a name", file.display()));
        return Err(failure
            .help("save the image by its name, as in `docker save shop:1`")
            .into());
    }
    Ok(contents)
}

/// Sends an archive to all nodes that do not have its images yet.
pub(super) async fn send_to_nodes(session: &Session, file: &Path, images: &[Content], nodes: &[String]) -> Result<()> {
    let bytes = std::fs::metadata(file)
        .with_context(|| file.display().to_string())?
        .len();
    let progress = Progress::begin(bytes);
    let send = |node: String| {
        let progress = &progress;
        async move {
            let known = transfer::list(session, &node).await?;
            let is_known = |image: &Content| {
                known
                    .iter()
                    .any(|known| known.id == image.id && known.names.contains(&image.name))
            };
            if images.iter().all(is_known) {
                return Ok(false);
            }
            progress.expect(bytes);
            transfer::import(session, &node, file, |count| progress.add(count)).await?;
            anyhow::Ok(true)
        }
    };
    let sent = stream::iter(nodes.to_vec()).map(send);
    let results: Vec<Result<bool>> = sent.buffer_unordered(limits::IMAGE_UPLOADS_MAX).collect().await;
    progress.end();
    let (mut outcomes, mut count) = (Outcomes::default(), 0);
    for result in results {
        count += usize::from(outcomes.note(result)?.unwrap_or_default());
    }
    outcomes.finish()?;
    let place = counted(nodes.len(), "node");
    let names: Vec<&str> = images.iter().map(|image| short_name(&image.name)).collect();
    tell!("{} is on {place} ({count} new, {})", names.join(", "), size(bytes));
    Ok(())
}

/// Progress line on a terminal.
struct Progress {
    started: Instant,
    shown: RefCell<Option<Instant>>,
    bytes: Cell<u64>,
    expected: Cell<u64>,
    on: bool,
}

impl Progress {
    /// Starts before it is known how many nodes need the archive.
    fn begin(bytes: u64) -> Self {
        Self {
            started: Instant::now(),
            shown: RefCell::default(),
            bytes: Cell::new(0),
            expected: Cell::new(0),
            on: std::io::stderr().is_terminal() && bytes > 0,
        }
    }

    fn expect(&self, bytes: u64) {
        self.expected.set(self.expected.get() + bytes);
    }

    fn add(&self, bytes: usize) {
        self.bytes.set(self.bytes.get() + bytes as u64);
        let due = |shown: &Instant| shown.elapsed() >= limits::PROGRESS_PERIOD;
        if self.on && self.shown.borrow().as_ref().is_none_or(due) {
            self.shown.replace(Some(Instant::now()));
            let (sent, expected) = (self.bytes.get(), self.expected.get());
            let rate = sent as f64 / self.started.elapsed().as_secs_f64().max(0.001);
            tell_part!(
                "\r\x1b[Ksent {} of {}, {}/s",
                size(sent),
                size(expected),
                size(rate as u64)
            );
        }
    }

    fn end(&self) {
        if self.on {
            tell_part!("\r\x1b[K");
        }
    }
}
