//! Webhooks: the calls that a request needs, and the reviews that travel.
//!
//! The control plane sends the requests. Everything that decides about them is here.

mod conversion;
mod reinvocation;
mod review;

use std::sync::Arc;

use trireme_apimachinery::{expressions::Conditions, kind_info::KindInfo, limits::WEBHOOK_TIMEOUT_SECONDS};
use trireme_kinds::{
    kind::{Kind, metadata_of},
    webhook::{IF_NEEDED, NO_SIDE_EFFECTS, of_validating},
};
use trireme_proto::api::admissionregistration::v1::{
    MatchResources, MutatingWebhook, MutatingWebhookConfiguration, ValidatingWebhookConfiguration, WebhookClientConfig,
};

pub use self::{
    conversion::ConversionReview,
    reinvocation::Reinvocations,
    review::{Review, ReviewVersion, Verdict, denial},
};
use crate::matching::{MatchedRequest, criteria_of, selects_resource};

/// A webhook of a stored configuration.
#[derive(Debug, Clone, PartialEq)]
pub struct Webhook {
    /// Name of the configuration.
    pub configuration: String,
    /// Name of the webhook.
    pub name: String,
    /// Address.
    pub client: WebhookClientConfig,
    /// Selects its requests.
    pub criteria: MatchResources,
    /// Further conditions.
    pub conditions: Conditions,
    /// True if a request passes although the webhook does not answer.
    pub ignores_failures: bool,
    /// True if it cannot be called for a dry run.
    pub has_side_effects: bool,
    /// True if it gets the object again after a later webhook changed it.
    pub is_reinvoked: bool,
    /// Time limit for an answer, in seconds.
    pub timeout_seconds: u64,
    /// Version of the reviews that it gets; `None` if it knows no supported one.
    pub version: Option<ReviewVersion>,
}

/// All webhooks of a cluster, in the order of their calls.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct Webhooks {
    /// Webhooks that can change objects.
    pub mutating: Vec<Arc<Webhook>>,
    /// Webhooks that can refuse requests.
    pub validating: Vec<Arc<Webhook>>,
}

impl Webhook {
    fn new(configuration: &str, hook: MutatingWebhook) -> Option<Self> {
        let criteria = criteria_of(&hook)?;
        let timeout = hook.timeout_seconds.unwrap_or(WEBHOOK_TIMEOUT_SECONDS);
        let timeout = timeout.clamp(1, WEBHOOK_TIMEOUT_SECONDS);
        let effects = hook.side_effects.unwrap_or_default();
        Some(Self {
            configuration: configuration.to_owned(),
            name: hook.name,
            client: hook.client_config.unwrap_or_default(),
            criteria,
            conditions: Conditions::new(&hook.match_conditions, false),
            ignores_failures: hook.failure_policy.as_deref() == Some("Ignore"),
            has_side_effects: !NO_SIDE_EFFECTS.contains(&effects.as_str()),
            is_reinvoked: hook.reinvocation_policy.as_deref() == Some(IF_NEEDED),
            timeout_seconds: u64::from(timeout.unsigned_abs()),
            version: ReviewVersion::first_of(&hook.admission_review_versions),
        })
    }
}

impl Webhooks {
    /// Returns the webhooks of all configurations.
    pub fn new<'a>(
        mutating: impl IntoIterator<Item = &'a MutatingWebhookConfiguration>,
        validating: impl IntoIterator<Item = &'a ValidatingWebhookConfiguration>,
    ) -> Self {
        let mutating = mutating
            .into_iter()
            .map(|found| (name_of(found), found.webhooks.clone()));
        let validating = validating.into_iter().map(|found| {
            let hooks = found.webhooks.iter().cloned().map(of_validating);
            (name_of(found), hooks.collect())
        });
        Self {
            mutating: in_order(mutating),
            validating: in_order(validating),
        }
    }

    /// True if there are none.
    pub fn is_empty(&self) -> bool {
        self.mutating.is_empty() && self.validating.is_empty()
    }

    /// True if the rules of a webhook select the request. Its selectors can still exclude it.
    pub fn concern(&self, request: &MatchedRequest<'_>) -> bool {
        let mut all = self.mutating.iter().chain(&self.validating);
        all.any(|hook| selects_resource(&hook.criteria, request).is_some())
    }
}

fn name_of<K: Kind>(configuration: &K) -> &str {
    &metadata_of(configuration).name
}

/// Returns the webhooks by the names of their configurations, and within one as listed.
fn in_order<'a>(found: impl Iterator<Item = (&'a str, Vec<MutatingWebhook>)>) -> Vec<Arc<Webhook>> {
    let mut found: Vec<_> = found.collect();
    found.sort_by_key(|(name, _)| *name);
    let hooks = found
        .into_iter()
        .flat_map(|(name, hooks)| hooks.into_iter().filter_map(move |hook| Webhook::new(name, hook)));
    hooks.map(Arc::new).collect()
}

/// True for the configurations of webhooks and policies. They never pass through either, so that a broken one can be repaired.
pub fn is_exempt(info: &KindInfo) -> bool {
    info.group == MutatingWebhookConfiguration::INFO.group
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn webhooks_are_called_by_the_names_of_their_configurations() {
        let configuration = |name: &str, hooks: &[&str]| -> MutatingWebhookConfiguration {
            let rules = json!([{"operations": ["*"]}]);
            let hooks: Vec<_> = hooks
                .iter()
                .map(|name| json!({"name": name, "rules": rules, "sideEffects": "Some", "timeoutSeconds": 90}))
                .collect();
            serde_json::from_value(json!({"metadata": {"name": name}, "webhooks": hooks})).expect("a configuration")
        };
        let found = [configuration("b", &["b.1"]), configuration("a", &["a.2", "a.1"])];
        let webhooks = Webhooks::new(&found, []);
        let names: Vec<_> = webhooks.mutating.iter().map(|hook| hook.name.as_str()).collect();
        assert_eq!(names, ["a.2", "a.1", "b.1"]);
        let first = &webhooks.mutating[0];
        assert_eq!(
            (first.has_side_effects, first.ignores_failures, first.version),
            (true, false, None)
        );
        assert_eq!(first.timeout_seconds, 30, "a longer time was stored under other rules");
        assert!(webhooks.validating.is_empty());
        let without_rules = json!({"metadata": {"name": "c"}, "webhooks": [{"name": "c.1"}]});
        let without_rules: ValidatingWebhookConfiguration = serde_json::from_value(without_rules).expect("one");
        assert_eq!(Webhooks::new([], [&without_rules]), Webhooks::default());
    }
}
