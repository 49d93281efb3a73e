//! Moves the nodes' assignments and the leadership away from a server that lacks the cluster key.
//!
//! Nothing moves unless another server reports that it has the key. So a cluster that has lost all copies keeps its nodes.

use std::convert::Infallible;

use tokio::sync::watch;
use trireme_base::limits::API_SERVERS_PERIOD;
use trireme_kv::Revision;
use trireme_pki::encryption::Recovery;
use trireme_proto::v1::ServerStatusResponse;
use trireme_store::Store;

use crate::peers::ServerPeers;

/// State that the streams of assignments wait on.
#[derive(Debug, Default)]
pub struct MissingKey {
    has_substitute: watch::Sender<bool>,
}

impl MissingKey {
    /// Returns when this server lacks the key, and another one can do its work.
    pub async fn has_substitute(&self) {
        let mut has_substitute = self.has_substitute.subscribe();
        // The sender lives as long as `self`.
        let _ = has_substitute.wait_for(|has| *has).await;
    }

    /// Looks for a substitute while the key is missing.
    pub async fn run(&self, recovery: &Recovery, store: &Store, peers: &ServerPeers) -> Infallible {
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
    let mut statuses = peers.call_others().await.into_iter();
    statuses.find_map(|(member, status)| (member.voter && can_substitute(&status?, revision)).then_some(member.id))
}

/// Returns true if a server works and has the key that is in use at `revision`.
fn can_substitute(status: &ServerStatusResponse, revision: Revision) -> bool {
    status.has_cluster_key == Some(true) && !status.misses_leader && status.applied_revision >= revision
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_working_server_that_reports_the_key_is_a_substitute() {
        for (name, applied_revision, misses_leader, has_cluster_key, expected) in [
            ("complete", 9, false, Some(true), true),
            ("no key", 9, false, Some(false), false),
            ("behind", 8, false, Some(true), false),
            ("cut off", 9, true, Some(true), false),
            ("older version", 9, false, None, false),
        ] {
            let status = ServerStatusResponse {
                applied_revision,
                misses_leader,
                has_cluster_key,
                ..ServerStatusResponse::default()
            };
            assert_eq!(can_substitute(&status, 9), expected, "{name}");
        }
    }
}
