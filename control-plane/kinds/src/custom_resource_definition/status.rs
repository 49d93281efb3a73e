//! Validates the status of a definition.

use std::collections::BTreeSet;

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::apiextensions::v1::CustomResourceDefinition;

use super::{accepted_names, spec, spec_of};
use crate::validation::AsJson;

/// Validates the status. The path is that of the status.
pub(super) fn validate(definition: &CustomResourceDefinition, errors: &mut FieldErrors) {
    errors.field("acceptedNames", |errors| {
        spec::validate_names(accepted_names(definition), errors);
    });
    let status = definition.status.as_ref();
    let stored = status.map_or(&[][..], |status| &status.stored_versions);
    errors.field("storedVersions", |errors| {
        if stored.is_empty() {
            return errors.invalid(AsJson(&stored), "must have at least one stored version");
        }
        let versions = &spec_of(definition).versions;
        let stored_names: BTreeSet<&String> = stored.iter().collect();
        for version in versions.iter().filter(|version| version.storage) {
            if !stored_names.contains(&version.name) {
                let why = format!("must have the storage version {}", version.name);
                errors.invalid(AsJson(&stored), why);
            }
        }
        let known: BTreeSet<&String> = versions.iter().map(|version| &version.name).collect();
        for (index, name) in stored.iter().enumerate() {
            if known.contains(name) {
                continue;
            }
            let why = format!(
                "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions \
                 until a storage migration ensures no data remains persisted in {name} and removes {name} from \
                 status.storedVersions"
            );
            errors.index(index, |errors| errors.invalid(name, why));
        }
    });
}
