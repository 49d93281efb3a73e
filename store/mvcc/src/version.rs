//! Cluster version: the number that selects formats and the behaviour of `apply`.
//!
//! A command raises it, so all servers switch at the same log index (invariant I2). Code that differs between two versions
//! asks [`State::version`](crate::meta::State::version), never the release of the program.

/// Version of a new state, and of states that were written before there were versions.
pub const FIRST_VERSION: u32 = 1;

/// Cluster version of a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterVersion {
    /// The version.
    pub number: u32,
    /// Log index of the entry that set it; 0 for the first version.
    pub since_index: u64,
}

impl Default for ClusterVersion {
    fn default() -> Self {
        Self {
            number: FIRST_VERSION,
            since_index: 0,
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::command::Command;
    use crate::machine::StateMachine;
    use crate::memory::MemoryStorage;
    use crate::meta::{State, load_version};
    use crate::outcome::Outcome;
    use crate::snapshot::{Exporter, Importer};
    use crate::storage::{Storage, Table, WriteBatch};
    use crate::testing::{entry, put, txn};

    fn machine() -> StateMachine<MemoryStorage> {
        StateMachine::open(Arc::new(MemoryStorage::new())).unwrap()
    }

    fn raise(to: u32) -> Option<Command> {
        Some(Command::RaiseVersion { to })
    }

    #[test]
    fn the_version_changes_at_one_index_and_only_upwards() {
        let (mut raised, mut other) = (machine(), machine());
        let entries = [
            entry(1, raise(1)),
            entry(2, raise(2)),
            entry(3, raise(2)),
            entry(4, raise(1)),
        ];
        let outcomes = raised.apply(entries).unwrap().outcomes;
        assert_eq!(outcomes, [1, 2, 2, 2].map(Outcome::Version));
        let expected = ClusterVersion {
            number: 2,
            since_index: 2,
        };
        assert_eq!(raised.state().version, expected);
        other.apply((1..=4).map(|index| entry(index, None))).unwrap();
        assert_ne!(raised.hash(), other.hash(), "the state hash covers the version");

        let command = raise(300).unwrap();
        assert_eq!(Command::decode(command.encode()), Ok(command));
        assert_eq!(Outcome::decode(outcomes[1].encode()), Ok(Outcome::Version(2)));
    }

    #[test]
    fn the_version_survives_a_snapshot_and_a_new_log() {
        let mut source = machine();
        let entries = [entry(1, Some(txn(vec![put("a", "1")]))), entry(2, raise(2))];
        source.apply(entries).unwrap();
        let (view, target) = (source.storage().snapshot(), Arc::new(MemoryStorage::new()));
        let (mut exporter, mut importer) = (Exporter::new(&view).unwrap(), Importer::new(&*target).unwrap());
        while let Some(chunk) = exporter.next_chunk().unwrap() {
            importer.push(&chunk).unwrap();
        }
        importer.finish().unwrap();
        let mut copy = StateMachine::open(Arc::clone(&target)).unwrap();
        assert_eq!(copy.state(), source.state());
        copy.move_to(entry(9, None).position, 100).unwrap();
        assert_eq!(load_version(&target.snapshot()).unwrap(), Some(2));
    }

    #[test]
    fn the_first_version_is_stored_as_before_there_were_versions() {
        let record = [&[2, 2, 0, 16][..], &[0; 16], &[0, 0, 1, 0, 0]].concat();
        assert_eq!(State::default().encode(), record);
        assert_eq!(State::decode(record.into()), Ok(State::default()));
    }

    #[test]
    fn the_version_of_a_later_release_is_readable() {
        let storage = MemoryStorage::new();
        assert_eq!(load_version(&storage.snapshot()).unwrap(), None);
        let mut batch = WriteBatch::default();
        batch.put(Table::Meta, b"state".to_vec(), vec![3, 2, 0, 77, 5, 0xff, 0xff]);
        storage.write(batch).unwrap();
        assert!(State::load(&storage.snapshot()).is_err());
        assert_eq!(load_version(&storage.snapshot()).unwrap(), Some(77));
    }
}
