//! Explains why a pod does not run or is not ready.

use trireme_kinds::{
    facts::{conditions, pods, scheduling},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::core::v1::{ContainerState, ContainerStateTerminated, ContainerStatus, Node, Pod};
use trireme_world::World;

use super::{
    Explanation, Funnel, LogSource,
    scheduling::{Verdict, Verdicts},
    text,
};

/// Exit codes above this are signal numbers plus this value.
const SIGNAL_BASE: i32 = 128;

/// Fault of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// `is pending`, `is not ready` or `has failed`.
    pub state: &'static str,
    /// The cause. Pods of one workload with the same problem have the same text.
    pub cause: String,
    /// Facts that differ between such pods.
    pub facts: Vec<String>,
    /// The container whose log may tell more.
    pub log: Option<LogSource>,
    /// A step that helps; may be empty.
    pub help: String,
    /// The nodes that each reason excludes, if the pod fits on none.
    pub funnel: Option<Funnel>,
}

/// Order in which the containers of a pod explain its state: the first of the lowest kind counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    /// It fails.
    Failing,
    /// It waits for something that has a message.
    Blocked,
    /// It runs, but is not ready.
    Unready,
    /// It is about to start.
    Starting,
}

/// Returns what is wrong with a pod, as far as its own status tells; `None` if it is ready or has finished its work.
pub fn problem(pod: &Pod) -> Option<Problem> {
    find_problem(pod, &Verdicts::default())
}

pub(super) fn why(world: &World, pod: &Pod, verdicts: &Verdicts<'_>) -> Explanation {
    let Some(problem) = find_problem(pod, verdicts) else {
        return Explanation::new(if pods::is_finished(pod) {
            "has finished: all its containers have succeeded"
        } else {
            "is ready"
        });
    };
    let mut answer = Explanation {
        summary: format!("{}: {}", problem.state, problem.cause),
        facts: problem.facts,
        log: problem.log,
        help: problem.help,
        funnel: problem.funnel,
    };
    let node_name = pods::spec(pod).node_name.as_str();
    let node = world.get::<Node>(&ObjectKey::new("", node_name));
    let ready = node.and_then(|node| {
        let status = node.status.as_ref()?;
        conditions::find(&status.conditions, "Ready")
    });
    if let Some(ready) = ready.filter(|ready| ready.status != "True") {
        let reason = text::because(&ready.reason, &ready.message);
        answer.facts.insert(0, format!("node {node_name} is not ready{reason}"));
    }
    answer
}

/// Returns why a pod is not running or not ready. `None` if it is ready or has succeeded.
pub fn find_problem(pod: &Pod, verdicts: &Verdicts<'_>) -> Option<Problem> {
    let status = pods::status(pod);
    match status.phase.as_str() {
        "Succeeded" => return None,
        "Failed" => return Some(failure(pod)),
        _ if pods::is_ready(pod) => return None,
        _ => {}
    }
    if !pods::is_bound(pod) {
        return Some(unplaced(pod, verdicts));
    }
    let found = statuses(pod).filter_map(|(is_init, status)| of_container(pod, status, is_init));
    let found = found.min_by_key(|(weight, _)| *weight).map(|(_, problem)| problem);
    Some(found.or_else(|| of_gates(pod)).unwrap_or_else(|| {
        let node = &pods::spec(pod).node_name;
        problem_of(pod, format!("node {node} has not started it yet"))
    }))
}

/// Container statuses in the order in which the containers start; true for init containers.
fn statuses(pod: &Pod) -> impl Iterator<Item = (bool, &ContainerStatus)> {
    let status = pods::status(pod);
    let init = status.init_container_statuses.iter().map(|status| (true, status));
    init.chain(status.container_statuses.iter().map(|status| (false, status)))
}

fn problem_of(pod: &Pod, cause: impl Into<String>) -> Problem {
    let state = match pods::status(pod).phase.as_str() {
        "Failed" => "has failed",
        "Pending" | "" => "is pending",
        _ => "is not ready",
    };
    Problem {
        state,
        cause: cause.into(),
        facts: Vec::new(),
        log: None,
        help: String::new(),
        funnel: None,
    }
}

fn log_of(pod: &Pod, container: &ContainerStatus, is_previous: bool) -> Option<LogSource> {
    Some(LogSource {
        pod: metadata_of(pod).name.clone(),
        container: container.name.clone(),
        is_previous,
    })
}

/// Explains the phase `Failed`.
fn failure(pod: &Pod) -> Problem {
    let status = pods::status(pod);
    let failed = statuses(pod).find_map(|(_, container)| {
        let ended = container.state.as_ref()?.terminated.as_ref()?;
        (ended.exit_code != 0).then_some((container, ended))
    });
    if let (Some((container, ended)), "" | "Error") = (failed, status.reason.as_str()) {
        let mut problem = problem_of(pod, format!("container {} {}", container.name, end(ended)));
        problem.log = log_of(pod, container, false);
        return problem;
    }
    let because = text::because(&status.reason, &status.message);
    let cause = because.strip_prefix(": ").unwrap_or("its status gives no reason");
    problem_of(pod, cause)
}

/// Explains why a pod has no node.
fn unplaced(pod: &Pod, verdicts: &Verdicts<'_>) -> Problem {
    let spec = pods::spec(pod);
    if !spec.scheduling_gates.is_empty() {
        let gates: Vec<String> = spec.scheduling_gates.iter().map(|gate| gate.name.clone()).collect();
        let gates = text::list(&gates, usize::MAX);
        return problem_of(
            pod,
            format!("it is not scheduled before its scheduling gates are removed: {gates}"),
        );
    }
    match verdicts.get(pod) {
        Some(Verdict::Refused(reasons, funnel)) => Problem {
            funnel,
            ..problem_of(pod, reasons)
        },
        Some(Verdict::Fits(node)) => {
            let mut problem = problem_of(pod, "the scheduler has not placed it yet");
            problem.facts.push(format!("it fits on node {node} now"));
            problem
        }
        None if !matches!(
            spec.scheduler_name.as_str(),
            "" | scheduling::SCHEDULER_NAME | scheduling::ROUND_ROBIN
        ) =>
        {
            problem_of(pod, format!("it waits for the scheduler {}", spec.scheduler_name))
        }
        None => {
            let condition = pods::condition(pod, "PodScheduled").filter(|condition| condition.status == "False");
            let message = condition.map(|condition| condition.message.trim_end());
            Problem {
                funnel: message.and_then(Funnel::of_message),
                ..problem_of(pod, message.unwrap_or("the scheduler has not placed it yet"))
            }
        }
    }
}

/// Explains what a container contributes to the pod not being ready.
fn of_container(pod: &Pod, status: &ContainerStatus, is_init: bool) -> Option<(Weight, Problem)> {
    let name = &status.name;
    let kind = if is_init { "init container" } else { "container" };
    let state = status.state.clone().unwrap_or_default();
    let ContainerState {
        waiting,
        running,
        terminated,
    } = state;
    if let Some(waiting) = waiting {
        let message = waiting.message.trim_end();
        return Some(match waiting.reason.as_str() {
            "CrashLoopBackOff" => (Weight::Failing, crash(pod, status, kind)),
            "ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName" => {
                let cause = format!("image {} cannot be used{}", status.image, text::because("", message));
                (Weight::Failing, problem_of(pod, cause))
            }
            "" | "ContainerCreating" | "PodInitializing" if message.is_empty() => (
                Weight::Starting,
                problem_of(pod, format!("{kind} {name} is being started")),
            ),
            "" | "ContainerCreating" | "PodInitializing" => (Weight::Blocked, problem_of(pod, message)),
            reason => {
                let cause = format!("{kind} {name} cannot start{}", text::because(reason, message));
                (Weight::Failing, problem_of(pod, cause))
            }
        });
    }
    if let Some(ended) = terminated {
        if is_init && ended.exit_code == 0 {
            return None;
        }
        let mut problem = problem_of(pod, format!("{kind} {name} {}", end(&ended)));
        problem.log = log_of(pod, status, false);
        return Some((Weight::Failing, problem));
    }
    if running.is_none() || status.ready {
        return None;
    }
    let is_sidecar = pods::spec(pod)
        .init_containers
        .iter()
        .any(|container| container.name == *name && container.restart_policy.as_deref() == Some("Always"));
    if is_init && !is_sidecar {
        let cause = format!("init container {name} still runs, and the next containers start after it");
        let mut problem = problem_of(pod, cause);
        problem.log = log_of(pod, status, false);
        return Some((Weight::Unready, problem));
    }
    let probe = if status.started == Some(false) {
        "startup"
    } else {
        "readiness"
    };
    let mut problem = problem_of(
        pod,
        format!("container {name} runs, but its {probe} probe does not succeed"),
    );
    problem.log = log_of(pod, status, false);
    Some((Weight::Unready, problem))
}

fn crash(pod: &Pod, status: &ContainerStatus, kind: &str) -> Problem {
    let ended = status.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    let how = ended.map_or_else(|| "ended".to_owned(), end);
    let mut problem = problem_of(pod, format!("{kind} {} crashes again and again: it {how}", status.name));
    let restarts = status.restart_count;
    problem.facts.push(if restarts == 1 {
        "restarted once".to_owned()
    } else {
        format!("restarted {restarts} times")
    });
    problem.log = log_of(pod, status, true);
    problem.help = format!("trireme logs {} -c {} --previous", metadata_of(pod).name, status.name);
    if ended.is_some_and(|ended| ended.exit_code == 0) {
        problem.help = "run a program that does not end, or use a Job".to_owned();
    }
    problem
}

/// `ended with exit code 1`
fn end(ended: &ContainerStateTerminated) -> String {
    let code = ended.exit_code;
    let signal = if ended.signal == 0 {
        code - SIGNAL_BASE
    } else {
        ended.signal
    };
    if ended.reason == "OOMKilled" {
        return "was killed because it used more memory than its limit".to_owned();
    }
    let mut text = format!("ended with exit code {code}");
    if (1..=64).contains(&signal) {
        text.push_str(&format!(" (signal {signal})"));
    }
    if !matches!(ended.reason.as_str(), "" | "Error" | "Completed") {
        text.push_str(&text::because(&ended.reason, &ended.message));
    }
    text
}

/// Explains a pod whose containers are ready, but whose readiness gates are not met.
fn of_gates(pod: &Pod) -> Option<Problem> {
    let is_met = |name: &str| pods::condition(pod, name).is_some_and(|condition| condition.status == "True");
    let mut gates = pods::spec(pod).readiness_gates.iter();
    let gate = gates.find(|gate| !is_met(&gate.condition_type))?;
    let cause = format!("its readiness gate {} is not met", gate.condition_type);
    Some(problem_of(pod, cause))
}

/// Fault that several pods have in common, with their number and names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) names: Vec<String>,
    pub(super) problem: Problem,
}

/// Groups pods by their problems, the most frequent first.
pub(super) fn groups<'a>(pods: impl Iterator<Item = &'a Pod>, verdicts: &Verdicts<'_>) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for pod in pods {
        let Some(problem) = find_problem(pod, verdicts) else {
            continue;
        };
        let name = metadata_of(pod).name.clone();
        match groups.iter_mut().find(|group| group.problem.cause == problem.cause) {
            Some(group) => group.names.push(name),
            None => groups.push(Group {
                names: vec![name],
                problem,
            }),
        }
    }
    groups.sort_by_key(|group| std::cmp::Reverse(group.names.len()));
    groups
}
