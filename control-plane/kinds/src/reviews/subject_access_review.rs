//! SubjectAccessReviews: check whether a user may perform an action.

use trireme_apimachinery::{field_error::FieldErrors, kind_info::KindInfo};
use trireme_proto::api::{
    authorization::v1::{SubjectAccessReview, SubjectAccessReviewStatus},
    meta::v1::Time,
};

use super::{review_info, validate_metadata, validate_question, validate_somebody};
use crate::kind::Kind;

impl Kind for SubjectAccessReview {
    const INFO: KindInfo = review_info(
        "authorization.k8s.io",
        "SubjectAccessReview",
        "subjectaccessreviews",
        "subjectaccessreview",
        false,
    );

    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default();
    }

    fn prepare_create(&mut self) {
        self.status = Some(SubjectAccessReviewStatus::default());
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("spec", |errors| {
            validate_question(
                spec.resource_attributes.as_ref(),
                spec.non_resource_attributes.as_ref(),
                errors,
            );
            validate_somebody(&spec.user, &spec.groups, errors);
        });
        validate_metadata(self.metadata.as_ref(), false, errors);
    }

    fn cells(&self, _now: Time) -> Vec<String> {
        Vec::new()
    }
}
