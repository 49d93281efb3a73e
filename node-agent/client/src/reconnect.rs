//! Back-off between attempts to connect to the cluster.

use super::connection::CallError;
use std::time::Duration;
use tokio::time::Instant;
use trireme_node_base::limits;
use trireme_pod::restart::exponential;

/// Returns the delay after `failures` consecutive failures. It doubles each time, and is random between half and all of
/// that, so that many agents do not reconnect at the same moment.
pub fn delay(failures: u32) -> Duration {
    delay_up_to(failures, limits::RECONNECT_BACKOFF_MAX)
}

/// Returns the delay after the cluster has refused the node this many times. It grows further, because only an operator can help.
pub fn delay_after_refusals(refusals: u32) -> Duration {
    delay_up_to(refusals, limits::REFUSAL_BACKOFF_MAX)
}

fn delay_up_to(failures: u32, max: Duration) -> Duration {
    let whole = exponential(limits::RECONNECT_BACKOFF_BASE, failures, max);
    whole.mul_f64(rand::random_range(0.5..=1.0))
}

/// Counts the attempts to keep one stream open, and waits between them.
pub struct Attempts {
    stream: &'static str,
    failures: u32,
}

impl Attempts {
    /// `stream` names it in the log.
    pub fn new(stream: &'static str) -> Self {
        Self { stream, failures: 0 }
    }

    /// Waits after a stream that was opened at `began` and ended with `error`.
    pub async fn pause(&mut self, began: Instant, error: &CallError) {
        self.failures = if began.elapsed() > limits::RECONNECT_BACKOFF_MAX {
            0
        } else {
            self.failures + 1
        };
        let delay = delay(self.failures);
        tracing::info!(
            stream = self.stream,
            error = trireme_node_base::message::error_chain(error),
            delay_ms = delay.as_millis(),
            "a stream from the server ended"
        );
        tokio::time::sleep(delay).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_within_their_bounds() {
        for failures in 0..40 {
            let delay = delay(failures);
            assert!(delay >= limits::RECONNECT_BACKOFF_BASE / 2 && delay <= limits::RECONNECT_BACKOFF_MAX);
        }
        assert!(delay(30) >= limits::RECONNECT_BACKOFF_MAX / 2);
        let refused = limits::REFUSAL_BACKOFF_MAX / 2..=limits::REFUSAL_BACKOFF_MAX;
        assert!(refused.contains(&delay_after_refusals(30)));
    }
}
