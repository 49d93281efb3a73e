//! Moves the nodes' assignments and the leadership away from a server that lacks the cluster key.
//!
//! Nothing moves unless another server reports that it has the key. So a cluster that has lost all copies keeps its nodes.

use std::convert::Infallible;

use tokio::sync::watch;
use trireme_store::{Store, kv::Revision};

use crate::{
    encryption::Recovery,
    limits::API_SERVERS_PERIOD,
    peers::{ServerPeers, ServerReport},
};

/// State that the streams of assignments wait on.
#[derive(Debug, Default)]
pub(crate) struct MissingKey {
    has_substitute: watch::Sender<bool>,
}

impl MissingKey {
    /// Returns when this server lacks the key, and another one can do its work.
    pub(crate) async fn has_substitute(&self) {
        let mut has_substitute = self.has_substitute.subscribe();
        // The sender lives as long as `self`.
        let _ = has_substitute.wait_for(|has| *has).await;
    }

    /// Looks for a substitute while the key is missing.
    pub(crate) async fn run(&self, recovery: &Recovery, store: &Store, peers: &ServerPeers) -> Infallible {
        let mut tried_term = None;
        loop {
            tokio::time::sleep(API_SERVERS_PERIOD).await;
            let substitute = match recovery.require_key() {
                Ok(()) => None,
                Err(_) => find_substitute(store.status().applied_revision, peers).await,
            };
            // Each notification wakes the streams of all nodes.
            let replace = |has: &mut bool| std::mem::replace(has, substitute.is_some()) != substitute.is_some();
            self.has_substitute.send_if_modified(replace);
            let Some(successor) = substitute.filter(|_| peers.leads()) else {
                continue;
            };
            // A transfer holds up writes, so each term has one attempt.
            let term = store.status().term;
            if tried_term.replace(term) != Some(term) {
                tracing::warn!(successor, "this leader lacks the cluster key; handing over");
                if let Err(error) = peers.hand_over(successor).await {
                    tracing::warn!(successor, %error, "cannot hand over the leadership");
                }
            }
        }
    }
}

async fn find_substitute(revision: Revision, peers: &ServerPeers) -> Option<u64> {
    // A working server reaches the revision meanwhile, also under load.
    tokio::time::sleep(API_SERVERS_PERIOD).await;
    let mut reports = peers.call_others().await.into_iter();
    reports.find_map(|(member, report)| (member.voter && can_substitute(&report?, revision)).then_some(member.id))
}

/// Returns true if a server works and has the key that is in use at `revision`.
fn can_substitute(report: &ServerReport, revision: Revision) -> bool {
    report.has_key == Some(true) && !report.status.misses_leader && report.status.applied_revision >= revision
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::ServerStatusResponse;

    use super::*;

    #[test]
    fn only_a_working_server_that_reports_the_key_is_a_substitute() {
        let status = |applied_revision, misses_leader| ServerStatusResponse {
            applied_revision,
            misses_leader,
            ..ServerStatusResponse::default()
        };
        for (name, response, expected) in [
            ("complete", ServerReport::response(status(9, false), true), true),
            ("no key", ServerReport::response(status(9, false), false), false),
            ("behind", ServerReport::response(status(8, false), true), false),
            ("cut off", ServerReport::response(status(9, true), true), false),
            ("older version", tonic::Response::new(status(9, false)), false),
        ] {
            assert_eq!(can_substitute(&ServerReport::read(response), 9), expected, "{name}");
        }
    }
}
