//! ServiceAccounts: identities of pods.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{CellType, KindInfo, NameRule},
    limits,
};
use trireme_proto::api::{core::v1::ServiceAccount, meta::v1::Time};

use super::columns::{AGE, age, column};
use crate::kind::{Kind, metadata_of};

/// Annotation that restricts the account's pods to the secrets in its list.
const MOUNTABLE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";

impl Kind for ServiceAccount {
    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "ServiceAccount",
        plural: "serviceaccounts",
        singular: "serviceaccount",
        short_names: &["sa"],
        categories: &[],
        namespaced: true,
        subresources: &["token"],
        columns: &[
            column("Secrets", "Number of secrets that the account names.").of(CellType::IntegerInText),
            AGE,
        ],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn validate(&self, errors: &mut FieldErrors) {
        errors.field("imagePullSecrets", |errors| {
            if self.image_pull_secrets.len() > limits::ACCOUNT_PULL_SECRETS {
                errors.too_many(self.image_pull_secrets.len(), limits::ACCOUNT_PULL_SECRETS);
            }
            for (index, secret) in self.image_pull_secrets.iter().enumerate() {
                if secret.name.len() > limits::DNS_SUBDOMAIN_BYTES {
                    errors.index(index, |errors| errors.too_long(limits::DNS_SUBDOMAIN_BYTES));
                }
            }
        });
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let has = |account: &Self| metadata_of(account).annotations.contains_key(MOUNTABLE_SECRETS);
        let why = || {
            format!(
                "metadata.annotations[{MOUNTABLE_SECRETS}]: deprecated in v1.32+; prefer separate namespaces to isolate \
                 access to mounted secrets"
            )
        };
        (has(self) && !old.is_some_and(has)).then(why).into_iter().collect()
    }

    fn cells(&self, now: Time) -> Vec<String> {
        vec![self.secrets.len().to_string(), age(metadata_of(self), now)]
    }
}

#[cfg(test)]
mod tests {
    use trireme_proto::api::core::v1::LocalObjectReference;

    use super::*;

    #[test]
    fn pull_secrets_are_bounded() {
        let (most, longest) = (limits::ACCOUNT_PULL_SECRETS, limits::DNS_SUBDOMAIN_BYTES);
        for (count, bytes, is_valid) in [(most, longest, true), (most + 1, 1, false), (1, longest + 1, false)] {
            let account = ServiceAccount {
                image_pull_secrets: vec![
                    LocalObjectReference {
                        name: "a".repeat(bytes)
                    };
                    count
                ],
                ..ServiceAccount::default()
            };
            let mut errors = FieldErrors::default();
            Kind::validate(&account, &mut errors);
            assert_eq!(errors.is_empty(), is_valid);
        }
    }
}
