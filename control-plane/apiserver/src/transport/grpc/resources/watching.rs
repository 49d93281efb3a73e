//! Produces the frames of a gRPC watch. The client's reading pulls them, so a slow client delays no other and fills no
//! queue.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use tonic::Status;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::{RequestPermit, Slot};
use trireme_base::status::ApiError;
use trireme_proto::v1::{WatchEvent, WatchRequest, watch_event::Type};
use trireme_registry::{ObjectWatch, Registry, Selection, WatchChange, large_objects, large_objects::Effort};

use super::{item::ItemFormat, watch_wire::frame};
use crate::transport::frames::Frames;

/// State of a running stream.
struct Watching {
    watch: ObjectWatch,
    /// Counts the watch as starting.
    starting: Weak<Slot>,
    answer: ItemFormat,
    effort: Effort,
    info: &'static KindInfo,
    first: bool,
}

/// Starts a watch.
pub(super) async fn watch(
    registry: &Arc<Registry>,
    permit: &RequestPermit,
    request: &WatchRequest,
) -> Result<BoxStream<'static, Result<Bytes, Status>>, ApiError> {
    let info = permit.request();
    if request.resource_version < 0 {
        return Err(ApiError::bad_request("the resource version must not be negative"));
    }
    let answer = ItemFormat::new(request.encoding, request.view, registry.environment())?;
    let wanted = trireme_registry::WatchRequest {
        namespace: info.key().namespace.clone(),
        name: info.key().name.clone(),
        selection: Selection::parse_for_watch(info.kind(), &request.label_selector, &request.field_selector)?,
        start: request.resource_version,
        bookmarks: request.allow_bookmarks,
    };
    let ticket = registry.watch_ticket(permit.identity(), &wanted.selection)?;
    let _seat = registry.acquire_seat(permit, 0).await?;
    let watch = registry.watch(permit, info.ops(), wanted).await?;
    // Boxed, because the state moves with every event.
    let watching = Box::new(Watching {
        watch: watch.counted_for(&ticket),
        starting: ticket.starting(),
        answer,
        effort: Effort::of(permit),
        info: info.kind(),
        first: true,
    });
    // The stream ends after an error.
    let stream = futures::stream::unfold(Some(watching), |watching| async move {
        let mut watching = watching?;
        match watching.next().await {
            Ok(frames) => Some((Ok(frames), Some(watching))),
            Err(error) => Some((Err(Status::from(error)), None)),
        }
    });
    Ok(ticket.count(stream.boxed()))
}

impl Watching {
    /// Returns the next frames, as many as are ready.
    async fn next(&mut self) -> Result<Bytes, ApiError> {
        let mut frames = Frames::default();
        loop {
            let change = self.watch.next().await?;
            let frame = self.frame(change).await?;
            frames.add(frame);
            if !self.watch.has_pending() || frames.are_enough() {
                return Ok(frames.into_bytes());
            }
        }
    }

    async fn frame(&mut self, change: WatchChange) -> Result<Bytes, ApiError> {
        let (happened, told) = match change {
            WatchChange::Added(told) => (Type::Added, told),
            WatchChange::Modified(told) => (Type::Modified, told),
            WatchChange::Deleted(told) => (Type::Deleted, told),
            WatchChange::Bookmark {
                revision,
                initial_events_end,
            } => {
                return frame(&WatchEvent {
                    r#type: Type::Bookmark as i32,
                    revision,
                    initial_events_end,
                    ..WatchEvent::default()
                });
            }
        };
        let columns = if std::mem::take(&mut self.first) {
            self.answer.columns(self.info)
        } else {
            Vec::new()
        };
        let _starting = self.starting.upgrade();
        let (answer, object_bytes) = (self.answer.clone(), told.size_bytes());
        large_objects::encode(self.effort, object_bytes, move || {
            answer.event(happened, &told, columns)
        })
        .await
    }
}
