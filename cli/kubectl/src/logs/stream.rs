//! Prints one container's log. Following continues on another server without lost or repeated lines.

use std::time::Duration;

use anyhow::Result;
use jiff::Timestamp;
use serde_json::Value;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::follow::Follow;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::print_bytes;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::tell;
use trireme_client::{ApiError, ClientError};
use trireme_proto::v1::{ApiResource, LogsRequest};

/// Returns why a container has not started; `None` if it has, or never will. The name may be empty if the pod has one
/// container.
pub(super) fn waits_for(pod: &Object, container: &str) -> Option<String> {
    let name_of = |value: &Value| value.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
    let container = match (container, pod.list("/spec/containers")) {
        ("", [only]) => name_of(only),
        (name, _) => name.to_owned(),
    };
    let is_finished = pod.has_finished();
    if is_finished || !pod.all_containers().map(name_of).any(|name| name == container) {
        // The server explains an unknown or missing container name.
        return None;
    }
    let statuses = pod.list("/status/containerStatuses").iter();
    let mut statuses = statuses
        .chain(pod.list("/status/initContainerStatuses"))
        .chain(pod.list("/status/ephemeralContainerStatuses"));
    let status = statuses.find(|status| name_of(status) == container);
    let states = ["/state/running", "/state/terminated", "/lastState/terminated"];
    if status.is_some_and(|status| states.iter().any(|state| status.pointer(state).is_some())) {
        return None;
    }
    if let Some(("False", reason, message)) = pod.condition("PodScheduled") {
        return Some(format!("{reason}: {message}"));
    }
    let reason = status.and_then(|status| status.pointer("/state/waiting/reason")?.as_str());
    Some(reason.unwrap_or("Pending").to_owned())
}

/// One log that is being printed.
pub(super) struct Stream<'s> {
    session: &'s Session,
    pods_kind: &'s ApiResource,
    request: LogsRequest,
    /// Start of each line.
    prefix: String,
    /// Remove the times before printing: they were requested only to resume the log.
    strip: bool,
    /// Time of the last printed line.
    last: Option<Timestamp>,
    /// Start of an incomplete line.
    rest: Vec<u8>,
    /// Number of bytes that may still be printed.
    room: Option<usize>,
}

impl<'s> Stream<'s> {
    /// `timestamps` tells whether the user wants them.
    pub(super) fn new(
        session: &'s Session,
        pods_kind: &'s ApiResource,
        mut request: LogsRequest,
        prefix: String,
        timestamps: bool,
    ) -> Self {
        request.timestamps = timestamps || request.follow;
        Self {
            session,
            pods_kind,
            strip: request.follow && !timestamps,
            request,
            prefix,
            last: None,
            rest: Vec::new(),
            room: None,
        }
    }

    /// Prints only lines after this time.
    pub(super) fn after(mut self, time: Option<Timestamp>) -> Self {
        if let Some(time) = time {
            self.ask_from(time);
            self.strip |= !self.request.timestamps;
            self.request.timestamps = true;
            self.last = Some(time);
        }
        self
    }

    /// Prints the log from its first line.
    pub(super) fn whole(mut self) -> Self {
        self.request.tail_lines = None;
        self
    }

    /// Prints at most this many bytes.
    pub(super) fn at_most(mut self, bytes: Option<usize>) -> Self {
        self.room = bytes;
        self
    }

    /// Prints the log up to its end. A followed one ends with the container.
    pub(super) async fn run(mut self) -> Result<()> {
        if self.request.follow && !self.request.previous {
            self.until_started().await?;
        }
        let mut failures_in_a_row = 0;
        loop {
            let before = self.last;
            let error = match self.receive().await {
                Ok(()) => break,
                Err(error) => error,
            };
            if self.last != before {
                failures_in_a_row = 0;
            }
            failures_in_a_row += 1;
            // Only a followed log has times to resume from. A refusal is final.
            let refused = matches!(&error, ClientError::Api(_));
            if refused || !self.request.follow || failures_in_a_row > RESUMES {
                return Err(error.into());
            }
            tracing::debug!(%error, "the log continues through another server");
            tokio::time::sleep(RESUME_PAUSE).await;
            self.go_on();
        }
        self.show(b"")
    }

    /// Waits until the container has a log, and prints the reason for the wait.
    async fn until_started(&self) -> Result<()> {
        let (namespace, pod) = (&self.request.namespace, &self.request.pod);
        let mut follow = Follow::object(&self.session.resources(), self.pods_kind, namespace, pod);
        let mut told = String::new();
        let started = |now: &Follow| {
            let Some(object) = now.first() else {
                return Err(Failure::new(Exit::NotFound, format!("pod/{pod} was deleted")).into());
            };
            let Some(reason) = waits_for(object, &self.request.container) else {
                return Ok(Some(()));
            };
            if reason != told {
                tell!("pod/{pod} is waiting to start: {reason}");
                told = reason;
            }
            Ok(None)
        };
        follow.until(started).await
    }

    /// Prepares the next request. It overlaps a little; lines already printed are skipped by their time.
    fn go_on(&mut self) {
        self.rest.clear();
        let Some(last) = self.last else {
            return;
        };
        self.ask_from(last);
        self.request.tail_lines = None;
    }

    fn ask_from(&mut self, time: Timestamp) {
        let age = Timestamp::now().as_second() - time.as_second();
        self.request.since_seconds = Some(age.max(0) + 2);
        self.request.since_time_seconds = Some(time.as_second());
    }

    async fn receive(&mut self) -> Result<(), ClientError> {
        let (mut stub, link) = self.session.client.resources().await?;
        let failed = |status: tonic::Status| {
            let error = ApiError::from_status(&status);
            if error.from_server && error.code != tonic::Code::Unavailable {
                return ClientError::Api(Box::new(error));
            }
            self.session.client.connection().abandon(&link);
            ClientError::Unavailable { message: error.message }
        };
        let mut stream = stub.logs(self.request.clone()).await.map_err(&failed)?.into_inner();
        let mut resumed_after = self.last;
        while let Some(chunk) = stream.message().await.map_err(&failed)? {
            let mut bytes = std::mem::take(&mut self.rest);
            bytes.extend_from_slice(&chunk.data);
            let end = bytes.iter().rposition(|b| *b == b'\n').map_or(0, |p| p + 1);
            self.rest = bytes.split_off(end);
            let mut out = Vec::with_capacity(bytes.len());
            for line in bytes.split_inclusive(|b| *b == b'\n') {
                take_line(
                    line,
                    &self.prefix,
                    self.strip,
                    &mut self.last,
                    &mut resumed_after,
                    &mut out,
                );
            }
            self.write(out).map_err(|e| ClientError::Decode(e.to_string()))?;
            if self.room == Some(0) {
                break;
            }
        }
        Ok(())
    }

    /// Prints the last line if it has no line break.
    fn show(&mut self, more: &[u8]) -> Result<()> {
        let mut line = std::mem::take(&mut self.rest);
        line.extend_from_slice(more);
        if line.is_empty() {
            return Ok(());
        }
        let mut out = Vec::new();
        take_line(&line, &self.prefix, self.strip, &mut self.last, &mut None, &mut out);
        self.write(out)
    }

    fn write(&mut self, mut out: Vec<u8>) -> Result<()> {
        if let Some(room) = &mut self.room {
            out.truncate(*room);
            *room -= out.len();
        }
        print_bytes(&out)
    }
}

/// Maximum number of consecutive attempts to resume a log on another server.
const RESUMES: usize = 30;

/// Pause before each attempt.
const RESUME_PAUSE: Duration = Duration::from_millis(200);

/// Adds a line to the output, unless it was printed before the log was resumed.
fn take_line(
    line: &[u8],
    prefix: &str,
    strip: bool,
    last: &mut Option<Timestamp>,
    resumed_after: &mut Option<Timestamp>,
    out: &mut Vec<u8>,
) {
    let space = line.iter().position(|b| *b == b' ');
    let time = space
        .and_then(|end| std::str::from_utf8(&line[..end]).ok())
        .and_then(|t| t.parse::<Timestamp>().ok());
    if let (Some(time), Some(shown)) = (time, *resumed_after) {
        if time <= shown {
            return;
        }
        *resumed_after = None;
    }
    if time.is_some() {
        *last = time;
    }
    out.extend_from_slice(prefix.as_bytes());
    let body = match (strip, time, space) {
        (true, Some(_), Some(end)) => &line[end + 1..],
        _ => line,
    };
    out.extend_from_slice(body);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn a_resumed_log_repeats_nothing() {
        let mut last = None;
        let mut out = Vec::new();
        let first: [&[u8]; 2] = [b"2026-01-01T00:00:01.5Z one\n", b"2026-01-01T00:00:02Z two\n"];
        for line in first {
            take_line(line, "", true, &mut last, &mut None, &mut out);
        }
        let mut resumed = last;
        let again: [&[u8]; 3] = [
            b"2026-01-01T00:00:01.5Z one\n",
            b"2026-01-01T00:00:02Z two\n",
            b"2026-01-01T00:00:03Z three\n",
        ];
        for line in again {
            take_line(line, "", true, &mut last, &mut resumed, &mut out);
        }
        assert_eq!(String::from_utf8(out).unwrap(), "one\ntwo\nthree\n");
    }

    #[test]
    fn lines_keep_their_form() {
        let mut out = Vec::new();
        take_line(b"plain text\n", "[pod/a] ", true, &mut None, &mut None, &mut out);
        take_line(b"2026-01-01T00:00:01Z x", "", false, &mut None, &mut None, &mut out);
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "[pod/a] plain text\n2026-01-01T00:00:01Z x"
        );
    }

    #[test]
    fn a_container_is_waited_for_until_it_has_a_log() {
        let check_pod = |containers: Value, status: Value, container: &str| {
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": containers}, "status": status});
            waits_for(&Object::new(pod).unwrap(), container)
        };
        let check = |status, container| check_pod(json!([{"name": "a"}, {"name": "b"}]), status, container);
        let check_only = |status| check_pod(json!([{"name": "a"}]), status, "");
        let status = |name: &str, state: Value| json!({"name": name, "state": state});
        let (running, waiting) = (
            json!({"running": {}}),
            json!({"waiting": {"reason": "ContainerCreating"}}),
        );
        let two = json!({"containerStatuses": [status("a", running), status("b", waiting.clone())]});
        assert_eq!(check(two.clone(), "a"), None);
        assert_eq!(check(two.clone(), "b").as_deref(), Some("ContainerCreating"));
        assert_eq!(check_only(two.clone()), None);
        assert_eq!(check_only(json!({})).as_deref(), Some("Pending"));
        // The server refuses these names.
        assert_eq!(check(two.clone(), ""), None);
        assert_eq!(check(two, "c"), None);
        assert_eq!(check(json!({"phase": "Failed"}), "a"), None);
        let unfit = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no node"});
        assert_eq!(
            check_only(json!({"conditions": [unfit]})).as_deref(),
            Some("Unschedulable: no node")
        );
        let crashed = json!({"name": "a", "state": waiting, "lastState": {"terminated": {}}});
        assert_eq!(check(json!({"containerStatuses": [crashed]}), "a"), None);
    }
}
