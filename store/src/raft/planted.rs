//! The planted bug [`AckBeforeReplication`](trireme_engine::faults::Planted). It needs types of openraft, so it is here.
//!
//! Once a follower has accepted one append, the leader counts every further append to it as successful before it is
//! sent. It then acknowledges writes that no other server has, and loses them when it is killed.

#[cfg(not(any(debug_assertions, feature = "faults")))]
pub(crate) use off::EarlyAcknowledger;
#[cfg(any(debug_assertions, feature = "faults"))]
pub(crate) use on::EarlyAcknowledger;

#[cfg(not(any(debug_assertions, feature = "faults")))]
mod off {
    use openraft::errors::RPCError;
    use openraft::raft::AppendEntriesResponse;
    use trireme_engine::faults::Faults;
    use trireme_proto::peer::v1 as proto;

    use super::super::network::Peer;
    use super::super::pool::Purpose;
    use super::super::types::TypeConfig;

    /// Does nothing.
    pub(crate) struct EarlyAcknowledger;

    impl EarlyAcknowledger {
        pub(crate) fn new(_faults: Faults) -> Self {
            Self
        }

        pub(crate) fn is_at_work(&self) -> bool {
            false
        }

        pub(crate) fn take(
            &mut self,
            _peer: &Peer,
            _purpose: Purpose,
            _request: &mut proto::AppendRequest,
        ) -> Option<AppendEntriesResponse<TypeConfig>> {
            None
        }

        pub(crate) fn observe(&mut self, _answer: &Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>>) {}
    }
}

#[cfg(any(debug_assertions, feature = "faults"))]
mod on {
    use std::time::Duration;

    use openraft::errors::RPCError;
    use openraft::raft::AppendEntriesResponse;
    use tokio::sync::mpsc;
    use tokio::time::Instant;
    use trireme_engine::faults::Faults;
    use trireme_proto::peer::v1 as proto;

    use super::super::network::Peer;
    use super::super::pool::Purpose;
    use super::super::types::TypeConfig;

    /// Delay of the appends: long enough for a kill to hit.
    const DELAY: Duration = Duration::from_millis(50);
    const TIMEOUT: Duration = Duration::from_secs(2);
    /// Time without the bug after the first accepted append on a connection. Joins reopen connections often, and would
    /// never complete with the bug.
    const SOUND_AT_FIRST: Duration = Duration::from_secs(1);

    /// Acknowledges appends first, and sends them later in order.
    pub(crate) struct EarlyAcknowledger {
        faults: Faults,
        first_accepted: Option<Instant>,
        /// Number of entries that the follower has accepted, or that wait for it.
        length: u64,
        /// The same if the follower accepts the current append.
        next_length: u64,
        late: Option<mpsc::UnboundedSender<(Instant, proto::AppendRequest)>>,
    }

    impl EarlyAcknowledger {
        pub(crate) fn new(faults: Faults) -> Self {
            Self {
                faults,
                first_accepted: None,
                length: 0,
                next_length: 0,
                late: None,
            }
        }

        pub(crate) fn is_at_work(&self) -> bool {
            self.faults.acknowledges_before_replication()
        }

        pub(crate) fn take(
            &mut self,
            peer: &Peer,
            purpose: Purpose,
            request: &mut proto::AppendRequest,
        ) -> Option<AppendEntriesResponse<TypeConfig>> {
            if !self.is_at_work() {
                return None;
            }
            if purpose == Purpose::Heartbeat {
                // The follower lacks what it was counted for, and must not report so. It must also not treat missing
                // entries as committed, or it would not survive the next leader.
                request.previous = None;
                request.leader_commit = None;
            }
            let start = request.previous.as_ref().map_or(0, |previous| previous.index + 1);
            self.next_length = self.length.max(start + request.entries.len() as u64);
            // All further messages must keep their order, including commit positions. A probe beyond the follower's log must
            // fail, or the follower would never get the entries before it.
            if self.first_accepted?.elapsed() < SOUND_AT_FIRST || start > self.length || purpose != Purpose::Append {
                return None;
            }
            self.length = self.next_length;
            let late = self.late.get_or_insert_with(|| {
                let (sender, receiver) = mpsc::unbounded_channel();
                // Tests wait for this message, because a leader that is killed earlier has lost nothing.
                tracing::warn!("planted: appends are acknowledged before they are sent");
                trireme_task::spawn(send_late(peer.clone(), receiver));
                sender
            });
            let due = Instant::now() + DELAY;
            late.send((due, request.clone()))
                .ok()
                .map(|()| AppendEntriesResponse::Success)
        }

        pub(crate) fn observe(&mut self, answer: &Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>>) {
            if matches!(answer, Ok(AppendEntriesResponse::Success)) {
                self.first_accepted.get_or_insert_with(Instant::now);
                self.length = self.next_length;
            }
        }
    }

    /// Each message has the same delay, so a follower lags but does not fall behind further.
    async fn send_late(mut peer: Peer, mut requests: mpsc::UnboundedReceiver<(Instant, proto::AppendRequest)>) {
        while let Some((due, request)) = requests.recv().await {
            tokio::time::sleep_until(due).await;
            while peer.append(Purpose::Append, request.clone(), TIMEOUT).await.is_err() {
                tokio::time::sleep(DELAY).await;
            }
        }
    }
}
