//! Runs the streams of the web page: admits them, paces them, and ends them with the viewer's permission.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, MutexGuard, PoisonError},
    time::Duration,
};

use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use serde_json::{Value, json};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use tokio_stream::wrappers::ReceiverStream;
use trireme_auth::{PermissionEnd, Viewer, tenant_of};
use trireme_base::{
    limits::{
        PAGE_IDLE_PERIOD, PAGE_PAUSE_FACTOR, PAGE_PAUSE_MAX, PAGE_PAUSE_MIN, PAGE_STATUS_PERIOD, PAGE_STREAMS_MAX,
        PAGE_STREAMS_PER_USER_MAX, PAGE_UNREADY_PATIENCE, PAGE_WAIT_MAX,
    },
    status::ApiError,
};
use trireme_kinds::kind::Kind;
use trireme_proto::api::core::v1::Node;

use super::{
    PageService,
    frames::{Frame, Frames, StreamQuery, empty_frame},
    snapshot::Outlook,
};

/// Number of fields that a frame without parts has.
const EMPTY_FRAME_FIELDS: usize = 2;

/// An admitted stream. It counts until it is dropped.
struct OpenStream {
    page: Arc<PageService>,
    viewer: Viewer,
    tenant: String,
}

impl PageService {
    /// Opens a stream. Returns its frames as JSON.
    ///
    /// # Errors
    /// `TooManyRequests` if the viewer or the server has too many streams, or if the server is overloaded.
    pub(crate) async fn stream(
        self: &Arc<Self>,
        viewer: Viewer,
        query: StreamQuery,
    ) -> Result<BoxStream<'static, String>, ApiError> {
        // A client may use what was just granted.
        let revision = self.registry.applied_revision();
        viewer.identity().authorizer().reach(revision).await;
        // An administrator who signs in with a token has the role of a user.
        let is_admin = viewer.sees_servers();
        let tenant = tenant_of(viewer.identity().user(), is_admin);
        admit(&mut self.open_streams(), &tenant, is_admin)?;
        let open = OpenStream {
            page: self.clone(),
            viewer,
            tenant,
        };
        let (end, has_overview) = (open.permission_end(&query), query.overview);
        let frames = Frames::new(open.viewer.clone(), query);
        let (frames, first, cost) = open.next_frame(frames).await?;
        let (sender, receiver) = mpsc::channel(1);
        // In a task of its own the stream holds no turn while its client is slow.
        trireme_task::spawn(async move {
            let failure = tokio::select! {
                () = sender.closed() => return,
                error = open.send_frames(frames, cost, &sender) => error,
                error = open.send_status(has_overview, &sender) => error,
                () = open.read_usage(has_overview) => return,
            };
            let _ = sender.send(last_frame(failure)).await;
        });
        let later = end.limit(ReceiverStream::new(receiver), last_frame);
        Ok(stream::iter([text_of(first)]).chain(later).boxed())
    }

    fn open_streams(&self) -> MutexGuard<'_, BTreeMap<String, usize>> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenStream {
    /// A map ends with the permission for its root. Other views end when nothing is left of what they began with.
    fn permission_end(&self, query: &StreamQuery) -> PermissionEnd {
        let now = self.page.registry.environment().now();
        if let Some(permit) = &query.map {
            return permit.end(now);
        }
        let namespaces = match query.namespace.as_str() {
            "" => Outlook::of(&self.viewer, &self.page.world).namespaces,
            name => vec![name.to_owned()],
        };
        self.viewer.end(now, move |viewer| {
            viewer.sees_servers()
                || viewer.may_list(&Node::INFO, "")
                || namespaces.iter().any(|name| viewer.sees_namespace(name))
        })
    }

    async fn next_frame(&self, mut frames: Frames) -> Result<(Frames, Frame, Duration), ApiError> {
        let page = self.page.clone();
        let work = move || {
            let (usage, now) = (page.usage.borrow().clone(), page.registry.environment().now());
            let frame = frames.next(&page.world, &page.recent, &usage, now.seconds);
            (frames, frame)
        };
        let ((frames, frame), cost) = self.page.compute(&self.page.frame_turn, &self.viewer, work).await?;
        Ok((frames, frame, cost))
    }

    /// Sends a frame after each change, but not before the last one is paid for. Returns the reason for the end.
    async fn send_frames(&self, mut frames: Frames, mut cost: Duration, sender: &mpsc::Sender<String>) -> ApiError {
        let (mut revisions, mut usage) = (self.page.world.revisions(), self.page.usage.subscribe());
        // The world can have changed since the first frame.
        revisions.mark_changed();
        let mut cost_before = Duration::ZERO;
        loop {
            let parts = budget_parts(&self.page.open_streams(), &self.tenant);
            // One frame can seem costly because its thread had to wait for a processor.
            sleep(pause(cost.min(cost_before), parts)).await;
            cost_before = cost;
            tokio::select! {
                _ = revisions.changed() => {}
                _ = usage.changed() => {}
                () = sleep(PAGE_IDLE_PERIOD) => {}
            }
            revisions.mark_unchanged();
            usage.mark_unchanged();
            let frame;
            (frames, frame, cost) = match self.next_frame(frames).await {
                Ok(next) => next,
                Err(error) => return error,
            };
            if frame.len() > EMPTY_FRAME_FIELDS {
                let _ = sender.send(text_of(frame)).await;
            }
        }
    }

    /// Sends the status of the servers, and signs of life. Returns when this server has been out of date for too long.
    async fn send_status(&self, has_overview: bool, sender: &mpsc::Sender<String>) -> ApiError {
        let page = &self.page;
        let (mut sent, mut sent_at, mut current_at) = (None, Instant::now(), Instant::now());
        loop {
            let status = match (has_overview, self.viewer.sees_servers()) {
                (false, _) => None,
                (true, false) => Some(Value::Null),
                (true, true) => Some(page.servers().await),
            };
            if status != sent || sent_at.elapsed() >= PAGE_IDLE_PERIOD {
                let mut frame = empty_frame(page.world.revision(), page.registry.environment().now().seconds);
                let news = status.clone().filter(|_| status != sent);
                frame.extend(news.map(|status| ("cluster".to_owned(), status)));
                let _ = sender.send(text_of(frame)).await;
                (sent, sent_at) = (status, Instant::now());
            }
            if (page.is_current)() {
                current_at = Instant::now();
            } else if current_at.elapsed() >= PAGE_UNREADY_PATIENCE {
                return ApiError::unavailable("no leader keeps this server up to date; try another server");
            }
            sleep(PAGE_STATUS_PERIOD).await;
        }
    }

    /// Keeps the use of the nodes fresh while the stream shows it. Never ends.
    async fn read_usage(&self, has_overview: bool) {
        if !has_overview {
            return pending().await;
        }
        loop {
            if self.viewer.may_list(&Node::INFO, "") {
                self.page.refresh_usage().await;
            }
            sleep(PAGE_STATUS_PERIOD).await;
        }
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let mut streams = self.page.open_streams();
        if let Some(count) = streams.get_mut(&self.tenant) {
            *count -= 1;
        }
        streams.retain(|_, count| *count > 0);
    }
}

/// Counts a new stream of a tenant. Other tenants cannot lock an administrator out.
pub(super) fn admit(streams: &mut BTreeMap<String, usize>, tenant: &str, is_admin: bool) -> Result<(), ApiError> {
    let message = if streams.get(tenant).is_some_and(|own| *own >= PAGE_STREAMS_PER_USER_MAX) {
        format!("too many requests: {tenant:?} has {PAGE_STREAMS_PER_USER_MAX} open views; close a tab")
    } else if !is_admin && streams.values().sum::<usize>() >= PAGE_STREAMS_MAX {
        format!("too many requests: this server has {PAGE_STREAMS_MAX} open views; try another server")
    } else {
        *streams.entry(tenant.to_owned()).or_default() += 1;
        return Ok(());
    };
    Err(ApiError::too_many_requests(message, PAGE_WAIT_MAX))
}

/// Returns the divisor of the budget for one stream of a tenant. Tenants get equal shares, and a tenant's streams divide its share.
pub(super) fn budget_parts(streams: &BTreeMap<String, usize>, tenant: &str) -> usize {
    streams.len() * streams.get(tenant).copied().unwrap_or(1)
}

/// Returns the pause after a frame that took `cost`, for a stream that has one of `parts` parts of the budget.
pub(super) fn pause(cost: Duration, parts: usize) -> Duration {
    let factor = PAGE_PAUSE_FACTOR.saturating_mul(u32::try_from(parts).unwrap_or(u32::MAX));
    cost.saturating_mul(factor).clamp(PAGE_PAUSE_MIN, PAGE_PAUSE_MAX)
}

fn text_of(frame: Frame) -> String {
    Value::Object(frame).to_string()
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "`PermissionEnd::limit` takes such a function"
)]
fn last_frame(error: ApiError) -> String {
    json!({"end": {"code": error.http_code(), "message": error.message()}}).to_string()
}
