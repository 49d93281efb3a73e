//! Texts for errors of openraft. Its own texts print data structures.

use openraft::errors::{
    ChangeMembershipError, ClientWriteError, ForwardReason, LinearizableReadError, QuorumNotEnough, RaftError,
};

use super::types::TypeConfig;

/// Reason why a leader that is cut off rejects requests.
pub(super) const NO_MAJORITY: &str = "this server has lost contact with the majority";

/// Reason why this server does not act as the leader.
pub(super) fn not_leading(reason: ForwardReason) -> &'static str {
    match reason {
        ForwardReason::NotLeader => "this server is not the leader",
        ForwardReason::LeadershipTransfer => "this server is transferring its leadership",
        ForwardReason::LeaseExpired => NO_MAJORITY,
    }
}

/// Reason why a write was rejected or discarded.
pub(super) fn not_written(error: &ClientWriteError<TypeConfig>) -> String {
    match error {
        ClientWriteError::ForwardToLeader(forward) => not_leading(forward.reason).to_owned(),
        ClientWriteError::LogEntryDiscarded(_) => "the leader changed".to_owned(),
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => {
            "another membership change is in progress".to_owned()
        }
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => error.to_string(),
    }
}

/// Reason why a linearizable read has no read index.
pub(super) fn no_read_index(error: &RaftError<TypeConfig, LinearizableReadError<TypeConfig>>) -> String {
    match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => not_leading(forward.reason).to_owned(),
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(QuorumNotEnough { got, .. })) => {
            let servers = if got.len() == 1 {
                "server answers"
            } else {
                "servers answer"
            };
            format!("no quorum: only {} {servers}", got.len())
        }
        RaftError::Fatal(fatal) => format!("consensus has ended: {fatal}"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use openraft::errors::ForwardToLeader;

    use super::*;

    #[test]
    fn errors_are_plain_sentences() {
        let lost = QuorumNotEnough {
            cluster: "Membership { configs: [{1, 2, 3}] }".to_owned(),
            got: BTreeSet::from([1]),
        };
        let expired = ForwardToLeader::empty().with_reason(ForwardReason::LeaseExpired);
        for (error, expected) in [
            (
                LinearizableReadError::QuorumNotEnough(lost),
                "no quorum: only 1 server answers",
            ),
            (
                LinearizableReadError::ForwardToLeader(expired),
                "this server has lost contact with the majority",
            ),
        ] {
            assert_eq!(no_read_index(&RaftError::APIError(error)), expected);
        }
    }
}
