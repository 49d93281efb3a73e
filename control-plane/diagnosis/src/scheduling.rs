//! Explains with numbers why pods fit on no node, by a pass of the scheduler itself.

use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

use trireme_apimachinery::{
    deadline::{Clock, Deadline},
    limits::{EXPLAINED_REASONS_MAX, EXPLANATION_MS},
};
use trireme_kinds::{
    facts::{owners, pods, scheduling::group_of, selectors, tolerations},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{Node, Pod},
    meta::v1::Time,
};
use trireme_scheduler::{FilterReason, Options, Reasons, schedule_in_time};
use trireme_schema::text::{counted, number};
use trireme_world::{PodRequest, Resources, World};

use super::{Funnel, FunnelStep, text};

/// The scheduler's judgement of each pending pod, if the world has the nodes and their pods.
#[derive(Debug, Default)]
pub struct Verdicts<'w> {
    source: Option<(&'w World, Time, Option<Clock>)>,
    /// Computed for the first pending pod. Most explanations have none.
    judgement: OnceCell<Judgement>,
    /// The last explained pod. An explanation reads all nodes, and the replicas of a workload share it.
    last: RefCell<Option<(ObjectKey, Verdict)>>,
}

/// Result of one pass of the scheduler.
#[derive(Debug)]
struct Judgement {
    /// The node of each pod that fits.
    fitting: BTreeMap<ObjectKey, String>,
    refused: BTreeMap<ObjectKey, Reasons>,
    /// Text about how many pods of each group exist or fit.
    groups: BTreeMap<ObjectKey, String>,
    /// Time from which no further pod is explained.
    deadline: Deadline,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The pod fits on this node.
    Fits(String),
    /// The pod fits on no node, for these reasons. The funnel is missing if no node could help.
    Refused(String, Option<Funnel>),
}

impl Judgement {
    /// Judges all pending pods of the world together, as the leader does.
    fn of(world: &World, now: Time, clock: Option<Clock>) -> Self {
        let options = Options {
            limit: usize::MAX,
            seed: 0,
            now,
        };
        let decisions = schedule_in_time(world, &options, clock);
        let fitting = decisions.bindings.into_iter().chain(decisions.waiting);
        let (refused, groups) = (decisions.unschedulable.into_iter(), decisions.groups.into_iter());
        Self {
            fitting: fitting.map(|binding| (binding.pod, binding.node)).collect(),
            refused: refused.map(|refused| (refused.pod, refused.reasons)).collect(),
            groups: groups.map(|report| (report.group, report.message)).collect(),
            deadline: Deadline::after(clock, Duration::from_millis(EXPLANATION_MS)),
        }
    }
}

impl<'w> Verdicts<'w> {
    /// Returns the verdicts about the pending pods of a world. With a clock, some may get none.
    pub fn of(world: &'w World, now: Time, clock: Option<Clock>) -> Self {
        Self {
            source: (world.count::<Node>() > 0).then_some((world, now, clock)),
            ..Self::default()
        }
    }

    pub(super) fn get(&self, pod: &Pod) -> Option<Verdict> {
        let ((world, now, clock), key) = (self.source?, owners::key_of(pod));
        let judgement = self.judgement.get_or_init(|| Judgement::of(world, now, clock));
        let Some(reasons) = judgement.refused.get(&key) else {
            return judgement.fitting.get(&key).cloned().map(Verdict::Fits);
        };
        let is_alike = |other: &ObjectKey| {
            let asks_the_same = world.get::<Pod>(other).is_some_and(|other| ask_the_same(other, pod));
            asks_the_same && judgement.refused.get(other) == Some(reasons)
        };
        let mut last = self.last.borrow_mut();
        if let Some((_, verdict)) = last.as_ref().filter(|(other, _)| is_alike(other)) {
            return Some(verdict.clone());
        }
        if judgement.deadline.is_over() {
            return None;
        }
        let of_group = group_of(pod).and_then(|group| judgement.groups.get(&group));
        let verdict = explain(world, pod, reasons, of_group.map_or("", String::as_str));
        *last = Some((key, verdict.clone()));
        Some(verdict)
    }
}

/// True if two pods agree in all that an explanation reads of them.
fn ask_the_same(one: &Pod, other: &Pod) -> bool {
    let (first, second) = (pods::spec(one), pods::spec(other));
    first.tolerations == second.tolerations
        && first.node_selector == second.node_selector
        && group_of(one) == group_of(other)
        && PodRequest::of(one).resources == PodRequest::of(other).resources
}

/// `of 5,000 nodes 4,000 lack memory (largest free 1.2 GiB of 2 GiB asked) and 1,000 are tainted gpu`. `of_group` says how many
/// pods of its group exist or fit.
fn explain(world: &World, pod: &Pod, reasons: &Reasons, of_group: &str) -> Verdict {
    let (of_pod, of_nodes): (Vec<_>, Vec<_>) = reasons.counts().iter().partition(|(reason, _)| reason.is_of_pod());
    let is_of_claims = |(reason, _): &&(&FilterReason, &usize)| matches!(reason, FilterReason::Claims { .. });
    if let Some((claims, _)) = of_pod.iter().find(is_of_claims) {
        // Nodes matter only once the claims are ready.
        return Verdict::Refused(claims.to_string(), None);
    }
    let mut parts: Vec<String> = of_pod.iter().map(|(reason, _)| reason.to_string()).collect();
    if !of_group.is_empty() {
        parts.push(of_group.to_owned());
    }
    let steps = of_nodes.into_iter();
    let steps = steps.map(|(reason, count)| (phrase(world, pod, reason, *count == 1), *count));
    let funnel = Funnel::new(world.count::<Node>(), steps);
    parts.extend(funnel.as_ref().map(sentence));
    // The nodes of a group's pod can be too few although some fit.
    Verdict::Refused(parts.join(": "), funnel.filter(Funnel::excludes_all))
}

fn sentence(funnel: &Funnel) -> String {
    let mut steps: Vec<&FunnelStep> = funnel.steps.iter().collect();
    // The sort is stable, so equal counts stay in the order of the reasons.
    steps.sort_by_key(|step| std::cmp::Reverse(step.excluded));
    let parts: Vec<String> = steps
        .into_iter()
        .map(|step| format!("{} {}", number(step.excluded), step.text))
        .collect();
    let nodes = counted(funnel.nodes, "node");
    format!("of {nodes} {}", text::list(&parts, EXPLAINED_REASONS_MAX))
}

/// The reason as the end of a sentence about one node or several.
fn phrase(world: &World, pod: &Pod, reason: &FilterReason, is_one: bool) -> String {
    let is = if is_one { "is" } else { "are" };
    match reason {
        FilterReason::Insufficient { resource } => {
            let lack = if is_one { "lacks" } else { "lack" };
            match largest_free(world, pod, resource) {
                None => format!("{lack} {resource}"),
                Some((free, asked)) => {
                    let (free, asked) = (quantity(resource, free), quantity(resource, asked));
                    format!("{lack} {resource} (largest free {free} of {asked} asked)")
                }
            }
        }
        FilterReason::UntoleratedTaint { key, value } => format!("{is} tainted {}", text::taint(key, value)),
        FilterReason::TooManyPods => format!("{is} full: no more pods are allowed there"),
        FilterReason::NodeUnschedulable => format!("{is} cordoned"),
        FilterReason::NodeNotReady => format!("{is} not ready"),
        other => {
            let message = other.to_string();
            message.strip_prefix("node(s) ").unwrap_or(&message).to_owned()
        }
    }
}

/// The most that a node with too little of a resource has free, and the amount that the pod asks for.
fn largest_free(world: &World, pod: &Pod, resource: &str) -> Option<(i64, i64)> {
    let asked = amount(&PodRequest::of(pod).resources, resource);
    let free = world
        .list::<Node>("")
        .filter(|node| is_candidate(node, pod))
        .map(|node| {
            let status = node.status.clone().unwrap_or_default();
            let offered = if status.allocatable.is_empty() {
                &status.capacity
            } else {
                &status.allocatable
            };
            let used = world.node_usage(&metadata_of(node).name);
            let used = used.map_or(0, |usage| amount(&usage.resources, resource));
            amount(&Resources::from_list(offered), resource).saturating_sub(used)
        });
    let largest = free.filter(|free| *free < asked).max()?;
    Some((largest.max(0), asked))
}

/// True unless the node is excluded for a reason that more resources would not change.
fn is_candidate(node: &Node, pod: &Pod) -> bool {
    let spec = node.spec.clone().unwrap_or_default();
    let wanted = pods::spec(pod);
    let is_tolerated = spec
        .taints
        .iter()
        .filter(|taint| taint.effect != "PreferNoSchedule")
        .all(|taint| tolerations::any_tolerates(&wanted.tolerations, taint));
    !spec.unschedulable && is_tolerated && selectors::contains(&metadata_of(node).labels, &wanted.node_selector)
}

fn amount(resources: &Resources, name: &str) -> i64 {
    match name {
        "cpu" => resources.milli_cpu,
        "memory" => resources.memory_bytes,
        "ephemeral-storage" => resources.ephemeral_storage_bytes,
        other => resources.extended.get(other).copied().unwrap_or(0),
    }
}

fn quantity(resource: &str, amount: i64) -> String {
    match resource {
        "cpu" => text::cpus(amount),
        "memory" | "ephemeral-storage" => text::bytes(amount),
        pages if pages.starts_with("hugepages-") => text::bytes(amount),
        _ => amount.to_string(),
    }
}
