//! Reads and rotates container logs in the format that all Kubernetes runtimes share. Supports the last lines, a start
//! time, timestamps, following, and the previous run.

use crate::limits;
use crate::log_directory::LogDirectory;
use crate::paths::UnsafePath;
use crate::pod_spec::PodIdentity;
use crate::time::Moment;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io;
use std::path::{Path, PathBuf};
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, SeekFrom};

/// Block size for finding the last lines from the end of a file, in bytes.
const TAIL_BLOCK_BYTES: u64 = 64 * 1024;
/// Length of a record's time, stream and tag at most, in bytes.
const RECORD_HEAD_MAX_BYTES: u64 = 64;

/// Options for reading a log.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogOptions {
    /// Only this many lines from the end.
    pub tail_lines: Option<u64>,
    /// Only lines since this time.
    pub since: Option<Moment>,
    /// Start each line with its time.
    pub timestamps: bool,
}

/// One record of a log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    /// Time at which it was written.
    pub(crate) time: &'a str,
    /// The line continues in the next record.
    pub(crate) partial: bool,
    /// The text, without a line break.
    pub(crate) text: &'a [u8],
}

/// Parses a line of a log file. Returns `None` if it has another format.
pub(crate) fn parse_record(line: &[u8]) -> Option<Record<'_>> {
    let mut fields = line.splitn(4, |byte| *byte == b' ');
    let time = std::str::from_utf8(fields.next()?).ok()?;
    let _stream = fields.next()?;
    let tag = fields.next()?;
    Some(Record {
        time,
        partial: tag == b"P",
        text: fields.next().unwrap_or_default(),
    })
}

/// Formats the bytes of a log file for users. Accepts pieces, and keeps an incomplete line.
#[derive(Debug)]
pub struct Formatter {
    options: LogOptions,
    pending: Vec<u8>,
    /// The last record ended in the middle of a line.
    in_line: bool,
}

impl Formatter {
    /// Creates a formatter at the start of a line.
    pub fn new(options: LogOptions) -> Self {
        Self {
            options,
            pending: Vec::new(),
            in_line: false,
        }
    }

    /// Processes bytes of the file and appends formatted lines to `output`.
    pub fn feed(&mut self, bytes: &[u8], output: &mut Vec<u8>) {
        self.pending.extend_from_slice(bytes);
        let pending = std::mem::take(&mut self.pending);
        let mut rest = pending.as_slice();
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            self.format(&rest[..end], output);
            rest = &rest[end + 1..];
        }
        self.pending = rest.to_vec();
    }

    fn format(&mut self, line: &[u8], output: &mut Vec<u8>) {
        // Pass on lines of another format instead of hiding them.
        let Some(record) = parse_record(line) else {
            output.extend_from_slice(line);
            output.push(b'\n');
            return;
        };
        if let Some(since) = self.options.since
            && Moment::parse(record.time).is_some_and(|time| time < since)
        {
            return;
        }
        if self.options.timestamps && !self.in_line {
            output.extend_from_slice(with_nanoseconds(record.time).as_bytes());
            output.push(b' ');
        }
        output.extend_from_slice(record.text);
        self.in_line = record.partial;
        if !record.partial {
            output.push(b'\n');
        }
    }
}

/// Returns an RFC 3339 time with nine decimals, so that lines sort as text. Runtimes drop the last zeros.
fn with_nanoseconds(time: &str) -> String {
    let Some((seconds, rest)) = time.split_at_checked("2026-01-01T00:00:00".len()) else {
        return time.to_owned();
    };
    let rest = rest.strip_prefix('.').unwrap_or(rest);
    let zone = rest.trim_start_matches(|character: char| character.is_ascii_digit());
    let fraction = rest.strip_suffix(zone).unwrap_or_default();
    format!("{seconds}.{fraction:0<9}{zone}")
}

/// Returns the log file of the container's current or previous run, or `None` if there is no such run.
///
/// # Errors
/// Fails if a name is not a plain file name.
pub fn log_file(
    logs: &LogDirectory,
    pod: &PodIdentity,
    (container, attempt): (&str, Option<u32>),
    previous: bool,
) -> Result<Option<PathBuf>, UnsafePath> {
    let wanted = match (attempt, previous) {
        (Some(attempt), false) => attempt,
        (Some(attempt), true) if attempt > 0 => attempt - 1,
        _ => return Ok(None),
    };
    logs.of_container(pod, container, wanted).map(Some)
}

/// Reads a log file that may be rotated at the same time.
#[derive(Debug)]
pub struct LogReader {
    path: PathBuf,
    file: File,
    /// Inode of `file`, to detect a rotation.
    inode: u64,
    /// `file` was rotated, and the runtime no longer writes to it.
    is_settled: bool,
    formatter: Formatter,
}

impl LogReader {
    /// Opens a log at the position that the options define.
    ///
    /// # Errors
    /// Fails if the file does not exist or cannot be read.
    pub async fn open(path: &Path, options: LogOptions) -> io::Result<Self> {
        let mut file = File::open(path).await?;
        let start = match options.tail_lines {
            Some(lines) => tail_start(&mut file, lines).await?,
            None => 0,
        };
        file.seek(SeekFrom::Start(start)).await?;
        let inode = inode(&file.metadata().await?);
        Ok(Self {
            path: path.to_owned(),
            file,
            inode,
            is_settled: false,
            formatter: Formatter::new(options),
        })
    }

    /// Returns the next formatted bytes, or none at the current end.
    pub async fn next(&mut self) -> io::Result<Vec<u8>> {
        let mut output = Vec::new();
        let mut buffer = vec![0; limits::LOG_FRAME_MAX_BYTES];
        while output.is_empty() {
            let count = self.file.read(&mut buffer).await?;
            if count > 0 {
                self.formatter.feed(&buffer[..count], &mut output);
                continue;
            }
            let Some((path, successor)) = self.successor().await? else {
                self.is_settled = false;
                break;
            };
            if !self.is_settled {
                // The runtime writes to the old file until it opens the new one.
                tokio::time::sleep(limits::LOG_ROTATION_SETTLE_PERIOD).await;
                self.is_settled = true;
                continue;
            }
            let file = File::open(&path).await?;
            // Another rotation may have renamed the files meanwhile. Then the next one is found again.
            if inode(&file.metadata().await?) == successor {
                self.file = file;
                self.inode = successor;
                self.is_settled = false;
            }
        }
        Ok(output)
    }

    /// Returns path and inode of the file that follows the one being read. A slow client can be several rotations behind.
    async fn successor(&self) -> io::Result<Option<(PathBuf, u64)>> {
        let mut newer = None;
        let rotated = (1..=limits::LOG_ROTATED_FILES_MAX).map(|number| rotated(&self.path, number));
        for path in std::iter::once(self.path.clone()).chain(rotated) {
            match tokio::fs::metadata(&path).await {
                Ok(metadata) if inode(&metadata) == self.inode => return Ok(newer),
                Ok(metadata) => newer = Some((path, inode(&metadata))),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        // The file was compressed or removed, so the oldest one that is left follows.
        Ok(newer)
    }
}

fn inode(metadata: &std::fs::Metadata) -> u64 {
    std::os::unix::fs::MetadataExt::ino(metadata)
}

/// Returns the position of the last `lines` lines of a file. The records of one long line count as one.
async fn tail_start(file: &mut File, lines: u64) -> io::Result<u64> {
    let end = file.metadata().await?.len();
    if lines == 0 {
        return Ok(end);
    }
    let (mut position, mut found) = (end, 0);
    // Start of the record after the present one.
    let mut later = None;
    while position > 0 {
        let size = position.min(TAIL_BLOCK_BYTES);
        position -= size;
        file.seek(SeekFrom::Start(position)).await?;
        // The head of the block's last record can reach into the next block.
        let length = (size + RECORD_HEAD_MAX_BYTES).min(end - position);
        let mut block = vec![0; usize::try_from(length).unwrap_or(0)];
        file.read_exact(&mut block).await?;
        let own = block.iter().take(usize::try_from(size).unwrap_or(0));
        let starts = own.enumerate().rev().filter(|(_, byte)| **byte == b'\n');
        let starts = starts.map(|(at, _)| at + 1).chain((position == 0).then_some(0));
        for start in starts.filter(|start| *start < block.len()) {
            let head = block[start..].split(|byte| *byte == b'\n').next().unwrap_or_default();
            // The later record starts a line if this one ends one.
            if let Some(later) = later.filter(|_| !parse_record(head).is_some_and(|record| record.partial)) {
                found += 1;
                if found == lines {
                    return Ok(later);
                }
            }
            later = Some(position + u64::try_from(start).unwrap_or(0));
        }
    }
    Ok(0)
}

/// Renames log files to make room for a new one: `x` to `x.1`, `x.1` to `x.2`, and so on. Deletes the oldest.
pub fn shift_rotated(path: &Path) -> io::Result<()> {
    for number in (1..limits::LOG_ROTATED_FILES_MAX).rev() {
        move_rotated(path, number, number + 1)?;
    }
    rename_if_there(path, &rotated(path, 1))
}

/// Undoes a rotation: `x.1` becomes `x`, and so on. A runtime that has not opened a new file keeps writing to the old
/// one.
pub fn restore_rotated(path: &Path) -> io::Result<()> {
    if path.exists() {
        // The runtime has opened the new file in the meantime.
        return Ok(());
    }
    rename_if_there(&rotated(path, 1), path)?;
    for number in 2..=limits::LOG_ROTATED_FILES_MAX {
        move_rotated(path, number, number - 1)?;
    }
    Ok(())
}

/// Renames a rotated file, which may be compressed.
fn move_rotated(path: &Path, from: u32, to: u32) -> io::Result<()> {
    for old in [rotated(path, to), compressed(path, to)] {
        remove_if_there(&old)?;
    }
    rename_if_there(&rotated(path, from), &rotated(path, to))?;
    rename_if_there(&compressed(path, from), &compressed(path, to))
}

/// Compresses the rotated files except for the latest, which clients may still read.
pub fn compress_rotated(path: &Path) -> io::Result<()> {
    for number in 2..=limits::LOG_ROTATED_FILES_MAX {
        let plain = rotated(path, number);
        let mut source = match std::fs::File::open(&plain) {
            Ok(source) => source,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        let unfinished = plain.with_extension("tmp");
        let target = std::fs::File::create(&unfinished)?;
        target.set_permissions(source.metadata()?.permissions())?;
        let mut encoder = GzEncoder::new(target, Compression::fast());
        io::copy(&mut source, &mut encoder)?;
        encoder.finish()?;
        std::fs::rename(unfinished, compressed(path, number))?;
        std::fs::remove_file(plain)?;
    }
    Ok(())
}

/// Returns the path of a rotated file.
pub(crate) fn rotated(path: &Path, number: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{number}"));
    PathBuf::from(name)
}

/// Returns the path of a compressed file.
fn compressed(path: &Path, number: u32) -> PathBuf {
    let mut name = rotated(path, number).into_os_string();
    name.push(".gz");
    PathBuf::from(name)
}

fn remove_if_there(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn rename_if_there(from: &Path, to: &Path) -> io::Result<()> {
    match std::fs::rename(from, to) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes the log of one run and its rotated files.
pub fn remove_log(path: &Path) {
    for number in 1..=limits::LOG_ROTATED_FILES_MAX {
        let _ = std::fs::remove_file(rotated(path, number));
        let _ = std::fs::remove_file(compressed(path, number));
    }
    let _ = std::fs::remove_file(path);
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINES: &str = "\
2026-01-01T00:00:01.000000000Z stdout F one\n\
2026-01-01T00:00:02.000000000Z stderr F two\n\
2026-01-01T00:00:03.000000000Z stdout P thr\n\
2026-01-01T00:00:03.000000000Z stdout F ee\n\
2026-01-01T00:00:04.000000000Z stdout F \n";

    async fn check(options: LogOptions, expected: &str) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        std::fs::write(&path, LINES).unwrap();
        let mut reader = LogReader::open(&path, options).await.unwrap();
        let mut text = Vec::new();
        loop {
            let piece = reader.next().await.unwrap();
            if piece.is_empty() {
                break;
            }
            text.extend(piece);
        }
        assert_eq!(String::from_utf8(text).unwrap(), expected, "{options:?}");
    }

    #[tokio::test]
    async fn whole_and_last_lines() {
        let tail = |lines| LogOptions {
            tail_lines: Some(lines),
            ..Default::default()
        };
        check(LogOptions::default(), "one\ntwo\nthree\n\n").await;
        check(tail(0), "").await;
        check(tail(1), "\n").await;
        check(tail(2), "three\n\n").await;
        check(tail(3), "two\nthree\n\n").await;
        check(tail(4), "one\ntwo\nthree\n\n").await;
        check(tail(99), "one\ntwo\nthree\n\n").await;
    }

    #[test]
    fn times_have_nine_decimals() {
        for (written, shown) in [
            ("2026-01-01T00:00:01Z", "2026-01-01T00:00:01.000000000Z"),
            ("2026-01-01T00:00:01.25+01:00", "2026-01-01T00:00:01.250000000+01:00"),
            ("2026-01-01T00:00:01.123456789Z", "2026-01-01T00:00:01.123456789Z"),
            ("soon", "soon"),
        ] {
            assert_eq!(with_nanoseconds(written), shown);
        }
    }

    #[tokio::test]
    async fn times_and_since() {
        let since = Moment::parse("2026-01-01T00:00:03Z");
        check(
            LogOptions {
                since,
                ..Default::default()
            },
            "three\n\n",
        )
        .await;
        check(
            LogOptions {
                since,
                timestamps: true,
                tail_lines: None,
            },
            "2026-01-01T00:00:03.000000000Z three\n2026-01-01T00:00:04.000000000Z \n",
        )
        .await;
    }

    #[tokio::test]
    async fn the_last_lines_of_a_file_of_many_blocks() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        let text: String = (0..10_000)
            .map(|number| format!("2026-01-01T00:00:01Z stdout F line {number}\n"))
            .collect();
        std::fs::write(&path, &text).unwrap();
        let options = LogOptions {
            tail_lines: Some(5_000),
            ..Default::default()
        };
        let mut reader = LogReader::open(&path, options).await.unwrap();
        let mut read = Vec::new();
        loop {
            let piece = reader.next().await.unwrap();
            if piece.is_empty() {
                break;
            }
            read.extend(piece);
        }
        let read = String::from_utf8(read).unwrap();
        assert_eq!(read.lines().count(), 5_000);
        assert!(read.starts_with("line 5000\n") && read.ends_with("line 9999\n"));
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_written_to_a_log_while_it_is_rotated_away_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        std::fs::write(&path, "2026-01-01T00:00:01Z stdout F one\n").unwrap();
        let mut reader = LogReader::open(&path, LogOptions::default()).await.unwrap();
        assert_eq!(reader.next().await.unwrap(), b"one\n");
        shift_rotated(&path).unwrap();
        std::fs::write(&path, "2026-01-01T00:00:03Z stdout F three\n").unwrap();
        let write_late = async {
            // Time advances only while the reader waits.
            tokio::time::sleep(limits::LOG_ROTATION_SETTLE_PERIOD / 2).await;
            let text = "2026-01-01T00:00:01Z stdout F one\n2026-01-01T00:00:02Z stdout F two\n";
            std::fs::write(rotated(&path, 1), text).unwrap();
        };
        let (read, ()) = tokio::join!(reader.next(), write_late);
        assert_eq!(read.unwrap(), b"two\n");
        assert_eq!(reader.next().await.unwrap(), b"three\n");
    }

    #[tokio::test(start_paused = true)]
    async fn following_goes_on_after_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        std::fs::write(&path, "2026-01-01T00:00:01Z stdout F one\n").unwrap();
        let mut reader = LogReader::open(&path, LogOptions::default()).await.unwrap();
        assert_eq!(reader.next().await.unwrap(), b"one\n");
        assert_eq!(reader.next().await.unwrap(), b"");
        shift_rotated(&path).unwrap();
        assert_eq!(reader.next().await.unwrap(), b"");
        std::fs::write(&path, "2026-01-01T00:00:02Z stdout F two\n").unwrap();
        assert_eq!(reader.next().await.unwrap(), b"two\n");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_gets_every_line_of_several_files() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        let write = |number: u32| std::fs::write(&path, format!("2026-01-01T00:00:01Z stdout F {number}\n")).unwrap();
        write(0);
        let mut reader = LogReader::open(&path, LogOptions::default()).await.unwrap();
        for number in 1..=3 {
            shift_rotated(&path).unwrap();
            write(number);
        }
        for number in 0..=3 {
            assert_eq!(reader.next().await.unwrap(), format!("{number}\n").into_bytes());
        }
        assert_eq!(reader.next().await.unwrap(), b"");
    }

    #[test]
    fn old_files_are_compressed_and_shifted_with_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        for number in 0..8 {
            std::fs::write(&path, format!("{number}")).unwrap();
            shift_rotated(&path).unwrap();
            compress_rotated(&path).unwrap();
        }
        let names = std::fs::read_dir(directory.path()).unwrap();
        let mut names: Vec<_> = names.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, ["0.log.1", "0.log.2.gz", "0.log.3.gz", "0.log.4.gz"]);
        let mut text = String::new();
        let oldest = std::fs::File::open(compressed(&path, 4)).unwrap();
        io::Read::read_to_string(&mut flate2::read::GzDecoder::new(oldest), &mut text).unwrap();
        assert_eq!(text, "4");
        remove_log(&path);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_rotation_can_be_taken_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        let read = |path: PathBuf| std::fs::read_to_string(path).ok();
        std::fs::write(&path, "old").unwrap();
        shift_rotated(&path).unwrap();
        std::fs::write(&path, "new").unwrap();
        shift_rotated(&path).unwrap();
        restore_rotated(&path).unwrap();
        assert_eq!(read(path.clone()).as_deref(), Some("new"));
        assert_eq!(read(rotated(&path, 1)).as_deref(), Some("old"));
        restore_rotated(&path).unwrap();
        assert_eq!(read(path).as_deref(), Some("new"), "a file that is there is left");
    }

    #[test]
    fn the_previous_log_is_that_of_the_run_before() {
        let logs = LogDirectory::new(PathBuf::from("/d"));
        let pod = PodIdentity {
            namespace: "n".to_owned(),
            name: "p".to_owned(),
            uid: "u".to_owned(),
        };
        let file = |attempt, previous| log_file(&logs, &pod, ("c", attempt), previous).unwrap();
        assert_eq!(file(Some(3), false), Some(PathBuf::from("/d/pods/n_p_u/c/3.log")));
        assert_eq!(file(Some(3), true), Some(PathBuf::from("/d/pods/n_p_u/c/2.log")));
        assert_eq!(file(Some(0), true), None);
        assert_eq!(file(None, false), None);
        assert!(log_file(&logs, &pod, ("../c", Some(0)), false).is_err());
    }

    #[tokio::test]
    async fn a_block_can_end_anywhere_in_the_records_of_the_last_line() {
        const HEAD: &str = "2026-01-01T00:00:01Z stdout";
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        let first = format!("{HEAD} F one\n");
        for less in 0..120 {
            let text = "x".repeat(usize::try_from(TAIL_BLOCK_BYTES).unwrap() - less);
            std::fs::write(&path, format!("{first}{HEAD} P two\n{HEAD} F {text}\n")).unwrap();
            let start = tail_start(&mut File::open(&path).await.unwrap(), 1).await.unwrap();
            assert_eq!(start, first.len() as u64, "{less}");
        }
    }
}
