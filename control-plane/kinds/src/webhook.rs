//! Webhooks of both types of configurations: defaults and validation.
//!
//! A validating webhook has the fields of a mutating one, except for the reinvocation policy. So it is treated as one.

use std::collections::BTreeSet;

use trireme_apimachinery::{field_error::FieldErrors, limits};
use trireme_proto::api::admissionregistration::v1::{
    MutatingWebhook, ServiceReference, ValidatingWebhook, WebhookClientConfig,
};

use super::admission_rules::{self, EQUIVALENT, FAIL, FAILURE_POLICIES, MATCH_POLICIES};
use crate::validation::{AsJson, labels::label_selector, names, report, urls::UrlParts};

/// Port of a service that is named without one.
pub const DEFAULT_PORT: i32 = 443;
/// Seconds to wait for an answer by default.
const DEFAULT_TIMEOUT_SECONDS: i32 = 10;
/// Value of `reinvocationPolicy` for webhooks that get the object again.
pub const IF_NEEDED: &str = "IfNeeded";
/// Values of `reinvocationPolicy`.
pub(super) const REINVOCATION_POLICIES: &[&str] = &[IF_NEEDED, "Never"];
/// Values of `sideEffects` with which a webhook can be asked during a dry run.
pub const NO_SIDE_EFFECTS: &[&str] = &["None", "NoneOnDryRun"];
/// Versions of `AdmissionReview` that servers can send.
pub const REVIEW_VERSIONS: &[&str] = &["v1", "v1beta1"];
/// Form of a URL, for errors.
const URL_FORM: &str = "; desired format: https://host[/path]";

/// Converts a validating webhook.
pub fn of_validating(hook: ValidatingWebhook) -> MutatingWebhook {
    MutatingWebhook {
        name: hook.name,
        client_config: hook.client_config,
        rules: hook.rules,
        failure_policy: hook.failure_policy,
        namespace_selector: hook.namespace_selector,
        side_effects: hook.side_effects,
        timeout_seconds: hook.timeout_seconds,
        admission_review_versions: hook.admission_review_versions,
        match_policy: hook.match_policy,
        reinvocation_policy: None,
        object_selector: hook.object_selector,
        match_conditions: hook.match_conditions,
    }
}

/// Converts a validating webhook back.
pub(super) fn into_validating(hook: MutatingWebhook) -> ValidatingWebhook {
    ValidatingWebhook {
        name: hook.name,
        client_config: hook.client_config,
        rules: hook.rules,
        failure_policy: hook.failure_policy,
        namespace_selector: hook.namespace_selector,
        side_effects: hook.side_effects,
        timeout_seconds: hook.timeout_seconds,
        admission_review_versions: hook.admission_review_versions,
        match_policy: hook.match_policy,
        object_selector: hook.object_selector,
        match_conditions: hook.match_conditions,
    }
}

/// Sets the defaults that both types have.
pub(super) fn set_defaults(hook: &mut MutatingWebhook) {
    hook.failure_policy.get_or_insert_with(|| FAIL.to_owned());
    hook.match_policy.get_or_insert_with(|| EQUIVALENT.to_owned());
    hook.namespace_selector.get_or_insert_default();
    hook.object_selector.get_or_insert_default();
    hook.timeout_seconds.get_or_insert(DEFAULT_TIMEOUT_SECONDS);
    hook.rules.iter_mut().for_each(admission_rules::set_defaults);
    let client = hook.client_config.get_or_insert_default();
    if let Some(service) = &mut client.service {
        service.port.get_or_insert(DEFAULT_PORT);
    }
}

/// Validates the webhooks of a configuration.
pub(super) fn validate(hooks: &[MutatingWebhook], errors: &mut FieldErrors) {
    let mut known = BTreeSet::new();
    errors.field("webhooks", |errors| {
        for (index, hook) in hooks.iter().enumerate() {
            errors.index(index, |errors| {
                validate_hook(hook, errors);
                if !hook.name.is_empty() && !known.insert(&hook.name) {
                    errors.field("name", |errors| errors.duplicate(&hook.name));
                }
            });
        }
    });
}

fn validate_hook(hook: &MutatingWebhook, errors: &mut FieldErrors) {
    errors.field("name", |errors| match hook.name.as_str() {
        "" => errors.required(""),
        name => report(name, names::fully_qualified_name(name), errors),
    });
    errors.field("rules", |errors| {
        for (index, rule) in hook.rules.iter().enumerate() {
            errors.index(index, |errors| admission_rules::validate_rule(rule, errors));
        }
    });
    for (field, value, supported) in [
        ("failurePolicy", &hook.failure_policy, FAILURE_POLICIES),
        ("matchPolicy", &hook.match_policy, MATCH_POLICIES),
        ("sideEffects", &hook.side_effects, NO_SIDE_EFFECTS),
        ("reinvocationPolicy", &hook.reinvocation_policy, REINVOCATION_POLICIES),
    ] {
        errors.field(field, |errors| match value {
            None if field == "sideEffects" => {
                errors.required(format_args!("must specify one of {}", supported.join(", ")));
            }
            Some(value) if !supported.contains(&value.as_str()) => errors.not_supported(value, supported),
            Some(_) | None => {}
        });
    }
    if let Some(seconds) = hook.timeout_seconds
        && !(1..=limits::WEBHOOK_TIMEOUT_SECONDS).contains(&seconds)
    {
        errors.field("timeoutSeconds", |errors| {
            errors.invalid(seconds, "the timeout value must be between 1 and 30 seconds");
        });
    }
    for (field, selector) in [
        ("namespaceSelector", &hook.namespace_selector),
        ("objectSelector", &hook.object_selector),
    ] {
        if let Some(selector) = selector {
            errors.field(field, |errors| label_selector(selector, errors));
        }
    }
    errors.field("clientConfig", |errors| {
        validate_client(&hook.client_config.clone().unwrap_or_default(), errors);
    });
    errors.field("matchConditions", |errors| {
        admission_rules::validate_conditions(&hook.match_conditions, false, errors);
    });
    errors.field("admissionReviewVersions", |errors| {
        validate_versions(&hook.admission_review_versions, errors);
    });
}

fn validate_versions(versions: &[String], errors: &mut FieldErrors) {
    let known = REVIEW_VERSIONS.join(", ");
    if versions.is_empty() {
        return errors.required(format_args!("must specify one of {known}"));
    }
    let mut seen = BTreeSet::new();
    for (index, version) in versions.iter().enumerate() {
        errors.index(index, |errors| {
            if seen.insert(version) {
                report(version, names::dns_1035_label(version), errors);
            } else {
                errors.invalid(version, "duplicate version");
            }
        });
    }
    if !versions
        .iter()
        .any(|version| REVIEW_VERSIONS.contains(&version.as_str()))
    {
        errors.invalid(AsJson(&versions), format_args!("must include at least one of {known}"));
    }
}

/// Validates the address of a webhook.
pub(crate) fn validate_client(client: &WebhookClientConfig, errors: &mut FieldErrors) {
    match (&client.url, &client.service) {
        (Some(url), None) => errors.field("url", |errors| validate_url(url, errors)),
        (None, Some(service)) => errors.field("service", |errors| validate_service(service, errors)),
        (Some(_), Some(_)) | (None, None) => errors.required("exactly one of url or service is required"),
    }
}

fn validate_url(url: &str, errors: &mut FieldErrors) {
    let UrlParts {
        scheme,
        user,
        host,
        query,
        fragment,
    } = UrlParts::of(url);
    if scheme != "https" {
        errors.invalid(scheme, format_args!("'https' is the only allowed URL scheme{URL_FORM}"));
    }
    if host.is_empty() {
        errors.invalid(host, format_args!("host must be specified{URL_FORM}"));
    }
    if !user.is_empty() {
        errors.invalid(user, "user information is not permitted in the URL");
    }
    if !fragment.is_empty() {
        errors.invalid(fragment, "fragments are not permitted in the URL");
    }
    if !query.is_empty() {
        errors.invalid(query, "query parameters are not permitted in the URL");
    }
}

fn validate_service(service: &ServiceReference, errors: &mut FieldErrors) {
    for (field, value) in [("name", &service.name), ("namespace", &service.namespace)] {
        if value.is_empty() {
            errors.field(field, |errors| {
                errors.required(format_args!("service {field} is required"));
            });
        }
    }
    let port = service.port.unwrap_or(DEFAULT_PORT);
    for why in names::port_number(port.into()) {
        errors.field("port", |errors| {
            errors.invalid(port, format_args!("port is not valid: {why}"));
        });
    }
    if let Some(path) = &service.path {
        errors.field("path", |errors| validate_path(path, errors));
    }
}

fn validate_path(path: &str, errors: &mut FieldErrors) {
    if matches!(path, "" | "/") {
        return;
    }
    if path == "//" {
        return errors.invalid(path, "segment[0] may not be empty");
    }
    let Some(rest) = path.strip_prefix('/') else {
        return errors.invalid(path, "must start with a '/'");
    };
    let segments = rest.strip_suffix('/').unwrap_or(rest).split('/');
    for (index, segment) in segments.enumerate() {
        if segment.is_empty() {
            errors.invalid(path, format_args!("segment[{index}] may not be empty"));
            continue;
        }
        for why in names::dns_subdomain(segment) {
            errors.invalid(path, format_args!("segment[{index}]: {why}"));
        }
    }
}
