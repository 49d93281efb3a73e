//! Applies LimitRanges: sets default requests and limits, and rejects values outside the bounds.

use std::{cell::LazyCell, collections::BTreeMap, sync::Arc};

use trireme_apimachinery::{field_error::FieldErrors, limits::LIMIT_RANGE_CHECKS};
use trireme_kinds::{
    object::Object,
    persistent_volume_claim::requested_size,
    pod::{
        qos_class,
        resources::{PodTotals, totals_without_overhead},
    },
    validation::quantities::amount,
};
use trireme_proto::{
    api::{
        core::v1::{Container, LimitRange, LimitRangeItem, PersistentVolumeClaim, Pod, PodSpec},
        meta::v1::Quantity,
    },
    quantity::Amount,
};

use super::{AdmissionError, AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation};

type List = BTreeMap<String, Quantity>;

/// Applies LimitRanges.
#[derive(Debug, Clone, Copy)]
pub struct LimitRanger;

impl AdmissionPlugin for LimitRanger {
    fn name(&self) -> &'static str {
        "LimitRanger"
    }

    fn mutate(&self, request: &AdmissionRequest, object: &mut dyn Object, lookup: &dyn AdmissionLookup) {
        if request.operation == Operation::Create && request.info.kind == "Pod" {
            let ranges = lookup.limit_ranges(&request.key.namespace);
            apply_limit_ranges(object, &ranges);
            // The class was determined without the defaults.
            if let Some(pod) = object
                .downcast_mut::<Pod>()
                .filter(|pod| pod.status.is_some() && !ranges.is_empty())
            {
                pod.status.get_or_insert_default().qos_class = qos_class(pod).to_owned();
            }
        }
    }

    fn validate(
        &self,
        request: &AdmissionRequest,
        object: &dyn Object,
        lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        if request.operation != Operation::Create || !matches!(request.info.kind, "Pod" | "PersistentVolumeClaim") {
            return Ok(());
        }
        refuse_violations(request, object, lookup)
    }

    /// Other changes of an object that older bounds allowed are possible.
    fn validate_change(
        &self,
        request: &AdmissionRequest,
        object: &dyn Object,
        old: &dyn Object,
        lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        if requests_same(object, old) {
            return Ok(());
        }
        refuse_violations(request, object, lookup)
    }
}

/// True if a pod or claim requests what it requested before.
fn requests_same(object: &dyn Object, old: &dyn Object) -> bool {
    if let (Some(new), Some(old)) = (object.downcast_ref(), old.downcast_ref()) {
        return requested_size(new) == requested_size(old);
    }
    if let (Some(new), Some(old)) = (object.downcast_ref::<Pod>(), old.downcast_ref::<Pod>()) {
        // A container can grow while the totals stay the same.
        let amounts_of = |pod: &Pod| (totals_without_overhead(pod), pod.spec.as_ref().map(container_amounts));
        return amounts_of(new) == amounts_of(old);
    }
    true
}

fn refuse_violations(
    request: &AdmissionRequest,
    object: &dyn Object,
    lookup: &dyn AdmissionLookup,
) -> Result<(), AdmissionError> {
    let complaints = complaints(object, &lookup.limit_ranges(&request.key.namespace));
    match &complaints[..] {
        [] => Ok(()),
        [one] => Err(AdmissionError::forbidden(request, &one.1)),
        several => {
            let list: Vec<&str> = several.iter().map(|(_, message)| message.as_str()).collect();
            Err(AdmissionError::forbidden(
                request,
                format_args!("[{}]", list.join(", ")),
            ))
        }
    }
}

/// Sets missing requests and limits of a pod's containers. Ignores other kinds.
pub fn apply_limit_ranges(object: &mut dyn Object, limit_ranges: &[Arc<LimitRange>]) {
    let Some(pod) = object.downcast_mut::<Pod>() else {
        return;
    };
    let spec = pod.spec.get_or_insert_default();
    if is_too_costly(spec, limit_ranges) {
        // The check of the bounds refuses the pod.
        return;
    }
    for item in items(limit_ranges).filter(|item| item.r#type == "Container") {
        for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
            if item.default.is_empty() && item.default_request.is_empty() {
                continue;
            }
            let resources = container.resources.get_or_insert_default();
            for (list, defaults) in [
                (&mut resources.limits, &item.default),
                (&mut resources.requests, &item.default_request),
            ] {
                for (name, quantity) in defaults {
                    list.entry(name.clone()).or_insert_with(|| quantity.clone());
                }
            }
        }
    }
}

/// Checks a pod or claim against the bounds.
pub fn check_limit_ranges(object: &dyn Object, limit_ranges: &[Arc<LimitRange>], errors: &mut FieldErrors) {
    for (field, message) in complaints(object, limit_ranges) {
        errors.field(&field, |errors| errors.forbidden(message));
    }
}

/// Returns paths and messages of violations.
fn complaints(object: &dyn Object, limit_ranges: &[Arc<LimitRange>]) -> Vec<(String, String)> {
    let mut complaints = Vec::new();
    if let Some(claim) = object.downcast_ref::<PersistentVolumeClaim>() {
        for item in items(limit_ranges).filter(|item| item.r#type == "PersistentVolumeClaim") {
            let found = of_claim_item(item, claim);
            complaints.extend(found.into_iter().map(|message| ("spec".to_owned(), message)));
        }
        return complaints;
    }
    let Some((pod, spec)) = object
        .downcast_ref::<Pod>()
        .and_then(|pod| Some((pod, pod.spec.as_ref()?)))
    else {
        return complaints;
    };
    if is_too_costly(spec, limit_ranges) {
        let message = format!(
            "the entries of the namespace's LimitRanges, times the pod's containers, are more than {LIMIT_RANGE_CHECKS}"
        );
        return vec![("spec".to_owned(), message)];
    }
    // Each is computed at most once, and only if a range needs it.
    let (totals, containers) = (
        LazyCell::new(|| totals_without_overhead(pod)),
        LazyCell::new(|| container_amounts(spec)),
    );
    for item in items(limit_ranges) {
        match item.r#type.as_str() {
            "Container" => {
                for (path, own) in &*containers {
                    let found = of_item(item, &own.requests, &own.limits);
                    complaints.extend(found.into_iter().map(|message| (path.clone(), message)));
                }
            }
            "Pod" => {
                let found = of_item(item, &totals.requests, &totals.limits);
                complaints.extend(found.into_iter().map(|message| ("spec".to_owned(), message)));
            }
            _ => {}
        }
    }
    complaints
}

/// True if the ranges must not be applied to a pod. Each entry becomes a default or a message for each container.
fn is_too_costly(spec: &PodSpec, limit_ranges: &[Arc<LimitRange>]) -> bool {
    limit_range_checks(spec, limit_ranges) > LIMIT_RANGE_CHECKS
}

/// Returns the number of entries of the ranges, times the containers of a pod.
pub fn limit_range_checks(spec: &PodSpec, limit_ranges: &[Arc<LimitRange>]) -> usize {
    let entries_of = |item: &LimitRangeItem| {
        let bounds = item.min.len() + item.max.len() + item.max_limit_request_ratio.len();
        1 + bounds + item.default.len() + item.default_request.len()
    };
    let entries: usize = items(limit_ranges).map(entries_of).sum();
    let containers = spec.init_containers.len() + spec.containers.len();
    entries.saturating_mul(containers)
}

/// Returns the path and the amounts of each container's resources.
fn container_amounts(spec: &PodSpec) -> Vec<(String, PodTotals)> {
    let lists: [(&str, &[Container]); 2] = [
        ("initContainers", &spec.init_containers),
        ("containers", &spec.containers),
    ];
    let mut all = Vec::new();
    for (field, containers) in lists {
        for (index, container) in containers.iter().enumerate() {
            let resources = container.resources.clone().unwrap_or_default();
            let own = PodTotals {
                requests: amounts(&resources.requests),
                limits: amounts(&resources.limits),
            };
            all.push((format!("spec.{field}[{index}].resources"), own));
        }
    }
    all
}

fn of_item(
    item: &LimitRangeItem,
    requests: &BTreeMap<String, Amount>,
    limits: &BTreeMap<String, Amount>,
) -> Vec<String> {
    let mut messages = Vec::new();
    let kind = &item.r#type;
    for (name, bound) in &item.min {
        let rule = format!("minimum {name} usage per {kind} is {bound}");
        match (requests.get(name), limits.get(name)) {
            (None, _) => messages.push(format!("{rule}.  No request is specified")),
            (Some(request), _) if *request < amount(bound) => {
                messages.push(format!("{rule}, but request is {request}"));
            }
            (Some(_), Some(limit)) if *limit < amount(bound) => messages.push(format!("{rule}, but limit is {limit}")),
            (Some(_), _) => {}
        }
    }
    for (name, bound) in &item.max {
        let rule = format!("maximum {name} usage per {kind} is {bound}");
        match (requests.get(name), limits.get(name)) {
            (_, None) => messages.push(format!("{rule}.  No limit is specified")),
            (_, Some(limit)) if *limit > amount(bound) => messages.push(format!("{rule}, but limit is {limit}")),
            (Some(request), _) if *request > amount(bound) => {
                messages.push(format!("{rule}, but request is {request}"));
            }
            (_, Some(_)) => {}
        }
    }
    for (name, bound) in &item.max_limit_request_ratio {
        let rule = format!("{name} max limit to request ratio per {kind} is {bound}");
        match (
            requests.get(name).filter(|request| !request.is_zero()),
            limits.get(name),
        ) {
            (Some(request), Some(limit)) => {
                let (limit, request, bound) = (limit.milli_value(), request.milli_value(), amount(bound).milli_value());
                // Compares limit / request with the bound without a division.
                if i128::from(limit) * 1000 > i128::from(bound) * i128::from(request) {
                    messages.push(format!(
                        "{rule}, but provided ratio is {:.6}",
                        limit as f64 / request as f64
                    ));
                }
            }
            _ => messages.push(format!("{rule}, but no request is specified or request is 0")),
        }
    }
    messages
}

/// Claims have no limits, so only requests are compared.
fn of_claim_item(item: &LimitRangeItem, claim: &PersistentVolumeClaim) -> Vec<String> {
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    let requests = resources
        .map(|resources| amounts(&resources.requests))
        .unwrap_or_default();
    let kind = &item.r#type;
    let mut messages = Vec::new();
    for (bounds, word, is_beyond) in [
        (
            &item.min,
            "minimum",
            (|request, bound| request < bound) as fn(Amount, Amount) -> bool,
        ),
        (&item.max, "maximum", |request, bound| request > bound),
    ] {
        for (name, bound) in bounds {
            let rule = format!("{word} {name} usage per {kind} is {bound}");
            match requests.get(name) {
                None => messages.push(format!("{rule}.  No request is specified")),
                Some(request) if is_beyond(*request, amount(bound)) => {
                    messages.push(format!("{rule}, but request is {request}"));
                }
                Some(_) => {}
            }
        }
    }
    messages
}

fn items(limit_ranges: &[Arc<LimitRange>]) -> impl Iterator<Item = &LimitRangeItem> {
    limit_ranges
        .iter()
        .flat_map(|range| &range.spec)
        .flat_map(|spec| &spec.limits)
}

fn amounts(list: &List) -> BTreeMap<String, Amount> {
    list.iter()
        .map(|(name, quantity)| (name.clone(), amount(quantity)))
        .collect()
}
