//! MutatingWebhookConfigurations: webhooks that can change objects before they are stored.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{CellType, KindInfo, NameRule},
};
use trireme_proto::api::{admissionregistration::v1::MutatingWebhookConfiguration, meta::v1::Time};

use super::{
    bump_generation,
    columns::{AGE, age, column},
    first_generation, webhook,
};
use crate::kind::{Kind, metadata_of};

impl Kind for MutatingWebhookConfiguration {
    const INFO: KindInfo = KindInfo {
        group: "admissionregistration.k8s.io",
        version: "v1",
        kind: "MutatingWebhookConfiguration",
        plural: "mutatingwebhookconfigurations",
        singular: "mutatingwebhookconfiguration",
        short_names: &[],
        categories: &["api-extensions"],
        namespaced: false,
        subresources: &[],
        columns: &[column("Webhooks", "Number of webhooks.").of(CellType::Integer), AGE],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        for hook in &mut self.webhooks {
            webhook::set_defaults(hook);
            hook.reinvocation_policy.get_or_insert_with(|| "Never".to_owned());
        }
    }

    fn prepare_create(&mut self) {
        first_generation(&mut self.metadata);
    }

    fn prepare_update(&mut self, old: &Self) {
        bump_generation(&mut self.metadata, self.webhooks != old.webhooks);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        webhook::validate(&self.webhooks, errors);
    }

    fn cells(&self, now: Time) -> Vec<String> {
        vec![self.webhooks.len().to_string(), age(metadata_of(self), now)]
    }
}
