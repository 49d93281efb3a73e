//! An audit record: who did what, when, and with which outcome.

use std::{collections::BTreeMap, net::IpAddr};

use jiff::Timestamp;
use serde::{Serialize, Serializer};
use serde_json::Value;
use trireme_proto::api::authentication::v1::UserInfo;

use super::{AuditLevel, AuditStage};
use crate::rbac::Access;

/// Begin of every record.
const HEAD: &[u8] = br#"{"kind":"Event","apiVersion":"audit.k8s.io/v1","#;

/// The object of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectReference<'a> {
    /// Plural resource name.
    resource: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    namespace: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    api_group: &'a str,
    api_version: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    subresource: &'a str,
}

impl<'a> ObjectReference<'a> {
    /// Names the object of an access, in an API version.
    pub fn new(access: Access<'a>, api_version: &'a str) -> Self {
        Self {
            resource: access.resource,
            namespace: access.namespace,
            name: access.name,
            api_group: access.group,
            api_version,
            subresource: access.subresource,
        }
    }
}

/// Outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct ResponseStatus<'a> {
    metadata: Empty,
    #[serde(skip_serializing_if = "str::is_empty")]
    status: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    message: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
    code: u16,
}

/// An object without fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
struct Empty {}

impl<'a> ResponseStatus<'a> {
    /// Describes a response with this HTTP code. Reason and message are those of an error.
    pub fn new(code: u16, reason: &'a str, message: &'a str) -> Self {
        Self {
            metadata: Empty {},
            status: if code >= 400 { "Failure" } else { "" },
            message,
            reason,
            code,
        }
    }
}

/// Details of a request's authentication.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AuthenticationMetadata<'a> {
    /// Verb that permits the impersonation, such as `impersonate:user-info`.
    pub impersonation_constraint: &'a str,
}

/// A record.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AuditEvent<'a> {
    /// Detail.
    pub level: AuditLevel,
    /// Identifier of the request.
    #[serde(rename = "auditID")]
    pub audit_id: &'a str,
    /// Time in the request's life.
    pub stage: AuditStage,
    /// Path and parameters.
    #[serde(rename = "requestURI")]
    pub request_uri: &'a str,
    /// Verb; for paths that are no resources, the method in lower case.
    pub verb: &'a str,
    /// User whose credentials were sent.
    pub user: &'a UserInfo,
    /// Impersonated user, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub impersonated_user: Option<&'a UserInfo>,
    /// Set if the impersonation was constrained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authentication_metadata: Option<AuthenticationMetadata<'a>>,
    /// Address that the request came from.
    #[serde(rename = "sourceIPs")]
    pub source_ips: [IpAddr; 1],
    /// Program that sent the request.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub user_agent: &'a str,
    /// Object of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object_ref: Option<ObjectReference<'a>>,
    /// Outcome.
    pub response_status: ResponseStatus<'a>,
    /// Object that was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_object: Option<&'a Value>,
    /// Object in the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_object: Option<&'a Value>,
    /// Time at which the request was received.
    #[serde(serialize_with = "micro_time")]
    pub request_received_timestamp: Timestamp,
    /// Time of the record.
    #[serde(serialize_with = "micro_time")]
    pub stage_timestamp: Timestamp,
    /// Decisions about the request.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<&'a str, &'a str>,
}

impl AuditEvent<'_> {
    /// Appends the record as one line of JSON.
    pub fn write_line(&self, text: &mut Vec<u8>) {
        let start = text.len();
        text.extend_from_slice(HEAD);
        let body = text.len();
        match serde_json::to_writer(&mut *text, self) {
            Ok(()) => {
                // The head has opened the object already.
                text[body] = b' ';
                text.push(b'\n');
            }
            // A time out of range has no JSON. No clock shows one.
            Err(_) => text.truncate(start),
        }
    }
}

fn micro_time<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{time:.6}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_record_has_the_form_of_kubernetes() {
        let user = UserInfo {
            username: "ann".to_owned(),
            groups: vec!["system:authenticated".to_owned()],
            ..UserInfo::default()
        };
        let access = Access {
            verb: "get",
            resource: "pods",
            subresource: "log",
            namespace: "shop",
            name: "web",
            ..Access::default()
        };
        let received: Timestamp = "2026-01-02T03:04:05Z".parse().expect("a time");
        let event = AuditEvent {
            level: AuditLevel::Metadata,
            audit_id: "4d2c8e1a",
            stage: AuditStage::ResponseComplete,
            request_uri: "/api/v1/namespaces/shop/pods/web/log",
            verb: "get",
            user: &user,
            impersonated_user: None,
            authentication_metadata: None,
            source_ips: [IpAddr::from([10, 0, 0, 1])],
            user_agent: "kubectl/v1.36",
            object_ref: Some(ObjectReference::new(access, "v1")),
            response_status: ResponseStatus::new(403, "Forbidden", "no"),
            request_object: None,
            response_object: None,
            request_received_timestamp: received,
            stage_timestamp: "2026-01-02T03:04:05.1234567Z".parse().expect("a time"),
            annotations: [("authorization.k8s.io/decision", "forbid")].into(),
        };
        let mut line = Vec::new();
        event.write_line(&mut line);
        assert_eq!(line.last(), Some(&b'\n'));
        let written: Value = serde_json::from_slice(&line).expect("JSON");
        let expected = json!({
            "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Metadata", "auditID": "4d2c8e1a",
            "stage": "ResponseComplete", "requestURI": "/api/v1/namespaces/shop/pods/web/log", "verb": "get",
            "user": {"username": "ann", "groups": ["system:authenticated"]}, "sourceIPs": ["10.0.0.1"],
            "userAgent": "kubectl/v1.36",
            "objectRef": {"resource": "pods", "namespace": "shop", "name": "web", "apiVersion": "v1", "subresource": "log"},
            "responseStatus": {"metadata": {}, "status": "Failure", "message": "no", "reason": "Forbidden", "code": 403},
            "requestReceivedTimestamp": "2026-01-02T03:04:05.000000Z", "stageTimestamp": "2026-01-02T03:04:05.123456Z",
            "annotations": {"authorization.k8s.io/decision": "forbid"},
        });
        assert_eq!(written, expected);
    }
}
