//! The trait [`Kind`]: facts and functions of one kind of object.
//!
//! Each kind has an `impl Kind` in its own file in [`kinds`](crate::kinds), and a line in
//! [`kinds::KINDS`](crate::kinds::KINDS). Storage keys, routes, discovery, defaulting, validation, tables, the status
//! subresource and field selectors follow from these.

use serde::{Serialize, de::DeserializeOwned};
use trireme_proto::{
    TypedObject,
    api::meta::v1::{ObjectMeta, Time},
};

use crate::field_error::FieldErrors;

/// Constant facts of a kind.
#[derive(Debug)]
pub struct KindInfo {
    /// API group; empty for core.
    pub group: &'static str,
    /// API version.
    pub version: &'static str,
    /// Kind, such as `Pod`.
    pub kind: &'static str,
    /// Plural resource name, such as `pods`.
    pub plural: &'static str,
    /// Singular name, such as `pod`.
    pub singular: &'static str,
    /// Short names, such as `po`.
    pub short_names: &'static [&'static str],
    /// Categories, such as `all`.
    pub categories: &'static [&'static str],
    /// True if objects belong to namespaces.
    pub namespaced: bool,
    /// Subresources served: `status`, `scale`, `binding`, `log`, `approval`.
    pub subresources: &'static [&'static str],
    /// Table columns, one for each cell of [`Kind::cells`]. A column for the name is added before them, unless one of
    /// them is called `Name`.
    pub columns: &'static [ColumnDefinition],
    /// Field selector paths served beside `metadata.name` and `metadata.namespace`.
    pub selectable_fields: &'static [&'static str],
    /// Rule for names of objects.
    pub name_rule: NameRule,
}

impl KindInfo {
    /// True if a CustomResourceDefinition defines the kind.
    pub fn is_custom(&self) -> bool {
        self.name_rule == NameRule::CustomObject
    }
}

/// One table column.
#[derive(Debug)]
pub struct ColumnDefinition {
    /// Header.
    pub name: &'static str,
    /// 0 is always shown. Higher numbers are shown only with `-o wide`.
    pub priority: i32,
    /// Explanation for users.
    pub description: &'static str,
    /// JSON type of its cells.
    pub cell_type: CellType,
}

impl ColumnDefinition {
    /// Sets the type of the column's cells.
    #[must_use]
    pub const fn of(mut self, cell_type: CellType) -> Self {
        self.cell_type = cell_type;
        self
    }
}

/// JSON type of a column's cells. Source: `pkg/printers/internalversion/printers.go` of Kubernetes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CellType {
    /// Text.
    Text,
    /// A number, in a column of type `integer`.
    Integer,
    /// A number, in a column of type `string`, as in Kubernetes.
    IntegerInText,
    /// True or false.
    Boolean,
    /// A type that a CustomResourceDefinition declares. A cell with `<none>` is empty.
    Declared {
        /// Type, such as `integer` or `date`.
        type_name: &'static str,
        /// Format, such as `int64`.
        format: &'static str,
    },
}

/// Rule for names of objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameRule {
    /// RFC 1123 subdomain, at most 253 bytes.
    DnsSubdomain,
    /// RFC 1123 label, at most 63 bytes.
    DnsLabel,
    /// A path segment: neither `.` nor `..`, without `/` or `%`.
    PathSegment,
    /// An IP address in canonical form.
    IpAddress,
    /// RFC 1123 subdomain, for objects of custom kinds. Their finalizers need no domain.
    CustomObject,
}

/// A kind of object. All functions are pure: time and ids are arguments.
pub trait Kind:
    TypedObject
    + prost::Message
    + std::fmt::Debug
    + Default
    + Clone
    + PartialEq
    + Serialize
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    /// Constant facts.
    const INFO: KindInfo;

    /// Copies omitted fields from `old` whose defaults apply only to new objects. An update calls it before the defaults.
    fn inherit(&mut self, _old: &Self) {}

    /// Sets defaults. Idempotent.
    fn set_defaults(&mut self) {}

    /// Prepares a new object: removes what clients may not set, such as the status, and sets the first generation.
    fn prepare_create(&mut self) {}

    /// Removes what [`prepare_create`](Self::prepare_create) derived from the name and uid, so that the object can get
    /// others.
    fn forget_identity(&mut self) {}

    /// Prepares an update: keeps the status of `old`, and increments the generation if the spec changed.
    fn prepare_update(&mut self, _old: &Self) {}

    /// Prepares a status update: keeps everything of `old` except the status.
    fn prepare_status_update(&mut self, _old: &Self) {}

    /// Prepares an update through the subresource `part`, such as `approval`: keeps everything of `old` that the
    /// subresource does not cover.
    fn prepare_part_update(&mut self, _part: &str, _old: &Self) {}

    /// Sets timestamps of the server in a new or changed object. Called after the preparations.
    fn stamp(&mut self, _old: Option<&Self>, _now: Time) {}

    /// Validates the object alone. Metadata is validated elsewhere, for all kinds alike.
    fn validate(&self, _errors: &mut FieldErrors) {}

    /// Validates rules that apply only to new objects; runs after [`validate`](Self::validate).
    fn validate_create(&self, _errors: &mut FieldErrors) {}

    /// Validates rules for objects that clients write; runs after [`validate`](Self::validate). The control plane's own
    /// controllers are exempt.
    fn validate_sent(&self, _errors: &mut FieldErrors) {}

    /// Validates the change from `old`, for example that immutable fields stay the same.
    fn validate_update(&self, _old: &Self, _errors: &mut FieldErrors) {}

    /// Validates a status update from `old`.
    fn validate_status_update(&self, _old: &Self, _errors: &mut FieldErrors) {}

    /// Validates an update from `old` through the subresource `part`.
    fn validate_part_update(&self, _part: &str, _old: &Self, _errors: &mut FieldErrors) {}

    /// Returns warnings for the client: valid settings that are deprecated or have no effect.
    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        Vec::new()
    }

    /// Returns the cells of the table row, one for each of [`KindInfo::columns`].
    fn cells(&self, now: Time) -> Vec<String>;

    /// Returns the value of one of [`KindInfo::selectable_fields`].
    fn selectable_field(&self, _path: &str) -> Option<String> {
        None
    }

    /// Returns the state of the `scale` subresource.
    fn scale(&self) -> Option<Scale> {
        None
    }

    /// Sets the desired number of replicas.
    fn set_replicas(&mut self, _replicas: i32) {}

    /// Returns the grace period of a deletion in seconds, if the kind has one (pods). `None` deletes at once.
    /// `requested` is the period that the client asks for.
    fn graceful_deletion_seconds(&self, _requested: Option<i64>) -> Option<i64> {
        None
    }
}

/// State of a scalable object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scale {
    /// Desired replicas.
    pub spec_replicas: i32,
    /// Existing replicas.
    pub status_replicas: i32,
    /// Label selector of its pods, as text.
    pub selector: String,
}

/// Returns `group/version` of a kind, or the version alone for the core group.
pub fn api_version(info: &KindInfo) -> String {
    if info.group.is_empty() {
        info.version.to_owned()
    } else {
        format!("{}/{}", info.group, info.version)
    }
}

/// Returns the metadata of an object. Every stored object has some.
pub fn metadata_of<K: Kind>(object: &K) -> &ObjectMeta {
    object
        .metadata()
        .expect("I9: every object is given metadata when it is decoded")
}
