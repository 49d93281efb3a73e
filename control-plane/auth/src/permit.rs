//! Permits: proof that an action was authorized.
//!
//! [`Authorizer`] defines what each user may do. A [`Permit`] names what it allows, and the registry refuses
//! everything else. Nodes get objects through the node agent service, which sends only their own (I6).

use std::{future::pending, ops::Deref, sync::Arc};

use futures::{FutureExt, future::BoxFuture};
use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::{
    status::{ApiError, Reason},
    trace::record,
};
use trireme_kinds::object::ObjectKey;
use trireme_kv::{
    Leadership, Revision,
    flow_control::{PriorityLevel, Requester},
};
use trireme_policy::{
    audit::Target,
    rbac,
    rbac::{Access, TooCostly},
};
use trireme_proto::api::meta::v1::Time;

use super::{
    Authorizer, FieldManager, Identity, NodeName, PermissionEnd, RawRequest, RequestInfo, Role, Subresource, Verb,
    authorizer::{Priority, asks_about_itself},
    credentials::{expired, permission_lost},
    notes::{NODE_METRICS, RequestNotes},
    priority_level_of,
    request::Selected,
};

/// Allows one request, or the work of one loop or one node.
#[derive(Debug, Clone)]
pub struct Permit {
    identity: Identity,
    scope: Scope,
    fence: Option<Leadership>,
    manager: Option<FieldManager>,
    /// Priority by the flow schemas; `None` for loops and nodes.
    priority: Option<Priority>,
    /// Names that the selector leaves of the range that the permit is for.
    selected: Selected,
}

/// Allows one request, whose kind, verb and names were checked when it was made. Functions that serve any permit take it as a
/// [`Permit`].
#[derive(Debug, Clone)]
pub struct RequestPermit {
    permit: Permit,
    info: Arc<RequestInfo>,
}

#[derive(Debug, Clone)]
enum Scope {
    /// This request only.
    Request(Arc<RequestInfo>),
    /// Everything, for a loop of this process.
    System,
    /// The registry's functions for nodes.
    Node,
}

impl Permit {
    /// Creates a permit for a loop of this process. With a `fence`, its writes take effect only under that leadership
    /// (I5).
    pub fn system(controller: &str, fence: Option<Leadership>) -> Self {
        Self {
            identity: Identity::system(controller),
            scope: Scope::System,
            fence,
            manager: None,
            priority: None,
            selected: Selected::default(),
        }
    }

    /// Returns the same permit of a loop, whose kinds and permissions `authorizer` knows. Policies ask for both.
    #[must_use]
    pub fn authorized_by(mut self, authorizer: Arc<Authorizer>) -> Self {
        self.identity = self.identity.authorized_by(authorizer);
        self
    }

    /// Creates a permit for the registry's functions for nodes.
    ///
    /// # Errors
    /// [`Forbidden`](trireme_base::status::Reason::Forbidden) if the caller is not a node.
    pub fn node(identity: Identity) -> Result<Self, ApiError> {
        if identity.role() != Role::Node {
            return Err(ApiError::forbidden(format!("{identity} is not a node")));
        }
        Ok(Self {
            identity,
            scope: Scope::Node,
            fence: None,
            manager: None,
            priority: None,
            selected: Selected::default(),
        })
    }

    /// Returns the field manager that will own changed fields. Loops, servers and nodes have none.
    pub fn manager(&self) -> Option<&FieldManager> {
        self.manager.as_ref()
    }

    /// Returns the caller.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the parsed request, if the permit is for one.
    #[must_use]
    pub fn request_info(&self) -> Option<&RequestInfo> {
        match &self.scope {
            Scope::Request(info) => Some(info),
            Scope::System | Scope::Node => None,
        }
    }

    /// Returns the request's namespace, unless the caller may do the same in all namespaces.
    pub fn only_namespace(&self) -> Option<&str> {
        let access = self.request_info()?.access(self.selected.name.as_deref());
        let everywhere = Access {
            namespace: "",
            ..access
        };
        let may_everywhere =
            || self.identity.may(everywhere) && self.identity.passes_constraint(everywhere) == Ok(true);
        (!access.namespace.is_empty() && !may_everywhere()).then_some(access.namespace)
    }

    /// Returns the priority level and flow. `limit` is that of a list, 0 for none.
    pub fn requester(&self, limit: usize) -> Requester {
        let is_system = self.priority.as_ref().is_some_and(|priority| priority.is_system);
        let level = match &self.scope {
            Scope::Request(_) if is_system => PriorityLevel::System,
            Scope::Request(info) => priority_level_of(self.identity.role(), info.verb(), limit),
            Scope::System | Scope::Node => PriorityLevel::System,
        };
        let flow = self.priority.as_ref().and_then(|priority| priority.flow);
        Requester {
            level,
            flow: flow.unwrap_or(self.identity.flow()),
        }
    }

    /// Completes when the caller may no longer do what the permit allows: its credentials have ended, or a role or binding was
    /// taken away. Returns the reason. `now` is the current time in seconds since 1970.
    pub fn lost(&self, now: i64) -> BoxFuture<'static, ApiError> {
        match (&self.scope, self.identity.role()) {
            // Roles do not restrict administrators.
            (Scope::Request(_), Role::Admin) => expired(self.identity.credentials().expires_at, now).boxed(),
            (Scope::Request(info), Role::User | Role::Node | Role::Anonymous) => {
                let (info, selected) = (info.clone(), self.selected.clone());
                let namespace = info.access(selected.name.as_deref()).namespace.to_owned();
                let refusal = move |identity: &Identity| confirm(identity, &info, &selected).err();
                permission_lost(self.identity.clone(), Some(namespace), refusal, now).boxed()
            }
            _ => pending().boxed(),
        }
    }

    /// Checks the caller's credentials and permission again, with the state of `revision`.
    pub async fn confirm_at(&self, revision: Revision) -> Result<(), ApiError> {
        self.identity.authorizer().reach(revision).await;
        self.confirm()
    }

    /// Checks the caller's credentials and permission again, with the present state.
    pub fn confirm(&self) -> Result<(), ApiError> {
        let identity = &self.identity;
        identity.credentials().require_valid()?;
        match &self.scope {
            Scope::Request(info) => confirm(identity, info, &self.selected),
            Scope::Node if node_name_of(identity) == Some(NodeName::Taken) => Err(ApiError::forbidden(format!(
                "the node name of {identity} belongs to another installation of the agent"
            ))),
            Scope::Node | Scope::System => Ok(()),
        }
    }

    /// Returns true if a revocable caller asks for Secrets. One of them can hold the token that replaces the caller's.
    pub fn guards_secrets(&self) -> bool {
        self.identity.role().is_revocable()
            && self
                .request_info()
                .is_some_and(|info| is_kind(info.kind(), "", "secrets"))
    }

    /// Returns the moment of [`lost`](Self::lost) for a request with several parts that must end.
    pub fn end(&self, now: Time) -> PermissionEnd {
        PermissionEnd::at(self.lost(now.seconds))
    }

    /// Returns the leadership that writes with this permit require. `None` if they are not fenced.
    pub fn fence(&self) -> Option<Leadership> {
        self.fence
    }

    /// True if the permit has system scope.
    pub fn is_system(&self) -> bool {
        matches!(self.scope, Scope::System)
    }

    /// Returns the name of the node that the permit is for.
    pub fn require_node(&self) -> Result<&str, ApiError> {
        match (&self.scope, self.identity.node_name()) {
            (Scope::Node, Some(name)) => Ok(name),
            _ => Err(ApiError::forbidden(format!(
                "{} does not act for a node",
                self.identity
            ))),
        }
    }

    /// Checks that the caller may also create the object that it changes, because it does not exist.
    pub fn require_create(&self, kind: &KindInfo, key: &ObjectKey) -> Result<(), ApiError> {
        let access = Access {
            verb: Verb::Create.as_str(),
            group: kind.group,
            resource: kind.plural,
            namespace: &key.namespace,
            name: &key.name,
            ..Access::default()
        };
        if self.request_info().is_none() || self.identity.try_may(access)? {
            return Ok(());
        }
        Err(forbidden(&self.identity, Verb::Create, kind, Subresource::None, key))
    }

    /// Refuses an action that the permit does not cover. Several verbs can lead to the same change, such as an update
    /// by patch, so the caller lists the verbs that it serves.
    pub fn require(
        &self,
        verbs: &[Verb],
        kind: &KindInfo,
        subresource: Subresource,
        key: &ObjectKey,
    ) -> Result<(), ApiError> {
        let covered = match &self.scope {
            Scope::System => true,
            Scope::Node => false,
            Scope::Request(info) => {
                // A create request does not name its object.
                let stored = trireme_kinds::stored_as(kind);
                let name_fits =
                    info.key().name == key.name || (info.key().name.is_empty() && info.verb() == Verb::Create);
                verbs.contains(&info.verb())
                    && is_kind(info.kind(), stored.group, stored.plural)
                    && info.subresource() == subresource
                    && info.key().namespace == key.namespace
                    && name_fits
            }
        };
        if covered {
            Ok(())
        } else {
            Err(forbidden(&self.identity, verbs[0], kind, subresource, key))
        }
    }
}

impl RequestPermit {
    /// Parses and authorizes a request with the roles and bindings of `revision`, the latest that this server has applied.
    ///
    /// # Errors
    /// Those of [`authorize`](Self::authorize).
    pub async fn authorize_at(raw: &RawRequest<'_>, revision: Revision) -> Result<Self, ApiError> {
        raw.identity.authorizer().kinds_for(raw.resource, revision).await;
        // Grants by a role are compared with the roles that exist.
        let grants = raw.resource.group == rbac::GROUP && raw.identity.role() == Role::User;
        if !grants {
            match Self::authorize(raw) {
                Err(error) if matches!(error.reason(), Reason::Forbidden | Reason::Unauthorized) => {}
                other => return other,
            }
        }
        raw.identity.authorizer().reach(revision).await;
        Self::authorize(raw)
    }

    /// Parses and authorizes a request.
    ///
    /// # Errors
    /// Those of [`RequestInfo::parse`]; [`Forbidden`](trireme_base::status::Reason::Forbidden), or
    /// [`Unauthorized`](trireme_base::status::Reason::Unauthorized) for a client without credentials.
    pub fn authorize(raw: &RawRequest<'_>) -> Result<Self, ApiError> {
        Self::authorize_part(raw, raw.selected())
    }

    /// Authorizes a request to `nodes/proxy` that reads a page of metrics. As at a kubelet's own port, the permission for
    /// `nodes/metrics` suffices; that for `nodes/proxy` would also open the logs of all pods.
    ///
    /// # Errors
    /// As [`authorize`](Self::authorize).
    pub async fn authorize_node_metrics(raw: &RawRequest<'_>, revision: Revision) -> Result<Self, ApiError> {
        raw.identity.note(RequestNotes::set_node_metrics);
        let selected = Selected {
            is_node_metrics: true,
            ..Selected::default()
        };
        if let Ok(permit) = Self::authorize_part(raw, selected.clone()) {
            return Ok(permit);
        }
        raw.identity.authorizer().reach(revision).await;
        Self::authorize_part(raw, selected)
    }

    fn authorize_part(raw: &RawRequest<'_>, selected: Selected) -> Result<Self, ApiError> {
        let identity = raw.identity;
        identity.credentials().confirm_if_old()?;
        let info = Arc::new(RequestInfo::parse(raw)?);
        record("verb", || info.verb().as_str());
        record("resource", || info.resource());
        record("object", || info.key());
        let reason = reason_for(identity, &info, &selected);
        identity.note(|notes| notes.set_decision(&info, reason.iter().flatten().next().into()));
        if reason?.is_none() {
            if identity.role() == Role::Anonymous {
                return Err(no_credentials());
            }
            if selected.is_node_metrics {
                // The error must not suggest the wider permission.
                return Err(forbidden_access(identity, node_metrics(info.access(None))));
            }
            return Err(forbidden_request(identity, &info));
        }
        let target = Target::Resource(info.access(selected.name.as_deref()));
        let priority = identity.authorizer().priority(identity.user_info(), target);
        if let Some(priority) = &priority {
            identity.note(|notes| notes.set_flow(priority.uids.clone()));
            priority.require_open()?;
        }
        let permit = Permit {
            identity: identity.clone(),
            scope: Scope::Request(info.clone()),
            fence: None,
            manager: None,
            priority,
            selected,
        };
        Ok(Self { permit, info })
    }

    /// Makes `manager` the owner of the fields that the request changes. Fields that servers and nodes change, as in events,
    /// have no owner.
    #[must_use]
    pub fn managed_by(mut self, manager: FieldManager) -> Self {
        self.permit.manager = match self.identity.role() {
            Role::Admin | Role::User | Role::Anonymous => Some(manager),
            Role::Server | Role::Node | Role::System => None,
        };
        self
    }

    /// Returns the parsed request.
    #[must_use]
    pub fn request(&self) -> &RequestInfo {
        &self.info
    }
}

impl Deref for RequestPermit {
    type Target = Permit;

    fn deref(&self) -> &Permit {
        &self.permit
    }
}

/// Returns the error for a client without credentials.
pub fn no_credentials() -> ApiError {
    ApiError::unauthorized("a client certificate or a token is needed; see the kubeconfig of this cluster")
}

/// Returns the reason why the caller may do this, or `None` if it may not.
fn reason_for(identity: &Identity, info: &RequestInfo, selected: &Selected) -> Result<Option<String>, TooCostly> {
    let access = info.access(selected.name.as_deref());
    match node_name_of(identity) {
        Some(NodeName::Taken) => return Ok(None),
        // Its join token may be revoked, so it writes no events and no mirror pods.
        Some(NodeName::Free) => {
            let is_own = identity.node_name().is_some_and(|node| asks_about_itself(node, access));
            return Ok(is_own.then(String::new));
        }
        Some(NodeName::Own) | None => {}
    }
    // A node may list its pods.
    if selected.node.is_some() && selected.node.as_deref() == identity.node_name() && is_kind(info.kind(), "", "pods") {
        return Ok(identity.passes_constraint(access)?.then(String::new));
    }
    match identity.explain_request(access)? {
        None if selected.is_node_metrics => identity.explain_request(node_metrics(access)),
        reason => Ok(reason),
    }
}

/// Checks that the caller may still make a request.
fn confirm(identity: &Identity, info: &RequestInfo, selected: &Selected) -> Result<(), ApiError> {
    match reason_for(identity, info, selected)? {
        Some(_) => Ok(()),
        None => Err(forbidden_request(identity, info)),
    }
}

/// Turns an access to `nodes/proxy` into one to `nodes/metrics`.
fn node_metrics(access: Access<'_>) -> Access<'_> {
    Access {
        subresource: NODE_METRICS,
        ..access
    }
}

/// Returns how the caller relates to the node of its name; `None` unless it has the certificate of a node.
fn node_name_of(identity: &Identity) -> Option<NodeName> {
    let name = || {
        identity
            .authorizer()
            .node_name(identity.name(), identity.installation())
    };
    (identity.role() == Role::Node).then(name)
}

/// Returns the error for a request without permission.
fn forbidden_request(identity: &Identity, info: &RequestInfo) -> ApiError {
    let error = forbidden(identity, info.verb(), info.kind(), info.subresource(), info.key());
    let cause = match node_name_of(identity) {
        Some(NodeName::Taken) => "the node name belongs to another installation of the agent",
        Some(NodeName::Free) => "the node is not registered",
        Some(NodeName::Own) | None => return error,
    };
    ApiError::forbidden(format!("{}: {cause}", error.message()))
}

/// Returns true if `kind` is the named one, in any version.
fn is_kind(kind: &KindInfo, group: &str, plural: &str) -> bool {
    let kind = trireme_kinds::stored_as(kind);
    kind.plural == plural && kind.group == group
}

/// Returns the Forbidden error for a denied action on an object.
pub fn forbidden(
    identity: &Identity,
    verb: Verb,
    kind: &KindInfo,
    subresource: Subresource,
    key: &ObjectKey,
) -> ApiError {
    forbidden_access(
        identity,
        Access {
            verb: verb.as_str(),
            group: kind.group,
            resource: kind.plural,
            subresource: subresource.as_str(),
            namespace: if kind.namespaced { &key.namespace } else { "" },
            name: &key.name,
        },
    )
}

pub(super) fn forbidden_access(identity: &Identity, access: Access<'_>) -> ApiError {
    let (user, verb) = &identity.lacking(access);
    forbidden_to(user, Access { verb, ..access })
}

/// Returns Kubernetes' error for a user without a permission.
pub(super) fn forbidden_to(user: &str, access: Access<'_>) -> ApiError {
    let Access {
        verb,
        group,
        resource,
        subresource,
        namespace,
        name,
    } = access;
    let dot = if group.is_empty() { "" } else { "." };
    let named = if name.is_empty() {
        String::new()
    } else {
        format!(" \"{name}\"")
    };
    let slash = if subresource.is_empty() { "" } else { "/" };
    let place = match namespace {
        "" => "at the cluster scope".to_owned(),
        namespace => format!("in the namespace \"{namespace}\""),
    };
    ApiError::forbidden(format!(
        "{resource}{dot}{group}{named} is forbidden: User \"{user}\" cannot {verb} resource \
         \"{resource}{slash}{subresource}\" in API group \"{group}\" {place}"
    ))
}

#[cfg(test)]
mod tests {
    use trireme_base::status::Reason;
    use trireme_pki::Subject;
    use trireme_proto::v1::ResourceRef;

    use super::*;
    use crate::Peer;

    fn ask(
        subject: Option<Subject>,
        verb: Verb,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> Result<RequestPermit, ApiError> {
        let peer = Peer::for_tests(subject);
        let resource = ResourceRef {
            resource: resource.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            ..ResourceRef::default()
        };
        RequestPermit::authorize(&RawRequest {
            identity: peer.identity()?,
            verb,
            resource: &resource,
            field_selector: "",
        })
    }

    #[test]
    fn roles_and_what_they_may() {
        let admin = || Some(Subject::Admin);
        let server = || Some(Subject::Server("s1".into()));
        let node = || Some(Subject::Node("n1".into()));
        for (subject, verb, resource, namespace, name, expected) in [
            (admin(), Verb::Delete, "nodes", "", "n1", None),
            (admin(), Verb::Get, "secrets", "shop", "key", None),
            (server(), Verb::Update, "pods", "shop", "web", None),
            (node(), Verb::Get, "nodes", "", "n1", None),
            (node(), Verb::Get, "nodes", "", "n2", Some(Reason::Forbidden)),
            (node(), Verb::Update, "nodes", "", "n1", Some(Reason::Forbidden)),
            (node(), Verb::List, "nodes", "", "", Some(Reason::Forbidden)),
            (node(), Verb::Watch, "pods", "", "", Some(Reason::Forbidden)),
            (node(), Verb::Get, "pods", "shop", "web", Some(Reason::Forbidden)),
            (node(), Verb::Get, "secrets", "shop", "key", Some(Reason::Forbidden)),
            (node(), Verb::Get, "configmaps", "shop", "n1", Some(Reason::Forbidden)),
            // Admission accepts only mirrors of static pods.
            (node(), Verb::Create, "pods", "shop", "", None),
            (node(), Verb::Update, "pods", "shop", "web", Some(Reason::Forbidden)),
            (node(), Verb::Create, "events", "shop", "", None),
            (node(), Verb::Update, "events", "shop", "web.1", None),
            (node(), Verb::List, "events", "shop", "", Some(Reason::Forbidden)),
            (node(), Verb::Delete, "events", "shop", "web.1", Some(Reason::Forbidden)),
            (None, Verb::Get, "pods", "shop", "web", Some(Reason::Unauthorized)),
            (None, Verb::List, "namespaces", "", "", Some(Reason::Unauthorized)),
        ] {
            let outcome = ask(subject.clone(), verb, resource, namespace, name)
                .map_err(|error| error.reason())
                .err();
            assert_eq!(outcome, expected, "{subject:?} {verb:?} {resource} {namespace}/{name}");
        }
    }

    #[test]
    fn a_refusal_names_all_of_it() {
        let error = ask(Some(Subject::Node("n1".into())), Verb::List, "pods", "shop", "").expect_err("refused");
        assert_eq!(
            error.message(),
            "pods is forbidden: User \"system:node:n1\" cannot list resource \"pods\" in API group \"\" in the namespace \"shop\""
        );
    }

    #[test]
    fn a_permit_allows_what_it_was_given_for_and_nothing_else() {
        let permit = ask(Some(Subject::Admin), Verb::Get, "pods", "shop", "web").expect("granted");
        let pods = trireme_kinds::by_resource("", "v1", "pods").expect("a kind").info();
        let services = trireme_kinds::by_resource("", "v1", "services").expect("a kind").info();
        let web = ObjectKey::new("shop", "web");
        let none = Subresource::None;
        assert!(permit.require(&[Verb::Get], pods, none, &web).is_ok());
        assert!(permit.require(&[Verb::Delete], pods, none, &web).is_err());
        assert!(permit.require(&[Verb::Get], services, none, &web).is_err());
        assert!(permit.require(&[Verb::Get], pods, Subresource::Status, &web).is_err());
        assert!(
            permit
                .require(&[Verb::Get], pods, none, &ObjectKey::new("shop", "other"))
                .is_err()
        );
        assert!(
            permit
                .require(&[Verb::Get], pods, none, &ObjectKey::new("other", "web"))
                .is_err()
        );
        assert!(permit.require_node().is_err());
    }

    #[test]
    fn only_people_own_what_they_write() {
        let manager = || FieldManager::of_request("me", "").expect("good");
        for (subject, is_owner) in [
            (Subject::Admin, true),
            (Subject::Node("n1".into()), false),
            (Subject::Server("s1".into()), false),
        ] {
            let permit = ask(Some(subject.clone()), Verb::Create, "events", "shop", "").expect("granted");
            assert!(permit.manager().is_none());
            let managed = permit.managed_by(manager());
            assert_eq!(managed.manager().is_some(), is_owner, "{subject:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_withheld_message_needs_credentials_that_are_still_valid() {
        let ended = crate::Credentials::default().provided_that(|| false);
        let peer = Peer::for_tests(Some(Subject::Admin));
        let raw = RawRequest {
            identity: &peer.identity().expect("known").clone().proven_by(ended),
            verb: Verb::List,
            resource: &ResourceRef {
                resource: "pods".to_owned(),
                ..ResourceRef::default()
            },
            field_selector: "",
        };
        RequestPermit::authorize(&raw).expect("just checked");
        tokio::time::advance(trireme_base::limits::SLOW_BODY).await;
        assert_eq!(
            RequestPermit::authorize(&raw).expect_err("refused").reason(),
            Reason::Unauthorized
        );
    }
}
