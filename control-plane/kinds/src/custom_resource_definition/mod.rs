//! CustomResourceDefinitions: kinds that users define.

pub mod approval;
pub(super) mod schemas;
mod spec;
mod status;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    apiextensions::v1::{
        CustomResourceConversion, CustomResourceDefinition, CustomResourceDefinitionNames,
        CustomResourceDefinitionSpec, CustomResourceDefinitionStatus, CustomResourceDefinitionVersion,
    },
    meta::v1::Time,
};

use super::{
    bump_generation,
    columns::{CREATED_AT, created_at},
    first_generation,
};
use crate::{
    facts::conditions,
    kind::{Kind, metadata_of},
    validation::unchanged,
};

/// Finalizer of a definition. It keeps the definition until all objects of its kind are gone.
pub const FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";
/// Condition of a definition whose names no other kind of its group has.
pub const NAMES_ACCEPTED: &str = "NamesAccepted";
/// Condition of a definition whose kind all servers serve.
pub const ESTABLISHED: &str = "Established";
/// Condition of a deleted definition whose objects are being deleted.
pub const TERMINATING: &str = "Terminating";
/// Scope of kinds whose objects belong to namespaces.
pub(crate) const NAMESPACED: &str = "Namespaced";
/// Scope of kinds whose objects belong to no namespace.
pub(crate) const CLUSTER: &str = "Cluster";
/// Strategy of kinds whose versions differ only in `apiVersion`.
pub(crate) const NO_CONVERSION: &str = "None";
/// Strategy of kinds whose objects a service converts.
pub(crate) const WEBHOOK_CONVERSION: &str = "Webhook";

/// Port of the service that converts objects, by default.
const DEFAULT_WEBHOOK_PORT: i32 = 443;

impl Kind for CustomResourceDefinition {
    const INFO: KindInfo = KindInfo {
        group: "apiextensions.k8s.io",
        version: "v1",
        kind: "CustomResourceDefinition",
        plural: "customresourcedefinitions",
        singular: "customresourcedefinition",
        short_names: &["crd", "crds"],
        categories: &["api-extensions"],
        namespaced: false,
        subresources: &["status"],
        columns: &[CREATED_AT],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        let names = spec.names.get_or_insert_default();
        if names.singular.is_empty() {
            names.singular = names.kind.to_lowercase();
        }
        if names.list_kind.is_empty() && !names.kind.is_empty() {
            names.list_kind = format!("{}List", names.kind);
        }
        let conversion = spec.conversion.get_or_insert_with(|| CustomResourceConversion {
            strategy: NO_CONVERSION.to_owned(),
            webhook: None,
        });
        let client = conversion
            .webhook
            .as_mut()
            .and_then(|webhook| webhook.client_config.as_mut());
        if let Some(service) = client.and_then(|client| client.service.as_mut()) {
            service.port.get_or_insert(DEFAULT_WEBHOOK_PORT);
        }
        let storage = storage_version(spec).map(|version| version.name.clone());
        let status = self.status.get_or_insert_default();
        // The normal form omits empty names.
        status.accepted_names.get_or_insert_default();
        if status.stored_versions.is_empty() {
            status.stored_versions.extend(storage);
        }
    }

    fn prepare_create(&mut self) {
        self.status = Some(CustomResourceDefinitionStatus {
            // Python's client refuses a response whose names lack `kind` and `plural`.
            accepted_names: Some(CustomResourceDefinitionNames::default()),
            ..CustomResourceDefinitionStatus::default()
        });
        remember_storage_version(self);
        first_generation(&mut self.metadata);
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status.clone_from(&old.status);
        remember_storage_version(self);
        bump_generation(&mut self.metadata, self.spec != old.spec);
    }

    fn prepare_status_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        errors.field("spec", |errors| spec::validate(spec_of(self), errors));
        errors.field("status", |errors| status::validate(self, errors));
    }

    fn validate_create(&self, errors: &mut FieldErrors) {
        let spec = spec_of(self);
        let name = &metadata_of(self).name;
        if *name != format!("{}.{}", names_of(spec).plural, spec.group) {
            errors.field("metadata.name", |errors| {
                errors.invalid(name, "must be spec.names.plural+\".\"+spec.group");
            });
        }
        approval::validate(self, None, errors);
        errors.field("spec", |errors| schemas::validate(spec, None, errors));
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        let (new_spec, old_spec) = (spec_of(self), spec_of(old));
        let (new_names, old_names) = (names_of(new_spec), names_of(old_spec));
        errors.field("spec", |errors| {
            if is_true(old, ESTABLISHED) {
                errors.field("scope", |errors| unchanged(&new_spec.scope, &old_spec.scope, errors));
                errors.field("names.kind", |errors| {
                    unchanged(&new_names.kind, &old_names.kind, errors);
                });
            }
            errors.field("group", |errors| unchanged(&new_spec.group, &old_spec.group, errors));
            errors.field("names.plural", |errors| {
                unchanged(&new_names.plural, &old_names.plural, errors);
            });
            if new_spec.versions != old_spec.versions {
                schemas::validate(new_spec, Some(old_spec), errors);
            }
        });
        approval::validate(self, Some(old), errors);
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        schemas::warnings(spec_of(self), old.map(spec_of))
    }

    fn cells(&self, _now: Time) -> Vec<String> {
        vec![created_at(metadata_of(self))]
    }
}

/// Prepares a definition for the deletion of all objects of its kind.
pub fn begin_deletion(definition: &mut CustomResourceDefinition, now: Time) {
    let finalizers = &mut definition.metadata.get_or_insert_default().finalizers;
    if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
        finalizers.push(FINALIZER.to_owned());
    }
    let conditions = &mut definition.status.get_or_insert_default().conditions;
    let message = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
    conditions::set(conditions, TERMINATING, "True", "InstanceDeletionPending", message, now);
}

/// Adds the storage version to the versions in which objects were stored.
fn remember_storage_version(definition: &mut CustomResourceDefinition) {
    let Some(name) = storage_version(spec_of(definition)).map(|version| version.name.clone()) else {
        return;
    };
    let stored = &mut definition.status.get_or_insert_default().stored_versions;
    if !stored.contains(&name) {
        stored.push(name);
    }
}

/// Returns the spec of a definition.
pub fn spec_of(definition: &CustomResourceDefinition) -> &CustomResourceDefinitionSpec {
    static NONE: CustomResourceDefinitionSpec = CustomResourceDefinitionSpec {
        group: String::new(),
        names: None,
        scope: String::new(),
        versions: Vec::new(),
        conversion: None,
        preserve_unknown_fields: false,
    };
    definition.spec.as_ref().unwrap_or(&NONE)
}

/// Returns the names that a definition asks for.
pub fn names_of(spec: &CustomResourceDefinitionSpec) -> &CustomResourceDefinitionNames {
    spec.names.as_ref().unwrap_or(&NO_NAMES)
}

/// Returns the names under which the kind is served.
pub fn accepted_names(definition: &CustomResourceDefinition) -> &CustomResourceDefinitionNames {
    let status = definition.status.as_ref();
    let names = status.and_then(|status| status.accepted_names.as_ref());
    names.unwrap_or(&NO_NAMES)
}

static NO_NAMES: CustomResourceDefinitionNames = CustomResourceDefinitionNames {
    plural: String::new(),
    singular: String::new(),
    short_names: Vec::new(),
    kind: String::new(),
    list_kind: String::new(),
    categories: Vec::new(),
};

/// Returns the version in which objects are stored.
pub(crate) fn storage_version(spec: &CustomResourceDefinitionSpec) -> Option<&CustomResourceDefinitionVersion> {
    spec.versions.iter().find(|version| version.storage)
}

/// True if a condition of the definition holds.
pub fn is_true(definition: &CustomResourceDefinition, condition: &str) -> bool {
    let status = definition.status.as_ref();
    let known = status.map_or(&[][..], |status| &status.conditions);
    conditions::find(known, condition).is_some_and(|condition| condition.status == "True")
}
