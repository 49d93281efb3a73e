//! ValidatingWebhookConfigurations: webhooks that can refuse requests.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{CellType, KindInfo, NameRule},
};
use trireme_proto::api::{admissionregistration::v1::ValidatingWebhookConfiguration, meta::v1::Time};

use super::{
    bump_generation,
    columns::{AGE, age, column},
    first_generation, webhook,
};
use crate::kind::{Kind, metadata_of};

impl Kind for ValidatingWebhookConfiguration {
    const INFO: KindInfo = KindInfo {
        group: "admissionregistration.k8s.io",
        version: "v1",
        kind: "ValidatingWebhookConfiguration",
        plural: "validatingwebhookconfigurations",
        singular: "validatingwebhookconfiguration",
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
            let mut common = webhook::of_validating(std::mem::take(hook));
            webhook::set_defaults(&mut common);
            *hook = webhook::into_validating(common);
        }
    }

    fn prepare_create(&mut self) {
        first_generation(&mut self.metadata);
    }

    fn prepare_update(&mut self, old: &Self) {
        bump_generation(&mut self.metadata, self.webhooks != old.webhooks);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let hooks: Vec<_> = self.webhooks.iter().cloned().map(webhook::of_validating).collect();
        webhook::validate(&hooks, errors);
    }

    fn cells(&self, now: Time) -> Vec<String> {
        vec![self.webhooks.len().to_string(), age(metadata_of(self), now)]
    }
}
