//! Encodes one object in the requested format. Pure.

use bytes::Bytes;
use prost::Message;
use serde_json::Value;
use trireme_apimachinery::kind_info::ColumnDefinition;
use trireme_auth::Permit;
use trireme_base::{environment::Environment, status::ApiError};
use trireme_proto::api::{
    autoscaling::v1::Scale,
    meta::v1::{ObjectMeta, PartialObjectMetadata, Time},
};
use trireme_registry::{Stored, large_objects::Effort};

use super::{
    envelope,
    negotiate::{Accepted, Format, Shape},
    query::Query,
    table,
};
use crate::handlers::verbs::Outcome;

const PARTIAL: &str = "PartialObjectMetadata";

/// Part of an object that a table row contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Include {
    /// No part.
    None,
    /// The metadata.
    Metadata,
    /// The whole object.
    Object,
}

/// Content of a response: an object or its scale.
#[derive(Debug, Clone, Copy)]
pub(super) enum Shown<'a> {
    /// The object.
    Object(&'a Stored),
    /// The scale.
    Scale(&'a Scale),
}

/// Format of a response.
#[derive(Debug, Clone)]
pub(super) struct Form {
    pub(super) accepted: Accepted,
    pub(super) include: Include,
    /// Clock for ages. It is read for each row, because a watch lasts long.
    pub(super) environment: Environment,
}

impl Include {
    /// Parses `includeObject`.
    ///
    /// # Errors
    /// `BadRequest` for an unknown value.
    pub(super) fn parse(query: &Query) -> Result<Self, ApiError> {
        match query.get("includeObject") {
            "" | "Metadata" => Ok(Self::Metadata),
            "None" => Ok(Self::None),
            "Object" => Ok(Self::Object),
            other => Err(ApiError::bad_request(format!(
                "unrecognized includeObject value: {other:?}"
            ))),
        }
    }
}

impl<'a> From<&'a Outcome> for Shown<'a> {
    fn from(outcome: &'a Outcome) -> Self {
        match outcome {
            Outcome::Object(stored) => Self::Object(stored),
            Outcome::Scale(scale, _) => Self::Scale(scale),
        }
    }
}

impl Shown<'_> {
    fn api_version(self) -> String {
        match self {
            Self::Object(stored) => trireme_apimachinery::kind_info::api_version(stored.kind()),
            Self::Scale(_) => "autoscaling/v1".to_owned(),
        }
    }

    fn kind(self) -> &'static str {
        match self {
            Self::Object(stored) => stored.kind().kind,
            Self::Scale(_) => "Scale",
        }
    }

    fn metadata(self) -> Result<ObjectMeta, ApiError> {
        match self {
            Self::Object(stored) => stored.metadata(),
            Self::Scale(scale) => scale
                .metadata
                .clone()
                .ok_or_else(|| ApiError::internal("a scale has no metadata")),
        }
    }

    fn columns(self) -> &'static [ColumnDefinition] {
        match self {
            Self::Object(stored) => stored.kind().columns,
            Self::Scale(_) => table::SCALE_COLUMNS,
        }
    }

    fn cells(self, now: Time) -> Result<Vec<Value>, ApiError> {
        match self {
            Self::Object(stored) => {
                let object = stored.peek()?;
                let (info, name) = (stored.kind(), object.metadata().name.as_str());
                Ok(table::cells(info.columns, name, object.cells(now)))
            }
            Self::Scale(scale) => Ok(table::scale_cells(scale, now)),
        }
    }

    fn json(self) -> Result<Vec<u8>, ApiError> {
        match self {
            Self::Object(stored) => stored.to_json(),
            Self::Scale(scale) => serde_json::to_vec(scale).map_err(no_json),
        }
    }

    fn protobuf(self) -> Result<Bytes, ApiError> {
        match self {
            Self::Object(stored) => stored.to_protobuf(),
            Self::Scale(scale) => Ok(scale.encode_to_vec().into()),
        }
    }
}

impl Form {
    /// Returns the effort of this format for a request. YAML is slow: each object becomes JSON, then a tree, and then text.
    pub(super) fn effort(&self, permit: &Permit) -> Effort {
        Effort {
            is_slow: self.accepted.format == Format::Yaml,
            ..Effort::of(permit)
        }
    }

    /// Encodes a response with one object, as JSON or protobuf. A table contains its column definitions if they are
    /// `wanted`.
    pub(super) fn whole(&self, shown: Shown<'_>, columns_wanted: bool) -> Result<Vec<u8>, ApiError> {
        let (api_version, kind) = match self.accepted.shape {
            Shape::Object => (shown.api_version(), shown.kind()),
            Shape::Metadata { version, .. } => (meta_version(version), PARTIAL),
            Shape::Table { version } => return self.table_of_one(shown, version, columns_wanted),
        };
        match self.accepted.format {
            Format::Protobuf => Ok(envelope::wrap(&api_version, kind, &self.protobuf(shown)?)),
            Format::Json | Format::Yaml => self.json(shown),
        }
    }

    /// Encodes an object of a list.
    pub(super) fn item(&self, stored: &Stored) -> Result<Vec<u8>, ApiError> {
        let shown = Shown::Object(stored);
        match (self.accepted.shape, self.accepted.format) {
            (Shape::Table { version }, _) => self.row(shown, version),
            (_, Format::Protobuf) => Ok(self.protobuf(shown)?.into()),
            (Shape::Metadata { .. }, _) => self.json(shown),
            (Shape::Object, _) => {
                let mut text = Vec::new();
                stored.write_json_in_list(&mut text)?;
                Ok(text)
            }
        }
    }

    /// Appends an encoded object of a list to `text`. After an error, `text` can end with an incomplete object.
    pub(super) fn write_item(&self, stored: &Stored, text: &mut Vec<u8>) -> Result<(), ApiError> {
        match (self.accepted.shape, self.accepted.format) {
            // Lists of whole objects are the most frequent large responses, so avoid a copy.
            (Shape::Object, Format::Json) => stored.write_json_in_list(text),
            _ => {
                text.extend(self.item(stored)?);
                Ok(())
            }
        }
    }

    fn protobuf(&self, shown: Shown<'_>) -> Result<Bytes, ApiError> {
        match self.accepted.shape {
            Shape::Object | Shape::Table { .. } => shown.protobuf(),
            Shape::Metadata { .. } => {
                let metadata = Some(shown.metadata()?);
                Ok(PartialObjectMetadata { metadata }.encode_to_vec().into())
            }
        }
    }

    fn json(&self, shown: Shown<'_>) -> Result<Vec<u8>, ApiError> {
        match self.accepted.shape {
            Shape::Object | Shape::Table { .. } => shown.json(),
            Shape::Metadata { version, .. } => partial(shown, version),
        }
    }

    fn row(&self, shown: Shown<'_>, version: &str) -> Result<Vec<u8>, ApiError> {
        let object = match self.include {
            Include::None => b"null".to_vec(),
            Include::Metadata => partial(shown, version)?,
            Include::Object => shown.json()?,
        };
        let cells = serde_json::to_vec(&shown.cells(self.environment.now())?).map_err(no_json)?;
        Ok([b"{\"cells\":", cells.as_slice(), b",\"object\":", &object, b"}"].concat())
    }

    fn table_of_one(&self, shown: Shown<'_>, version: &str, columns_wanted: bool) -> Result<Vec<u8>, ApiError> {
        let columns = if columns_wanted {
            table::definitions(shown.columns())
        } else {
            Value::Null
        };
        let revision = &shown.metadata()?.resource_version;
        let head = format!(
            "{{\"kind\":\"Table\",\"apiVersion\":\"{}\",\"metadata\":{},\"columnDefinitions\":{columns},\"rows\":[",
            meta_version(version),
            serde_json::json!({"resourceVersion": revision}),
        );
        Ok([head.as_bytes(), &self.row(shown, version)?, b"]}"].concat())
    }
}

/// Returns the API version, such as `meta.k8s.io/v1`.
pub(super) fn meta_version(version: &str) -> String {
    format!("meta.k8s.io/{version}")
}

fn partial(shown: Shown<'_>, version: &str) -> Result<Vec<u8>, ApiError> {
    let metadata = serde_json::to_vec(&shown.metadata()?).map_err(no_json)?;
    let head = format!("{{\"kind\":\"{PARTIAL}\",\"apiVersion\":\"meta.k8s.io/{version}\",\"metadata\":");
    Ok([head.as_bytes(), &metadata, b"}"].concat())
}

fn no_json(error: serde_json::Error) -> ApiError {
    ApiError::internal("an answer has no JSON").context(error)
}
