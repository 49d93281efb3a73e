//! Converts objects of custom kinds between versions, by the webhook that their definition names.
//!
//! Clients read and write objects in the version of their request, and writes are stored in the storage version. Loops of the
//! leader, and deletions, leave an object in the version in which it is stored. So a webhook that does not answer stops neither
//! garbage collection nor the deletion of namespaces.

use bytes::Bytes;
use tokio::time::Instant;
use trireme_admission::webhooks::{ConversionReview, ReviewVersion};
use trireme_apimachinery::{json, kind_info::KindInfo};
use trireme_base::{
    limits::{CONVERSION_PARSED_BYTES, CONVERSION_REQUEST_BYTES, CONVERSION_TIMEOUT_SECONDS},
    status::ApiError,
};
use trireme_kinds::{
    custom::{CustomKind, custom_kind},
    object::{KindOps, Object},
};
use trireme_proto::api::{
    admissionregistration::v1::{ServiceReference, WebhookClientConfig},
    apiextensions::v1::WebhookConversion,
};

use super::{Registry, Stored, stored::encode};
use crate::webhooks::Conversion;

/// Returns the kind if a webhook converts its objects.
fn converted_kind(info: &KindInfo) -> Option<&'static CustomKind> {
    custom_kind(info).filter(|kind| kind.converter().is_some())
}

/// Returns true if objects of the kind may have to be converted by a webhook.
pub(super) fn has_converter(info: &KindInfo) -> bool {
    converted_kind(info).is_some()
}

/// Returns true if clients' writes must be converted before they are stored.
pub(super) fn is_converted_for_store(info: &KindInfo) -> bool {
    converted_kind(info).is_some_and(|kind| !std::ptr::eq(kind.storage_version(), kind))
}

/// Restores the fields beside the status that the version of a request lacks. `written` is the result of a status update.
///
/// # Errors
/// Those of decoding, and `RequestEntityTooLarge`.
pub(super) fn with_stored_spec(written: Bytes, before: &Stored) -> Result<Bytes, ApiError> {
    let Some(storage) = custom_kind(before.kind()).and_then(CustomKind::differing_storage_version) else {
        return Ok(written);
    };
    let before = before.undecoded().shown_by(storage);
    let mut object = before.decode_part(written)?;
    object.prepare_status_update(&*before.decode()?);
    encode(&mut *object)
}

impl Registry {
    /// Brings objects of a kind into the version in which they are shown, as far as only a webhook can do that. Nothing may have
    /// looked at them before.
    ///
    /// # Errors
    /// [`WebhookFailed`](trireme_base::status::Reason::WebhookFailed), and those of decoding.
    pub(super) async fn convert(&self, ops: &'static dyn KindOps, objects: &[&Stored]) -> Result<(), ApiError> {
        let Some(kind) = converted_kind(ops.info()) else {
            return Ok(());
        };
        let mut others = Vec::new();
        for stored in objects {
            if let Some(object) = stored.in_other_version()? {
                others.push((stored, object));
            }
        }
        let originals: Vec<&dyn Object> = others.iter().map(|(_, object)| &**object).collect();
        let converted = self.converted(kind, &originals).await?;
        for ((stored, _), object) in others.iter().zip(converted) {
            stored.set_converted(&*object);
        }
        Ok(())
    }

    /// Returns an object in another version; `None` if that needs no webhook.
    ///
    /// # Errors
    /// As [`convert`](Self::convert).
    pub(super) async fn in_version(
        &self,
        ops: &'static dyn KindOps,
        object: &dyn Object,
    ) -> Result<Option<Box<dyn Object>>, ApiError> {
        match converted_kind(ops.info()) {
            Some(kind) if !trireme_kinds::is_same(object.info(), kind.info()) => {
                Ok(self.converted(kind, &[object]).await?.pop())
            }
            _ => Ok(None),
        }
    }

    /// Encodes an object that a client writes, in the storage version of its kind.
    ///
    /// # Errors
    /// As [`convert`](Self::convert), and `RequestEntityTooLarge`.
    pub(super) async fn encode_converted(&self, object: &mut dyn Object) -> Result<Bytes, ApiError> {
        let storage = converted_kind(object.info()).map(CustomKind::storage_version);
        let converted = match storage {
            Some(storage) => self.in_version(storage, object).await?,
            None => None,
        };
        // It also prepares the original, which clients see.
        let value = encode(object)?;
        match converted {
            Some(mut converted) => encode(&mut *converted),
            None => Ok(value),
        }
    }

    /// Converts objects to the version of `kind`.
    async fn converted(
        &self,
        kind: &'static CustomKind,
        objects: &[&dyn Object],
    ) -> Result<Vec<Box<dyn Object>>, ApiError> {
        let mut converted = Vec::with_capacity(objects.len());
        let mut texts: Vec<Vec<u8>> = Vec::new();
        let (mut bytes, mut overhead_bytes) = (0, 0);
        for (index, object) in objects.iter().enumerate() {
            let text = object
                .to_json()
                .map_err(|error| failed(*object, &format!("failed: {error}")))?;
            bytes += text.len();
            overhead_bytes += json::overhead_bytes(&text);
            texts.push(text);
            if bytes >= CONVERSION_REQUEST_BYTES
                || overhead_bytes >= CONVERSION_PARSED_BYTES
                || index + 1 == objects.len()
            {
                let originals = &objects[converted.len()..=index];
                converted.extend(self.ask_converter(kind, originals, &texts).await?);
                texts.clear();
                (bytes, overhead_bytes) = (0, 0);
            }
        }
        Ok(converted)
    }

    /// Sends one request to the webhook.
    async fn ask_converter(
        &self,
        kind: &'static CustomKind,
        originals: &[&dyn Object],
        texts: &[Vec<u8>],
    ) -> Result<Vec<Box<dyn Object>>, ApiError> {
        let (Some(converter), [first, ..]) = (kind.converter(), originals) else {
            return Ok(Vec::new());
        };
        let start = Instant::now();
        let answer = self.review_conversion(kind, converter, originals, texts).await;
        self.webhook_client.observe_conversion(&Conversion {
            kind: kind.info(),
            from: first.info().version,
            is_converted: answer.is_ok(),
            duration: start.elapsed(),
        });
        answer.map_err(|why| failed(*first, &why))
    }

    async fn review_conversion(
        &self,
        kind: &'static CustomKind,
        converter: &WebhookConversion,
        originals: &[&dyn Object],
        texts: &[Vec<u8>],
    ) -> Result<Vec<Box<dyn Object>>, String> {
        let version = ReviewVersion::first_of(&converter.conversion_review_versions);
        let uid = self.environment.uid();
        let review = ConversionReview {
            uid: &uid,
            version: version.ok_or("failed: no supported conversion review versions")?,
            desired: kind,
        };
        let client = client_of(converter);
        let answer = self
            .webhook_client
            .call(&client, review.to_json(texts), CONVERSION_TIMEOUT_SECONDS)
            .await;
        // A webhook that refuses an object is alive. Only the request hears of that.
        self.converter_calls.record(kind.info(), answer.as_ref().err().cloned());
        review.read(&answer.map_err(|why| format!("failed: {why}"))?, originals)
    }
}

/// Returns the error for an object that cannot be converted.
fn failed(object: &dyn Object, why: &str) -> ApiError {
    let KindInfo {
        group, version, kind, ..
    } = object.info();
    ApiError::webhook_failed(format_args!(
        "conversion webhook for {group}/{version}, Kind={kind} {why}"
    ))
}

/// Returns the address of a webhook. Definitions have messages of their own for it.
fn client_of(converter: &WebhookConversion) -> WebhookClientConfig {
    let client = converter.client_config.clone().unwrap_or_default();
    let service = client.service.map(|service| ServiceReference {
        namespace: service.namespace,
        name: service.name,
        path: service.path,
        port: service.port,
    });
    WebhookClientConfig {
        service,
        ca_bundle: client.ca_bundle,
        url: client.url,
    }
}
