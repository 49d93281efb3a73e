//! ClusterTrustBundles: certificates of authorities for the programs of the cluster. Those of a signer belong to it, and only its
//! `attest` permission allows to write them.

use std::collections::BTreeMap;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
    limits,
};
use trireme_proto::api::{certificates::v1beta1::ClusterTrustBundle, meta::v1::Time};
use x509_parser::{parse_x509_certificate, pem::Pem};

use super::{
    certificate_signing_request::validate_signer_name,
    columns::{column, or_none},
};
use crate::{
    kind::{Kind, metadata_of},
    validation::{names, report, unchanged},
};

/// Text in the place of certificates in errors.
const OMITTED: &str = "<value omitted>";

impl Kind for ClusterTrustBundle {
    const INFO: KindInfo = KindInfo {
        group: "certificates.k8s.io",
        version: "v1beta1",
        kind: "ClusterTrustBundle",
        plural: "clustertrustbundles",
        singular: "clustertrustbundle",
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &[],
        columns: &[column("SignerName", "The signer whose certificates the bundle checks.")],
        selectable_fields: &["spec.signerName"],
        name_rule: NameRule::PathSegment,
    };

    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default();
    }

    fn prepare_create(&mut self) {
        super::first_generation(&mut self.metadata);
    }

    fn prepare_update(&mut self, old: &Self) {
        super::bump_generation(&mut self.metadata, self.spec != old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("metadata.name", |errors| {
            let name = &metadata_of(self).name;
            report(name, name_of(&spec.signer_name, name), errors);
        });
        errors.field("spec", |errors| {
            if !spec.signer_name.is_empty() {
                errors.field("signerName", |errors| validate_signer_name(&spec.signer_name, errors));
            }
            errors.field("trustBundle", |errors| {
                validate_certificates(&spec.trust_bundle, errors);
            });
        });
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        errors.field("spec.signerName", |errors| {
            unchanged(&signer_of(self), &signer_of(old), errors);
        });
    }

    fn cells(&self, _now: Time) -> Vec<String> {
        vec![or_none(signer_of(self))]
    }

    fn selectable_field(&self, path: &str) -> Option<String> {
        (path == "spec.signerName").then(|| signer_of(self).to_owned())
    }
}

/// Returns the signer that the bundle belongs to; empty for none.
pub fn signer_of(bundle: &ClusterTrustBundle) -> &str {
    bundle.spec.as_ref().map_or("", |spec| &spec.signer_name)
}

/// Returns what the names of a signer's bundles begin with.
pub fn name_prefix(signer: &str) -> String {
    format!("{}:", signer.replace('/', ":"))
}

/// Validates the name of a bundle.
fn name_of(signer: &str, name: &str) -> Vec<String> {
    if signer.is_empty() {
        return if name.contains(':') {
            vec!["ClusterTrustBundle without signer name must not have \":\" in its name".to_owned()]
        } else {
            names::dns_subdomain(name)
        };
    }
    let prefix = name_prefix(signer);
    match name.strip_prefix(&prefix) {
        Some(rest) => names::dns_subdomain(rest),
        None => vec![format!(
            "ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}"
        )],
    }
}

/// Validates a text that has only certificates of authorities, each once.
fn validate_certificates(text: &str, errors: &mut FieldErrors) {
    if text.len() > limits::TRUST_BUNDLE_BYTES {
        return errors.too_long(limits::TRUST_BUNDLE_BYTES);
    }
    let mut known: BTreeMap<Vec<u8>, Vec<usize>> = BTreeMap::new();
    let mut is_good = true;
    for (index, block) in Pem::iter_from_buffer(text.as_bytes()).enumerate() {
        match check(block) {
            Ok(certificate) => known.entry(certificate).or_default().push(index),
            Err(why) => {
                errors.invalid(OMITTED, format_args!("entry {index} {why}"));
                is_good = false;
            }
        }
    }
    if !is_good {
        return;
    }
    if known.is_empty() {
        errors.invalid(OMITTED, "at least one trust anchor must be provided");
    }
    for indexes in known.values().filter(|indexes| indexes.len() > 1) {
        let indexes: Vec<_> = indexes.iter().map(ToString::to_string).collect();
        errors.invalid(
            OMITTED,
            format_args!("duplicate trust anchor (indices [{}])", indexes.join(" ")),
        );
    }
}

/// Returns the certificate in a block if it is that of an authority, else the reason.
fn check(block: Result<Pem, x509_parser::error::PEMError>) -> Result<Vec<u8>, String> {
    // A block with headers is no base64.
    let block = block.map_err(|error| format!("is malformed or has PEM block headers: {error}"))?;
    if block.label != "CERTIFICATE" {
        return Err(format!("has bad block type: {}", block.label));
    }
    check_authority(&block.contents)?;
    Ok(block.contents)
}

fn check_authority(certificate: &[u8]) -> Result<(), &'static str> {
    let (rest, certificate) = parse_x509_certificate(certificate).map_err(|_| "does not parse as X.509")?;
    if !rest.is_empty() {
        return Err("does not parse as X.509");
    }
    let constraints = certificate.basic_constraints();
    let constraints = constraints.map_err(|_| "has invalid basic constraints")?;
    if constraints.is_some_and(|constraints| constraints.value.ca) {
        Ok(())
    } else {
        Err("does not have the CA bit set")
    }
}
