//! Combined verdict of all policies about a request.

use std::collections::BTreeMap;

use serde::Serialize;
use trireme_apimachinery::{kind_info::KindInfo, limits::RECORDED_POLICY_FAILURES};
use trireme_kinds::admission_policy::{AUDIT, DENY, INVALID, WARN};
use trireme_proto::api::meta::v1::{Status, StatusCause, StatusDetails};

use super::{Binding, Findings, Frame, validating::Failure};

/// Annotation of an audit record with the rules that were not met.
const FAILURES_ANNOTATION: &str = "validation.policy.admission.k8s.io/validation_failure";

/// Outcome of all validating policies.
#[derive(Debug, Default)]
pub struct Verdict {
    /// The first refusal. The client gets only this one.
    pub refusal: Option<Complaint>,
    /// Warnings for the client.
    pub warnings: Vec<String>,
    /// Annotations of the audit record.
    annotations: BTreeMap<String, Vec<String>>,
    recorded: Vec<RecordedFailure>,
}

/// A reason to refuse a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Complaint {
    /// Message for the client.
    pub message: String,
    /// Reason of the response, such as `Invalid`.
    pub reason: String,
}

/// A failure as the audit record shows it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RecordedFailure {
    message: String,
    policy: String,
    binding: String,
    expression_index: usize,
    validation_actions: Vec<String>,
}

impl Verdict {
    /// Adds what a policy found with the parameters of one binding.
    pub fn add(&mut self, policy: &Frame, binding: &Binding, findings: Findings) {
        for failure in findings.failures {
            for action in &binding.actions {
                match action.as_str() {
                    DENY => self.refuse(policy, Some(binding), &failure.message, &failure.reason),
                    WARN => self.warnings.push(format!(
                        "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {}",
                        policy.name, binding.name, failure.message
                    )),
                    AUDIT => self.record(policy, binding, &failure),
                    _ => {}
                }
            }
        }
        for (key, value) in findings.annotations {
            let values = self.annotations.entry(format!("{}/{key}", policy.name)).or_default();
            if !values.contains(&value) {
                values.push(value);
            }
        }
        for why in findings.annotation_failures {
            self.refuse(policy, Some(binding), &why, INVALID);
        }
    }

    /// Adds the reason why a policy or its binding cannot be applied.
    pub fn add_error(&mut self, policy: &Frame, binding: Option<&Binding>, why: &str) {
        if !policy.ignores_failures {
            self.refuse(policy, binding, &configuration_error(binding, why), INVALID);
        }
    }

    fn refuse(&mut self, policy: &Frame, binding: Option<&Binding>, why: &str, reason: &str) {
        self.refusal.get_or_insert_with(|| {
            let with_binding = binding.map_or_else(String::new, |binding| format!(" with binding '{}'", binding.name));
            Complaint {
                message: format!(
                    "ValidatingAdmissionPolicy '{}'{with_binding} denied request: {why}",
                    policy.name
                ),
                reason: reason.to_owned(),
            }
        });
    }

    fn record(&mut self, policy: &Frame, binding: &Binding, failure: &Failure) {
        if self.recorded.len() < RECORDED_POLICY_FAILURES {
            self.recorded.push(RecordedFailure {
                message: failure.message.clone(),
                policy: policy.name.clone(),
                binding: binding.name.clone(),
                expression_index: failure.index,
                validation_actions: binding.actions.clone(),
            });
        }
    }

    /// Returns the annotations of the audit record.
    pub fn annotations(&self) -> BTreeMap<String, String> {
        let values = self.annotations.iter();
        let mut annotations: BTreeMap<_, _> = values.map(|(key, values)| (key.clone(), values.join(", "))).collect();
        if !self.recorded.is_empty() {
            let failures = serde_json::to_string(&self.recorded).unwrap_or_default();
            annotations.insert(FAILURES_ANNOTATION.to_owned(), failures);
        }
        annotations
    }
}

/// Returns the message about a policy or binding that cannot be applied.
pub fn configuration_error(binding: Option<&Binding>, why: &str) -> String {
    let what = if binding.is_some() { "binding" } else { "policy" };
    format!("failed to configure {what}: {why}")
}

/// Returns the response to a request that policies refuse. `complaints` has all reasons, the one for the client first.
pub fn refusal(info: &KindInfo, name: &str, message: &str, complaints: &[Complaint], code: Option<i32>) -> Status {
    let reason = complaints
        .first()
        .map_or(INVALID, |complaint| complaint.reason.as_str());
    let code = code.unwrap_or(match reason {
        "Forbidden" => 403,
        "Unauthorized" => 401,
        "RequestEntityTooLarge" => 413,
        _ => 422,
    });
    let cause = |complaint: &Complaint| StatusCause {
        message: complaint.message.clone(),
        ..StatusCause::default()
    };
    Status {
        status: "Failure".to_owned(),
        message: message.to_owned(),
        reason: reason.to_owned(),
        code,
        details: Some(StatusDetails {
            name: name.to_owned(),
            group: info.group.to_owned(),
            kind: info.plural.to_owned(),
            causes: complaints.iter().map(cause).collect(),
            ..StatusDetails::default()
        }),
        ..Status::default()
    }
}
