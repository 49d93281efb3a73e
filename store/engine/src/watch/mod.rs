//! Watches on this server's replica.
//!
//! The state machine publishes each applied chunk to the [`Hub`]. The hub keeps the latest changes in a window in
//! memory, which all watchers share, and notifies the watchers whose keys changed. A watcher is a cursor into the
//! history. Near the present it reads from the window. A slow watcher reads from the engine's history on disk, so it
//! does not hold back others.
//!
//! This module keeps invariant I3: a watcher gets each change in its range once, in order, whole revisions only, from
//! any revision on.
//!
//! It does not depend on the API that serves the watches. An API passes its own `EventEncoder`.

mod cursor;
mod hub;
mod notify;
mod ranges;
mod set;
mod window;

#[cfg(test)]
mod tests;

pub use hub::Hub;
pub use set::{Delivery, EventRef, WatchSet};
