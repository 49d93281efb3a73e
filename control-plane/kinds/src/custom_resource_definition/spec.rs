//! Validates the spec of a definition, except for schemas and paths.

use std::collections::BTreeSet;

use trireme_apimachinery::{field_error::FieldErrors, limits};
use trireme_proto::api::apiextensions::v1::{
    CustomResourceConversion, CustomResourceDefinitionNames, CustomResourceDefinitionSpec,
    CustomResourceDefinitionVersion, WebhookClientConfig,
};

use super::{CLUSTER, NAMESPACED, NO_CONVERSION, WEBHOOK_CONVERSION, names_of, schemas::schema_of};
use crate::validation::{AsJson, names, one_of};

/// Versions of `ConversionReview` that servers can send.
const REVIEW_VERSIONS: &[&str] = &["v1", "v1beta1"];

/// Validates a spec. The path is that of the spec.
pub(super) fn validate(spec: &CustomResourceDefinitionSpec, errors: &mut FieldErrors) {
    errors.field("group", |errors| match spec.group.as_str() {
        "" => errors.required(""),
        group if !names::dns_subdomain(group).is_empty() => joined(group, &names::dns_subdomain(group), errors),
        group if !group.contains('.') => errors.invalid(group, "should be a domain with at least one dot"),
        _ => {}
    });
    errors.field("scope", |errors| one_of(&spec.scope, &[CLUSTER, NAMESPACED], errors));
    errors.field("versions", |errors| versions(&spec.versions, errors));
    let names = names_of(spec);
    errors.field("names", |errors| {
        for (field, value) in [
            ("plural", &names.plural),
            ("singular", &names.singular),
            ("kind", &names.kind),
            ("listKind", &names.list_kind),
        ] {
            if value.is_empty() {
                errors.field(field, |errors| errors.required(""));
            }
        }
        validate_names(names, errors);
    });
    if let Some(given) = &spec.conversion {
        errors.field("conversion", |errors| conversion(given, errors));
    }
    if spec.preserve_unknown_fields {
        errors.field("preserveUnknownFields", |errors| {
            errors.invalid(
                true,
                "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead",
            );
        });
    }
}

/// Validates the names that are set.
pub(super) fn validate_names(names: &CustomResourceDefinitionNames, errors: &mut FieldErrors) {
    for (field, value) in [("plural", &names.plural), ("singular", &names.singular)] {
        if !value.is_empty() {
            errors.field(field, |errors| joined(value, &names::dns_1035_label(value), errors));
        }
    }
    for (field, value) in [("kind", &names.kind), ("listKind", &names.list_kind)] {
        let complaints = names::dns_1035_label(&value.to_lowercase()).join(",");
        if !value.is_empty() && !complaints.is_empty() {
            let why = format!("may have mixed case, but should otherwise match: {complaints}");
            errors.field(field, |errors| errors.invalid(value, why));
        }
    }
    if !names.kind.is_empty() && names.kind == names.list_kind {
        errors.field("listKind", |errors| {
            errors.invalid(&names.list_kind, "kind and listKind may not be the same");
        });
    }
    for (field, values) in [("shortNames", &names.short_names), ("categories", &names.categories)] {
        errors.field(field, |errors| {
            for (index, value) in values.iter().enumerate() {
                errors.index(index, |errors| joined(value, &names::dns_1035_label(value), errors));
            }
        });
    }
}

fn versions(versions: &[CustomResourceDefinitionVersion], errors: &mut FieldErrors) {
    let mut known = BTreeSet::new();
    for (index, version) in versions.iter().enumerate() {
        known.insert(&version.name);
        errors.index(index, |errors| {
            let complaints = names::dns_1035_label(&version.name);
            errors.field("name", |errors| joined(&version.name, &complaints, errors));
            errors.field("deprecationWarning", |errors| deprecation_warning(version, errors));
            if schema_of(version).is_none() {
                errors.field("schema.openAPIV3Schema", |errors| errors.required(""));
            }
        });
    }
    if known.len() < versions.len() {
        errors.invalid_unshown("must contain unique version names");
    }
    if versions.iter().filter(|version| version.storage).count() != 1 {
        errors.invalid_unshown("must have exactly one version marked as storage version");
    }
}

fn deprecation_warning(version: &CustomResourceDefinitionVersion, errors: &mut FieldErrors) {
    let Some(warning) = &version.deprecation_warning else {
        return;
    };
    if !version.deprecated {
        return errors.invalid(warning, "can only be set for deprecated versions");
    }
    if warning.len() > limits::DEPRECATION_WARNING_BYTES {
        let limit = limits::DEPRECATION_WARNING_BYTES;
        errors.invalid(warning, format_args!("must be <= {limit} characters long"));
    }
    if warning.is_empty() {
        errors.invalid(warning, "must not be an empty string");
    }
    if let Some((index, _)) = warning.char_indices().find(|(_, letter)| letter.is_control()) {
        let why = "must only contain printable UTF-8 characters; non-printable character found at index";
        errors.invalid(warning, format_args!("{why} {index}"));
    }
}

fn conversion(conversion: &CustomResourceConversion, errors: &mut FieldErrors) {
    let (webhook, strategy) = (conversion.webhook.as_ref(), conversion.strategy.as_str());
    errors.field("strategy", |errors| {
        one_of(strategy, &[NO_CONVERSION, WEBHOOK_CONVERSION], errors);
    });
    let client = webhook.and_then(|webhook| webhook.client_config.as_ref());
    let versions = webhook.map_or(&[][..], |webhook| &webhook.conversion_review_versions);
    if strategy == WEBHOOK_CONVERSION {
        // Kubernetes reports the names of an older version of this API.
        errors.field("webhookClientConfig", |errors| webhook_client(client, errors));
        errors.field("conversionReviewVersions", |errors| review_versions(versions, errors));
        return;
    }
    let fields = [
        ("webhookClientConfig", client.is_some()),
        ("conversionReviewVersions", !versions.is_empty()),
    ];
    for (field, _) in fields.iter().filter(|(_, is_set)| *is_set) {
        errors.field(field, |errors| {
            errors.forbidden("should not be set when strategy is not set to Webhook");
        });
    }
}

fn webhook_client(client: Option<&WebhookClientConfig>, errors: &mut FieldErrors) {
    match client {
        None => errors.required("required when strategy is set to Webhook"),
        Some(client) if client.url.is_some() == client.service.is_some() => {
            errors.required("exactly one of url or service is required");
        }
        Some(_) => {}
    }
}

fn review_versions(versions: &[String], errors: &mut FieldErrors) {
    if versions.is_empty() {
        return errors.required("");
    }
    let mut seen = BTreeSet::new();
    for (index, version) in versions.iter().enumerate() {
        errors.index(index, |errors| {
            if seen.insert(version) {
                joined(version, &names::dns_1035_label(version), errors);
            } else {
                errors.invalid(version, "duplicate version");
            }
        });
    }
    if !versions
        .iter()
        .any(|version| REVIEW_VERSIONS.contains(&version.as_str()))
    {
        let known = REVIEW_VERSIONS.join(", ");
        errors.invalid(AsJson(&versions), format_args!("must include at least one of {known}"));
    }
}

/// Reports all complaints about a value in one error.
fn joined(value: &str, complaints: &[String], errors: &mut FieldErrors) {
    if !complaints.is_empty() {
        errors.invalid(value, complaints.join(","));
    }
}
