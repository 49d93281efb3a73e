//! Validates and compares resource quantities.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::{
    api::{
        core::v1::{ResourceClaim, ResourceRequirements},
        meta::v1::Quantity,
    },
    quantity::{Amount, Format},
};

use super::{names, report, resource_names};

/// Returns the amount. An invalid quantity counts as 0; validation rejects it earlier.
pub fn amount(quantity: &Quantity) -> Amount {
    quantity.amount().unwrap_or_default()
}

/// Compares two quantities.
pub fn compare(one: &Quantity, other: &Quantity) -> Ordering {
    amount(one).cmp(&amount(other))
}

/// True if the amount is zero.
pub(crate) fn is_zero(quantity: &Quantity) -> bool {
    amount(quantity).is_zero()
}

/// Rounds amounts up to thousandths, the smallest unit.
pub(crate) fn round_up(list: &mut BTreeMap<String, Quantity>) {
    for quantity in list.values_mut() {
        let Ok(amount) = quantity.amount() else { continue };
        let rounded = Amount::from_milli(amount.milli_value());
        // Very large amounts have no fractions.
        if rounded > amount {
            quantity.string = rounded.to_string();
        }
    }
}

/// Requires a valid quantity that is not negative.
pub(crate) fn not_negative(quantity: &Quantity, errors: &mut FieldErrors) {
    match quantity.amount() {
        Err(error) => errors.invalid(&quantity.string, error),
        Ok(amount) if amount.is_negative() => {
            errors.invalid(&quantity.string, "must be greater than or equal to 0");
        }
        Ok(_) => {}
    }
}

/// Validates the amount of a resource. Some resources must be whole numbers.
pub(crate) fn of_resource(name: &str, quantity: &Quantity, errors: &mut FieldErrors) {
    not_negative(quantity, errors);
    if resource_names::is_whole(name) && !is_multiple(amount(quantity), Amount::from_units(1, Format::DecimalSi)) {
        errors.invalid(&quantity.string, "must be an integer");
    }
}

/// Validates amounts of resources with any names.
pub(crate) fn list(list: &BTreeMap<String, Quantity>, errors: &mut FieldErrors) {
    for (name, quantity) in list {
        errors.index(name, |errors| of_resource(name, quantity, errors));
    }
}

/// Validates requests and limits of a container. The path is that of `resources`. `claims` has the names of the pod's
/// resource claims.
pub(crate) fn requirements(resources: &ResourceRequirements, claims: &BTreeSet<&str>, errors: &mut FieldErrors) {
    requirements_named(resource_names::container_resource, resources, claims, errors);
}

/// Validates requests and limits with another rule for resource names.
pub(crate) fn requirements_named(
    check_name: fn(&str, &mut FieldErrors),
    resources: &ResourceRequirements,
    claims: &BTreeSet<&str>,
    errors: &mut FieldErrors,
) {
    for (field, list) in [("limits", &resources.limits), ("requests", &resources.requests)] {
        errors.field(field, |errors| {
            for (name, quantity) in list {
                errors.index(name, |errors| {
                    check_name(name, errors);
                    of_resource(name, quantity, errors);
                    whole_pages(name, quantity, errors);
                });
            }
        });
    }
    for (name, request) in &resources.requests {
        match resources.limits.get(name) {
            Some(limit) => errors.field("requests", |errors| request_within(name, request, limit, errors)),
            None if resource_names::overcommits(name) => {}
            None => errors.field("limits", |errors| {
                errors.required("Limit must be set for non overcommitable resources");
            }),
        }
    }
    let named = || resources.limits.keys().chain(resources.requests.keys());
    if named().any(|name| resource_names::is_huge_pages(name)) && !named().any(|name| name == "cpu" || name == "memory")
    {
        errors.forbidden("HugePages require cpu or memory");
    }
    errors.field("claims", |errors| used_claims(&resources.claims, claims, errors));
}

fn request_within(name: &str, request: &Quantity, limit: &Quantity, errors: &mut FieldErrors) {
    let order = compare(request, limit);
    if order.is_ne() && !resource_names::overcommits(name) {
        errors.invalid(
            &request.string,
            format_args!("must be equal to {name} limit of {limit}"),
        );
    } else if order.is_gt() {
        errors.invalid(
            &request.string,
            format_args!("must be less than or equal to {name} limit of {limit}"),
        );
    }
}

/// Huge pages are used as a whole.
fn whole_pages(name: &str, quantity: &Quantity, errors: &mut FieldErrors) {
    let Some(size) = name.strip_prefix(resource_names::HUGE_PAGES_PREFIX) else {
        return;
    };
    if !size.parse().is_ok_and(|size| is_multiple(amount(quantity), size)) {
        errors.invalid(
            &quantity.string,
            format_args!("{} is not positive integer multiple of {name}", quantity.string),
        );
    }
}

/// True if an amount is a multiple of the page size, which must be a whole number itself.
fn is_multiple(amount: Amount, piece: Amount) -> bool {
    let whole = |amount: Amount| Amount::from_units(amount.value(), amount.format()) == amount;
    whole(amount) && whole(piece) && piece.value() > 0 && amount.value() % piece.value() == 0
}

/// Checks that each used claim is one of the pod's, and is used once, as a whole or by different requests.
fn used_claims(used: &[ResourceClaim], claims: &BTreeSet<&str>, errors: &mut FieldErrors) {
    // Requests used of each claim; empty text for the whole claim.
    let mut seen: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (index, claim) in used.iter().enumerate() {
        errors.index(index, |errors| {
            let (name, request) = (claim.name.as_str(), claim.request.as_str());
            if name.is_empty() {
                return errors.required("");
            }
            if !request.is_empty() {
                errors.field("request", |errors| report(request, names::dns_label(request), errors));
            }
            let requests = seen.entry(name).or_default();
            let overlaps = !requests.is_empty() && (request.is_empty() || requests.contains(""));
            if !requests.insert(request) || overlaps {
                errors.duplicate(name);
            }
            if !claims.contains(name) {
                errors.not_found(name);
            }
        });
    }
}
