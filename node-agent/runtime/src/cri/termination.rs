//! Termination messages: a file that the container writes, and that the agent reads after it has ended.

use super::super::TerminationMessage;
use std::collections::BTreeMap;
use std::io::{self, SeekFrom};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use trireme_node_base::limits;
use trireme_node_base::logs::{Formatter, LogOptions};
use trireme_node_base::paths::{create_shared, make_private_directory, open_shared};
use trireme_proto::cri::v1 as cri;

/// Annotation with the path of the file on the host.
const ANNOTATION_PATH: &str = "trireme.io/termination-message-path";
/// Annotation of a container whose log replaces an empty message after a failure.
const ANNOTATION_FROM_LOG: &str = "trireme.io/termination-message-from-log";
/// Writable for containers of every user.
const FILE_MODE: u32 = 0o666;

/// Returns the annotations for finding a container's message.
pub(super) fn annotations(message: &TerminationMessage) -> BTreeMap<String, String> {
    let path = message.host_path.display().to_string();
    let mut annotations = BTreeMap::from([(ANNOTATION_PATH.to_owned(), path)]);
    if message.from_log {
        annotations.insert(ANNOTATION_FROM_LOG.to_owned(), true.to_string());
    }
    annotations
}

/// Creates the empty file.
pub(super) fn make_file(message: &TerminationMessage) -> io::Result<()> {
    if let Some(parent) = message.host_path.parent() {
        make_private_directory(parent)?;
    }
    create_shared(&message.host_path)?;
    std::fs::set_permissions(&message.host_path, std::fs::Permissions::from_mode(FILE_MODE))
}

/// Returns the message of an ended container: the runtime's and the container's. An unreadable file counts as empty.
pub(super) async fn message(annotations: &BTreeMap<String, String>, status: &cri::ContainerStatus) -> String {
    let mut said = match annotations.get(ANNOTATION_PATH) {
        Some(path) => end_of_file(Path::new(path)).await.unwrap_or_default(),
        None => String::new(),
    };
    if said.is_empty() && status.exit_code != 0 && annotations.contains_key(ANNOTATION_FROM_LOG) {
        said = end_of_log(Path::new(&status.log_path)).await.unwrap_or_default();
    }
    match (status.message.as_str(), said.as_str()) {
        ("", _) => said,
        (of_runtime, "") => of_runtime.to_owned(),
        (of_runtime, _) => format!("{of_runtime}: {said}"),
    }
}

async fn end_of_file(path: &Path) -> io::Result<String> {
    let file = File::from_std(open_shared(path)?);
    let (bytes, _) = last_bytes(file, limits::TERMINATION_MESSAGE_MAX_BYTES).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Reads at most `count` bytes at the end of a file. Also returns true if the file has more.
async fn last_bytes(mut file: File, count: u64) -> io::Result<(Vec<u8>, bool)> {
    let start = file.metadata().await?.len().saturating_sub(count);
    file.seek(SeekFrom::Start(start)).await?;
    let mut bytes = Vec::new();
    file.take(count).read_to_end(&mut bytes).await?;
    Ok((bytes, start > 0))
}

async fn end_of_log(path: &Path) -> io::Result<String> {
    let (bytes, is_cut) = last_bytes(File::open(path).await?, limits::TERMINATION_LOG_READ_BYTES).await?;
    // The first record may be incomplete.
    let whole = match bytes.iter().position(|byte| *byte == b'\n').filter(|_| is_cut) {
        Some(end) => &bytes[end + 1..],
        None => &bytes,
    };
    let mut text = Vec::new();
    Formatter::new(LogOptions::default()).feed(whole, &mut text);
    let start = text.len().saturating_sub(limits::TERMINATION_LOG_MAX_BYTES);
    Ok(String::from_utf8_lossy(&text[start..]).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn check(from_log: bool, written: &str, exit_code: i32, of_runtime: &str, expected: &str) {
        let directory = tempfile::tempdir().unwrap();
        let log_path = directory.path().join("0.log");
        std::fs::write(&log_path, "2026-01-01T00:00:01Z stderr F no such table\n").unwrap();
        let message = TerminationMessage {
            container_path: "/dev/termination-log".to_owned(),
            host_path: directory.path().join("termination/web/0"),
            from_log,
        };
        make_file(&message).unwrap();
        std::fs::write(&message.host_path, written).unwrap();
        let status = cri::ContainerStatus {
            exit_code,
            message: of_runtime.to_owned(),
            log_path: log_path.display().to_string(),
            ..Default::default()
        };
        assert_eq!(super::message(&annotations(&message), &status).await, expected);
    }

    #[tokio::test]
    async fn a_container_says_why_it_ended() {
        check(false, "out of seats", 1, "", "out of seats").await;
        check(false, "", 1, "", "").await;
        check(true, "", 1, "", "no such table\n").await;
        check(true, "", 0, "", "").await;
        check(true, "out of seats", 1, "killed", "killed: out of seats").await;
        check(false, "", 128, "no such file", "no such file").await;
        let long = "x".repeat(4_997) + "end";
        check(false, &long, 0, "", &long[5_000 - 4_096..]).await;
    }

    #[tokio::test]
    async fn of_a_long_log_the_end_is_told() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        let text: String = (0..5_000)
            .map(|number| format!("2026-01-01T00:00:01Z stdout F line {number:04}\n"))
            .collect();
        std::fs::write(&path, text).unwrap();
        let end = end_of_log(&path).await.unwrap();
        assert_eq!(end.len(), limits::TERMINATION_LOG_MAX_BYTES);
        assert!(end.ends_with("line 4998\nline 4999\n"), "{end}");
    }
}
