//! Variables that expressions about requests can use, with their types.

use std::sync::LazyLock;

use trireme_cel::{Declarations, LibraryType, ObjectType, Type};

/// Variable with the permissions of the user.
pub const AUTHORIZER: &str = "authorizer";
/// Variable with the permissions of the user for the object of the request.
pub const REQUEST_RESOURCE: &str = "authorizer.requestResource";
/// Variable whose fields a policy defines.
pub const DEFINITIONS: &str = "variables";

/// Variables without parameters. They hold data without a schema, but Kubernetes declares what requests and namespaces have.
static DECLARATIONS: LazyLock<Declarations> = LazyLock::new(|| {
    Declarations::new()
        .with("object", Type::Dyn)
        .with("oldObject", Type::Dyn)
        .with("request", request_type())
        .with("namespaceObject", namespace_type())
        .with(AUTHORIZER, Type::Library(LibraryType::Authorizer))
        .with(REQUEST_RESOURCE, Type::Library(LibraryType::ResourceCheck))
});

/// Returns the variables of match conditions. `has_params` is true for a policy with parameters.
pub fn declarations(has_params: bool) -> Declarations {
    let declarations = DECLARATIONS.clone();
    if has_params {
        declarations.with("params", Type::Dyn)
    } else {
        declarations
    }
}

/// Returns the variables of a policy's other expressions.
pub fn for_policy(has_params: bool) -> Declarations {
    declarations(has_params).with_definitions(DEFINITIONS, "kubernetes.variables")
}

fn object(name: &str, fields: &[(&str, Type)]) -> Type {
    let fields = fields
        .iter()
        .map(|(name, field_type)| ((*name).to_owned(), field_type.clone()));
    Type::Object(ObjectType::new(name, fields.collect()))
}

fn texts() -> Type {
    Type::list(Type::String)
}

/// Returns the type of a user.
pub fn user_type() -> Type {
    object(
        "kubernetes.UserInfo",
        &[
            ("username", Type::String),
            ("uid", Type::String),
            ("groups", texts()),
            ("extra", Type::map(Type::String, texts())),
        ],
    )
}

fn request_type() -> Type {
    let text = || Type::String;
    let kind = object(
        "kubernetes.GroupVersionKind",
        &[("group", text()), ("version", text()), ("kind", text())],
    );
    let resource = object(
        "kubernetes.GroupVersionResource",
        &[("group", text()), ("version", text()), ("resource", text())],
    );
    object(
        "kubernetes.AdmissionRequest",
        &[
            ("kind", kind.clone()),
            ("resource", resource.clone()),
            ("subResource", text()),
            ("requestKind", kind),
            ("requestResource", resource),
            ("requestSubResource", text()),
            ("name", text()),
            ("namespace", text()),
            ("operation", text()),
            ("userInfo", user_type()),
            ("dryRun", Type::Bool),
            ("options", Type::Dyn),
        ],
    )
}

fn namespace_type() -> Type {
    let text = || Type::String;
    let labels = || Type::map(text(), text());
    let condition = object(
        "kubernetes.NamespaceCondition",
        &[
            ("status", text()),
            ("type", text()),
            ("lastTransitionTime", Type::Timestamp),
            ("message", text()),
            ("reason", text()),
        ],
    );
    let metadata = object(
        "kubernetes.NamespaceMetadata",
        &[
            ("name", text()),
            ("generateName", text()),
            ("namespace", text()),
            ("labels", labels()),
            ("annotations", labels()),
            ("UID", text()),
            ("creationTimestamp", Type::Timestamp),
            ("deletionGracePeriodSeconds", Type::Int),
            ("deletionTimestamp", Type::Timestamp),
            ("generation", Type::Int),
            ("resourceVersion", text()),
            ("finalizers", texts()),
        ],
    );
    let status = [("conditions", Type::list(condition)), ("phase", text())];
    object(
        "kubernetes.Namespace",
        &[
            ("metadata", metadata),
            ("spec", object("kubernetes.NamespaceSpec", &[("finalizers", texts())])),
            ("status", object("kubernetes.NamespaceStatus", &status)),
        ],
    )
}
