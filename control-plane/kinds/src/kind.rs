//! The trait [`Kind`]: facts and functions of one kind of object.
//!
//! Each kind has an `impl Kind` in its own file in [`kinds`](crate), and a line in
//! [`kinds::KINDS`](crate::KINDS). Storage keys, routes, discovery, defaulting, validation, tables, the status
//! subresource and field selectors follow from these.

use serde::{Serialize, de::DeserializeOwned};
use trireme_apimachinery::{field_error::FieldErrors, kind_info::KindInfo};
use trireme_proto::{
    TypedObject,
    api::meta::v1::{ObjectMeta, Time},
};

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

/// Returns the metadata of an object. Every stored object has some.
pub fn metadata_of<K: Kind>(object: &K) -> &ObjectMeta {
    object
        .metadata()
        .expect("I9: every object is given metadata when it is decoded")
}
