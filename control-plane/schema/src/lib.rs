//! Schemas of custom resources: everything that a CustomResourceDefinition says about its objects.
//!
//! [`Schema`] is a compiled `openAPIV3Schema`. It prunes, fills in defaults, validates, and tells server-side apply who
//! can own what. The other types are compiled from the fields beside the schema. All functions are pure and work on
//! JSON values. Errors and their paths are those of Kubernetes.
//!
//! | module | purpose |
//! |---|---|
//! | `props`, `shape` | read the JSON of a schema |
//! | `checks` | refuses schemas that are not structural, contradict themselves or cost too much |
//! | `building`, `node` | compile a schema |
//! | `decoding`, `validation`, `rules` | apply it to objects |
//! | `text`, `jsonpath`, `field_error` | formats of Kubernetes, which other packages use too |
#![forbid(unsafe_code)]

mod building;
mod checks;
mod columns;
mod decoding;
mod field_error;
mod field_path;
mod formats;
pub mod jsonpath;
mod limits;
mod node;
mod openapi;
mod ownership;
mod props;
mod rules;
mod scale;
mod schema;
mod selectable;
mod shape;
pub mod text;
mod validation;
mod warnings;

pub use self::{
    columns::{Column, Columns},
    field_error::{FieldError, FieldErrorReason, FieldErrors},
    openapi::{Dialect, definition},
    ownership::{Node, Ownership},
    scale::{ScalePaths, ScaleValues},
    schema::{Options, ResourceCheck, Schema, Scope},
    selectable::SelectableFields,
    shape::clean,
    warnings::warnings,
};
