//! LimitRanges: bounds and defaults for the resource requests in a namespace.

use std::collections::{BTreeMap, BTreeSet};

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    core::v1::{LimitRange, LimitRangeItem},
    meta::v1::{Quantity, Time},
};

use super::columns::{CREATED_AT, created_at};
use crate::{
    kind::{Kind, metadata_of},
    validation::{names, quantities, report, resource_names},
};

/// Types of items without a domain.
const TYPES: &[&str] = &["Container", "PersistentVolumeClaim", "Pod"];

impl Kind for LimitRange {
    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "LimitRange",
        plural: "limitranges",
        singular: "limitrange",
        short_names: &["limits"],
        categories: &[],
        namespaced: true,
        subresources: &[],
        columns: &[CREATED_AT],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        for item in &mut self.spec.get_or_insert_default().limits {
            for list in [
                &mut item.max,
                &mut item.min,
                &mut item.default,
                &mut item.default_request,
                &mut item.max_limit_request_ratio,
            ] {
                quantities::round_up(list);
            }
            if item.r#type == "Container" {
                item_defaults(item);
            }
        }
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("spec.limits", |errors| {
            let mut seen = BTreeSet::new();
            for (index, item) in spec.limits.iter().enumerate() {
                errors.index(index, |errors| {
                    validate_item(item, errors);
                    if !seen.insert(&item.r#type) {
                        errors.field("type", |errors| errors.duplicate(&item.r#type));
                    }
                });
            }
        });
    }

    fn cells(&self, _now: Time) -> Vec<String> {
        vec![created_at(metadata_of(self))]
    }
}

/// Sets defaults. The default limit is the maximum. The default request is the default limit, or else the minimum.
fn item_defaults(item: &mut LimitRangeItem) {
    let LimitRangeItem {
        max,
        min,
        default,
        default_request,
        ..
    } = item;
    fill(default, max);
    fill(default_request, default);
    fill(default_request, min);
}

fn fill(list: &mut BTreeMap<String, Quantity>, from: &BTreeMap<String, Quantity>) {
    for (name, quantity) in from {
        list.entry(name.clone()).or_insert_with(|| quantity.clone());
    }
}

fn validate_item(item: &LimitRangeItem, errors: &mut FieldErrors) {
    errors.field("type", |errors| {
        let complaints = names::qualified_name(&item.r#type);
        if complaints.is_empty() && !item.r#type.contains('/') && !TYPES.contains(&item.r#type.as_str()) {
            errors.invalid(&item.r#type, "must be a standard limit type or fully qualified");
        }
        report(&item.r#type, complaints, errors);
    });
    let check_name = match item.r#type.as_str() {
        "Container" | "Pod" => resource_names::container_resource,
        _ => resource_names::resource,
    };
    for (field, list) in [
        ("max", &item.max),
        ("min", &item.min),
        ("default", &item.default),
        ("defaultRequest", &item.default_request),
        ("maxLimitRequestRatio", &item.max_limit_request_ratio),
    ] {
        errors.field(field, |errors| {
            if item.r#type == "Pod" && field.starts_with("default") && !list.is_empty() {
                return errors.forbidden("may not be specified when `type` is 'Pod'");
            }
            for (name, quantity) in list {
                errors.index(name, |errors| {
                    check_name(name, errors);
                    if let Err(error) = quantity.amount() {
                        errors.invalid(&quantity.string, error);
                    }
                });
            }
        });
    }
    if item.r#type == "PersistentVolumeClaim" && ![&item.min, &item.max].iter().any(|list| list.contains_key("storage"))
    {
        errors.field("limits", |errors| {
            errors.required("either minimum or maximum storage value is required, but neither was provided");
        });
    }
    in_order(item, errors);
    errors.field("maxLimitRequestRatio", |errors| {
        for (name, ratio) in &item.max_limit_request_ratio {
            errors.index(name, |errors| {
                validate_ratio(ratio, item.min.get(name), item.max.get(name), errors);
            });
        }
    });
}

/// Checks the order of minimum, default request, default limit and maximum.
fn in_order(item: &LimitRangeItem, errors: &mut FieldErrors) {
    let (min, request) = (("min", &item.min), ("default request", &item.default_request));
    let (limit, max) = (("default", &item.default), ("max", &item.max));
    for (field, lower, upper) in [
        ("min", min, max),
        ("defaultRequest", min, request),
        ("defaultRequest", request, max),
        ("defaultRequest", request, limit),
        ("default", min, limit),
        ("default", limit, max),
    ] {
        for (name, low) in lower.1 {
            let Some(high) = upper.1.get(name) else { continue };
            let why = if quantities::compare(low, high).is_gt() {
                format!("{} value {low} is greater than {} value {high}", lower.0, upper.0)
            } else if (lower.0, upper.0) == (request.0, limit.0)
                && quantities::compare(low, high).is_ne()
                && !resource_names::overcommits(name)
            {
                format!("default value {high} must equal to defaultRequest value {low} in {name}")
            } else {
                continue;
            };
            errors.field(field, |errors| {
                errors.index(name, |errors| errors.invalid(&low.string, why));
            });
        }
    }
}

/// Validates the ratio of limit to request. It must be at least 1, and at most what the other bounds allow.
fn validate_ratio(ratio: &Quantity, min: Option<&Quantity>, max: Option<&Quantity>, errors: &mut FieldErrors) {
    let milli = |quantity: &Quantity| i128::from(quantities::amount(quantity).milli_value());
    if milli(ratio) < 1000 {
        errors.invalid(&ratio.string, format_args!("ratio {ratio} is less than 1"));
    }
    if let (Some(min), Some(max)) = (min, max)
        && milli(min) > 0
        && milli(ratio) * milli(min) > milli(max) * 1000
    {
        errors.invalid(
            &ratio.string,
            format_args!("ratio {ratio} is greater than max/min of {max}/{min}"),
        );
    }
}
