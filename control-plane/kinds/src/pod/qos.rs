//! Determines the quality of service class of a pod.

use std::collections::BTreeMap;

use trireme_proto::api::{core::v1::Pod, meta::v1::Quantity};

use crate::validation::quantities::is_zero;

/// Returns `Guaranteed` if the requests and limits of every container are set and equal for CPU and memory,
/// `BestEffort` if no container has any, and else `Burstable`. Amounts for the whole pod take the place of its
/// containers'.
pub fn qos_class(pod: &Pod) -> &'static str {
    let Some(spec) = &pod.spec else { return "BestEffort" };
    let mut nothing = true;
    let mut guaranteed = true;
    let of_containers = spec.containers.iter().chain(&spec.init_containers);
    let counted: Vec<_> = match &spec.resources {
        Some(own) if !own.requests.is_empty() || !own.limits.is_empty() => vec![Some(own)],
        _ => of_containers.map(|container| container.resources.as_ref()).collect(),
    };
    for resources in counted {
        let resources = resources.cloned().unwrap_or_default();
        for name in ["cpu", "memory"] {
            let request = given(&resources.requests, name);
            let limit = given(&resources.limits, name);
            nothing &= request.is_none() && limit.is_none();
            // A missing request defaults to the limit.
            guaranteed &= limit.is_some() && (request == limit || !resources.requests.contains_key(name));
        }
    }
    match (nothing, guaranteed) {
        (true, _) => "BestEffort",
        (false, true) => "Guaranteed",
        (false, false) => "Burstable",
    }
}

/// Returns a quantity if it is set and not zero.
fn given<'a>(list: &'a BTreeMap<String, Quantity>, name: &str) -> Option<&'a Quantity> {
    list.get(name).filter(|quantity| !is_zero(quantity))
}
