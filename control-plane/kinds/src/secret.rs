//! Secrets: confidential data for pods.

use bytes::Bytes;
use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{CellType, KindInfo, NameRule},
    limits,
};
use trireme_proto::api::{core::v1::Secret, meta::v1::Time};
use x509_parser::{parse_x509_certificate, pem::Pem};

use super::columns::{AGE, age, column};
use crate::{
    kind::{Kind, metadata_of},
    validation::{IMMUTABLE, names, refuse_changes, report},
};

/// Required keys of some secret types.
const REQUIRED_KEYS: &[(&str, &[&str])] = &[
    ("kubernetes.io/dockercfg", &[".dockercfg"]),
    ("kubernetes.io/dockerconfigjson", &[".dockerconfigjson"]),
    ("kubernetes.io/ssh-auth", &["ssh-privatekey"]),
    (TLS, &["tls.crt", "tls.key"]),
];
/// Type of secrets with a certificate and its key.
const TLS: &str = "kubernetes.io/tls";
/// Annotation with the name of a token's service account.
const SERVICE_ACCOUNT_TOKEN: &str = "kubernetes.io/service-account-token";
const SERVICE_ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";

impl Kind for Secret {
    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "Secret",
        plural: "secrets",
        singular: "secret",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &[],
        columns: &[
            column("Type", "Type of the secret."),
            column("Data", "Number of entries.").of(CellType::IntegerInText),
            AGE,
        ],
        selectable_fields: &["type"],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        if self.r#type.is_empty() {
            self.r#type = "Opaque".into();
        }
        // Text values are stored as bytes, like all others.
        for (key, text) in std::mem::take(&mut self.string_data) {
            self.data.insert(key, text.into());
        }
    }

    fn validate(&self, errors: &mut FieldErrors) {
        errors.field("data", |errors| {
            for key in self.data.keys() {
                errors.index(key, |errors| report(key, names::data_key(key), errors));
            }
            let size_bytes: usize = self.data.values().map(Bytes::len).sum();
            if size_bytes > limits::DATA_SIZE_BYTES {
                errors.too_long(limits::DATA_SIZE_BYTES);
            }
            let required = REQUIRED_KEYS.iter().find(|(of_type, _)| *of_type == self.r#type);
            for key in required.map_or(&[][..], |(_, keys)| keys) {
                errors.index(key, |errors| validate_required(key, self.data.get(*key), errors));
            }
            if self.r#type == "kubernetes.io/basic-auth"
                && !["username", "password"].iter().any(|key| self.data.contains_key(*key))
            {
                errors.index("username", |errors| errors.required(""));
                errors.index("password", |errors| errors.required(""));
            }
        });
        let account = metadata_of(self).annotations.get(SERVICE_ACCOUNT_NAME);
        if self.r#type == SERVICE_ACCOUNT_TOKEN && account.is_none_or(String::is_empty) {
            errors.field("metadata.annotations", |errors| {
                errors.index(SERVICE_ACCOUNT_NAME, |errors| errors.required(""));
            });
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        if self.r#type != old.r#type {
            errors.field("type", |errors| errors.invalid(&self.r#type, IMMUTABLE));
        }
        if old.immutable == Some(true) {
            let changes = [
                ("immutable", self.immutable != old.immutable),
                ("data", self.data != old.data),
            ];
            refuse_changes(&changes, errors);
        }
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let first = |key: &str, label: &str| {
            let blocks = self
                .data
                .get(key)
                .into_iter()
                .flat_map(|text| Pem::iter_from_buffer(text));
            blocks.flatten().find(|block| block.label.ends_with(label))
        };
        let mut found = Vec::new();
        if self.r#type == TLS {
            let certificate = first("tls.crt", "CERTIFICATE");
            if certificate.is_none_or(|block| parse_x509_certificate(&block.contents).is_err()) {
                found.push("data[tls.crt]: holds no certificate in PEM form, so TLS cannot use this secret".into());
            }
            if first("tls.key", "PRIVATE KEY").is_none() {
                found.push("data[tls.key]: holds no private key in PEM form, so TLS cannot use this secret".into());
            }
        }
        found
    }

    fn cells(&self, now: Time) -> Vec<String> {
        vec![
            self.r#type.clone(),
            self.data.len().to_string(),
            age(metadata_of(self), now),
        ]
    }

    fn selectable_field(&self, path: &str) -> Option<String> {
        (path == "type").then(|| self.r#type.clone())
    }
}

/// Registry credentials must be JSON objects, and private keys must not be empty.
fn validate_required(key: &str, value: Option<&Bytes>, errors: &mut FieldErrors) {
    match (key, value) {
        (_, None) => errors.required(""),
        (".dockercfg" | ".dockerconfigjson", Some(value)) => {
            type Credentials = Option<serde_json::Map<String, serde_json::Value>>;
            if let Err(error) = serde_json::from_slice::<Credentials>(value) {
                errors.invalid("<secret contents redacted>", error);
            }
        }
        ("ssh-privatekey", Some(value)) if value.is_empty() => errors.required(""),
        _ => {}
    }
}
