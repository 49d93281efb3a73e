//! Limits the size and rate of log lines, so that a caller who provokes them cannot fill the disk (I9).

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;
use trireme_cli_runtime::limits::{LOG_BURST_BYTES, LOG_BYTES_PER_SECOND, LOG_LINE_BYTES};

use super::LogFormat;

/// Destination of log lines, with a token bucket for each place in the code.
pub(super) struct BoundedLog<M> {
    destination: M,
    format: LogFormat,
    buckets: Mutex<BTreeMap<&'static str, Bucket>>,
}

struct Bucket {
    /// Time at which the whole burst is available again.
    full_at: Instant,
    /// Number of lines dropped since the last one that was written.
    dropped: u64,
}

/// Writer of one line, which comes in one write.
pub(super) struct Line<'a, M> {
    log: &'a BoundedLog<M>,
    /// `None` for a line without a limit of its rate.
    place: Option<&'static str>,
}

fn refill_time(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / LOG_BYTES_PER_SECOND as f64)
}

impl<M> BoundedLog<M> {
    pub(super) fn new(destination: M, format: LogFormat) -> Self {
        Self {
            destination,
            format,
            buckets: Mutex::default(),
        }
    }

    /// Counts a line. Returns `None` if it must be dropped, and else the number of lines dropped before it.
    fn charge(&self, place: &'static str, bytes: usize, now: Instant) -> Option<u64> {
        let mut buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);
        let bucket = buckets.entry(place).or_insert(Bucket {
            full_at: now,
            dropped: 0,
        });
        if bucket.full_at >= now + refill_time(LOG_BURST_BYTES) {
            bucket.dropped += 1;
            return None;
        }
        bucket.full_at = bucket.full_at.max(now) + refill_time(bytes);
        Some(std::mem::take(&mut bucket.dropped))
    }

    fn notice(&self, dropped: u64) -> String {
        let message = "dropped lines like the next one";
        match self.format {
            LogFormat::Text => format!("{message} count={dropped}\n"),
            LogFormat::Json => format!(
                "{}\n",
                json!({"level": "WARN", "fields": {"message": message, "count": dropped}})
            ),
        }
    }
}

impl<'a, M: MakeWriter<'a> + 'a> MakeWriter<'a> for BoundedLog<M> {
    type Writer = Line<'a, M>;

    fn make_writer(&'a self) -> Self::Writer {
        Line { log: self, place: None }
    }

    fn make_writer_for(&'a self, line: &Metadata<'_>) -> Self::Writer {
        // An administrator who turns on the access log or the level debug wants every line.
        let place = (*line.level() <= Level::INFO).then(|| line.name());
        Line { log: self, place }
    }
}

impl<'a, M: MakeWriter<'a>> Write for Line<'a, M> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let kept = &line[..line.len().min(LOG_LINE_BYTES)];
        let charge = |place| self.log.charge(place, kept.len(), Instant::now());
        let mut text = match self.place.map(charge) {
            Some(None) => return Ok(line.len()),
            None | Some(Some(0)) => String::new(),
            Some(Some(dropped)) => self.log.notice(dropped),
        };
        text.push_str(&String::from_utf8_lossy(kept));
        if kept.len() < line.len() {
            text.push_str("...\n");
        }
        self.log.destination.make_writer().write_all(text.as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.log.destination.make_writer().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the text that the log writes for a line.
    fn written(log: &BoundedLog<Mutex<Vec<u8>>>, place: Option<&'static str>, line: &str) -> String {
        Line { log, place }.write_all(line.as_bytes()).expect("written");
        String::from_utf8(std::mem::take(&mut *log.destination.lock().expect("locked"))).expect("text")
    }

    #[test]
    fn a_long_line_is_cut() {
        let log = BoundedLog::new(Mutex::default(), LogFormat::Text);
        let kept = "x".repeat(LOG_LINE_BYTES);
        assert_eq!(written(&log, None, &format!("{kept}more\n")), format!("{kept}...\n"));
        assert_eq!(written(&log, None, "short\n"), "short\n");
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_is_dropped_and_counted() {
        let log = BoundedLog::new(Mutex::default(), LogFormat::Text);
        let line = "x".repeat(LOG_BYTES_PER_SECOND);
        let flood = || written(&log, Some("flood"), &line);
        assert!((0..LOG_BURST_BYTES / line.len()).all(|_| flood() == line));
        assert_eq!([flood(), flood()], ["", ""]);
        assert_eq!(written(&log, Some("rare"), &line), line);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(flood(), format!("dropped lines like the next one count=2\n{line}"));
        assert_eq!(flood(), "");
    }
}
