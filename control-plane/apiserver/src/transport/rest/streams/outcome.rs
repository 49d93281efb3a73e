//! Tells clients how a command ended, as a `Status`. Pure.

use bytes::Bytes;
use trireme_proto::{
    api::meta::v1::{Status, StatusCause, StatusDetails},
    v1::StreamOutcome,
};

/// Reason of a command that ended with another code than 0.
const NON_ZERO_EXIT_CODE: &str = "NonZeroExitCode";
/// Reason of the cause that holds the code.
const EXIT_CODE: &str = "ExitCode";
/// HTTP code of an internal error.
const INTERNAL_ERROR: i32 = 500;

/// Converts an outcome.
pub(super) fn status(outcome: &StreamOutcome) -> Status {
    if !outcome.error.is_empty() {
        return Status {
            status: "Failure".to_owned(),
            message: format!("Internal error occurred: {}", outcome.error),
            reason: "InternalError".to_owned(),
            details: Some(StatusDetails {
                causes: vec![StatusCause {
                    message: outcome.error.clone(),
                    ..StatusCause::default()
                }],
                ..StatusDetails::default()
            }),
            code: INTERNAL_ERROR,
            ..Status::default()
        };
    }
    if outcome.exit_code == 0 {
        return Status {
            status: "Success".to_owned(),
            ..Status::default()
        };
    }
    let cause = StatusCause {
        reason: EXIT_CODE.to_owned(),
        message: outcome.exit_code.to_string(),
        ..StatusCause::default()
    };
    Status {
        status: "Failure".to_owned(),
        message: format!(
            "command terminated with non-zero exit code: exit status {}",
            outcome.exit_code
        ),
        reason: NON_ZERO_EXIT_CODE.to_owned(),
        details: Some(StatusDetails {
            causes: vec![cause],
            ..StatusDetails::default()
        }),
        ..Status::default()
    }
}

/// Encodes an outcome for the error channel. Old protocols tell only failures, as text.
pub(super) fn encoded(outcome: &StreamOutcome, has_status: bool) -> Bytes {
    let status = status(outcome);
    if has_status {
        // A status always has a JSON form.
        serde_json::to_vec(&status).unwrap_or_default().into()
    } else {
        status.message.into()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn outcome(exit_code: i32, error: &str) -> StreamOutcome {
        StreamOutcome {
            exit_code,
            error: error.to_owned(),
        }
    }

    #[test]
    fn clients_find_the_exit_code() {
        let json = |outcome| -> Value { serde_json::from_slice(&encoded(&outcome, true)).expect("JSON") };
        assert_eq!(json(outcome(0, ""))["status"], "Success");
        let failed = json(outcome(3, ""));
        assert_eq!(
            (&failed["status"], &failed["reason"]),
            (&json!("Failure"), &json!("NonZeroExitCode"))
        );
        assert_eq!(
            failed["details"]["causes"],
            json!([{"reason": "ExitCode", "message": "3"}])
        );
        let broken = json(outcome(0, "no such program"));
        assert_eq!(broken["message"], "Internal error occurred: no such program");
        assert_eq!(broken["details"]["causes"][0]["message"], "no such program");
    }

    #[test]
    fn old_protocols_tell_only_failures() {
        assert_eq!(encoded(&outcome(0, ""), false), "");
        assert!(encoded(&outcome(3, ""), false).ends_with(b"exit status 3"));
    }
}
