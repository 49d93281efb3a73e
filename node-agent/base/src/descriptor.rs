//! Lets tasks wait for file descriptors of the kernel.

use std::io;
use std::os::fd::AsRawFd;
use tokio::io::unix::AsyncFd;

/// Registers a descriptor with the runtime. Its owner must keep the same descriptor until it is dropped.
#[expect(
    deprecated,
    reason = "its successor is unsafe, for types that change their descriptor"
)]
pub fn awaitable<T: AsRawFd>(owner: T) -> io::Result<AsyncFd<T>> {
    AsyncFd::new(owner)
}
