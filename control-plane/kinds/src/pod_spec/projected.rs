//! Validates files from other objects: secrets, configuration, pod fields and tokens.

use std::collections::BTreeSet;

use trireme_apimachinery::{field_error::FieldErrors, limits};
use trireme_proto::api::core::v1::{
    ClusterTrustBundleProjection, DownwardApiVolumeFile, KeyToPath, LocalObjectReference, PodCertificateProjection,
    ServiceAccountTokenProjection, VolumeProjection,
};

use super::{environment, mounts::has_backstep};
use crate::{
    certificate_signing_request::validate_signer_name,
    validation::{in_range, labels, names, one_of, report},
};

/// Pod fields that can become files, besides single labels and annotations.
const FIELD_PATHS: &[&str] = &[
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
];
const KEY_TYPES: &[&str] = &["ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519", "RSA3072", "RSA4096"];

/// Validates sources with a common directory. The path is that of the list.
pub(super) fn sources(projections: &[VolumeProjection], errors: &mut FieldErrors) {
    let mut paths = BTreeSet::new();
    for (index, projection) in projections.iter().enumerate() {
        errors.index(index, |errors| {
            source(projection, errors);
            for path in paths_of(projection) {
                if !path.is_empty() && !paths.insert(path) {
                    errors.invalid(path, "conflicting duplicate paths");
                }
            }
        });
    }
}

/// Validates keys that become files. The path is that of the source.
pub(super) fn files(items: &[KeyToPath], default_mode: Option<i32>, errors: &mut FieldErrors) {
    if let Some(mode) = default_mode {
        errors.field("defaultMode", |errors| file_mode(mode, errors));
    }
    errors.field("items", |errors| {
        for (index, item) in items.iter().enumerate() {
            errors.index(index, |errors| {
                if item.key.is_empty() {
                    errors.field("key", |errors| errors.required(""));
                }
                errors.field("path", |errors| relative_path(&item.path, errors));
                if let Some(mode) = item.mode {
                    errors.field("mode", |errors| file_mode(mode, errors));
                }
            });
        }
    });
}

/// Validates files with pod fields. The path is that of the source.
pub(super) fn downward_files(items: &[DownwardApiVolumeFile], errors: &mut FieldErrors) {
    errors.field("items", |errors| {
        for (index, item) in items.iter().enumerate() {
            errors.index(index, |errors| {
                errors.field("path", |errors| relative_path(&item.path, errors));
                match (&item.field_ref, &item.resource_field_ref) {
                    (None, None) => errors.required("one of fieldRef and resourceFieldRef is required"),
                    (Some(_), Some(_)) => {
                        errors.invalid(
                            "resource",
                            "fieldRef and resourceFieldRef can not be specified simultaneously",
                        );
                    }
                    (Some(field), None) => errors.field("fieldRef", |errors| {
                        environment::field_selector(field, FIELD_PATHS, errors);
                    }),
                    (None, Some(selector)) => errors.field("resourceFieldRef", |errors| {
                        environment::resource_selector(selector, true, errors);
                    }),
                }
                if let Some(mode) = item.mode {
                    errors.field("mode", |errors| file_mode(mode, errors));
                }
            });
        }
    });
}

/// Validates a file path within a directory. Names that the kubelet uses itself are rejected.
pub(super) fn relative_path(path: &str, errors: &mut FieldErrors) {
    if path.is_empty() {
        errors.required("");
    } else if path.starts_with('/') {
        errors.invalid(path, "must be a relative path");
    } else if has_backstep(path) {
        errors.invalid(path, "must not contain '..'");
    } else if path.starts_with("..") {
        errors.invalid(path, "must not start with '..'");
    }
}

fn source(projection: &VolumeProjection, errors: &mut FieldErrors) {
    let mut is_first = true;
    let mut one = |field: &str, check: &mut dyn FnMut(&mut FieldErrors)| {
        errors.field(field, |errors| {
            if std::mem::take(&mut is_first) {
                check(errors);
            } else {
                errors.forbidden("may not specify more than 1 volume type");
            }
        });
    };
    if let Some(secret) = &projection.secret {
        one("secret", &mut |errors| {
            named(secret.local_object_reference.as_ref(), errors);
            files(&secret.items, None, errors);
        });
    }
    if let Some(config_map) = &projection.config_map {
        one("configMap", &mut |errors| {
            named(config_map.local_object_reference.as_ref(), errors);
            files(&config_map.items, None, errors);
        });
    }
    if let Some(downward) = &projection.downward_api {
        one("downwardAPI", &mut |errors| downward_files(&downward.items, errors));
    }
    if let Some(token) = &projection.service_account_token {
        one("serviceAccountToken", &mut |errors| {
            service_account_token(token, errors);
        });
    }
    if let Some(bundle) = &projection.cluster_trust_bundle {
        one("clusterTrustBundle", &mut |errors| trust_bundle(bundle, errors));
    }
    if let Some(certificate) = &projection.pod_certificate {
        one("podCertificate", &mut |errors| pod_certificate(certificate, errors));
    }
}

fn named(reference: Option<&LocalObjectReference>, errors: &mut FieldErrors) {
    if reference.is_none_or(|reference| reference.name.is_empty()) {
        errors.field("name", |errors| errors.required(""));
    }
}

fn service_account_token(token: &ServiceAccountTokenProjection, errors: &mut FieldErrors) {
    if let Some(seconds) = token.expiration_seconds {
        errors.field("expirationSeconds", |errors| {
            if seconds < limits::TOKEN_EXPIRATION_SECONDS_MIN {
                errors.invalid(seconds, "may not specify a duration less than 10 minutes");
            } else if seconds > limits::TOKEN_EXPIRATION_SECONDS_MAX {
                errors.invalid(seconds, "may not specify a duration larger than 2^32 seconds");
            }
        });
    }
    errors.field("path", |errors| relative_path(&token.path, errors));
}

fn trust_bundle(bundle: &ClusterTrustBundleProjection, errors: &mut FieldErrors) {
    match (&bundle.name, &bundle.signer_name) {
        (None, None) => errors.required("either name or signerName must be specified"),
        (Some(_), Some(_)) => errors.invalid_unshown("only one of name and signerName may be used"),
        (Some(name), None) => {
            errors.field("name", |errors| {
                if name.is_empty() {
                    errors.required("must be a valid object name");
                }
            });
            if bundle.label_selector.is_some() {
                errors.field("labelSelector", |errors| {
                    errors.invalid_unshown("labelSelector must be unset if name is specified");
                });
            }
        }
        (None, Some(signer)) => {
            errors.field("signerName", |errors| validate_signer_name(signer, errors));
            errors.field("labelSelector", |errors| {
                bundle
                    .label_selector
                    .iter()
                    .for_each(|selector| labels::label_selector(selector, errors));
            });
        }
    }
    errors.field("path", |errors| relative_path(&bundle.path, errors));
}

fn pod_certificate(certificate: &PodCertificateProjection, errors: &mut FieldErrors) {
    errors.field("signerName", |errors| {
        validate_signer_name(&certificate.signer_name, errors);
    });
    errors.field("keyType", |errors| one_of(&certificate.key_type, KEY_TYPES, errors));
    if let Some(seconds) = certificate.max_expiration_seconds {
        errors.field("maxExpirationSeconds", |errors| {
            in_range(
                seconds.into(),
                limits::POD_CERTIFICATE_SECONDS_MIN,
                limits::POD_CERTIFICATE_SECONDS_MAX,
                errors,
            );
        });
    }
    let paths = [
        ("credentialBundlePath", &certificate.credential_bundle_path),
        ("keyPath", &certificate.key_path),
        ("certificateChainPath", &certificate.certificate_chain_path),
    ];
    if paths.iter().all(|(_, path)| path.is_empty()) {
        errors.required("specify at least one of credentialBundlePath, keyPath, and certificateChainPath");
    }
    for (field, path) in paths.iter().filter(|(_, path)| !path.is_empty()) {
        errors.field(field, |errors| relative_path(path, errors));
    }
    errors.field("userAnnotations", |errors| {
        for key in certificate.user_annotations.keys() {
            errors.index(key, |errors| report(key, names::qualified_name(key), errors));
        }
    });
}

/// Returns the known file paths of a source.
pub(super) fn paths_of(projection: &VolumeProjection) -> Vec<&str> {
    let of_secret = projection.secret.iter().flat_map(|secret| &secret.items);
    let of_config_map = projection.config_map.iter().flat_map(|config_map| &config_map.items);
    let items = of_secret.chain(of_config_map);
    let mut paths: Vec<&str> = items.map(|item| item.path.as_str()).collect();
    let downward = projection.downward_api.iter().flat_map(|downward| &downward.items);
    paths.extend(downward.map(|item| item.path.as_str()));
    paths.extend(projection.service_account_token.iter().map(|token| token.path.as_str()));
    paths.extend(
        projection
            .cluster_trust_bundle
            .iter()
            .map(|bundle| bundle.path.as_str()),
    );
    if let Some(certificate) = &projection.pod_certificate {
        paths.extend([
            certificate.credential_bundle_path.as_str(),
            certificate.key_path.as_str(),
            certificate.certificate_chain_path.as_str(),
        ]);
    }
    paths
}

fn file_mode(mode: i32, errors: &mut FieldErrors) {
    if !(0..=0o777).contains(&mode) {
        errors.invalid(mode, "must be a number between 0 and 0777 (octal), both inclusive");
    }
}
