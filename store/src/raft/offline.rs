//! Describes log entries and memberships of a stopped server, for callers without openraft.

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;

use openraft::EntryPayload;
use trireme_kv::limits;
use trireme_mvcc::command::Command;

use super::log::LogStore;
use super::state_machine::decode_membership;
use super::types::{LogEntry, RaftMembership};
use crate::offline::{LogFilter, LogRecord, LogSummary, describe_command, touches};

/// Returns the positions and vote of a log.
pub(crate) fn summary(log: &LogStore) -> LogSummary {
    let extent = log.extent();
    LogSummary {
        first_index: extent.first_index,
        last_index: extent.last.map_or(0, |id| id.index),
        last_term: extent.last.map_or(0, |id| id.leader_id.term),
        committed_index: extent.committed.map_or(0, |id| id.index),
        vote_term: extent.vote.map_or(0, |vote| vote.leader_id.term),
        voted_for: extent.vote.map_or(0, |vote| vote.leader_id.voted_for),
    }
}

/// Visits the entries that match a filter, in order.
pub(crate) fn visit(
    log: &LogStore,
    filter: &LogFilter,
    mut each: impl FnMut(LogRecord) -> ControlFlow<()>,
) -> io::Result<()> {
    let last = log.extent().last.map_or(0, |id| id.index);
    let mut next = filter.from.unwrap_or(0).max(log.first_index());
    let end = filter.to.unwrap_or(u64::MAX).min(last);
    while next <= end {
        let entries = log.read(next..=end, limits::APPLY_BATCH_BYTES)?;
        if entries.is_empty() {
            break;
        }
        for entry in entries {
            next = entry.log_id.index + 1;
            if let Some(record) = describe(&entry, &filter.prefix)
                && each(record).is_break()
            {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Describes an entry if it touches a key with this prefix. An empty prefix matches every entry.
fn describe(entry: &LogEntry, prefix: &[u8]) -> Option<LogRecord> {
    let (kind, summary) = match &entry.payload {
        EntryPayload::Normal(command) => match Command::decode(command.0.clone()) {
            Ok(command) if !touches(&command, prefix) => return None,
            Ok(command) => describe_command(&command),
            Err(error) => ("Undecodable", error.to_string()),
        },
        _ if !prefix.is_empty() => return None,
        EntryPayload::Blank => ("Blank", "a leader began its term".to_owned()),
        EntryPayload::Membership(membership) => ("Membership", describe_membership(membership)),
    };
    Some(LogRecord {
        index: entry.log_id.index,
        term: entry.log_id.leader_id.term,
        bytes: entry.record.as_ref().map_or(0, bytes::Bytes::len),
        kind,
        summary,
    })
}

/// Describes the members in the applied position of a state.
pub(crate) fn members_of(opaque: &[u8]) -> io::Result<String> {
    Ok(describe_membership(decode_membership(opaque)?.membership()))
}

/// Formats a membership, such as `voters 1 (oar-1), 2 (oar-2); learners 3 (oar-3)`.
fn describe_membership(membership: &RaftMembership) -> String {
    let named = |ids: &mut dyn Iterator<Item = u64>| {
        let texts = ids.map(|id| match membership.get_node(&id) {
            Some(node) => format!("{id} ({})", node.name),
            None => id.to_string(),
        });
        texts.collect::<Vec<_>>().join(", ")
    };
    let configs = membership.get_joint_config();
    let voters: Vec<String> = configs.iter().map(|set| named(&mut set.iter().copied())).collect();
    let all_voters: BTreeSet<u64> = configs.iter().flatten().copied().collect();
    let mut learners = membership
        .nodes()
        .map(|(id, _)| *id)
        .filter(|id| !all_voters.contains(id))
        .peekable();
    // During a change of the voters, a membership has two configurations.
    let mut text = format!("voters {}", voters.join(" -> "));
    if learners.peek().is_some() {
        text += &format!("; learners {}", named(&mut learners));
    }
    text
}
