//! Decides what a user may do. Requests, permits and access reviews all ask here.
//!
//! Administrators and servers may do everything. Nodes read the objects of their pods, and have a few fixed permissions. All
//! other permissions come from the stored roles and bindings, which an index follows. Another index holds the flow schemas, which
//! decide the priority of a request.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::{Arc, LazyLock, OnceLock, PoisonError, RwLock},
};

use futures::future::BoxFuture;
use tokio::sync::watch;
use trireme_admission::node_registration::changes_owner;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::{
    limits::{CLOSED_LEVEL_RETRY, DECISION_DEBT_MAX, GRANT_DEBT_MAX, PERMISSIONS_WAIT, REVIEWED_RULES_MAX_BYTES},
    status::ApiError,
};
use trireme_kinds::{Catalogue, object::Object};
use trireme_kv::{Revision, flow_control::Flow};
use trireme_pki::{GROUP_ADMINS, GROUP_NODES, GROUP_SERVERS, NODE_PREFIX, SERVER_PREFIX};
use trireme_policy::{
    audit::Target,
    flow_control,
    flow_control::{Distinguisher, FlowIndex},
    rbac,
    rbac::{ALL, Access, EscalationError, Grant, RbacIndex, TooCostly, check_escalation},
};
use trireme_proto::{
    api::{authentication::v1::UserInfo, core::v1::Node, rbac::v1::PolicyRule},
    v1::ResourceRef,
};
use trireme_world::Change;

use super::{notes::FlowUids, pacing::CheckPacing, permission_changes::PermissionChanges, tenant_of};

/// Returns the name of a user's flow. The accounts of a namespace share one, except the add-ons in `kube-system`.
fn flow_name(user: &str) -> String {
    tenant_of(user, user.starts_with("system:serviceaccount:kube-system:"))
}

/// Permissions of every user of one server.
pub struct Authorizer {
    index: RwLock<RbacIndex>,
    costly_decisions: CheckPacing,
    /// Checks of written roles and bindings.
    grants: CheckPacing,
    /// Priorities of requests.
    flows: RwLock<FlowIndex>,
    /// Changes of roles, of bindings and of the owners of nodes.
    changes: watch::Sender<PermissionChanges>,
    /// Objects of nodes. Without it, nodes read only themselves.
    nodes: OnceLock<Arc<dyn NodeObjects>>,
    /// Revision that the index shows.
    revision: watch::Sender<Revision>,
    /// Kinds that requests can name.
    kinds: watch::Sender<Arc<Catalogue>>,
}

/// Knows which objects belong to a node: its pods, and what they use (I6).
pub trait NodeObjects: Send + Sync + 'static {
    /// Returns true if the node may access the object.
    fn may(&self, node: &str, access: Access<'_>) -> bool;

    /// Returns how the node's name relates to an installation of the agent.
    fn name_of(&self, node: &str, installation: Option<&str>) -> NodeName;
}

/// Relation between a node's certificate and the `Node` of its name. A certificate outlives the node that it was made for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeName {
    /// The node belongs to the installation in the certificate.
    Own,
    /// No agent has registered such a node. Pods that name it belong to an agent that is unknown now.
    Free,
    /// The node belongs to another installation.
    Taken,
}

/// Priority of a request by the flow schemas.
#[derive(Debug, Clone)]
pub(super) struct Priority {
    /// Uids of schema and level.
    pub(super) uids: FlowUids,
    /// Flow of the user or the namespace; `None` for that of the connection.
    pub(super) flow: Option<Flow>,
    /// True if the cluster needs the request to stay alive.
    pub(super) is_system: bool,
    /// Schema whose level admits no requests.
    closed_by: Option<String>,
}

impl Priority {
    /// Refuses a request whose level admits none.
    pub(super) fn require_open(&self) -> Result<(), ApiError> {
        match &self.closed_by {
            None => Ok(()),
            Some(schema) => Err(ApiError::too_many_requests(
                format!("too many requests: the priority level of the flow schema \"{schema}\" has no seats"),
                CLOSED_LEVEL_RETRY,
            )),
        }
    }
}

/// Permissions that a user has by its name and groups, apart from roles and bindings.
enum Standing<'a> {
    /// May do everything.
    Superuser,
    /// Agent of the named node.
    Node(&'a str),
    /// Has only what bindings grant.
    Other,
}

/// Writes of registered nodes: they record events and show their static pods. The registry decides which.
static NODE_WRITES: LazyLock<Vec<PolicyRule>> = LazyLock::new(|| {
    vec![
        rule(&["create", "update"], "", &["events"]),
        rule(&["create", "delete"], "", &["pods"]),
    ]
});

/// Reviews with which a caller asks about itself.
static SELF_REVIEWS: LazyLock<Vec<PolicyRule>> = LazyLock::new(|| {
    vec![
        rule(&["create"], "authentication.k8s.io", &["selfsubjectreviews"]),
        rule(
            &["create"],
            "authorization.k8s.io",
            &["selfsubjectaccessreviews", "selfsubjectrulesreviews"],
        ),
    ]
});

/// Paths outside the resources that nodes may read. A new cluster has no roles yet.
static NODE_PATHS: LazyLock<PolicyRule> = LazyLock::new(|| PolicyRule {
    verbs: texts(&["get"]),
    non_resource_urls: texts(&[
        "/api",
        "/api/*",
        "/apis",
        "/apis/*",
        "/openapi",
        "/openapi/*",
        "/version",
        "/version/",
    ]),
    ..PolicyRule::default()
});

impl Default for Authorizer {
    fn default() -> Self {
        Self {
            index: RwLock::default(),
            costly_decisions: CheckPacing::new(DECISION_DEBT_MAX),
            grants: CheckPacing::new(GRANT_DEBT_MAX),
            flows: RwLock::default(),
            changes: watch::Sender::default(),
            nodes: OnceLock::new(),
            revision: watch::Sender::new(0),
            kinds: watch::Sender::default(),
        }
    }
}

impl Authorizer {
    /// Applies changes of objects, which lead to `revision`.
    pub fn follow(&self, changes: &[Arc<Change>], revision: Revision) {
        let mut of_flows = changes.iter().filter(|change| change.info.group == flow_control::GROUP);
        if let Some(first) = of_flows.next() {
            let mut flows = self.flows.write().unwrap_or_else(PoisonError::into_inner);
            flows.apply(first);
            of_flows.for_each(|change| flows.apply(change));
        }
        let mut nodes = changes.iter().filter_map(|change| change.of::<Node>());
        if nodes.any(|(old, new)| old.is_some_and(|old| changes_owner(old, new))) {
            self.changes.send_modify(|numbers| numbers.note(""));
        }
        let changes = changes.iter().filter(|change| change.info.group == rbac::GROUP);
        if changes.clone().next().is_some() {
            let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
            changes.clone().for_each(|change| index.apply(change));
            drop(index);
            self.changes
                .send_modify(|numbers| changes.for_each(|change| numbers.note(&change.key.namespace)));
        }
        self.revision.send_if_modified(|present| {
            let is_newer = revision > *present;
            *present = revision.max(*present);
            is_newer
        });
    }

    /// Sets the kinds that requests can name.
    pub fn serve(&self, kinds: &Arc<Catalogue>) {
        self.kinds.send_if_modified(|served| {
            let is_new = !Arc::ptr_eq(served, kinds);
            if is_new {
                *served = kinds.clone();
            }
            is_new
        });
    }

    /// Returns the kinds that requests can name.
    pub fn kinds(&self) -> Arc<Catalogue> {
        self.kinds.borrow().clone()
    }

    /// Returns a receiver for changes of these kinds.
    pub fn served_kinds(&self) -> watch::Receiver<Arc<Catalogue>> {
        self.kinds.subscribe()
    }

    /// Completes when the definition of a custom kind changes or is deleted.
    pub fn replaced(&self, info: &'static KindInfo) -> BoxFuture<'static, ApiError> {
        let mut kinds = self.served_kinds();
        Box::pin(async move {
            // An error means that the server stops.
            let _ = kinds.wait_for(|kinds| !kinds.serves(info)).await;
            ApiError::unavailable("the definition of the kind has changed; please watch again")
        })
    }

    /// Returns the kinds that requests can name. If the resource is not among them, waits for `revision` first: its
    /// definition may be new.
    pub async fn kinds_for(&self, resource: &ResourceRef, revision: Revision) -> Arc<Catalogue> {
        if self.lacks_definition(resource) {
            self.reach(revision).await;
        }
        self.kinds()
    }

    /// Returns true for a resource that could be of a custom kind, but is not known here.
    pub fn lacks_definition(&self, resource: &ResourceRef) -> bool {
        let ResourceRef { group, resource, .. } = resource;
        // The groups of custom kinds are domains.
        group.contains('.') && self.kinds().by_resource(group, "", resource).is_none()
    }

    /// Waits until the index shows `revision`, for a limited time. A client may use what was just granted.
    pub async fn reach(&self, revision: Revision) {
        let mut revisions = self.revision.subscribe();
        let reached = revisions.wait_for(|present| *present >= revision);
        // Without the latest grants, the request is refused.
        let _ = tokio::time::timeout(PERMISSIONS_WAIT, reached).await;
    }

    /// Returns the revision of the roles and bindings.
    pub(super) fn revision(&self) -> Revision {
        *self.revision.borrow()
    }

    /// Returns a receiver that is notified of changes of roles, of bindings and of the owners of nodes.
    pub(super) fn changes(&self) -> watch::Receiver<PermissionChanges> {
        self.changes.subscribe()
    }

    /// Lets nodes read the objects that belong to them. Only the first call has an effect.
    pub fn open_to_nodes(&self, nodes: Arc<dyn NodeObjects>) {
        let _ = self.nodes.set(nodes);
    }

    /// Returns the priority of a request; `None` without a flow schema for it.
    pub(super) fn priority(&self, user: &UserInfo, target: Target<'_>) -> Option<Priority> {
        let flows = self.flows.read().unwrap_or_else(PoisonError::into_inner);
        let found = flows.classify(user, target)?;
        let flow_of = |name: &str| {
            let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((found.schema, name));
            // The numbers of connections are small.
            Flow(hash | 1 << (u64::BITS - 1))
        };
        let flow = match (found.distinguisher, target) {
            (Distinguisher::User, _) => Some(flow_of(&flow_name(&user.username))),
            (Distinguisher::Namespace, Target::Resource(access)) => Some(flow_of(access.namespace)),
            (Distinguisher::Namespace, Target::Path { .. }) | (Distinguisher::None, _) => None,
        };
        Some(Priority {
            uids: FlowUids {
                schema: found.schema_uid.clone(),
                level: found.level_uid.clone(),
            },
            flow,
            is_system: found.is_system,
            closed_by: found.is_closed.then(|| found.schema.to_owned()),
        })
    }

    /// Returns flow schema and priority level of a request.
    pub fn flow_of(&self, user: &UserInfo, target: Target<'_>) -> Option<FlowUids> {
        self.priority(user, target).map(|priority| priority.uids)
    }

    /// Returns how a node's name relates to an installation of the agent.
    pub(super) fn node_name(&self, node: &str, installation: Option<&str>) -> NodeName {
        let nodes = self.nodes.get();
        nodes.map_or(NodeName::Own, |nodes| nodes.name_of(node, installation))
    }

    /// Returns true if the user is a node, and the object belongs to it.
    fn may_as_node(&self, user: &UserInfo, access: Access<'_>) -> bool {
        match (standing(user), self.nodes.get()) {
            (Standing::Node(name), Some(nodes)) => nodes.may(name, access),
            _ => false,
        }
    }

    fn read<R>(&self, compute: impl FnOnce(&RbacIndex) -> R) -> R {
        compute(&self.index.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn decide<'a>(
        &self,
        index: &'a RbacIndex,
        user: &UserInfo,
        access: Access<'_>,
    ) -> Result<Option<Grant<'a>>, TooCostly> {
        index.decide_cheaply(user, access).or_else(|error| {
            let decide = || index.decide(user, access);
            self.costly_decisions.run(access.namespace, decide).ok_or(error)
        })
    }

    /// Returns true if the user may access the resource. Fails while the namespace has used up its time for costly decisions.
    pub fn try_may(&self, user: &UserInfo, access: Access<'_>) -> Result<bool, TooCostly> {
        if may_by_standing(user, access) || self.may_as_node(user, access) {
            return Ok(true);
        }
        self.read(|index| Ok(self.decide(index, user, access)?.is_some()))
    }

    /// Returns the same, and false for a failure. Decisions without a namespace never fail.
    pub fn may(&self, user: &UserInfo, access: Access<'_>) -> bool {
        self.try_may(user, access) == Ok(true)
    }

    /// Returns true if the user may use a path outside the resources.
    pub(crate) fn may_use_path(&self, user: &UserInfo, verb: &str, path: &str) -> bool {
        may_use_path_by_standing(user, verb, path) || self.read(|index| index.decide_path(user, verb, path).is_some())
    }

    /// Returns the reason why the user may access the resource, or `None` if it may not.
    pub fn explain(&self, user: &UserInfo, access: Access<'_>) -> Result<Option<String>, TooCostly> {
        if may_by_standing(user, access) || self.may_as_node(user, access) {
            return Ok(Some(String::new()));
        }
        self.read(|index| Ok(self.decide(index, user, access)?.map(|grant| grant.to_string())))
    }

    /// Returns the reason why the user may use the path, or `None` if it may not.
    pub fn explain_path(&self, user: &UserInfo, verb: &str, path: &str) -> Option<String> {
        if may_use_path_by_standing(user, verb, path) {
            return Some(String::new());
        }
        self.read(|index| index.decide_path(user, verb, path).map(|grant| grant.to_string()))
    }

    /// Returns the rules that apply to the user in a namespace, and false if they are too large to return all.
    pub fn rules(&self, user: &UserInfo, namespace: &str) -> (Vec<PolicyRule>, bool) {
        let mut rules = match standing(user) {
            Standing::Superuser => vec![
                rule(&[ALL], ALL, &[ALL]),
                PolicyRule {
                    verbs: texts(&[ALL]),
                    non_resource_urls: texts(&[ALL]),
                    ..PolicyRule::default()
                },
            ],
            Standing::Node(name) => {
                let own = PolicyRule {
                    resource_names: texts(&[name]),
                    ..rule(&["get"], "", &["nodes", "nodes/status"])
                };
                let fixed = NODE_WRITES.iter().chain(&*SELF_REVIEWS).chain([&*NODE_PATHS]).cloned();
                [own].into_iter().chain(fixed).collect()
            }
            Standing::Other => Vec::new(),
        };
        let is_complete = self.read(|index| add_within_limit(&mut rules, index.rules_of(user, namespace)));
        (rules, is_complete)
    }

    /// Checks that a new or changed role or binding grants only what the user has; `None` if such checks take too long now.
    pub fn check_escalation(
        &self,
        user: &UserInfo,
        object: &dyn Object,
        old: Option<&dyn Object>,
        requested: &str,
    ) -> Option<Result<(), EscalationError>> {
        if object.info().group != rbac::GROUP || matches!(standing(user), Standing::Superuser) {
            return Some(Ok(()));
        }
        let namespace = &object.metadata().namespace;
        self.read(|index| {
            self.grants
                .run(namespace, || check_escalation(index, user, object, old, requested))
                .or_else(|| rbac::is_cheaply_exempt(index, user, object, old, requested).then_some(Ok(())))
        })
    }
}

impl fmt::Debug for Authorizer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Authorizer")
    }
}

/// Adds rules up to [`REVIEWED_RULES_MAX_BYTES`]. Returns false if some did not fit.
fn add_within_limit<'a>(rules: &mut Vec<PolicyRule>, more: impl Iterator<Item = &'a PolicyRule>) -> bool {
    let mut bytes = 0;
    for rule in more {
        bytes += rbac::counted_bytes(rule);
        if bytes > REVIEWED_RULES_MAX_BYTES {
            return false;
        }
        rules.push(rule.clone());
    }
    true
}

fn standing(user: &UserInfo) -> Standing<'_> {
    // A name alone proves nothing: it must come with its group.
    let is_in = |group: &str| user.groups.iter().any(|own| own == group);
    let named = |prefix| {
        user.username
            .strip_prefix(prefix)
            .filter(|name: &&str| !name.is_empty())
    };
    if is_in(GROUP_ADMINS) || (named(SERVER_PREFIX).is_some() && is_in(GROUP_SERVERS)) {
        return Standing::Superuser;
    }
    match named(NODE_PREFIX) {
        Some(node) if is_in(GROUP_NODES) => Standing::Node(node),
        _ => Standing::Other,
    }
}

/// Returns the node's name if the user is a node by its name and group.
pub(super) fn node_of(user: &UserInfo) -> Option<&str> {
    match standing(user) {
        Standing::Node(name) => Some(name),
        Standing::Superuser | Standing::Other => None,
    }
}

fn may_by_standing(user: &UserInfo, access: Access<'_>) -> bool {
    match standing(user) {
        Standing::Superuser => true,
        Standing::Other => false,
        Standing::Node(name) => {
            asks_about_itself(name, access) || NODE_WRITES.iter().any(|rule| rbac::allows(rule, access))
        }
    }
}

/// Returns true if a node reads its own `Node`, or reviews its own identity or permissions.
pub(super) fn asks_about_itself(node: &str, access: Access<'_>) -> bool {
    let is_own = access.group.is_empty()
        && access.resource == "nodes"
        && matches!(access.subresource, "" | "status")
        && access.verb == "get"
        && access.name == node;
    is_own || SELF_REVIEWS.iter().any(|rule| rbac::allows(rule, access))
}

fn may_use_path_by_standing(user: &UserInfo, verb: &str, path: &str) -> bool {
    match standing(user) {
        Standing::Superuser => true,
        Standing::Node(_) => rbac::allows_path(&NODE_PATHS, verb, path),
        Standing::Other => false,
    }
}

fn rule(verbs: &[&str], group: &str, resources: &[&str]) -> PolicyRule {
    PolicyRule {
        verbs: texts(verbs),
        api_groups: texts(&[group]),
        resources: texts(resources),
        ..PolicyRule::default()
    }
}

fn texts(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).to_owned()).collect()
}

/// The authorizer of the server that a caller is connected to. Without one, only standing counts.
#[derive(Clone, Default)]
pub(super) struct Permissions(pub(super) Option<Arc<Authorizer>>);

static NOTHING_GRANTED: LazyLock<Authorizer> = LazyLock::new(Authorizer::default);

impl Permissions {
    pub(super) fn authorizer(&self) -> &Authorizer {
        self.0.as_deref().unwrap_or(&NOTHING_GRANTED)
    }
}

impl fmt::Debug for Permissions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Permissions")
    }
}

/// Makes a user with no attributes.
pub(crate) fn user(name: &str, groups: Vec<String>) -> UserInfo {
    UserInfo {
        username: name.to_owned(),
        uid: String::new(),
        groups,
        extra: BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use trireme_apimachinery::expressions::{AccessRequest, AccessTarget, Authorizer as _, ResourceTarget};

    use super::*;
    use crate::UserPermissions;

    fn access<'a>(verb: &'a str, group: &'a str, resource: &'a str, name: &'a str) -> Access<'a> {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        Access {
            verb,
            group,
            resource,
            subresource,
            name,
            namespace: "",
        }
    }

    fn may(name: &str, groups: &[&str], access: Access<'_>) -> bool {
        Authorizer::default().may(&user(name, texts(groups)), access)
    }

    #[test]
    fn a_review_gets_rules_up_to_a_limit() {
        let large = rule(&["get"], &"x".repeat(REVIEWED_RULES_MAX_BYTES / 3), &["pods"]);
        for (count, is_complete) in [(2, true), (1_000, false)] {
            let mut rules = Vec::new();
            let more = std::iter::repeat_n(&large, count);
            assert_eq!(add_within_limit(&mut rules, more), is_complete);
            assert_eq!(rules.len(), 2);
        }
    }

    #[test]
    fn names_count_only_with_their_groups() {
        let everything = access(ALL, ALL, ALL, "");
        for (name, groups, expected) in [
            ("ann", &["friends", "system:masters"][..], true),
            ("system:server:s1", &["system:servers"], true),
            ("system:server:s1", &["friends"], false),
            ("ann", &["system:servers"], false),
            ("trireme-admin", &[], false),
            ("system:node:n1", &["system:nodes"], false),
            ("system:anonymous", &["system:unauthenticated"], false),
        ] {
            assert_eq!(may(name, groups, everything), expected, "{name} {groups:?}");
        }
    }

    #[test]
    fn what_a_node_may_do_with_resources() {
        for (asked, expected) in [
            (access("get", "", "nodes", "n1"), true),
            (access("get", "", "nodes/status", "n1"), true),
            (access("get", "", "nodes", "n2"), false),
            (access("get", "", "nodes", ""), false),
            (access("list", "", "nodes", ""), false),
            (access("update", "", "nodes", "n1"), false),
            (access("get", "apps", "nodes", "n1"), false),
            (access("create", "", "events", ""), true),
            (access("update", "", "events", "web.1"), true),
            (access("update", "", "events/status", "web.1"), false),
            (access("delete", "", "events", "web.1"), false),
            (
                access("create", "authorization.k8s.io", "selfsubjectaccessreviews", ""),
                true,
            ),
            (
                access("create", "authorization.k8s.io", "subjectaccessreviews", ""),
                false,
            ),
            (access("create", "", "serviceaccounts/token", "default"), false),
            (access("*", "*", "*", ""), false),
            (access("*", "", "events", ""), false),
        ] {
            assert_eq!(may("system:node:n1", &["system:nodes"], asked), expected, "{asked:?}");
            // The name alone is not enough.
            assert!(!may("system:node:n1", &["friends"], asked), "{asked:?}");
        }
    }

    #[test]
    fn what_nodes_may_read_beside_resources() {
        let authorizer = Authorizer::default();
        let node = user("system:node:n1", texts(&["system:nodes"]));
        let admin = user("ann", texts(&["system:masters"]));
        for (verb, path, expected) in [
            ("get", "/version", true),
            ("get", "/api/v1", true),
            ("get", "/apis/apps/v1", true),
            ("get", "/metrics", false),
            ("get", "/apish", false),
            ("post", "/version", false),
            ("*", "/version", false),
        ] {
            assert_eq!(authorizer.may_use_path(&node, verb, path), expected, "{verb} {path}");
            assert!(authorizer.may_use_path(&admin, verb, path));
        }
    }

    #[test]
    fn the_accounts_of_a_tenant_share_a_flow() {
        let flow = |account: &str| flow_name(&format!("system:serviceaccount:{account}"));
        assert_eq!(flow("shop:a"), flow("shop:b"));
        assert_ne!(flow("shop:a"), flow("bank:a"));
        assert_ne!(flow("kube-system:a"), flow("kube-system:b"));
    }

    #[tokio::test(start_paused = true)]
    async fn only_large_roles_depend_on_the_share_of_their_namespace() {
        use serde_json::{from_value, json};
        use trireme_proto::api::rbac::v1::{Role, RoleBinding};
        use trireme_world::{Mutation, World};

        // The user `small` has both roles, and the large one comes first.
        let mut world = World::new();
        for (name, verbs) in [("small", 1_000), ("large", 3_000)] {
            let meta = json!({"namespace": "shop", "name": name});
            let rule = json!({"verbs": vec!["*"; verbs], "apiGroups": ["*"], "resources": ["*"]});
            let role: Role = from_value(json!({"metadata": meta, "rules": [rule]})).expect("a role");
            let (role_ref, subject) = (
                json!({"kind": "Role", "name": name}),
                json!({"kind": "User", "name": name}),
            );
            let binding = json!({"metadata": meta, "roleRef": role_ref, "subjects": [subject, {"kind": "User", "name": "small"}]});
            let binding: RoleBinding = from_value(binding).expect("a binding");
            world.apply(Mutation::Put(Arc::new(role)), world.revision() + 1);
            world.apply(Mutation::Put(Arc::new(binding)), world.revision() + 1);
        }
        let authorizer = Authorizer {
            index: RwLock::new(RbacIndex::of(&world)),
            ..Authorizer::default()
        };
        let access = Access {
            namespace: "shop",
            ..access("get", "", "pods", "web")
        };
        let role: Role = from_value(json!({"metadata": {"namespace": "shop", "name": "new"}})).expect("a role");
        let of_policy = AccessRequest {
            service_account: None,
            verb: "get".to_owned(),
            target: AccessTarget::Resource(ResourceTarget {
                resource: "pods".to_owned(),
                namespace: "shop".to_owned(),
                name: "web".to_owned(),
                ..ResourceTarget::default()
            }),
        };
        for (namespace, of_large) in [("bank", Ok(true)), ("shop", Err(TooCostly))] {
            authorizer.costly_decisions.charge(namespace, DECISION_DEBT_MAX);
            (0..3).for_each(|_| authorizer.grants.charge(namespace, GRANT_DEBT_MAX));
            for (name, expected) in [("small", Ok(true)), ("large", of_large)] {
                let user = user(name, Vec::new());
                assert_eq!(authorizer.try_may(&user, access), expected);
                assert_eq!(authorizer.may(&user, access), expected.is_ok());
                let ask = |permissions: &UserPermissions<'_>| permissions.authorize(&of_policy).is_allowed;
                assert_eq!(UserPermissions::evaluate(&authorizer, &user, ask), expected);
                assert_eq!(
                    authorizer.explain(&user, access).map(|reason| reason.is_some()),
                    expected
                );
                assert_eq!(
                    authorizer.check_escalation(&user, &role, None, "").is_some(),
                    expected.is_ok()
                );
            }
        }
    }
}
