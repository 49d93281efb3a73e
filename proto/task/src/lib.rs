//! Spawns Tokio tasks with their types erased.
//!
//! Tokio compiles its task harness four times for each type of future, about 40 KB. Boxed futures share one harness per output
//! type, at the cost of one allocation per task. `clippy.toml` points here.
#![expect(clippy::disallowed_methods, reason = "these are the wrappers")]

use std::pin::Pin;

use tokio::task::JoinHandle;

/// Erases the type of a future, for `JoinSet::spawn` and the like.
pub fn boxed<T>(future: impl Future<Output = T> + Send + 'static) -> Pin<Box<dyn Future<Output = T> + Send>> {
    Box::pin(future)
}

/// Like [`tokio::spawn`].
#[track_caller]
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(boxed(future))
}

/// Like [`tokio::task::spawn_blocking`].
#[track_caller]
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    tokio::task::spawn_blocking::<Box<dyn FnOnce() -> T + Send>, T>(Box::new(work))
}
