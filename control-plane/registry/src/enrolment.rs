//! Records the node names that have a certificate and have not registered yet.
//!
//! A server reserves memory for each name with a certificate, so these names count against the limit of nodes. A record also
//! names the join token, so that revoking the token stops the registration.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use trireme_admission::node_registration::may_join;
use trireme_auth::Identity;
use trireme_base::{
    limits::{EXPIRED_CERTIFICATES_REMOVED, LEAF_VALIDITY, TOKEN_TTL_MAX, scaled},
    status::ApiError,
};
use trireme_kv::{Consistency, KeyRange, Op, RangePages, RangeRequest, Revision, Txn};
use trireme_pki::token_expiry;
use trireme_proto::api::core::v1::Node;

use super::Registry;

const PREFIX: &str = "/trireme/enrolments/";

/// Record of one agent installation that has joined under a name.
#[derive(Clone, PartialEq, Eq, Message)]
struct Enrolment {
    #[prost(string, tag = "1")]
    token_id: String,
    /// Time by which all certificates that the token can get have expired, in seconds since 1970.
    #[prost(int64, tag = "2")]
    ends_at_seconds: i64,
}

impl Registry {
    /// Records that an agent gets a certificate for a node name. `most` is the limit of nodes.
    ///
    /// # Errors
    /// `Forbidden` if the name belongs to another installation, or if the cluster is full.
    pub async fn enrol_node(
        &self,
        name: &str,
        installation: Option<&str>,
        token_id: &str,
        most: Option<usize>,
    ) -> Result<(), ApiError> {
        self.require_free_node_name(name, installation).await?;
        let node = self.read_node(name, Consistency::Serializable).await?;
        if node.as_ref().is_some_and(has_registered) {
            return Ok(());
        }
        let (key, has_node) = (key_of(name, installation), node.is_some());
        let revision = match self.read_enrolment(&key).await? {
            Some((enrolment, revision)) if enrolment.token_id == token_id => revision,
            Some(_) | None => {
                self.require_room_for_name(&key, Revision::MAX, has_node, most).await?;
                let validity = i64::try_from((TOKEN_TTL_MAX + LEAF_VALIDITY).as_secs()).unwrap_or(i64::MAX);
                let enrolment = Enrolment {
                    token_id: token_id.to_owned(),
                    ends_at_seconds: self.environment.now().seconds.saturating_add(validity),
                };
                let put = Op::put(key.clone(), enrolment.encode_to_vec());
                self.write_enrolments(vec![put]).await?
            }
        };
        // Joins at the same time all pass the first check. The order of their records decides.
        self.require_room_for_name(&key, revision, has_node, most).await
    }

    /// Refuses an agent that has not registered before its join token was revoked. Returns true if the agent has a record.
    pub async fn check_enrolment(&self, agent: &Identity) -> Result<bool, ApiError> {
        let name = agent.name();
        let Some((enrolment, _)) = self.read_enrolment(&key_of(name, agent.installation())).await? else {
            return Ok(false);
        };
        if token_expiry(&*self.kv, &enrolment.token_id).await?.is_some() {
            return Ok(true);
        }
        // A failure can leave the record of a registered node behind.
        let node = self.read_node(name, Consistency::Linearizable).await?;
        if node.as_ref().is_some_and(has_registered) {
            return Ok(true);
        }
        Err(ApiError::forbidden(format!(
            "the join token of node \"{name}\" was revoked or expired long ago, and the node has never registered; start the \
             agent with a new token and an empty --data-dir"
        )))
    }

    /// Removes the record of an agent that has registered.
    pub(super) async fn finish_enrolment(&self, agent: &Identity) -> Result<(), ApiError> {
        let removal = delete(key_of(agent.name(), agent.installation()));
        self.write_enrolments(vec![removal]).await.map(drop)
    }

    /// Refuses the record `own` if the nodes and the records from before `revision` reach the limit.
    async fn require_room_for_name(
        &self,
        own: &Bytes,
        revision: Revision,
        has_node: bool,
        most: Option<usize>,
    ) -> Result<(), ApiError> {
        let Some(most) = most else { return Ok(()) };
        let request = RangeRequest {
            count_only: true,
            ..RangeRequest::latest(KeyRange::prefix(PREFIX))
        };
        let records = self.kv.range(request, Consistency::Linearizable).await?.count;
        // A node that an administrator has made has its place already.
        let nodes = if has_node { 0 } else { self.count_nodes().await? };
        if nodes + records.unwrap_or(0) < most as u64 {
            return Ok(());
        }
        let waiting = self.count_waiting_names(own, revision).await?;
        if nodes + waiting < most as u64 {
            return Ok(());
        }
        Err(ApiError::forbidden(format!(
            "the cluster has {nodes} nodes and {waiting} agents that have joined but not registered, and this server has memory \
             for {most}; delete unused nodes, revoke the join token of such agents, or give each server {} MiB of memory for \
             each node",
            scaled::NODE_MEMORY_MIB
        )))
    }

    /// Counts the other records from before `revision` whose tokens are valid. Removes some records that have ended.
    async fn count_waiting_names(&self, own: &Bytes, revision: Revision) -> Result<u64, ApiError> {
        let now = self.environment.now().seconds;
        let mut by_token: BTreeMap<String, u64> = BTreeMap::new();
        let mut removals = Vec::new();
        let mut pages = RangePages::new(&*self.kv, KeyRange::prefix(PREFIX), Consistency::Linearizable);
        while let Some(page) = pages.next().await? {
            for record in page {
                let enrolment = Enrolment::decode(record.value).unwrap_or_default();
                if record.key == *own || record.mod_revision >= revision {
                    continue;
                }
                if enrolment.ends_at_seconds > now {
                    *by_token.entry(enrolment.token_id).or_default() += 1;
                } else if removals.len() < EXPIRED_CERTIFICATES_REMOVED {
                    removals.push(delete(record.key));
                }
            }
        }
        if !removals.is_empty() {
            self.write_enrolments(removals).await?;
        }
        let mut waiting = 0;
        for (token_id, count) in by_token {
            if token_expiry(&*self.kv, &token_id).await?.is_some_and(|end| end > now) {
                waiting += count;
            }
        }
        Ok(waiting)
    }

    /// Reads a record from this server's replica. Returns it with its revision.
    async fn read_enrolment(&self, key: &Bytes) -> Result<Option<(Enrolment, Revision)>, ApiError> {
        let request = RangeRequest::latest(KeyRange::key(key.clone()));
        let found = self.kv.range(request, Consistency::Serializable).await?;
        Ok(found.kvs.first().map(|record| {
            let enrolment = Enrolment::decode(record.value.clone()).unwrap_or_default();
            (enrolment, record.mod_revision)
        }))
    }

    async fn write_enrolments(&self, changes: Vec<Op>) -> Result<Revision, ApiError> {
        let txn = Txn {
            success: changes,
            ..Txn::default()
        };
        Ok(self.kv.txn(txn, None).await?.revision)
    }
}

/// Returns false for a node that an administrator has made and no agent has used.
fn has_registered(node: &Node) -> bool {
    !may_join(node, None)
}

fn key_of(name: &str, installation: Option<&str>) -> Bytes {
    Bytes::from(format!("{PREFIX}{name}/{}", installation.unwrap_or_default()))
}

fn delete(key: Bytes) -> Op {
    Op::Delete {
        range: KeyRange::key(key),
        prev_kv: false,
    }
}
