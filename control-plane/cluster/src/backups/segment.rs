//! Content of a log segment: a header with times, then committed entries. Each message follows its length in four bytes.
//!
//! Entries carry no time. The server that writes a segment notes when it has applied which index, and with which state hash.

use std::io::{self, Read, Write};

use prost::Message;
use trireme_base::limits::{BACKUP_MARKS_MAX, BACKUP_SEGMENT_MESSAGE_MAX_BYTES};
use trireme_kv::limits::APPLY_BATCH_BYTES;
use trireme_store::{AsideState, CommittedEntry};

use super::problem::with_causes;

/// State of a server at one time.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Mark {
    /// Milliseconds since 1970. It is read after the index, so no entry up to the index is younger.
    #[prost(int64, tag = "1")]
    pub(super) time_ms: i64,
    #[prost(uint64, tag = "2")]
    pub(super) index: u64,
    #[prost(string, tag = "3")]
    pub(super) state_hash: String,
}

/// Header of a segment.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Marks {
    /// Time since which the server was up to date and has noted every change.
    #[prost(int64, tag = "1")]
    pub(super) complete_since_ms: i64,
    /// Oldest first. The last one has the segment's last index.
    #[prost(message, repeated, tag = "2")]
    pub(super) marks: Vec<Mark>,
}

impl Marks {
    /// Adds a mark, unless nothing has changed. Forgets the older half if there are too many.
    pub(super) fn note(&mut self, mark: Mark) {
        if self.marks.last().is_none_or(|last| last.index != mark.index) {
            self.marks.push(mark);
        }
        if self.marks.len() > BACKUP_MARKS_MAX {
            self.marks.drain(..BACKUP_MARKS_MAX / 2);
            self.complete_since_ms = self.complete_since_ms.max(self.marks[0].time_ms);
        }
    }
}

/// Result of applying one segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Replayed {
    /// Time of the last applied change; `None` if the state was that far already.
    pub(super) changed_at_ms: Option<i64>,
    /// True if the segment has changes after the wanted time.
    pub(super) has_later: bool,
    /// True if the marks are complete at the wanted time.
    pub(super) is_exact: bool,
}

pub(super) fn write_message(output: &mut impl Write, message: &impl Message) -> io::Result<()> {
    let bytes = message.encode_to_vec();
    output.write_all(&u32::try_from(bytes.len()).map_err(io::Error::other)?.to_be_bytes())?;
    output.write_all(&bytes)
}

fn damaged(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

fn read_message<M: Message + Default>(input: &mut impl Read) -> io::Result<M> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > BACKUP_SEGMENT_MESSAGE_MAX_BYTES {
        return Err(damaged("a message in it is too large"));
    }
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes)?;
    M::decode(&bytes[..]).map_err(|error| damaged(error.to_string()))
}

/// Applies the entries of a segment that were applied until `at_ms`, and compares the state hash. Blocking.
pub(super) fn replay(input: &mut impl Read, state: &mut AsideState, at_ms: i64) -> io::Result<Replayed> {
    let header: Marks = read_message(input)?;
    let reached = header.marks.iter().take_while(|mark| mark.time_ms <= at_ms).count();
    let mut replayed = Replayed {
        changed_at_ms: None,
        has_later: reached < header.marks.len(),
        is_exact: header.complete_since_ms <= at_ms,
    };
    let mut applied = state.state_hash().0;
    let Some(target) = header.marks[..reached].last().filter(|mark| mark.index > applied) else {
        return Ok(replayed);
    };
    let (mut batch, mut batch_bytes) = (Vec::new(), 0);
    while applied < target.index {
        let entry: CommittedEntry = read_message(input)?;
        if entry.index <= applied {
            continue;
        }
        applied = entry.index;
        batch_bytes += entry.encoded_len();
        batch.push(entry);
        if batch_bytes >= APPLY_BATCH_BYTES || applied >= target.index {
            let done = state.apply(std::mem::take(&mut batch));
            done.map_err(|error| io::Error::other(with_causes(&error)))?;
            batch_bytes = 0;
        }
    }
    if state.state_hash() != (target.index, target.state_hash.clone()) {
        return Err(damaged("it does not lead to the state hash that the cluster had"));
    }
    replayed.changed_at_ms = Some(target.time_ms);
    Ok(replayed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_bounded_and_fit_into_a_header() {
        let mut marks = Marks::default();
        let mark = |index: usize| Mark {
            time_ms: i64::MAX / 2,
            index: u64::MAX - index as u64,
            state_hash: "0".repeat(32),
        };
        for index in 0..BACKUP_MARKS_MAX {
            marks.note(mark(index));
            marks.note(mark(index));
        }
        assert_eq!((marks.marks.len(), marks.complete_since_ms), (BACKUP_MARKS_MAX, 0));
        let mut header = Vec::new();
        write_message(&mut header, &marks).unwrap();
        assert!(read_message::<Marks>(&mut &header[..]).unwrap() == marks);
        marks.note(mark(BACKUP_MARKS_MAX));
        assert!(marks.marks.len() < BACKUP_MARKS_MAX && marks.complete_since_ms > 0);
    }

    #[test]
    fn a_long_message_is_refused_before_it_is_read() {
        let length = u32::try_from(BACKUP_SEGMENT_MESSAGE_MAX_BYTES + 1).unwrap();
        let error = read_message::<Marks>(&mut &length.to_be_bytes()[..]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
