//! Signals that end commands which run until they are stopped.
//!
//! A script starts its background jobs with SIGINT ignored. `kubectl` listens for the signal all the same, so that `kill -INT` ends
//! it. Here a thread listens, because the main one can wait for a reader of its output.

use std::io;

use futures::future::select_all;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

/// Ends this program with 1 on each signal that ends a program, as `kubectl` ends its watches.
pub fn end_watch() -> io::Result<()> {
    let kinds = [
        SignalKind::hangup(),
        SignalKind::interrupt(),
        SignalKind::quit(),
        SignalKind::terminate(),
    ];
    end_on(&kinds, 1)
}

/// Ends this program with 0 on SIGINT.
pub fn succeed_on_interrupt() -> io::Result<()> {
    end_on(&[SignalKind::interrupt()], 0)
}

fn end_on(kinds: &[SignalKind], code: i32) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_io().build()?;
    let mut signals = {
        let _context = runtime.enter();
        let signals = kinds.iter().map(|kind| signal(*kind));
        signals.collect::<io::Result<Vec<_>>>()?
    };
    std::thread::spawn(move || {
        let received = signals.iter_mut().map(|signal| Box::pin(signal.recv()));
        runtime.block_on(select_all(received));
        std::process::exit(code);
    });
    Ok(())
}
