//! Changes CPU and memory of running containers, as KEP-1287 describes. Pure.
//!
//! A pod has three sets of resources: what its object asks for, what the node has granted, and what its running containers have.
//! The driver puts the granted ones into the object, so that everything else on the node sees only these. The journal keeps them,
//! and what a container still has while it differs.

use crate::journal::PodJournal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trireme_node_base::convert::quantity_value;
use trireme_node_base::events::PodEvent;
use trireme_node_base::pod_spec::{all_containers, spec_of};
use trireme_proto::api::core::v1::{Container, Pod, PodSpec, PodStatus, ResourceRequirements};
use trireme_proto::api::meta::v1::Quantity;
use trireme_runtime::{ContainerInfo, Resources, may_run};

/// Condition of a pod whose new resources the node has not granted.
pub(crate) const PENDING: &str = "PodResizePending";
/// Condition of a pod with containers that have other resources than the node has granted.
pub(crate) const IN_PROGRESS: &str = "PodResizeInProgress";
/// Reason of the second condition if the containers cannot be changed.
pub(crate) const ERROR: &str = "Error";
/// Key of a failed change among a pod's failures. No container can have this name.
pub const FAILURE_KEY: &str = "/resources";

/// Key of the pod's own resources among those of its containers. No container can have this name.
pub const POD: &str = "";

/// Resources that can change while a container runs.
const RESIZABLE: [&str; 2] = ["cpu", "memory"];
const RESTART: &str = "RestartContainer";

/// CPU and memory of a container, in the words of its object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Grant {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    requests: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    limits: BTreeMap<String, String>,
}

/// CPU and memory of a pod's containers, by name.
pub type Grants = BTreeMap<String, Grant>;

/// Resources that a running container still has, although the node has granted others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outdated {
    /// Number of the run. The next one begins with what is granted.
    pub attempt: u32,
    /// Requests and limits currently in effect.
    pub has: Grant,
}

/// Reason why a pod does not get what its object asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResizeRefusal {
    /// `Deferred` until others end, or `Infeasible` on this node.
    pub reason: &'static str,
    /// Human-readable explanation.
    pub message: String,
}

/// A running container that gets other resources, or the pod itself, which has no id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resized {
    /// Container id in the runtime. Empty for the pod itself.
    pub id: String,
    /// Container name.
    pub name: String,
    /// Requests and limits currently in effect.
    pub has: Grant,
    /// Requests and limits after the resize.
    pub gets: Grant,
    /// The new resources, as the runtime takes them.
    pub resources: Resources,
}

impl Grant {
    /// Extracts the requests and limits of resizable resources.
    pub fn of(resources: Option<&ResourceRequirements>) -> Self {
        let texts = |list: &BTreeMap<String, Quantity>| {
            let known = RESIZABLE.iter().filter_map(|name| Some((*name, list.get(*name)?)));
            known
                .map(|(name, quantity)| (name.to_owned(), quantity.string.clone()))
                .collect()
        };
        Self {
            requests: resources.map(|list| texts(&list.requests)).unwrap_or_default(),
            limits: resources.map(|list| texts(&list.limits)).unwrap_or_default(),
        }
    }

    /// Replaces CPU and memory in a container's requirements.
    pub(crate) fn put_into(&self, requirements: &mut ResourceRequirements) {
        for (list, granted) in [
            (&mut requirements.requests, &self.requests),
            (&mut requirements.limits, &self.limits),
        ] {
            list.retain(|name, _| !RESIZABLE.contains(&name.as_str()));
            let quantity = |text: &String| Quantity { string: text.clone() };
            list.extend(granted.iter().map(|(name, text)| (name.clone(), quantity(text))));
        }
    }

    /// Returns the memory limit in bytes.
    pub fn memory_limit_bytes(&self) -> Option<i128> {
        value(&self.limits, "memory").map(|milli| milli / 1_000)
    }

    /// Returns true if both have the same amounts of a resource, however they are written.
    fn has_same(&self, other: &Self, resource: &str) -> bool {
        value(&self.requests, resource) == value(&other.requests, resource)
            && value(&self.limits, resource) == value(&other.limits, resource)
    }

    fn is_same(&self, other: &Self) -> bool {
        RESIZABLE.iter().all(|resource| self.has_same(other, resource))
    }
}

fn value(list: &BTreeMap<String, String>, resource: &str) -> Option<i128> {
    let string = list.get(resource)?.clone();
    quantity_value(&Quantity { string })
}

/// Returns what the pod and its containers ask for.
pub fn wanted(spec: &PodSpec) -> Grants {
    let containers = all_containers(spec);
    let of_containers = containers.map(|container| (container.name.clone(), Grant::of(container.resources.as_ref())));
    let of_pod = spec
        .resources
        .as_ref()
        .map(|own| (POD.to_owned(), Grant::of(Some(own))));
    of_containers.chain(of_pod).collect()
}

/// Puts grants into the specification of a pod.
pub fn put(grants: &Grants, spec: &mut PodSpec) {
    for container in spec.containers.iter_mut().chain(&mut spec.init_containers) {
        if let Some(grant) = grants.get(&container.name) {
            grant.put_into(container.resources.get_or_insert_default());
        }
    }
    if let (Some(grant), Some(own)) = (grants.get(POD), &mut spec.resources) {
        grant.put_into(own);
    }
}

/// Returns the number of the run that has a container's resources now. The pod's own have one run as long as any container runs.
pub fn present_run(containers: &[ContainerInfo], name: &str) -> Option<u32> {
    let mut running = containers.iter().filter(|info| may_run(info));
    if name == POD {
        return running.next().map(|_| 0);
    }
    running.rfind(|info| info.name == name).map(|info| info.attempt)
}

/// Returns true if a container has other amounts in both.
pub fn differ(one: &Grants, other: &Grants) -> bool {
    one.iter()
        .any(|(name, grant)| other.get(name).is_some_and(|other| !grant.is_same(other)))
}

/// Records that the node grants these resources, and what running containers still have.
pub fn grant(journal: &mut PodJournal, containers: &[ContainerInfo], grants: Grants) {
    for (name, gets) in &grants {
        let before = journal.granted.get(name).cloned().unwrap_or_default();
        if let Some(entry) = journal.containers.get_mut(name).filter(|_| !before.is_same(gets)) {
            // The back-off belonged to the old resources. Its first step stays, because a user can resize in a loop.
            entry.short_runs = entry.short_runs.min(2);
        }
        let outdated = journal.outdated.remove(name);
        let Some(attempt) = present_run(containers, name) else {
            continue;
        };
        let earlier = outdated.filter(|outdated| outdated.attempt == attempt);
        let has = earlier.map_or(before, |outdated| outdated.has);
        if !has.is_same(gets) {
            journal.outdated.insert(name.clone(), Outdated { attempt, has });
        }
    }
    journal.granted = grants;
}

/// Records that running containers were changed. The node may have granted something else meanwhile.
pub fn record_change(journal: &mut PodJournal, changed: &[Resized]) {
    for Resized { name, gets, .. } in changed {
        let is_current = journal.granted.get(name).is_none_or(|granted| granted.is_same(gets));
        if is_current {
            journal.outdated.remove(name);
        } else if let Some(outdated) = journal.outdated.get_mut(name) {
            outdated.has = gets.clone();
        }
    }
}

/// Returns true if a running container must restart to get what the node has granted.
pub fn must_restart(journal: &PodJournal, container: &Container, info: &ContainerInfo) -> bool {
    let outdated = journal.outdated.get(&container.name);
    let Some(outdated) = outdated.filter(|outdated| outdated.attempt == info.attempt) else {
        return false;
    };
    let gets = Grant::of(container.resources.as_ref());
    container
        .resize_policy
        .iter()
        .any(|policy| policy.restart_policy == RESTART && !gets.has_same(&outdated.has, &policy.resource_name))
}

/// Resources of all containers in an event, in the kubelet's form.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    init_containers: Vec<ContainerSummary>,
    containers: Vec<ContainerSummary>,
    generation: i64,
    #[serde(skip_serializing_if = "str::is_empty")]
    error: &'a str,
}

#[derive(Serialize)]
struct ContainerSummary {
    name: String,
    resources: ResourceSummary,
}

#[derive(Serialize)]
struct ResourceSummary {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    limits: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    requests: BTreeMap<String, String>,
}

impl ContainerSummary {
    fn of(container: &Container) -> Self {
        let texts = |list: BTreeMap<String, Quantity>| {
            let texts = list.into_iter().map(|(name, quantity)| (name, quantity.string));
            texts.collect()
        };
        let resources = container.resources.clone().unwrap_or_default();
        Self {
            name: container.name.clone(),
            resources: ResourceSummary {
                limits: texts(resources.limits),
                requests: texts(resources.requests),
            },
        }
    }
}

fn summary(pod: &Pod, error: &str) -> String {
    let spec = spec_of(pod);
    let summary = Summary {
        init_containers: spec.init_containers.iter().map(ContainerSummary::of).collect(),
        containers: spec.containers.iter().map(ContainerSummary::of).collect(),
        generation: pod.metadata.as_ref().map_or(0, |meta| meta.generation),
        error,
    };
    serde_json::to_string(&summary).unwrap_or_default()
}

/// Returns the events for a change of the two conditions, as the kubelet words them. `pod` has what the node has granted, and `wants`
/// what the object asks for beyond that.
pub fn events(pod: &Pod, wants: Option<&Grants>, before: Option<&PodStatus>, after: &PodStatus) -> Vec<PodEvent> {
    let find = |status: &PodStatus, kind: &str| {
        let mut conditions = status.conditions.iter();
        let found = conditions.find(|condition| condition.r#type == kind && condition.status == "True")?;
        Some((found.reason.clone(), found.message.clone()))
    };
    let change = |kind: &str| (before.and_then(|before| find(before, kind)), find(after, kind));
    let reason_of = |condition: &Option<(String, String)>| condition.as_ref().map(|(reason, _)| reason.clone());
    let mut events = Vec::new();
    let (then, now) = change(PENDING);
    if let Some((reason, message)) = now.as_ref().filter(|_| reason_of(&then) != reason_of(&now)) {
        let mut wanted = pod.clone();
        if let Some(wants) = wants {
            put(wants, wanted.spec.get_or_insert_default());
        }
        let text = format!("Pod resize {reason}: {}", summary(&wanted, message));
        events.push(PodEvent::warning(format!("Resize{reason}"), text));
    }
    let (then, now) = change(IN_PROGRESS);
    let is_error = |condition: &Option<(String, String)>| reason_of(condition).as_deref() == Some(ERROR);
    match (&then, &now) {
        (_, Some((_, message))) if is_error(&now) && !is_error(&then) => {
            let text = format!("Pod resize error: {}", summary(pod, message));
            events.push(PodEvent::warning("ResizeError", text));
        }
        (None, Some(_)) => {
            let text = format!("Pod resize started: {}", summary(pod, ""));
            events.push(PodEvent::normal("ResizeStarted", text));
        }
        (Some(_), None) if after.phase == "Running" => {
            let text = format!("Pod resize completed: {}", summary(pod, ""));
            events.push(PodEvent::normal("ResizeCompleted", text));
        }
        _ => {}
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_node_base::pod_spec::PodIdentity;
    use trireme_node_base::time::Moment;
    use trireme_proto::api::core::v1::{ContainerResizePolicy, PodCondition};
    use trireme_runtime::ContainerState;

    fn container(cpu: &str, memory: &str) -> Container {
        let quantity = |text: &str| Quantity {
            string: text.to_owned(),
        };
        Container {
            name: "web".to_owned(),
            resources: Some(ResourceRequirements {
                requests: [("cpu".to_owned(), quantity(cpu))].into(),
                limits: [("memory".to_owned(), quantity(memory))].into(),
                ..ResourceRequirements::default()
            }),
            resize_policy: vec![ContainerResizePolicy {
                resource_name: "memory".to_owned(),
                restart_policy: RESTART.to_owned(),
            }],
            ..Container::default()
        }
    }

    fn spec(cpu: &str, memory: &str) -> PodSpec {
        PodSpec {
            containers: vec![container(cpu, memory)],
            ..PodSpec::default()
        }
    }

    fn running(attempt: u32) -> ContainerInfo {
        ContainerInfo {
            id: format!("c{attempt}"),
            sandbox_id: String::new(),
            pod: PodIdentity::default(),
            name: "web".to_owned(),
            attempt,
            state: ContainerState::Running,
            image: String::new(),
            image_id: String::new(),
            user: None,
            created_at: Moment::default(),
            started_at: Moment::default(),
            finished_at: Moment::default(),
            exit_code: 0,
            reason: String::new(),
            message: String::new(),
        }
    }

    #[test]
    fn amounts_are_compared_not_texts() {
        let first = wanted(&spec("1", "1Gi"));
        assert!(!differ(&first, &wanted(&spec("1000m", "1024Mi"))));
        assert!(differ(&first, &wanted(&spec("2", "1Gi"))));
        let mut changed = spec("2", "2Gi");
        put(&first, &mut changed);
        assert_eq!(changed, spec("1", "1Gi"));
    }

    #[test]
    fn what_a_container_has_is_known_until_it_is_changed() {
        let mut journal = PodJournal {
            granted: wanted(&spec("1", "1Gi")),
            ..PodJournal::default()
        };
        let containers = [running(3)];
        let has = |journal: &PodJournal| journal.outdated.get("web").map(|outdated| outdated.has.clone());
        let of = |cpu: &str| Grant::of(container(cpu, "1Gi").resources.as_ref());
        grant(&mut journal, &containers, wanted(&spec("2", "1Gi")));
        grant(&mut journal, &containers, wanted(&spec("3", "1Gi")));
        assert_eq!(has(&journal), Some(of("1")), "the first change has not been made");
        assert!(!must_restart(&journal, &container("3", "1Gi"), &containers[0]));
        let change = |cpu: &str| Resized {
            id: "c3".to_owned(),
            name: "web".to_owned(),
            has: of("1"),
            gets: of(cpu),
            resources: Resources::default(),
        };
        record_change(&mut journal, &[change("2")]);
        assert_eq!(has(&journal), Some(of("2")));
        record_change(&mut journal, &[change("3")]);
        assert_eq!(has(&journal), None);
        grant(&mut journal, &containers, wanted(&spec("3", "2Gi")));
        assert!(must_restart(&journal, &container("3", "2Gi"), &containers[0]));
        assert!(
            !must_restart(&journal, &container("3", "2Gi"), &running(4)),
            "it began so"
        );
        grant(&mut journal, &containers, wanted(&spec("3", "1Gi")));
        assert_eq!(has(&journal), None, "it is as before");
    }

    #[test]
    fn events_are_those_of_the_kubelet() {
        let pod = Pod {
            spec: Some(spec("1", "1Gi")),
            ..Pod::default()
        };
        let status = |kind: &str, reason: &str| PodStatus {
            phase: "Running".to_owned(),
            conditions: vec![PodCondition {
                r#type: kind.to_owned(),
                status: "True".to_owned(),
                reason: reason.to_owned(),
                message: "no room".to_owned(),
                ..PodCondition::default()
            }],
            ..PodStatus::default()
        };
        let wants = wanted(&spec("8", "1Gi"));
        let told = |before: &PodStatus, after: &PodStatus| {
            let events = events(&pod, Some(&wants), Some(before), after);
            let texts = events.iter().map(|event| format!("{} {}", event.reason, event.message));
            texts.collect::<Vec<_>>()
        };
        let nothing = status("Ready", "");
        assert_eq!(
            told(&nothing, &status(PENDING, "Deferred")),
            [
                "ResizeDeferred Pod resize Deferred: {\"containers\":[{\"name\":\"web\",\"resources\":{\"limits\":{\"memory\":\"1Gi\"},\
                 \"requests\":{\"cpu\":\"8\"}}}],\"generation\":0,\"error\":\"no room\"}"
            ]
        );
        assert!(told(&status(PENDING, "Deferred"), &status(PENDING, "Deferred")).is_empty());
        for (before, after, reason) in [
            (&nothing, &status(IN_PROGRESS, ""), "ResizeStarted "),
            (&status(IN_PROGRESS, ""), &status(IN_PROGRESS, ERROR), "ResizeError "),
            (&status(IN_PROGRESS, ERROR), &nothing, "ResizeCompleted "),
        ] {
            let told = told(before, after);
            assert!(told.len() == 1 && told[0].starts_with(reason), "{told:?}");
        }
    }
}
