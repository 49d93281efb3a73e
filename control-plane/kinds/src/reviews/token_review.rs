//! TokenReviews: check a token and return its owner.

use trireme_apimachinery::kind_info::KindInfo;
use trireme_proto::api::{
    authentication::v1::{TokenReview, TokenReviewStatus},
    meta::v1::Time,
};

use super::review_info;
use crate::kind::Kind;

impl Kind for TokenReview {
    const INFO: KindInfo = review_info(
        "authentication.k8s.io",
        "TokenReview",
        "tokenreviews",
        "tokenreview",
        false,
    );

    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default();
    }

    fn prepare_create(&mut self) {
        self.status = Some(TokenReviewStatus::default());
    }

    fn cells(&self, _now: Time) -> Vec<String> {
        Vec::new()
    }
}
