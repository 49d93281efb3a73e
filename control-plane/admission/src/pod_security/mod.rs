//! Pod Security Standards: refuses pods that their namespace's labels forbid.
//!
//! The labels `pod-security.kubernetes.io/enforce`, `audit` and `warn` name one of three levels, and `-version` the release of
//! Kubernetes whose rules count. `enforce` refuses pods. `warn` and `audit` also cover objects that contain a pod template; one
//! warns the client, the other notes it in the audit record. Names and messages are those of Kubernetes.

mod baseline;
mod restricted;

use std::{collections::BTreeMap, fmt};

use trireme_kinds::{facts::pods, kind::metadata_of, object::Object};
use trireme_proto::api::{
    apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
    batch::v1::{CronJob, Job},
    core::v1::{
        ContainerPort, Lifecycle, Namespace, Pod, PodSpec, PodTemplate, PodTemplateSpec, Probe, ReplicationController,
        SecurityContext,
    },
};

use super::{AdmissionError, AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation};

/// Prefix of the labels.
const LABEL: &str = "pod-security.kubernetes.io/";
/// Annotation of audit records about violations.
const AUDIT_VIOLATIONS: &str = "pod-security.kubernetes.io/audit-violations";
/// Minor version of the newest rules.
const LATEST: u32 = 36;

/// Level of isolation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Everything is allowed.
    #[default]
    Privileged,
    /// No known way to take over the node.
    Baseline,
    /// Only hardened pods.
    Restricted,
}

/// A level with the version of its rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standard {
    /// Level.
    pub level: Level,
    /// Minor version of Kubernetes; `None` for the latest.
    pub version: Option<u32>,
}

/// Standards of a namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PodSecurityPolicy {
    /// Refuses pods.
    pub enforce: Standard,
    /// Warns clients.
    pub warn: Standard,
    /// Notes violations in audit records.
    pub audit: Standard,
}

impl Default for Standard {
    fn default() -> Self {
        Self {
            level: Level::Privileged,
            version: None,
        }
    }
}

impl fmt::Display for Standard {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = match self.level {
            Level::Privileged => "privileged",
            Level::Baseline => "baseline",
            Level::Restricted => "restricted",
        };
        match self.version {
            None => write!(formatter, "{level}:latest"),
            Some(minor) => write!(formatter, "{level}:v1.{minor}"),
        }
    }
}

impl PodSecurityPolicy {
    /// Reads the labels of a namespace. A value that is none counts as `restricted`, as in Kubernetes.
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Self {
        let standard = |mode: &str| {
            let value = |suffix: &str| labels.get(&format!("{LABEL}{mode}{suffix}")).map(String::as_str);
            let level = match value("") {
                None | Some("privileged") => Level::Privileged,
                Some("baseline") => Level::Baseline,
                Some(_) => Level::Restricted,
            };
            let version = value("-version").and_then(|version| version.strip_prefix("v1.")?.parse().ok());
            Standard { level, version }
        };
        let (enforce, mut warn) = (standard("enforce"), standard("warn"));
        // Otherwise the writer of a Deployment would not hear that its pods are refused.
        if !labels.contains_key(&format!("{LABEL}warn")) && enforce.level > warn.level {
            warn.level = enforce.level;
            if !labels.contains_key(&format!("{LABEL}warn-version")) {
                warn.version = enforce.version;
            }
        }
        Self {
            enforce,
            warn,
            audit: standard("audit"),
        }
    }
}

impl Standard {
    /// Returns the standard that a changed namespace begins to enforce, if its pods can break it.
    pub fn newly_enforced(namespace: &dyn Object, old: &dyn Object) -> Option<Self> {
        namespace.downcast_ref::<Namespace>()?;
        let [new, old] = [namespace, old].map(|object| PodSecurityPolicy::of_labels(&object.metadata().labels).enforce);
        let is_looser = new.version == old.version && new.level <= old.level;
        (new.level != Level::Privileged && !is_looser).then_some(new)
    }

    /// Returns warnings about the pods of a namespace that break this standard. Pods with the same faults share a line.
    pub fn warnings_about(self, namespace: &str, pods: impl Iterator<Item = Pod>) -> Vec<String> {
        let mut by_faults: BTreeMap<String, (String, usize)> = BTreeMap::new();
        for pod in pods {
            let meta = metadata_of(&pod);
            let broken = broken_rules(self, pods::spec(&pod), Some(&meta.annotations));
            let reasons: Vec<&str> = broken.iter().map(|violation| violation.reason.as_str()).collect();
            if !reasons.is_empty() {
                by_faults
                    .entry(reasons.join(", "))
                    .or_insert_with(|| (meta.name.clone(), 0))
                    .1 += 1;
            }
        }
        let first = (!by_faults.is_empty()).then(|| {
            format!("existing pods in namespace {namespace:?} violate the new PodSecurity enforce level \"{self}\"")
        });
        let lines = by_faults.iter().map(|(reasons, (name, count))| match count - 1 {
            0 => format!("{name}: {reasons}"),
            1 => format!("{name} (and 1 other pod): {reasons}"),
            others => format!("{name} (and {others} other pods): {reasons}"),
        });
        first.into_iter().chain(lines).collect()
    }
}

/// A broken rule, such as `privileged (container "a" must not set securityContext.privileged=true)`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Violation {
    reason: String,
    detail: String,
}

/// A container of any type, as far as the rules look at it.
struct ContainerView<'a> {
    name: &'a str,
    security: Option<&'a SecurityContext>,
    ports: &'a [ContainerPort],
    probes: [Option<&'a Probe>; 3],
    lifecycle: Option<&'a Lifecycle>,
}

/// A pod with what all rules need.
struct PodView<'a> {
    spec: &'a PodSpec,
    containers: Vec<ContainerView<'a>>,
    annotations: Option<&'a BTreeMap<String, String>>,
    /// Minor version of the rules.
    version: u32,
}

impl<'a> PodView<'a> {
    fn new(spec: &'a PodSpec, annotations: Option<&'a BTreeMap<String, String>>, version: u32) -> Self {
        let own = spec
            .init_containers
            .iter()
            .chain(&spec.containers)
            .map(|container| ContainerView {
                name: &container.name,
                security: container.security_context.as_deref(),
                ports: &container.ports,
                probes: [
                    container.liveness_probe.as_deref(),
                    container.readiness_probe.as_deref(),
                    container.startup_probe.as_deref(),
                ],
                lifecycle: container.lifecycle.as_deref(),
            });
        let ephemeral = spec.ephemeral_containers.iter();
        let ephemeral = ephemeral
            .filter_map(|container| container.ephemeral_container_common.as_ref())
            .map(|container| ContainerView {
                name: &container.name,
                security: container.security_context.as_deref(),
                ports: &container.ports,
                probes: [
                    container.liveness_probe.as_deref(),
                    container.readiness_probe.as_deref(),
                    container.startup_probe.as_deref(),
                ],
                lifecycle: container.lifecycle.as_deref(),
            });
        Self {
            spec,
            containers: own.chain(ephemeral).collect(),
            annotations,
            version,
        }
    }

    /// Returns false if the rules about Linux have no meaning for the pod.
    fn is_linux(&self) -> bool {
        self.version < 25 || self.spec.os.as_ref().is_none_or(|os| os.name != "windows")
    }

    /// Returns the names of the containers that match, as `container "a"` or `containers "a", "b"`.
    fn named(&self, is_bad: impl Fn(&ContainerView<'_>) -> bool) -> Option<String> {
        let bad = self.containers.iter().filter(|container| is_bad(container));
        let bad: Vec<&str> = bad.map(|container| container.name).collect();
        (!bad.is_empty()).then(|| counted("container", &bad))
    }
}

impl Violation {
    fn new(reason: impl Into<String>, detail: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            detail: detail.into(),
        }
    }
}

/// Returns `noun "a"`, or `nouns "a", "b"`.
fn counted(noun: &str, names: &[&str]) -> String {
    let plural = if names.len() == 1 { "" } else { "s" };
    format!("{noun}{plural} {}", quoted(names))
}

fn quoted(names: &[&str]) -> String {
    let names: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
    names.join(", ")
}

fn broken_rules(standard: Standard, spec: &PodSpec, annotations: Option<&BTreeMap<String, String>>) -> Vec<Violation> {
    let pod = PodView::new(spec, annotations, standard.version.unwrap_or(LATEST).min(LATEST));
    match standard.level {
        Level::Privileged => Vec::new(),
        Level::Baseline => baseline::check(&pod, false),
        Level::Restricted => [baseline::check(&pod, true), restricted::check(&pod)].concat(),
    }
}

/// Returns all broken rules in one line; `None` if the pod meets the standard.
fn violations(standard: Standard, spec: &PodSpec, annotations: Option<&BTreeMap<String, String>>) -> Option<String> {
    let found = broken_rules(standard, spec, annotations);
    let lines = found
        .iter()
        .map(|violation| format!("{} ({})", violation.reason, violation.detail));
    let lines = lines.collect::<Vec<_>>().join(", ");
    (!lines.is_empty()).then(|| format!("violate PodSecurity \"{standard}\": {lines}"))
}

/// Returns a warning about a pod, or about an object with a pod template, that breaks the standard for warnings.
pub fn pod_security_warning(policy: &PodSecurityPolicy, object: &dyn Object) -> Option<String> {
    complaint(policy.warn, object)
}

/// Returns the annotation of the audit record for such an object that breaks the standard for audits.
pub fn pod_security_annotation(policy: &PodSecurityPolicy, object: &dyn Object) -> Option<(&'static str, String)> {
    Some((AUDIT_VIOLATIONS, complaint(policy.audit, object)?))
}

fn complaint(standard: Standard, object: &dyn Object) -> Option<String> {
    if standard.level == Level::Privileged {
        return None;
    }
    let violation = if let Some(pod) = object.downcast_ref::<Pod>() {
        let annotations = &pod.metadata.as_ref()?.annotations;
        violations(standard, pod.spec.as_ref()?, Some(annotations))
    } else {
        let template = template_of(object)?;
        let annotations = template.metadata.as_ref().map(|meta| &meta.annotations);
        violations(standard, template.spec.as_ref()?, annotations)
    };
    violation.map(|violation| format!("would {violation}"))
}

fn template_of(object: &dyn Object) -> Option<&PodTemplateSpec> {
    if let Some(object) = object.downcast_ref::<Deployment>() {
        object.spec.as_ref()?.template.as_ref()
    } else if let Some(object) = object.downcast_ref::<ReplicaSet>() {
        object.spec.as_ref()?.template.as_ref()
    } else if let Some(object) = object.downcast_ref::<StatefulSet>() {
        object.spec.as_ref()?.template.as_ref()
    } else if let Some(object) = object.downcast_ref::<DaemonSet>() {
        object.spec.as_ref()?.template.as_ref()
    } else if let Some(object) = object.downcast_ref::<ReplicationController>() {
        object.spec.as_ref()?.template.as_ref()
    } else if let Some(object) = object.downcast_ref::<Job>() {
        object.spec.as_ref()?.template.as_ref()
    } else if let Some(object) = object.downcast_ref::<CronJob>() {
        let job = object.spec.as_ref()?.job_template.as_ref()?;
        job.spec.as_ref()?.template.as_ref()
    } else if let Some(object) = object.downcast_ref::<PodTemplate>() {
        object.template.as_ref()
    } else {
        None
    }
}

/// Checks a changed pod. Changes that leave its containers alone pass, so that older pods can end.
///
/// # Errors
/// If the pod breaks the enforced standard.
pub fn check_changed_pod(
    request: &AdmissionRequest,
    policy: &PodSecurityPolicy,
    object: &dyn Object,
    old: &dyn Object,
) -> Result<(), AdmissionError> {
    let (Some(pod), Some(old)) = (object.downcast_ref::<Pod>(), old.downcast_ref::<Pod>()) else {
        return Ok(());
    };
    let same = |new: &PodSpec, old: &PodSpec| {
        // Only images and resources of these can change, and no standard is about resources.
        let [images, old_images] = [new, old].map(|spec| {
            let containers = spec.containers.iter().chain(&spec.init_containers);
            containers.map(|container| container.image.clone()).collect::<Vec<_>>()
        });
        images == old_images && new.ephemeral_containers == old.ephemeral_containers
    };
    match (&pod.spec, &old.spec) {
        (Some(new), Some(old)) if !same(new, old) => check_pod(request, policy, pod),
        _ => Ok(()),
    }
}

fn check_pod(request: &AdmissionRequest, policy: &PodSecurityPolicy, pod: &Pod) -> Result<(), AdmissionError> {
    let annotations = pod.metadata.as_ref().map(|meta| &meta.annotations);
    let violation = pod
        .spec
        .as_ref()
        .and_then(|spec| violations(policy.enforce, spec, annotations));
    match violation {
        None => Ok(()),
        // "violate" becomes "violates".
        Some(violation) => Err(AdmissionError::forbidden(
            request,
            violation.replacen("violate", "violates", 1),
        )),
    }
}

/// Refuses new pods that break the enforced standard.
#[derive(Debug, Clone, Copy)]
pub struct PodSecurity;

impl AdmissionPlugin for PodSecurity {
    fn name(&self) -> &'static str {
        "PodSecurity"
    }

    fn validate(
        &self,
        request: &AdmissionRequest,
        object: &dyn Object,
        lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        match object.downcast_ref::<Pod>() {
            Some(pod) if request.operation == Operation::Create => {
                check_pod(request, &lookup.pod_security(&request.key.namespace), pod)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
