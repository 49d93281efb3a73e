//! One object state in a watch event. Each encoding is produced once and shared.

use std::{
    ops::Deref,
    sync::{Mutex, PoisonError, Weak},
};

use bytes::Bytes;
use trireme_base::status::ApiError;
use trireme_proto::v1::Encoding;

use super::{
    Stored,
    shared_events::{EventKey, SharedEvents},
};

/// An object state with its encodings.
pub struct WatchObject {
    stored: Stored,
    /// `None` for a state that only one watch delivers.
    shared: Option<Shared>,
}

/// Identifies an encoding of a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EncodingKey {
    /// API that the frame is for.
    pub api: ApiKind,
    /// Event type in the frame.
    pub event: &'static str,
    /// Encoding of the object.
    pub encoding: Encoding,
    /// Version of `meta.k8s.io`, if only the metadata is included.
    pub metadata: Option<&'static str>,
}

/// API that serves a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiKind {
    /// Trireme's gRPC services.
    Grpc,
    /// The Kubernetes API.
    Rest,
}

struct Shared {
    made: Mutex<Vec<(EncodingKey, Bytes)>>,
    /// Cache that counts the size of encodings.
    events: Weak<SharedEvents>,
    key: EventKey,
}

impl WatchObject {
    /// Creates a state for one watch. Its encodings are not kept.
    pub fn alone(stored: Stored) -> Self {
        Self { stored, shared: None }
    }

    /// Creates a state for the event `key` in the cache `events`.
    pub(super) fn shared(stored: Stored, events: Weak<SharedEvents>, key: EventKey) -> Self {
        let made = Mutex::default();
        Self {
            stored,
            shared: Some(Shared { made, events, key }),
        }
    }

    /// Returns an encoding. The first caller produces it with `make`; others wait for it.
    ///
    /// # Errors
    /// Those of `make`.
    pub fn in_form(
        &self,
        form: EncodingKey,
        make: impl FnOnce(&Stored) -> Result<Bytes, ApiError>,
    ) -> Result<Bytes, ApiError> {
        let Some(shared) = &self.shared else {
            return make(&self.stored);
        };
        let bytes = {
            let mut made = shared.made.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some((_, bytes)) = made.iter().find(|(known, _)| *known == form) {
                return Ok(bytes.clone());
            }
            let bytes = make(&self.stored)?;
            made.push((form, bytes.clone()));
            bytes
        };
        if let Some(events) = shared.events.upgrade() {
            events.count(&shared.key, bytes.len());
        }
        Ok(bytes)
    }
}

/// A state as it is shared in an event of its own.
pub fn shared_for_tests(stored: &Stored) -> WatchObject {
    WatchObject::shared(stored.clone(), Weak::new(), EventKey::default())
}

impl Deref for WatchObject {
    type Target = Stored;

    fn deref(&self) -> &Stored {
        &self.stored
    }
}

impl std::fmt::Debug for WatchObject {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.stored.fmt(formatter)
    }
}
