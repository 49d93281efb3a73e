//! Kinds whose objects take others with them when they are deleted.

use trireme_proto::v1::ApiResource;

use crate::resolve::Discovery;

/// A kind whose objects have content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    /// A Namespace, which holds namespaced objects.
    Namespace,
    /// CustomResourceDefinition.
    Definition,
}

impl Holder {
    /// Returns `None` for resources other than Namespaces and CRDs.
    pub fn of(resource: &ApiResource) -> Option<Self> {
        match (resource.group.as_str(), resource.plural.as_str()) {
            ("", "namespaces") => Some(Self::Namespace),
            ("apiextensions.k8s.io", "customresourcedefinitions") => Some(Self::Definition),
            _ => None,
        }
    }

    /// Returns the types of the content of the holder `name`, and its namespace; empty for all.
    pub fn content<'d, 'n>(self, name: &'n str, discovery: &'d Discovery) -> (Vec<&'d ApiResource>, &'n str) {
        match self {
            Self::Namespace => (discovery.namespace_content(), name),
            Self::Definition => (discovery.defined_by(name).into_iter().collect(), ""),
        }
    }
}
