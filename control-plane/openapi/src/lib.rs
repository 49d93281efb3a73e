//! Generates the discovery documents and the OpenAPI documents, versions 2 and 3.
//!
//! Operations are derived from the kinds and from `discovery`, and schemas from the `.proto` files.
//! Clients look up definitions, operations, parameters and extensions by name, so the names are those of Kubernetes.
//! The descriptions are ours.
//!
//! Both versions have the same content. Version 2 is one document, also available in protobuf ([`gnostic`]). Version 3
//! has a document for each path below `/openapi/v3`.

mod collection;
mod definitions;
pub mod discovery;
mod field;
pub mod gnostic;
mod item;
mod names;
mod operation;
mod parameters;
mod static_definitions;
mod v2;
mod v3;

pub use v2::document as v2_document;
pub use v3::{document as v3_document, paths as v3_paths};

/// OpenAPI version of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Version 2: references can have siblings, and there are no alternatives.
    V2,
    /// Version 3: references cannot have siblings.
    V3,
}

impl Dialect {
    /// Returns the prefix of references to definitions.
    fn prefix(self) -> &'static str {
        match self {
            Self::V2 => "#/definitions/",
            Self::V3 => "#/components/schemas/",
        }
    }
}

/// Title and version of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct About<'a> {
    /// Name of the API.
    pub title: &'a str,
    /// Version.
    pub version: &'a str,
}

#[cfg(test)]
mod tests;
