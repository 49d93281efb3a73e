//! Streams a watch, one frame per event. The client's reading pulls them, so a slow client delays no other.

use std::{
    pin::Pin,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio::time::Sleep;
use trireme_auth::{RequestPermit, Slot};
use trireme_base::{
    limits,
    status::{ApiError, Reason},
};
use trireme_kinds::object::KindOps;
use trireme_kv::{KvError, Revision};
use trireme_proto::v1::Encoding;
use trireme_registry::{
    ApiKind, EncodingKey, ObjectWatch, Registry, Selection, Stored, WatchChange, WatchObject, WatchRequest,
    large_objects, large_objects::Effort,
};

use super::{
    answer::{Pieces, status_bytes},
    envelope,
    form::{Form, Shown},
    negotiate::{Accepted, Format, Shape},
    query::{WatchOptions, WatchStart},
};
use crate::transport::frames::Frames;

/// Annotation of the bookmark after the initial objects.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

/// State of a running stream.
struct Watching {
    watch: ObjectWatch,
    /// Counts the watch as starting.
    starting: Weak<Slot>,
    form: Form,
    effort: Effort,
    ops: &'static dyn KindOps,
    /// True if the end of the initial objects was sent.
    is_end_told: bool,
    /// True until column definitions were sent.
    is_first: bool,
    /// Timer for the end of the watch. Kept between events, so that not each of them creates a timer.
    end: Pin<Box<Sleep>>,
    is_over: bool,
}

/// Starts a watch. An expired revision is reported in the stream, as clients expect.
///
/// # Errors
/// Those of the registry, except `Expired`.
pub(super) async fn pieces(
    registry: &Arc<Registry>,
    permit: &RequestPermit,
    selection: Selection,
    options: &WatchOptions,
    form: Form,
) -> Result<Pieces, ApiError> {
    let ticket = registry.watch_ticket(permit.identity(), &selection)?;
    let watch = match begin(registry, permit, selection, options).await {
        Ok(watch) => watch,
        Err(error) if error.reason() == Reason::Expired => {
            let last = error_frame(&error, form.accepted.format);
            return Ok(stream::iter([last]).boxed());
        }
        Err(error) => return Err(error),
    };
    let lifetime = options.timeout.unwrap_or_else(|| {
        let spread = limits::WATCH_TIMEOUT_MAX_SECONDS - limits::WATCH_TIMEOUT_MIN_SECONDS;
        let seconds = limits::WATCH_TIMEOUT_MIN_SECONDS + registry.environment().seed() % spread;
        Duration::from_secs(seconds)
    });
    // Boxed, because the state moves with every event.
    let watching = Box::new(Watching {
        watch: watch.counted_for(&ticket),
        starting: ticket.starting(),
        form,
        effort: Effort::of(permit),
        ops: permit.request().ops(),
        is_end_told: matches!(options.start, WatchStart::Present { is_told: true, .. }),
        is_first: true,
        end: Box::pin(tokio::time::sleep(lifetime)),
        is_over: false,
    });
    let pieces = stream::unfold(watching, |mut watching| async move {
        let piece = watching.next().await?;
        Some((piece, watching))
    });
    Ok(ticket.count(pieces.boxed()))
}

async fn begin(
    registry: &Arc<Registry>,
    permit: &RequestPermit,
    selection: Selection,
    options: &WatchOptions,
) -> Result<ObjectWatch, ApiError> {
    let info = permit.request();
    let _seat = registry.acquire_seat(permit, 0).await?;
    let start = match options.start {
        WatchStart::Present { .. } => 0,
        WatchStart::Now => registry.latest_revision(info.ops()).await?,
        WatchStart::After(revision) => revision,
    };
    let wanted = WatchRequest {
        namespace: info.key().namespace.clone(),
        name: info.key().name.clone(),
        selection,
        start,
        bookmarks: options.bookmarks,
    };
    let watch = registry.watch(permit, info.ops(), wanted).await?;
    if let WatchStart::Present { not_older_than, .. } = options.start
        && watch.position() < not_older_than
    {
        return Err(KvError::FutureRevision {
            requested: not_older_than,
            current: watch.position(),
        }
        .into());
    }
    Ok(watch)
}

impl Watching {
    /// Returns the next frames, as many as are ready; `None` at the end.
    async fn next(&mut self) -> Option<Result<Bytes, ApiError>> {
        let mut piece = Frames::default();
        while !self.is_over && !piece.are_enough() {
            if !piece.is_empty() && !self.watch.has_pending() {
                break;
            }
            let change = tokio::select! {
                biased;
                change = self.watch.next() => change,
                () = self.end.as_mut() => {
                    self.is_over = true;
                    break;
                }
            };
            let frame = match change {
                Ok(change) => self.frame(change).await,
                Err(error) => Err(error),
            };
            match frame {
                Ok(frame) => piece.add(frame),
                Err(error) => {
                    self.is_over = true;
                    // If the server stops, or if the caller may not watch any more, end the stream without an error. Clients then
                    // ask again, and are told what is wrong.
                    let is_told = !matches!(
                        error.reason(),
                        Reason::ServiceUnavailable | Reason::Forbidden | Reason::Unauthorized
                    );
                    if is_told && let Ok(frame) = error_frame(&error, self.form.accepted.format) {
                        piece.add(frame);
                    }
                }
            }
        }
        (!piece.is_empty()).then(|| Ok(piece.into_bytes()))
    }

    /// Encodes an event. Returns nothing for events that clients must not see.
    async fn frame(&mut self, change: WatchChange) -> Result<Bytes, ApiError> {
        let (event, told) = match change {
            WatchChange::Added(told) => ("ADDED", told),
            WatchChange::Modified(told) => ("MODIFIED", told),
            WatchChange::Deleted(told) => ("DELETED", told),
            WatchChange::Bookmark {
                initial_events_end: true,
                ..
            } if !self.is_end_told => return Ok(Bytes::new()),
            WatchChange::Bookmark {
                revision,
                initial_events_end,
            } => {
                let bookmark = bookmark(self.ops, revision, initial_events_end)?;
                ("BOOKMARK", Arc::new(WatchObject::alone(bookmark)))
            }
        };
        let columns_wanted = std::mem::take(&mut self.is_first);
        let _starting = self.starting.upgrade();
        let (form, object_bytes) = (self.form.clone(), told.size_bytes());
        large_objects::encode(self.effort, object_bytes, move || {
            told_frame(&form, event, &told, columns_wanted)
        })
        .await
    }
}

/// Encodes the frame of an event. Watches with the same format share its bytes, except for tables, whose columns and
/// ages depend on the watch.
fn told_frame(form: &Form, event: &'static str, told: &WatchObject, columns_wanted: bool) -> Result<Bytes, ApiError> {
    let Accepted { format, shape } = form.accepted;
    let make = |stored: &Stored| {
        let object = form.whole(Shown::Object(stored), columns_wanted)?;
        Ok(frame(event, object, format))
    };
    let metadata = match shape {
        Shape::Table { .. } => return make(told),
        Shape::Metadata { version, .. } => Some(version),
        Shape::Object => None,
    };
    let encoding = match format {
        Format::Protobuf => Encoding::Protobuf,
        Format::Json | Format::Yaml => Encoding::Json,
    };
    told.in_form(
        EncodingKey {
            api: ApiKind::Rest,
            event,
            encoding,
            metadata,
        },
        make,
    )
}

/// Returns an object that contains only a revision.
fn bookmark(ops: &'static dyn KindOps, revision: Revision, is_initial_end: bool) -> Result<Stored, ApiError> {
    let mut object = ops
        .stored()
        .from_protobuf(Bytes::new())
        .map_err(|error| ApiError::internal("an empty object is not readable").context(error))?;
    if is_initial_end {
        let annotations = &mut object.metadata_mut().annotations;
        annotations.insert(INITIAL_EVENTS_END.to_owned(), "true".to_owned());
    }
    Ok(Stored::made_up(object, ops, revision))
}

fn error_frame(error: &ApiError, format: Format) -> Result<Bytes, ApiError> {
    let status = status_bytes(&error.to_status(), format)?;
    Ok(frame("ERROR", status, format))
}

fn frame(event: &str, object: Vec<u8>, format: Format) -> Bytes {
    match format {
        Format::Protobuf => envelope::frame(event, object).into(),
        Format::Json | Format::Yaml => {
            let head = format!("{{\"type\":\"{event}\",\"object\":");
            [head.as_bytes(), &object, b"}\n"].concat().into()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use trireme_base::environment::testing::manual;
    use trireme_kinds::testing::mk_pod;
    use trireme_registry::{admission::ops_of, shared_for_tests};

    use super::*;
    use crate::transport::rest::form::Include;

    fn form(format: Format, shape: Shape) -> Form {
        Form {
            accepted: Accepted { format, shape },
            include: Include::Object,
            environment: manual().1,
        }
    }

    #[test]
    fn ages_are_those_at_the_event() {
        let (clock, environment) = manual();
        let mut pod = mk_pod("shop", "web");
        pod.metadata.get_or_insert_default().creation_timestamp = Some(environment.now());
        let told = WatchObject::alone(Stored::made_up(Box::new(pod), ops_of("", "pods"), 7));
        let table = Form {
            environment,
            ..form(Format::Json, Shape::Table { version: "v1" })
        };
        clock.0.fetch_add(42, Ordering::SeqCst);
        let frame = told_frame(&table, "MODIFIED", &told, false).expect("a frame");
        let event: serde_json::Value = serde_json::from_slice(&frame).expect("an event");
        assert_eq!(event["object"]["rows"][0]["cells"][4], "42s");
    }

    /// A shared frame equals one that is made for a single watch, in every encoding.
    #[test]
    fn shared_frames_are_those_of_a_watch_alone() {
        let stored = Stored::made_up(Box::new(mk_pod("shop", "web")), ops_of("", "pods"), 7);
        let (shared, alone) = (shared_for_tests(&stored), WatchObject::alone(stored));
        let metadata = |version| Shape::Metadata {
            version,
            is_list: false,
        };
        let forms = [
            form(Format::Json, Shape::Object),
            form(Format::Protobuf, Shape::Object),
            form(Format::Json, metadata("v1")),
            form(Format::Json, metadata("v1beta1")),
            form(Format::Protobuf, metadata("v1")),
            form(Format::Json, Shape::Table { version: "v1" }),
        ];
        let mut frames = Vec::new();
        for _ in 0..2 {
            for form in &forms {
                for event in ["ADDED", "MODIFIED", "DELETED"] {
                    for columns_wanted in [true, false] {
                        let of = |told| told_frame(form, event, told, columns_wanted).expect("a frame");
                        let frame = of(&shared);
                        assert_eq!(frame, of(&alone), "{form:?} {event}");
                        let is_table = matches!(form.accepted.shape, Shape::Table { .. });
                        assert_eq!(frame.as_ptr() == of(&shared).as_ptr(), !is_table, "{form:?} {event}");
                        frames.push(frame);
                    }
                }
            }
        }
        frames.sort();
        frames.dedup();
        assert_eq!(
            frames.len(),
            (forms.len() + 1) * 3,
            "each form has frames of its own, and tables two of each"
        );
    }
}
