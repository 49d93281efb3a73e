//! File for a snapshot that is being received. Writes run on the blocking pool, or inline in a simulation.

use std::fs::OpenOptions;
use std::io;
use std::path::Path;

use tokio::io::AsyncWriteExt;

/// File for a snapshot that is being received.
#[derive(Debug)]
pub(crate) enum PartFile {
    Pool(tokio::fs::File),
    Spot(std::fs::File),
}

impl PartFile {
    /// Opens the file, truncated or for appending.
    pub(crate) async fn open(path: &Path, append: bool) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.create(true).truncate(!append).append(append).write(true);
        if trireme_engine::simulation::is_simulated() {
            return options.open(path).map(Self::Spot);
        }
        let file = tokio::fs::OpenOptions::from(options).open(path).await?;
        Ok(Self::Pool(file))
    }

    pub(crate) async fn write_all(&mut self, piece: &[u8]) -> io::Result<()> {
        match self {
            Self::Pool(file) => file.write_all(piece).await,
            Self::Spot(file) => io::Write::write_all(file, piece),
        }
    }

    /// Waits until all writes are done.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Pool(file) => file.flush().await,
            Self::Spot(file) => io::Write::flush(file),
        }
    }
}
