//! Limits how slowly and how much of a request's body a client may send (invariant I9).
//!
//! A started message must arrive in time. Unfinished messages have a size limit per connection and per port, because a
//! client could otherwise fill the memory with many messages that it never completes. Each caller gets only a part of the port's
//! limit, so that it cannot make the server refuse the messages of others.

use std::{
    future::poll_fn,
    net::IpAddr,
    pin::{Pin, pin},
    sync::{Arc, OnceLock, Weak},
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Buf, Bytes};
use http::{header, request::Parts};
use hyper::body::{Body, Frame, Incoming};
use tokio::time::Sleep;
use tonic::Status;
use trireme_auth::{Budget, CallerBudgets, Identity, Role, Slot, tenant_of};
use trireme_base::{
    limits,
    limits::{scaled, scaled::Shares},
    status::ApiError,
};

use super::{
    heads::head_bytes,
    items::{ItemCounter, Nesting},
    rest::ProxiedPath,
};

/// Size of the prefix of a gRPC message: compression flag and length.
const PREFIX_BYTES: usize = 5;

/// Limits of one port, by the role of the caller.
#[derive(Debug)]
pub(super) struct PortBudgets {
    /// Limit of servers and administrators, and of all clients of a port without TLS.
    pub(super) trusted: Arc<Budget>,
    nodes: CallerBudgets,
    users: CallerBudgets,
    /// Requests without credentials that do not count for `strangers`, by address. Joins and sign-ins get through with them.
    first_requests: CallerBudgets,
    strangers: CallerBudgets,
    /// Requests that wait for the check of their token, by address.
    token_checks: CallerBudgets,
}

impl PortBudgets {
    pub(super) fn new(most: usize) -> Arc<Self> {
        let divided = |shares: Shares| CallerBudgets::scaled(shares.at_most(most));
        Arc::new(Self {
            trusted: Budget::new(most),
            nodes: divided(scaled::NODES_UNFINISHED_BYTES),
            users: divided(scaled::USERS_UNFINISHED_BYTES),
            first_requests: CallerBudgets::new(limits::ADDRESS_UNFINISHED_REQUESTS, None),
            strangers: divided(scaled::STRANGERS_UNFINISHED_BYTES),
            token_checks: CallerBudgets::new(limits::ADDRESS_TOKEN_CHECKS_MAX, None),
        })
    }

    /// Returns the limit of a caller, or `None` for one without credentials.
    pub(super) fn of(&self, identity: &Identity) -> Option<Arc<Budget>> {
        match identity.role() {
            Role::Admin | Role::Server | Role::System => Some(Arc::clone(&self.trusted)),
            Role::Node => Some(self.nodes.of(identity.name())),
            Role::User => Some(self.users.of(tenant_of(identity.user(), false))),
            Role::Anonymous => None,
        }
    }
}

/// Caller of a request on a connection without a certificate. It is a stranger until the router identifies it.
#[derive(Debug, Clone)]
pub(super) struct BodySender {
    port: Arc<PortBudgets>,
    address: IpAddr,
    identified: Arc<OnceLock<Arc<Budget>>>,
    /// Limit of the first identified caller of the connection.
    first_identified: Arc<OnceLock<Arc<Budget>>>,
}

impl BodySender {
    /// Returns the caller of a connection. The first identified request identifies it.
    pub(super) fn new(port: Arc<PortBudgets>, address: IpAddr) -> Self {
        let identified: Arc<OnceLock<Arc<Budget>>> = Arc::default();
        Self {
            port,
            address,
            first_identified: Arc::clone(&identified),
            identified,
        }
    }

    /// Returns the caller of a new request on this connection.
    pub(super) fn of_request(&self) -> Self {
        Self {
            identified: Arc::default(),
            ..self.clone()
        }
    }

    /// Counts the body against the limit of this caller. It has no effect after the body was read from.
    pub(super) fn identify(&self, identity: &Identity) {
        if let Some(budget) = self.port.of(identity) {
            let _ = self.first_identified.set(Arc::clone(&budget));
            let _ = self.identified.set(budget);
        }
    }

    /// Returns the limit of the caller, as far as it is known.
    pub(super) fn budget(&self) -> Arc<Budget> {
        let identified = self.identified.get().cloned();
        identified.unwrap_or_else(|| self.port.strangers.of(self.address))
    }

    /// Runs the check of the caller's token. A check that has to wait counts for the address, because its request holds memory.
    pub(super) async fn check_token<T>(&self, check: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
        let mut check = pin!(check);
        if let Poll::Ready(outcome) = poll_fn(|context| Poll::Ready(check.as_mut().poll(context))).await {
            return outcome;
        }
        let Some(_slot) = self.port.token_checks.of(self.address).slot() else {
            let message = "too many requests of this address wait for the check of their token; send fewer at a time";
            return Err(ApiError::too_many_requests(message, limits::BODY_RETRY));
        };
        check.await
    }
}

/// Limits that a request counts against: its connection's and its port's.
#[derive(Debug, Clone)]
pub(super) struct Budgets(pub(super) [Arc<Budget>; 2]);

/// Bytes of the last, unfinished message of a request. Dropping this returns them.
#[derive(Debug)]
struct Held {
    budgets: Budgets,
    bytes: usize,
}

impl Held {
    fn take(&mut self, bytes: usize) -> Result<(), Status> {
        let Budgets([connection, port]) = &self.budgets;
        let too_much = |whose: &str| {
            Status::resource_exhausted(format!(
                "{whose} has too many unfinished messages: send fewer at a time"
            ))
        };
        if !connection.take(bytes) {
            return Err(too_much("the connection"));
        }
        if !port.take(bytes) {
            connection.give_back(bytes);
            return Err(too_much("the server"));
        }
        self.bytes += bytes;
        Ok(())
    }

    /// Counts `bytes` in all, unless more are counted already.
    fn grow_to(&mut self, bytes: usize) -> Result<(), Status> {
        if bytes > self.bytes {
            self.take(bytes - self.bytes)
        } else {
            Ok(())
        }
    }

    fn give_back(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        self.budgets.0.iter().for_each(|budget| budget.give_back(bytes));
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.give_back();
    }
}

/// Position in a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// In the prefix of a message, with the number of received bytes and the length so far.
    Prefix { bytes: usize, length: usize },
    /// In a message, with the number of missing bytes.
    Message { missing: usize },
    /// In a body that is not gRPC, and therefore one message.
    Whole,
    /// In a body that is passed on to a pod while it arrives. It takes any time, and is never held as a whole.
    PassedOn,
    /// After the only message of a call.
    End,
}

impl Place {
    const BETWEEN: Self = Self::Prefix { bytes: 0, length: 0 };
}

/// The messages that the caller of a gRPC method can send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Messages {
    /// One. The decoder keeps it until the body ends, so no further one may take its place in the limits.
    One,
    /// Frames of a log or of a stream into a pod. Each can wait for a slow reader, together with its unknown fields.
    Frames,
    /// Any number in a call that a node keeps open. The decoder keeps the buffer of the largest, so that one counts until the end.
    Lasting,
    /// Any number, each within the limit of the service.
    Many,
}

impl Messages {
    fn of_call(path: &str) -> Self {
        match path.strip_prefix("/trireme.v1.") {
            Some("NodeAgent/SendLogs" | "NodeAgent/ServeStream" | "Resources/OpenStream") => Self::Frames,
            Some("NodeAgent/Session" | "NodeAgent/Network") => Self::Lasting,
            Some("ServerInternal/OpenNodeStream" | "Upgrades/BeginUpgrade") => Self::Many,
            None if !path.starts_with("/grpc.health.") => Self::Many,
            _ => Self::One,
        }
    }
}

/// Keeps a request within its caller's limits until the response begins.
#[derive(Debug)]
pub(super) struct Receipt {
    /// Estimated memory of the request without its body, in bytes.
    head_bytes: usize,
    /// Set when the handler begins to wait for the body, which may never come.
    head: OnceLock<Held>,
    /// The last message of a dropped body. A gRPC handler drops the body, and then waits with the message.
    message: OnceLock<Held>,
}

/// A request body with limits.
pub(super) struct Paced {
    inner: Incoming,
    place: Place,
    messages: Messages,
    /// `None` if the items of the messages have no limit.
    nesting: Option<Nesting>,
    /// Counter of the started message, if that is large.
    items: Option<ItemCounter>,
    /// Received bytes of the newest gRPC message.
    message_bytes: usize,
    held: Held,
    patience: Duration,
    /// True while a call waits for the message that names its request. Without a deadline it would outlive the caller's certificate.
    awaits_request: bool,
    /// Time by which that message, or a started one, must be complete.
    deadline: Option<Pin<Box<Sleep>>>,
    /// The caller, until the body is first read from. `None` if the connection has identified it.
    sender: Option<BodySender>,
    /// Set for a stranger's request that has room whatever other addresses send.
    first_request: Option<Slot>,
    receipt: Weak<Receipt>,
}

impl Drop for Paced {
    fn drop(&mut self) {
        if let Some(receipt) = self.receipt.upgrade() {
            let (budgets, bytes) = (self.held.budgets.clone(), std::mem::take(&mut self.held.bytes));
            let _ = receipt.message.set(Held { budgets, bytes });
        }
    }
}

impl Paced {
    pub(super) fn new(inner: Incoming, head: &Parts, budgets: Budgets, patience: Duration) -> Self {
        let kind = head.headers.get(header::CONTENT_TYPE);
        let place = if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
            Place::BETWEEN
        } else if ProxiedPath::parse(head.uri.path()).is_some() {
            Place::PassedOn
        } else {
            Place::Whole
        };
        let messages = Messages::of_call(head.uri.path());
        let begins_with_request = matches!(
            head.uri.path(),
            "/trireme.v1.Resources/OpenStream" | "/trireme.v1.Upgrades/BeginUpgrade"
        );
        Self {
            inner,
            place,
            messages,
            awaits_request: messages == Messages::One || begins_with_request,
            nesting: Nesting::of_call(head.uri.path()),
            items: None,
            message_bytes: 0,
            held: Held { budgets, bytes: 0 },
            patience,
            deadline: None,
            sender: head.extensions.get::<BodySender>().cloned(),
            first_request: None,
            receipt: Weak::new(),
        }
    }

    /// Counts the head and the last message of an identified caller until the result is dropped, too.
    pub(super) fn receipt(&mut self, head: &Parts) -> Arc<Receipt> {
        let receipt = Arc::new(Receipt {
            // `CountedHead` counts the rest of a larger head.
            head_bytes: limits::OPEN_REQUEST_BYTES + head_bytes(head).min(limits::ORDINARY_HEAD_BYTES),
            head: OnceLock::new(),
            message: OnceLock::new(),
        });
        self.receipt = Arc::downgrade(&receipt);
        receipt
    }

    /// Counts the head of the request, once.
    fn count_head(&self) -> Result<(), Status> {
        if let Some(receipt) = self.receipt.upgrade()
            && receipt.head.get().is_none()
        {
            let budgets = self.held.budgets.clone();
            let mut held = Held { budgets, bytes: 0 };
            held.take(receipt.head_bytes)?;
            let _ = receipt.head.set(held);
        }
        Ok(())
    }

    /// Chooses the limits of the caller, before the first byte is counted.
    fn choose_budgets(&mut self) -> Result<(), Status> {
        let Some(sender) = self.sender.take() else {
            return Ok(());
        };
        if let Some(budget) = sender.identified.get() {
            self.held.budgets.0[1] = Arc::clone(budget);
            return Ok(());
        }
        // A stranger has no use for a stream of messages, and its body must arrive in time even if it never begins.
        if self.place != Place::PassedOn {
            self.place = Place::Whole;
        }
        // Its message is small, and many nodes can join from one address.
        self.receipt = Weak::new();
        self.first_request = sender.port.first_requests.of(sender.address).slot();
        let of_port = if self.first_request.is_some() {
            Budget::new(limits::STRANGER_REQUEST_BYTES)
        } else {
            sender.port.strangers.of(sender.address)
        };
        self.held.budgets = Budgets([Budget::new(limits::STRANGER_REQUEST_BYTES), of_port]);
        self.held.take(limits::STRANGER_HEAD_BYTES)
    }

    /// Counts received bytes.
    fn note(&mut self, mut data: &[u8]) -> Result<(), Status> {
        while data.has_remaining() {
            match &mut self.place {
                Place::Prefix { bytes, length } => {
                    if *bytes == 0 {
                        // A message has started, so the one before it has been read.
                        self.message_bytes = 0;
                        if self.messages != Messages::Lasting {
                            self.held.give_back();
                        }
                    }
                    let byte = data.get_u8();
                    if *bytes > 0 {
                        *length = *length << 8 | usize::from(byte);
                    }
                    *bytes += 1;
                    if *bytes == PREFIX_BYTES {
                        let missing = *length;
                        if self.messages == Messages::Frames && missing > limits::STREAM_FRAME_MAX_BYTES {
                            return Err(Status::invalid_argument(format!(
                                "the frame has more than {} bytes; send smaller ones",
                                limits::STREAM_FRAME_MAX_BYTES
                            )));
                        }
                        self.items = self.nesting.and_then(|nesting| ItemCounter::new(nesting, missing));
                        self.place = Place::Message { missing };
                    }
                }
                Place::Message { missing } => {
                    let here = data.len().min(*missing);
                    if self.items.as_mut().is_some_and(|items| !items.accepts(&data[..here])) {
                        return Err(Status::invalid_argument(format!(
                            "the message has more than {} items; send fewer at a time",
                            limits::MESSAGE_ITEMS_MAX
                        )));
                    }
                    data.advance(here);
                    *missing -= here;
                    self.message_bytes += here;
                    self.held.grow_to(self.message_bytes)?;
                }
                Place::Whole => {
                    self.held.take(data.len())?;
                    data = &[];
                }
                Place::PassedOn => data = &[],
                Place::End => return Err(Status::invalid_argument("this call takes only one message")),
            }
            if self.place == (Place::Message { missing: 0 }) {
                if self.messages == Messages::One {
                    // The handler begins at the end of the body, so the deadline stays.
                    self.place = Place::End;
                } else {
                    (self.place, self.awaits_request, self.deadline) = (Place::BETWEEN, false, None);
                }
            }
        }
        Ok(())
    }
}

impl Body for Paced {
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        if let Err(status) = this.choose_budgets().and_then(|()| this.count_head()) {
            return Poll::Ready(Some(Err(status.into())));
        }
        match Pin::new(&mut this.inner).poll_frame(context) {
            Poll::Ready(Some(Ok(frame))) => Poll::Ready(Some(match frame.data_ref().map(|data| this.note(data)) {
                Some(Err(status)) => Err(status.into()),
                Some(Ok(())) | None => Ok(frame),
            })),
            Poll::Ready(Some(Err(error))) => Poll::Ready(Some(Err(error.into()))),
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Pending if this.place == Place::PassedOn => Poll::Pending,
            Poll::Pending if this.place == Place::BETWEEN && !this.awaits_request => Poll::Pending,
            Poll::Pending => {
                let patience = this.patience;
                let deadline = this
                    .deadline
                    .get_or_insert_with(|| Box::pin(tokio::time::sleep(patience)));
                deadline.as_mut().poll(context).map(|()| {
                    let status = Status::deadline_exceeded("the request's message did not come in time");
                    Some(Err(status.into()))
                })
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> hyper::body::SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt;
    use trireme_auth::Peer;
    use trireme_base::status::Reason;
    use trireme_pki::Subject;

    use super::*;

    fn budget_of(port: &PortBudgets, subject: Option<Subject>) -> Option<Arc<Budget>> {
        port.of(Peer::for_tests(subject).identity().expect("known"))
    }

    #[test]
    fn only_streaming_methods_take_several_messages() {
        use prost::Message;
        let set = prost_types::FileDescriptorSet::decode(trireme_proto::FILE_DESCRIPTOR_SET).expect("descriptors");
        for file in set.file.iter().filter(|file| file.package() == "trireme.v1") {
            for service in &file.service {
                for method in &service.method {
                    let path = format!("/trireme.v1.{}/{}", service.name(), method.name());
                    let is_stream = Messages::of_call(&path) != Messages::One;
                    assert_eq!(is_stream, method.client_streaming(), "{path}");
                }
            }
        }
        assert_eq!(Messages::of_call("/grpc.health.v1.Health/Check"), Messages::One);
    }

    #[test]
    fn the_largest_message_of_a_session_counts_until_it_ends() {
        assert_eq!(Messages::of_call("/trireme.v1.NodeAgent/Session"), Messages::Lasting);
        let node = Budget::new(100);
        let budgets = Budgets([Budget::new(100), Arc::clone(&node)]);
        let mut held = Held { budgets, bytes: 0 };
        for bytes in [60, 100, 1] {
            held.grow_to(bytes).expect("it fits");
        }
        assert!(node.slot().is_none());
        drop(held);
        assert!(node.slot_of(100).is_some());
    }

    #[test]
    fn only_checks_that_wait_count_for_the_address() {
        let sender = BodySender::new(PortBudgets::new(0), IpAddr::from([192, 0, 2, 1]));
        let slow = || sender.check_token(pending::<Result<(), ApiError>>());
        let mut waiting = Vec::new();
        for _ in 0..limits::ADDRESS_TOKEN_CHECKS_MAX {
            let mut check = Box::pin(slow());
            assert!(check.as_mut().now_or_never().is_none());
            waiting.push(check);
        }
        let refused = slow().now_or_never().expect("done").expect_err("refused");
        assert_eq!(refused.reason(), Reason::TooManyRequests);
        let quick = sender.check_token(ready(Ok(())));
        assert!(quick.now_or_never().expect("done").is_ok());
        drop(waiting);
        assert!(slow().now_or_never().is_none());
    }

    #[test]
    fn a_request_identifies_its_connection_but_no_other_request() {
        let port = PortBudgets::new(0);
        let connection = BodySender::new(Arc::clone(&port), IpAddr::from([192, 0, 2, 1]));
        let admin = Peer::for_tests(Some(Subject::Admin));
        connection.of_request().identify(admin.identity().expect("known"));
        assert!(Arc::ptr_eq(&connection.budget(), &port.trusted));
        assert!(!Arc::ptr_eq(&connection.of_request().budget(), &port.trusted));
    }

    #[test]
    fn users_leave_room_for_each_other_and_for_nodes() {
        let part = 100;
        let port = PortBudgets::new(part * limits::UNFINISHED_SHARES);
        let user = port.users.of("ann");
        assert!(user.take(part));
        assert!(!user.take(1));
        let others = (0..1_000).filter(|number| port.users.of(number).take(part));
        assert_eq!(others.count(), limits::UNFINISHED_SHARES - 1);
        for subject in [Subject::Admin, Subject::Node("n1".into())] {
            assert!(budget_of(&port, Some(subject)).expect("a limit").take(part));
        }
        user.give_back(part);
        assert!(user.take(part));
        assert!(budget_of(&port, None).is_none());
    }
}
