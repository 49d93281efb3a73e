//! Validates a pod's policies, host name, DNS settings and references.

use std::collections::BTreeSet;

use trireme_apimachinery::{field_error::FieldErrors, limits};
use trireme_proto::api::core::v1::{PodDnsConfig, PodSpec};

use super::place::Owner;
use crate::validation::{in_range, names, not_negative, one_of, report};

/// Validates the policies of a pod. The path is that of the spec.
pub(super) fn validate(spec: &PodSpec, owner: Owner, errors: &mut FieldErrors) {
    errors.field("restartPolicy", |errors| {
        one_of(&spec.restart_policy, &["Always", "OnFailure", "Never"], errors);
    });
    errors.field("dnsPolicy", |errors| {
        one_of(
            &spec.dns_policy,
            &["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"],
            errors,
        );
    });
    errors.field("dnsConfig", |errors| {
        dns_config(spec.dns_config.as_ref(), &spec.dns_policy, errors);
    });
    // A template may have a negative value, which means the shortest grace period.
    if let Some(seconds) = spec.termination_grace_period_seconds
        && owner == Owner::Pod
    {
        errors.field("terminationGracePeriodSeconds", |errors| not_negative(seconds, errors));
    }
    if let Some(seconds) = spec.active_deadline_seconds {
        errors.field("activeDeadlineSeconds", |errors| {
            in_range(seconds, 1, i64::from(i32::MAX), errors);
        });
    }
    if let Some(policy) = &spec.preemption_policy {
        errors.field("preemptionPolicy", |errors| {
            one_of(policy, &["PreemptLowerPriority", "Never"], errors);
        });
    }
    if let Some(os) = &spec.os {
        errors.field("os.name", |errors| one_of(&os.name, &["linux", "windows"], errors));
    }
}

/// Validates names that are set. The path is that of the spec.
pub(super) fn references(spec: &PodSpec, errors: &mut FieldErrors) {
    type Rule = fn(&str) -> Vec<String>;
    let rules: [(&str, &str, Rule); 5] = [
        ("nodeName", &spec.node_name, names::dns_subdomain),
        ("serviceAccountName", &spec.service_account_name, names::dns_subdomain),
        ("hostname", &spec.hostname, names::dns_label),
        ("subdomain", &spec.subdomain, names::dns_label),
        ("priorityClassName", &spec.priority_class_name, names::dns_subdomain),
    ];
    for (field, value, rule) in rules {
        if !value.is_empty() {
            errors.field(field, |errors| report(value, rule(value), errors));
        }
    }
    if let Some(name) = &spec.runtime_class_name {
        errors.field("runtimeClassName", |errors| {
            report(name, names::dns_subdomain(name), errors);
        });
    }
    errors.field("hostnameOverride", |errors| hostname_override(spec, errors));
    errors.field("hostAliases", |errors| {
        for (index, alias) in spec.host_aliases.iter().enumerate() {
            errors.index(index, |errors| {
                errors.field("ip", |errors| report(&alias.ip, names::ip_address(&alias.ip), errors));
                errors.field("hostnames", |errors| {
                    for (index, name) in alias.hostnames.iter().enumerate() {
                        errors.index(index, |errors| report(name, names::dns_subdomain(name), errors));
                    }
                });
            });
        }
    });
    errors.field("schedulingGates", |errors| {
        let mut seen = BTreeSet::new();
        for (index, gate) in spec.scheduling_gates.iter().enumerate() {
            errors.index(index, |errors| {
                report(&gate.name, names::qualified_name(&gate.name), errors);
                if !seen.insert(&gate.name) {
                    errors.duplicate(&gate.name);
                }
            });
        }
    });
    errors.field("readinessGates", |errors| {
        for (index, gate) in spec.readiness_gates.iter().enumerate() {
            errors.index(index, |errors| {
                errors.field("conditionType", |errors| {
                    report(
                        &gate.condition_type,
                        names::qualified_name(&gate.condition_type),
                        errors,
                    );
                });
            });
        }
    });
}

fn hostname_override(spec: &PodSpec, errors: &mut FieldErrors) {
    let Some(name) = &spec.hostname_override else { return };
    report(name, names::dns_subdomain(name), errors);
    if name.len() > limits::HOSTNAME_BYTES {
        errors.too_long(limits::HOSTNAME_BYTES);
    }
    if spec.set_hostname_as_fqdn == Some(true) {
        errors.forbidden("setHostnameAsFQDN and hostnameOverride are mutually exclusive");
    }
    if spec.host_network {
        errors.forbidden("may not be specified when hostNetwork is true");
    }
}

/// Validates DNS settings. The path is that of `dnsConfig`.
fn dns_config(config: Option<&PodDnsConfig>, policy: &str, errors: &mut FieldErrors) {
    if policy == "None" && config.is_none_or(|config| config.nameservers.is_empty()) {
        errors.required("must provide at least one DNS nameserver when `dnsPolicy` is None");
    }
    let Some(config) = config else { return };
    errors.field("nameservers", |errors| {
        if config.nameservers.len() > limits::DNS_SERVERS {
            errors.invalid(
                &config.nameservers,
                format_args!("must not have more than {} nameservers", limits::DNS_SERVERS),
            );
        }
        for (index, server) in config.nameservers.iter().enumerate() {
            errors.index(index, |errors| report(server, names::ip_address(server), errors));
        }
    });
    errors.field("searches", |errors| {
        if config.searches.len() > limits::DNS_SEARCHES {
            errors.invalid(
                &config.searches,
                format_args!("must not have more than {} search paths", limits::DNS_SEARCHES),
            );
        }
        // Includes the spaces between them.
        let bytes = config.searches.iter().map(String::len).sum::<usize>() + config.searches.len().saturating_sub(1);
        if bytes > limits::DNS_SEARCHES_BYTES {
            errors.invalid(
                &config.searches,
                format_args!(
                    "must not have more than {} characters (including spaces) in the search list",
                    limits::DNS_SEARCHES_BYTES
                ),
            );
        }
        for (index, search) in config.searches.iter().enumerate().filter(|(_, search)| *search != ".") {
            let domain = search.strip_suffix('.').unwrap_or(search);
            errors.index(index, |errors| report(domain, names::search_domain(domain), errors));
        }
    });
    errors.field("options", |errors| {
        for (index, _) in config
            .options
            .iter()
            .enumerate()
            .filter(|(_, option)| option.name.is_empty())
        {
            errors.index(index, |errors| errors.required("must not be empty"));
        }
    });
}
