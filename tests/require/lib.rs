//! The one way for a test to skip what the host cannot run.
//!
//! In CI (the environment variable `CI` is `true` or `1`) a missing prerequisite fails the test. Elsewhere the test passes, and
//! `./x test` lists it at the end.

use std::io::Write;

/// Reports that the current test, or a part of it, is skipped for lack of `prerequisite`.
///
/// # Panics
/// In CI.
#[track_caller]
pub fn skip(prerequisite: &str) {
    let is_ci = std::env::var("CI").is_ok_and(|value| value == "true" || value == "1");
    assert!(!is_ci, "CI skips no test, and this one needs {prerequisite}");
    // `cargo test` would hide the output of `eprintln!`. `tests/report.py` searches for this line.
    let _ = writeln!(std::io::stderr(), "SKIPPED: needs {prerequisite}");
}

/// Returns `is_present`, and calls [`skip`] if it is false.
#[must_use]
#[track_caller]
pub fn has(is_present: bool, prerequisite: &str) -> bool {
    if !is_present {
        skip(prerequisite);
    }
    is_present
}

/// Returns true if the test runs as root, and calls [`skip`] if not.
#[must_use]
#[track_caller]
pub fn root() -> bool {
    has(nix::unistd::geteuid().is_root(), "root")
}
