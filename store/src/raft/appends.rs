//! Pipeline of append requests from the leader to one follower.
//!
//! Requests are sent without waiting for earlier responses. One streaming call carries them, so requests and responses
//! keep their order. The number of requests in flight is limited. The call starts with the first request and ends with
//! the pipeline. After an error, the pipeline and its connection are dropped, and openraft starts a new one behind the
//! last acknowledged entry.
//!
//! The pipeline reads the requests itself, not the call. The call may outlive the pipeline for a while, and openraft
//! cannot start another pipeline while the requests are being read.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;
use trireme_kv::limits;
use trireme_proto::peer::v1 as proto;

use super::network::{self, CallError};
use super::types::{LogId, TypeConfig};
use super::wire::WireError;

/// Result of one append RPC.
pub(super) type AppendResult = Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Opens the streaming call to a follower.
pub(super) trait AppendTransport: Send {
    /// Starts a call. A failure to connect is its first response.
    fn open(&mut self) -> Result<Call, CallError>;

    /// Converts the error of a failed call for openraft. The connection must not be used again.
    fn failed(&mut self, error: CallError) -> RPCError<TypeConfig>;
}

/// Open streaming call.
pub(super) struct Call {
    /// Requests to send. It has room for [`limits::APPENDS_IN_FLIGHT`].
    pub(super) messages: mpsc::Sender<proto::AppendRequest>,
    /// One response for each request, in the same order.
    pub(super) answers: BoxStream<'static, Result<proto::AppendResponse, Status>>,
}

/// Entries covered by one append.
#[derive(Debug, Clone, Copy)]
struct Span {
    previous: Option<LogId>,
    last: Option<LogId>,
    /// Time that the follower may take for the response, after that to the previous append.
    timeout: Duration,
}

impl Span {
    fn answered(self, answer: proto::AppendResponse) -> Result<StreamAppendResult<TypeConfig>, WireError> {
        let Self { previous, last, .. } = self;
        match network::append_response(answer)? {
            AppendEntriesResponse::Conflict if previous.is_none() => Err(WireError::UnexpectedResponse(
                "a conflict before the first entry of the log",
            )),
            // A follower that accepts only a part cannot accept the following requests, which are already sent.
            AppendEntriesResponse::PartialSuccess(_) => Err(WireError::UnexpectedResponse("a partial success")),
            response => Ok(response.into_stream_result(previous, last)),
        }
    }
}

/// Returns the whole seconds that `records` take on the slowest link.
///
/// A timeout discards what was transferred, so an append that gets too little time is sent again for ever. The pings of
/// HTTP/2 find a dead connection earlier.
pub(super) fn transfer_time(records: &[Bytes]) -> Duration {
    let bytes: usize = records.iter().map(Bytes::len).sum();
    Duration::from_secs((bytes / limits::LINK_MIN_BYTES_PER_S) as u64)
}

/// Append pipeline to one follower.
pub(super) struct AppendPipeline<C, S> {
    carrier: C,
    /// `None` after the last request.
    requests: Option<S>,
    /// `None` before the first request.
    call: Option<Call>,
    /// Requests in flight, in order.
    under_way: VecDeque<Span>,
    /// Time that the follower may take for a response, without the transfer of the request.
    timeout: Duration,
    /// End of the time for the oldest request in flight.
    deadline: Instant,
}

/// Event of the pipeline.
enum Event {
    Request(AppendEntriesRequest<TypeConfig>),
    NoMoreRequests,
    Response(Option<Result<proto::AppendResponse, Status>>),
    Timeout,
}

impl<C, S> AppendPipeline<C, S>
where
    C: AppendTransport,
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
{
    pub(super) fn new(carrier: C, requests: S, timeout: Duration) -> Self {
        Self {
            carrier,
            requests: Some(requests),
            call: None,
            under_way: VecDeque::with_capacity(limits::APPENDS_IN_FLIGHT),
            timeout,
            deadline: Instant::now(),
        }
    }

    /// Responses for openraft. The stream ends after the first one that is not a success.
    pub(super) fn answers(self) -> impl Stream<Item = AppendResult> + Send + use<C, S> {
        futures::stream::unfold(Some(self), |appends| async move {
            let mut appends = appends?;
            let answer = appends.next().await?;
            let goes_on = matches!(answer, Ok(Ok(_)));
            Some((answer, goes_on.then_some(appends)))
        })
    }

    /// Next response; `None` once there are no more requests and all have a response.
    async fn next(&mut self) -> Option<AppendResult> {
        loop {
            let failure = match self.event().await? {
                Event::Request(request) => match self.send(request) {
                    Ok(()) => continue,
                    Err(failure) => failure,
                },
                Event::NoMoreRequests => {
                    self.requests = None;
                    continue;
                }
                Event::Response(Some(Ok(answer))) => return Some(self.answered(answer)),
                Event::Response(Some(Err(status))) => CallError::Failed(status.to_string()),
                Event::Response(None) => CallError::Failed("the follower has closed the append stream".into()),
                Event::Timeout => CallError::Timeout(self.next_timeout()),
            };
            return Some(Err(self.carrier.failed(failure)));
        }
    }

    /// Waits for the next event; `None` if there can be none.
    async fn event(&mut self) -> Option<Event> {
        let is_waiting = !self.under_way.is_empty();
        let has_room = self.under_way.len() < limits::APPENDS_IN_FLIGHT;
        if self.requests.is_none() && !is_waiting {
            return None;
        }
        let (requests, call) = (&mut self.requests, &mut self.call);
        let request = async {
            match requests {
                Some(requests) if has_room => requests.next().await.map_or(Event::NoMoreRequests, Event::Request),
                Some(_) | None => std::future::pending().await,
            }
        };
        let answer = async {
            match call {
                Some(call) => Event::Response(call.answers.next().await),
                None => std::future::pending().await,
            }
        };
        // Sending has priority, so that the follower has work while responses are handled.
        Some(tokio::select! {
            biased;
            event = request => event,
            event = answer => event,
            () = tokio::time::sleep_until(self.deadline), if is_waiting => Event::Timeout,
        })
    }

    fn send(&mut self, request: AppendEntriesRequest<TypeConfig>) -> Result<(), CallError> {
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        let call = match &mut self.call {
            Some(call) => call,
            None => self.call.insert(self.carrier.open()?),
        };
        let message = network::append_request(request);
        let timeout = self.timeout + transfer_time(&message.entries);
        if self.under_way.is_empty() {
            self.deadline = Instant::now() + timeout;
        }
        self.under_way.push_back(Span {
            previous,
            last,
            timeout,
        });
        // The channel has room for all requests in flight, so this fails only if the call has ended.
        let sent = call.messages.try_send(message);
        sent.map_err(|_| CallError::Failed("the append stream is closed".into()))
    }

    /// Timeout of the oldest request in flight.
    fn next_timeout(&self) -> Duration {
        self.under_way.front().map_or(self.timeout, |span| span.timeout)
    }

    /// Handles the response to the oldest request in flight.
    fn answered(&mut self, answer: proto::AppendResponse) -> AppendResult {
        let span = self.under_way.pop_front();
        self.deadline = Instant::now() + self.next_timeout();
        span.ok_or(WireError::UnexpectedResponse("a response without a request"))
            .and_then(|span| span.answered(answer))
            .map_err(|error| network::malformed(&error))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use futures::FutureExt;
    use openraft::entry::RaftEntry;
    use openraft::errors::{Timeout, Unreachable};
    use openraft::network::RPCTypes;
    use openraft::raft::StreamAppendError;
    use trireme_proto::peer::v1::append_response::Outcome;

    use super::super::types::{Command, LogEntry, Payload, Vote, log_id};
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(2);
    const MOST: usize = limits::APPENDS_IN_FLIGHT;

    /// Follower's side of a call.
    struct Follower {
        messages: mpsc::Receiver<proto::AppendRequest>,
        answers: mpsc::UnboundedSender<Result<proto::AppendResponse, Status>>,
    }

    impl Follower {
        /// Number of messages received since the last call.
        fn take(&mut self) -> usize {
            std::iter::from_fn(|| self.messages.try_recv().ok()).count()
        }

        fn answer(&self, outcome: Outcome) {
            let answer = proto::AppendResponse { outcome: Some(outcome) };
            self.answers.send(Ok(answer)).unwrap();
        }

        fn accept(&self) {
            self.answer(Outcome::Success(proto::Unit {}));
        }
    }

    /// Transport to a follower of the test, if it is reachable.
    #[derive(Clone, Default)]
    struct TestTransport(Arc<Mutex<Option<Follower>>>);

    impl TestTransport {
        fn follower(&self) -> Option<Follower> {
            self.0.lock().unwrap().take()
        }
    }

    impl AppendTransport for TestTransport {
        fn open(&mut self) -> Result<Call, CallError> {
            let (sender, messages) = mpsc::channel(MOST);
            let (answers, mut answered) = mpsc::unbounded_channel();
            *self.0.lock().unwrap() = Some(Follower { messages, answers });
            Ok(Call {
                messages: sender,
                answers: futures::stream::poll_fn(move |context| answered.poll_recv(context)).boxed(),
            })
        }

        fn failed(&mut self, error: CallError) -> RPCError<TypeConfig> {
            match error {
                CallError::Timeout(timeout) => RPCError::Timeout(Timeout {
                    action: RPCTypes::AppendEntries,
                    id: 1,
                    target: 2,
                    timeout,
                }),
                CallError::Failed(what) => RPCError::Unreachable(Unreachable::from_string(what)),
            }
        }
    }

    /// Append request with the entry `index`.
    fn append(index: u64) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: index.checked_sub(1).map(|before| log_id(1, before)),
            entries: vec![LogEntry::new(log_id(1, index), Payload::Blank)],
            leader_commit: None,
        }
    }

    /// Creates a stream that the test controls: target, requests and responses.
    fn begin() -> (
        TestTransport,
        mpsc::UnboundedSender<AppendEntriesRequest<TypeConfig>>,
        BoxStream<'static, AppendResult>,
    ) {
        let transport = TestTransport::default();
        let (sender, mut requests) = mpsc::unbounded_channel();
        let requests = futures::stream::poll_fn(move |context| requests.poll_recv(context));
        let answers = AppendPipeline::new(transport.clone(), requests, PATIENCE)
            .answers()
            .boxed();
        (transport, sender, answers)
    }

    /// Polls the stream once. Returns a response or its end; `None` if it waits.
    fn poll(answers: &mut BoxStream<'static, AppendResult>) -> Option<Option<AppendResult>> {
        // Otherwise Tokio's budget for a task would make the stream wait.
        tokio::task::unconstrained(answers.next()).now_or_never()
    }

    /// Matching index of the next response; `None` if there is none yet.
    fn matching(answers: &mut BoxStream<'static, AppendResult>) -> Option<u64> {
        let answer = poll(answers)?;
        Some(answer.unwrap().unwrap().unwrap().unwrap().index)
    }

    #[tokio::test(start_paused = true)]
    async fn appends_follow_each_other_up_to_the_bound_and_are_answered_in_order() {
        let (transport, requests, mut answers) = begin();
        assert_eq!(matching(&mut answers), None);
        assert!(transport.follower().is_none(), "an idle stream opens no connection");
        for index in 0..3 * MOST as u64 {
            requests.send(append(index)).unwrap();
        }
        assert_eq!(matching(&mut answers), None);
        let mut follower = transport.follower().unwrap();
        assert_eq!(follower.take(), MOST);
        for index in 0..3 * MOST as u64 {
            assert_eq!(matching(&mut answers), None);
            follower.accept();
            assert_eq!(matching(&mut answers), Some(index));
            assert_eq!(matching(&mut answers), None);
            let more = index < 2 * MOST as u64;
            assert_eq!(follower.take(), usize::from(more), "after answer {index}");
        }
        drop(requests);
        assert!(poll(&mut answers).unwrap().is_none(), "it ends with the requests");
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_under_way_at_the_end_is_answered() {
        let (transport, requests, mut answers) = begin();
        requests.send(append(0)).unwrap();
        requests.send(append(1)).unwrap();
        drop(requests);
        assert_eq!(matching(&mut answers), None);
        let follower = transport.follower().unwrap();
        follower.accept();
        follower.accept();
        assert_eq!(matching(&mut answers), Some(0));
        assert_eq!(matching(&mut answers), Some(1));
        assert!(poll(&mut answers).unwrap().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_refusal_ends_the_stream() {
        let higher = Vote::new(7, 3);
        for (outcome, expected) in [
            (
                Outcome::Conflict(proto::Unit {}),
                StreamAppendError::Conflict(log_id(1, 4)),
            ),
            (
                Outcome::HigherVote(super::super::wire::vote_to_wire(&higher)),
                StreamAppendError::HigherVote(higher),
            ),
        ] {
            let (transport, requests, mut answers) = begin();
            requests.send(append(5)).unwrap();
            requests.send(append(6)).unwrap();
            assert_eq!(matching(&mut answers), None);
            let follower = transport.follower().unwrap();
            follower.answer(outcome);
            let refused = poll(&mut answers).flatten().unwrap().unwrap();
            assert_eq!(refused, Err(expected));
            assert!(poll(&mut answers).unwrap().is_none());
            assert!(requests.is_closed(), "nothing more is drawn");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_breaks_says_so_and_lets_go_of_the_requests() {
        type Break = fn(Follower);
        let breaks: [(&str, Break); 5] = [
            ("quarantined", |follower| {
                follower.answers.send(Err(Status::unavailable("quarantined"))).unwrap();
            }),
            ("has closed", drop),
            ("`outcome`", |follower| {
                follower.answers.send(Ok(proto::AppendResponse::default())).unwrap();
            }),
            ("a partial success", |follower| {
                follower.answer(Outcome::PartialSuccess(proto::PartialSuccess { matching: None }));
            }),
            ("a conflict before", |follower| {
                follower.answer(Outcome::Conflict(proto::Unit {}));
            }),
        ];
        for (words, break_it) in breaks {
            let (transport, requests, mut answers) = begin();
            requests.send(append(0)).unwrap();
            assert_eq!(matching(&mut answers), None);
            break_it(transport.follower().unwrap());
            let error = poll(&mut answers).flatten().unwrap().unwrap_err();
            assert!(error.to_string().contains(words), "{words}: {error}");
            assert!(poll(&mut answers).unwrap().is_none());
            assert!(requests.is_closed());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_to_nothing_is_refused() {
        let (transport, requests, mut answers) = begin();
        requests.send(append(0)).unwrap();
        assert_eq!(matching(&mut answers), None);
        let follower = transport.follower().unwrap();
        follower.accept();
        follower.accept();
        assert_eq!(matching(&mut answers), Some(0));
        let error = poll(&mut answers).flatten().unwrap().unwrap_err();
        assert!(error.to_string().contains("a response without a request"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn silence_counts_only_while_an_answer_is_due() {
        let (transport, requests, mut answers) = begin();
        requests.send(append(0)).unwrap();
        assert_eq!(matching(&mut answers), None);
        let mut follower = transport.follower().unwrap();
        // The timeout of a request starts with the previous response.
        requests.send(append(1)).unwrap();
        assert_eq!(matching(&mut answers), None);
        assert_eq!(follower.take(), 2);
        tokio::time::advance(PATIENCE - Duration::from_millis(1)).await;
        follower.accept();
        assert_eq!(matching(&mut answers), Some(0));
        tokio::time::advance(PATIENCE - Duration::from_millis(1)).await;
        follower.accept();
        assert_eq!(matching(&mut answers), Some(1));
        // No response is outstanding, so there is no timeout.
        tokio::time::advance(100 * PATIENCE).await;
        assert_eq!(matching(&mut answers), None);
        requests.send(append(2)).unwrap();
        assert_eq!(matching(&mut answers), None);
        tokio::time::advance(PATIENCE).await;
        let error = answers.next().await.unwrap().unwrap_err();
        assert!(matches!(error, RPCError::Timeout(_)), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_append_gets_time_for_a_slow_link() {
        const TRANSFER: Duration = Duration::from_secs(10);
        let (transport, requests, mut answers) = begin();
        for index in 0..2 {
            let command = Command(vec![0_u8; 10 * limits::LINK_MIN_BYTES_PER_S].into());
            let mut large = append(index);
            large.entries = vec![LogEntry::new(log_id(1, index), Payload::Normal(command))];
            requests.send(large).unwrap();
        }
        requests.send(append(2)).unwrap();
        assert_eq!(matching(&mut answers), None);
        let mut follower = transport.follower().unwrap();
        for index in 0..2 {
            assert!(follower.take() > 0);
            tokio::time::advance(TRANSFER).await;
            assert_eq!(matching(&mut answers), None);
            follower.accept();
            assert_eq!(matching(&mut answers), Some(index));
            assert_eq!(matching(&mut answers), None);
        }
        // The small append gets only the usual time.
        let since = Instant::now();
        let error = answers.next().await.unwrap().unwrap_err();
        assert!(matches!(error, RPCError::Timeout(_)), "{error}");
        assert!(since.elapsed() < TRANSFER);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_is_dropped_lets_go_of_the_requests_and_ends_the_call() {
        let (transport, requests, mut answers) = begin();
        requests.send(append(0)).unwrap();
        assert_eq!(matching(&mut answers), None);
        let mut follower = transport.follower().unwrap();
        assert_eq!(follower.take(), 1);
        drop(answers);
        assert!(requests.is_closed());
        assert!(follower.messages.recv().await.is_none());
        assert!(follower.answers.is_closed());
    }
}
