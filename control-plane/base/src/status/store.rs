//! Converts errors of the store to API errors.

use std::time::Duration;

use trireme_kv::{KvError, MembershipError};

use super::{ApiError, Cause};

/// Retry delay for a revision that this server has not applied yet.
const FUTURE_RETRY: Duration = Duration::from_secs(1);

impl From<MembershipError> for ApiError {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::Refused(why) => Self::conflict_other(why),
            MembershipError::Unavailable(_) => Self::unavailable(error.to_string()),
        }
    }
}

impl From<KvError> for ApiError {
    fn from(error: KvError) -> Self {
        match error {
            KvError::Compacted { requested, oldest } => Self::expired(format!(
                "The resourceVersion for the provided watch or list is too old: {requested} ({oldest})"
            )),
            KvError::FutureRevision { requested, current } => {
                let cause = Cause {
                    reason: "ResourceVersionTooLarge".to_owned(),
                    field: String::new(),
                    message: "Too large resource version".to_owned(),
                };
                Self::timeout(format!("Too large resource version: {requested}, current: {current}"))
                    .cause(cause)
                    .retry_after(FUTURE_RETRY)
            }
            KvError::Invalid(why) => Self::bad_request(why),
            KvError::LeaseNotFound { .. } | KvError::LeaseExists { .. } | KvError::KeyNotFound => {
                Self::bad_request(error.to_string())
            }
            KvError::NoSpace | KvError::Corrupt => Self::unavailable(error.to_string()),
            // Only writes of the leader's loops have a fence. A loop stops at this error; a client may retry.
            KvError::Deposed { .. } => Self::unavailable(error.to_string()),
            KvError::Encryption(why) => Self::internal(why),
            KvError::Unavailable(why) => Self::unavailable(format!("the cluster has no leader at present: {why}")),
            KvError::UnknownOutcome(why) => Self::unknown_outcome(format!(
                "the write was sent, but whether it was carried out is not known: {why}; read before you repeat it"
            )),
            KvError::Overloaded(refused) => Self::too_many_requests(refused.to_string(), refused.retry_after),
            KvError::Stopped(why) => Self::unavailable(format!("this server is stopping: {why}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use trireme_kv::flow_control::{OverloadReason, Overloaded, PriorityLevel};

    use super::*;
    use crate::status::Reason;

    #[test]
    fn each_failure_of_the_store_has_its_reason() {
        for (error, reason, retryable) in [
            (
                KvError::Compacted {
                    requested: 1,
                    oldest: 2,
                },
                Reason::Expired,
                false,
            ),
            (
                KvError::FutureRevision {
                    requested: 9,
                    current: 2,
                },
                Reason::Timeout,
                true,
            ),
            (KvError::Invalid("x".into()), Reason::BadRequest, false),
            (KvError::Encryption("x".into()), Reason::InternalError, false),
            (
                KvError::Deposed { decided: 1, current: 2 },
                Reason::ServiceUnavailable,
                true,
            ),
            (KvError::Unavailable("x".into()), Reason::ServiceUnavailable, true),
            (KvError::UnknownOutcome("x".into()), Reason::UnknownOutcome, false),
            (
                KvError::Overloaded(Overloaded {
                    level: PriorityLevel::Bulk,
                    reason: OverloadReason::QueueFull,
                    waiting: 3,
                    retry_after: Duration::from_millis(5),
                }),
                Reason::TooManyRequests,
                true,
            ),
            (KvError::Stopped("x".into()), Reason::ServiceUnavailable, true),
        ] {
            let mapped = ApiError::from(error.clone());
            assert_eq!((mapped.reason(), mapped.is_retryable()), (reason, retryable), "{error}");
        }
    }
}
