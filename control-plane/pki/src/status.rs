//! Converts the errors of this crate to API errors.

use trireme_base::status::ApiError;

use crate::{LoginError, PkiError, TokenError, TokenKeyError};

impl From<TokenKeyError> for ApiError {
    fn from(error: TokenKeyError) -> Self {
        match error {
            TokenKeyError::Store(error) => error.into(),
            TokenKeyError::TooEarly { .. } => Self::unavailable(error.to_string()),
            TokenKeyError::Crypto(_) => Self::internal("a key for tokens cannot be used").context(error),
        }
    }
}

impl From<TokenError> for ApiError {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::Store(error) => error.into(),
            TokenError::Wish(why) => Self::bad_request(why),
            TokenError::NoSuchId(_) => Self::not_found_other(error.to_string()),
            TokenError::WrongRole { .. } => Self::forbidden(error.to_string()),
            TokenError::WrongCluster { .. }
            | TokenError::Unknown { .. }
            | TokenError::Expired { .. }
            | TokenError::Revoked { .. } => Self::unauthorized(error.to_string()),
        }
    }
}

impl From<PkiError> for ApiError {
    fn from(error: PkiError) -> Self {
        match error {
            PkiError::Request { .. } | PkiError::Name { .. } => Self::bad_request(error.to_string()),
            PkiError::Generate(_) | PkiError::Parse { .. } | PkiError::KeyMismatch | PkiError::File { .. } => {
                Self::internal("the certificate could not be made").context(error)
            }
        }
    }
}

impl From<LoginError> for ApiError {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Unknown(_) => Self::bad_request(error.to_string()),
            LoginError::Unusable(_) => Self::unavailable(error.to_string()),
            LoginError::Refused(_) => Self::unauthorized(error.to_string()),
        }
    }
}
