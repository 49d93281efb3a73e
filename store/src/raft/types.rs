//! Type configuration of openraft, and the log entry.
//!
//! Terms are those of classic Raft: at most one leader per term (`leader_id_std`). So a log id is a pair of term and
//! index, and a term identifies a leadership, which fences rely on. The choice is part of the disk and wire formats and
//! cannot change.

use std::fmt;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_std;
use openraft::{EntryPayload, Membership};
use serde::{Deserialize, Serialize};
use trireme_mvcc::outcome::Outcome;

openraft::declare_raft_types!(
    /// Type configuration for openraft.
    pub(crate) TypeConfig:
        D = Command,
        R = Reply,
        NodeId = u64,
        Node = MemberNode,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        Vote = openraft::impls::Vote<leader_id_std::LeaderId<u64, u64>>,
        Payload = EntryPayload<Command, u64, MemberNode>,
        Entry = LogEntry,
        AsyncRuntime = super::runtime::Runtime,
);

/// Leader that proposed an entry. The term identifies it.
pub(crate) type CommittedLeaderId = openraft::alias::CommittedLeaderIdOf<TypeConfig>;
/// Term and index of a log entry.
pub(super) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
/// Payload of a log entry.
pub(crate) type Payload = EntryPayload<Command, u64, MemberNode>;
/// Voters and learners with their addresses.
pub(crate) type RaftMembership = Membership<u64, MemberNode>;
/// Membership with the log id of its entry.
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// Metadata of a snapshot.
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// Creates a log id.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}

/// Server in the membership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberNode {
    /// Server name.
    pub name: String,
    /// Address for clients, `host:port`.
    pub api_address: String,
    /// Address for other servers, `host:port`.
    pub peer_address: String,
}

/// Encoded command of the state machine. openraft does not interpret it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Command(pub(crate) Bytes);

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({} bytes)", self.0.len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Result of an entry; empty for entries without a command.
///
/// openraft passes it from `apply` to the proposer on the same server, so it is never serialized.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reply {
    /// Result of the command.
    #[serde(skip)]
    pub(crate) outcome: Option<Outcome>,
}

/// Log entry.
///
/// `record` is the encoded entry, as in the log file and on the wire. It is created once, and the payload is a slice of
/// it, so cloning an entry copies nothing.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LogEntry {
    /// Term and index.
    pub(crate) log_id: LogId,
    pub(crate) payload: Payload,
    /// Encoded entry, once created.
    #[serde(skip)]
    pub(crate) record: Option<Bytes>,
}

impl PartialEq for LogEntry {
    fn eq(&self, other: &Self) -> bool {
        self.log_id == other.log_id && self.payload == other.payload
    }
}

impl fmt::Debug for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogEntry")
            .field("log_id", &self.log_id)
            .field("payload", &self.payload)
            .finish()
    }
}

impl fmt::Display for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.log_id, self.payload)
    }
}

impl RaftEntry for LogEntry {
    type CommittedLeaderId = CommittedLeaderId;
    type Payload = Payload;

    fn new(log_id: LogId, payload: Payload) -> Self {
        Self {
            log_id,
            payload,
            record: None,
        }
    }

    fn log_id_parts(&self) -> (&CommittedLeaderId, u64) {
        (&self.log_id.leader_id, self.log_id.index)
    }

    fn set_log_id(&mut self, new: LogId) {
        // The record contains the old log id, so it is invalid.
        self.log_id = new;
        self.record = None;
    }

    fn get_membership(&self) -> Option<RaftMembership> {
        match &self.payload {
            EntryPayload::Membership(membership) => Some(membership.clone()),
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        }
    }
}
