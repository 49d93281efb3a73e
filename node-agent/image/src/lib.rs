//! Image archives: names, packing, reading and unpacking. Runtimes pull images from registries; this code never uses
//! the network.
//!
//! The format is an OCI image layout in an uncompressed tar file. Archives of `docker save` are supported too.
//! [`build`] makes images from folders and Containerfiles.

mod ambiguity;
mod archive;
pub mod build;
mod capabilities;
pub mod credentials;
mod layer;
pub mod pack;
mod pause;
pub mod provider;
pub mod pull_records;
mod reference;
mod unpack;

use std::path::{Path, PathBuf};

pub use archive::{Archive, ArchiveImage, ImageSettings};
pub use credentials::RegistryCredentials;
pub use pause::{PAUSE_IMAGE, write_pause_image};
pub use reference::{is_latest, normalise, repository_of, runtime_name, short_name};
use trireme_node_base::paths::UnsafePath;
pub use unpack::resolve_beneath;
pub(crate) use unpack::{Attributes, unpack_layer};

/// Error while creating or reading an image archive.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// A file operation failed.
    #[error("cannot {operation} {path}")]
    Io {
        /// Operation that failed.
        operation: &'static str,
        /// Path of the file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The archive violates the format.
    #[error("the archive is malformed: {detail}")]
    Malformed {
        /// Description of the problem.
        detail: String,
    },
    /// The archive uses an unsupported feature.
    #[error("the archive uses an unsupported feature: {detail}")]
    Unsupported {
        /// Name of the feature.
        detail: String,
    },
    /// A limit is exceeded.
    #[error("the image is too large: {detail}")]
    TooLarge {
        /// Description of the limit.
        detail: String,
    },
    /// The image contains a path outside its root.
    #[error("the image has a file outside its root")]
    Outside(#[from] UnsafePath),
    /// Content does not match its digest.
    #[error("content of {digest} does not match its digest")]
    Digest {
        /// Expected digest.
        digest: String,
    },
    /// An image name is invalid.
    #[error("{name:?} is not an image name")]
    Name {
        /// The invalid name.
        name: String,
    },
}

impl ImageError {
    /// Returns a function for `map_err` that adds the operation and the path to an I/O error.
    pub fn io(operation: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io {
            operation,
            path,
            source,
        }
    }

    pub(crate) fn malformed(detail: impl Into<String>) -> Self {
        Self::Malformed { detail: detail.into() }
    }
}

/// Returns this machine's processor as images name it.
pub fn oci_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// An image in the runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageInfo {
    /// Its content id.
    pub id: String,
    /// Its names with tags.
    pub names: Vec<String>,
    /// Its names with digests. Empty for an image that was imported rather than pulled.
    pub digests: Vec<String>,
    /// Default user of its containers.
    pub user: ImageUser,
    /// Its size on disk, in bytes; 0 if it is not known.
    pub size_bytes: u64,
    /// The runtime needs it.
    pub is_pinned: bool,
}

/// Default user of an image's containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageUser {
    /// User id. 0 if the image sets none.
    Id(i64),
    /// User name, which only the image's own files can resolve.
    Name(String),
}

impl ImageUser {
    /// Parses an image's setting, such as `1000:1000`, `nobody`, or an empty string.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let user = text.split(':').next().unwrap_or_default();
        match user.parse() {
            Ok(id) => Self::Id(id),
            Err(_) if user.is_empty() => Self::Id(0),
            Err(_) => Self::Name(user.to_owned()),
        }
    }
}
