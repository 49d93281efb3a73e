//! Proof that an agent runs on a server's host.
//!
//! A node reports its own addresses and machine id, and NAT can change its source address, so these prove nothing. Instead, the agent
//! listens on an abstract Unix socket (`unix(7)`), which is visible only in the host's network namespace.

use std::io;

use sha2::{Digest, Sha256};
use tokio::net::{UnixListener, UnixStream};

/// Returns the public id of the agent installation with this secret; `None` for an agent that sends no secret.
#[must_use]
pub fn installation_id(secret: &str) -> Option<String> {
    const ID_BYTES: usize = 16;
    (!secret.is_empty()).then(|| hex::encode(&Sha256::digest(secret.as_bytes())[..ID_BYTES]))
}

/// Another agent cannot claim the id: that takes the secret.
fn socket_name(installation_id: &str) -> String {
    format!("\0trireme/agent/{installation_id}")
}

/// Listens on the socket of the installation with this secret. Closes each connection at once.
///
/// # Errors
/// Returns only if the socket fails, such as when its name is in use.
pub async fn listen(secret: &str) -> io::Result<std::convert::Infallible> {
    let listener = UnixListener::bind(socket_name(&installation_id(secret).unwrap_or_default()))?;
    loop {
        listener.accept().await?;
    }
}

/// Returns the user id of the process that listens on this host as the installation, if any does.
pub async fn user_of(installation_id: &str) -> Option<u32> {
    let stream = UnixStream::connect(socket_name(installation_id)).await.ok()?;
    Some(stream.peer_cred().ok()?.uid())
}
