//! Serves the history of an object.

use bytes::Bytes;
use prost::Message;
use tonic::Response;
use trireme_auth::RequestPermit;
use trireme_base::status::ApiError;
use trireme_proto::v1::{HistoryRequest, HistoryResponse, ObjectVersion, View, watch_event::Type};
use trireme_registry::{HistoryPage, ObjectWrite, Registry, large_objects, large_objects::Effort};

use super::{item::ItemFormat, with_room};

pub(super) async fn read(
    registry: &Registry,
    permit: &RequestPermit,
    request: &HistoryRequest,
) -> Result<Response<HistoryResponse>, ApiError> {
    let format = ItemFormat::new(request.encoding, View::Object as i32, registry.environment())?;
    let info = permit.request();
    let page = registry
        .history(permit, info.ops(), info.key(), request.revision)
        .await?;
    registry.contact().confirm(permit).await?;
    let response = large_objects::encode(Effort::of(permit), page.bytes, move || encode(&page, &format)).await?;
    let room = registry.room(permit, response.encoded_len())?;
    Ok(with_room(response, room))
}

fn encode(page: &HistoryPage, format: &ItemFormat) -> Result<HistoryResponse, ApiError> {
    let mut versions = Vec::with_capacity(page.writes.len());
    for write in &page.writes {
        let (kind, revision, object) = match write {
            ObjectWrite::Created(stored) => (Type::Added, stored.revision(), format.item(stored)?.object),
            ObjectWrite::Changed(stored) => (Type::Modified, stored.revision(), format.item(stored)?.object),
            ObjectWrite::Deleted(revision) => (Type::Deleted, *revision, Bytes::new()),
        };
        versions.push(ObjectVersion {
            r#type: kind as i32,
            revision,
            object,
        });
    }
    Ok(HistoryResponse {
        versions,
        next_revision: page.next_revision,
    })
}
