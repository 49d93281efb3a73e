//! Shares out things of the machine, such as ports and address ranges, among the tests that run at the same time.

use std::{fmt::Display, fs::File};

use anyhow::{Result, bail};
use nix::fcntl::{Flock, FlockArg};

/// Reserves one of `numbers` until the lock is dropped. The search begins anywhere, as other programs may use the first ones.
pub(super) fn reserve<T: Copy + Display>(what: &str, numbers: impl Iterator<Item = T>) -> Result<(T, Flock<File>)> {
    let (folder, numbers) = (std::env::temp_dir(), numbers.collect::<Vec<T>>());
    let (before, after) = numbers.split_at(rand::random_range(0..numbers.len()));
    for number in after.iter().chain(before) {
        // A file that belongs to another user cannot be opened: the number is that user's.
        let Ok(file) = File::create(folder.join(format!("trireme-test-{what}-{number}"))) else {
            continue;
        };
        if let Ok(lock) = Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            return Ok((*number, lock));
        }
    }
    bail!(
        "other tests have locked all of trireme-test-{what}-* in {}",
        folder.display()
    )
}
