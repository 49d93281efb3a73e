//! Limits on external input (I9).

/// Maximum nesting of JSON arrays and objects.
pub const JSON_DEPTH_MAX: usize = 64;

/// Maximum number of messages in an object, including itself. Each uses some hundred bytes of memory but can have only
/// two bytes on the wire.
pub const MESSAGES_MAX: usize = 50_000;

/// Maximum number of values in the raw JSON of an object that is sent as protobuf.
pub const RAW_JSON_VALUES_MAX: usize = 200_000;

/// Maximum number of reported unknown fields of an object. Further ones are dropped silently.
pub const JSON_UNKNOWN_FIELDS_REPORTED_MAX: usize = 100;

/// Maximum length of a label or field selector, in bytes.
pub const SELECTOR_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of requirements in a selector.
pub const SELECTOR_REQUIREMENTS_MAX: usize = 1_000;

/// Maximum length of a quantity, in bytes.
pub const QUANTITY_BYTES_MAX: usize = 64;
