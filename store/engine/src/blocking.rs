//! Runs blocking work on tokio's blocking pool. In a simulation it runs inline, because the order of threads cannot be
//! repeated.

use tokio::task::JoinError;

/// Runs `work` to its end, on the blocking pool or inline in a simulation.
pub fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send + Unpin {
    use futures::future::Either;
    if crate::simulation::is_simulated() {
        Either::Left(std::future::ready(Ok(work())))
    } else {
        Either::Right(trireme_task::spawn_blocking(work))
    }
}
