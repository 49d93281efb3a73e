//! Parses the names in a request to a kind, a verb, and one object or a range.

use trireme_admission::group_resource;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::status::ApiError;
use trireme_kinds::{
    Catalogue,
    object::{KindOps, ObjectKey},
    validation::names,
};
use trireme_policy::rbac::Access;
use trireme_proto::v1::ResourceRef;

use super::Identity;

/// A request as the transport decoded it. Its content is not trusted.
#[derive(Debug)]
pub struct RawRequest<'a> {
    /// The caller.
    pub identity: &'a Identity,
    /// Verb.
    pub verb: Verb,
    /// Names of the resource and the object.
    pub resource: &'a ResourceRef,
    /// Field selector of a range; empty for none.
    pub field_selector: &'a str,
}

/// Names that a field selector leaves of a range. Permissions for them suffice.
#[derive(Debug, Clone, Default)]
pub(super) struct Selected {
    /// Name of the only object.
    pub(super) name: Option<String>,
    /// Node of all pods.
    pub(super) node: Option<String>,
    /// The request reads only a page of a node's metrics. The permission for `nodes/metrics` suffices.
    pub(super) is_node_metrics: bool,
}

impl RawRequest<'_> {
    /// Returns the name of the only object that the field selector leaves of a range. Permissions for this name suffice.
    pub(super) fn selected_name(&self) -> Option<&str> {
        self.value_of("metadata.name=")
    }

    /// Returns the names that the field selector leaves of a range.
    pub(super) fn selected(&self) -> Selected {
        if self.field_selector.is_empty() {
            return Selected::default();
        }
        Selected {
            name: self.selected_name().map(str::to_owned),
            node: self.value_of("spec.nodeName=").map(str::to_owned),
            is_node_metrics: false,
        }
    }

    /// Returns the value of a field that a range is restricted to. `field` ends with `=`.
    fn value_of(&self, field: &str) -> Option<&str> {
        let is_range = matches!(self.verb, Verb::List | Verb::Watch);
        if !is_range || !self.resource.name.is_empty() {
            return None;
        }
        // Strangers get this far, too. A name in a later term grants nothing.
        let terms = self
            .field_selector
            .split(',')
            .take(trireme_proto::limits::SELECTOR_REQUIREMENTS_MAX);
        terms
            .filter_map(|term| term.trim_start().strip_prefix(field))
            .find_map(|name| {
                let name = name.strip_prefix('=').unwrap_or(name);
                // Escaped characters cannot be part of a name.
                (is_path_segment(name) && !name.is_empty() && !name.contains(['\\', '='])).then_some(name)
            })
    }
}

/// Verb of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verb {
    /// Reads one object.
    Get,
    /// Reads a range.
    List,
    /// Watches a range.
    Watch,
    /// Creates an object.
    Create,
    /// Replaces an object.
    Update,
    /// Changes part of an object.
    Patch,
    /// Deletes an object.
    Delete,
    /// Deletes the objects of a range.
    DeleteCollection,
}

/// Subresource of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Subresource {
    /// The object itself.
    None,
    /// Status.
    Status,
    /// Number of replicas.
    Scale,
    /// Binding of a pod to a node.
    Binding,
    /// Finalizers of a namespace.
    Finalize,
    /// Log of a container.
    Log,
    /// Command in a container.
    Exec,
    /// Connection to a container's main process.
    Attach,
    /// Connections to ports of a pod.
    PortForward,
    /// Requests that a pod, a service or the agent of a node answers.
    Proxy,
    /// Eviction of a pod, within its disruption budgets.
    Eviction,
    /// Debug containers of a running pod.
    EphemeralContainers,
    /// Resources of a running pod's containers.
    Resize,
    /// Approval of a certificate signing request.
    Approval,
    /// Token of a service account.
    Token,
}

/// A parsed request: verb, kind, subresource and names are valid.
#[derive(Clone)]
pub struct RequestInfo {
    verb: Verb,
    ops: &'static dyn KindOps,
    subresource: Subresource,
    key: ObjectKey,
}

impl Verb {
    /// Returns the verb in Kubernetes' spelling.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Create => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
        }
    }

    fn names_one_object(self) -> bool {
        matches!(self, Self::Get | Self::Update | Self::Patch | Self::Delete)
    }
}

impl Subresource {
    /// Returns the name in a path.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Status => "status",
            Self::Scale => "scale",
            Self::Binding => "binding",
            Self::Finalize => "finalize",
            Self::Log => "log",
            Self::Exec => "exec",
            Self::Attach => "attach",
            Self::PortForward => "portforward",
            Self::Proxy => "proxy",
            Self::Eviction => "eviction",
            Self::EphemeralContainers => "ephemeralcontainers",
            Self::Resize => "resize",
            Self::Approval => "approval",
            Self::Token => "token",
        }
    }

    fn parse(name: &str) -> Option<Self> {
        [
            Self::None,
            Self::Status,
            Self::Scale,
            Self::Binding,
            Self::Finalize,
            Self::Log,
            Self::Exec,
            Self::Attach,
            Self::PortForward,
            Self::Proxy,
            Self::Eviction,
            Self::EphemeralContainers,
            Self::Resize,
            Self::Approval,
            Self::Token,
        ]
        .into_iter()
        .find(|subresource| subresource.as_str() == name)
    }

    fn has_verb(self, verb: Verb) -> bool {
        match self {
            Self::None => true,
            Self::Status | Self::Scale | Self::EphemeralContainers | Self::Resize | Self::Approval => {
                matches!(verb, Verb::Get | Verb::Update | Verb::Patch)
            }
            Self::Binding | Self::Eviction | Self::Token => verb == Verb::Create,
            Self::Finalize => verb == Verb::Update,
            Self::Log => verb == Verb::Get,
            Self::Exec | Self::Attach | Self::PortForward => matches!(verb, Verb::Get | Verb::Create),
            Self::Proxy => !matches!(verb, Verb::List | Verb::Watch | Verb::DeleteCollection),
        }
    }

    /// Returns true if requests become streams into a pod.
    #[must_use]
    pub fn is_stream(self) -> bool {
        matches!(self, Self::Exec | Self::Attach | Self::PortForward)
    }

    /// Returns true if requests go on to a node. Such a subresource is no part of the stored object.
    #[must_use]
    pub fn is_connection(self) -> bool {
        self.is_stream() || self == Self::Proxy
    }
}

impl RequestInfo {
    /// Resolves the kind, and checks that verb and names are valid for it.
    ///
    /// # Errors
    /// `NotFound` for an unknown kind, `MethodNotAllowed` for a verb that the kind does not support, `BadRequest` for
    /// invalid names.
    pub fn parse(raw: &RawRequest<'_>) -> Result<Self, ApiError> {
        Self::of(raw.verb, raw.resource, &raw.identity.authorizer().kinds())
    }

    /// Does the same for the names alone.
    pub fn of(verb: Verb, resource: &ResourceRef, served: &Catalogue) -> Result<Self, ApiError> {
        let ops = served
            .by_resource(&resource.group, &resource.version, &resource.resource)
            .or_else(|| trireme_kinds::metrics_by_resource(&resource.group, &resource.version, &resource.resource))
            .ok_or_else(|| unknown_resource(resource))?;
        let info = ops.info();
        let subresource = Subresource::parse(&resource.subresource)
            .filter(|subresource| {
                *subresource == Subresource::None || info.subresources.contains(&subresource.as_str())
            })
            .ok_or_else(|| unknown_resource(resource))?;
        if trireme_kinds::is_metrics(info) && !matches!(verb, Verb::Get | Verb::List) {
            return Err(ApiError::method_not_allowed(format!(
                "{} cannot be used with {}: it can only be read",
                group_resource(info),
                verb.as_str()
            )));
        }
        if !subresource.has_verb(verb) {
            let what = format!("{}/{}", group_resource(info), subresource.as_str());
            return Err(ApiError::method_not_allowed(format!(
                "{what} cannot be used with {}",
                verb.as_str()
            )));
        }
        let one_object = verb.names_one_object() || subresource != Subresource::None;
        check_names(info, verb, resource, one_object)?;
        let key = ObjectKey::new(resource.namespace.as_str(), resource.name.as_str());
        Ok(Self {
            verb,
            ops,
            subresource,
            key,
        })
    }

    /// Describes the creation of a review, which is not stored.
    pub fn of_review(ops: &'static dyn KindOps, namespace: &str) -> Self {
        Self {
            verb: Verb::Create,
            ops,
            subresource: Subresource::None,
            key: ObjectKey::new(namespace, ""),
        }
    }

    /// Returns the access that the request needs. `name` is that of the only object in a range.
    pub fn access<'a>(&'a self, name: Option<&'a str>) -> Access<'a> {
        // Roles of a namespace can grant access to the namespace itself.
        let namespace = if (self.kind().group, self.kind().plural) == ("", "namespaces") {
            &self.key.name
        } else {
            &self.key.namespace
        };
        Access {
            verb: self.verb.as_str(),
            group: self.kind().group,
            resource: self.kind().plural,
            subresource: self.subresource.as_str(),
            namespace,
            name: name.unwrap_or(&self.key.name),
        }
    }

    /// Returns the verb.
    #[must_use]
    pub fn verb(&self) -> Verb {
        self.verb
    }

    /// Returns the kind's operations, in the requested version.
    #[must_use]
    pub fn ops(&self) -> &'static dyn KindOps {
        self.ops
    }

    /// Returns the kind's description.
    #[must_use]
    pub fn kind(&self) -> &'static KindInfo {
        self.ops.info()
    }

    /// Returns the resource with its group and subresource, such as `deployments.apps/scale`.
    #[must_use]
    pub fn resource(&self) -> String {
        let resource = group_resource(self.kind());
        match self.subresource {
            Subresource::None => resource,
            part => format!("{resource}/{}", part.as_str()),
        }
    }

    /// Returns the subresource.
    #[must_use]
    pub fn subresource(&self) -> Subresource {
        self.subresource
    }

    /// Returns the object's key. The name is empty for ranges and creates, the namespace for all namespaces.
    #[must_use]
    pub fn key(&self) -> &ObjectKey {
        &self.key
    }
}

impl std::fmt::Debug for RequestInfo {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (verb, what, part) = (
            self.verb.as_str(),
            group_resource(self.kind()),
            self.subresource.as_str(),
        );
        write!(formatter, "{verb} {what} {} {part}", self.key)
    }
}

fn unknown_resource(resource: &ResourceRef) -> ApiError {
    let mut what = resource.resource.clone();
    if !resource.subresource.is_empty() {
        what = format!("{what}/{}", resource.subresource);
    }
    let version = if resource.version.is_empty() {
        String::new()
    } else {
        format!(" version {:?}", resource.version)
    };
    ApiError::not_found_other(format!(
        "the server could not find the requested resource: {what:?} in API group {:?}{version}",
        resource.group
    ))
}

fn check_names(info: &KindInfo, verb: Verb, resource: &ResourceRef, one_object: bool) -> Result<(), ApiError> {
    let (namespace, name) = (&resource.namespace, &resource.name);
    if !info.namespaced && !namespace.is_empty() {
        return Err(ApiError::bad_request(format!(
            "{} are not in namespaces, but {namespace:?} was given",
            group_resource(info)
        )));
    }
    if one_object && name.is_empty() {
        return Err(ApiError::bad_request(format!(
            "the name of the {} must be given",
            info.singular
        )));
    }
    // Only lists and watches over all namespaces have no namespace.
    let needs_namespace = info.namespaced && (one_object || verb == Verb::Create || !name.is_empty());
    if needs_namespace && namespace.is_empty() {
        return Err(ApiError::bad_request(format!(
            "the namespace of the {} must be given",
            info.singular
        )));
    }
    // Names become parts of storage keys, so only valid ones may pass (I9).
    if !namespace.is_empty() && !names::dns_label(namespace).is_empty() {
        return Err(ApiError::bad_request(format!(
            "{namespace:?} is not the name of a namespace"
        )));
    }
    if !name.is_empty() && !is_path_segment(name) {
        return Err(ApiError::bad_request(format!(
            "{name:?} is not the name of a {}",
            info.singular
        )));
    }
    Ok(())
}

fn is_path_segment(name: &str) -> bool {
    names::name_in_requests(name).is_empty()
}

#[cfg(test)]
mod tests {
    use trireme_base::status::Reason;

    use super::*;
    use crate::Peer;

    fn parse(verb: Verb, path: &str) -> Result<RequestInfo, ApiError> {
        let peer = Peer::for_tests(None);
        let parts: Vec<&str> = path.split('|').collect();
        let part = |index: usize| parts.get(index).map_or_else(String::new, |part| (*part).to_owned());
        let resource = ResourceRef {
            group: part(0),
            version: part(1),
            resource: part(2),
            namespace: part(3),
            name: part(4),
            subresource: part(5),
        };
        RequestInfo::parse(&RawRequest {
            identity: peer.identity()?,
            verb,
            resource: &resource,
            field_selector: "",
        })
    }

    #[test]
    fn a_selector_can_leave_one_object() {
        let peer = Peer::for_tests(None);
        let resource = ResourceRef::default();
        let late = ",".repeat(trireme_proto::limits::SELECTOR_REQUIREMENTS_MAX) + "metadata.name=web";
        for (verb, selector, expected) in [
            (Verb::List, &late[1..], Some("web")),
            (Verb::List, &late, None),
            (Verb::List, "metadata.name=web", Some("web")),
            (Verb::Watch, "metadata.name==web,status.phase=Running", Some("web")),
            (Verb::List, "status.phase=Running, metadata.name=web", Some("web")),
            (Verb::List, "metadata.name!=web", None),
            (Verb::List, "metadata.name=", None),
            (Verb::List, "metadata.namespace=web", None),
            (Verb::Create, "metadata.name=web", None),
        ] {
            let raw = RawRequest {
                identity: peer.identity().expect("known"),
                verb,
                resource: &resource,
                field_selector: selector,
            };
            assert_eq!(raw.selected_name(), expected, "{verb:?} {selector}");
        }
    }

    #[test]
    fn good_requests_are_understood() {
        for (verb, path) in [
            (Verb::Get, "||pods|shop|web"),
            (Verb::Get, "|v1|pods|shop|web|status"),
            (Verb::Update, "apps|v1|deployments|shop|web|scale"),
            (
                Verb::Update,
                "certificates.k8s.io|v1|certificatesigningrequests||robot|approval",
            ),
            (Verb::Create, "||pods|shop|web|binding"),
            (Verb::Create, "||pods|shop"),
            (Verb::List, "||pods"),
            (Verb::Watch, "||pods|shop|web"),
            (Verb::Create, "||nodes"),
            (Verb::List, "metrics.k8s.io||pods|shop"),
        ] {
            assert!(parse(verb, path).is_ok(), "{verb:?} {path}");
        }
    }

    #[test]
    fn bad_requests_say_what_is_wrong() {
        for (verb, path, reason, words) in [
            (
                Verb::Get,
                "||ships|a|b",
                Reason::NotFound,
                "could not find the requested resource",
            ),
            (Verb::Get, "|v9|pods|a|b", Reason::NotFound, "version \"v9\""),
            (Verb::Get, "||pods|a|b|sail", Reason::NotFound, "pods/sail"),
            (
                Verb::Get,
                "||configmaps|a|b|scale",
                Reason::NotFound,
                "configmaps/scale",
            ),
            (
                Verb::Delete,
                "||pods|a|b|status",
                Reason::MethodNotAllowed,
                "cannot be used with delete",
            ),
            (
                Verb::Get,
                "||pods|a|b|binding",
                Reason::MethodNotAllowed,
                "cannot be used with get",
            ),
            (
                Verb::Watch,
                "metrics.k8s.io||nodes",
                Reason::MethodNotAllowed,
                "can only be read",
            ),
            (Verb::Get, "||nodes|a|b", Reason::BadRequest, "not in namespaces"),
            (
                Verb::Get,
                "||pods|a",
                Reason::BadRequest,
                "name of the pod must be given",
            ),
            (
                Verb::Get,
                "||pods||b",
                Reason::BadRequest,
                "namespace of the pod must be given",
            ),
            (
                Verb::Create,
                "||pods",
                Reason::BadRequest,
                "namespace of the pod must be given",
            ),
            (
                Verb::Get,
                "||pods|A_B|b",
                Reason::BadRequest,
                "not the name of a namespace",
            ),
            (
                Verb::Get,
                "||pods|a|b/../c",
                Reason::BadRequest,
                "not the name of a pod",
            ),
            (Verb::Get, "||pods|a|..", Reason::BadRequest, "not the name of a pod"),
        ] {
            let error = parse(verb, path).expect_err(path);
            assert_eq!(error.reason(), reason, "{path}");
            assert!(error.message().contains(words), "{path}: {error}");
        }
    }
}
