//! Names of object fields, and sets of them, for tracking field ownership.
//!
//! | file | what it is |
//! |---|---|
//! | `path` | the name of one field, list item or map entry |
//! | `field_set`, `fields_v1` | sets of paths, and their stored form `FieldsV1` |
//! | `types` | which values have one owner, and which are owned in parts, by the schema |
//! | `new_fields` | the fields of a new object |

pub mod field_set;
pub mod fields_v1;
pub mod new_fields;
pub mod path;
pub mod types;

pub use self::{
    field_set::{FieldSet, Node},
    fields_v1::{InvalidFields, from_json, to_json},
    new_fields::new_fields,
    path::{Name, PathElement, Scalar},
    types::FieldTypes,
};
