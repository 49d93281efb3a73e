//! The error type of the API, with the reasons and messages of Kubernetes.
//!
//! Clients receive the message. The context is only logged.

mod grpc;
mod store;

use std::{fmt, time::Duration};

use trireme_admission::group_resource;
use trireme_apimachinery::{field_error::FieldError, kind_info::KindInfo};
use trireme_policy::rbac::TooCostly;
use trireme_proto::api::meta::v1::{ListMeta, Status, StatusCause, StatusDetails};

use crate::limits;

/// API group of option objects.
const META_GROUP: &str = "meta.k8s.io";

/// Reason of an API error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Reason {
    /// The request is malformed.
    BadRequest,
    /// The caller is not authenticated.
    Unauthorized,
    /// The caller lacks the permission.
    Forbidden,
    /// The object or resource does not exist.
    NotFound,
    /// An object of this name exists.
    AlreadyExists,
    /// The object's state contradicts the request.
    Conflict,
    /// Fields are invalid; the causes name them.
    Invalid,
    /// The requested revision was compacted.
    Expired,
    /// The resource does not support this verb.
    MethodNotAllowed,
    /// The server supports none of the accepted media types.
    NotAcceptable,
    /// The object or request is too large.
    RequestEntityTooLarge,
    /// The server does not support the body's media type.
    UnsupportedMediaType,
    /// A queue is full. Retry later.
    TooManyRequests,
    /// The server took too long. Nothing was changed.
    Timeout,
    /// The client took too long to send its request. Nothing was changed.
    RequestTimeout,
    /// The cluster is not available. Nothing was changed.
    ServiceUnavailable,
    /// The write was sent, and its outcome is unknown.
    UnknownOutcome,
    /// Internal error.
    InternalError,
    /// The server does not implement this.
    NotImplemented,
    /// A webhook or policy denied the request. The error has a status of its own.
    Denied,
    /// A webhook that the request needs does not work.
    WebhookFailed,
}

/// One invalid field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    /// Machine-readable reason, such as `FieldValueInvalid`.
    pub reason: String,
    /// Path of the field; may be empty.
    pub field: String,
    /// Message.
    pub message: String,
}

/// An error of the API.
#[derive(Clone)]
pub struct ApiError(Box<Inner>);

#[derive(Clone)]
struct Inner {
    reason: Reason,
    message: String,
    group: &'static str,
    kind: String,
    name: String,
    uid: String,
    causes: Vec<Cause>,
    retry_after: Option<Duration>,
    context: Option<String>,
    /// Token that continues an expired list at the latest revision.
    continue_token: Option<String>,
    /// Status that a webhook or policy returned.
    status: Option<Box<Status>>,
}

impl Reason {
    /// Returns the reason in a `Status` object. An unknown outcome is a timeout for Kubernetes' clients.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::BadRequest => "BadRequest",
            Self::Unauthorized => "Unauthorized",
            Self::Forbidden | Self::Denied => "Forbidden",
            Self::NotFound => "NotFound",
            Self::AlreadyExists => "AlreadyExists",
            Self::Conflict => "Conflict",
            Self::Invalid => "Invalid",
            Self::Expired => "Expired",
            Self::MethodNotAllowed => "MethodNotAllowed",
            Self::NotAcceptable => "NotAcceptable",
            Self::RequestEntityTooLarge => "RequestEntityTooLarge",
            Self::UnsupportedMediaType => "UnsupportedMediaType",
            Self::NotImplemented => "NotImplemented",
            Self::TooManyRequests => "TooManyRequests",
            Self::Timeout | Self::RequestTimeout | Self::UnknownOutcome => "Timeout",
            Self::ServiceUnavailable => "ServiceUnavailable",
            Self::InternalError | Self::WebhookFailed => "InternalError",
        }
    }

    /// Returns the HTTP status code.
    #[must_use]
    pub fn http_code(self) -> u16 {
        match self {
            Self::BadRequest => 400,
            Self::Unauthorized => 401,
            Self::Forbidden | Self::Denied => 403,
            Self::NotFound => 404,
            Self::MethodNotAllowed => 405,
            Self::NotAcceptable => 406,
            Self::RequestTimeout => 408,
            Self::AlreadyExists | Self::Conflict => 409,
            Self::Expired => 410,
            Self::RequestEntityTooLarge => 413,
            Self::UnsupportedMediaType => 415,
            Self::Invalid => 422,
            Self::TooManyRequests => 429,
            Self::InternalError | Self::WebhookFailed => 500,
            Self::NotImplemented => 501,
            Self::ServiceUnavailable => 503,
            Self::Timeout | Self::UnknownOutcome => 504,
        }
    }
}

/// Joins all errors in one line.
fn in_words(errors: &[FieldError]) -> String {
    let all: Vec<String> = errors.iter().map(ToString::to_string).collect();
    match all.as_slice() {
        [one] => one.clone(),
        _ => format!("[{}]", all.join(", ")),
    }
}

/// Leaves out the middle of a message that repeats a long input. The reason follows the input.
fn shortened(message: String) -> String {
    if message.len() <= limits::ERROR_MESSAGE_MAX_BYTES {
        return message;
    }
    let half = limits::ERROR_MESSAGE_MAX_BYTES / 2;
    let start = &message[..message.floor_char_boundary(half)];
    let end = &message[message.floor_char_boundary(message.len() - half)..];
    format!("{start}...{end}")
}

fn causes_of(errors: &[FieldError]) -> Vec<Cause> {
    let cause = |error: &FieldError| Cause {
        reason: error.reason.cause().to_owned(),
        field: error.field.clone(),
        message: shortened(error.message.clone()),
    };
    errors.iter().map(cause).collect()
}

impl ApiError {
    fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            reason,
            message: shortened(message.into()),
            group: "",
            kind: String::new(),
            name: String::new(),
            uid: String::new(),
            causes: Vec::new(),
            retry_after: None,
            context: None,
            continue_token: None,
            status: None,
        }))
    }

    fn about(mut self, info: &KindInfo, kind: &str, name: &str) -> Self {
        self.0.group = info.group;
        kind.clone_into(&mut self.0.kind);
        self.0.name = shortened(name.to_owned());
        self
    }

    /// The request is malformed.
    #[must_use]
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(Reason::BadRequest, message)
    }

    /// The caller is not authenticated.
    #[must_use]
    pub fn unauthorized(message: impl Into<String>) -> Self {
        Self::new(Reason::Unauthorized, message)
    }

    /// The caller lacks the permission.
    #[must_use]
    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(Reason::Forbidden, message)
    }

    /// `pods "x" is forbidden: why`
    #[must_use]
    pub fn forbidden_object(info: &KindInfo, name: &str, why: impl fmt::Display) -> Self {
        Self::new(
            Reason::Forbidden,
            format!("{} \"{name}\" is forbidden: {why}", group_resource(info)),
        )
        .about(info, info.plural, name)
    }

    /// `pods "x" not found`
    #[must_use]
    pub fn not_found(info: &KindInfo, name: &str) -> Self {
        Self::new(
            Reason::NotFound,
            format!("{} \"{name}\" not found", group_resource(info)),
        )
        .about(info, info.plural, name)
    }

    /// Something other than an object does not exist.
    #[must_use]
    pub fn not_found_other(message: impl Into<String>) -> Self {
        Self::new(Reason::NotFound, message)
    }

    /// `pods "x" already exists`
    #[must_use]
    pub fn already_exists(info: &KindInfo, name: &str) -> Self {
        Self::new(
            Reason::AlreadyExists,
            format!("{} \"{name}\" already exists", group_resource(info)),
        )
        .about(info, info.plural, name)
    }

    /// Something other than an object exists already.
    #[must_use]
    pub fn already_exists_other(message: impl Into<String>) -> Self {
        Self::new(Reason::AlreadyExists, message)
    }

    /// `Operation cannot be fulfilled on pods "x": why`
    #[must_use]
    pub fn conflict(info: &KindInfo, name: &str, why: impl fmt::Display) -> Self {
        Self::new(
            Reason::Conflict,
            format!(
                "Operation cannot be fulfilled on {} \"{name}\": {why}",
                group_resource(info)
            ),
        )
        .about(info, info.plural, name)
    }

    /// The object is not the one that the request was made for.
    #[must_use]
    pub fn modified(info: &KindInfo, name: &str) -> Self {
        const WHY: &str = "the object has been modified; please apply your changes to the latest version and try again";
        Self::conflict(info, name, WHY)
    }

    /// The state of something other than an object contradicts the request.
    #[must_use]
    pub fn conflict_other(message: impl Into<String>) -> Self {
        Self::new(Reason::Conflict, message)
    }

    /// `Pod "x" is invalid: [first, second]`
    #[must_use]
    pub fn invalid(info: &KindInfo, name: &str, errors: &[FieldError]) -> Self {
        let kind = if info.group.is_empty() {
            info.kind.to_owned()
        } else {
            format!("{}.{}", info.kind, info.group)
        };
        let list = in_words(errors);
        let mut error =
            Self::new(Reason::Invalid, format!("{kind} \"{name}\" is invalid: {list}")).about(info, info.kind, name);
        error.0.causes = causes_of(errors);
        error
    }

    /// Options of a request are invalid. `kind` is their type, such as `ListOptions`.
    #[must_use]
    pub fn invalid_options(kind: &str, errors: &[FieldError]) -> Self {
        let mut error = Self::new(
            Reason::Invalid,
            format!("{kind}.{META_GROUP} \"\" is invalid: {}", in_words(errors)),
        );
        error.0.group = META_GROUP;
        kind.clone_into(&mut error.0.kind);
        error.0.causes = causes_of(errors);
        error
    }

    /// The server supports none of the accepted media types; `made` lists the supported ones.
    #[must_use]
    pub fn not_acceptable(made: &[&str]) -> Self {
        let list = made.join(", ");
        Self::new(
            Reason::NotAcceptable,
            format!("only the following media types are accepted: {list}"),
        )
    }

    /// The server does not support the body's media type; `read` lists the supported ones.
    #[must_use]
    pub fn unsupported_media_type(read: &[&str]) -> Self {
        let list = read.join(", ");
        Self::new(
            Reason::UnsupportedMediaType,
            format!("the body of the request was in an unknown format - accepted media types include: {list}"),
        )
    }

    /// The server does not implement this.
    #[must_use]
    pub fn not_implemented(message: impl Into<String>) -> Self {
        Self::new(Reason::NotImplemented, message)
    }

    /// The requested revision was compacted.
    #[must_use]
    pub fn expired(message: impl Into<String>) -> Self {
        Self::new(Reason::Expired, message)
    }

    /// A watch or list names a revision before the oldest that it can read.
    pub fn too_old(requested: i64, oldest: i64) -> Self {
        Self::expired(format!("too old resource version: {requested} ({oldest})"))
    }

    /// Offers a token that continues an expired list at the latest revision.
    #[must_use]
    pub fn continued_by(mut self, token: String) -> Self {
        self.0.message.push_str(
            " Or use the continue token of this response to get the rest, with the changes since the first page.",
        );
        self.0.continue_token = Some(token);
        self
    }

    /// The resource does not support this verb.
    #[must_use]
    pub fn method_not_allowed(message: impl Into<String>) -> Self {
        Self::new(Reason::MethodNotAllowed, message)
    }

    /// The object or request is too large.
    #[must_use]
    pub fn too_large(message: impl Into<String>) -> Self {
        Self::new(Reason::RequestEntityTooLarge, message)
    }

    /// A queue is full.
    #[must_use]
    pub fn too_many_requests(message: impl Into<String>, retry_after: Duration) -> Self {
        Self::new(Reason::TooManyRequests, message).retry_after(retry_after)
    }

    /// The server took too long. Nothing was changed.
    #[must_use]
    pub fn timeout(message: impl Into<String>) -> Self {
        Self::new(Reason::Timeout, message)
    }

    /// The client took too long to send its request. Nothing was changed.
    #[must_use]
    pub fn request_timeout(message: impl Into<String>) -> Self {
        Self::new(Reason::RequestTimeout, message)
    }

    /// The cluster is not available. Nothing was changed.
    #[must_use]
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Reason::ServiceUnavailable, message)
    }

    /// The write was sent, and its outcome is unknown.
    #[must_use]
    pub fn unknown_outcome(message: impl Into<String>) -> Self {
        Self::new(Reason::UnknownOutcome, message)
    }

    /// Internal error. Clients see the message, so put details into the context.
    #[must_use]
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(
            Reason::InternalError,
            format!("Internal error occurred: {}", message.into()),
        )
    }

    /// A webhook or policy denied the request with this status, which clients receive as it is.
    #[must_use]
    pub fn denied(status: Status) -> Self {
        let mut error = Self::new(Reason::Denied, status.message.as_str());
        error.0.status = Some(Box::new(status));
        error
    }

    /// A webhook that the request needs does not work.
    #[must_use]
    pub fn webhook_failed(why: impl fmt::Display) -> Self {
        Self::new(Reason::WebhookFailed, format!("Internal error occurred: {why}"))
    }

    /// Adds context for the log. Clients do not see it.
    #[must_use]
    pub fn context(mut self, context: impl fmt::Display) -> Self {
        self.0.context = Some(context.to_string());
        self
    }

    /// Sets the time after which clients may retry.
    #[must_use]
    pub fn retry_after(mut self, after: Duration) -> Self {
        self.0.retry_after = Some(after);
        self
    }

    /// Names the object that the error is about.
    #[must_use]
    pub fn regarding(self, info: &KindInfo, name: &str) -> Self {
        self.about(info, info.plural, name)
    }

    /// Adds a cause.
    #[must_use]
    pub fn cause(mut self, cause: Cause) -> Self {
        self.0.causes.push(cause);
        self
    }

    /// Returns the reason.
    #[must_use]
    pub fn reason(&self) -> Reason {
        self.0.reason
    }

    /// Returns the HTTP status code.
    #[must_use]
    pub fn http_code(&self) -> u16 {
        let own = self
            .0
            .status
            .as_ref()
            .and_then(|status| u16::try_from(status.code).ok());
        own.unwrap_or(self.reason().http_code())
    }

    /// Returns the message for clients.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Returns the invalid fields.
    #[must_use]
    pub fn causes(&self) -> &[Cause] {
        &self.0.causes
    }

    /// Returns the time after which a retry may succeed.
    #[must_use]
    pub fn retry_delay(&self) -> Option<Duration> {
        self.0.retry_after
    }

    /// Returns true if the request was not carried out and may succeed later.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(
            self.reason(),
            Reason::TooManyRequests | Reason::ServiceUnavailable | Reason::Timeout | Reason::RequestTimeout
        )
    }

    /// Returns the context for the log.
    #[must_use]
    pub fn private_context(&self) -> Option<&str> {
        self.0.context.as_deref()
    }

    /// Returns the `Status` object that clients receive.
    #[must_use]
    pub fn to_status(&self) -> Status {
        let inner = &*self.0;
        if let Some(status) = &inner.status {
            return (**status).clone();
        }
        // The field has whole seconds. Round up, so that clients do not retry too early.
        let whole_seconds = |after: Duration| i32::try_from(after.as_millis().div_ceil(1_000)).unwrap_or(i32::MAX);
        let cause = |cause: &Cause| StatusCause {
            reason: cause.reason.clone(),
            message: cause.message.clone(),
            field: cause.field.clone(),
        };
        let details = StatusDetails {
            name: inner.name.clone(),
            group: inner.group.to_owned(),
            kind: inner.kind.clone(),
            uid: inner.uid.clone(),
            retry_after_seconds: inner.retry_after.map_or(0, whole_seconds),
            causes: inner.causes.iter().map(cause).collect(),
        };
        Status {
            metadata: inner.continue_token.clone().map(|token| ListMeta {
                r#continue: token,
                ..ListMeta::default()
            }),
            status: "Failure".to_owned(),
            message: inner.message.clone(),
            reason: inner.reason.as_str().to_owned(),
            details: Some(details),
            code: i32::from(inner.reason.http_code()),
        }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0.message)
    }
}

impl fmt::Debug for ApiError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}: {}", self.0.reason, self.0.message)?;
        match &self.0.context {
            Some(context) => write!(formatter, " ({context})"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for ApiError {}

impl From<TooCostly> for ApiError {
    fn from(error: TooCostly) -> Self {
        Self::too_many_requests(format!("too many requests: {error}"), limits::DECISION_DEBT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use trireme_apimachinery::field_error::FieldErrors;
    use trireme_kinds::kind::Kind;
    use trireme_proto::api::core::v1::Pod;

    use super::*;

    #[test]
    fn a_long_message_keeps_its_start_and_its_reason() {
        let mut errors = FieldErrors::default();
        errors.field("patch", |errors| errors.invalid("€".repeat(1 << 20), "does not apply"));
        let status = ApiError::invalid(&Pod::INFO, "web", &errors.into_errors()).to_status();
        let details = status.details.unwrap();
        for message in [&status.message, &details.causes[0].message] {
            assert!(message.len() < 2 * limits::ERROR_MESSAGE_MAX_BYTES);
            assert!(message.contains("Invalid value: ") && message.ends_with("does not apply"));
        }
    }
}
