//! Streams a list: slice by slice from the registry, object by object to the client, without a buffer for the whole
//! list.
//!
//! The list's metadata comes first. For a page that needs more than one slice, the continue token is not known by then
//! and comes last. Protobuf needs the total length first, so these lists are read twice, at the same revision.

use std::{collections::VecDeque, sync::Arc};

use axum::{body::HttpBody as _, response::Response};
use bytes::Bytes;
use futures::{StreamExt, stream};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint},
};
use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::RequestPermit;
use trireme_base::{limits, status::ApiError};
use trireme_kv::{
    Revision,
    flow_control::{ResponseReservation, attach_reservation_http},
};
use trireme_proto::api::meta::v1::ListMeta;
use trireme_registry::{ListAhead, ListEnd, ObjectList, Registry, Stored, large_objects, large_objects::Effort};

use super::{
    answer::{Pieces, ResponseOptions},
    envelope,
    form::{Form, meta_version},
    negotiate::{Format, Shape},
    table, yaml,
};

/// Field numbers of a list's message.
const METADATA_TAG: u32 = 1;
const ITEMS_TAG: u32 = 2;

/// Extra capacity of a chunk in bytes. Most objects that exceed the chunk's size fit into it.
const SPARE_BYTES: usize = 16 << 10;

/// End of a list that is complete in memory.
static COMPLETE: ListEnd = ListEnd {
    continue_token: String::new(),
    remaining: None,
};

/// State of a streamed list.
struct Writing {
    registry: Arc<Registry>,
    permit: RequestPermit,
    /// The objects that were not read yet. `None` if `read` has all.
    list: Option<ListAhead>,
    /// Revision of all slices.
    revision: Revision,
    form: Form,
    effort: Effort,
    info: &'static KindInfo,
    /// Objects that were read but not encoded yet.
    read: VecDeque<Stored>,
    /// Rest of an object that is larger than a chunk.
    large: Bytes,
    /// Counts an object whose encoding is far larger than its stored form. The list reserves only the latter.
    expansion: Option<ResponseReservation>,
    /// Start of the next chunk.
    begun: Vec<u8>,
    is_first: bool,
    /// True if the head contains the list's metadata.
    is_told: bool,
    is_over: bool,
}

/// A request that is answered with a list.
pub(super) struct Listing<'a> {
    pub(super) registry: &'a Arc<Registry>,
    pub(super) permit: &'a RequestPermit,
    /// Kind of the items.
    pub(super) info: &'static KindInfo,
    pub(super) form: Form,
    pub(super) options: ResponseOptions,
}

impl Listing<'_> {
    /// Starts to stream a list.
    ///
    /// # Errors
    /// Those of the registry for the first slice; `TooManyRequests` if the caller has too many unread responses.
    pub(super) async fn of_stored(self, mut list: ObjectList) -> Result<Response, ApiError> {
        let read: VecDeque<Stored> = list.next().await?.into();
        let (end, rest) = (list.known_end(), list.rest_again(self.permit));
        let mut writing = Writing {
            revision: list.revision(),
            list: Some(ListAhead::new(list)),
            ..Writing::new(read, &self)
        };
        writing.begin(end.as_ref(), Some(rest)).await?;
        self.respond(writing.into_pieces()).await
    }

    /// Starts to stream a list of objects that are not stored.
    ///
    /// # Errors
    /// `TooManyRequests` if the caller has too many unread responses.
    pub(super) async fn of_unstored(self, objects: Vec<Stored>) -> Result<Response, ApiError> {
        let room = self
            .registry
            .room_for_items(self.permit, objects.iter().map(Stored::size_bytes).sum())?;
        let mut writing = Writing::new(objects.into(), &self);
        writing.begin(Some(&COMPLETE), None).await?;
        let pieces = writing.into_pieces().map(move |piece| {
            let _held = &room;
            piece
        });
        let pieces: Pieces = pieces.boxed();
        self.respond(pieces).await
    }

    /// Builds the response, with a reservation for its unsent chunks. They outlive the list's own reservation.
    async fn respond(self, pieces: Pieces) -> Result<Response, ApiError> {
        let mut response = self.options.in_pieces(self.form.accepted.format, pieces).await?;
        let whole = response.body().size_hint().exact();
        let bytes = whole.and_then(|bytes| usize::try_from(bytes).ok());
        let bytes = bytes.unwrap_or(limits::LIST_BUFFERS_BYTES);
        if let Some(room) = self.registry.room_for_chunks(self.permit, bytes)? {
            attach_reservation_http(&mut response, room);
        }
        Ok(response)
    }
}

impl Writing {
    fn new(read: VecDeque<Stored>, listing: &Listing<'_>) -> Self {
        Self {
            registry: Arc::clone(listing.registry),
            permit: listing.permit.clone(),
            list: None,
            revision: 0,
            effort: listing.form.effort(listing.permit),
            form: listing.form.clone(),
            info: listing.info,
            read,
            large: Bytes::new(),
            expansion: None,
            begun: Vec::new(),
            is_first: true,
            is_told: false,
            is_over: false,
        }
    }

    /// Encodes the head. `end` is the end of the list, if it is known, and `rest` a second reader for the objects after
    /// `read`.
    async fn begin(&mut self, end: Option<&ListEnd>, rest: Option<ObjectList>) -> Result<(), ApiError> {
        self.begun = match self.form.accepted.format {
            Format::Protobuf => self.protobuf_head(rest).await?,
            Format::Json => self.json_head(end)?,
            Format::Yaml => self.yaml_head(),
        };
        Ok(())
    }

    fn into_pieces(self) -> Pieces {
        let pieces = stream::unfold(Some(self), |writing| async move {
            let mut writing = writing?;
            match writing.next().await {
                Ok(Some(piece)) => Some((Ok(piece), Some(writing))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        });
        pieces.boxed()
    }

    /// Returns the end of the list, once all objects were read.
    fn end(&self) -> Option<&ListEnd> {
        match &self.list {
            Some(list) => list.end(),
            None => Some(&COMPLETE),
        }
    }

    async fn read_more(&mut self) -> Result<Option<Vec<Stored>>, ApiError> {
        match &mut self.list {
            Some(list) => list.next().await,
            None => Ok(None),
        }
    }

    async fn next(&mut self) -> Result<Option<Bytes>, ApiError> {
        if self.large.is_empty() {
            (self.large, self.expansion) = (Bytes::new(), None);
            match self.encode_more().await? {
                Some(large) if large.len() > limits::RESPONSE_PIECE_BYTES => self.large = large,
                piece => return Ok(piece),
            }
        }
        // A slice would keep the whole buffer after its reservation has ended.
        let length = self.large.len().min(limits::RESPONSE_PIECE_BYTES);
        Ok(Some(Bytes::copy_from_slice(&self.large.split_to(length))))
    }

    async fn encode_more(&mut self) -> Result<Option<Bytes>, ApiError> {
        let mut piece = Vec::with_capacity(limits::RESPONSE_PIECE_BYTES + SPARE_BYTES);
        piece.append(&mut self.begun);
        while piece.len() < limits::RESPONSE_PIECE_BYTES && !self.is_over {
            if let Some(stored) = self.read.pop_front() {
                let (form, is_first) = (self.form.clone(), std::mem::take(&mut self.is_first));
                let object_bytes = stored.size_bytes();
                let encode = move || Self::write(&form, &stored, is_first, &mut piece).map(|()| piece);
                piece = large_objects::encode(self.effort, object_bytes, encode).await?;
                if piece.len() > 2 * (object_bytes + limits::RESPONSE_PIECE_BYTES) {
                    self.expansion = self.registry.room_for_items(&self.permit, piece.len())?;
                }
            } else if self.end().is_none() && !piece.is_empty() {
                // Send what is ready before waiting for more.
                break;
            } else if let Some(read) = self.read_more().await? {
                self.read = read.into();
            } else {
                self.is_over = true;
                self.write_tail(&mut piece)?;
            }
        }
        // The connection splits chunks at this size. Keep the rest for the next chunk instead of sending it alone.
        let rest = piece.len() % limits::RESPONSE_PIECE_BYTES;
        if rest < piece.len() {
            self.begun = piece.split_off(piece.len() - rest);
        }
        Ok((!piece.is_empty()).then(|| piece.into()))
    }

    fn write(form: &Form, stored: &Stored, is_first: bool, piece: &mut Vec<u8>) -> Result<(), ApiError> {
        match form.accepted.format {
            Format::Protobuf => {
                let item = form.item(stored)?;
                encode_key(ITEMS_TAG, WireType::LengthDelimited, piece);
                encode_varint(item.len() as u64, piece);
                piece.extend_from_slice(&item);
            }
            Format::Json => {
                if !is_first {
                    piece.push(b',');
                }
                form.write_item(stored, piece)?;
            }
            Format::Yaml => {
                if is_first {
                    piece.extend_from_slice(b"\n");
                }
                push_item(&yaml::write(&form.item(stored)?)?, piece);
            }
        }
        Ok(())
    }

    fn write_tail(&self, piece: &mut Vec<u8>) -> Result<(), ApiError> {
        match self.form.accepted.format {
            Format::Protobuf => {}
            Format::Json if self.is_told => piece.extend_from_slice(b"]}\n"),
            Format::Json => {
                let meta = meta_json(&self.meta(self.end()))?;
                piece.extend_from_slice(format!("],\"metadata\":{meta}}}\n").as_bytes());
            }
            Format::Yaml => {
                if self.is_first {
                    piece.extend_from_slice(b" []\n");
                }
                let meta = format!(
                    "{{\"kind\":\"{}\",\"metadata\":{}}}",
                    self.kind(),
                    meta_json(&self.meta(self.end()))?
                );
                piece.extend_from_slice(yaml::write(meta.as_bytes())?.as_bytes());
            }
        }
        Ok(())
    }

    /// Returns the head, with the end of the list if it is known.
    fn json_head(&mut self, end: Option<&ListEnd>) -> Result<Vec<u8>, ApiError> {
        let mut head = format!(
            "{{\"kind\":\"{}\",\"apiVersion\":\"{}\"",
            self.kind(),
            self.api_version()
        );
        if end.is_some() {
            self.is_told = true;
            head += &format!(",\"metadata\":{}", meta_json(&self.meta(end))?);
        }
        if let Shape::Table { .. } = self.form.accepted.shape {
            let columns = table::definitions(self.info.columns);
            head += &format!(",\"columnDefinitions\":{columns},\"rows\":[");
        } else {
            head += ",\"items\":[";
        }
        Ok(head.into_bytes())
    }

    /// Returns the head. Keys are sorted, as in Kubernetes.
    fn yaml_head(&self) -> Vec<u8> {
        let mut head = format!("apiVersion: {}\n", self.api_version());
        if let Shape::Table { .. } = self.form.accepted.shape {
            let columns = table::definitions(self.info.columns);
            // JSON is valid YAML.
            head = format!("columnDefinitions: {columns}\n{head}rows:");
        } else {
            head += "items:";
        }
        head.into_bytes()
    }

    /// Returns the head with the total length. The `rest` of the list is read and dropped to compute it.
    async fn protobuf_head(&mut self, mut rest: Option<ObjectList>) -> Result<Vec<u8>, ApiError> {
        let mut length = 0;
        for stored in &self.read {
            length += self.item_length(stored)?;
        }
        while let Some(list) = rest.as_mut().filter(|list| list.end().is_none()) {
            for stored in list.next().await? {
                length += self.item_length(&stored)?;
            }
        }
        let end = rest.as_ref().and_then(ObjectList::end);
        let meta = self.meta(end).encode_to_vec();
        let mut field = Vec::new();
        encode_key(METADATA_TAG, WireType::LengthDelimited, &mut field);
        encode_varint(meta.len() as u64, &mut field);
        field.extend_from_slice(&meta);
        let head = envelope::head(&self.api_version(), &self.kind(), length + field.len());
        Ok([head, field].concat())
    }

    fn item_length(&self, stored: &Stored) -> Result<usize, ApiError> {
        let length = self.form.item(stored)?.len();
        // The key of this field needs one byte.
        Ok(1 + encoded_len_varint(length as u64) + length)
    }

    fn meta(&self, end: Option<&ListEnd>) -> ListMeta {
        let end = end.cloned().unwrap_or_default();
        ListMeta {
            // Objects that are not stored have no revision.
            resource_version: if self.revision == 0 {
                String::new()
            } else {
                self.revision.to_string()
            },
            r#continue: end.continue_token,
            remaining_item_count: end.remaining,
            ..ListMeta::default()
        }
    }

    fn kind(&self) -> String {
        match self.form.accepted.shape {
            Shape::Object => trireme_kinds::list_kind(self.info),
            Shape::Metadata { .. } => "PartialObjectMetadataList".to_owned(),
            Shape::Table { .. } => "Table".to_owned(),
        }
    }

    fn api_version(&self) -> String {
        match self.form.accepted.shape {
            Shape::Object => trireme_apimachinery::kind_info::api_version(self.info),
            Shape::Metadata { version, .. } | Shape::Table { version } => meta_version(version),
        }
    }
}

fn meta_json(meta: &ListMeta) -> Result<String, ApiError> {
    serde_json::to_string(meta).map_err(|error| ApiError::internal("a list has no JSON").context(error))
}

/// Appends an item of a YAML list: a dash, and further lines indented.
fn push_item(text: &str, piece: &mut Vec<u8>) {
    for (index, line) in text.lines().enumerate() {
        let indent = if index == 0 { "- " } else { "  " };
        if !line.is_empty() {
            piece.extend_from_slice(indent.as_bytes());
        }
        piece.extend_from_slice(line.as_bytes());
        piece.push(b'\n');
    }
}
