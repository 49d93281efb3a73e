//! Serves the history of an object.

use bytes::Bytes;
use tonic::Response;
use trireme_proto::v1::{HistoryRequest, HistoryResponse, ObjectVersion, View, watch_event::Type};

use super::{item::ItemFormat, with_room};
use crate::{
    auth::RequestPermit,
    registry::{ObjectWrite, Registry},
    status::ApiError,
};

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
    let room = registry.room(permit, versions.iter().map(|version| version.object.len()).sum())?;
    let response = HistoryResponse {
        versions,
        next_revision: page.next_revision,
    };
    Ok(with_room(response, room))
}
