//! Invariants of the simulation, one file each. Some are checked during the run, others at its end.
//!
//! They do not depend on the store's implementation or on the simulated faults.

mod acknowledged_writes;
mod fenced_writes;
mod linearizable;
mod log_agreement;
mod nobody_quarantined;
mod objects;
mod one_leader_a_term;
mod past_reads;
mod revisions_grow;
mod server_ids;
mod state_hashes;
mod watch_rules;

use std::collections::BTreeMap;

use trireme_kv::KeyValue;
use trireme_store::{StoreStatus, sim::Committed};

use super::{
    client::ClientRecord,
    net::{MachineId, Millis},
    objects::ObjectRecord,
    upkeep::Changes,
};
use crate::linear::{driver::WatchRecord, history::History};

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Name of the invariant.
    pub invariant: &'static str,
    /// Description of the violation.
    pub found: String,
}

/// State of a running server.
#[derive(Debug)]
pub struct Seen {
    /// Machine.
    pub machine: MachineId,
    /// Number of starts of the machine.
    pub start: u64,
    /// Status of the store.
    pub status: StoreStatus,
    /// Reason for a quarantine, if any.
    pub quarantined: Option<String>,
    /// Entries applied since the last check. After a start, all entries in its log.
    pub committed: Vec<Committed>,
}

/// An invariant that is checked during the run.
pub trait Invariant {
    /// Name.
    fn name(&self) -> &'static str;

    /// Checks one server.
    fn look(&mut self, now: Millis, seen: &Seen) -> Result<(), String>;
}

/// Returns all invariants that are checked during the run.
pub fn running() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(one_leader_a_term::OneLeaderATerm::default()),
        Box::new(log_agreement::LogAgreement::default()),
        Box::new(state_hashes::StateHashes::default()),
        Box::new(revisions_grow::RevisionsGrow::default()),
        Box::new(server_ids::MembersKeepTheirNames::default()),
        Box::new(nobody_quarantined::NobodyQuarantined),
    ]
}

/// Record of a run.
#[derive(Debug, Default)]
pub struct Record {
    /// Records of the clients.
    pub clients: Vec<ClientRecord>,
    /// Combined history, with the final reads and writes.
    pub history: History,
    /// Records of the API clients.
    pub objects: Vec<ObjectRecord>,
    /// Records of the watchers.
    pub watches: Vec<WatchRecord>,
    /// Highest revision of all requested compactions.
    pub compacted: i64,
    /// All known committed entries, by index.
    pub committed: BTreeMap<u64, Committed>,
    /// Membership changes.
    pub changes: Changes,
    /// For each server, the acknowledged writes with their current state on it. `None` if compacted.
    pub kept: BTreeMap<MachineId, Vec<(Acknowledged, Option<KeyValue>)>>,
}

/// An acknowledged write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledged {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
    /// Acknowledged revision.
    pub revision: i64,
}

/// A check at the end of the run.
pub type Judge = fn(&Record) -> Vec<String>;

/// Checks that need no order of all requests, by name.
pub const AT_THE_END: [(&str, Judge); 3] = [
    (acknowledged_writes::NAME, acknowledged_writes::judge),
    (fenced_writes::NAME, fenced_writes::judge),
    (server_ids::NAME, server_ids::judge),
];

/// Checks the record.
pub fn judge(record: &Record) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (invariant, judge) in AT_THE_END {
        let found = judge(record).into_iter();
        violations.extend(found.map(|found| Violation { invariant, found }));
    }
    violations.extend(objects::judge(record));
    match linearizable::order(record) {
        Err(found) => violations.push(Violation {
            invariant: linearizable::NAME,
            found,
        }),
        Ok(replay) => {
            let past = past_reads::judge(record, &replay).into_iter();
            violations.extend(past.map(|found| Violation {
                invariant: past_reads::NAME,
                found,
            }));
            violations.extend(watch_rules::judge(record, &replay));
        }
    }
    violations
}

/// Returns the acknowledged writes of a history. Their values are unique.
pub fn acknowledged(history: &History) -> Vec<Acknowledged> {
    acknowledged_writes::of(history)
}

#[cfg(test)]
mod tests;
