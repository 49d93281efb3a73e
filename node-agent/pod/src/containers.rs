//! Latest run of a container, from the runtime's list and the journal.

use crate::journal::{ContainerEnd, ContainerJournal, PodJournal, RunStart};
use crate::restart;
use trireme_node_base::limits;
use trireme_node_base::time::{Now, Tick};
use trireme_proto::api::core::v1::Container;
use trireme_runtime::{ContainerInfo, ContainerState, may_run};

/// Exit code of a process that was killed, and of a run that disappeared from the runtime.
pub(crate) const KILLED_EXIT_CODE: i32 = 137;
/// Reason of an end for which the kernel killed any process of the container.
const OOM_KILLED: &str = "OOMKilled";

/// Latest run of a container.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Run<'a> {
    /// The container has not run.
    Never,
    /// Created, and not started as far as the runtime knows.
    Created(&'a ContainerInfo),
    /// Running.
    Running(&'a ContainerInfo),
    /// Ended.
    Ended(&'a ContainerEnd),
}

/// Returns true if the object's image has changed since the run. The runtime may list the full name, so the object's
/// names are compared.
pub(crate) fn has_other_image(container: &Container, of_run: &str) -> bool {
    !of_run.is_empty()
        && !of_run.starts_with("sha256:")
        && trireme_image::normalise(&container.image).ok() != trireme_image::normalise(of_run).ok()
}

/// Returns the time until which a running container is reported as waiting, if that has not come yet. `kubectl run -i` and `debug -i`
/// attach to a running container and miss its earlier output, but print the log of one that has ended.
pub(crate) fn hidden_until(container: &Container, info: &ContainerInfo, now: Now) -> Option<Tick> {
    let is_attached = container.stdin && info.attempt == 0 && info.started_at <= now.wall;
    let until = is_attached.then(|| now.tick_of(info.started_at).plus(limits::ATTACHED_START_DELAY))?;
    (now.tick < until).then_some(until)
}

/// Records new runs and new ends from the runtime's list in the journal.
pub fn record_observations(journal: &mut PodJournal, containers: &[ContainerInfo], now: Now) {
    // A container that never started does not count as a run.
    let started = containers
        .iter()
        .filter(|container| container.state != ContainerState::Created);
    let mut ordered: Vec<&ContainerInfo> = started.collect();
    ordered.sort_by(|left, right| (&left.name, left.attempt, &left.id).cmp(&(&right.name, right.attempt, &right.id)));
    for container in &ordered {
        let entry = journal.containers.entry(container.name.clone()).or_default();
        entry.attempt = entry.attempt.max(container.attempt);
        let is_known = entry.running.is_some_and(|start| start.attempt >= container.attempt);
        if container.state == ContainerState::Running && !is_known {
            entry.running = Some(RunStart {
                attempt: container.attempt,
                at: now.tick_of(container.started_at),
            });
        }
        let is_new_end = container.state == ContainerState::Exited
            && entry.last.as_ref().is_none_or(|last| last.attempt < container.attempt);
        if is_new_end {
            let end = end_of(container, now);
            let ended_at = now.tick_of(end.finished_at);
            restart::count_end(entry, end, ended_at);
        }
    }
    // A known run that is no longer listed has ended unnoticed.
    for (name, entry) in &mut journal.containers {
        let is_listed = ordered
            .iter()
            .any(|container| container.name == *name && container.attempt == entry.attempt);
        let has_ended = entry.last.as_ref().is_some_and(|last| last.attempt == entry.attempt);
        if !is_listed && !has_ended {
            let end = unknown_end(entry.attempt, "the container disappeared from the runtime", now);
            restart::note_loss(entry, end, now.tick);
        }
        // An end before the last boot has no monotonic time.
        if let (Some(end), None) = (&entry.last, entry.ended_at) {
            entry.ended_at = Some(now.tick_of(end.finished_at));
        }
    }
}

/// Counts a created container as a run with an unknown outcome.
pub(crate) fn record_interrupted_start(journal: &mut PodJournal, container: &ContainerInfo, now: Now) {
    let message = "the start was interrupted; the program may have run, and the restart policy forbids a second run";
    let end = ContainerEnd {
        container_id: container.id.clone(),
        image: container.image.clone(),
        image_id: container.image_id.clone(),
        ..unknown_end(container.attempt, message, now)
    };
    let entry = journal.containers.entry(container.name.clone()).or_default();
    entry.attempt = entry.attempt.max(container.attempt);
    restart::note_loss(entry, end, now.tick);
}

fn unknown_end(attempt: u32, message: &str, now: Now) -> ContainerEnd {
    ContainerEnd {
        attempt,
        exit_code: KILLED_EXIT_CODE,
        reason: "ContainerStatusUnknown".to_owned(),
        message: message.to_owned(),
        started_at: now.wall,
        finished_at: now.wall,
        ..ContainerEnd::default()
    }
}

fn end_of(container: &ContainerInfo, now: Now) -> ContainerEnd {
    let reason = match container.reason.as_str() {
        "" if container.exit_code == 0 => "Completed",
        "" => "Error",
        reason => reason,
    };
    ContainerEnd {
        attempt: container.attempt,
        container_id: container.id.clone(),
        image: container.image.clone(),
        image_id: container.image_id.clone(),
        exit_code: container.exit_code,
        reason: reason.to_owned(),
        message: container.message.clone(),
        started_at: container.started_at,
        finished_at: if container.finished_at.is_unset() {
            now.wall
        } else {
            container.finished_at
        },
    }
}

/// Returns the exit code that counts for an init container. Its work is incomplete if a process of it was killed for lack of memory, also
/// if its main process ended well.
pub(crate) fn exit_code_of_init(end: &ContainerEnd) -> i32 {
    if end.exit_code == 0 && end.reason == OOM_KILLED {
        KILLED_EXIT_CODE
    } else {
        end.exit_code
    }
}

/// Returns true for a run that must end before all containers of its pod start again.
pub(crate) fn delays_restart_of_all(journal: &PodJournal, info: &ContainerInfo) -> bool {
    let entry = journal.containers.get(&info.name);
    !journal.initialized && may_run(info) && entry.is_some_and(|entry| info.attempt < entry.floor)
}

/// Returns the latest run of a container. `entry` is its part of the journal, in which `containers` must already be recorded.
pub(crate) fn newest_run<'a>(
    entry: Option<&'a ContainerJournal>,
    containers: &'a [ContainerInfo],
    name: &str,
) -> Run<'a> {
    let of_name = containers.iter().filter(|container| container.name == name);
    // A creation that was cut off can leave a second container of one run, which must not start beside the first.
    let order = |container: &'a ContainerInfo| {
        let has_started = container.state != ContainerState::Created;
        (container.attempt, has_started, &container.id)
    };
    let newest = of_name.max_by_key(|container| order(container));
    let last = entry.and_then(|entry| entry.last.as_ref());
    let has_ended = |container: &ContainerInfo| last.is_some_and(|end| end.attempt >= container.attempt);
    match newest {
        // Treat an unknown state as running, so that the container is never started twice.
        Some(container) if may_run(container) => Run::Running(container),
        Some(container) if container.state == ContainerState::Created && !has_ended(container) => {
            Run::Created(container)
        }
        Some(_) | None => last.map_or(Run::Never, Run::Ended),
    }
}

/// Returns the number of the container's next run.
pub(crate) fn next_attempt(journal: &PodJournal, name: &str) -> u32 {
    journal
        .containers
        .get(name)
        .map_or(0, |entry| entry.attempt.saturating_add(1))
}
