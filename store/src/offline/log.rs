//! Describes log entries as text.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use serde::Serialize;
use trireme_mvcc::command::Command;
use trireme_mvcc::types::{KeyRange, Op, Txn};

/// Maximum number of operations in the description of a transaction. The others are counted.
const OPS_NAMED: usize = 4;

/// Selects entries of a log.
#[derive(Debug, Clone, Default)]
pub struct LogFilter {
    /// First index.
    pub from: Option<u64>,
    /// Last index.
    pub to: Option<u64>,
    /// Selects only commands that touch a key with this prefix. If it is empty, all entries match.
    pub prefix: Vec<u8>,
    /// Maximum number of entries. They are the first ones if `from` is set, otherwise the last ones.
    pub limit: usize,
}

/// Description of a log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LogRecord {
    /// Index.
    pub index: u64,
    /// Term of the leader that created it.
    pub term: u64,
    /// Size in the log, in bytes.
    pub bytes: usize,
    /// Kind, such as `Txn` or `Membership`.
    pub kind: &'static str,
    /// Effect of the entry.
    pub summary: String,
}

/// Positions and vote in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LogSummary {
    /// Index of the first remaining entry.
    pub first_index: u64,
    /// Index of the last entry; 0 if there is none.
    pub last_index: u64,
    /// Term of the last entry.
    pub last_term: u64,
    /// Last index that the server knew to be committed. Later entries may be committed, too.
    pub committed_index: u64,
    /// Term of the server's last vote.
    pub vote_term: u64,
    /// Server that it voted for; 0 if it never voted.
    pub voted_for: u64,
}

impl LogFilter {
    /// Collects the selected records of those that `walk` visits.
    pub fn collect<E>(
        &self,
        walk: impl FnOnce(&mut dyn FnMut(LogRecord) -> ControlFlow<()>) -> Result<(), E>,
    ) -> Result<Vec<LogRecord>, E> {
        let mut kept = VecDeque::new();
        if self.limit == 0 {
            return Ok(Vec::new());
        }
        walk(&mut |record| {
            kept.push_back(record);
            match (self.from, kept.len()) {
                (Some(_), count) if count == self.limit => return ControlFlow::Break(()),
                (None, count) if count > self.limit => drop(kept.pop_front()),
                _ => {}
            }
            ControlFlow::Continue(())
        })?;
        Ok(kept.into())
    }
}

/// Converts a key to text, with escapes if it is not printable.
pub(super) fn key_text(key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) if !text.chars().any(char::is_control) => text.to_owned(),
        _ => key.escape_ascii().to_string(),
    }
}

/// Returns the name of a command and a description of its effect.
pub(crate) fn describe_command(command: &Command) -> (&'static str, String) {
    match command {
        Command::Txn { txn, fence_term } => {
            let fence = fence_term.map_or_else(String::new, |term| format!("only in term {term}: "));
            ("Txn", fence + &describe_txn(txn))
        }
        Command::Compact { revision } => ("Compact", format!("up to revision {revision}")),
        Command::LeaseGrant { id, ttl_s } => ("LeaseGrant", format!("lease {id} for {ttl_s} s")),
        Command::LeaseRevoke { id, fence_term: None } => ("LeaseRevoke", format!("lease {id}")),
        Command::LeaseRevoke {
            id,
            fence_term: Some(term),
        } => ("LeaseRevoke", format!("lease {id}, expired in term {term}")),
        Command::LeaseCheckpoint { entries, fence_term: _ } => {
            let texts = entries.iter().take(OPS_NAMED).map(|(id, left_s)| match left_s {
                0 => format!("lease {id} has all of its time"),
                left_s => format!("lease {id} has {left_s} s left"),
            });
            ("LeaseCheckpoint", listed(texts, entries.len()))
        }
        Command::RaiseAlarm(alarm) => (
            "RaiseAlarm",
            format!("{:?} of server {}: {}", alarm.kind, alarm.member, alarm.cause),
        ),
        Command::ClearAlarm { kind, member } => ("ClearAlarm", format!("{kind:?} of server {member}")),
        Command::RaiseVersion { to } => ("RaiseVersion", format!("to cluster version {to}")),
    }
}

fn describe_txn(txn: &Txn) -> String {
    let mut text = match txn.compares.len() {
        0 => String::new(),
        1 => "if 1 condition holds: ".to_owned(),
        count => format!("if {count} conditions hold: "),
    };
    text += &describe_ops(&txn.success);
    if !txn.failure.is_empty() {
        text += &format!("; else: {}", describe_ops(&txn.failure));
    }
    text
}

fn describe_ops(ops: &[Op]) -> String {
    if ops.is_empty() {
        return "nothing".to_owned();
    }
    let texts = ops.iter().take(OPS_NAMED).map(|op| match op {
        Op::Put { key, value, .. } => format!("put {} ({} B)", key_text(key), value.len()),
        Op::Delete { range, .. } => format!("delete {}", range_text(range)),
        Op::Range(request) => format!("read {}", range_text(&request.range)),
        Op::Txn(nested) => format!("({})", describe_txn(nested)),
    });
    listed(texts, ops.len())
}

fn listed(texts: impl Iterator<Item = String>, count: usize) -> String {
    let mut texts: Vec<String> = texts.collect();
    if count > texts.len() {
        texts.push(format!("{} more", count - texts.len()));
    }
    texts.join(", ")
}

fn range_text(range: &KeyRange) -> String {
    let start = key_text(&range.start);
    match &range.end {
        None => start,
        Some(end) if *end == KeyRange::prefix_end(&range.start) => format!("{start}*"),
        Some(end) if end.is_empty() => format!("{start}..."),
        Some(end) => format!("{start}...{}", key_text(end)),
    }
}

/// Returns true if a command names a key with this prefix, or a range that can contain one. An empty prefix matches all
/// commands.
pub(crate) fn touches(command: &Command, prefix: &[u8]) -> bool {
    match command {
        _ if prefix.is_empty() => true,
        Command::Txn { txn, fence_term: _ } => txn_touches(txn, prefix),
        _ => false,
    }
}

fn txn_touches(txn: &Txn, prefix: &[u8]) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        Op::Put { key, .. } => key.starts_with(prefix),
        Op::Delete { range, .. } => range_touches(range, prefix),
        Op::Range(request) => range_touches(&request.range, prefix),
        Op::Txn(nested) => txn_touches(nested, prefix),
    })
}

fn range_touches(range: &KeyRange, prefix: &[u8]) -> bool {
    range.start.starts_with(prefix) || range.contains(prefix)
}

#[cfg(test)]
mod tests {
    use trireme_mvcc::types::{Compare, CompareResult, CompareTarget};

    use super::*;

    fn txn(success: Vec<Op>) -> Command {
        Command::Txn {
            txn: Txn {
                success,
                ..Txn::default()
            },
            fence_term: None,
        }
    }

    fn delete(range: KeyRange) -> Op {
        Op::Delete { range, prev_kv: false }
    }

    #[test]
    fn commands_say_what_they_do() {
        let fenced = Command::Txn {
            txn: Txn {
                compares: vec![Compare {
                    range: KeyRange::key("/a"),
                    result: CompareResult::Equal,
                    target: CompareTarget::ModRevision(0),
                }],
                success: vec![Op::put("/a", "value")],
                failure: vec![],
            },
            fence_term: Some(7),
        };
        let many = (0..6).map(|key| Op::put(vec![b'/', key], "")).collect();
        for (command, expected) in [
            (fenced, "Txn only in term 7: if 1 condition holds: put /a (5 B)"),
            (
                txn(many),
                r"Txn put /\x00 (0 B), put /\x01 (0 B), put /\x02 (0 B), put /\x03 (0 B), 2 more",
            ),
            (txn(vec![]), "Txn nothing"),
            (txn(vec![delete(KeyRange::prefix("/a/"))]), "Txn delete /a/*"),
            (Command::Compact { revision: 9 }, "Compact up to revision 9"),
            (
                Command::LeaseCheckpoint {
                    entries: vec![(1, 0), (2, 30)],
                    fence_term: None,
                },
                "LeaseCheckpoint lease 1 has all of its time, lease 2 has 30 s left",
            ),
        ] {
            let (kind, summary) = describe_command(&command);
            assert_eq!(format!("{kind} {summary}"), expected);
        }
    }

    #[test]
    fn a_prefix_finds_the_commands_that_touch_it() {
        let range = |start: &'static str, end: &'static str| KeyRange {
            start: start.into(),
            end: Some(end.into()),
        };
        for (op, expected) in [
            (Op::put("/a/b", ""), true),
            (Op::put("/b", ""), false),
            (delete(KeyRange::prefix("/")), true),
            (delete(range("/a/x", "/a/y")), true),
            (delete(range("/b", "/c")), false),
            (
                Op::Txn(Box::new(Txn {
                    success: vec![Op::put("/a/b", "")],
                    ..Txn::default()
                })),
                true,
            ),
        ] {
            assert_eq!(touches(&txn(vec![op.clone()]), b"/a/"), expected, "{op:?}");
        }
        assert!(touches(&Command::Compact { revision: 1 }, b""));
        assert!(!touches(&Command::Compact { revision: 1 }, b"/a/"));
    }

    #[test]
    fn a_limit_keeps_the_last_records_or_the_first_from_an_index_on() {
        for (from, limit, expected) in [
            (None, 2, vec![4, 5]),
            (Some(1), 2, vec![1, 2]),
            (None, 9, vec![1, 2, 3, 4, 5]),
            (None, 0, vec![]),
        ] {
            let filter = LogFilter {
                from,
                limit,
                ..LogFilter::default()
            };
            let records = filter.collect(|each| {
                for index in 1..=5 {
                    let record = LogRecord {
                        index,
                        term: 1,
                        bytes: 0,
                        kind: "Blank",
                        summary: String::new(),
                    };
                    if each(record).is_break() {
                        break;
                    }
                }
                Ok::<_, ()>(())
            });
            let indexes: Vec<u64> = records.unwrap().iter().map(|record| record.index).collect();
            assert_eq!(indexes, expected, "from {from:?}, limit {limit}");
        }
    }
}
