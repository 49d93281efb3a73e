//! Reviews: kinds that answer a question when they are created. They are not stored.
//!
//! A review implements [`Kind`](crate::kind::Kind), so it is decoded, validated, encoded and discovered like other
//! kinds. It is listed in [`REVIEWS`] instead of [`KINDS`](super::KINDS). The control plane computes the answers.

mod local_subject_access_review;
mod self_subject_access_review;
mod self_subject_review;
mod self_subject_rules_review;
mod subject_access_review;
mod token_request;
mod token_review;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    authentication::v1::{SelfSubjectReview, TokenReview},
    authorization::v1::{
        LocalSubjectAccessReview, NonResourceAttributes, ResourceAttributes, SelfSubjectAccessReview,
        SelfSubjectRulesReview, SubjectAccessReview,
    },
    meta::v1::{ObjectMeta, Time},
};

pub use self::token_request::TOKEN_REQUEST;
use crate::{
    object::{KindOps, OpsOf},
    validation::AsJson,
};

/// All reviews, in the order of discovery. They support only `create`.
pub static REVIEWS: &[&dyn KindOps] = &[
    &OpsOf::<SelfSubjectReview>::new(),
    &OpsOf::<TokenReview>::new(),
    &OpsOf::<LocalSubjectAccessReview>::new(),
    &OpsOf::<SelfSubjectAccessReview>::new(),
    &OpsOf::<SelfSubjectRulesReview>::new(),
    &OpsOf::<SubjectAccessReview>::new(),
];

/// Returns a review by group, version and plural name. An empty version means any.
pub fn review_by_resource(group: &str, version: &str, plural: &str) -> Option<&'static dyn KindOps> {
    REVIEWS.iter().copied().find(|ops| {
        let info = ops.info();
        info.group == group && info.plural == plural && (version.is_empty() || info.version == version)
    })
}

/// Makes the facts of a review. It has no columns and no selectable fields.
const fn review_info(
    group: &'static str,
    kind: &'static str,
    plural: &'static str,
    singular: &'static str,
    namespaced: bool,
) -> KindInfo {
    KindInfo {
        group,
        version: "v1",
        kind,
        plural,
        singular,
        short_names: &[],
        categories: &[],
        namespaced,
        subresources: &[],
        columns: &[],
        selectable_fields: &[],
        name_rule: NameRule::PathSegment,
    }
}

/// Checks that the spec has exactly one question. The path is that of the spec.
fn validate_question(
    resource: Option<&ResourceAttributes>,
    path: Option<&NonResourceAttributes>,
    errors: &mut FieldErrors,
) {
    match (resource, path) {
        (Some(_), Some(path)) => errors.field("nonResourceAttributes", |errors| {
            errors.invalid(
                AsJson(path),
                "cannot be specified in combination with resourceAttributes",
            );
        }),
        (None, None) => errors.field("resourceAttributes", |errors| {
            errors.invalid(
                AsJson(&path),
                "exactly one of nonResourceAttributes or resourceAttributes must be specified",
            );
        }),
        _ => {}
    }
}

/// Checks that the spec names a user or groups. The path is that of the spec.
fn validate_somebody(user: &str, groups: &[String], errors: &mut FieldErrors) {
    if user.is_empty() && groups.is_empty() {
        errors.field("user", |errors| {
            errors.invalid(user, "at least one of user or group must be specified");
        });
    }
}

/// Checks that the metadata has only a namespace, and that only for namespaced reviews.
fn validate_metadata(meta: Option<&ObjectMeta>, may_have_namespace: bool, errors: &mut FieldErrors) {
    let mut rest = meta.cloned().unwrap_or_default();
    rest.managed_fields.clear();
    // Protobuf clients write an empty message for a missing time.
    rest.creation_timestamp = rest.creation_timestamp.filter(|time| *time != Time::default());
    let mut why = "must be empty";
    if may_have_namespace {
        rest.namespace.clear();
        why = "must be empty except for namespace";
    }
    if rest != ObjectMeta::default() {
        errors.field("metadata", |errors| errors.invalid(AsJson(&meta), why));
    }
}

#[cfg(test)]
mod tests;
