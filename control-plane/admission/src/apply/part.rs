//! Limits a request to the fields that its subresource can change.

use std::sync::LazyLock;

use trireme_apimachinery::fields::{field_set::FieldSet, path::PathElement};

/// Part of an object that a request changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The object itself, without its status if that is a subresource.
    Object {
        /// True if the kind has the subresource `status`.
        status_apart: bool,
    },
    /// The subresource `status`.
    Status,
    /// Another subresource.
    Other(&'static str),
}

const STATUS: PathElement = PathElement::known("status");

/// Fields that have no owner, because the server sets them or because they identify the object.
static NEVER_OWNED: LazyLock<FieldSet> = LazyLock::new(|| {
    const METADATA: PathElement = PathElement::known("metadata");
    const IN_METADATA: [&str; 9] = [
        "name",
        "namespace",
        "creationTimestamp",
        "selfLink",
        "uid",
        "clusterName",
        "generation",
        "managedFields",
        "resourceVersion",
    ];
    let mut set = FieldSet::of_paths(&[
        &[PathElement::known("apiVersion")],
        &[PathElement::known("kind")],
        &[METADATA],
    ]);
    for name in IN_METADATA {
        set.insert(&[METADATA, PathElement::known(name)]);
    }
    set
});

impl Part {
    /// Returns the name of the subresource; empty for the object itself.
    pub fn subresource(self) -> &'static str {
        match self {
            Self::Object { .. } => "",
            Self::Status => "status",
            Self::Other(name) => name,
        }
    }

    /// Returns the paths of a set that this part can change.
    #[must_use]
    pub fn reach(self, set: FieldSet) -> FieldSet {
        match self {
            Self::Object { status_apart: false } => set,
            Self::Object { status_apart: true } | Self::Other(_) => set.without(&STATUS),
            Self::Status => set.only(&STATUS),
        }
    }

    /// Returns the paths of a set that can be owned through this part.
    #[must_use]
    pub fn ownable(self, set: FieldSet) -> FieldSet {
        self.reach(set).difference(&NEVER_OWNED)
    }
}
