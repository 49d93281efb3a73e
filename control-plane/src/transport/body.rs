//! Limits how slowly and how much of a request's body a client may send (invariant I9).
//!
//! A started message must arrive in time. Unfinished messages have a size limit per connection and per port, because a
//! client could otherwise fill the memory with many messages that it never completes. Each caller gets only a part of the port's
//! limit, so that it cannot make the server refuse the messages of others.

use std::{
    hash::{BuildHasher, Hash, RandomState},
    net::IpAddr,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Buf, Bytes};
use http::{header, request::Parts};
use hyper::body::{Body, Frame, Incoming};
use tokio::time::Sleep;
use tonic::Status;
use trireme_logic::account_tokens::account_of_user;

use super::rest::ProxiedPath;
use crate::{
    auth::{Identity, Role},
    limits,
};

/// Size of the prefix of a gRPC message: compression flag and length.
const PREFIX_BYTES: usize = 5;

/// Limit for the bytes of unfinished messages.
#[derive(Debug)]
pub(super) struct Budget {
    held: AtomicUsize,
    most: usize,
    /// The limit of which this one is a part.
    whole: Option<Arc<Self>>,
}

impl Budget {
    pub(super) fn new(most: usize) -> Arc<Self> {
        Self::part_of(None, most)
    }

    fn part_of(whole: Option<Arc<Self>>, most: usize) -> Arc<Self> {
        let held = AtomicUsize::new(0);
        Arc::new(Self { held, most, whole })
    }

    fn take(&self, bytes: usize) -> bool {
        let before = self.held.fetch_add(bytes, Ordering::Relaxed);
        let fits = before.checked_add(bytes).is_some_and(|held| held <= self.most)
            && self.whole.as_ref().is_none_or(|whole| whole.take(bytes));
        if !fits {
            self.held.fetch_sub(bytes, Ordering::Relaxed);
        }
        fits
    }

    fn give_back(&self, bytes: usize) {
        self.held.fetch_sub(bytes, Ordering::Relaxed);
        if let Some(whole) = &self.whole {
            whole.give_back(bytes);
        }
    }
}

/// A limit of which each caller can use only a part.
#[derive(Debug)]
struct DividedBudget {
    parts: Vec<Arc<Budget>>,
    /// Keeps a caller from choosing the part of another one.
    hasher: RandomState,
}

impl DividedBudget {
    fn new(most: usize) -> Self {
        let whole = Budget::new(most);
        let part = |_| Budget::part_of(Some(Arc::clone(&whole)), most / limits::UNFINISHED_SHARES);
        Self {
            parts: (0..limits::UNFINISHED_COUNTERS).map(part).collect(),
            hasher: RandomState::new(),
        }
    }

    fn of(&self, caller: impl Hash) -> Arc<Budget> {
        let hash = self.hasher.hash_one(caller) as usize;
        Arc::clone(&self.parts[hash % self.parts.len()])
    }
}

/// Limits of one port, by the role of the caller.
#[derive(Debug)]
pub(super) struct PortBudgets {
    /// Limit of servers and administrators, and of all clients of other ports than the API port.
    pub(super) trusted: Arc<Budget>,
    nodes: DividedBudget,
    users: DividedBudget,
    strangers: DividedBudget,
}

impl PortBudgets {
    pub(super) fn new(most: usize) -> Arc<Self> {
        Arc::new(Self {
            trusted: Budget::new(most),
            nodes: DividedBudget::new(most),
            users: DividedBudget::new(most),
            strangers: DividedBudget::new(most.min(limits::STRANGERS_UNFINISHED_BYTES)),
        })
    }

    /// Returns the limit of a caller, or `None` for one without credentials.
    pub(super) fn of(&self, identity: &Identity) -> Option<Arc<Budget>> {
        match identity.role() {
            Role::Admin | Role::Server | Role::System => Some(Arc::clone(&self.trusted)),
            Role::Node => Some(self.nodes.of(identity.name())),
            Role::User => {
                // A user with the role `edit` can make any number of accounts in its namespace.
                let user = identity.user();
                let caller = account_of_user(user).map_or(user, |(namespace, _)| namespace);
                Some(self.users.of(caller))
            }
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
}

impl BodySender {
    pub(super) fn new(port: Arc<PortBudgets>, address: IpAddr) -> Self {
        Self {
            port,
            address,
            identified: Arc::default(),
        }
    }

    /// Counts the body against the limit of this caller. It has no effect after the body was read from.
    pub(super) fn identify(&self, identity: &Identity) {
        if let Some(budget) = self.port.of(identity) {
            let _ = self.identified.set(budget);
        }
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
}

impl Place {
    const BETWEEN: Self = Self::Prefix { bytes: 0, length: 0 };
}

/// A request body with limits.
pub(super) struct Paced {
    inner: Incoming,
    place: Place,
    held: Held,
    patience: Duration,
    /// Time by which the started message must be complete.
    deadline: Option<Pin<Box<Sleep>>>,
    /// The caller, until the body is first read from. `None` if the connection has identified it.
    sender: Option<BodySender>,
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
        Self {
            inner,
            place,
            held: Held { budgets, bytes: 0 },
            patience,
            deadline: None,
            sender: head.extensions.get::<BodySender>().cloned(),
        }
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
        self.held.budgets = Budgets([
            Budget::new(limits::STRANGER_REQUEST_BYTES),
            sender.port.strangers.of(sender.address),
        ]);
        self.held.take(limits::STRANGER_HEAD_BYTES)
    }

    /// Counts received bytes.
    fn note(&mut self, mut data: &[u8]) -> Result<(), Status> {
        while data.has_remaining() {
            match &mut self.place {
                Place::Prefix { bytes, length } => {
                    if *bytes == 0 {
                        // A message has started, so the one before it has been read.
                        self.deadline = None;
                        self.held.give_back();
                    }
                    let byte = data.get_u8();
                    if *bytes > 0 {
                        *length = *length << 8 | usize::from(byte);
                    }
                    *bytes += 1;
                    if *bytes == PREFIX_BYTES {
                        self.place = Place::Message { missing: *length };
                    }
                }
                Place::Message { missing } => {
                    let here = data.len().min(*missing);
                    data.advance(here);
                    *missing -= here;
                    self.held.take(here)?;
                }
                Place::Whole => {
                    self.held.take(data.len())?;
                    data = &[];
                }
                Place::PassedOn => data = &[],
            }
            if self.place == (Place::Message { missing: 0 }) {
                self.place = Place::BETWEEN;
                self.deadline = None;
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
        if let Err(status) = this.choose_budgets() {
            return Poll::Ready(Some(Err(status.into())));
        }
        match Pin::new(&mut this.inner).poll_frame(context) {
            Poll::Ready(Some(Ok(frame))) => Poll::Ready(Some(match frame.data_ref().map(|data| this.note(data)) {
                Some(Err(status)) => Err(status.into()),
                Some(Ok(())) | None => Ok(frame),
            })),
            Poll::Ready(Some(Err(error))) => Poll::Ready(Some(Err(error.into()))),
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Pending if matches!(this.place, Place::BETWEEN | Place::PassedOn) => Poll::Pending,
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
    use super::*;
    use crate::{auth::Peer, pki::Subject};

    fn budget_of(port: &PortBudgets, subject: Option<Subject>) -> Option<Arc<Budget>> {
        port.of(Peer::for_tests(subject).identity().expect("known"))
    }

    #[test]
    fn users_leave_room_for_each_other_and_for_nodes() {
        let part = 100;
        let port = PortBudgets::new(part * limits::UNFINISHED_SHARES);
        let (taken, others) = port.users.parts.split_at(limits::UNFINISHED_SHARES);
        for budget in taken {
            assert!(budget.take(part));
            assert!(!budget.take(1));
        }
        assert!(!others[0].take(1));
        for subject in [Subject::Admin, Subject::Node("n1".into())] {
            assert!(budget_of(&port, Some(subject)).expect("a limit").take(part));
        }
        taken[0].give_back(part);
        assert!(others[0].take(part));
        assert!(budget_of(&port, None).is_none());
    }
}
