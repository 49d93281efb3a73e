//! Validates signer names: a domain, a slash, and a path of names separated by dots.

use trireme_apimachinery::{field_error::FieldErrors, limits};

use crate::validation::names;

/// Validates a signer name. The path is that of the field.
pub(crate) fn validate(name: &str, errors: &mut FieldErrors) {
    if name.is_empty() {
        return errors.required("");
    }
    let [domain, path] = name.split('/').collect::<Vec<_>>()[..] else {
        return errors.invalid(
            name,
            "must be a fully qualified domain and path of the form 'example.com/signer-name'",
        );
    };
    if domain.len() > limits::DNS_SUBDOMAIN_BYTES {
        errors.too_long(limits::DNS_SUBDOMAIN_BYTES);
    }
    labels(domain, names::dns_label, errors);
    if !domain.contains('.') {
        errors.invalid(
            domain,
            "should be a domain with at least two segments separated by dots",
        );
    }
    labels(path, names::dns_subdomain, errors);
    if name.len() > limits::SIGNER_NAME_BYTES {
        errors.too_long(limits::SIGNER_NAME_BYTES);
    }
}

/// Reports the first invalid label.
fn labels(text: &str, rule: fn(&str) -> Vec<String>, errors: &mut FieldErrors) {
    let bad = text
        .split('.')
        .map(|label| (label, rule(label)))
        .find(|(_, complaints)| !complaints.is_empty());
    for complaint in bad.iter().flat_map(|(_, complaints)| complaints) {
        let label = bad.as_ref().map_or("", |(label, _)| label);
        errors.invalid(text, format_args!("validating label {label:?}: {complaint}"));
    }
}
