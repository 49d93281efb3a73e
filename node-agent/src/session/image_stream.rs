//! Serves a node's images on a stream: lists, imports, removes and exports them.

use prost::Message as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufWriter};
use tokio::sync::mpsc;
use tokio::time::Instant;
use trireme_image::pull_records::PullRecords;
use trireme_image::{Archive, ImageError, ImageInfo, oci_architecture, runtime_name, short_name};
use trireme_node_base::limits;
use trireme_proto::v1::{ImageAction, ImageOperation, NodeImage, NodeImages, StreamChannel, StreamData, StreamOutcome};
use trireme_runtime::{Frame, Runtime, StreamEnds};

/// Size of the pieces in which results are sent, in bytes.
const PIECE_BYTES: usize = 32 * 1024;
/// Size of the buffer for an archive that arrives, in bytes.
const BUFFER_BYTES: usize = 1024 * 1024;
const LISTED_POLL_PERIOD: Duration = Duration::from_millis(20);

/// Works with the images of one node.
pub(crate) struct ImageService {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) records: PullRecords,
    /// Directory for archives that arrive.
    pub(crate) scratch: PathBuf,
}

impl std::fmt::Debug for ImageService {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("ImageService").finish_non_exhaustive()
    }
}

impl ImageService {
    /// Executes an operation. Its results are data for the user.
    pub(crate) async fn serve(self, action: ImageAction, ends: StreamEnds) -> StreamOutcome {
        let done = self.try_serve(&action, ends).await;
        StreamOutcome {
            exit_code: 0,
            error: done.err().unwrap_or_default(),
        }
    }

    async fn try_serve(&self, action: &ImageAction, ends: StreamEnds) -> Result<(), String> {
        let StreamEnds { input, output } = ends;
        let images = match action.operation() {
            ImageOperation::List => self.runtime.images().await.map_err(|error| error.one_line())?,
            ImageOperation::Import => self.import(input).await?,
            ImageOperation::Remove => return self.remove(&action.image).await,
            ImageOperation::Export => return self.export(&action.image, &output).await,
        };
        let images = NodeImages {
            images: images.into_iter().map(node_image).collect(),
        };
        send(&output, &images.encode_to_vec()).await
    }

    async fn import(&self, input: mpsc::Receiver<Frame>) -> Result<Vec<ImageInfo>, String> {
        let archive = self.scratch_file()?;
        receive(input, archive.path()).await?;
        let path = archive.path().to_owned();
        let checked = trireme_task::spawn_blocking(move || check(&path)).await;
        checked.map_err(|error| error.to_string())??;
        let names = self.runtime.import_image(archive.path()).await;
        let mut images = Vec::new();
        for name in names.map_err(|error| error.one_line())? {
            let image = self.listed(&name).await?;
            self.records.note_import(&image.id, &name);
            images.push(image);
        }
        Ok(images)
    }

    /// Waits until the runtime knows an imported image: containerd tells its own parts a moment later.
    async fn listed(&self, name: &str) -> Result<ImageInfo, String> {
        let deadline = Instant::now() + limits::IMAGE_LISTED_TIMEOUT;
        loop {
            let found = self.runtime.image(name).await.map_err(|error| error.one_line())?;
            match found {
                Some(info) => {
                    let names = vec![name.to_owned()];
                    return Ok(ImageInfo { names, ..info });
                }
                None if Instant::now() < deadline => tokio::time::sleep(LISTED_POLL_PERIOD).await,
                None => {
                    return Err(format!(
                        "the container runtime does not list {} after its import",
                        short_name(name)
                    ));
                }
            }
        }
    }

    async fn remove(&self, image: &str) -> Result<(), String> {
        let found = self.runtime.image(image).await.map_err(|error| error.one_line())?;
        let Some(found) = found else {
            return Err(format!("image {image} is not on this node"));
        };
        let inventory = self.runtime.inventory().await.map_err(|error| error.one_line())?;
        let name = runtime_name(image).map_err(|error| error.to_string())?;
        let is_same = |other: &str| runtime_name(other).is_ok_and(|other| other == name);
        let mut containers = inventory.containers.iter();
        if let Some(user) = containers.find(|info| info.image_id == found.id || is_same(&info.image)) {
            let (namespace, pod) = (&user.pod.namespace, &user.pod.name);
            return Err(format!(
                "image {image} is used by pod {namespace}/{pod}; delete the pod first"
            ));
        }
        self.runtime.remove_image(image).await.map_err(|error| error.one_line())
    }

    async fn export(&self, image: &str, output: &mpsc::Sender<Frame>) -> Result<(), String> {
        let found = self.runtime.image(image).await.map_err(|error| error.one_line())?;
        if found.is_none() {
            let pulled = self.runtime.pull_image(image, None).await;
            pulled.map_err(|error| error.one_line())?;
        }
        let archive = self.scratch_file()?;
        let exported = self.runtime.export_image(image, archive.path()).await;
        exported.map_err(|error| error.one_line())?;
        let read_error = |error: std::io::Error| format!("cannot read the exported archive: {error}");
        let mut file = tokio::fs::File::open(archive.path()).await.map_err(read_error)?;
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            let count = file.read(&mut piece).await.map_err(read_error)?;
            if count == 0 {
                return Ok(());
            }
            send(output, &piece[..count]).await?;
        }
    }

    fn scratch_file(&self) -> Result<NamedTempFile, String> {
        let made = trireme_node_base::paths::make_private_directory(&self.scratch)
            .and_then(|()| NamedTempFile::new_in(&self.scratch));
        made.map_err(|error| format!("cannot create a file in {}: {error}", self.scratch.display()))
    }
}

fn node_image(info: ImageInfo) -> NodeImage {
    NodeImage {
        id: info.id,
        names: info.names,
        size_bytes: info.size_bytes,
    }
}

async fn send(output: &mpsc::Sender<Frame>, data: &[u8]) -> Result<(), String> {
    for piece in data.chunks(PIECE_BYTES) {
        let frame = Frame::Data(StreamData {
            channel: StreamChannel::Stdout.into(),
            data: bytes::Bytes::copy_from_slice(piece),
        });
        output.send(frame).await.map_err(|_| "the client has gone".to_owned())?;
    }
    Ok(())
}

/// Writes what the user sends to a file.
async fn receive(mut input: mpsc::Receiver<Frame>, path: &Path) -> Result<(), String> {
    let write_error = |error: std::io::Error| format!("cannot write {}: {error}", path.display());
    let file = tokio::fs::File::create(path).await.map_err(write_error)?;
    let mut file = BufWriter::with_capacity(BUFFER_BYTES, file);
    let mut size = 0;
    loop {
        match input.recv().await {
            Some(Frame::Data(StreamData { data, .. })) => {
                size += data.len() as u64;
                if size > limits::IMAGE_ARCHIVE_MAX_BYTES {
                    return Err(format!(
                        "the archive has more than {} bytes",
                        limits::IMAGE_ARCHIVE_MAX_BYTES
                    ));
                }
                file.write_all(&data).await.map_err(write_error)?;
            }
            Some(Frame::End(_)) => return file.flush().await.map_err(write_error),
            Some(_) => {}
            None => return Err("the connection ended before the archive was complete".to_owned()),
        }
    }
}

/// Refuses images that cannot run here: a runtime would import them without a word.
fn check(archive: &Path) -> Result<(), String> {
    let images = Archive::open(archive).and_then(|archive| archive.images());
    let own = oci_architecture();
    for image in images.map_err(|error: ImageError| trireme_node_base::message::error_chain(&error))? {
        let name = image
            .names
            .first()
            .map_or("an image without a name", |name| short_name(name));
        if image.names.is_empty() {
            return Err("the archive has an image without a name".to_owned());
        }
        if !image.architecture.is_empty() && image.architecture != own {
            return Err(format!("{name} is for {}, and this node is {own}", image.architecture));
        }
    }
    Ok(())
}
