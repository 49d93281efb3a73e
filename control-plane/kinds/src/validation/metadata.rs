//! Validates object metadata, which all kinds share.
//!
//! The registry sets names, uids, revisions and times. The functions here keep them and reject changes.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
    limits,
};
use trireme_proto::api::meta::v1::{ObjectMeta, OwnerReference};

use super::{AsJson, IMMUTABLE, labels, names, not_negative, report};

/// Finalizers that need no domain.
const KNOWN_FINALIZERS: &[&str] = &["foregroundDeletion", "kubernetes", "orphan"];

/// Built-in groups in which Kubernetes accepts any finalizer without a domain.
const GROUPS_WITH_PLAIN_FINALIZERS: &[&str] = &[
    "admissionregistration.k8s.io",
    "apiextensions.k8s.io",
    "apiregistration.k8s.io",
    "coordination.k8s.io",
    "policy",
];

/// Removes fields that only the server sets. Name, namespace, labels and others stay.
pub fn prepare_create(meta: &mut ObjectMeta) {
    meta.uid.clear();
    meta.self_link.clear();
    meta.resource_version.clear();
    meta.creation_timestamp = None;
    meta.deletion_timestamp = None;
    meta.deletion_grace_period_seconds = None;
    meta.generation = 0;
    drop_repeated_owners(meta);
}

/// Copies fields from `old` that a client may omit or must not change.
pub fn prepare_update(meta: &mut ObjectMeta, old: &ObjectMeta) {
    if meta.uid.is_empty() {
        meta.uid.clone_from(&old.uid);
    }
    if meta.namespace.is_empty() {
        meta.namespace.clone_from(&old.namespace);
    }
    meta.creation_timestamp.clone_from(&old.creation_timestamp);
    meta.deletion_timestamp.clone_from(&old.deletion_timestamp);
    meta.deletion_grace_period_seconds = old.deletion_grace_period_seconds;
    meta.generate_name.clone_from(&old.generate_name);
    meta.generation = old.generation;
    meta.self_link.clear();
    drop_repeated_owners(meta);
}

/// Keeps the first of equal owner references, as Kubernetes does. Some operators append theirs at each pass.
fn drop_repeated_owners(meta: &mut ObjectMeta) {
    if meta.owner_references.len() > 1 {
        let mut seen = BTreeSet::new();
        meta.owner_references.retain(|owner| seen.insert(owner.encode_to_vec()));
    }
}

/// Validates the metadata of an object. A generated name is already set.
pub fn validate(info: &KindInfo, meta: &ObjectMeta, errors: &mut FieldErrors) {
    errors.field("metadata", |errors| {
        if !meta.generate_name.is_empty() {
            let prefix = &meta.generate_name;
            errors.field("generateName", |errors| {
                report(prefix, names::object_name_prefix(info.name_rule, prefix), errors);
            });
        }
        errors.field("name", |errors| match meta.name.as_str() {
            "" => errors.required("name or generateName is required"),
            name => report(name, names::object_name(info.name_rule, name), errors),
        });
        errors.field("namespace", |errors| namespace(info, &meta.namespace, errors));
        errors.field("generation", |errors| not_negative(meta.generation, errors));
        errors.field("labels", |errors| labels::labels(&meta.labels, errors));
        errors.field("annotations", |errors| annotations(&meta.annotations, errors));
        errors.field("ownerReferences", |errors| {
            owner_references(&meta.owner_references, errors);
        });
        errors.field("finalizers", |errors| finalizers(info, &meta.finalizers, errors));
    });
}

/// Validates a change of metadata.
pub fn validate_update(meta: &ObjectMeta, old: &ObjectMeta, errors: &mut FieldErrors) {
    errors.field("metadata", |errors| {
        for (field, new, old) in [
            ("name", &meta.name, &old.name),
            ("namespace", &meta.namespace, &old.namespace),
            ("uid", &meta.uid, &old.uid),
        ] {
            if new != old {
                errors.field(field, |errors| errors.invalid(new, IMMUTABLE));
            }
        }
        let before: BTreeSet<&String> = old.finalizers.iter().collect();
        let added: Vec<&String> = meta.finalizers.iter().filter(|name| !before.contains(name)).collect();
        if old.deletion_timestamp.is_some() && !added.is_empty() {
            errors.field("finalizers", |errors| {
                errors.forbidden(format_args!(
                    "no new finalizers can be added if the object is being deleted, found new finalizers {added:?}"
                ));
            });
        }
    });
}

/// Validates annotations: keys like those of labels but in any case, and the total size.
pub fn annotations(annotations: &BTreeMap<String, String>, errors: &mut FieldErrors) {
    for key in annotations.keys() {
        report(key, names::qualified_name(&key.to_lowercase()), errors);
    }
    let size_bytes: usize = annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
    if size_bytes > limits::ANNOTATIONS_SIZE_BYTES {
        errors.too_long(limits::ANNOTATIONS_SIZE_BYTES);
    }
}

fn namespace(info: &KindInfo, namespace: &str, errors: &mut FieldErrors) {
    match (info.namespaced, namespace) {
        (true, "") => errors.required(""),
        (true, name) => report(name, names::dns_label(name), errors),
        (false, "") => {}
        (false, _) => errors.forbidden("not allowed on this type"),
    }
}

fn owner_references(owners: &[OwnerReference], errors: &mut FieldErrors) {
    if owners.len() > limits::OWNER_REFERENCES {
        return errors.too_many(owners.len(), limits::OWNER_REFERENCES);
    }
    let mut controller: Option<&OwnerReference> = None;
    for (index, owner) in owners.iter().enumerate() {
        errors.index(index, |errors| owner_reference(owner, errors));
        if owner.controller != Some(true) {
            continue;
        }
        match controller {
            Some(first) => errors.invalid(
                AsJson(&owner.name),
                format_args!(
                    "Only one reference can have Controller set to true. Found \"true\" in references for {}/{} and {}/{}",
                    first.kind, first.name, owner.kind, owner.name
                ),
            ),
            None => controller = Some(owner),
        }
    }
}

fn owner_reference(owner: &OwnerReference, errors: &mut FieldErrors) {
    for (field, value) in [
        ("apiVersion", &owner.api_version),
        ("kind", &owner.kind),
        ("name", &owner.name),
        ("uid", &owner.uid),
    ] {
        if value.is_empty() {
            errors.field(field, |errors| errors.required("must not be empty"));
        }
    }
    if owner.api_version.matches('/').count() > 1 || owner.api_version.ends_with('/') {
        errors.field("apiVersion", |errors| {
            errors.invalid(&owner.api_version, "must be <group>/<version> or <version>");
        });
    }
    if owner.api_version == "v1" && owner.kind == "Event" {
        errors.invalid(AsJson(&owner.name), "/v1, Kind=Event is disallowed from being an owner");
    }
}

/// Validates the name of a finalizer. Without a domain, only Kubernetes' own names are allowed.
pub fn finalizer_domain(name: &str, errors: &mut FieldErrors) {
    if !name.contains('/') && !KNOWN_FINALIZERS.contains(&name) {
        errors.invalid(
            name,
            "name is neither a standard finalizer name nor is it fully qualified",
        );
    }
}

fn finalizers(info: &KindInfo, finalizers: &[String], errors: &mut FieldErrors) {
    for name in finalizers {
        report(name, names::qualified_name(name), errors);
    }
    if !matches!(info.name_rule, NameRule::CustomObject) && !GROUPS_WITH_PLAIN_FINALIZERS.contains(&info.group) {
        for (index, name) in finalizers.iter().enumerate() {
            errors.index(index, |errors| finalizer_domain(name, errors));
        }
    }
    if ["orphan", "foregroundDeletion"]
        .iter()
        .all(|name| finalizers.iter().any(|given| given == name))
    {
        errors.invalid(
            AsJson(&finalizers),
            "finalizer orphan and foregroundDeletion cannot be both set",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_some_groups_need_a_domain_in_finalizers() {
        for (group, kind, is_valid) in [
            ("admissionregistration.k8s.io", "ValidatingWebhookConfiguration", true),
            ("apiregistration.k8s.io", "APIService", true),
            ("coordination.k8s.io", "Lease", true),
            ("apps", "Deployment", false),
        ] {
            let info = crate::by_kind(group, kind).expect("a kind").info();
            let mut errors = FieldErrors::default();
            finalizers(info, &["hold.example.com".to_owned()], &mut errors);
            assert_eq!(errors.is_empty(), is_valid, "{kind}");
        }
    }

    #[test]
    fn equal_owners_count_once() {
        let owner = |uid: &str| OwnerReference {
            uid: uid.to_owned(),
            ..OwnerReference::default()
        };
        let mut created = ObjectMeta {
            owner_references: ["b", "a", "b"].map(owner).to_vec(),
            ..ObjectMeta::default()
        };
        let mut updated = created.clone();
        prepare_create(&mut created);
        prepare_update(&mut updated, &created);
        assert_eq!(created.owner_references, ["b", "a"].map(owner));
        assert_eq!(updated, created);
    }
}
