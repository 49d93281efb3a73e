//! Computes the quota usage of objects, and checks it against the limits.
//!
//! Pure arithmetic. The registry reads the quotas of a namespace, charges them here, and stores object and quotas in
//! one transaction, so that two concurrent creates cannot both use the last free amount. A controller calls
//! [`recalculate`] to release what deleted objects used.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use trireme_apimachinery::limits::DEVICES_PER_CLAIM;
use trireme_kinds::{
    facts::{pods::is_finished, times},
    kind::metadata_of,
    object::Object,
    persistent_volume_claim::{attributes_classes, storage_class, storage_of},
    pod::{qos_class, resources::charged_totals},
    validation::{quantities::amount, resource_names::is_huge_pages},
};
use trireme_proto::{
    api::{
        core::v1::{PersistentVolumeClaim, Pod, PodAffinityTerm, PodSpec, ResourceQuota, ResourceQuotaStatus, Service},
        meta::v1::{Quantity, Time},
        resource::v1::ResourceClaim,
    },
    quantity::Amount,
};

use super::group_resource;

/// Kinds that can be counted by their plural name alone.
const PLAIN_COUNTS: &[&str] = &[
    "pods",
    "services",
    "secrets",
    "configmaps",
    "replicationcontrollers",
    "resourcequotas",
    "persistentvolumeclaims",
];
/// Resources that each container must request if a quota limits them.
const COMPUTE: &[&str] = &["cpu", "memory"];

/// Prefix of resources that count objects.
const OBJECT_COUNT: &str = "count/";

/// Scope of pods with a priority class.
const PRIORITY_CLASS: &str = "PriorityClass";
/// Scope of claims with a VolumeAttributesClass.
const ATTRIBUTES_CLASS: &str = "VolumeAttributesClass";

/// Separator between the name of a storage class and a resource, for quotas on the claims of that class.
const OF_STORAGE_CLASS: &str = ".storageclass.storage.k8s.io/";

/// Suffix of the name of a device class, for quotas on the devices of that class.
const OF_DEVICE_CLASS: &str = ".deviceclass.resource.k8s.io/devices";

/// Quota usage of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    /// Amounts by the resource names of quotas.
    pub amounts: BTreeMap<String, Amount>,
    /// Quota scopes that match the object; only for pods and claims.
    scopes: BTreeSet<&'static str>,
    /// Values of the scopes that name classes.
    classes: BTreeMap<&'static str, BTreeSet<String>>,
    /// Containers without a request or limit, by resource name.
    unspecified: BTreeMap<String, Vec<String>>,
}

/// Reason why a quota rejects an object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QuotaExceeded {
    /// The limits would be exceeded.
    #[error("exceeded quota: {quota}, requested: {requested}, used: {used}, limited: {limited}")]
    Exceeded {
        /// Name of the quota.
        quota: String,
        /// Requested amounts of the exceeded resources.
        requested: Amounts,
        /// Used amounts.
        used: Amounts,
        /// Limits.
        limited: Amounts,
    },
    /// Containers must set requests or limits that the quota needs.
    #[error("failed quota: {quota}: must specify {}", missing(.unspecified))]
    Unspecified {
        /// Name of the quota.
        quota: String,
        /// Containers by resource.
        unspecified: BTreeMap<String, Vec<String>>,
    },
    /// The quota is new, and its usage is not yet computed.
    #[error("status unknown for quota: {quota}, resources: {}", .resources.join(","))]
    NotCalculated {
        /// Name of the quota.
        quota: String,
        /// Resources without a computed usage.
        resources: Vec<String>,
    },
}

/// Amounts, formatted for messages: `cpu=1,pods=3`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Amounts(pub BTreeMap<String, Amount>);

impl fmt::Display for Amounts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (name, amount)) in self.0.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            write!(formatter, "{comma}{name}={amount}")?;
        }
        Ok(())
    }
}

impl Usage {
    /// Adds the object to the scope of a class, if it has one.
    fn add_class(&mut self, scope: &'static str, class: &str) {
        if !class.is_empty() {
            self.scopes.insert(scope);
            self.classes.entry(scope).or_default().insert(class.to_owned());
        }
    }
}

/// Computes the quota usage of an object.
pub fn usage_of(object: &dyn Object) -> Usage {
    let info = object.info();
    let mut usage = Usage::default();
    // Quotas apply only to namespaced objects.
    if !info.namespaced {
        return usage;
    }
    let one = Amount::from_units(1, trireme_proto::quantity::Format::DecimalSi);
    usage
        .amounts
        .insert(format!("{OBJECT_COUNT}{}", group_resource(info)), one);
    if info.group.is_empty() && PLAIN_COUNTS.contains(&info.plural) {
        usage.amounts.insert(info.plural.to_owned(), one);
    }
    if let Some(pod) = object.downcast_ref::<Pod>() {
        add_pod(pod, &mut usage);
    }
    if let Some(service) = object.downcast_ref::<Service>() {
        add_service(service, &mut usage);
    }
    if let Some(claim) = object.downcast_ref::<PersistentVolumeClaim>() {
        add_claim(claim, one, &mut usage);
    }
    if let Some(claim) = object.downcast_ref::<ResourceClaim>() {
        add_devices(claim, &mut usage);
    }
    usage
}

/// Charges a quota for a new object. Returns `None` if the quota does not apply.
///
/// # Errors
/// If a limit would be exceeded or the usage is not yet computed.
pub fn charge(quota: &ResourceQuota, usage: &Usage) -> Result<Option<ResourceQuota>, QuotaExceeded> {
    charge_change(quota, &Usage::default(), usage)
}

/// Charges a quota for the growth of an object. Returns `None` if the quota does not change.
///
/// Only [`recalculate`] releases usage. The quota may not count the old object, such as a pod after its grace period.
///
/// # Errors
/// If the increase would exceed a limit or the usage is not yet computed.
pub fn charge_change(quota: &ResourceQuota, old: &Usage, new: &Usage) -> Result<Option<ResourceQuota>, QuotaExceeded> {
    let name = || {
        quota
            .metadata
            .as_ref()
            .map(|meta| meta.name.clone())
            .unwrap_or_default()
    };
    let hard = hard_of(quota);
    if old.amounts.is_empty() {
        must_be_specified(quota, new, &hard)?;
    }
    let delta = delta(quota, old, new);
    if delta.is_empty() {
        return Ok(None);
    }
    let mut status = quota.status.clone().unwrap_or_default();
    let unknown: Vec<String> = delta
        .keys()
        .filter(|name| !status.used.contains_key(*name))
        .cloned()
        .collect();
    if !unknown.is_empty() {
        return Err(QuotaExceeded::NotCalculated {
            quota: name(),
            resources: unknown,
        });
    }
    let (mut requested, mut used, mut limited) = (Amounts::default(), Amounts::default(), Amounts::default());
    for (resource, change) in &delta {
        let before = status.used.get(resource).map(amount).unwrap_or_default();
        let after = before + *change;
        let bound = hard.get(resource).map(amount).unwrap_or_default();
        if after > bound {
            requested.0.insert(resource.clone(), *change);
            used.0.insert(resource.clone(), before);
            limited.0.insert(resource.clone(), bound);
        }
        status.used.insert(resource.clone(), after.into());
    }
    if !requested.0.is_empty() {
        return Err(QuotaExceeded::Exceeded {
            quota: name(),
            requested,
            used,
            limited,
        });
    }
    Ok(Some(ResourceQuota {
        status: Some(status),
        ..quota.clone()
    }))
}

/// Returns the time by which a deleted pod should have ended. After that it counts only as an object. If its node is
/// lost, the pod remains for long, and its replacement needs the quota.
pub fn end_of_pod(object: &dyn Object) -> Option<Time> {
    let pod: &Pod = object.downcast_ref()?;
    metadata_of(pod).deletion_timestamp.filter(|_| !is_finished(pod))
}

/// Returns the quota with its usage computed from all objects of its namespace at `now`.
pub fn recalculate<'a>(
    quota: &ResourceQuota,
    objects: impl IntoIterator<Item = &'a dyn Object>,
    now: Time,
) -> ResourceQuota {
    let hard = quota.spec.as_ref().map(|spec| spec.hard.clone()).unwrap_or_default();
    let mut used: BTreeMap<String, Amount> = hard.keys().map(|name| (name.clone(), Amount::ZERO)).collect();
    let namespace = quota.metadata.as_ref().map_or("", |meta| &meta.namespace);
    for object in objects {
        if object.metadata().namespace != namespace {
            continue;
        }
        let mut usage = usage_of(object);
        if !in_scope(quota, &usage) {
            continue;
        }
        if end_of_pod(object).is_some_and(|end| !times::is_after(end, now)) {
            usage.amounts.retain(|name, _| name.starts_with(OBJECT_COUNT));
        }
        for (name, amount) in usage.amounts {
            if let Some(sum) = used.get_mut(&name) {
                *sum += amount;
            }
        }
    }
    let used = used.into_iter().map(|(name, amount)| (name, amount.into())).collect();
    ResourceQuota {
        status: Some(ResourceQuotaStatus { hard, used }),
        ..quota.clone()
    }
}

/// Checks that a new pod sets all requests and limits that the quota needs.
fn must_be_specified(
    quota: &ResourceQuota,
    usage: &Usage,
    hard: &BTreeMap<String, Quantity>,
) -> Result<(), QuotaExceeded> {
    let bounded = |(name, _): &(&String, &Vec<String>)| hard.contains_key(*name);
    let unspecified: BTreeMap<String, Vec<String>> = usage
        .unspecified
        .iter()
        .filter(bounded)
        .map(|(name, list)| (name.clone(), list.clone()))
        .collect();
    if unspecified.is_empty() || !in_scope(quota, usage) {
        return Ok(());
    }
    let quota = quota
        .metadata
        .as_ref()
        .map(|meta| meta.name.clone())
        .unwrap_or_default();
    Err(QuotaExceeded::Unspecified { quota, unspecified })
}

/// Returns the increases of the resources that the quota limits.
fn delta(quota: &ResourceQuota, old: &Usage, new: &Usage) -> BTreeMap<String, Amount> {
    let hard = hard_of(quota);
    let mut delta: BTreeMap<String, Amount> = BTreeMap::new();
    for (usage, give_back) in [(new, false), (old, true)] {
        if !in_scope(quota, usage) {
            continue;
        }
        for (name, amount) in usage.amounts.iter().filter(|(name, _)| hard.contains_key(*name)) {
            let sum = delta.entry(name.clone()).or_default();
            if give_back {
                *sum -= *amount;
            } else {
                *sum += *amount;
            }
        }
    }
    delta.retain(|_, amount| *amount > Amount::ZERO);
    delta
}

/// Returns the limits in effect: those of the spec.
fn hard_of(quota: &ResourceQuota) -> BTreeMap<String, Quantity> {
    quota.spec.as_ref().map(|spec| spec.hard.clone()).unwrap_or_default()
}

/// True if the quota's scopes match the object.
fn in_scope(quota: &ResourceQuota, usage: &Usage) -> bool {
    let Some(spec) = &quota.spec else { return false };
    let of_scopes = spec.scopes.iter().all(|scope| usage.scopes.contains(scope.as_str()));
    let of_selector = spec
        .scope_selector
        .iter()
        .flat_map(|selector| &selector.match_expressions)
        .all(|requirement| {
            let scope = requirement.scope_name.as_str();
            let inside = usage.scopes.contains(scope);
            let mut classes = usage.classes.get(scope).into_iter().flatten();
            match requirement.operator.as_str() {
                "In" => classes.any(|class| requirement.values.contains(class)),
                // A claim that changes its class has two of them.
                "NotIn" => !inside || classes.any(|class| !requirement.values.contains(class)),
                "Exists" => inside,
                "DoesNotExist" => !inside,
                _ => false,
            }
        });
    of_scopes && of_selector
}

fn add_pod(pod: &Pod, usage: &mut Usage) {
    let spec = pod.spec.clone().unwrap_or_default();
    let best_effort = qos_class(pod) == "BestEffort";
    usage
        .scopes
        .insert(if best_effort { "BestEffort" } else { "NotBestEffort" });
    usage.scopes.insert(if spec.active_deadline_seconds.is_some() {
        "Terminating"
    } else {
        "NotTerminating"
    });
    if names_other_namespaces(&spec) {
        usage.scopes.insert("CrossNamespacePodAffinity");
    }
    usage.add_class(PRIORITY_CLASS, &spec.priority_class_name);
    // A finished pod uses no resources, but still counts as an object.
    if is_finished(pod) {
        usage.amounts.remove("pods");
        return;
    }
    let totals = charged_totals(pod);
    for (name, amount) in totals.requests {
        usage.amounts.insert(format!("requests.{name}"), amount);
        if matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") || is_huge_pages(&name) {
            usage.amounts.insert(name, amount);
        }
    }
    for (name, amount) in totals.limits {
        usage.amounts.insert(format!("limits.{name}"), amount);
    }
    add_unspecified(&spec, usage);
}

/// True if an affinity term of the pod names or selects other namespaces.
fn names_other_namespaces(spec: &PodSpec) -> bool {
    let Some(affinity) = &spec.affinity else { return false };
    let near = affinity.pod_affinity.iter().flat_map(|near| {
        let preferred = near.preferred_during_scheduling_ignored_during_execution.iter();
        let preferred = preferred.filter_map(|weighted| weighted.pod_affinity_term.as_ref());
        preferred.chain(&near.required_during_scheduling_ignored_during_execution)
    });
    let away = affinity.pod_anti_affinity.iter().flat_map(|away| {
        let preferred = away.preferred_during_scheduling_ignored_during_execution.iter();
        let preferred = preferred.filter_map(|weighted| weighted.pod_affinity_term.as_ref());
        preferred.chain(&away.required_during_scheduling_ignored_during_execution)
    });
    let names_others = |term: &PodAffinityTerm| !term.namespaces.is_empty() || term.namespace_selector.is_some();
    near.chain(away).any(names_others)
}

/// An amount of the whole pod stands for those of its containers.
fn add_unspecified(spec: &PodSpec, usage: &mut Usage) {
    let of_pod = spec.resources.clone().unwrap_or_default();
    for container in spec.init_containers.iter().chain(&spec.containers) {
        let resources = container.resources.clone().unwrap_or_default();
        for name in COMPUTE {
            let mut leaves_open = |key: String| usage.unspecified.entry(key).or_default().push(container.name.clone());
            if !resources.requests.contains_key(*name) && !of_pod.requests.contains_key(*name) {
                leaves_open(format!("requests.{name}"));
                leaves_open((*name).to_owned());
            }
            if !resources.limits.contains_key(*name) && !of_pod.limits.contains_key(*name) {
                leaves_open(format!("limits.{name}"));
            }
        }
    }
}

fn add_service(service: &Service, usage: &mut Usage) {
    let Some(spec) = &service.spec else { return };
    let ports = i64::try_from(spec.ports.len()).unwrap_or(i64::MAX);
    let count = |count| Amount::from_units(count, trireme_proto::quantity::Format::DecimalSi);
    match spec.r#type.as_str() {
        "NodePort" => {
            usage.amounts.insert("services.nodeports".into(), count(ports));
        }
        "LoadBalancer" => {
            usage.amounts.insert("services.loadbalancers".into(), count(1));
            // Without allocation, the service still gets the node ports that it names.
            let named = spec.ports.iter().filter(|port| port.node_port != 0).count();
            let ports = match spec.allocate_load_balancer_node_ports {
                Some(false) => i64::try_from(named).unwrap_or(i64::MAX),
                Some(true) | None => ports,
            };
            if ports > 0 {
                usage.amounts.insert("services.nodeports".into(), count(ports));
            }
        }
        _ => {}
    }
}

/// Adds the size of a claim, in total and for its storage class.
fn add_claim(claim: &PersistentVolumeClaim, one: Amount, usage: &mut Usage) {
    for class in attributes_classes(claim) {
        usage.add_class(ATTRIBUTES_CLASS, class);
    }
    let of_class = |resource: &str| {
        let class = storage_class(claim).filter(|class| !class.is_empty());
        class.map(|class| format!("{class}{OF_STORAGE_CLASS}{resource}"))
    };
    usage
        .amounts
        .extend(of_class("persistentvolumeclaims").map(|name| (name, one)));
    let Some(size) = storage_of(claim).map(amount) else {
        return;
    };
    usage.amounts.insert("requests.storage".into(), size);
    usage
        .amounts
        .extend(of_class("requests.storage").map(|name| (name, size)));
}

/// Adds the most devices of each class that a claim can get.
fn add_devices(claim: &ResourceClaim, usage: &mut Usage) {
    let all = i64::try_from(DEVICES_PER_CLAIM).unwrap_or(i64::MAX);
    let devices = claim.spec.as_ref().and_then(|spec| spec.devices.as_ref());
    for request in devices.into_iter().flat_map(|devices| &devices.requests) {
        let exact = request.exactly.iter();
        let exact = exact.map(|one| (&one.device_class_name, &one.allocation_mode, one.count));
        let alternatives = request.first_available.iter();
        let alternatives = alternatives.map(|one| (&one.device_class_name, &one.allocation_mode, one.count));
        // A request gets only one of its alternatives.
        let mut largest: BTreeMap<&str, i64> = BTreeMap::new();
        for (class, mode, count) in exact.chain(alternatives) {
            let most = largest.entry(class.as_str()).or_default();
            *most = (*most).max(if mode == "All" { all } else { count });
        }
        for (class, count) in largest {
            let sum = usage.amounts.entry(format!("{class}{OF_DEVICE_CLASS}")).or_default();
            *sum += Amount::from_units(count, trireme_proto::quantity::Format::DecimalSi);
        }
    }
}

/// `limits.cpu for: main,side; requests.memory for: main`
fn missing(unspecified: &BTreeMap<String, Vec<String>>) -> String {
    let parts: Vec<String> = unspecified
        .iter()
        .map(|(name, containers)| format!("{name} for: {}", containers.join(",")))
        .collect();
    parts.join("; ")
}
