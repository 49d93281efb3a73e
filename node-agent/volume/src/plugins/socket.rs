//! Unix sockets of plugins.
//!
//! The kernel accepts socket paths of up to 107 bytes, and data directories can be long. So each socket is used by way of its
//! opened directory.

use hyper_util::rt::TokioIo;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use tokio::net::{UnixListener, UnixStream};
use tonic::transport::{Channel, Endpoint, Uri};

/// Returns a short path to a socket. It is valid while the returned directory is open.
fn shortened(socket: &Path) -> io::Result<(File, PathBuf)> {
    let (Some(directory), Some(name)) = (socket.parent(), socket.file_name()) else {
        return Err(io::Error::other(format!("{} names no socket", socket.display())));
    };
    let directory = File::open(directory)?;
    let path = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd())).join(name);
    Ok((directory, path))
}

/// Returns a connection to the plugin at a socket. It connects when first used, and again after the plugin was restarted.
pub(super) fn channel(socket: &Path) -> Channel {
    let socket = socket.to_owned();
    let connector = tower::service_fn(move |_: Uri| {
        let socket = socket.clone();
        async move {
            let (_directory, path) = shortened(&socket)?;
            UnixStream::connect(path).await.map(TokioIo::new)
        }
    });
    // The connector uses the socket and ignores this address.
    Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector)
}

/// Listens on a socket. Replaces one that an earlier agent has left.
pub(super) fn listen(socket: &Path) -> io::Result<UnixListener> {
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let (_directory, path) = shortened(socket)?;
    UnixListener::bind(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_socket_can_have_a_long_path() {
        let directory = tempfile::tempdir().unwrap();
        let deep = directory.path().join("d".repeat(100));
        std::fs::create_dir(&deep).unwrap();
        let socket = deep.join("plugin.sock");
        for _ in 0..2 {
            let listener = listen(&socket).unwrap();
            let (_directory, path) = shortened(&socket).unwrap();
            let (connected, accepted) = tokio::join!(UnixStream::connect(path), listener.accept());
            assert!(connected.is_ok() && accepted.is_ok());
        }
    }
}
