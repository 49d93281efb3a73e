//! Limits of schemas and of what they check, each with its unit.

/// Maximum number of validation errors reported for one object.
pub(crate) const FIELD_ERRORS: usize = 1_000;
/// Bytes of these errors after which no further one is reported. Each can repeat a long value or a part of the schema.
pub(crate) const ERRORS_SIZE_BYTES: usize = 1 << 20;
/// Maximum number of warnings about rules that unchanged values of one object break.
pub(crate) const RULE_WARNINGS: usize = 32;
/// Maximum bytes of the path in an error or warning. The rest is cut off, because all errors below a long key repeat it.
pub(crate) const ERROR_PATH_BYTES: usize = 4 << 10;
/// Maximum nesting depth of the JSON of a schema. Objects that fit into it nest less deeply than JSON may.
pub(crate) const SCHEMA_DEPTH: usize = trireme_proto::limits::JSON_DEPTH_MAX;
/// Maximum number of comparisons of a value with a schema in one validation. Combined schemas can compare a value many
/// times; the largest known resources need some 10,000.
pub(crate) const COMPARISONS: usize = 5_000_000;
/// Maximum bytes of defaults that one object receives. A default below a list is added to each item.
pub(crate) const DEFAULTS_SIZE_BYTES: usize = 8 << 20;
/// Number of JSON objects with members beyond which defaults add nothing. Each takes 640 bytes, and no request may have more.
pub(crate) const DEFAULTS_OBJECTS: usize = trireme_proto::limits::MESSAGES_MAX;
/// Maximum number of fields by which custom resources can be selected. Value of Kubernetes.
pub(crate) const SELECTABLE_FIELDS: usize = 8;
/// Number of expensive rules that are named when the rules of a schema are too expensive together. Value of Kubernetes.
pub(crate) const EXPENSIVE_RULES_NAMED: usize = 4;
/// Maximum number of values that a step of a JSON path selects.
pub(crate) const PATH_VALUES: usize = 1_000_000;
