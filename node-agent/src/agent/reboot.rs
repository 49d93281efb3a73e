//! Notices that the machine was restarted since the last agent ran.

use std::io;
use std::path::Path;
use trireme_node_base::events::PodEvent;
use trireme_node_base::paths::replace_file;

const FILE_NAME: &str = "boot-id";
const FILE_MODE: u32 = 0o600;

/// Returns the event for a restart of the machine, and notes the present boot in the agent's directory.
pub(super) fn event(directory: &Path, node: &str, boot_id: &str) -> io::Result<Option<PodEvent>> {
    let file = directory.join(FILE_NAME);
    let before = match std::fs::read_to_string(&file) {
        Ok(text) => Some(text),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    if before.as_deref() == Some(boot_id) {
        return Ok(None);
    }
    // An agent must start with a full disk, because it is the agent that makes room.
    if let Err(error) = replace_file(&file, boot_id.as_bytes(), FILE_MODE) {
        tracing::warn!(%error, "cannot note the machine's boot id");
    }
    let message = format!("Node {node} has been rebooted, boot id: {boot_id}");
    Ok(before.map(|_| PodEvent::warning("Rebooted", message)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_boot_is_told_once() {
        let directory = tempfile::tempdir().unwrap();
        let told = |boot: &str| event(directory.path(), "n1", boot).unwrap().map(|event| event.message);
        assert_eq!(told("one"), None, "the first agent knows no other boot");
        assert_eq!(told("one"), None);
        let message = "Node n1 has been rebooted, boot id: two";
        assert_eq!(told("two").as_deref(), Some(message));
        assert_eq!(told("two"), None);
        let obstacle = format!("{FILE_NAME}.{}.new", std::process::id());
        std::fs::create_dir(directory.path().join(obstacle)).unwrap();
        assert!(told("three").is_some(), "a failed write does not stop the agent");
    }
}
