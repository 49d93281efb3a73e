//! Image archives: names, packing, reading and unpacking. Runtimes pull images from registries; this code never uses
//! the network.
//!
//! The format is an OCI image layout in an uncompressed tar file. Archives of `docker save` are supported too.
//! [`build`] makes images from folders and Containerfiles.

mod ambiguity;
mod archive;
pub mod build;
mod capabilities;
pub(crate) mod credentials;
mod layer;
pub mod pack;
mod pause;
pub(crate) mod provider;
pub(crate) mod pull_records;
mod reference;
mod unpack;

pub use archive::{Archive, ArchiveImage, ImageSettings};
pub use credentials::RegistryCredentials;
pub(crate) use pause::{PAUSE_IMAGE, write_pause_image};
pub(crate) use reference::repository_of;
pub use reference::{is_latest, normalise, runtime_name, short_name};
pub(crate) use unpack::{Attributes, resolve_beneath, unpack_layer};

use crate::paths::UnsafePath;
use std::path::{Path, PathBuf};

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
    pub(crate) fn io(operation: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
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
pub(crate) fn oci_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
