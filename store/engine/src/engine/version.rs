//! Keeps the engine from opening, installing or applying anything of a cluster version that this program does not support.
//!
//! It would compute another state than the other servers (invariant I2). An empty state fits every program, and so do entries
//! without a command: a new cluster raises its version before its first command.

use trireme_mvcc::command::Command;
use trireme_mvcc::machine::Entry;
use trireme_mvcc::meta::load_version;
use trireme_mvcc::storage::Storage;
use trireme_proto::release::UnsupportedVersion;
use trireme_proto::v1::Release;

use super::error::EngineError;

/// Checks a stored state.
pub fn check_state(release: &Release, storage: &impl Storage) -> Result<(), EngineError> {
    match load_version(&storage.snapshot())? {
        Some(version) => Ok(release.supports(version)?),
        None => Ok(()),
    }
}

/// Checks entries that follow a state of `version`.
pub fn check_entries(release: &Release, mut version: u32, entries: &[Entry]) -> Result<(), UnsupportedVersion> {
    for command in entries.iter().filter_map(|entry| entry.command.as_ref()) {
        if let Command::RaiseVersion { to } = command {
            version = version.max(*to);
        }
        release.supports(version)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use trireme_mvcc::machine::{AppliedPosition, StateMachine};
    use trireme_mvcc::memory::MemoryStorage;
    use trireme_mvcc::snapshot::Exporter;
    use trireme_proto::release::own;

    use super::*;
    use crate::engine::Engine;

    fn entry(command: Option<Command>) -> Entry {
        let position = AppliedPosition {
            term: 1,
            index: 1,
            opaque: Bytes::new(),
        };
        Entry { position, command }
    }

    #[test]
    fn commands_need_a_supported_version() {
        let third = Release::from_line("0.3.0 2 3 x86_64").unwrap();
        let raise = |to| entry(Some(Command::RaiseVersion { to }));
        let other = || entry(Some(Command::Compact { revision: 1 }));
        for (version, entries, is_accepted) in [
            (1, vec![entry(None), raise(3), other()], true),
            (1, vec![other(), raise(2)], false),
            (2, vec![other(), raise(3), raise(1), other()], true),
            (3, vec![raise(4)], false),
        ] {
            let checked = check_entries(&third, version, &entries);
            assert_eq!(checked.is_ok(), is_accepted, "{version}: {entries:?}");
        }
    }

    #[test]
    fn a_newer_version_is_neither_applied_nor_installed() {
        let raise = Command::RaiseVersion {
            to: own().newest_cluster_version + 1,
        };
        let engine = Engine::in_memory();
        let applied = engine.apply_chunk([crate::engine::Entry {
            position: entry(None).position,
            command: Some(raise.encode()),
        }]);
        assert!(matches!(applied, Err(EngineError::Version(_))), "{applied:?}");

        let mut newer = StateMachine::open(Arc::new(MemoryStorage::new())).unwrap();
        newer.apply([entry(Some(raise))]).unwrap();
        let view = newer.storage().snapshot();
        let (mut exporter, mut snapshot) = (Exporter::new(&view).unwrap(), Vec::new());
        while let Some(chunk) = exporter.next_chunk().unwrap() {
            snapshot.extend_from_slice(&chunk);
        }
        let installed = engine.install(&mut snapshot.as_slice());
        assert!(matches!(installed, Err(EngineError::Version(_))), "{installed:?}");
        assert_eq!(engine.applied_position(), None);
    }
}
