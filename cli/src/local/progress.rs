//! Prints progress lines with the elapsed time.

use std::cell::{Cell, RefCell};

use tokio::time::Instant;
use trireme_cli_runtime::{limits, tell};

/// Progress of `up`.
#[derive(Debug)]
pub(crate) struct Progress {
    started: Instant,
    /// Time of the last line.
    told_at: Cell<Instant>,
    /// Text of the last "waiting for" line.
    awaited: RefCell<String>,
}

impl Progress {
    pub(crate) fn start() -> Self {
        let now = Instant::now();
        Self {
            started: now,
            told_at: Cell::new(now),
            awaited: RefCell::default(),
        }
    }

    /// Prints a step.
    pub(crate) fn step(&self, text: impl AsRef<str>) {
        self.told_at.set(Instant::now());
        tell!("[{:6.2} s] {}", self.started.elapsed().as_secs_f64(), text.as_ref());
    }

    /// Notes what `up` waits for, and why. Prints it after [`limits::UP_STALL`] without progress, and again only if it
    /// changes.
    pub(crate) fn waits_for(&self, text: &str) {
        if self.is_news(text, Instant::now()) {
            self.step(format!("waiting for {text}"));
        }
    }

    fn is_news(&self, text: &str, now: Instant) -> bool {
        let is_news = now - self.told_at.get() >= limits::UP_STALL && *self.awaited.borrow() != text;
        if is_news {
            text.clone_into(&mut self.awaited.borrow_mut());
            self.told_at.set(now);
        }
        is_news
    }

    /// Elapsed seconds.
    pub(crate) fn seconds(&self) -> f64 {
        self.started.elapsed().as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_waited_for_is_told_only_when_it_changes() {
        let progress = Progress::start();
        let after = |stalls: u32| progress.started + limits::UP_STALL * stalls;
        assert!(!progress.is_news("a", after(0)), "it may come at once");
        assert!(progress.is_news("a", after(1)));
        assert!(!progress.is_news("a", after(2)), "it is known");
        assert!(progress.is_news("b", after(2)));
        assert!(!progress.is_news("a", after(2)), "not more often");
    }
}
