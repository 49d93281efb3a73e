//! Sessions of the node agents that are connected to this server.
//!
//! Agents only dial out (D10). The server sends a command over the node's session, and the agent returns the result in
//! a call of its own, matched by request id.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures::stream::BoxStream;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use trireme_auth::{Budget, Slot};
use trireme_base::{
    limits::{
        BODY_RETRY, LOG_FRAMES_IN_FLIGHT, NODE_CALLS_MAX, PROGRAM_FAILURE_MAX_BYTES, PROGRAM_NAME_MAX_BYTES,
        STREAM_FRAMES_IN_FLIGHT,
    },
    status::ApiError,
};
use trireme_proto::v1::{
    FetchLogs, ProgramOrder, ProgramStatus, SessionResponse, StreamFrame, StreamRequest, session_response,
};

/// A chunk of a log, or the reason why the log cannot be read.
pub type LogFrame = Result<Bytes, ApiError>;

/// Frames from an agent, or the reason why it opens no stream.
pub type AgentFrames = Result<BoxStream<'static, Result<StreamFrame, Status>>, String>;

/// A stream that an agent was asked to open.
pub struct AwaitedStream {
    /// The node that may open it.
    node: String,
    /// Frames for the agent.
    pub frames: mpsc::Receiver<StreamFrame>,
    /// Receives the agent's answer.
    pub answer: oneshot::Sender<AgentFrames>,
}

/// The sessions of this server.
#[derive(Debug, Default)]
pub struct NodeSessions {
    state: Mutex<State>,
    next_session: AtomicU64,
    /// Wakes [`role::run`](super::role::run) after a node has registered.
    pub(super) opened: tokio::sync::Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Open sessions of each node, the newest last.
    sessions: BTreeMap<String, Vec<Session>>,
    /// Open log requests by id: the node that may answer, and the receiver of the log.
    log_requests: BTreeMap<String, (String, mpsc::Sender<LogFrame>)>,
    /// Streams that agents have not opened yet, by request id.
    awaited_streams: BTreeMap<String, AwaitedStream>,
    /// Counts the lasting calls of each node.
    calls: BTreeMap<String, Arc<Budget>>,
}

#[derive(Debug)]
struct Session {
    id: u64,
    commands: mpsc::Sender<SessionResponse>,
    /// Expiry of the agent's certificate, in seconds since 1970, and the name of the authority that signed it.
    certificate: (i64, String),
    program: Option<ProgramStatus>,
}

impl std::fmt::Debug for AwaitedStream {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("AwaitedStream")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

impl State {
    /// Returns the session that gets the commands for a node.
    fn session(&self, node: &str) -> Option<&Session> {
        self.sessions.get(node)?.last()
    }
}

impl NodeSessions {
    /// Counts a call of a node that holds memory or seats for long.
    pub fn admit_call(&self, node: &str) -> Result<Slot, ApiError> {
        let mut state = self.lock();
        let calls = state.calls.entry(node.to_owned());
        let slot = calls.or_insert_with(|| Budget::new(NODE_CALLS_MAX)).slot();
        slot.ok_or_else(|| {
            let message = format!("too many requests: node {node:?} has {NODE_CALLS_MAX} open calls; close some");
            ApiError::too_many_requests(message, BODY_RETRY)
        })
    }

    /// Adds a session. Older ones of the same node get no commands while it is open. `certificate` has the expiry of the agent's
    /// certificate, in seconds since 1970, and the name of the authority that signed it.
    pub fn open(&self, node: &str, commands: mpsc::Sender<SessionResponse>, certificate: (i64, String)) -> u64 {
        let id = self.next_session.fetch_add(1, Ordering::Relaxed);
        let session = Session {
            id,
            commands,
            certificate,
            program: None,
        };
        self.lock().sessions.entry(node.to_owned()).or_default().push(session);
        self.opened.notify_one();
        id
    }

    /// Returns the connected nodes with the expiry of their certificates, in seconds since 1970, and the names of their
    /// authorities.
    pub fn certificates(&self) -> Vec<(String, (i64, String))> {
        let state = self.lock();
        let sessions = state.sessions.iter();
        sessions
            .filter_map(|(node, open)| Some((node.clone(), open.last()?.certificate.clone())))
            .collect()
    }

    /// Notes the program that a connected agent runs. Its texts are cut and cleaned, because they reach other servers, the
    /// store and the administrator's terminal.
    pub fn set_program(&self, node: &str, mut program: ProgramStatus) {
        let clean = |text: &mut String, bytes_max: usize| {
            let fitting = text.char_indices();
            let fitting = fitting.take_while(|(at, letter)| at + letter.len_utf8() <= bytes_max);
            let printable = fitting.map(|(_, letter)| letter).filter(|letter| !letter.is_control());
            *text = printable.collect();
        };
        clean(&mut program.failure, PROGRAM_FAILURE_MAX_BYTES);
        clean(&mut program.failed_upgrade, PROGRAM_NAME_MAX_BYTES);
        clean(&mut program.sha256, PROGRAM_NAME_MAX_BYTES);
        if let Some(release) = &mut program.release {
            clean(&mut release.version, PROGRAM_NAME_MAX_BYTES);
            clean(&mut release.architecture, PROGRAM_NAME_MAX_BYTES);
        }
        if let Some(session) = self.lock().sessions.get_mut(node).and_then(|open| open.last_mut()) {
            session.program = Some(program);
        }
    }

    /// Returns the programs of the connected agents, by the name of the node.
    pub fn programs(&self) -> BTreeMap<String, ProgramStatus> {
        let state = self.lock();
        let sessions = state.sessions.iter();
        sessions
            .filter_map(|(node, open)| Some((node.clone(), open.last()?.program.clone()?)))
            .collect()
    }

    /// Sends an order to an agent that is connected to this server and has yet to follow it.
    pub(crate) fn order_program(&self, node: &str, order: &ProgramOrder) {
        let state = self.lock();
        if let Some(session) = state.session(node)
            && session.program.as_ref().is_some_and(|program| program.needs(order))
        {
            let message = Some(session_response::Message::SwitchProgram(order.clone()));
            // The order is repeated.
            let _ = session.commands.try_send(SessionResponse { message });
        }
    }

    /// Removes a session.
    pub fn close(&self, node: &str, id: u64) {
        let mut state = self.lock();
        if let Some(open) = state.sessions.get_mut(node) {
            open.retain(|session| session.id != id);
            if open.is_empty() {
                state.sessions.remove(node);
            }
        }
        // Calls can outlast the session, so their counters are removed later, many at a time.
        if state.calls.len() > 2 * state.sessions.len() {
            // Each open call has a reference.
            state.calls.retain(|_, calls| Arc::strong_count(calls) > 1);
        }
    }

    /// Requests a log from a node. `None` if the node is not connected to this server.
    pub(crate) fn fetch_logs(&self, node: &str, fetch: FetchLogs) -> Option<mpsc::Receiver<LogFrame>> {
        let mut state = self.lock();
        let session = state.session(node)?;
        let request_id = fetch.request_id.clone();
        let command = SessionResponse {
            message: Some(session_response::Message::FetchLogs(fetch)),
        };
        session.commands.try_send(command).ok()?;
        let (sender, receiver) = mpsc::channel(LOG_FRAMES_IN_FLIGHT);
        state.log_requests.retain(|_, (_, waiting)| !waiting.is_closed());
        state.log_requests.insert(request_id, (node.to_owned(), sender));
        Some(receiver)
    }

    /// Returns the receiver of a log that `node` sends; `None` if the request has ended or was made to another node.
    pub fn take_log_request(&self, node: &str, request_id: &str) -> Option<mpsc::Sender<LogFrame>> {
        let mut state = self.lock();
        let (asked, _) = state.log_requests.get(request_id)?;
        if asked != node {
            return None;
        }
        state.log_requests.remove(request_id).map(|(_, sender)| sender)
    }

    /// Asks a node to open a stream. Returns the sender of frames to it, and the receiver of its answer. `None` if the
    /// node is not connected to this server.
    pub fn open_stream(
        &self,
        request: StreamRequest,
    ) -> Option<(mpsc::Sender<StreamFrame>, oneshot::Receiver<AgentFrames>)> {
        let mut state = self.lock();
        let session = state.session(&request.node)?;
        let (node, request_id) = (request.node.clone(), request.request_id.clone());
        let command = SessionResponse {
            message: Some(session_response::Message::OpenStream(request)),
        };
        session.commands.try_send(command).ok()?;
        let (sender, frames) = mpsc::channel(STREAM_FRAMES_IN_FLIGHT);
        let (answer, receiver) = oneshot::channel();
        state.awaited_streams.retain(|_, awaited| !awaited.answer.is_closed());
        let awaited = AwaitedStream { node, frames, answer };
        state.awaited_streams.insert(request_id, awaited);
        Some((sender, receiver))
    }

    /// Returns the stream that `node` opens; `None` if its client has gone, or if another node was asked.
    pub fn take_awaited_stream(&self, node: &str, request_id: &str) -> Option<AwaitedStream> {
        let mut state = self.lock();
        let is_own = state.awaited_streams.get(request_id)?.node == node;
        is_own.then(|| state.awaited_streams.remove(request_id)).flatten()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds the sessions")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_open_session_gets_the_commands() {
        let sessions = NodeSessions::default();
        let open = || {
            let (commands, received) = mpsc::channel(1);
            (sessions.open("a", commands, (0, String::new())), received)
        };
        for (id, mut received) in [open(), open()].into_iter().rev() {
            assert!(sessions.fetch_logs("a", FetchLogs::default()).is_some());
            assert!(received.try_recv().is_ok());
            sessions.close("a", id);
        }
        assert!(sessions.lock().sessions.is_empty());
    }

    #[test]
    fn each_node_has_its_own_limit_of_calls() {
        let sessions = NodeSessions::default();
        let mut open: Vec<Slot> = (0..NODE_CALLS_MAX).map(|_| sessions.admit_call("a").unwrap()).collect();
        sessions.close("a", 0);
        assert!(sessions.admit_call("a").is_err());
        assert!(sessions.admit_call("b").is_ok());
        open.truncate(1);
        assert!(sessions.admit_call("a").is_ok());
    }
}
