//! Plugins for the tests: a storage driver that follows the specification of CSI, with a registrar that behaves like the stock
//! one, and a device plugin. They run in the process of a test, or in pods by the program `test-plugins`.
#![forbid(unsafe_code)]

pub mod devices;
pub mod mounts;
pub mod registrar;
pub mod storage;

use std::{io, path::Path};

use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;

/// Listens on a socket. Replaces an old one.
pub fn listen(socket: &Path) -> io::Result<UnixListenerStream> {
    if let Some(directory) = socket.parent() {
        std::fs::create_dir_all(directory)?;
    }
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    UnixListener::bind(socket).map(UnixListenerStream::new)
}
