//! Keeps the services that every cluster has, and lists the API servers that answer as endpoints of `kubernetes`. Hands the
//! leadership over if their answers show that they cannot reach this server.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use tokio::time::{MissedTickBehavior, interval, timeout};
use trireme_base::limits::{API_SERVER_MISSED_CALLS, API_SERVERS_PERIOD};
use trireme_proto::v1::ServerStatusResponse;
use trireme_store::Member;
use trireme_world::network::well_known;

use super::{LoopContext, isolation::Isolation, writes::carry_out};

/// Result of one status call.
#[derive(Debug, Clone, Copy)]
enum Reply {
    Serving,
    /// The server is quarantined, or lacks the cluster key.
    NotServing,
    Missed,
}

/// Number of status calls in a row that each server has missed.
#[derive(Default)]
struct MissedCalls(BTreeMap<SocketAddr, u32>);

impl MissedCalls {
    /// Records one round of calls, and returns the servers to list. A silent server stays for a few rounds, but is never added.
    fn record(&mut self, replies: &[(SocketAddr, Reply)], listed: &BTreeSet<SocketAddr>) -> BTreeSet<SocketAddr> {
        let before = std::mem::take(&mut self.0);
        let mut servers = BTreeSet::new();
        for &(server, reply) in replies {
            let is_wanted = match reply {
                Reply::Serving => true,
                Reply::NotServing => false,
                Reply::Missed => {
                    let missed = before.get(&server).copied().unwrap_or(0).saturating_add(1);
                    self.0.insert(server, missed);
                    missed < API_SERVER_MISSED_CALLS && listed.contains(&server)
                }
            };
            if is_wanted {
                servers.insert(server);
            }
        }
        servers
    }
}

/// Runs while this server leads.
pub(super) async fn run(context: Arc<LoopContext>) {
    let permit = context.permit("api-endpoints");
    let mut rounds = interval(API_SERVERS_PERIOD);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut missed = MissedCalls::default();
    let mut isolation = Isolation::default();
    loop {
        rounds.tick().await;
        let statuses = context.peers.call_others().await;
        let voters = statuses.iter().filter(|(member, _)| member.voter);
        let voters = voters.filter_map(|(_, status)| status.as_ref());
        let voters: Vec<&ServerStatusResponse> = voters.filter(|status| status.quarantine.is_empty()).collect();
        if let Some(successor) = isolation.record(&voters, context.heartbeats.merged_batches()) {
            tracing::warn!(
                successor,
                "the other servers cannot reach this leader's API port; handing over. Check the firewall"
            );
            if let Err(error) = context.peers.hand_over(successor).await {
                tracing::warn!(successor, %error, "cannot hand over the leadership");
            }
            continue;
        }
        let replies = replies(context.peers.own_address(), statuses);
        let listed = context.world.read(well_known::listed_servers);
        let servers = missed.record(&replies, &listed);
        let writes = context.world.read(|world| {
            if !well_known::can_begin(world, context.now()) {
                return Vec::new();
            }
            let settings = trireme_world::network::settings::of(world);
            well_known::writes(world, &settings, &servers)
        });
        if writes.is_empty() {
            continue;
        }
        let written = carry_out(&context.registry, &permit, writes).await;
        if let Some(failure) = &written.failure {
            tracing::warn!(error = %failure.error, "the well-known services are not up to date; trying again");
        }
        // Decide again only on a world that shows these writes.
        let _ = timeout(Duration::from_secs(1), context.world.wait_for(written.revision)).await;
    }
}

/// Returns the state of each server by its address. This server counts as serving.
fn replies(own: Option<String>, statuses: Vec<(Member, Option<ServerStatusResponse>)>) -> Vec<(SocketAddr, Reply)> {
    let others = statuses.into_iter().map(|(member, status)| {
        let reply = match status {
            Some(status) if status.quarantine.is_empty() && status.has_cluster_key != Some(false) => Reply::Serving,
            Some(_) => Reply::NotServing,
            None => Reply::Missed,
        };
        (member.api_address, reply)
    });
    // A server may be known by a host name, which slices cannot hold.
    let parsed = |(address, reply): (String, Reply)| Some((address.parse::<SocketAddr>().ok()?, reply));
    let own = own.map(|address| (address, Reply::Serving));
    own.into_iter().chain(others).filter_map(parsed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_leaves_after_several_missed_calls_in_a_row() {
        let server = SocketAddr::from(([10, 0, 0, 1], 6443));
        let (mut missed, mut listed) = (MissedCalls::default(), BTreeSet::new());
        let mut is_listed_after = |reply: Reply| {
            listed = missed.record(&[(server, reply)], &listed);
            listed.contains(&server)
        };
        assert!(!is_listed_after(Reply::Missed), "it has never answered");
        for _ in 0..2 {
            assert!(is_listed_after(Reply::Serving));
            for _ in 1..API_SERVER_MISSED_CALLS {
                assert!(is_listed_after(Reply::Missed));
            }
        }
        assert!(!is_listed_after(Reply::Missed));
        assert!(is_listed_after(Reply::Serving));
        assert!(!is_listed_after(Reply::NotServing));
        assert!(!is_listed_after(Reply::Missed));
    }

    #[test]
    fn a_new_leader_keeps_a_silent_server_but_no_removed_one() {
        let [silent, removed] = [1_u8, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 6443)));
        let servers = MissedCalls::default().record(&[(silent, Reply::Missed)], &BTreeSet::from([silent, removed]));
        assert_eq!(servers, BTreeSet::from([silent]));
    }
}
