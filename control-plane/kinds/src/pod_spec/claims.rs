//! Validates settings of a whole pod: resource claims, and resources shared by its containers.

use std::collections::BTreeSet;

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::core::v1::{PodResourceClaim, PodSpec, ResourceRequirements};

use super::place::Place;
use crate::{
    pod::resources::containers_request,
    validation::{names, quantities, report, resource_names},
};

/// Resources that a pod as a whole can set, besides huge pages.
const OF_PODS: &[&str] = &["cpu", "memory"];

/// Validates claims, resources and overhead. The path is that of the spec.
pub(super) fn validate(spec: &PodSpec, place: &Place<'_>, errors: &mut FieldErrors) {
    errors.field("resourceClaims", |errors| {
        let mut seen = BTreeSet::new();
        for (index, claim) in spec.resource_claims.iter().enumerate() {
            errors.index(index, |errors| {
                validate_claim(claim, errors);
                if !claim.name.is_empty() && !seen.insert(&claim.name) {
                    errors.field("name", |errors| errors.duplicate(&claim.name));
                }
            });
        }
    });
    if let Some(resources) = &spec.resources {
        errors.field("resources", |errors| {
            quantities::requirements_named(pod_resource, resources, &place.claims, errors);
            if !resources.claims.is_empty() {
                errors.field("claims", |errors| {
                    errors.forbidden("claims cannot be set for Resources at pod-level");
                });
            }
            sums(spec, resources, errors);
        });
    }
    if !spec.overhead.is_empty() {
        let overhead = ResourceRequirements {
            limits: spec.overhead.clone(),
            ..ResourceRequirements::default()
        };
        errors.field("overhead", |errors| {
            quantities::requirements(&overhead, &BTreeSet::new(), errors);
        });
    }
}

fn validate_claim(claim: &PodResourceClaim, errors: &mut FieldErrors) {
    errors.field("name", |errors| match claim.name.as_str() {
        "" => errors.required(""),
        name => report(name, names::dns_label(name), errors),
    });
    let sources = [
        ("resourceClaimName", &claim.resource_claim_name),
        ("resourceClaimTemplateName", &claim.resource_claim_template_name),
    ];
    match sources.iter().filter(|(_, name)| name.is_some()).count() {
        0 => errors.invalid(
            &claim.name,
            "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`",
        ),
        1 => {}
        _ => errors.invalid(
            &claim.name,
            "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified",
        ),
    }
    for (field, name) in sources {
        if let Some(name) = name {
            errors.field(field, |errors| report(name, names::dns_subdomain(name), errors));
        }
    }
}

fn pod_resource(name: &str, errors: &mut FieldErrors) {
    if !OF_PODS.contains(&name) && !resource_names::is_huge_pages(name) {
        errors.not_supported(name, OF_PODS);
    }
}

/// Checks that the pod's resources cover the sum of its containers' requests, and that no container's limit exceeds the
/// pod's.
fn sums(spec: &PodSpec, resources: &ResourceRequirements, errors: &mut FieldErrors) {
    let asked = containers_request(spec);
    errors.field("requests", |errors| {
        for (name, request) in &resources.requests {
            let sum = asked.get(name).copied().unwrap_or_default();
            if sum > quantities::amount(request) {
                errors.index(name, |errors| {
                    errors.invalid(
                        &request.string,
                        format_args!("must be greater than or equal to aggregate container requests of {sum}"),
                    );
                });
            }
        }
    });
    let containers = spec.containers.iter().chain(&spec.init_containers);
    let exceeded: BTreeSet<&String> = containers
        .filter_map(|container| container.resources.as_ref())
        .flat_map(|own| &own.limits)
        .filter_map(|(name, own)| {
            quantities::compare(own, resources.limits.get(name)?)
                .is_gt()
                .then_some(name)
        })
        .collect();
    errors.field("limits", |errors| {
        for (name, limit) in &resources.limits {
            if exceeded.contains(name) {
                errors.index(name, |errors| {
                    errors.invalid(
                        &limit.string,
                        "must be greater than or equal to the limit of each container",
                    );
                });
            }
        }
    });
}
