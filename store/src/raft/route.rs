//! Chooses the route to the leader: a direct connection, or a relay through another server.
//!
//! A follower may have lost its connection to the leader while a third server reaches both. Requests then take one more
//! hop. This module only chooses the route. The sender knows what may be sent again.

use std::convert::Infallible;

use tokio::sync::watch;
use tokio::time::Instant;
use trireme_kv::limits;

use super::node::Node;
use super::view::Member;

/// Route of a request to the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Route {
    /// Raft id of the leader.
    pub(crate) leader: u64,
    /// Term of the leader.
    pub(crate) term: u64,
    /// Server that gets the request.
    pub(crate) server: u64,
    /// Peer address of that server.
    pub(crate) address: String,
    /// True if that server must relay the request.
    pub(crate) pass_on: bool,
    /// Number of relays that had failed when the route was chosen.
    failed_relays: usize,
}

/// Relaying to a leader that cannot be reached directly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Relay {
    leader: u64,
    since: Instant,
    /// Number of relays that have failed.
    failed: usize,
}

impl Relay {
    /// Returns true if it is time to try the leader directly again.
    fn is_over(&self, leader: u64, now: Instant) -> bool {
        self.leader != leader || now.saturating_duration_since(self.since) >= limits::RELAY_PERIOD
    }
}

/// State of the routes.
#[derive(Debug)]
pub(crate) struct Routes {
    relay: watch::Sender<Option<Relay>>,
}

impl Default for Routes {
    fn default() -> Self {
        Self {
            relay: watch::Sender::new(None),
        }
    }
}

impl Routes {
    /// Records that the server was unreachable or did not respond.
    pub(crate) fn note_failure(&self, route: &Route) {
        self.relay.send_modify(|relay| {
            *relay = match *relay {
                Some(known) if route.pass_on && known.leader == route.leader && known.failed == route.failed_relays => {
                    Some(Relay {
                        failed: known.failed + 1,
                        ..known
                    })
                }
                // This relay is no longer in use, and its failure says nothing about the leader.
                known if route.pass_on => known,
                // A new period would return to a relay that has failed.
                Some(known) if known.failed > 0 && !known.is_over(route.leader, Instant::now()) => Some(known),
                _ => Some(Relay {
                    leader: route.leader,
                    since: Instant::now(),
                    failed: 0,
                }),
            };
        });
    }

    /// Records that a relay could not reach the leader.
    pub(crate) fn note_refusal(&self, route: &Route) {
        if route.pass_on {
            self.note_failure(route);
        }
    }

    /// Records a successful response.
    pub(crate) fn note_success(&self, route: &Route) {
        if !route.pass_on {
            self.relay.send_if_modified(|relay| relay.take().is_some());
        }
    }

    /// Repeats `ask_directly` while requests are relayed. Its success ends the relay, so that writes do not depend on a third
    /// server for longer than needed. Its failure prolongs the relay, so that writes do not test the link.
    async fn probe_while_relayed<F: Future<Output = ()>>(&self, ask_directly: impl Fn() -> F) -> Infallible {
        let mut relay = self.relay.subscribe();
        let is_used = |relay: &Option<Relay>| relay.is_some_and(|relay| relay.since.elapsed() < limits::RELAY_PERIOD);
        loop {
            // The sender lives as long as `self`.
            let _ = relay.wait_for(is_used).await;
            tokio::time::sleep(limits::RELAY_PROBE_PAUSE).await;
            ask_directly().await;
        }
    }
}

impl Node {
    /// Route to the leader, if it is known. It may be this server itself.
    pub(crate) fn route_to_leader(&self) -> Option<Route> {
        let view = self.views.cluster.borrow();
        let relay = *self.routes.relay.borrow();
        choose(
            &view.members,
            (view.term, view.leader?),
            self.config.server_id,
            relay,
            Instant::now(),
        )
    }

    /// Ends each relay as soon as the leader responds directly.
    pub(super) async fn end_needless_relays(&self) -> Infallible {
        let ask_directly = move || async move {
            if let Some(direct) = self.route_of_another(true) {
                // The call records its result in the routes.
                let _ = self.ask_padded(&direct, limits::RELAY_PROBE_PADDING_BYTES).await;
            }
        };
        self.routes.probe_while_relayed(ask_directly).await
    }

    /// Route of a request from another server; `None` if this server must handle it.
    pub(crate) fn route_of_another(&self, pass_on: bool) -> Option<Route> {
        let view = self.views.cluster.borrow();
        let leader = view
            .leader
            .filter(|leader| pass_on && *leader != self.config.server_id)?;
        choose(
            &view.members,
            (view.term, leader),
            self.config.server_id,
            None,
            Instant::now(),
        )
    }
}

fn choose(
    members: &[Member],
    (term, leader): (u64, u64),
    own: u64,
    relay: Option<Relay>,
    now: Instant,
) -> Option<Route> {
    let direct = members.iter().find(|member| member.id == leader)?;
    let helpers = || members.iter().filter(|member| member.id != own && member.id != leader);
    let helper = relay
        .filter(|relay| !relay.is_over(leader, now))
        .and_then(|relay| helpers().nth(relay.failed));
    let server = helper.unwrap_or(direct);
    Some(Route {
        leader,
        term,
        server: server.id,
        address: server.peer_address.clone(),
        pass_on: server.id != leader,
        failed_relays: relay.map_or(0, |relay| relay.failed),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(count: u64) -> Vec<Member> {
        let member = |id| Member {
            id,
            name: id.to_string(),
            api_address: String::new(),
            peer_address: format!("h:{id}"),
            voter: true,
        };
        (1..=count).map(member).collect()
    }

    /// Chosen server, and whether it relays the request.
    fn route(routes: &Routes, count: u64) -> Route {
        let relay = *routes.relay.borrow();
        choose(&members(count), (1, 1), 2, relay, Instant::now()).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_cannot_be_reached_is_asked_through_each_other_server_in_turn() {
        let routes = Routes::default();
        let mut taken = Vec::new();
        for _ in 0..4 {
            let route = route(&routes, 4);
            taken.push((route.server, route.pass_on));
            routes.note_failure(&route);
        }
        assert_eq!(taken, [(1, false), (3, true), (4, true), (1, false)]);
        tokio::time::advance(limits::RELAY_PERIOD).await;
        assert_eq!(route(&routes, 4).server, 1, "it is tried again after a while");
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_failure_of_a_relay_changes_no_later_route() {
        let routes = Routes::default();
        let direct = route(&routes, 4);
        routes.note_failure(&direct);
        let relayed = route(&routes, 4);
        for _ in 0..2 {
            routes.note_failure(&relayed);
            assert_eq!(route(&routes, 4).server, 4);
        }
        routes.note_success(&direct);
        routes.note_failure(&relayed);
        assert_eq!(route(&routes, 4), direct);
    }

    #[tokio::test(start_paused = true)]
    async fn a_relay_ends_when_the_leader_responds_again() {
        let routes = Routes::default();
        let (direct, probes) = (route(&routes, 3), std::cell::Cell::new(0));
        routes.note_failure(&direct);
        let probing = routes.probe_while_relayed(|| {
            assert!(route(&routes, 3).pass_on);
            if probes.replace(probes.get() + 1) == 0 {
                routes.note_failure(&direct);
            } else {
                routes.note_success(&direct);
            }
            std::future::ready(())
        });
        let _ = tokio::time::timeout(limits::RELAY_PROBE_PAUSE * 5, probing).await;
        assert_eq!((route(&routes, 3), probes.get()), (direct, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_relay_lasts_while_probes_fail() {
        let routes = Routes::default();
        let direct = route(&routes, 3);
        routes.note_failure(&direct);
        let probing = routes.probe_while_relayed(|| async {
            assert!(route(&routes, 3).pass_on);
            routes.note_failure(&direct);
        });
        let _ = tokio::time::timeout(limits::RELAY_PERIOD * 3, probing).await;
        assert!(route(&routes, 3).pass_on);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_answers_is_asked_itself() {
        let routes = Routes::default();
        routes.note_refusal(&route(&routes, 3));
        assert_eq!(route(&routes, 3).server, 1);
        // With two servers there is no relay.
        routes.note_failure(&route(&routes, 2));
        assert_eq!(route(&routes, 2).server, 1);
        let direct = route(&routes, 2);
        routes.note_success(&direct);
        assert_eq!(*routes.relay.borrow(), None);
        assert_eq!(
            choose(&members(3), (1, 9), 2, None, Instant::now()),
            None,
            "it is not known where it is"
        );
    }
}
