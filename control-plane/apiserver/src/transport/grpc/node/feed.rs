//! Sends assignments and the network state to a node in small, counted pieces (invariant I9).
//!
//! The generated service would keep a buffer of its largest message until the call ends, and HTTP/2 keeps all data until the node
//! reads it. So a feed encodes its messages itself, and has only a few pieces in the connection. No feed waits for another one.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::ready,
    hash::{BuildHasher, RandomState},
    sync::{Arc, Mutex, PoisonError, Weak},
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{
    Response, Status,
    codegen::{BoxFuture, Service},
    server::NamedService,
};
use trireme_auth::{Budget, CallerBudgets, Slot};
use trireme_base::{
    limits::{BODY_RETRY, FEED_PIECE_BYTES, FEED_PIECES_IN_FLIGHT, NODE_FEEDS_MAX, scaled::ENCODED_FEEDS_BYTES},
    status::ApiError,
};
use trireme_kv::limits::RESPONSE_STALL_TIMEOUT;
use trireme_proto::v1::node_agent_server::NodeAgentServer;

use super::NodeAgentService;
use crate::transport::grpc::resources::watch_wire::{answer, frame};

/// Body of a response, without the trailers.
type Pieces = BoxStream<'static, Result<Bytes, Status>>;

/// Response extension whose pieces replace the body.
#[derive(Clone)]
struct OwnBody(Arc<Mutex<Option<Pieces>>>);

/// Returns a response with these pieces. Only a [`NodeAgentRoute`] sends them.
pub(super) fn respond<T: Send + 'static>(pieces: Pieces) -> Response<BoxStream<'static, T>> {
    let mut response = Response::new(futures::stream::empty().boxed());
    let body = OwnBody(Arc::new(Mutex::new(Some(pieces))));
    response.extensions_mut().insert(body);
    response
}

/// The service as the router uses it.
#[derive(Clone)]
pub struct NodeAgentRoute(pub(super) NodeAgentServer<NodeAgentService>);

impl NamedService for NodeAgentRoute {
    const NAME: &'static str = <NodeAgentServer<NodeAgentService> as NamedService>::NAME;
}

impl Service<http::Request<tonic::body::Body>> for NodeAgentRoute {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        let response = self.0.call(request);
        Box::pin(async move { response.await.map(with_own_body) })
    }
}

fn with_own_body(mut response: http::Response<tonic::body::Body>) -> http::Response<tonic::body::Body> {
    let Some(OwnBody(body)) = response.extensions_mut().remove::<OwnBody>() else {
        return response;
    };
    let pieces = body.lock().unwrap_or_else(PoisonError::into_inner).take();
    pieces.map_or(response, answer)
}

/// Counts `bytes` among the unfinished messages of a node.
pub(super) fn count(budget: &Arc<Budget>, bytes: usize) -> Result<Slot, ApiError> {
    budget.slot_of(bytes).ok_or_else(|| {
        let message = "too many requests: the calls of nodes hold too much memory; close some";
        ApiError::too_many_requests(message, BODY_RETRY)
    })
}

/// Identifies the calls that replace each other.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FeedKey {
    pub(super) node: String,
    /// Keeps another agent from ending the calls of a deleted node.
    pub(super) installation: Option<String>,
    pub(super) method: &'static str,
}

/// The feeds of this server.
#[derive(Debug)]
pub struct Feeds {
    open: Mutex<Open>,
    /// Large messages that stay encoded while they are sent, by node.
    encoded: CallerBudgets,
}

#[derive(Debug, Default)]
struct Open {
    /// Tokens that end the feeds, the newest last.
    ends: BTreeMap<FeedKey, Vec<Weak<CancellationToken>>>,
    /// Number of entries at which the unused ones are removed.
    sweep_at: usize,
}

impl Default for Feeds {
    fn default() -> Self {
        Self {
            open: Mutex::default(),
            encoded: CallerBudgets::scaled(ENCODED_FEEDS_BYTES),
        }
    }
}

impl Feeds {
    /// Runs `work` until it ends, the node hangs up, or newer calls replace it. Returns its output, which counts in `budget`.
    pub(super) fn start<F>(&self, key: FeedKey, budget: Arc<Budget>, work: impl FnOnce(Feed) -> F) -> Pieces
    where
        F: Future<Output = Result<(), ApiError>> + Send + 'static,
    {
        let (feed, pieces) = Feed::new(budget, self.encoded.of(&key.node));
        let (sender, replaced) = (feed.sender.clone(), self.add(key));
        let work = Box::pin(work(feed));
        trireme_task::spawn(async move {
            let outcome = tokio::select! {
                outcome = work => outcome,
                () = sender.closed() => Ok(()),
                () = replaced.cancelled() => Err(ApiError::unavailable("newer calls of this node replace this one")),
            };
            if let Err(error) = outcome {
                // The agent repeats the call.
                let _ = sender.send(Err(error.into()));
            }
        });
        pieces
    }

    /// Notes a new feed, and ends the oldest beyond [`NODE_FEEDS_MAX`].
    fn add(&self, key: FeedKey) -> Arc<CancellationToken> {
        let is_open = |end: &Weak<CancellationToken>| end.strong_count() > 0;
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if open.ends.len() >= open.sweep_at {
            open.ends.retain(|_, ends| ends.iter().any(is_open));
            open.sweep_at = 2 * open.ends.len();
        }
        let ends = open.ends.entry(key).or_default();
        ends.retain(is_open);
        if ends.len() >= NODE_FEEDS_MAX
            && let Some(oldest) = ends.remove(0).upgrade()
        {
            oldest.cancel();
        }
        let end = Arc::new(CancellationToken::new());
        ends.push(Arc::downgrade(&end));
        end
    }
}

/// Sender of the messages of one call.
pub(super) struct Feed {
    sender: mpsc::UnboundedSender<Result<Bytes, Status>>,
    /// One permit for each piece that the connection has not sent.
    in_flight: Arc<Semaphore>,
    /// Counts these pieces.
    budget: Arc<Budget>,
    /// Counts a large message while it stays encoded.
    encoded: Arc<Budget>,
}

/// Data that keeps its permit until the connection has sent it.
struct Piece {
    data: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Feed {
    fn new(budget: Arc<Budget>, encoded: Arc<Budget>) -> (Self, Pieces) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let feed = Self {
            sender,
            in_flight: Arc::new(Semaphore::new(FEED_PIECES_IN_FLIGHT)),
            budget,
            encoded,
        };
        (feed, UnboundedReceiverStream::new(receiver).boxed())
    }

    /// Sends a message that holds little memory. It stays alive, uncounted, until the node has read it.
    pub(super) async fn send(&self, message: &impl Message) -> Result<(), ApiError> {
        let encoded = frame(message)?;
        self.send_frame(encoded, || ready(frame(message))).await
    }

    /// Sends an encoded message. If there is no room to keep it while the node reads, `again` encodes it anew for each piece.
    /// Fails if `again` returns other bytes.
    pub(super) async fn send_frame<F>(&self, encoded: Bytes, again: impl Fn() -> F) -> Result<(), ApiError>
    where
        F: Future<Output = Result<Bytes, ApiError>>,
    {
        let length = encoded.len();
        if length <= FEED_PIECE_BYTES {
            let permit = self.permit().await?;
            return self.hand_over(encoded, permit);
        }
        let keep = |encoded: Bytes| self.encoded.slot_of(length).map(|slot| (encoded, slot));
        let hasher = RandomState::new();
        let mut kept = keep(encoded.clone());
        let fingerprint = kept.is_none().then(|| hasher.hash_one(&encoded));
        drop(encoded);
        for start in (0..length).step_by(FEED_PIECE_BYTES) {
            let permit = self.permit().await?;
            let encoded = match &kept {
                Some((encoded, _)) => encoded.clone(),
                None => again().await?,
            };
            if kept.is_none() && fingerprint != Some(hasher.hash_one(&encoded)) {
                return Err(changed_while_sent());
            }
            let end = length.min(start + FEED_PIECE_BYTES);
            // A slice would keep the whole message.
            self.hand_over(Bytes::copy_from_slice(&encoded[start..end]), permit)?;
            if kept.is_none() {
                kept = keep(encoded);
            }
        }
        Ok(())
    }

    /// Waits until the connection has room for a piece.
    async fn permit(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        let permit = Arc::clone(&self.in_flight).acquire_owned();
        match tokio::time::timeout(RESPONSE_STALL_TIMEOUT, permit).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) | Err(_) => Err(ApiError::unavailable(
                "the node stopped reading the response; call again",
            )),
        }
    }

    fn hand_over(&self, data: Bytes, permit: OwnedSemaphorePermit) -> Result<(), ApiError> {
        let slot = Arc::new(count(&self.budget, data.len())?);
        let piece = slot.held_by(Piece { data, _permit: permit });
        let sent = self.sender.send(Ok(piece));
        sent.map_err(|_| ApiError::unavailable("the node has ended the call"))
    }
}

/// Returns the error for a message that cannot be encoded again with the same bytes.
pub(super) fn changed_while_sent() -> ApiError {
    ApiError::unavailable("an object changed while it was sent; call again")
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::FutureExt;
    use trireme_proto::v1::NetworkMessage;

    use super::*;

    const IN_FLIGHT_BYTES: usize = FEED_PIECES_IN_FLIGHT * FEED_PIECE_BYTES;

    fn large_message() -> NetworkMessage {
        let entry: Vec<u8> = (0..=250).cycle().take(5 * IN_FLIGHT_BYTES).collect();
        NetworkMessage {
            entries: vec![entry.into()],
            ..NetworkMessage::default()
        }
    }

    #[tokio::test]
    async fn a_large_message_arrives_with_and_without_room_to_keep_it() {
        let message = large_message();
        let expected = frame(&message).expect("encoded");
        for room in [0, expected.len()] {
            let (feed, mut pieces) = Feed::new(Budget::new(IN_FLIGHT_BYTES), Budget::new(room));
            let read = async {
                let mut received: Vec<u8> = Vec::new();
                while received.len() < expected.len() {
                    let piece = pieces.next().await.expect("open").expect("a piece");
                    received.extend_from_slice(&piece);
                }
                Ok::<_, ApiError>(received)
            };
            let ((), received) = tokio::try_join!(feed.send(&message), read).expect("sent");
            assert_eq!(Bytes::from(received), expected);
        }
    }

    #[tokio::test]
    async fn pieces_of_two_versions_are_never_mixed() {
        let version = |byte: u8| Bytes::from(vec![byte; IN_FLIGHT_BYTES]);
        let (feed, _pieces) = Feed::new(Budget::new(IN_FLIGHT_BYTES), Budget::new(0));
        let sent = feed.send_frame(version(1), || ready(Ok(version(2)))).await;
        sent.expect_err("changed");
    }

    #[tokio::test(start_paused = true)]
    async fn an_unread_feed_ends_and_its_pieces_count_until_they_are_dropped() {
        let budget = Budget::new(2 * IN_FLIGHT_BYTES);
        let (feed, pieces) = Feed::new(Arc::clone(&budget), Budget::new(0));
        feed.send(&large_message()).await.expect_err("stalled");
        assert!(budget.slot_of(IN_FLIGHT_BYTES).is_some());
        assert!(budget.slot_of(IN_FLIGHT_BYTES + 1).is_none());
        drop(pieces);
        assert!(budget.slot_of(2 * IN_FLIGHT_BYTES).is_some());
    }

    #[tokio::test]
    async fn newer_calls_of_the_same_agent_replace_the_oldest() {
        let feeds = Feeds::default();
        let start = |installation: &str| {
            let key = FeedKey {
                node: "n1".to_owned(),
                installation: Some(installation.to_owned()),
                method: "Network",
            };
            feeds.start(key, Budget::new(0), |_| pending())
        };
        let (other, mut oldest) = (start("second"), start("first"));
        let mut others: Vec<Pieces> = (0..NODE_FEEDS_MAX).map(|_| start("first")).collect();
        others.push(other);
        assert!(matches!(oldest.next().await, Some(Err(_))));
        assert!(others.iter_mut().all(|pieces| pieces.next().now_or_never().is_none()));
    }
}
