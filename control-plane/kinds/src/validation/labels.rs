//! Validates and formats labels and label selectors.

use std::collections::BTreeMap;

use prost::Message;
use trireme_apimachinery::{field_error::FieldErrors, limits::POD_SELECTOR_BYTES};
use trireme_proto::{api::meta::v1::LabelSelector, selector};

use super::{names, report};

/// Validates keys and values of labels. The path is that of the map.
pub fn labels(labels: &BTreeMap<String, String>, errors: &mut FieldErrors) {
    for (key, value) in labels {
        report(key, names::qualified_name(key), errors);
        report(value, names::label_value(value), errors);
    }
}

/// Validates a label selector. The path is that of the selector.
pub(crate) fn label_selector(selector: &LabelSelector, errors: &mut FieldErrors) {
    errors.field("matchLabels", |errors| labels(&selector.match_labels, errors));
    errors.field("matchExpressions", |errors| {
        for (index, requirement) in selector.match_expressions.iter().enumerate() {
            errors.index(index, |errors| {
                expression(&requirement.key, &requirement.operator, &requirement.values, errors);
            });
        }
    });
}

/// Validates a selector that controllers compare with the pods of a namespace. The path is that of the selector.
pub(crate) fn pod_selector(selector: &LabelSelector, errors: &mut FieldErrors) {
    if selector.encoded_len() > POD_SELECTOR_BYTES {
        return errors.too_long(POD_SELECTOR_BYTES);
    }
    label_selector(selector, errors);
}

/// True for a selector that names nothing, and so selects everything.
pub(crate) fn is_empty(selector: &LabelSelector) -> bool {
    selector.match_labels.is_empty() && selector.match_expressions.is_empty()
}

/// True if the selector matches the labels. An invalid selector matches nothing.
pub(crate) fn matches(selector: &LabelSelector, labels: &BTreeMap<String, String>) -> bool {
    selector::LabelSelector::try_from(selector).is_ok_and(|selector| selector.matches(labels))
}

/// Formats a selector, such as `app=web,tier in (a,b),!canary`. Returns an empty text for an invalid one.
pub(crate) fn selector_text(selector: &LabelSelector) -> String {
    selector::LabelSelector::try_from(selector)
        .map(|selector| selector.to_string())
        .unwrap_or_default()
}

/// Formats equality requirements, such as `app=web,tier=a`.
pub(crate) fn map_text(labels: &BTreeMap<String, String>) -> String {
    labels
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect::<Vec<_>>()
        .join(",")
}

fn expression(key: &str, operator: &str, values: &[String], errors: &mut FieldErrors) {
    match operator {
        "In" | "NotIn" if values.is_empty() => errors.field("values", |errors| {
            errors.required("must be specified when `operator` is 'In' or 'NotIn'");
        }),
        "In" | "NotIn" => {}
        "Exists" | "DoesNotExist" if !values.is_empty() => errors.field("values", |errors| {
            errors.forbidden("may not be specified when `operator` is 'Exists' or 'DoesNotExist'");
        }),
        "Exists" | "DoesNotExist" => {}
        _ => errors.field("operator", |errors| {
            errors.invalid(operator, "not a valid selector operator");
        }),
    }
    errors.field("key", |errors| report(key, names::qualified_name(key), errors));
    errors.field("values", |errors| {
        for (index, value) in values.iter().enumerate() {
            errors.index(index, |errors| report(value, names::label_value(value), errors));
        }
    });
}
