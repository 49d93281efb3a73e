//! Names of backups and log segments. A name says all that retention and restore need, so there is no index file.
//!
//! - `CLUSTER-TIME-sSERVER-INDEX.backup` is a verified backup. One that could not be verified ends with `.unverified`.
//! - `CLUSTER-TIME-sSERVER-FIRST-LAST.log` is a log segment. With it, all writes before `TIME` are saved.

use jiff::Timestamp;

use super::timestamp;

/// Characters of the cluster's id in a name.
const CLUSTER_CHARS: usize = 8;

/// A file in a backup directory or a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeptFile {
    /// Beginning of the cluster's id.
    pub(super) cluster: String,
    /// Milliseconds since 1970.
    pub(super) time_ms: i64,
    /// Raft id of the server that wrote it.
    pub(super) server: u64,
    /// Index of the last log entry that it includes.
    pub(super) index: u64,
    pub(super) content: Content,
    pub(super) bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Verified,
    Unverified,
    /// Entries from `first` on. An idle cluster has segments without entries.
    Log {
        first: u64,
    },
}

/// Returns the part of a cluster's id that names contain.
pub(super) fn short_cluster_id(id: &str) -> String {
    id.chars()
        .filter(char::is_ascii_alphanumeric)
        .take(CLUSTER_CHARS)
        .collect()
}

impl KeptFile {
    /// Returns `None` for all other files, which are never touched.
    pub(super) fn parse(name: &str, bytes: u64) -> Option<Self> {
        let (stem, extension) = name.rsplit_once('.')?;
        let parts: Vec<&str> = stem.split('-').collect();
        let (content, index) = match (extension, parts.get(3..)?) {
            ("backup", [index]) => (Content::Verified, index),
            ("unverified", [index]) => (Content::Unverified, index),
            ("log", [first, last]) => {
                let first = first.parse().ok()?;
                (Content::Log { first }, last)
            }
            _ => return None,
        };
        let file = Self {
            cluster: short_cluster_id(parts[0]),
            time_ms: parse_time(parts[1])?.as_millisecond(),
            server: parts[2].strip_prefix('s')?.parse().ok()?,
            index: index.parse::<u64>().ok().filter(|index| *index < u64::MAX)?,
            content,
            bytes,
        };
        (file.name() == name).then_some(file)
    }

    pub(super) fn name(&self) -> String {
        let time = timestamp(self.time_ms).strftime("%Y%m%dT%H%M%S").to_string();
        let fraction = self.time_ms.rem_euclid(1_000);
        let head = format!("{}-{time}.{fraction:03}Z-s{}", self.cluster, self.server);
        match self.content {
            Content::Verified => format!("{head}-{}.backup", self.index),
            Content::Unverified => format!("{head}-{}.unverified", self.index),
            Content::Log { first } => format!("{head}-{first}-{}.log", self.index),
        }
    }

    pub(super) fn is_backup(&self) -> bool {
        !matches!(self.content, Content::Log { .. })
    }

    /// Position in the cluster's history. The index comes first, because a clock can be wrong.
    pub(super) fn order(&self) -> (u64, i64) {
        (self.index, self.time_ms)
    }
}

fn parse_time(text: &str) -> Option<Timestamp> {
    let (year, month, day) = (text.get(..4)?, text.get(4..6)?, text.get(6..8)?);
    let (hour, minute, rest) = (text.get(9..11)?, text.get(11..13)?, text.get(13..)?);
    format!("{year}-{month}-{day}T{hour}:{minute}:{rest}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_names_are_read() {
        for name in [
            "1a2b3c4d-20261226T060000.000Z-s2-77.backup",
            "1a2b3c4d-20261226T060000.120Z-s2-77.unverified",
            "1a2b3c4d-20261226T060100.005Z-s13-78-77.log",
        ] {
            assert_eq!(KeptFile::parse(name, 1).unwrap().name(), name);
        }
        for name in [
            "monday.backup",
            "backup.part",
            "1a2b3c4d-20261226T060000.000Z-s2-077.backup",
            "1a2b3c4d-20261326T060000.000Z-s2-77.backup",
            "1a2b3c4d-20261226T060000.000Z-s2-77.log",
            "../1a2b3c4d-20261226T060000.000Z-s2-77.backup",
            "1a2b3c4d-2026é226T060000.000Z-s2-77.backup",
        ] {
            assert_eq!(KeptFile::parse(name, 1), None, "{name}");
        }
    }
}
