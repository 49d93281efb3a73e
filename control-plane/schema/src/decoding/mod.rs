//! Gives a custom resource the form that its schema describes, as decoding does for typed objects.

pub(crate) mod defaults;
pub(crate) mod embedded;
pub(crate) mod nulls;
pub(crate) mod numbers;
pub(crate) mod pruning;

/// Fields that every object has, whatever its schema says.
pub(crate) const OBJECT_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];
