//! Keeps the newest lines of the log in memory, so that a support bundle has details from before a fault.

use std::{
    collections::VecDeque,
    io,
    sync::{Mutex, PoisonError},
};

use crate::limits::{RECENT_LOG_BYTES, RECENT_LOG_LINE_BYTES};

/// Ring buffer of log lines. Each write is one line.
#[derive(Debug, Default)]
pub struct RecentLog(Mutex<Lines>);

#[derive(Debug, Default)]
struct Lines {
    lines: VecDeque<String>,
    bytes: usize,
}

impl RecentLog {
    /// Returns the lines, oldest first.
    pub fn text(&self) -> String {
        let held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        held.lines.iter().map(String::as_str).collect()
    }
}

impl io::Write for &RecentLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let kept = String::from_utf8_lossy(&bytes[..bytes.len().min(RECENT_LOG_LINE_BYTES)]);
        let line = format!("{}\n", kept.trim_end());
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        held.bytes += line.len();
        held.lines.push_back(line);
        while held.bytes > RECENT_LOG_BYTES
            && let Some(oldest) = held.lines.pop_front()
        {
            held.bytes -= oldest.len();
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn old_lines_make_room_and_long_ones_are_cut() {
        let log = RecentLog::default();
        let write = |line: &str| (&log).write_all(line.as_bytes()).expect("it is memory");
        write("first\n");
        assert_eq!(log.text(), "first\n");
        for _ in 0..RECENT_LOG_BYTES / RECENT_LOG_LINE_BYTES {
            write(&"x".repeat(2 * RECENT_LOG_LINE_BYTES));
        }
        write("last\n");
        let text = log.text();
        assert!(text.len() <= RECENT_LOG_BYTES && text.ends_with("x\nlast\n"));
        assert_eq!(text.lines().next().map(str::len), Some(RECENT_LOG_LINE_BYTES));
    }
}
