//! ServiceAccounts: identities of pods.

use trireme_proto::api::{core::v1::ServiceAccount, meta::v1::Time};

use super::columns::{AGE, age, column};
use crate::kind::{CellType, Kind, KindInfo, NameRule, metadata_of};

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
