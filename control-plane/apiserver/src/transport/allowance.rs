//! Charges the memory that a connection holds to its caller (invariant I9).

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use trireme_auth::{Budget, Slot};

use super::body::BodySender;

/// Memory that one connection may take from its caller's budget.
#[derive(Debug, Clone)]
pub(super) struct Allowance {
    /// `None` if the connection has no certificate. Then each request names its caller.
    caller: Option<Arc<Budget>>,
    /// The listener drops the connection when this is cancelled.
    stalled: CancellationToken,
}

impl Allowance {
    pub(super) fn new(caller: Option<Arc<Budget>>, stalled: CancellationToken) -> Self {
        Self { caller, stalled }
    }

    /// Counts `bytes` for the caller of the connection, or else for `sender`. Closes the connection if they do not fit.
    pub(super) fn take(&self, bytes: usize, sender: Option<&BodySender>) -> Option<Slot> {
        let caller = self.caller.clone().or_else(|| sender.map(BodySender::budget));
        let slot = caller.and_then(|caller| caller.slot_of(bytes));
        if slot.is_none() {
            self.stalled.cancel();
        }
        slot
    }
}
