//! ResourceQuotas: limit the resources and objects of a namespace.
//!
//! Usage is charged in the transaction that stores an object; see `admission::quota`.

use std::collections::BTreeSet;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
    limits::QUOTA_SCOPE_TERMS,
};
use trireme_proto::api::{
    core::v1::{ResourceQuota, ResourceQuotaSpec, ResourceQuotaStatus, ScopedResourceSelectorRequirement},
    meta::v1::Time,
};

use super::columns::{AGE, age, column};
use crate::{
    kind::{Kind, metadata_of},
    validation::{IMMUTABLE, quantities, resource_names},
};

/// Scopes that restrict a quota to some objects.
const SCOPES: &[&str] = &[
    "BestEffort",
    "CrossNamespacePodAffinity",
    "NotBestEffort",
    "NotTerminating",
    "PriorityClass",
    "Terminating",
    "VolumeAttributesClass",
];
/// Scopes that exclude each other.
const CONFLICTS: &[[&str; 2]] = &[["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]];

impl Kind for ResourceQuota {
    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "ResourceQuota",
        plural: "resourcequotas",
        singular: "resourcequota",
        short_names: &["quota"],
        categories: &[],
        namespaced: true,
        subresources: &["status"],
        columns: &[
            column("Request", "Used and permitted counts and requests."),
            column("Limit", "Used and permitted limits."),
            AGE,
        ],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        quantities::round_up(&mut self.spec.get_or_insert_default().hard);
        let status = self.status.get_or_insert_default();
        quantities::round_up(&mut status.hard);
        quantities::round_up(&mut status.used);
    }

    fn prepare_create(&mut self) {
        self.status = Some(ResourceQuotaStatus::default());
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status.clone_from(&old.status);
    }

    fn prepare_status_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("spec", |errors| {
            errors.field("hard", |errors| {
                for (name, quantity) in &spec.hard {
                    errors.index(name, |errors| {
                        resource_names::quota_resource(name, errors);
                        quantities::of_resource(name, quantity, errors);
                    });
                }
            });
            let expressions = spec
                .scope_selector
                .iter()
                .flat_map(|selector| &selector.match_expressions);
            let terms = spec.scopes.len() + expressions.map(|term| 1 + term.values.len()).sum::<usize>();
            if terms > QUOTA_SCOPE_TERMS {
                return errors.field("scopes", |errors| errors.too_many(terms, QUOTA_SCOPE_TERMS));
            }
            if !spec.scopes.is_empty() {
                errors.field("scopes", |errors| validate_scopes(&spec, errors));
            }
            if let Some(selector) = &spec.scope_selector {
                errors.field("scopeSelector.matchExpressions", |errors| {
                    validate_selector(&selector.match_expressions, &spec, errors);
                });
            }
        });
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        let scopes = |quota: &Self| {
            let mut scopes = quota.spec.as_ref().map(|spec| spec.scopes.clone()).unwrap_or_default();
            scopes.sort_unstable();
            scopes
        };
        let (new, old) = (scopes(self), scopes(old));
        if new != old {
            errors.field("spec.scopes", |errors| errors.invalid(&new, IMMUTABLE));
        }
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let status = self.status.clone().unwrap_or_default();
        let (mut requests, mut limits) = (Vec::new(), Vec::new());
        for (name, hard) in &status.hard {
            let used = status.used.get(name).map_or("0", |used| &used.string);
            let cell = format!("{name}: {used}/{}", hard.string);
            if name.starts_with("limits") {
                limits.push(cell);
            } else {
                requests.push(cell);
            }
        }
        vec![requests.join(", "), limits.join(", "), age(metadata_of(self), now)]
    }
}

fn validate_scopes(spec: &ResourceQuotaSpec, errors: &mut FieldErrors) {
    let mut seen = BTreeSet::new();
    for scope in &spec.scopes {
        if !SCOPES.contains(&scope.as_str()) {
            errors.invalid(scope, "unsupported scope");
        } else if seen.insert(scope) {
            resources_in_scope(scope, spec, errors);
        }
    }
    conflicts(spec.scopes.iter().map(String::as_str), errors);
}

fn validate_selector(
    requirements: &[ScopedResourceSelectorRequirement],
    spec: &ResourceQuotaSpec,
    errors: &mut FieldErrors,
) {
    let mut seen = BTreeSet::new();
    for requirement in requirements {
        let scope = requirement.scope_name.as_str();
        if !SCOPES.contains(&scope) {
            errors.field("scopeName", |errors| errors.invalid(scope, "unsupported scope"));
        } else if seen.insert(scope) {
            resources_in_scope(scope, spec, errors);
        }
        validate_operator(requirement, errors);
    }
    conflicts(
        requirements.iter().map(|requirement| requirement.scope_name.as_str()),
        errors,
    );
}

fn validate_operator(requirement: &ScopedResourceSelectorRequirement, errors: &mut FieldErrors) {
    let (scope, operator) = (requirement.scope_name.as_str(), requirement.operator.as_str());
    // Only these scopes have values.
    if SCOPES.contains(&scope) && !["PriorityClass", "VolumeAttributesClass"].contains(&scope) && operator != "Exists" {
        errors.field("operator", |errors| {
            errors.invalid(operator, format_args!("must be 'Exists' when scope is {scope}"));
        });
    }
    match operator {
        "In" | "NotIn" if requirement.values.is_empty() => errors.field("values", |errors| {
            errors.required("must be at least one value when `operator` is 'In' or 'NotIn' for scope selector");
        }),
        "Exists" | "DoesNotExist" if !requirement.values.is_empty() => errors.field("values", |errors| {
            errors.invalid(
                &requirement.values,
                "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector",
            );
        }),
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        _ => errors.field("operator", |errors| {
            errors.invalid(operator, "not a valid selector operator");
        }),
    }
}

/// A quota restricted to some pods cannot limit other objects.
fn resources_in_scope(scope: &str, spec: &ResourceQuotaSpec, errors: &mut FieldErrors) {
    let of_pods = |name: &str| {
        let base = name.strip_prefix("requests.").or_else(|| name.strip_prefix("limits."));
        name == "pods" || ["cpu", "memory"].contains(&base.unwrap_or(name))
    };
    for name in spec.hard.keys().filter(|name| resource_names::is_quota_resource(name)) {
        let fits = match scope {
            "BestEffort" => name == "pods",
            "VolumeAttributesClass" => name == "persistentvolumeclaims" || name == "requests.storage",
            "CrossNamespacePodAffinity" | "NotBestEffort" | "NotTerminating" | "PriorityClass" | "Terminating" => {
                of_pods(name)
            }
            _ => true,
        };
        if !fits {
            errors.invalid(scope, format_args!("unsupported scope applied to resource {name}"));
        }
    }
}

fn conflicts<'a>(scopes: impl Iterator<Item = &'a str>, errors: &mut FieldErrors) {
    let scopes: Vec<&str> = scopes.collect();
    if CONFLICTS
        .iter()
        .any(|pair| pair.iter().all(|scope| scopes.contains(scope)))
    {
        errors.invalid(&scopes, "conflicting scopes");
    }
}
