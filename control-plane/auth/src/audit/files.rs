//! Files with audit records: `audit.log`, and the complete ones before it with their time in the name.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    ops::ControlFlow,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use jiff::Timestamp;
use trireme_base::limits::{AUDIT_BLOCK_BYTES, AUDIT_FILE_MAX_BYTES, AUDIT_FILES_MAX, AUDIT_READ_MAX_BYTES};
use trireme_pki::files::create_private_directory;
use trireme_policy::audit::{AuditFilter, StoredEvent};

const CURRENT: &str = "audit.log";
const COMPLETE_PREFIX: &str = "audit-";
const SUFFIX: &str = ".log";
/// Time by which records can be out of order, in microseconds: requests end at the same time on several threads.
const DISORDER_US: i64 = 5_000_000;

/// The files of one server.
pub(super) struct AuditFiles {
    directory: PathBuf,
    /// The current file and its size in bytes.
    current: Option<(File, u64)>,
}

/// Records that a filter selects.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FoundRecords {
    /// Time in microseconds since 1970 and JSON of each, oldest first.
    pub records: Vec<(i64, Vec<u8>)>,
    /// True if older ones match, too.
    pub is_truncated: bool,
}

impl AuditFiles {
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            current: None,
        }
    }

    /// Appends lines. Begins a new file if they do not fit into the current one.
    pub(super) fn append(&mut self, lines: &[u8], now: Timestamp) -> io::Result<()> {
        let (file, size) = match self.current.take() {
            Some(current) => current,
            None => self.open()?,
        };
        let length = lines.len() as u64;
        let (mut file, mut size) = if size > 0 && size + length > AUDIT_FILE_MAX_BYTES {
            drop(file);
            self.rotate(now)?;
            self.open()?
        } else {
            (file, size)
        };
        file.write_all(lines)?;
        size += length;
        self.current = Some((file, size));
        Ok(())
    }

    fn open(&self) -> io::Result<(File, u64)> {
        create_private_directory(&self.directory).map_err(io::Error::other)?;
        let mut file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .mode(0o600)
            .open(self.directory.join(CURRENT))?;
        let mut size = file.metadata()?.len();
        if size > 0 {
            // A crash can leave half a line.
            let mut last = [0];
            file.seek(SeekFrom::End(-1))?;
            file.read_exact(&mut last)?;
            if last != *b"\n" {
                file.write_all(b"\n")?;
                size += 1;
            }
        }
        Ok((file, size))
    }

    /// Gives the current file its final name, and deletes the oldest ones.
    fn rotate(&self, now: Timestamp) -> io::Result<()> {
        let time = now.strftime("%Y-%m-%dT%H-%M-%S%.3f").to_string();
        let name = format!("{COMPLETE_PREFIX}{time}{SUFFIX}");
        fs::rename(self.directory.join(CURRENT), self.directory.join(name))?;
        let complete = self.complete()?;
        let surplus = complete.len().saturating_sub(AUDIT_FILES_MAX);
        complete[..surplus].iter().try_for_each(fs::remove_file)
    }

    /// Returns the complete files, oldest first.
    fn complete(&self) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name();
            let name = name.to_string_lossy();
            if name.starts_with(COMPLETE_PREFIX) && name.ends_with(SUFFIX) {
                paths.push(self.directory.join(&*name));
            }
        }
        paths.sort();
        Ok(paths)
    }

    /// Opens all files, oldest first.
    pub(super) fn open_all(&self) -> io::Result<Vec<File>> {
        if !self.directory.exists() {
            return Ok(Vec::new());
        }
        let mut paths = self.complete()?;
        paths.extend(Some(self.directory.join(CURRENT)).filter(|path| path.exists()));
        paths.iter().map(File::open).collect()
    }
}

/// Returns the newest records that the filter selects, at most `limit`.
pub(super) fn read(files: Vec<File>, filter: &AuditFilter, limit: usize) -> io::Result<FoundRecords> {
    let mut found = FoundRecords::default();
    let mut bytes = 0;
    for mut file in files.into_iter().rev() {
        let flow = lines_from_end(&mut file, &mut |line| {
            let Some(event) = StoredEvent::parse(line) else {
                return ControlFlow::Continue(());
            };
            let time_us = event.time_us();
            if time_us < filter.since_us - DISORDER_US {
                return ControlFlow::Break(());
            }
            if !filter.matches(&event) {
                return ControlFlow::Continue(());
            }
            if found.records.len() == limit || bytes + line.len() > AUDIT_READ_MAX_BYTES {
                found.is_truncated = true;
                return ControlFlow::Break(());
            }
            bytes += line.len();
            found.records.push((time_us, line.to_vec()));
            ControlFlow::Continue(())
        })?;
        if flow.is_break() {
            break;
        }
    }
    found.records.reverse();
    // Records of the same time keep their order.
    found.records.sort_by_key(|(time_us, _)| *time_us);
    Ok(found)
}

/// Visits the lines of a file, the last one first.
fn lines_from_end(file: &mut File, visit: &mut impl FnMut(&[u8]) -> ControlFlow<()>) -> io::Result<ControlFlow<()>> {
    let mut end = file.seek(SeekFrom::End(0))?;
    // Begin of the line that the last block ended in.
    let mut rest: Vec<u8> = Vec::new();
    while end > 0 {
        let start = end.saturating_sub(AUDIT_BLOCK_BYTES as u64);
        file.seek(SeekFrom::Start(start))?;
        let mut block = vec![0; usize::try_from(end - start).unwrap_or(AUDIT_BLOCK_BYTES)];
        file.read_exact(&mut block)?;
        block.append(&mut rest);
        let first_whole = if start == 0 {
            0
        } else {
            block
                .iter()
                .position(|byte| *byte == b'\n')
                .map_or(block.len(), |at| at + 1)
        };
        let lines = block[first_whole..].rsplit(|byte| *byte == b'\n');
        for line in lines.filter(|line| !line.is_empty()) {
            if visit(line).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        block.truncate(first_whole);
        rest = block;
        end = start;
    }
    Ok(ControlFlow::Continue(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_from_the_end_across_blocks() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("lines");
        let long = "x".repeat(AUDIT_BLOCK_BYTES + 10);
        let lines: Vec<String> = (0..50_000)
            .map(|number| {
                if number == 20_000 {
                    long.clone()
                } else {
                    number.to_string()
                }
            })
            .collect();
        fs::write(&path, lines.join("\n") + "\n").expect("written");
        let mut seen = Vec::new();
        let mut file = File::open(&path).expect("opened");
        let flow = lines_from_end(&mut file, &mut |line| {
            seen.push(String::from_utf8_lossy(line).into_owned());
            ControlFlow::Continue(())
        });
        assert!(flow.expect("read").is_continue());
        seen.reverse();
        assert!(seen == lines);
    }
}
