//! The agent's API client: its connection to any server, its certificate, and its event recorder.

pub mod connection;
pub mod event_recorder;
pub mod identity;
pub mod reconnect;
