//! A served request, and the audit record that is made of it.

use std::{borrow::Cow, collections::BTreeMap, net::IpAddr, sync::LazyLock};

use http::{HeaderValue, Method, Uri};
use jiff::Timestamp;
use serde_json::Value;
use trireme_base::limits::{AUDIT_OBJECT_MAX_BYTES, AUDIT_TEXT_MAX_BYTES};
use trireme_policy::{
    audit::{
        AuditEvent, AuditPolicy, AuditRule, AuditStage, AuthenticationMetadata, ObjectReference, ResponseStatus,
        Target, without_credentials,
    },
    rbac::Access,
};
use trireme_proto::api::authentication::v1::UserInfo;

use crate::{RequestNotes, Subresource};

/// HTTP codes of refused requests.
const REFUSALS: [u16; 2] = [401, 403];

/// End of a shortened text.
const TRUNCATED: &str = "...TRUNCATED";

/// Call whose credentials are in its body.
pub(super) const JOIN: &str = "/trireme.v1.Cluster/Join";

/// User of a request whose credentials are invalid.
static NOBODY: LazyLock<UserInfo> = LazyLock::new(UserInfo::default);

/// A request with its outcome.
#[derive(Debug)]
pub struct Served<'a> {
    /// Time in the request's life.
    pub stage: AuditStage,
    /// HTTP method.
    pub method: &'a Method,
    /// Path and parameters.
    pub uri: &'a Uri,
    /// Program that sent it.
    pub user_agent: Option<&'a HeaderValue>,
    /// Address that it came from.
    pub source: IpAddr,
    /// Facts that became known while the request was served.
    pub notes: &'a RequestNotes,
    /// Time at which it was received.
    pub received: Timestamp,
    /// Current time.
    pub now: Timestamp,
    /// HTTP code of the response.
    pub code: u16,
    /// Reason of an error.
    pub reason: &'a str,
    /// Message of an error.
    pub message: &'a str,
}

impl Served<'_> {
    /// Returns the rule of the policy; `None` if there is no record.
    pub(super) fn rule<'p>(&self, policy: &'p AuditPolicy) -> Option<&'p AuditRule> {
        let user = self.notes.user().map_or(&*NOBODY, |user| user);
        let rule = policy.rule_for(user, self.target(), REFUSALS.contains(&self.code));
        rule.filter(|rule| rule.records(self.stage))
    }

    /// Returns true if the caller has no valid credentials, and has neither joined nor used a resource.
    pub(super) fn is_of_stranger(&self) -> bool {
        let is_anonymous = |user: &UserInfo| user.groups.iter().any(|group| group == "system:unauthenticated");
        let got_access = self.code < 300 && (self.notes.access().is_some() || self.uri.path() == JOIN);
        !got_access && self.notes.user().is_none_or(|user| is_anonymous(user))
    }

    fn target(&self) -> Target<'_> {
        match self.notes.access() {
            Some((access, _)) => Target::Resource(access),
            None => Target::Path {
                verb: verb_of(self.method),
                path: self.uri.path(),
            },
        }
    }

    /// Returns the URI for the record. That of an accepted `exec` stays whole, because padding would hide its command.
    fn request_uri(&self) -> Cow<'_, str> {
        let uri = self.uri.path_and_query().map_or("/", |path| path.as_str());
        let part = self.notes.request().map(|request| request.subresource());
        if part == Some(Subresource::Exec) && self.code < 300 {
            return without_credentials(uri);
        }
        recorded_uri(uri).into()
    }

    /// Appends the record as a line of JSON.
    pub(super) fn write_line(&self, rule: &AuditRule, lines: &mut Vec<u8>) {
        let notes = self.notes;
        let (verb, object_ref) = match notes.access() {
            Some((access, version)) => {
                let access = Access {
                    verb: beginning(access.verb),
                    group: beginning(access.group),
                    resource: beginning(access.resource),
                    subresource: beginning(access.subresource),
                    namespace: beginning(access.namespace),
                    name: beginning(access.name),
                };
                (access.verb, Some(ObjectReference::new(access, beginning(version))))
            }
            None => (verb_of(self.method), None),
        };
        let decision = notes.decision();
        let mut annotations = notes.annotations();
        let objects = notes
            .objects()
            .map(|object| object.and_then(|object| recorded(object, rule)));
        if notes
            .objects()
            .iter()
            .zip(&objects)
            .any(|(noted, kept)| noted.is_some() && kept.is_none())
        {
            annotations.insert("audit.k8s.io/truncated".into(), "true".to_owned());
        }
        let mut texts: BTreeMap<&str, &str> = annotations
            .iter()
            .map(|(name, value)| (&**name, value.as_str()))
            .collect();
        if let Some(decision) = &decision {
            let word = if decision.is_allowed { "allow" } else { "forbid" };
            texts.insert("authorization.k8s.io/decision", word);
            texts.insert("authorization.k8s.io/reason", &decision.reason);
        }
        let uri = self.request_uri();
        let user_agent = self.user_agent.and_then(|agent| agent.to_str().ok());
        // Errors of decoding, validation and admission can quote the object. They come after the permission check.
        let was_refused = decision
            .as_ref()
            .map_or(REFUSALS.contains(&self.code), |decision| !decision.is_allowed);
        let message = if notes.is_confidential() && !was_refused {
            ""
        } else {
            self.message
        };
        let (user_agent, message) = (shortened(user_agent.unwrap_or_default()), shortened(message));
        let event = AuditEvent {
            level: rule.level,
            audit_id: notes.id().to_str().unwrap_or_default(),
            stage: self.stage,
            request_uri: &uri,
            verb,
            user: notes.user().map_or(&*NOBODY, |user| user),
            impersonated_user: notes.acts_as(),
            authentication_metadata: notes.constraint().map(|verb| AuthenticationMetadata {
                impersonation_constraint: verb,
            }),
            source_ips: [self.source],
            user_agent: &user_agent,
            object_ref,
            response_status: ResponseStatus::new(self.code, self.reason, &message),
            request_object: objects[0].as_deref(),
            response_object: objects[1].as_deref(),
            request_received_timestamp: self.received,
            stage_timestamp: self.now,
            annotations: texts,
        };
        event.write_line(lines);
    }
}

/// Returns a text without its end if it is long. Clients could otherwise fill the log with few requests.
fn shortened(text: &str) -> Cow<'_, str> {
    if text.len() <= AUDIT_TEXT_MAX_BYTES {
        return Cow::Borrowed(text);
    }
    Cow::Owned(format!("{}{TRUNCATED}", beginning(text)))
}

fn beginning(text: &str) -> &str {
    &text[..text.floor_char_boundary(AUDIT_TEXT_MAX_BYTES)]
}

/// Shortens a URI, and removes its credentials. The cut is after a whole word, because half a token is not recognized.
fn recorded_uri(uri: &str) -> String {
    let cut = beginning(uri).len();
    let word_end = uri.bytes().skip(cut).position(|byte| b"/?&=;,".contains(&byte));
    let words = word_end.map_or(uri, |length| &uri[..=cut + length]);
    let mut kept = without_credentials(words);
    if words.len() < uri.len() {
        kept += TRUNCATED;
    }
    shortened(&kept).into_owned()
}

/// Returns an object as the rule wants it; `None` if it is too large.
fn recorded<'a>(object: &'a Value, rule: &AuditRule) -> Option<Cow<'a, Value>> {
    let mut object = Cow::Borrowed(object);
    if rule.omits_managed_fields
        && let Some(metadata) = object.to_mut().get_mut("metadata").and_then(Value::as_object_mut)
    {
        metadata.remove("managedFields");
    }
    let length = serde_json::to_vec(&*object).map_or(usize::MAX, |text| text.len());
    (length <= AUDIT_OBJECT_MAX_BYTES).then_some(object)
}

/// Returns the verb of a request outside the resources.
pub fn verb_of(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "get",
        "POST" => "post",
        "PUT" => "put",
        "PATCH" => "patch",
        "DELETE" => "delete",
        "HEAD" => "head",
        "OPTIONS" => "options",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_uri_is_cut_without_its_credentials() {
        let uri = format!("/api?token=hidden{}", "&a=b".repeat(100_000));
        let recorded = recorded_uri(&uri);
        assert!(
            recorded.starts_with("/api?token=") && recorded.ends_with(TRUNCATED),
            "{recorded}"
        );
        assert!(!recorded.contains("hidden"));
        assert!(recorded.len() <= beginning(&uri).len() + TRUNCATED.len());
    }
}
