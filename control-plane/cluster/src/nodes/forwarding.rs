//! Forwards the heartbeats of connected nodes to the leader.

use std::sync::Arc;

use tokio::time::{Instant, MissedTickBehavior};
use trireme_base::limits::{HEARTBEAT_FORWARD_PERIOD, HEARTBEAT_FORWARD_TIMEOUT};
use trireme_proto::v1::ForwardHeartbeatsRequest;

use super::{
    heartbeats::Heartbeats,
    leader_contact::{ContactJudge, LeaderContact},
};
use crate::peers::ServerPeers;

/// Runs until it is dropped.
pub async fn run(heartbeats: Arc<Heartbeats>, peers: Arc<ServerPeers>, contact: Arc<LeaderContact>) {
    let mut judge = ContactJudge::default();
    let mut ticks = tokio::time::interval(HEARTBEAT_FORWARD_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let start = Instant::now();
        let batch = heartbeats.take_batch(start);
        // A follower sends empty batches, too. They show if the leader's API port is reachable.
        if batch.is_empty() && peers.leads() {
            contact.set_lost(judge.is_lost(true, start, start));
            continue;
        }
        let request = ForwardHeartbeatsRequest {
            heartbeats: batch.clone(),
        };
        let forwarded = tokio::time::timeout(HEARTBEAT_FORWARD_TIMEOUT, peers.forward_heartbeats(request)).await;
        let failure = match forwarded {
            Ok(outcome) => outcome.err().map(|error| error.to_string()),
            Err(_) => Some("the leader did not answer in time".to_owned()),
        };
        let now = Instant::now();
        contact.set_lost(judge.is_lost(failure.is_none(), start, now));
        if let Some(failure) = failure {
            tracing::debug!(failure, "cannot forward heartbeats to the leader; retrying");
            heartbeats.put_back(batch, now);
        }
    }
}
