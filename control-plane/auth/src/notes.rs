//! Facts about a request that become known while it is served. Its audit record and some headers of its response are made of
//! them.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use bytes::Bytes;
use http::HeaderValue;
use serde_json::Value;
use trireme_base::limits::{AUDIT_ANNOTATIONS_MAX, WARNINGS_MAX};
use trireme_policy::{
    audit::{AuditLevel, AuditPolicy, Target},
    rbac::Access,
};
use trireme_proto::{api::authentication::v1::UserInfo, v1::ResourceRef};

use super::{RequestInfo, Subresource, Verb, external::access_to};

/// Kinds whose objects are never recorded, by group and plural.
const CONFIDENTIAL: [(&str, &str); 2] = [("", "secrets"), ("authentication.k8s.io", "tokenreviews")];

/// Subresource of nodes whose permission opens their pages of metrics.
pub(super) const NODE_METRICS: &str = "metrics";

/// Facts about one request.
#[derive(Debug)]
pub struct RequestNotes {
    /// Identifier of the request.
    id: HeaderValue,
    /// Policy that decides whether objects are noted; `None` if it never wants them.
    policy: Option<Arc<AuditPolicy>>,
    user: OnceLock<Arc<UserInfo>>,
    acts_as: OnceLock<Arc<UserInfo>>,
    /// Verb that permits a constrained impersonation.
    constraint: OnceLock<String>,
    request: OnceLock<Arc<RequestInfo>>,
    /// Verb and names of a request for an aggregated API server.
    external: OnceLock<(Verb, ResourceRef)>,
    /// Set if a request to `nodes/proxy` reads only a page of metrics.
    node_metrics: OnceLock<()>,
    decision: Mutex<Option<Decision>>,
    flow: OnceLock<FlowUids>,
    name: OnceLock<String>,
    sent: OnceLock<Value>,
    returned: OnceLock<Value>,
    annotations: Mutex<BTreeMap<Cow<'static, str>, String>>,
    /// Warnings of webhooks and policies for the client.
    warnings: Mutex<Vec<String>>,
}

/// Outcome of the permission check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// True if the user has the permission.
    pub is_allowed: bool,
    /// Binding that gives it; empty for administrators.
    pub reason: String,
}

impl From<Option<&String>> for Decision {
    fn from(reason: Option<&String>) -> Self {
        Self {
            is_allowed: reason.is_some(),
            reason: reason.cloned().unwrap_or_default(),
        }
    }
}

/// Uids of the flow schema and of the priority level of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlowUids {
    /// Uid of the schema.
    pub schema: Bytes,
    /// Uid of the level.
    pub level: Bytes,
}

impl RequestNotes {
    /// Creates empty notes for a request that is subject to a policy.
    #[must_use]
    pub fn new(id: HeaderValue, policy: Option<&Arc<AuditPolicy>>) -> Arc<Self> {
        Arc::new(Self {
            id,
            policy: policy.filter(|policy| policy.has_objects()).cloned(),
            user: OnceLock::new(),
            acts_as: OnceLock::new(),
            constraint: OnceLock::new(),
            request: OnceLock::new(),
            external: OnceLock::new(),
            node_metrics: OnceLock::new(),
            decision: Mutex::default(),
            flow: OnceLock::new(),
            name: OnceLock::new(),
            sent: OnceLock::new(),
            returned: OnceLock::new(),
            annotations: Mutex::default(),
            warnings: Mutex::default(),
        })
    }

    /// Notes the user whose credentials were sent.
    pub fn set_user(&self, user: &Arc<UserInfo>) {
        let _ = self.user.set(user.clone());
    }

    /// Notes the impersonated user.
    pub fn set_acts_as(&self, user: &Arc<UserInfo>) {
        let _ = self.acts_as.set(user.clone());
    }

    pub(super) fn set_constraint(&self, verb: String) {
        let _ = self.constraint.set(verb);
    }

    /// Notes the parsed request.
    pub fn set_request(&self, request: &Arc<RequestInfo>) {
        let _ = self.request.set(request.clone());
    }

    /// Notes the parsed request, and the outcome of the latest permission check.
    pub fn set_decision(&self, request: &Arc<RequestInfo>, decision: Decision) {
        self.set_request(request);
        *self.decision.lock().unwrap_or_else(PoisonError::into_inner) = Some(decision);
    }

    /// Notes a request for a resource of an aggregated API server.
    pub(super) fn set_external(&self, verb: Verb, resource: &ResourceRef) {
        let _ = self.external.set((verb, resource.clone()));
    }

    /// Notes that the request is one for `nodes/metrics`, so that a policy can tell scrapes from other proxied requests.
    pub(super) fn set_node_metrics(&self) {
        let _ = self.node_metrics.set(());
    }

    pub(crate) fn set_flow(&self, flow: FlowUids) {
        let _ = self.flow.set(flow);
    }

    /// Notes the name of a new object, which its request need not contain.
    pub fn set_name(&self, name: &str) {
        if self.request.get().is_some_and(|request| request.key().name.is_empty()) {
            let _ = self.name.set(name.to_owned());
        }
    }

    /// Notes the sent object, if the policy wants it.
    pub fn set_sent(&self, make: impl FnOnce() -> Option<Value>) {
        if self.wants(AuditLevel::Request)
            && let Some(value) = make()
            && !self.is_of_other_kind(&value)
        {
            let _ = self.sent.set(value);
        }
    }

    /// Returns true if a sent object names a kind that the request does not take. It can be a Secret, or a list with some.
    fn is_of_other_kind(&self, sent: &Value) -> bool {
        let (Some(request), Some(kind)) = (self.request.get(), sent["kind"].as_str()) else {
            return false;
        };
        // A scale, a binding and an eviction have the name of their subresource.
        !kind.is_empty() && kind != request.kind().kind && !kind.eq_ignore_ascii_case(request.subresource().as_str())
    }

    /// Notes the returned object, if the policy wants it.
    pub fn set_returned(&self, make: impl FnOnce() -> Option<Value>) {
        if self.wants(AuditLevel::RequestResponse)
            && let Some(value) = make()
        {
            let _ = self.returned.set(value);
        }
    }

    /// Adds an annotation to the audit record.
    pub fn annotate(&self, name: impl Into<Cow<'static, str>>, value: String) {
        let mut annotations = self.annotations.lock().unwrap_or_else(PoisonError::into_inner);
        if annotations.len() < AUDIT_ANNOTATIONS_MAX {
            annotations.insert(name.into(), value);
        }
    }

    /// Adds warnings for the client.
    pub fn warn(&self, warnings: Vec<String>) {
        let mut all = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        all.extend(warnings);
        all.truncate(WARNINGS_MAX);
    }

    /// Removes and returns the warnings for the client.
    pub fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut *self.warnings.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns true if the objects of the request must not be recorded.
    pub(crate) fn is_confidential(&self) -> bool {
        self.request.get().is_some_and(|request| {
            let kind = trireme_kinds::stored_as(request.kind());
            CONFIDENTIAL.contains(&(kind.group, kind.plural)) || request.subresource() == Subresource::Token
        })
    }

    fn wants(&self, level: AuditLevel) -> bool {
        let (Some(policy), Some(request)) = (&self.policy, self.request.get()) else {
            return false;
        };
        if self.is_confidential() {
            return false;
        }
        let nobody = UserInfo::default();
        let user = self.user.get().map_or(&nobody, |user| user);
        let rule = policy.rule_for(user, Target::Resource(request.access(None)), false);
        rule.is_some_and(|rule| rule.level >= level)
    }

    /// Returns the identifier of the request.
    #[must_use]
    pub fn id(&self) -> &HeaderValue {
        &self.id
    }

    /// Returns the user whose credentials were sent, if they are valid.
    #[must_use]
    pub fn user(&self) -> Option<&Arc<UserInfo>> {
        self.user.get()
    }

    /// Returns the impersonated user, if there is one.
    #[must_use]
    pub fn acts_as(&self) -> Option<&UserInfo> {
        self.acts_as.get().map(|user| &**user)
    }

    /// Returns the verb that has permitted a constrained impersonation.
    pub(crate) fn constraint(&self) -> Option<&str> {
        self.constraint.get().map(String::as_str)
    }

    /// Returns the parsed request, if it is for a resource.
    #[must_use]
    pub fn request(&self) -> Option<&Arc<RequestInfo>> {
        self.request.get()
    }

    /// Returns the access of a request for a resource of this or an aggregated API server, and the API version.
    #[must_use]
    pub fn access(&self) -> Option<(Access<'_>, &str)> {
        if let Some(request) = self.request.get() {
            let mut access = request.access(self.name());
            if self.node_metrics.get().is_some() {
                access.subresource = NODE_METRICS;
            }
            return Some((access, request.kind().version));
        }
        let (verb, resource) = self.external.get()?;
        Some((access_to(*verb, resource), resource.version.as_str()))
    }

    /// Returns the outcome of the permission check.
    #[must_use]
    pub fn decision(&self) -> Option<Decision> {
        self.decision.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns true if the latest permission check allowed the request.
    pub fn is_allowed(&self) -> bool {
        let decision = self.decision.lock().unwrap_or_else(PoisonError::into_inner);
        decision.as_ref().is_some_and(|decision| decision.is_allowed)
    }

    /// Returns the request's place among the priorities.
    #[must_use]
    pub fn flow(&self) -> Option<&FlowUids> {
        self.flow.get()
    }

    /// Returns the name of a new object.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.name.get().map(String::as_str)
    }

    /// Returns the sent and the returned object, if they are recorded.
    #[must_use]
    pub fn objects(&self) -> [Option<&Value>; 2] {
        [self.sent.get(), self.returned.get()]
    }

    /// Returns the annotations of the audit record.
    #[must_use]
    pub fn annotations(&self) -> BTreeMap<Cow<'static, str>, String> {
        self.annotations.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Catalogue;
    use trireme_proto::v1::ResourceRef;

    use super::*;
    use crate::Verb;

    #[test]
    fn webhooks_can_add_only_so_much() {
        let notes = RequestNotes::new(HeaderValue::from_static("id"), None);
        for number in 0..=AUDIT_ANNOTATIONS_MAX {
            notes.annotate(number.to_string(), String::new());
            notes.warn(vec![String::new()]);
        }
        assert_eq!(notes.annotations().len(), AUDIT_ANNOTATIONS_MAX);
        assert_eq!(
            (notes.take_warnings().len(), notes.take_warnings().len()),
            (WARNINGS_MAX, 0)
        );
    }

    #[test]
    fn secrets_and_tokens_are_never_noted() {
        let policy = |level: &str| {
            let text = format!("{{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{{level: {level}}}]}}");
            Arc::new(AuditPolicy::parse(&text).expect("a policy"))
        };
        for (level, resource, expected) in [
            ("RequestResponse", "pods", [true, true]),
            ("Request", "pods", [true, false]),
            ("Metadata", "pods", [false, false]),
            ("RequestResponse", "secrets", [false, false]),
            ("RequestResponse", "serviceaccounts/token", [false, false]),
        ] {
            let notes = RequestNotes::new(HeaderValue::from_static("id"), Some(&policy(level)));
            let (plural, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            let request = ResourceRef {
                resource: plural.to_owned(),
                namespace: "shop".to_owned(),
                name: "web".to_owned(),
                subresource: subresource.to_owned(),
                ..ResourceRef::default()
            };
            let request = RequestInfo::of(Verb::Create, &request, &Catalogue::default()).expect("a request");
            notes.set_decision(&Arc::new(request), None.into());
            notes.set_sent(|| Some(json!({"kind": "Secret"})));
            assert_eq!(notes.objects(), [None, None], "{level} {resource}");
            notes.set_sent(|| Some(json!({})));
            notes.set_returned(|| Some(json!({})));
            assert_eq!(
                notes.objects().map(|object| object.is_some()),
                expected,
                "{level} {resource}"
            );
        }
    }
}
