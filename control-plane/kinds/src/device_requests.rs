//! Requests for devices, which claims, templates and classes have in common.

use std::collections::BTreeSet;

use trireme_apimachinery::{
    expressions::devices::DeviceSelector as Expression,
    field_error::FieldErrors,
    limits::{
        CLAIM_SELECTORS, DEVICE_ALTERNATIVES, DEVICE_REQUESTS, DEVICE_SETTINGS_BYTES, DEVICE_TOLERATIONS,
        DEVICES_PER_CLAIM,
    },
};
use trireme_proto::api::resource::v1::{
    CapacityRequirements, DeviceClaim, DeviceConfiguration, DeviceConstraint, DeviceRequest, DeviceSelector,
    DeviceToleration,
};

use super::volumes::driver_name;
use crate::validation::{names, one_of, quantities, report};

const EXACT_COUNT: &str = "ExactCount";
const MODES: &[&str] = &["All", EXACT_COUNT];

/// Fields of a request and of its alternatives, whichever message they are in.
struct Fields<'a> {
    class: &'a str,
    selectors: &'a [DeviceSelector],
    mode: &'a str,
    count: i64,
    tolerations: &'a [DeviceToleration],
    capacity: Option<&'a CapacityRequirements>,
}

/// Sets the defaults of requests.
pub(super) fn set_defaults(devices: &mut DeviceClaim) {
    for request in &mut devices.requests {
        if let Some(exactly) = &mut request.exactly {
            set_count(&mut exactly.allocation_mode, &mut exactly.count);
            set_operators(&mut exactly.tolerations);
        }
        for alternative in &mut request.first_available {
            set_count(&mut alternative.allocation_mode, &mut alternative.count);
            set_operators(&mut alternative.tolerations);
        }
    }
}

fn set_count(mode: &mut String, count: &mut i64) {
    if mode.is_empty() {
        EXACT_COUNT.clone_into(mode);
    }
    if mode == EXACT_COUNT && *count == 0 {
        *count = 1;
    }
}

fn set_operators(tolerations: &mut [DeviceToleration]) {
    for toleration in tolerations
        .iter_mut()
        .filter(|toleration| toleration.operator.is_empty())
    {
        toleration.operator = "Equal".into();
    }
}

/// Validates what a claim asks for.
pub(super) fn validate(devices: &DeviceClaim, errors: &mut FieldErrors) {
    let count: usize = devices.requests.iter().map(count_selectors).sum();
    if count > CLAIM_SELECTORS {
        let problem = format!("{count} selectors: must have at most {CLAIM_SELECTORS} together");
        errors.field("requests", |errors| errors.forbidden(problem));
        return;
    }
    let mut names = BTreeSet::new();
    errors.field("requests", |errors| {
        limit(devices.requests.len(), DEVICE_REQUESTS, errors);
        for (index, request) in devices.requests.iter().enumerate() {
            errors.index(index, |errors| {
                name(&request.name, &mut names, errors);
                validate_request(request, errors);
            });
        }
    });
    let alternatives = |request: &DeviceRequest| -> Vec<String> {
        // Each name repeats that of the request. Too many alternatives are an error already.
        let names = request.first_available.iter().take(DEVICE_ALTERNATIVES);
        names
            .map(|alternative| format!("{}/{}", request.name, alternative.name))
            .collect()
    };
    let named: BTreeSet<String> = devices.requests.iter().flat_map(alternatives).chain(names).collect();
    errors.field("constraints", |errors| {
        limit(devices.constraints.len(), DEVICE_REQUESTS, errors);
        for (index, constraint) in devices.constraints.iter().enumerate() {
            errors.index(index, |errors| {
                known(&constraint.requests, &named, errors);
                validate_constraint(constraint, errors);
            });
        }
    });
    errors.field("config", |errors| {
        limit(devices.config.len(), DEVICE_REQUESTS, errors);
        for (index, config) in devices.config.iter().enumerate() {
            errors.index(index, |errors| {
                known(&config.requests, &named, errors);
                validate_configuration(config.device_configuration.as_ref(), errors);
            });
        }
    });
}

fn count_selectors(request: &DeviceRequest) -> usize {
    let exact = request.exactly.iter().map(|exactly| exactly.selectors.len());
    let alternatives = request
        .first_available
        .iter()
        .map(|alternative| alternative.selectors.len());
    exact.chain(alternatives).sum()
}

fn limit(count: usize, most: usize, errors: &mut FieldErrors) {
    if count > most {
        errors.too_many(count, most);
    }
}

/// Validates a name that no other request has.
fn name(name: &str, known: &mut BTreeSet<String>, errors: &mut FieldErrors) {
    errors.field("name", |errors| {
        if name.is_empty() {
            errors.required("");
        } else {
            report(name, names::dns_label(name), errors);
            if !known.insert(name.to_owned()) {
                errors.duplicate(name);
            }
        }
    });
}

fn known(requests: &[String], names: &BTreeSet<String>, errors: &mut FieldErrors) {
    errors.field("requests", |errors| {
        for (index, request) in requests.iter().enumerate().filter(|(_, request)| !names.contains(*request)) {
            errors.index(index, |errors| {
                errors.invalid(
                    request,
                    "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'",
                );
            });
        }
    });
}

fn validate_request(request: &DeviceRequest, errors: &mut FieldErrors) {
    match (&request.exactly, request.first_available.is_empty()) {
        (None, true) => errors.required("exactly one of `exactly` or `firstAvailable` is required"),
        (Some(_), false) => errors.invalid_unshown("exactly one of `exactly` or `firstAvailable` is required"),
        (Some(exactly), true) => errors.field("exactly", |errors| {
            let fields = Fields {
                class: &exactly.device_class_name,
                selectors: &exactly.selectors,
                mode: &exactly.allocation_mode,
                count: exactly.count,
                tolerations: &exactly.tolerations,
                capacity: exactly.capacity.as_ref(),
            };
            fields.validate(errors);
        }),
        (None, false) => errors.field("firstAvailable", |errors| {
            limit(request.first_available.len(), DEVICE_ALTERNATIVES, errors);
            let mut names = BTreeSet::new();
            for (index, alternative) in request.first_available.iter().enumerate() {
                errors.index(index, |errors| {
                    name(&alternative.name, &mut names, errors);
                    let fields = Fields {
                        class: &alternative.device_class_name,
                        selectors: &alternative.selectors,
                        mode: &alternative.allocation_mode,
                        count: alternative.count,
                        tolerations: &alternative.tolerations,
                        capacity: alternative.capacity.as_ref(),
                    };
                    fields.validate(errors);
                });
            }
        }),
    }
}

impl Fields<'_> {
    fn validate(&self, errors: &mut FieldErrors) {
        errors.field("deviceClassName", |errors| match self.class {
            "" => errors.required(""),
            class => report(class, names::dns_subdomain(class), errors),
        });
        selectors(self.selectors, errors);
        errors.field("allocationMode", |errors| one_of(self.mode, MODES, errors));
        errors.field("count", |errors| match (self.mode, self.count) {
            (EXACT_COUNT, ..=0) => errors.invalid(self.count, "must be greater than zero"),
            ("All", count) if count != 0 => {
                errors.invalid(count, "must not be specified when allocationMode is 'All'");
            }
            _ => {}
        });
        if usize::try_from(self.count).is_ok_and(|count| count > DEVICES_PER_CLAIM) {
            errors.field("count", |errors| {
                errors.invalid(
                    self.count,
                    format_args!("a claim can have at most {DEVICES_PER_CLAIM} devices"),
                );
            });
        }
        errors.field("tolerations", |errors| {
            limit(self.tolerations.len(), DEVICE_TOLERATIONS, errors);
            for (index, toleration) in self.tolerations.iter().enumerate() {
                errors.index(index, |errors| validate_toleration(toleration, errors));
            }
        });
        errors.field("capacity", |errors| {
            errors.field("requests", |errors| {
                for (name, quantity) in self.capacity.iter().flat_map(|capacity| &capacity.requests) {
                    errors.index(name, |errors| quantities::not_negative(quantity, errors));
                }
            });
        });
    }
}

fn validate_toleration(toleration: &DeviceToleration, errors: &mut FieldErrors) {
    errors.field("operator", |errors| match toleration.operator.as_str() {
        "Equal" if toleration.key.is_empty() => {
            errors.invalid(
                "Equal",
                "operator must be Exists when `key` is empty, which means \"match all values and all keys\"",
            );
        }
        operator => one_of(operator, &["Equal", "Exists"], errors),
    });
    if toleration.operator == "Exists" && !toleration.value.is_empty() {
        errors.field("value", |errors| {
            errors.invalid(&toleration.value, "must be empty for operator `Exists`");
        });
    }
    if !toleration.effect.is_empty() {
        errors.field("effect", |errors| {
            one_of(&toleration.effect, &["NoExecute", "NoSchedule"], errors);
        });
    }
}

/// Validates rules about devices. The path is that of their owner.
pub(super) fn selectors(selectors: &[DeviceSelector], errors: &mut FieldErrors) {
    errors.field("selectors", |errors| {
        limit(selectors.len(), DEVICE_REQUESTS, errors);
        for (index, selector) in selectors.iter().enumerate() {
            errors.index(index, |errors| {
                errors.field("cel", |errors| match &selector.cel {
                    None => errors.required(""),
                    Some(cel) => errors.field("expression", |errors| {
                        if let Err(problem) = Expression::compile(&cel.expression) {
                            errors.invalid(&cel.expression, problem);
                        }
                    }),
                });
            });
        }
    });
}

fn validate_constraint(constraint: &DeviceConstraint, errors: &mut FieldErrors) {
    let attribute = |name: &str, errors: &mut FieldErrors| {
        if !name
            .split_once('/')
            .is_some_and(|(domain, name)| !domain.is_empty() && !name.is_empty())
        {
            errors.invalid(name, "must include the domain and the name of the attribute");
        }
    };
    match (&constraint.match_attribute, &constraint.distinct_attribute) {
        (Some(name), None) => errors.field("matchAttribute", |errors| attribute(name, errors)),
        (None, Some(name)) => errors.field("distinctAttribute", |errors| attribute(name, errors)),
        _ => errors.invalid_unshown("exactly one of `matchAttribute` or `distinctAttribute` is required"),
    }
}

/// Validates settings for a driver.
pub(super) fn validate_configuration(configuration: Option<&DeviceConfiguration>, errors: &mut FieldErrors) {
    errors.field("opaque", |errors| {
        let Some(opaque) = configuration.and_then(|configuration| configuration.opaque.as_ref()) else {
            errors.required("");
            return;
        };
        errors.field("driver", |errors| driver_name(&opaque.driver, errors));
        errors.field("parameters", |errors| {
            let parameters = opaque.parameters.as_ref().map_or(&[][..], |parameters| &parameters.raw);
            if parameters.len() > DEVICE_SETTINGS_BYTES {
                errors.too_long(DEVICE_SETTINGS_BYTES);
            }
            if !parameters.starts_with(b"{") {
                errors.invalid_unshown("must be a valid JSON object");
            }
        });
    });
}

#[cfg(test)]
#[test]
fn a_claim_has_few_selectors() {
    let mut claim = DeviceClaim::default();
    claim.requests.push(DeviceRequest::default());
    let exactly = claim.requests[0].exactly.get_or_insert_default();
    exactly.selectors.resize(CLAIM_SELECTORS + 1, DeviceSelector::default());
    let mut errors = FieldErrors::default();
    validate(&claim, &mut errors);
    assert_eq!(errors.into_errors().len(), 1);
}
