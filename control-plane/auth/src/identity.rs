//! Identities and roles of callers.

use std::{fmt, sync::Arc};

use trireme_base::{status::ApiError, trace::record};
use trireme_kv::{Revision, flow_control::Flow};
use trireme_pki::{GROUP_ADMINS, Subject};
use trireme_policy::rbac::{Access, TooCostly};
use trireme_proto::api::authentication::v1::UserInfo;
use trireme_world::account_tokens::AUTHENTICATED;

use super::{
    Authorizer, Credentials, NodeName, Peer, RequestNotes,
    authorizer::{Permissions, node_of, user},
    impersonation::Constraint,
};

/// User name of callers without credentials.
const ANONYMOUS: &str = "system:anonymous";
/// Group of callers without credentials.
const UNAUTHENTICATED: &str = "system:unauthenticated";

/// Role of a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Administrator with all permissions, identified by a certificate.
    Admin,
    /// Server of the cluster.
    Server,
    /// Node agent.
    Node,
    /// Person or program whose permissions roles and bindings define.
    User,
    /// Client without credentials.
    Anonymous,
    /// Loop in this process.
    System,
}

impl Role {
    /// Returns true if a write to the store can take the caller's access away.
    pub fn is_revocable(self) -> bool {
        match self {
            Self::Admin | Self::Server | Self::System => false,
            Self::Node | Self::User | Self::Anonymous => true,
        }
    }
}

/// An authenticated caller, with the means to ask for its permissions.
#[derive(Debug, Clone)]
pub struct Identity {
    role: Role,
    /// Name of the server, node or controller; else that of the user.
    name: String,
    user: Arc<UserInfo>,
    /// Id of the agent installation, for a node.
    installation: Option<String>,
    flow: Flow,
    permissions: Permissions,
    identified_at: Revision,
    credentials: Credentials,
    /// Set if an impersonator may use only some of the user's permissions.
    constraint: Option<Arc<Constraint>>,
    /// Notes about the request that the identity belongs to.
    notes: Option<Arc<RequestNotes>>,
}

impl Identity {
    /// Identifies the holder of a certificate; `None` for a client that presented none.
    pub(super) fn of_certificate(subject: Option<Subject>, installation: Option<String>, flow: Flow) -> Self {
        let Some(subject) = subject else {
            let user = user(ANONYMOUS, vec![UNAUTHENTICATED.to_owned()]);
            return Self::new(Role::Anonymous, ANONYMOUS, user, flow);
        };
        let mut groups = subject.organizations();
        let is_admin = groups.iter().any(|group| group == GROUP_ADMINS);
        groups.push(AUTHENTICATED.to_owned());
        let user = user(&subject.common_name(), groups);
        let (role, name) = match subject {
            Subject::Server(name) => (Role::Server, name),
            Subject::Node(name) => (Role::Node, name),
            Subject::Admin => (Role::Admin, user.username.clone()),
            Subject::User { name, .. } if is_admin => (Role::Admin, name),
            Subject::User { name, .. } => (Role::User, name),
        };
        Self {
            installation,
            ..Self::new(role, &name, user, flow)
        }
    }

    fn new(role: Role, name: &str, user: UserInfo, flow: Flow) -> Self {
        Self {
            role,
            name: name.to_owned(),
            user: Arc::new(user),
            installation: None,
            flow,
            permissions: Permissions::default(),
            identified_at: 0,
            credentials: Credentials::default(),
            constraint: None,
            notes: None,
        }
    }

    /// Returns the identity of a request's caller: the one that the router attached, or that of the connection's certificate.
    ///
    /// # Errors
    /// [`Unauthorized`](trireme_base::status::Reason::Unauthorized) if the request did not come through the listener, or if the
    /// certificate names no known identity.
    pub fn of(request: &http::Extensions) -> Result<&Self, ApiError> {
        let identity = match request.get::<Self>() {
            Some(identity) => identity,
            None => {
                let identity = Self::of_connection(request)?;
                if let Some(notes) = request.get::<Arc<RequestNotes>>() {
                    notes.set_user(&identity.user);
                }
                record("user", || identity.user());
                identity
            }
        };
        Ok(identity)
    }

    /// Returns the identity of the connection's certificate.
    ///
    /// # Errors
    /// As [`of`](Self::of).
    pub fn of_connection(request: &http::Extensions) -> Result<&Self, ApiError> {
        let peer = request.get::<Peer>();
        let peer = peer.ok_or_else(|| ApiError::unauthorized("the connection has no identity"))?;
        peer.identity()
    }

    pub(super) fn system(name: &str) -> Self {
        let groups = vec!["system:controllers".to_owned(), AUTHENTICATED.to_owned()];
        let user = user(&format!("system:controller:{name}"), groups);
        Self::new(Role::System, name, user, Flow::default())
    }

    /// Returns the same caller, whose permissions `authorizer` knows.
    #[must_use]
    pub fn authorized_by(mut self, authorizer: Arc<Authorizer>) -> Self {
        self.identified_at = authorizer.revision();
        self.permissions = Permissions(Some(authorizer));
        self
    }

    /// Returns the revision that this server knew before it checked the caller's credentials.
    pub fn identified_at(&self) -> Revision {
        self.identified_at
    }

    /// Returns another user on the same connection. It never has the role of an administrator, a server or a node: these need
    /// a certificate of their own.
    #[must_use]
    pub fn acting_as(&self, user: UserInfo) -> Self {
        Self {
            permissions: self.permissions.clone(),
            identified_at: self.identified_at,
            credentials: self.credentials.clone(),
            notes: self.notes.clone(),
            ..Self::new(Role::User, &user.username.clone(), user, self.flow)
        }
    }

    /// Returns the same user, whose requests must also pass a constraint.
    #[must_use]
    pub(super) fn constrained_by(mut self, constraint: Option<Arc<Constraint>>) -> Self {
        self.constraint = constraint;
        self
    }

    /// Returns the same caller with other credentials.
    #[must_use]
    pub fn proven_by(mut self, credentials: Credentials) -> Self {
        self.credentials = credentials;
        self
    }

    /// Returns the same caller, whose requests are noted.
    #[must_use]
    pub fn noted_in(mut self, notes: Option<Arc<RequestNotes>>) -> Self {
        self.notes = notes;
        self
    }

    /// Adds to the notes about the request, if there are any.
    pub fn note(&self, add: impl FnOnce(&RequestNotes)) {
        if let Some(notes) = &self.notes {
            add(notes);
        }
    }

    /// Returns the validity of the caller's credentials.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Returns the connection's flow, by which queues share their places among connections.
    #[must_use]
    pub fn flow(&self) -> Flow {
        self.flow
    }

    /// Returns the role.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role
    }

    /// Returns the name of the server, node or controller.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the node's name, if the caller is a node.
    #[must_use]
    pub fn node_name(&self) -> Option<&str> {
        node_of(&self.user)
    }

    /// Returns the id of the agent installation, if the caller is a node whose certificate names one.
    #[must_use]
    pub fn installation(&self) -> Option<&str> {
        self.installation.as_deref()
    }

    /// Returns the user name in Kubernetes' format.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user.username
    }

    /// Returns name, uid, groups and attributes in Kubernetes' format.
    #[must_use]
    pub fn user_info(&self) -> &UserInfo {
        &self.user
    }

    /// Does the same for those who keep it.
    pub fn shared_user_info(&self) -> &Arc<UserInfo> {
        &self.user
    }

    /// Returns the permissions of all users.
    pub fn authorizer(&self) -> &Authorizer {
        self.permissions.authorizer()
    }

    /// Returns the reason why the caller may make a request, or `None` if it may not.
    pub fn explain_request(&self, access: Access<'_>) -> Result<Option<String>, TooCostly> {
        if self.is_node_without_name() || !self.passes_constraint(access)? {
            return Ok(None);
        }
        self.authorizer().explain(&self.user, access)
    }

    /// Returns true for an agent whose node is missing or belongs to another installation. Roles grant it no resources.
    pub(super) fn is_node_without_name(&self) -> bool {
        self.role == Role::Node && self.authorizer().node_name(&self.name, self.installation()) != NodeName::Own
    }

    /// Returns false if an impersonator may not make this request in the user's name.
    pub(super) fn passes_constraint(&self, access: Access<'_>) -> Result<bool, TooCostly> {
        let Some(constraint) = &self.constraint else {
            return Ok(true);
        };
        Ok(self.note_constraint(constraint.permitting(self.authorizer(), access)?))
    }

    /// Notes the verb that permits a constrained request. Returns false if there is none.
    fn note_constraint(&self, verb: Option<String>) -> bool {
        verb.map(|verb| self.note(|notes| notes.set_constraint(verb))).is_some()
    }

    /// Returns the user and the verb that a refused request lacks.
    pub(super) fn lacking(&self, access: Access<'_>) -> (&str, String) {
        match &self.constraint {
            Some(constraint) if self.passes_constraint(access) == Ok(false) => constraint.needed_for(access.verb),
            _ => (self.user(), access.verb.to_owned()),
        }
    }

    /// Returns true if the user has a permission that the content of a request needs. As in Kubernetes, a constraint does not
    /// apply to it. Fails as [`Authorizer::try_may`] does.
    pub fn try_may(&self, access: Access<'_>) -> Result<bool, ApiError> {
        Ok(self.authorizer().try_may(&self.user, access)?)
    }

    /// Returns the same, and false for a failure.
    pub fn may(&self, access: Access<'_>) -> bool {
        self.authorizer().may(&self.user, access)
    }

    /// Checks that the caller may use a path outside the resources.
    ///
    /// # Errors
    /// `Unauthorized` for a caller without credentials, else `Forbidden`.
    pub fn require_path(&self, verb: &str, path: &str) -> Result<(), ApiError> {
        let refuse = |(user, verb): (&str, String)| {
            Err(ApiError::forbidden(format!(
                "forbidden: User {user:?} cannot {verb} path {path:?}"
            )))
        };
        if let Some(constraint) = &self.constraint
            && !self.note_constraint(constraint.permitting_path(self.authorizer(), verb, path))
        {
            return refuse(constraint.needed_for(verb));
        }
        if self.authorizer().may_use_path(&self.user, verb, path) {
            return Ok(());
        }
        refuse((self.user(), verb.to_owned()))
    }
}

/// Returns the user that a controller is in Kubernetes. Webhooks, policies and other API servers know it by that name.
pub fn account_of_controller(controller: &str) -> UserInfo {
    let account = match controller {
        "daemonset-controller" => "daemon-set-controller",
        "garbage-collector-controller" => "generic-garbage-collector",
        "horizontal-pod-autoscaler-controller" => "horizontal-pod-autoscaler",
        "replicationcontroller-controller" => "replication-controller",
        name => name,
    };
    let groups = [
        "system:serviceaccounts",
        "system:serviceaccounts:kube-system",
        AUTHENTICATED,
    ];
    user(
        &format!("system:serviceaccount:kube-system:{account}"),
        groups.map(str::to_owned).to_vec(),
    )
}

impl fmt::Display for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.user())
    }
}
