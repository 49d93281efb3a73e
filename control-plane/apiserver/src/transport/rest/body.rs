//! Reads request bodies within their limit, and converts them to JSON or protobuf.

use axum::body::{Body, HttpBody as _};
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use prost::Message;
use trireme_auth::Identity;
use trireme_base::{limits, status::ApiError};
use trireme_kv::flow_control::ResponseReservation;
use trireme_proto::v1::Encoding;
use trireme_registry::{
    Registry, admission::Validation, large_objects, large_objects::Effort, working_memory, working_memory::Stage,
};

use super::{envelope, negotiate::Format, yaml};
use crate::handlers::verbs::Sent;

/// A request body as JSON or protobuf.
#[derive(Debug)]
pub(super) struct Document {
    /// The object.
    pub(super) sent: Sent,
    /// Warnings for the user.
    pub(super) warnings: Vec<String>,
}

/// Reads a whole body.
///
/// # Errors
/// `RequestEntityTooLarge`; `RequestTimeout` and `TooManyRequests` from the listener, which limits time and size.
pub(super) async fn read(body: &mut Body) -> Result<Bytes, ApiError> {
    read_within(body, limits::REQUEST_MAX_BYTES).await
}

/// Reads a whole body of at most `limit` bytes.
///
/// # Errors
/// As [`read`].
pub(in crate::transport) async fn read_within(body: &mut Body, limit: usize) -> Result<Bytes, ApiError> {
    let mut limited = Limited::new(body, limit);
    // A frame of one byte that is kept holds a whole buffer of the connection.
    let mut whole: Vec<u8> = Vec::new();
    while let Some(frame) = limited.frame().await {
        let frame = frame.map_err(|error| refused(&*error, limit))?;
        if let Some(data) = frame.data_ref() {
            whole.extend_from_slice(data);
        }
    }
    Ok(Bytes::from(whole))
}

/// Reads and drops the rest of a body after its request was answered, in the background.
///
/// An HTTP/1.1 client cannot be told to stop sending. If the server closed the connection instead, the client might
/// never read the response.
pub(super) fn discard(body: Body) {
    if body.is_end_stream() {
        return;
    }
    trireme_task::spawn(tokio::time::timeout(limits::UNREAD_BODY_PATIENCE, async move {
        let mut rest = Limited::new(body, limits::UNREAD_BODY_MAX_BYTES);
        while let Some(Ok(_)) = rest.frame().await {}
    }));
}

fn refused(error: &(dyn std::error::Error + 'static), limit: usize) -> ApiError {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if error.is::<LengthLimitError>() {
            return ApiError::too_large(format!("Request entity too large: limit is {limit}"));
        }
        if let Some(status) = error.downcast_ref::<tonic::Status>() {
            return match status.code() {
                tonic::Code::DeadlineExceeded => ApiError::request_timeout("the request's body did not come in time"),
                _ => ApiError::too_many_requests(status.message(), limits::BODY_RETRY),
            };
        }
        cause = error.source();
    }
    ApiError::bad_request(format!("the request's body broke off: {error}"))
}

/// Converts a body to JSON or protobuf, and checks its type.
///
/// # Errors
/// `BadRequest`, `RequestEntityTooLarge`.
pub(super) fn document(
    format: Format,
    body: Bytes,
    expected: (&str, &str),
    validation: Validation,
) -> Result<Document, ApiError> {
    let plain = |body, encoding| Document {
        sent: Sent { body, encoding },
        warnings: Vec::new(),
    };
    match format {
        Format::Json => Ok(plain(body, Encoding::Json)),
        Format::Yaml => {
            let yaml::Read { json, warnings } = yaml::read(&body, validation)?;
            Ok(Document {
                warnings,
                ..plain(json.into(), Encoding::Json)
            })
        }
        Format::Protobuf => {
            let unknown = envelope::unwrap(&body)?;
            let named = unknown.type_meta.unwrap_or_default();
            let (api_version, kind) = expected;
            if !named.kind.is_empty() && named.kind != kind {
                return Err(ApiError::bad_request(format!(
                    "the object provided is a {}, but a {kind} is expected",
                    named.kind
                )));
            }
            if !api_version.is_empty() && !named.api_version.is_empty() && named.api_version != api_version {
                return Err(ApiError::bad_request(format!(
                    "the API version in the data ({}) does not match the expected API version ({api_version})",
                    named.api_version
                )));
            }
            Ok(plain(unknown.raw, Encoding::Protobuf))
        }
    }
}

/// JSON that is larger than the YAML that was sent. The limits of bodies count only the latter.
struct Expanded {
    json: Bytes,
    _room: Option<ResponseReservation>,
}

impl AsRef<[u8]> for Expanded {
    fn as_ref(&self) -> &[u8] {
        &self.json
    }
}

/// Does the same as [`document`] without delaying other callers: flows take turns at YAML, outside the worker threads.
///
/// # Errors
/// Also `TooManyRequests` if the caller has no room for the expanded aliases.
pub(super) async fn document_of_caller(
    (registry, identity): (&Registry, &Identity),
    format: Format,
    body: Bytes,
    expected: (&str, &str),
    validation: Validation,
) -> Result<Document, ApiError> {
    if format != Format::Yaml || !yaml::is_slow(&body) {
        return document(format, body, expected, validation);
    }
    let effort = Effort {
        is_slow: true,
        ..Effort::of_caller(identity)
    };
    let sent_bytes = body.len();
    let _turn = working_memory::turn(Stage::Yaml, identity, yaml::working_bytes(&body)).await?;
    // Only the envelope of protobuf is compared with the expected kind.
    let convert = move || document(Format::Yaml, body, ("", ""), validation);
    let mut converted = large_objects::encode(effort, sent_bytes, convert).await?;
    let json = converted.sent.body;
    let room = registry.room_of_caller(identity, json.len().saturating_sub(sent_bytes))?;
    converted.sent.body = Bytes::from_owner(Expanded { json, _room: room });
    Ok(converted)
}

/// Decodes a message that is not a stored object, such as the options of a deletion.
///
/// # Errors
/// `BadRequest` if it is no such message.
pub(super) fn message<M>(sent: &Sent, kind: &str) -> Result<M, ApiError>
where
    M: Message + Default + serde::de::DeserializeOwned,
{
    trireme_registry::admission::decode_message(kind, sent.body.clone(), sent.encoding)
}

#[cfg(test)]
mod tests {
    use trireme_proto::api::meta::v1::DeleteOptions;

    use super::*;

    #[tokio::test]
    async fn a_body_has_a_limit() {
        let most = vec![b' '; limits::REQUEST_MAX_BYTES];
        assert_eq!(
            read(&mut Body::from(most.clone())).await.expect("at the limit").len(),
            most.len()
        );
        let error = read(&mut Body::from([most, vec![b' ']].concat()))
            .await
            .expect_err("over it");
        assert_eq!(error.reason().http_code(), 413);
        assert_eq!(error.message(), "Request entity too large: limit is 3145728");
    }

    #[test]
    fn each_form_leads_to_the_same_message() {
        let options = DeleteOptions {
            grace_period_seconds: Some(5),
            ..DeleteOptions::default()
        };
        let convert = |format, body: Vec<u8>| document(format, body.into(), ("", "DeleteOptions"), Validation::Ignore);
        let wrapped = envelope::wrap("v1", "DeleteOptions", &options.encode_to_vec());
        for (format, body) in [
            (
                Format::Json,
                b"{\"kind\":\"DeleteOptions\",\"apiVersion\":\"v1\",\"gracePeriodSeconds\":5}".to_vec(),
            ),
            (Format::Yaml, b"gracePeriodSeconds: 5\n".to_vec()),
            (Format::Protobuf, wrapped),
        ] {
            let sent = convert(format, body).expect("converted").sent;
            let read: DeleteOptions = message(&sent, "DeleteOptions").expect("read");
            assert_eq!(read, options, "{format:?}");
        }
        let other = envelope::wrap("v1", "Pod", b"");
        assert!(convert(Format::Protobuf, other).is_err());
    }
}
