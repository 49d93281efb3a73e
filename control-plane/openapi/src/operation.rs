//! Operations of the API, independent of the OpenAPI version.

use super::{collection, item, names, parameters::Names};
use crate::discovery::{Group, GroupVersionKind, Version};

/// Media types of objects. Generated clients choose the first one.
pub(super) const OBJECT_TYPES: &[&str] = &[
    "application/json",
    "application/yaml",
    "application/vnd.kubernetes.protobuf",
];

/// Media types of lists, which can become watches.
pub(super) const LIST_TYPES: &[&str] = &[
    "application/json",
    "application/json;stream=watch",
    "application/vnd.kubernetes.protobuf",
    "application/vnd.kubernetes.protobuf;stream=watch",
    "application/yaml",
];

/// Media types of patches.
pub(super) const PATCH_TYPES: &[&str] = &[
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/apply-patch+yaml",
];

/// Media types of custom objects, lists and patches, in the place of those above. Clients that find no strategic merge patch
/// send a merge patch.
const OF_CUSTOM_KINDS: [(&[&str], &[&str]); 3] = [
    (OBJECT_TYPES, &["application/json", "application/yaml"]),
    (
        LIST_TYPES,
        &["application/json", "application/json;stream=watch", "application/yaml"],
    ),
    (
        PATCH_TYPES,
        &[
            "application/json-patch+json",
            "application/merge-patch+json",
            "application/apply-patch+yaml",
        ],
    ),
];

/// Media type of arbitrary bytes.
pub(super) const ANY_TYPE: &[&str] = &["*/*"];

/// One operation.
#[derive(Debug)]
pub(super) struct Operation {
    /// Path, with parameters in braces.
    pub(super) path: String,
    /// HTTP method in lower case.
    pub(super) method: &'static str,
    /// Unique name.
    pub(super) id: String,
    /// Description for users.
    pub(super) description: String,
    /// Tag, such as `core_v1`.
    pub(super) tag: String,
    /// Action in Kubernetes, such as `list`; empty for documents.
    pub(super) action: &'static str,
    /// Kind of the objects.
    pub(super) kind: Option<GroupVersionKind>,
    /// Query parameters.
    pub(super) query: Names,
    /// Request body.
    pub(super) body: Option<Body>,
    /// Successful responses: status and content.
    pub(super) answers: Vec<(u16, Content)>,
    /// Media types of responses.
    pub(super) produces: &'static [&'static str],
}

/// Body of a request.
#[derive(Debug)]
pub(super) struct Body {
    pub(super) content: Content,
    /// Media types.
    pub(super) consumes: &'static [&'static str],
    /// True if the body is required.
    pub(super) required: bool,
}

/// Content of a request or response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Content {
    /// Text or bytes.
    Text,
    /// An object.
    Kind(GroupVersionKind),
    /// A list of objects.
    List(GroupVersionKind),
    /// A message shared by all kinds, such as `Status`.
    Meta(&'static str),
    /// A message without `.proto` file, such as `APIGroup`.
    Static(&'static str),
}

impl Operation {
    /// Returns an operation that reads a document.
    fn document(path: String, id: String, tag: String, description: String, name: &'static str) -> Self {
        Self {
            path,
            method: "get",
            id,
            description,
            tag,
            action: "",
            kind: None,
            query: &[],
            body: None,
            answers: vec![(200, Content::Static(name))],
            produces: OBJECT_TYPES,
        }
    }
}

impl Operation {
    /// Leaves out the media types that custom kinds do not have.
    fn of_custom_kind(&mut self) {
        let of_body = self.body.as_mut().map(|body| &mut body.consumes);
        for types in of_body.into_iter().chain([&mut self.produces]) {
            if let Some((_, own)) = OF_CUSTOM_KINDS.iter().find(|(all, _)| all == types) {
                *types = own;
            }
        }
    }
}

/// Returns the operation of `/version/`.
pub(super) fn of_server() -> Vec<Operation> {
    let mut operation = Operation::document(
        "/version/".to_owned(),
        "getCodeVersion".to_owned(),
        "version".to_owned(),
        "Reads the version of the server.".to_owned(),
        "Info",
    );
    operation.produces = &["application/json"];
    vec![operation]
}

/// Returns the operation of `/api/`.
pub(super) fn of_core() -> Vec<Operation> {
    vec![Operation::document(
        "/api/".to_owned(),
        "getCoreAPIVersions".to_owned(),
        "core".to_owned(),
        "Reads which versions of the core group there are.".to_owned(),
        "APIVersions",
    )]
}

/// Returns the operation of `/apis/`.
pub(super) fn of_groups() -> Vec<Operation> {
    vec![Operation::document(
        "/apis/".to_owned(),
        "getAPIVersions".to_owned(),
        "apis".to_owned(),
        "Reads which groups there are.".to_owned(),
        "APIGroupList",
    )]
}

/// Returns the operation of a group. The core group has none.
pub(super) fn of_group(group: &Group) -> Vec<Operation> {
    if group.name.is_empty() {
        return Vec::new();
    }
    vec![Operation::document(
        format!("/apis/{}/", group.name),
        format!("get{}APIGroup", names::group(group.name)),
        names::group_tag(group.name),
        format!("Reads which versions of the group {} there are.", group.name),
        "APIGroup",
    )]
}

/// Returns the operations of a version: its list of resources, and those of each resource.
pub(super) fn of_version(version: &Version) -> Vec<Operation> {
    let resources = Operation::document(
        format!("{}/", version.path()),
        format!("get{}APIResources", names::group_version(version.group, version.name)),
        names::tag(version.group, version.name),
        format!("Reads which resources {} has.", version.api_version()),
        "APIResourceList",
    );
    let mut operations = vec![resources];
    for ops in &version.kinds {
        let mut of_kind = collection::operations(version, ops.info());
        of_kind.extend(item::operations(version, ops.info()));
        if ops.info().is_custom() {
            of_kind.iter_mut().for_each(Operation::of_custom_kind);
        }
        operations.extend(of_kind);
    }
    operations
}

/// Returns the names of the parameters in a path, in order.
pub(super) fn path_parameters(path: &str) -> Vec<&str> {
    let in_braces = |segment: &'_ str| segment.starts_with('{') && segment.ends_with('}');
    path.split('/')
        .filter(|segment| in_braces(segment))
        .map(|segment| &segment[1..segment.len() - 1])
        .collect()
}

/// Returns the description of a path parameter.
pub(super) fn path_parameter_description(name: &str) -> &'static str {
    match name {
        "namespace" => "The namespace of the object.",
        "path" => "The path on the other server.",
        _ => "The name of the object.",
    }
}
