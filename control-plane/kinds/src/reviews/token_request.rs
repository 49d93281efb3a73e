//! TokenRequests: create tokens of service accounts. They are sent to the subresource `token`.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::KindInfo,
    limits::{TOKEN_EXPIRATION_SECONDS_MAX, TOKEN_EXPIRATION_SECONDS_MIN},
};
use trireme_proto::api::{
    authentication::v1::{TokenRequest, TokenRequestStatus},
    meta::v1::Time,
};

use super::review_info;
use crate::{
    kind::Kind,
    object::{KindOps, OpsOf},
};

/// Validity of tokens whose request names none.
const DEFAULT_VALIDITY_SECONDS: i64 = 3600;

/// The kind. It belongs to no resource of its own.
pub static TOKEN_REQUEST: &dyn KindOps = &OpsOf::<TokenRequest>::new();

impl Kind for TokenRequest {
    const INFO: KindInfo = review_info(
        "authentication.k8s.io",
        "TokenRequest",
        "tokenrequests",
        "tokenrequest",
        true,
    );

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        spec.expiration_seconds.get_or_insert(DEFAULT_VALIDITY_SECONDS);
    }

    fn prepare_create(&mut self) {
        self.status = Some(TokenRequestStatus::default());
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let seconds = self.spec.as_ref().and_then(|spec| spec.expiration_seconds);
        let seconds = seconds.unwrap_or(DEFAULT_VALIDITY_SECONDS);
        errors.field("spec.expirationSeconds", |errors| {
            if seconds < TOKEN_EXPIRATION_SECONDS_MIN {
                errors.invalid(seconds, "may not specify a duration less than 10 minutes");
            } else if seconds > TOKEN_EXPIRATION_SECONDS_MAX {
                errors.invalid(seconds, "may not specify a duration larger than 2^32 seconds");
            }
        });
    }

    fn cells(&self, _now: Time) -> Vec<String> {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use trireme_proto::api::authentication::v1::TokenRequestSpec;

    use super::*;

    #[test]
    fn the_validity_is_limited() {
        for (seconds, is_valid) in [
            (None, true),
            (Some(TOKEN_EXPIRATION_SECONDS_MIN - 1), false),
            (Some(TOKEN_EXPIRATION_SECONDS_MIN), true),
            (Some(TOKEN_EXPIRATION_SECONDS_MAX), true),
            (Some(TOKEN_EXPIRATION_SECONDS_MAX + 1), false),
            (Some(-1), false),
        ] {
            let mut request = TokenRequest {
                spec: Some(TokenRequestSpec {
                    expiration_seconds: seconds,
                    ..TokenRequestSpec::default()
                }),
                ..TokenRequest::default()
            };
            Kind::set_defaults(&mut request);
            let mut errors = FieldErrors::default();
            Kind::validate(&request, &mut errors);
            assert_eq!(errors.is_empty(), is_valid, "{seconds:?}");
        }
    }
}
