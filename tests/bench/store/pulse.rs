//! Open-loop writer: it writes at a steady rate without waiting for responses, so it sees every pause.
//!
//! A closed loop would send one request during a pause and count one slow response.

use std::time::Duration;

use anyhow::Result;
use tokio::time::Instant;

use super::{
    messages,
    noise::{Dice, Noise},
    wire::{Received, Wire},
    work,
};

/// Maximum number of writes in flight.
const MAX_IN_FLIGHT: usize = 4_000;
/// First key. The closed loops use others.
const FIRST_KEY: u64 = 9_000_000_000;
/// Number of keys.
const KEYS: u64 = 1_000;

/// A steady writer on one connection.
#[derive(Debug)]
pub struct Pulse {
    wire: Wire,
    period: Duration,
    value_bytes: usize,
    noise: Noise,
    dice: Dice,
    request: Vec<u8>,
}

impl Pulse {
    /// Connects to `HOST:PORT`.
    pub async fn connect(endpoint: &str, period: Duration, value_bytes: usize) -> Result<Self> {
        Ok(Self {
            wire: Wire::connect(endpoint).await?,
            period,
            value_bytes,
            noise: Noise::default(),
            dice: Dice::new(3),
            request: Vec::new(),
        })
    }

    /// Writes until the deadline, and reports the time of each acknowledgement. Ignores refused writes.
    pub async fn beat(&mut self, deadline: Instant, mut acked: impl FnMut(Instant)) -> Result<()> {
        let mut next = Instant::now();
        loop {
            let now = Instant::now();
            if now >= deadline {
                return Ok(());
            }
            if next <= now {
                self.write(now);
                next += self.period;
                if next <= now {
                    // Do not catch up on missed writes: that would be a burst.
                    next = now + self.period;
                }
            }
            self.wire.flush()?;
            self.wire
                .turn(next.min(deadline), |received| {
                    if let Received::Ended { status: 0, .. } = received {
                        acked(Instant::now());
                    }
                })
                .await?;
        }
    }

    fn write(&mut self, now: Instant) {
        if self.wire.in_flight() >= MAX_IN_FLIGHT || !self.wire.has_room(self.value_bytes + 64) {
            return;
        }
        let key = work::key(FIRST_KEY + self.dice.below(KEYS));
        let value = self.noise.value(self.value_bytes, &mut self.dice);
        messages::put_request(&mut self.request, &key, value);
        self.wire.request(messages::PUT, &self.request, now);
    }
}
