//! Creates quotas, disruption budgets and priority classes.

use clap::Args;
use serde_json::{Value, json};
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::input::pair;

use crate::set::quantities;

/// Flags of resource quotas.
#[derive(Debug, Args)]
pub(super) struct QuotaArgs {
    /// Name
    name: String,
    /// Limits, such as `pods=20,requests.cpu=4`
    #[arg(long, value_name = "LIMITS", default_value = "", hide_default_value = true)]
    hard: String,
    /// Objects that count, such as `BestEffort`
    #[arg(long, value_delimiter = ',', value_name = "SCOPES")]
    scopes: Vec<String>,
}

/// Flags of pod disruption budgets.
#[derive(Debug, Args)]
pub(super) struct BudgetArgs {
    /// Name
    name: String,
    /// Labels of the pods, such as `app=hello`
    #[arg(long, value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    selector: String,
    /// Pods that stay, as a number or a share
    #[arg(long, value_name = "PODS")]
    min_available: Option<String>,
    /// Pods that may be missing, as a number or a share
    #[arg(long, value_name = "PODS")]
    max_unavailable: Option<String>,
}

/// Flags of priority classes.
#[derive(Debug, Args)]
pub(super) struct PriorityArgs {
    /// Name
    name: String,
    /// Priority of the pods; larger is more important
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    value: i32,
    /// Use it for pods without a class
    #[arg(long, default_value_t = false, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    global_default: bool,
    /// When to use it
    #[arg(long, default_value = "", hide_default_value = true)]
    description: String,
    /// `Never` if the pods wait instead of displacing others
    #[arg(long, value_name = "POLICY", default_value = "PreemptLowerPriority")]
    preemption_policy: String,
}

impl QuotaArgs {
    pub(super) fn object(&self) -> Result<Value, Failure> {
        let mut spec = json!({});
        if !self.hard.is_empty() {
            spec["hard"] = json!(quantities(&self.hard)?);
        }
        if !self.scopes.is_empty() {
            spec["scopes"] = json!(self.scopes);
        }
        Ok(json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": self.name}, "spec": spec}))
    }
}

impl BudgetArgs {
    pub(super) fn object(&self) -> Result<Value, Failure> {
        let mistake = match (self.selector.as_str(), &self.min_available, &self.max_unavailable) {
            ("", _, _) => "a selector must be specified",
            (_, None, None) => "one of min-available or max-unavailable must be specified",
            (_, Some(_), Some(_)) => "min-available and max-unavailable cannot be both specified",
            _ => "",
        };
        if !mistake.is_empty() {
            return Err(Failure::usage(mistake));
        }
        let pods = |text: &String| text.parse::<i32>().map_or_else(|_| json!(text), |number| json!(number));
        let mut labels = json!({});
        for part in self.selector.split(',') {
            let (key, value) = pair(part)?;
            labels[key] = Value::from(value.trim_start_matches('='));
        }
        let mut spec = json!({"selector": {"matchLabels": labels}});
        if let Some(minimum) = &self.min_available {
            spec["minAvailable"] = pods(minimum);
        }
        if let Some(maximum) = &self.max_unavailable {
            spec["maxUnavailable"] = pods(maximum);
        }
        let metadata = json!({"name": self.name});
        Ok(json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata, "spec": spec}))
    }
}

impl PriorityArgs {
    pub(super) fn object(&self) -> Value {
        let mut class = json!({
            "apiVersion": "scheduling.k8s.io/v1",
            "kind": "PriorityClass",
            "metadata": {"name": self.name},
            "value": self.value,
            "preemptionPolicy": self.preemption_policy,
        });
        if self.global_default {
            class["globalDefault"] = Value::Bool(true);
        }
        if !self.description.is_empty() {
            class["description"] = Value::from(self.description.as_str());
        }
        class
    }
}
