//! `AdmissionReview`: writes requests for webhooks, and reads their responses.
//!
//! Messages for clients are those of Kubernetes (`k8s.io/apiserver/pkg/admission/plugin/webhook`).

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::Deserialize;
use serde_json::{Value, json};
use trireme_proto::{
    api::{authentication::v1::UserInfo, meta::v1::Status},
    json::encode_value,
};

use crate::{Operation, matching::ResourceVersion};

const GROUP: &str = "admission.k8s.io";
const KIND: &str = "AdmissionReview";
const JSON_PATCH: &str = "JSONPatch";
/// Lowest HTTP status code of an error.
const BAD_REQUEST: i32 = 400;

/// Version of the reviews.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReviewVersion {
    /// `admission.k8s.io/v1`
    V1,
    /// `admission.k8s.io/v1beta1`
    V1Beta1,
}

/// A request for a webhook.
#[derive(Debug, Clone)]
pub struct Review<'a> {
    /// Id of the review. The response must have it.
    pub uid: &'a str,
    /// Kind of `object`, with the group and version of `resource`, or those of a subresource's own kind.
    pub kind: (&'a str, &'a str, &'a str),
    /// Resource in the version of the webhook's rule.
    pub resource: ResourceVersion<'a>,
    /// Kind that the client named.
    pub request_kind: (&'a str, &'a str, &'a str),
    /// Resource that the client named.
    pub request_resource: ResourceVersion<'a>,
    /// Subresource; empty for the object itself.
    pub subresource: &'a str,
    /// Namespace of the object. For a namespace, its own name.
    pub namespace: &'a str,
    /// Name of the object; empty if it is not known yet.
    pub name: &'a str,
    /// Operation.
    pub operation: Operation,
    /// User who makes the request.
    pub user: &'a UserInfo,
    /// The new object; `null` for a deletion.
    pub object: &'a Value,
    /// The stored object; `null` for a new one.
    pub old_object: &'a Value,
    /// True if nothing will be stored.
    pub dry_run: bool,
    /// Options of the request, such as `CreateOptions`.
    pub options: &'a Value,
}

/// Response of a webhook.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Verdict {
    /// True if the request may go on.
    pub is_allowed: bool,
    /// Reason for a refusal.
    pub status: Status,
    /// JSON patch of the object; empty for none.
    pub patch: Vec<u8>,
    /// Annotations for the audit record.
    pub audit_annotations: BTreeMap<String, String>,
    /// Warnings for the client.
    pub warnings: Vec<String>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct ReviewEnvelope {
    api_version: String,
    kind: String,
    response: Option<Response>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Response {
    uid: String,
    allowed: bool,
    status: Option<Status>,
    patch: Option<String>,
    patch_type: Option<String>,
    audit_annotations: Option<BTreeMap<String, String>>,
    warnings: Option<Vec<String>>,
}

impl ReviewVersion {
    /// Returns the first supported version of a webhook's list.
    pub fn first_of(versions: &[String]) -> Option<Self> {
        versions.iter().find_map(|version| match version.as_str() {
            "v1" => Some(Self::V1),
            "v1beta1" => Some(Self::V1Beta1),
            _ => None,
        })
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::V1 => "v1",
            Self::V1Beta1 => "v1beta1",
        }
    }
}

impl Review<'_> {
    /// Encodes the request to JSON.
    ///
    /// # Errors
    /// If the user's attributes have no JSON.
    pub fn to_json(&self, version: ReviewVersion) -> Result<Vec<u8>, serde_json::Error> {
        let mut request = self.attributes()?;
        request["uid"] = self.uid.into();
        request["object"] = self.object.clone();
        request["oldObject"] = self.old_object.clone();
        serde_json::to_vec(&json!({
            "kind": KIND,
            "apiVersion": format!("{GROUP}/{}", version.as_str()),
            "request": request,
        }))
    }

    /// Returns the request without its id and the objects, as expressions see it.
    ///
    /// # Errors
    /// As [`to_json`](Self::to_json).
    pub fn attributes(&self) -> Result<Value, serde_json::Error> {
        let mut request = json!({
            "kind": kind_json(self.kind),
            "resource": resource_json(self.resource),
            "requestKind": kind_json(self.request_kind),
            "requestResource": resource_json(self.request_resource),
            "operation": self.operation.as_str(),
            "userInfo": encode_value(self.user)?,
            "dryRun": self.dry_run,
            "options": self.options,
        });
        for (field, value) in [
            ("subResource", self.subresource),
            ("requestSubResource", self.subresource),
            ("name", self.name),
            ("namespace", self.namespace),
        ] {
            if !value.is_empty() {
                request[field] = value.into();
            }
        }
        Ok(request)
    }
}

fn kind_json((group, version, kind): (&str, &str, &str)) -> Value {
    json!({"group": group, "version": version, "kind": kind})
}

fn resource_json(resource: ResourceVersion<'_>) -> Value {
    json!({"group": resource.group, "version": resource.version, "resource": resource.plural})
}

impl Verdict {
    /// Reads the response to the review `uid`. Only a mutating webhook may return a patch.
    ///
    /// # Errors
    /// The reason why the response is not valid.
    pub fn read(text: &[u8], version: ReviewVersion, uid: &str, is_mutating: bool) -> Result<Self, String> {
        let answer: ReviewEnvelope = serde_json::from_slice(text)
            .map_err(|error| format!("couldn't get version/kind; json parse error: {error}"))?;
        let response = answer.response.ok_or("webhook response was absent")?;
        let expected = format!("{GROUP}/{}", version.as_str());
        // Old webhooks return neither.
        let is_unnamed = version == ReviewVersion::V1Beta1 && answer.api_version.is_empty() && answer.kind.is_empty();
        if !is_unnamed && (answer.api_version.as_str(), answer.kind.as_str()) != (&*expected, KIND) {
            return Err(format!(
                "expected webhook response of {expected}, Kind={KIND}, got {}, Kind={}",
                answer.api_version, answer.kind
            ));
        }
        if version == ReviewVersion::V1 && response.uid != uid {
            return Err(format!("expected response.uid={uid:?}, got {:?}", response.uid));
        }
        let patch = response.patch_of(version, is_mutating)?;
        Ok(Self {
            is_allowed: response.allowed,
            status: response.status.unwrap_or_default(),
            patch,
            audit_annotations: response.audit_annotations.unwrap_or_default(),
            warnings: response.warnings.unwrap_or_default(),
        })
    }
}

impl Response {
    fn patch_of(&self, version: ReviewVersion, is_mutating: bool) -> Result<Vec<u8>, String> {
        let patch = self.patch.as_deref().unwrap_or_default();
        if version == ReviewVersion::V1 {
            match (is_mutating, patch, &self.patch_type) {
                (false, "", None) | (true, "", None) => {}
                (false, "", Some(_)) => return Err("validating webhook may not return response.patchType".into()),
                (false, _, _) => return Err("validating webhook may not return response.patch".into()),
                (true, "", Some(_)) => {
                    return Err("webhook returned response.patchType but not response.patch".into());
                }
                (true, _, None) => return Err("webhook returned response.patch but not response.patchType".into()),
                (true, _, Some(patch_type)) if patch_type.as_str() != JSON_PATCH => {
                    return Err(format!("unsupported patch type {patch_type:?}"));
                }
                (true, _, Some(_)) => {}
            }
        }
        if !is_mutating {
            return Ok(Vec::new());
        }
        // Some encoders break long lines. Kubernetes skips the line breaks.
        let patch = STANDARD
            .decode(patch.replace(['\r', '\n'], ""))
            .map_err(|error| format!("response.patch is not base64: {error}"))?;
        // Go encodes a list without operations as null.
        Ok(if matches!(patch.trim_ascii(), b"null" | b"[]") {
            Vec::new()
        } else {
            patch
        })
    }
}

/// Returns the status that a client gets if a webhook refuses its request.
pub fn denial(webhook: &str, mut status: Status) -> Status {
    let why = match (status.message.as_str(), status.reason.as_str()) {
        ("", "") => " without explanation".to_owned(),
        ("", reason) => format!(": {reason}"),
        (message, _) => format!(": {message}"),
    };
    status.message = format!("admission webhook {webhook:?} denied the request{why}");
    status.code = status.code.max(BAD_REQUEST);
    "Failure".clone_into(&mut status.status);
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_the_fields_of_kubernetes() {
        let deployments = |version| ResourceVersion {
            group: "apps",
            version,
            plural: "deployments",
        };
        let user = UserInfo {
            username: "ann".to_owned(),
            groups: vec!["dev".to_owned()],
            ..UserInfo::default()
        };
        let review = Review {
            uid: "u1",
            kind: ("autoscaling", "v1", "Scale"),
            resource: deployments("v1"),
            request_kind: ("autoscaling", "v1", "Scale"),
            request_resource: deployments("v1beta1"),
            subresource: "scale",
            namespace: "shop",
            name: "",
            operation: Operation::Update,
            user: &user,
            object: &json!({"spec": {"replicas": 2}}),
            old_object: &Value::Null,
            dry_run: true,
            options: &json!({"kind": "UpdateOptions"}),
        };
        let text = review.to_json(ReviewVersion::V1).expect("JSON");
        let written: Value = serde_json::from_slice(&text).expect("JSON");
        let scale = json!({"group": "autoscaling", "version": "v1", "kind": "Scale"});
        let expected = json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "request": {
            "uid": "u1", "kind": scale, "requestKind": scale,
            "resource": {"group": "apps", "version": "v1", "resource": "deployments"},
            "requestResource": {"group": "apps", "version": "v1beta1", "resource": "deployments"},
            "subResource": "scale", "requestSubResource": "scale", "namespace": "shop", "operation": "UPDATE",
            "userInfo": {"username": "ann", "groups": ["dev"]}, "object": {"spec": {"replicas": 2}}, "oldObject": null,
            "dryRun": true, "options": {"kind": "UpdateOptions"},
        }});
        assert_eq!(written, expected);
    }

    fn read(response: &Value, is_mutating: bool) -> Result<Verdict, String> {
        let answer = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
        Verdict::read(answer.to_string().as_bytes(), ReviewVersion::V1, "u1", is_mutating)
    }

    #[test]
    fn a_patch_without_operations_changes_nothing() {
        // These are `null` and `[]`, also with line breaks.
        for patch in ["bnVsbA==", "W10=", "bnVs\r\nbA==\n"] {
            let response = json!({"uid": "u1", "allowed": true, "patch": patch, "patchType": "JSONPatch"});
            assert!(read(&response, true).expect("a verdict").patch.is_empty(), "{patch}");
        }
    }

    #[test]
    fn responses_are_checked() {
        let patch = STANDARD.encode(b"[{}]");
        for (response, is_mutating, expected) in [
            (json!({"uid": "u1", "allowed": true}), false, Ok(true)),
            (json!({"uid": "u1", "warnings": null, "status": null}), true, Ok(false)),
            (
                json!({"uid": "u1", "allowed": true, "patch": patch, "patchType": "JSONPatch"}),
                true,
                Ok(true),
            ),
            (
                json!({"uid": "u2"}),
                true,
                Err("expected response.uid=\"u1\", got \"u2\""),
            ),
            (json!(null), true, Err("webhook response was absent")),
            (
                json!({"uid": "u1", "patch": patch}),
                true,
                Err("response.patch but not response.patchType"),
            ),
            (
                json!({"uid": "u1", "patchType": "JSONPatch"}),
                true,
                Err("response.patchType but not response.patch"),
            ),
            (
                json!({"uid": "u1", "patch": patch, "patchType": "Merge"}),
                true,
                Err("unsupported patch type"),
            ),
            (
                json!({"uid": "u1", "patch": "?", "patchType": "JSONPatch"}),
                true,
                Err("not base64"),
            ),
            (
                json!({"uid": "u1", "patch": patch, "patchType": "JSONPatch"}),
                false,
                Err("may not return response.patch"),
            ),
            (
                json!({"uid": "u1", "patchType": "JSONPatch"}),
                false,
                Err("may not return response.patchType"),
            ),
        ] {
            match (read(&response, is_mutating), expected) {
                (Ok(verdict), Ok(is_allowed)) => assert_eq!(verdict.is_allowed, is_allowed, "{response}"),
                (Err(why), Err(words)) => assert!(why.contains(words), "{response}: {why}"),
                (found, _) => panic!("{response}: {found:?}"),
            }
        }
        for (answer, words) in [
            ("{", "json parse error"),
            (
                r#"{"apiVersion":"v1","kind":"Status","response":{}}"#,
                "got v1, Kind=Status",
            ),
        ] {
            let why = Verdict::read(answer.as_bytes(), ReviewVersion::V1, "u1", true).expect_err(answer);
            assert!(why.contains(words), "{why}");
        }
        // The older version has neither a type nor, often, the uid.
        let old = json!({"response": {"allowed": true, "patch": patch}}).to_string();
        let verdict = Verdict::read(old.as_bytes(), ReviewVersion::V1Beta1, "u1", true).expect("valid");
        assert_eq!((verdict.is_allowed, verdict.patch.as_slice()), (true, &b"[{}]"[..]));
    }

    #[test]
    fn refusals_have_a_code_and_a_message() {
        let of = |status: Value| {
            let status = denial("x.example.com", serde_json::from_value(status).expect("a status"));
            (status.code, status.message)
        };
        let denied = "admission webhook \"x.example.com\" denied the request";
        assert_eq!(of(json!({})), (400, format!("{denied} without explanation")));
        assert_eq!(of(json!({"code": 200, "reason": "No"})), (400, format!("{denied}: No")));
        assert_eq!(
            of(json!({"code": 403, "reason": "No", "message": "too big"})),
            (403, format!("{denied}: too big"))
        );
    }
}
