//! Validates a received snapshot before openraft installs it.

use std::io;

use trireme_engine::{blocking, engine};

use super::snapshot::ReceivedSnapshot;
use super::state_machine::position_log_id;
use super::types::LogId;

/// Checks the whole snapshot, and that its position is the announced one. A failed installation would end the server
/// (I9).
///
/// # Errors
/// An invalid snapshot, or any error of the file system.
pub(super) async fn checked(received: ReceivedSnapshot, announced: Option<LogId>) -> io::Result<ReceivedSnapshot> {
    let check = move || {
        let header = engine::verify_snapshot(&mut received.open()?).map_err(io::Error::other)?;
        let found = header.position.as_ref().map(position_log_id);
        if found == announced {
            return Ok(received);
        }
        Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the snapshot is of {found:?}, but was announced as of {announced:?}"),
        ))
    };
    blocking::run(check)
        .await
        .unwrap_or_else(|error| Err(io::Error::other(error)))
}
