//! Records lease renewals on a majority, and collects them when this server becomes the leader.
//!
//! The leader confirms its leadership before it acknowledges a renewal. All messages of that round name the leases that are
//! being renewed, and a follower records them before it responds. So a majority knows a renewal once its round succeeds.
//!
//! A new leader asks after a majority has accepted its term. These servers acknowledge nothing to an earlier leader any
//! more, so their records are complete. They begin anew when a server restarts, when the voters change, and while a leader
//! of an earlier version leads, which does not name the leases. A response says how old the records are.

use std::collections::BTreeSet;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::Instant;
use tonic::{Code, Status};
use trireme_engine::lease::Renewals;
use trireme_kv::limits;
use trireme_proto::peer::v1 as proto;

use super::node::Node;
use super::pool::Purpose;
use super::view::Member;

/// Ids of the leases that the current read index round renews.
#[derive(Debug, Default)]
pub(crate) struct RenewingLeases(ArcSwap<Vec<i64>>);

impl RenewingLeases {
    /// Names these leases in all messages from now on.
    pub(super) fn set(&self, ids: Vec<i64>) {
        if !(ids.is_empty() && self.0.load().is_empty()) {
            self.0.store(ids.into());
        }
    }

    /// Returns the lease ids for a message to a follower.
    pub(super) fn to_wire(&self) -> Option<proto::LeaseRenewals> {
        let ids = Vec::clone(&self.0.load());
        Some(proto::LeaseRenewals { ids })
    }
}

impl Node {
    /// Records the leases that a leader's message names. To be called before the message is acknowledged.
    pub(super) fn record_renewals(&self, message: &proto::AppendRequest) {
        match &message.renewals {
            Some(proto::LeaseRenewals { ids }) if ids.is_empty() => {}
            Some(proto::LeaseRenewals { ids }) => self.engine.leases().renewing(ids),
            // A leader of an earlier version renews leases without naming them.
            None => self.engine.leases().forget_renewals(),
        }
    }

    /// Returns the recorded renewals to a new leader.
    pub(crate) async fn handle_known_renewals(
        &self,
        request: proto::KnownRenewalsRequest,
    ) -> Result<proto::KnownRenewalsResponse, Status> {
        self.takes_part()?;
        let term = self.raft.with_raft_state(|state| state.vote_ref().leader_id.term);
        let term = term.await.map_err(|error| Status::unavailable(error.to_string()))?;
        if term < request.term {
            // This server could still acknowledge renewals to an earlier leader.
            return Err(Status::unavailable(format!(
                "this server has not seen term {} yet",
                request.term
            )));
        }
        let renewals = self.engine.leases().renewals();
        let (others_age, known) = renewals.ages(Instant::now());
        Ok(proto::KnownRenewalsResponse {
            others_age_ms: milliseconds(others_age),
            renewals: known
                .map(|(id, age)| proto::KnownRenewal {
                    id,
                    age_ms: milliseconds(age),
                })
                .collect(),
        })
    }

    /// Collects the recorded renewals from a majority, as the leader of `term`. `None` if too few servers respond in time.
    pub(super) async fn ask_known_renewals(&self, term: u64) -> Option<Vec<Renewals>> {
        let configs = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().get_joint_config().clone()
        };
        let own_id = self.config.server_id;
        let members = self.view().members;
        let voters = members.iter().filter(|member| member.voter && member.id != own_id);
        let mut asked: FuturesUnordered<_> = voters.map(|member| self.ask_renewals_of(member, term)).collect();
        let mut answered = BTreeSet::from([own_id]);
        let mut known = Vec::new();
        let majority = async {
            while !is_majority(&configs, &answered) {
                if let Some((id, renewals)) = asked.next().await? {
                    answered.insert(id);
                    known.push(renewals);
                }
            }
            Some(known)
        };
        let waited = tokio::time::timeout(self.timeout(limits::LEASE_RENEWALS_PATIENCE), majority).await;
        waited.ok().flatten()
    }

    /// Asks one server until it responds. `None` if it cannot, because it runs an earlier version.
    async fn ask_renewals_of(&self, member: &Member, term: u64) -> Option<(u64, Renewals)> {
        loop {
            let mut pick = self.pool.get(member.id, &member.peer_address, Purpose::Forward).ok()?;
            match pick.client.known_renewals(proto::KnownRenewalsRequest { term }).await {
                Ok(answer) => return Some((member.id, from_wire(answer.into_inner()))),
                Err(status) if status.code() == Code::Unimplemented => return None,
                Err(_) => tokio::time::sleep(limits::LEADER_RETRY_PAUSE).await,
            }
        }
    }
}

/// Returns true if these servers are a majority of each configuration: there are two while the voters are being
/// changed.
pub(super) fn is_majority(configs: &[BTreeSet<u64>], servers: &BTreeSet<u64>) -> bool {
    let is_majority_of = |voters: &BTreeSet<u64>| 2 * voters.intersection(servers).count() > voters.len();
    configs.iter().all(is_majority_of)
}

/// Rounds down. So a renewal may count as later than it was, never as earlier.
fn milliseconds(age: Duration) -> u64 {
    u64::try_from(age.as_millis()).unwrap_or(u64::MAX)
}

fn from_wire(response: proto::KnownRenewalsResponse) -> Renewals {
    let known = response
        .renewals
        .into_iter()
        .map(|renewal| (renewal.id, Duration::from_millis(renewal.age_ms)));
    Renewals::from_ages(Duration::from_millis(response.others_age_ms), known, Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_one_of_each_configuration() {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<u64>>();
        let (three, four) = (set(&[1, 2, 3]), set(&[1, 2, 3, 4]));
        for (configs, servers, expected) in [
            (vec![set(&[1])], set(&[1]), true),
            (vec![three.clone()], set(&[1]), false),
            (vec![three.clone()], set(&[1, 3]), true),
            (vec![three.clone()], set(&[1, 4]), false),
            (vec![three.clone(), four.clone()], set(&[1, 2]), false),
            (vec![three, four], set(&[1, 2, 4]), true),
        ] {
            assert_eq!(is_majority(&configs, &servers), expected, "{servers:?} of {configs:?}");
        }
    }
}
