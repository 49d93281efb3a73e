//! Results of expressions that change objects.

use std::collections::BTreeMap;

use trireme_cel::{ObjectType, Type};

/// Form of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatchForm {
    /// Object with only the changed fields.
    Object,
    /// Operations of a JSON patch.
    Operations,
}

impl PatchForm {
    /// Returns the type of the expression.
    pub fn result_type(self) -> Type {
        let object = |name| Type::Object(ObjectType::new(name, BTreeMap::new()));
        match self {
            Self::Object => object("Object"),
            Self::Operations => Type::list(object("JSONPatch")),
        }
    }
}
