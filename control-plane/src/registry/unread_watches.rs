//! Limits the watches whose client does not read (invariant I9).
//!
//! Each of them holds a slice of objects and their encoding. A user with too many cannot start further ones. Running watches go on.

use std::{
    hash::{BuildHasher, RandomState},
    sync::{Arc, Weak},
};

use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use trireme_logic::account_tokens::account_of_user;

use super::Registry;
use crate::{
    auth::{Identity, Role},
    limits::{BODY_RETRY, UNFINISHED_COUNTERS, UNREAD_WATCHES_MAX},
    status::ApiError,
};

/// Counts by its references: each further one is a watch that starts, or whose data is not sent yet.
type Counter = Arc<()>;

/// Counters of all users.
pub(super) struct UnreadWatches {
    counters: Vec<Counter>,
    /// Keeps a user from choosing the counter of another one.
    hasher: RandomState,
}

/// Permission to start one watch.
pub(crate) struct WatchTicket(Option<CountedWatch>);

struct CountedWatch {
    counter: Weak<()>,
    /// Counts the watch until its stream is first read from.
    starting: Option<Arc<Mark>>,
    /// The mark that the unsent pieces of the watch share.
    mark: Weak<Mark>,
}

/// Counts one watch while it lives.
struct Mark {
    _counter: Counter,
}

/// A piece of a watch. The connection drops it when it is sent.
struct MarkedPiece {
    bytes: Bytes,
    _mark: Arc<Mark>,
}

impl AsRef<[u8]> for MarkedPiece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Default for UnreadWatches {
    fn default() -> Self {
        Self {
            counters: std::iter::repeat_with(Counter::default)
                .take(UNFINISHED_COUNTERS)
                .collect(),
            hasher: RandomState::new(),
        }
    }
}

impl UnreadWatches {
    fn ticket(&self, user: &str) -> Result<WatchTicket, ApiError> {
        // A user with the role `edit` can make any number of accounts in its namespace.
        let caller = account_of_user(user).map_or(user, |(namespace, _)| namespace);
        let counter = &self.counters[self.hasher.hash_one(caller) as usize % self.counters.len()];
        if Arc::strong_count(counter) > UNREAD_WATCHES_MAX {
            let message =
                format!("too many requests: {UNREAD_WATCHES_MAX} watches are starting or unread; read or close them");
            return Err(ApiError::too_many_requests(message, BODY_RETRY));
        }
        let mark = Arc::new(Mark {
            _counter: Arc::clone(counter),
        });
        Ok(WatchTicket(Some(CountedWatch {
            counter: Arc::downgrade(counter),
            mark: Arc::downgrade(&mark),
            starting: Some(mark),
        })))
    }
}

impl Registry {
    /// Lets a caller start a watch. Only users have a limit.
    ///
    /// # Errors
    /// `TooManyRequests`.
    pub(crate) fn watch_ticket(&self, identity: &Identity) -> Result<WatchTicket, ApiError> {
        if identity.role() == Role::User {
            self.unread_watches.ticket(identity.user())
        } else {
            Ok(WatchTicket(None))
        }
    }
}

impl WatchTicket {
    /// Counts the watch whenever one of its pieces is not sent yet.
    pub(crate) fn count<E: 'static>(
        self,
        mut pieces: BoxStream<'static, Result<Bytes, E>>,
    ) -> BoxStream<'static, Result<Bytes, E>> {
        let Some(mut watch) = self.0 else {
            return pieces;
        };
        stream::poll_fn(move |context| {
            let polled = pieces.poll_next_unpin(context).map_ok(|bytes| watch.marked(bytes));
            drop(watch.starting.take());
            polled
        })
        .boxed()
    }
}

impl CountedWatch {
    fn marked(&mut self, bytes: Bytes) -> Bytes {
        let mark = self.mark.upgrade().unwrap_or_else(|| {
            Arc::new(Mark {
                _counter: self.counter.upgrade().unwrap_or_default(),
            })
        });
        self.mark = Arc::downgrade(&mark);
        Bytes::from_owner(MarkedPiece { bytes, _mark: mark })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_watch_counts_once_while_its_pieces_are_held() {
        let watches = UnreadWatches::default();
        let (mut open, mut held) = (Vec::new(), Vec::new());
        for number in 0..UNREAD_WATCHES_MAX {
            let ticket = watches.ticket(&format!("system:serviceaccount:shop:a{number}"));
            let pieces = stream::repeat(Ok::<_, ()>(Bytes::from_static(b"a"))).boxed();
            let mut pieces = ticket.expect("there is room").count(pieces);
            held.push([pieces.next().await, pieces.next().await]);
            open.push(pieces);
        }
        assert!(watches.ticket("system:serviceaccount:shop:b").is_err());
        held.truncate(UNREAD_WATCHES_MAX - 1);
        assert!(watches.ticket("system:serviceaccount:shop:b").is_ok());
        assert_eq!(open.len(), UNREAD_WATCHES_MAX);
    }
}
