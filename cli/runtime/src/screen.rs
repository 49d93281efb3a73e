//! Text on a terminal that is replaced when it changes.

use std::io::IsTerminal;

use anyhow::Result;
use rustix::termios::tcgetwinsize;

use crate::output::print;

/// Size of a terminal that does not tell it.
const DEFAULT_SIZE: (usize, usize) = (80, 24);

/// The lines that were shown last, at the end of the terminal's text.
#[derive(Debug, Default)]
pub struct Screen {
    lines: usize,
    last: String,
}

impl Screen {
    /// Returns `None` if standard output is no terminal.
    pub fn new() -> Option<Self> {
        std::io::stdout().is_terminal().then(Self::default)
    }

    /// Replaces the shown text.
    pub fn show(&mut self, text: &str) -> Result<()> {
        let fitted = fitted(text, size());
        if fitted == self.last {
            return Ok(());
        }
        let mut out = String::new();
        if self.lines > 0 {
            // To the first line that is replaced.
            out.push_str(&format!("\u{1b}[{}F", self.lines));
        }
        for line in fitted.lines() {
            // Each line deletes only what the old one had more, so that nothing flickers.
            out.push_str(&format!("{line}\u{1b}[K\n"));
        }
        out.push_str("\u{1b}[J");
        self.lines = fitted.lines().count();
        self.last = fitted;
        print(&out)
    }
}

/// Returns the terminal's columns and rows.
fn size() -> (usize, usize) {
    match tcgetwinsize(std::io::stdout()) {
        Ok(size) if size.ws_col > 0 && size.ws_row > 0 => (size.ws_col.into(), size.ws_row.into()),
        _ => DEFAULT_SIZE,
    }
}

/// Cuts a text to the size of a terminal. A longer one would scroll, and could not be replaced.
fn fitted(text: &str, (columns, rows): (usize, usize)) -> String {
    let room = rows.saturating_sub(1).max(1);
    let count = text.lines().count();
    let shown = if count > room { room.saturating_sub(1) } else { count };
    let mut fitted = String::new();
    for line in text.lines().take(shown) {
        fitted.extend(line.chars().take(columns));
        fitted.push('\n');
    }
    if shown < count {
        let rest = format!("... and {} more", count - shown);
        fitted.extend(rest.chars().take(columns));
        fitted.push('\n');
    }
    fitted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_fits_the_terminal() {
        let text = "NAME   AGE\na      1s\nb      2s\nc      3s\n";
        assert_eq!(fitted(text, (80, 24)), text);
        assert_eq!(fitted(text, (4, 24)), "NAME\na   \nb   \nc   \n");
        assert_eq!(fitted(text, (80, 4)), "NAME   AGE\na      1s\n... and 2 more\n");
        assert_eq!(fitted(text, (80, 1)), "... and 4 more\n");
    }
}
