//! Watch that resumes on another server, and still delivers each change once and in order (I3).
//!
//! A revision can contain several changes. So a broken stream is resumed from the last complete revision, and changes
//! of the next one that were already delivered are skipped.

use std::time::Duration;

use tokio::time::Instant;
use tonic::Streaming;
use trireme_proto::v1;
use trireme_proto::v1::watch_event::Type;

use crate::client::{Client, hinted, jittered, resources_on};
use crate::connection::Link;
use crate::error::ClientError;
use crate::limits;
use crate::outcome::{Verdict, judge};

/// An item of a watch.
#[derive(Debug, Clone, PartialEq)]
pub enum WatchItem {
    /// A change, or a bookmark.
    Event(Box<v1::WatchEvent>),
    /// The watch could not be resumed at its position. Discard the old state: the current objects follow as ADDED.
    Restarted,
}

/// An active watch. Dropping it ends it.
pub struct Watch {
    client: Client,
    request: v1::WatchRequest,
    stream: Option<(Streaming<v1::WatchEvent>, Link)>,
    position: Position,
    /// Time without a server after which the watch fails. `None` for never.
    patience: Option<Duration>,
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch")
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

/// Position of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Position {
    /// True if the watch started with the current objects.
    from_present: bool,
    /// Last complete revision. 0 while the initial objects are being delivered.
    complete: i64,
    /// Current revision, and the number of its delivered changes.
    partial: (i64, usize),
    /// Number of changes of `partial` that the current stream will repeat.
    to_skip: usize,
    /// True if anything was delivered since the start or the last restart.
    delivered: bool,
}

impl Position {
    fn new(revision: i64) -> Self {
        Self {
            from_present: revision == 0,
            complete: revision,
            partial: (0, 0),
            to_skip: 0,
            delivered: false,
        }
    }

    /// Prepares a new stream. Returns its start revision, and true if the watcher must discard its state.
    fn reopen(&mut self) -> (i64, bool) {
        if self.complete == 0 {
            let forget = self.delivered;
            *self = Self::new(0);
            return (0, forget);
        }
        self.to_skip = self.partial.1;
        (self.complete, false)
    }

    /// Handles a compacted position. Returns true if the watch can start again.
    fn history_is_gone(&mut self) -> bool {
        if self.from_present {
            *self = Self {
                delivered: true,
                ..Self::new(0)
            };
        }
        self.from_present
    }

    /// Processes an event. Returns true if it is new.
    fn accept(&mut self, event: &v1::WatchEvent) -> bool {
        if event.r#type() == Type::Bookmark {
            let in_initial = self.complete == 0 && !event.initial_events_end;
            if !in_initial && event.revision >= self.partial.0 {
                self.complete = self.complete.max(event.revision);
                self.partial = (0, 0);
                self.to_skip = 0;
            }
            return true;
        }
        self.delivered = true;
        if self.complete == 0 {
            return true;
        }
        if event.revision == self.partial.0 {
            if self.to_skip > 0 {
                self.to_skip -= 1;
                return false;
            }
            self.partial.1 += 1;
            return true;
        }
        self.complete = self.complete.max(self.partial.0);
        self.partial = (event.revision, 1);
        self.to_skip = 0;
        true
    }
}

impl Watch {
    /// Starts a watch at `request.resource_version`. With 0, the current objects come first.
    #[must_use]
    pub fn new(client: &Client, request: v1::WatchRequest) -> Self {
        let position = Position::new(request.resource_version);
        let patience = Some(limits::WATCH_PATIENCE);
        Self {
            client: client.clone(),
            request,
            stream: None,
            position,
            patience,
        }
    }

    /// Never fails because of unavailable servers. For long-running programs.
    #[must_use]
    pub fn patient(mut self) -> Self {
        self.patience = None;
        self
    }

    /// Waits for the next item. Cancel safe.
    ///
    /// # Errors
    /// Fails if a server refuses the watch, for example with [`ClientError::is_gone`] if the start revision was
    /// compacted. Unavailable servers cause an error only after a timeout.
    pub async fn next(&mut self) -> Result<WatchItem, ClientError> {
        let mut pause = limits::RETRY_PAUSE_MIN;
        let mut silent_since = Instant::now();
        loop {
            let failure = if self.stream.is_none() {
                match self.open().await {
                    Ok(false) => continue,
                    Ok(true) => return Ok(WatchItem::Restarted),
                    Err(failure) => failure,
                }
            } else {
                let open_since = Instant::now();
                let received = self.receive().await;
                // An open stream without changes is no outage.
                silent_since += open_since.elapsed();
                match received {
                    Ok(Some(event)) => return Ok(WatchItem::Event(event)),
                    Ok(None) => continue,
                    Err(failure) => failure,
                }
            };
            let (error, hint) = match failure {
                Failure::Refused(error) if error.is_gone() && self.position.history_is_gone() => continue,
                Failure::Refused(error) => return Err(error),
                Failure::MayPass(error) => (error, None),
                Failure::Overloaded(error, hint) => (error, Some(hint)),
            };
            if self.patience.is_some_and(|patience| silent_since.elapsed() > patience) {
                return Err(error);
            }
            tracing::debug!(%error, "the watch continues on another server");
            tokio::time::sleep(hint.map_or_else(|| jittered(pause), hinted)).await;
            pause = (pause * 2).min(limits::RETRY_PAUSE_MAX);
        }
    }

    /// Opens a stream. Returns true if the watcher must discard its state.
    async fn open(&mut self) -> Result<bool, Failure> {
        let link = self.client.connection().link().await.map_err(|error| {
            let untrusted = error.untrusted;
            let error = ClientError::Connect(error);
            if untrusted {
                Failure::Refused(error)
            } else {
                Failure::MayPass(error)
            }
        })?;
        let mut position = self.position.clone();
        let (revision, forget) = position.reopen();
        let request = v1::WatchRequest {
            resource_version: revision,
            // Bookmarks mark a revision as complete.
            allow_bookmarks: true,
            ..self.request.clone()
        };
        let mut stub = resources_on(&link);
        let opened = tokio::time::timeout(self.client.connection().config().request_timeout, stub.watch(request)).await;
        let response = match opened {
            Ok(Ok(response)) => response,
            Ok(Err(status)) => return Err(self.failed(&status, &link)),
            Err(_) => {
                self.client.connection().abandon(&link);
                let message = format!("{} did not respond", link.endpoint);
                return Err(Failure::MayPass(ClientError::Unavailable { message }));
            }
        };
        self.position = position;
        self.stream = Some((response.into_inner(), link));
        Ok(forget)
    }

    /// Reads the next event. Returns `None` for a repeated event or at the end of the stream.
    async fn receive(&mut self) -> Result<Option<Box<v1::WatchEvent>>, Failure> {
        let Some((stream, link)) = self.stream.as_mut() else {
            return Ok(None);
        };
        match stream.message().await {
            Ok(Some(event)) => Ok(self.position.accept(&event).then(|| Box::new(event))),
            // A server that shuts down ends its streams, so use another one.
            Ok(None) => {
                self.client.connection().abandon(link);
                self.stream = None;
                let message = "the server ended the watch".to_owned();
                Err(Failure::MayPass(ClientError::Unavailable { message }))
            }
            Err(status) => {
                let link = link.clone();
                self.stream = None;
                Err(self.failed(&status, &link))
            }
        }
    }

    fn failed(&self, status: &tonic::Status, link: &Link) -> Failure {
        if let Some(refused) = link.refused() {
            self.client.connection().abandon(link);
            return Failure::Refused(ClientError::Connect(refused));
        }
        match judge(status) {
            Verdict::Refused(error) => Failure::Refused(ClientError::Api(error)),
            Verdict::NotCarriedOut {
                message,
                retry_after: Some(hint),
                move_on: false,
            } => Failure::Overloaded(ClientError::Unavailable { message }, hint),
            Verdict::NotCarriedOut { message, .. } | Verdict::Unknown { message } => {
                self.client.connection().abandon(link);
                Failure::MayPass(ClientError::Unavailable { message })
            }
        }
    }
}

enum Failure {
    Refused(ClientError),
    MayPass(ClientError),
    /// Retry after this time.
    Overloaded(ClientError, Duration),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(revision: i64) -> v1::WatchEvent {
        v1::WatchEvent {
            r#type: Type::Modified.into(),
            revision,
            ..Default::default()
        }
    }

    fn bookmark(revision: i64, initial_events_end: bool) -> v1::WatchEvent {
        v1::WatchEvent {
            r#type: Type::Bookmark.into(),
            revision,
            initial_events_end,
            ..Default::default()
        }
    }

    #[test]
    fn resumes_in_the_middle_of_a_revision() {
        let mut position = Position::new(5);
        for revision in [6, 7, 7] {
            assert!(position.accept(&event(revision)));
        }
        assert_eq!(position.reopen(), (6, false));
        let news: Vec<bool> = [7, 7, 7, 8].into_iter().map(|r| position.accept(&event(r))).collect();
        assert_eq!(news, [false, false, true, true]);
        assert_eq!(position.reopen(), (7, false));
    }

    #[test]
    fn breaking_twice_in_one_revision_repeats_nothing() {
        let mut position = Position::new(5);
        assert!(position.accept(&event(6)));
        assert_eq!(position.reopen(), (5, false));
        assert!(!position.accept(&event(6)));
        assert!(position.accept(&event(6)));
        assert_eq!(position.reopen(), (5, false));
        let news: Vec<bool> = [6, 6, 6].into_iter().map(|r| position.accept(&event(r))).collect();
        assert_eq!(news, [false, false, true]);
    }

    #[test]
    fn a_bookmark_completes() {
        let mut position = Position::new(5);
        position.accept(&event(6));
        position.accept(&bookmark(9, false));
        assert_eq!(position.reopen(), (9, false));
        assert!(position.accept(&event(10)));
    }

    #[test]
    fn breaking_among_the_present_objects_restarts() {
        let mut position = Position::new(0);
        assert_eq!(position.reopen(), (0, false));
        position.accept(&event(3));
        assert_eq!(position.reopen(), (0, true));
        position.accept(&event(3));
        position.accept(&bookmark(4, true));
        assert_eq!(position.reopen(), (4, false));
    }

    #[test]
    fn lost_history_restarts_only_what_began_with_the_present() {
        let mut position = Position::new(0);
        position.accept(&bookmark(4, true));
        assert!(position.history_is_gone());
        assert_eq!(position.reopen(), (0, true));
        assert!(!Position::new(7).history_is_gone());
    }
}
