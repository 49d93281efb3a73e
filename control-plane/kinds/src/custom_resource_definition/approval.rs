//! Approval of kinds in groups of the Kubernetes project, by an annotation.

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::apiextensions::v1::CustomResourceDefinition;

use super::spec_of;
use crate::kind::metadata_of;

/// Annotation with the address of the approval.
const ANNOTATION: &str = "api-approved.kubernetes.io";
/// Address of the rule.
const RULE: &str = "https://github.com/kubernetes/enhancements/pull/1111";

/// State of a definition's approval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Approval {
    /// The annotation has another value.
    Invalid,
    /// The annotation has the address of an approval.
    Approved,
    /// The annotation says that the kind is not approved.
    Bypassed,
    /// There is no annotation.
    Missing,
}

/// True if kinds of the group need an approval.
pub fn is_needed(group: &str) -> bool {
    ["k8s.io", "kubernetes.io"].iter().any(|domain| {
        let rest = group.strip_suffix(domain);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    })
}

/// Returns the state of the approval, and a message about it.
pub fn approval(definition: &CustomResourceDefinition) -> (Approval, String) {
    let annotation = metadata_of(definition).annotations.get(ANNOTATION);
    let annotation = annotation.map_or("", String::as_str);
    let has_host = annotation
        .split_once("://")
        .is_some_and(|(scheme, rest)| !scheme.is_empty() && !rest.is_empty() && !rest.starts_with('/'));
    if annotation.is_empty() {
        let message = format!("protected groups must have approval annotation {ANNOTATION:?}, see {RULE}");
        (Approval::Missing, message)
    } else if annotation.starts_with("unapproved") {
        (Approval::Bypassed, format!("not approved: {annotation:?}"))
    } else if has_host {
        (Approval::Approved, format!("approved in {annotation}"))
    } else {
        let message = format!(
            "protected groups must have approval annotation {ANNOTATION:?} with either a URL or a reason starting with \
             \"unapproved\", see {RULE}"
        );
        (Approval::Invalid, message)
    }
}

/// Requires an approval where one is needed. A definition that was stored without it can be changed.
pub(super) fn validate(
    definition: &CustomResourceDefinition,
    old: Option<&CustomResourceDefinition>,
    errors: &mut FieldErrors,
) {
    let (state, why) = approval(definition);
    if !is_needed(&spec_of(definition).group) || old.is_some_and(|old| approval(old).0 == state) {
        return;
    }
    errors.field("metadata.annotations", |errors| {
        errors.index(ANNOTATION, |errors| match state {
            Approval::Approved | Approval::Bypassed => {}
            Approval::Missing => errors.required(why),
            Approval::Invalid => errors.invalid(&metadata_of(definition).annotations[ANNOTATION], why),
        });
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_groups_of_the_project_need_an_approval() {
        for (group, expected) in [
            ("k8s.io", true),
            ("gateway.networking.k8s.io", true),
            ("x.kubernetes.io", true),
            ("myk8s.io", false),
            ("example.com", false),
        ] {
            assert_eq!(is_needed(group), expected, "{group}");
        }
    }

    #[test]
    fn the_annotation_is_an_address_or_says_that_there_is_no_approval() {
        for (annotation, expected) in [
            ("https://github.com/kubernetes/enhancements/pull/1", Approval::Approved),
            ("unapproved, experimental-only", Approval::Bypassed),
            ("", Approval::Missing),
            ("yes", Approval::Invalid),
            ("file:///x", Approval::Invalid),
        ] {
            let mut definition = CustomResourceDefinition::default();
            let metadata = definition.metadata.get_or_insert_default();
            metadata
                .annotations
                .insert(ANNOTATION.to_owned(), annotation.to_owned());
            assert_eq!(approval(&definition).0, expected, "{annotation}");
        }
    }
}
