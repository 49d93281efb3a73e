//! Computes the total requests and limits of a pod, by Kubernetes' rule: the sum of containers and sidecars, or the
//! largest init step if that is more, plus the overhead. A pod can also ask for an amount as a whole.

use std::collections::BTreeMap;

use trireme_proto::{
    api::{
        core::v1::{Container, Pod, PodSpec, ResourceRequirements},
        meta::v1::Quantity,
    },
    quantity::Amount,
};

use crate::{facts::pods, kind::metadata_of, validation::quantities::amount};

/// Amounts by resource name.
pub type Amounts = BTreeMap<String, Amount>;

/// Total requests and limits of a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodTotals {
    /// Requests.
    pub requests: Amounts,
    /// Limits, only of resources that a container limits.
    pub limits: Amounts,
}

/// List of a container's requirements.
type List = fn(&ResourceRequirements) -> &BTreeMap<String, Quantity>;

/// Computes the totals that a pod asks for.
pub fn pod_totals(pod: &Pod) -> PodTotals {
    with_overhead(pod, totals_without_overhead(pod))
}

/// Computes the totals that a LimitRange bounds.
pub fn totals_without_overhead(pod: &Pod) -> PodTotals {
    totals(pod, |_, asked, list| amounts_of(asked, list))
}

/// Computes the totals that count for quotas. While a pod is resized, it and each container count with the larger of what they ask for
/// and what they have.
pub fn charged_totals(pod: &Pod) -> PodTotals {
    let status = pods::status(pod);
    // The node's refusal holds only for the spec that it has seen. A later resize can be feasible.
    let is_infeasible = pods::is_resize_infeasible(pod) && status.observed_generation >= metadata_of(pod).generation;
    let statuses = status.container_statuses.iter().chain(&status.init_container_statuses);
    let reported: BTreeMap<&str, &ResourceRequirements> = statuses
        .filter_map(|status| Some((status.name.as_str(), status.resources.as_ref()?)))
        .collect();
    let own = totals(pod, |container, asked, list| {
        let has = container.map_or(status.resources.as_ref(), |name| reported.get(name).copied());
        let mut charged = amounts_of(has, list);
        if has.is_none() || !is_infeasible {
            raise(&mut charged, amounts_of(asked, list));
        }
        charged
    });
    with_overhead(pod, own)
}

/// `of` gets the name of a container, or `None` for the pod as a whole, and its requirements in the spec.
fn totals(pod: &Pod, of: impl Fn(Option<&str>, Option<&ResourceRequirements>, List) -> Amounts) -> PodTotals {
    let Some(spec) = &pod.spec else {
        return PodTotals::default();
    };
    let sum = |list: List| {
        let mut sum = total(spec, |container| {
            of(Some(&container.name), container.resources.as_ref(), list)
        });
        // Resources of the pod as a whole replace the sums of its containers.
        if let Some(own) = &spec.resources {
            let whole = of(None, Some(own), list).into_iter();
            sum.extend(whole.filter(|(name, _)| list(own).contains_key(name)));
        }
        sum
    };
    PodTotals {
        requests: sum(|resources| &resources.requests),
        limits: sum(|resources| &resources.limits),
    }
}

fn with_overhead(pod: &Pod, mut totals: PodTotals) -> PodTotals {
    for (name, quantity) in &pods::spec(pod).overhead {
        *totals.requests.entry(name.clone()).or_default() += amount(quantity);
        // Overhead does not add a limit for a resource that has none.
        if let Some(limit) = totals.limits.get_mut(name) {
            *limit += amount(quantity);
        }
    }
    totals
}

/// Returns the sum of the containers' requests.
pub fn containers_request(spec: &PodSpec) -> Amounts {
    total(spec, |container| {
        amounts_of(container.resources.as_ref(), |resources| &resources.requests)
    })
}

fn amounts_of(resources: Option<&ResourceRequirements>, list: List) -> Amounts {
    let list = resources.into_iter().flat_map(list);
    list.map(|(name, quantity)| (name.clone(), amount(quantity))).collect()
}

/// Raises each amount to at least the given one.
fn raise(amounts: &mut Amounts, least: impl IntoIterator<Item = (String, Amount)>) {
    for (name, amount) in least {
        let present = amounts.entry(name).or_default();
        *present = (*present).max(amount);
    }
}

fn total(spec: &PodSpec, of: impl Fn(&Container) -> Amounts) -> Amounts {
    let mut running = Amounts::new();
    let mut largest_step = Amounts::new();
    for container in &spec.init_containers {
        // Only this container's resources can reach a new maximum.
        let mut step = of(container);
        for (name, amount) in &mut step {
            let mut sum = running.get(name).copied().unwrap_or_default();
            sum += *amount;
            *amount = sum;
        }
        if container.restart_policy.as_deref() == Some("Always") {
            running.extend(step.clone());
        }
        raise(&mut largest_step, step);
    }
    for container in &spec.containers {
        add(&mut running, of(container));
    }
    raise(&mut running, largest_step);
    running
}

fn add(sum: &mut Amounts, amounts: Amounts) {
    for (name, amount) in amounts {
        *sum.entry(name).or_default() += amount;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::mk_pod;

    #[test]
    fn what_a_pod_asks_for_as_a_whole_replaces_the_sums_of_its_containers() {
        let cpu = |text: &str| ResourceRequirements {
            requests: [("cpu".into(), Quantity { string: text.into() })].into(),
            ..ResourceRequirements::default()
        };
        let mut pod = mk_pod("shop", "web");
        let spec = pod.spec.get_or_insert_default();
        spec.containers[0].resources = Some(cpu("1"));
        assert_eq!(pod_totals(&pod).requests["cpu"].milli_value(), 1_000);
        pod.spec.get_or_insert_default().resources = Some(cpu("1500m"));
        assert_eq!(pod_totals(&pod).requests["cpu"].milli_value(), 1_500);
        assert_eq!(charged_totals(&pod).requests["cpu"].milli_value(), 1_500);
    }

    #[test]
    fn a_resize_after_an_infeasible_one_is_charged() {
        for (generation, expected) in [(2, 1), (3, 8)] {
            let pod = serde_json::json!({
                "metadata": {"generation": generation},
                "spec": {"containers": [{"name": "main", "resources": {"requests": {"cpu": "8"}}}]},
                "status": {
                    "observedGeneration": 2,
                    "conditions": [{"type": "PodResizePending", "status": "True", "reason": "Infeasible"}],
                    "containerStatuses": [{"name": "main", "resources": {"requests": {"cpu": "1"}}}],
                },
            });
            let pod: Pod = serde_json::from_value(pod).expect("a pod");
            assert_eq!(charged_totals(&pod).requests["cpu"].value(), expected);
        }
    }
}
