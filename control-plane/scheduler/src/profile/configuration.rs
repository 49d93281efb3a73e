//! Reads profiles from a `KubeSchedulerConfiguration`, the format of kube-scheduler's own configuration.
//!
//! Supported are names of profiles, weights of scores, and the arguments of the plugins below. A setting without effect is
//! an error, except for settings of kube-scheduler's process.

use serde::Deserialize;
use serde_json::Value;
use trireme_apimachinery::limits::{DATA_SIZE_BYTES, SCHEDULER_PROFILES};
use trireme_proto::{
    api::core::v1::TopologySpreadConstraint,
    json::decode_value,
    yaml::{self, Bounds},
};

use super::{Profile, Strategy, Weights};
use crate::scores::BEST;

/// Limits of the text.
const BOUNDS: Bounds = Bounds {
    bytes: DATA_SIZE_BYTES,
    depth: 32,
    documents: 1,
    aliases: 100,
    nodes: 10_000,
};
/// Highest score in the shape of a ratio.
const BEST_IN_SHAPE: i64 = 10;
/// Highest weight of a score. Totals stay far below the limit of their type.
const WEIGHT_MAX: i32 = 10_000;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct ProfileText {
    scheduler_name: String,
    plugins: Plugins,
    plugin_config: Vec<PluginConfig>,
    /// Without effect: all nodes are always scored.
    #[serde(rename = "percentageOfNodesToScore")]
    _percentage_of_nodes_to_score: Option<i32>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Plugins {
    score: PluginSet,
    multi_point: PluginSet,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PluginSet {
    enabled: Vec<Plugin>,
    disabled: Vec<Plugin>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Plugin {
    name: String,
    weight: i32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PluginConfig {
    name: String,
    args: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct FitArgs {
    scoring_strategy: Option<StrategyText>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct StrategyText {
    r#type: String,
    resources: Vec<Resource>,
    requested_to_capacity_ratio: Ratio,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Ratio {
    shape: Vec<Point>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Point {
    utilization: i64,
    score: i64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Resource {
    name: String,
    weight: i64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BalancedArgs {
    resources: Vec<Resource>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct SpreadArgs {
    defaulting_type: String,
    default_constraints: Vec<Value>,
}

/// Reads all profiles of a configuration.
///
/// # Errors
/// The first thing that cannot be used, with the name of its profile.
pub(super) fn parse(text: &str) -> Result<Vec<Profile>, String> {
    let documents = yaml::read(text, &BOUNDS).map_err(|error| error.to_string())?;
    let whole = documents.into_iter().next().unwrap_or_default().value;
    if !matches!(
        whole.get("kind").and_then(Value::as_str),
        Some("KubeSchedulerConfiguration")
    ) {
        return Err("kind: must be KubeSchedulerConfiguration".to_owned());
    }
    if whole.get("extenders").is_some() {
        return Err("extenders: are not supported".to_owned());
    }
    let Some(list) = whole.get("profiles").and_then(Value::as_array) else {
        return Err("profiles: must be a list".to_owned());
    };
    if list.len() > SCHEDULER_PROFILES {
        return Err(format!("profiles: must be at most {SCHEDULER_PROFILES}"));
    }
    let mut profiles: Vec<Profile> = Vec::new();
    for (place, value) in list.iter().enumerate() {
        let text = ProfileText::deserialize(value).map_err(|error| format!("profiles[{place}]: {error}"))?;
        let profile = profile(&text).map_err(|problem| format!("profiles[{place}].{problem}"))?;
        if profiles.iter().any(|other| other.name == profile.name) {
            return Err(format!(
                "profiles[{place}].schedulerName: {:?} is used twice",
                profile.name
            ));
        }
        profiles.push(profile);
    }
    Ok(profiles)
}

fn decode<T: serde::de::DeserializeOwned>(value: &Value, field: &str) -> Result<T, String> {
    T::deserialize(value).map_err(|error| format!("{field}: {error}"))
}

fn profile(text: &ProfileText) -> Result<Profile, String> {
    if text.scheduler_name.is_empty() {
        return Err("schedulerName: must be set".to_owned());
    }
    let mut profile = Profile::new(&text.scheduler_name);
    for (set, field) in [
        (&text.plugins.multi_point, "multiPoint"),
        (&text.plugins.score, "score"),
    ] {
        set_weights(&mut profile.weights, set).map_err(|problem| format!("plugins.{field}.{problem}"))?;
    }
    for (place, config) in text.plugin_config.iter().enumerate() {
        configure(&mut profile, config).map_err(|problem| format!("pluginConfig[{place}].{problem}"))?;
    }
    Ok(profile)
}

/// Switches scores off and on. As in Kubernetes, a score that is enabled again can have another weight.
fn set_weights(weights: &mut Weights, set: &PluginSet) -> Result<(), String> {
    for plugin in &set.disabled {
        if plugin.name == "*" {
            *weights = Weights::NONE;
            continue;
        }
        *weights.of(&plugin.name).ok_or_else(|| unknown("disabled", plugin))? = 0;
    }
    for plugin in &set.enabled {
        let default = Weights::default().of(&plugin.name).copied();
        let weight = weights.of(&plugin.name).ok_or_else(|| unknown("enabled", plugin))?;
        if !(0..=WEIGHT_MAX).contains(&plugin.weight) {
            return Err(format!(
                "enabled: the weight of {} must be 0 to {WEIGHT_MAX}",
                plugin.name
            ));
        }
        *weight = match plugin.weight {
            0 => default.unwrap_or(1),
            given => given,
        };
    }
    Ok(())
}

fn unknown(list: &str, plugin: &Plugin) -> String {
    format!("{list}: {:?} is not a score; filters are always on", plugin.name)
}

fn configure(profile: &mut Profile, config: &PluginConfig) -> Result<(), String> {
    match config.name.as_str() {
        "NodeResourcesFit" => {
            let args: FitArgs = decode(&config.args, "args")?;
            let Some(text) = args.scoring_strategy else {
                return Ok(());
            };
            if !text.resources.is_empty() {
                profile.resources = resources(&text.resources)?;
            }
            profile.strategy = strategy(&text).map_err(|problem| format!("args.scoringStrategy.{problem}"))?;
        }
        "NodeResourcesBalancedAllocation" => {
            let args: BalancedArgs = decode(&config.args, "args")?;
            let names = resources(&args.resources)?.into_iter().map(|(name, _)| name);
            profile.balanced = names.collect();
        }
        "PodTopologySpread" => {
            let args: SpreadArgs = decode(&config.args, "args")?;
            profile.spread = spread(&args).map_err(|problem| format!("args.{problem}"))?;
        }
        other => return Err(format!("name: the arguments of {other:?} cannot be set")),
    }
    Ok(())
}

fn resources(list: &[Resource]) -> Result<Vec<(String, i64)>, String> {
    let resources = list.iter().map(|resource| match resource.weight {
        0 => Ok((resource.name.clone(), 1)),
        weight @ 1..=100 => Ok((resource.name.clone(), weight)),
        _ => Err(format!(
            "args: the weight of resource {} must be 1 to 100",
            resource.name
        )),
    });
    resources.collect()
}

fn strategy(text: &StrategyText) -> Result<Strategy, String> {
    match text.r#type.as_str() {
        "" | "LeastAllocated" => Ok(Strategy::LeastAllocated),
        "MostAllocated" => Ok(Strategy::MostAllocated),
        "RequestedToCapacityRatio" => {
            let shape = &text.requested_to_capacity_ratio.shape;
            let is_ordered = shape.is_sorted_by(|one, next| one.utilization < next.utilization);
            let is_valid =
                |point: &Point| (0..=100).contains(&point.utilization) && (0..=BEST_IN_SHAPE).contains(&point.score);
            if shape.is_empty() || !is_ordered || !shape.iter().all(is_valid) {
                return Err(format!(
                    "requestedToCapacityRatio.shape: needs points with increasing utilization of 0 to 100 and a score of 0 to {BEST_IN_SHAPE}"
                ));
            }
            let scale = i64::from(BEST) / BEST_IN_SHAPE;
            let points = shape.iter().map(|point| (point.utilization, point.score * scale));
            Ok(Strategy::RequestedToCapacityRatio(points.collect()))
        }
        other => Err(format!(
            "type: {other:?} must be LeastAllocated, MostAllocated or RequestedToCapacityRatio"
        )),
    }
}

fn spread(args: &SpreadArgs) -> Result<Option<Vec<TopologySpreadConstraint>>, String> {
    match args.defaulting_type.as_str() {
        "System" if args.default_constraints.is_empty() => return Ok(None),
        "System" => return Err("defaultConstraints: must be empty with defaultingType System".to_owned()),
        "" | "List" => {}
        other => return Err(format!("defaultingType: {other:?} must be System or List")),
    }
    let constraints = args.default_constraints.iter().enumerate().map(|(place, value)| {
        let field = format!("defaultConstraints[{place}]");
        let decoded = decode_value::<TopologySpreadConstraint>(value).map_err(|error| format!("{field}: {error}"))?;
        let constraint = decoded.value;
        if constraint.topology_key.is_empty() || constraint.max_skew < 1 {
            return Err(format!("{field}: needs a topologyKey, and a maxSkew of at least 1"));
        }
        if constraint.label_selector.is_some() {
            return Err(format!(
                "{field}.labelSelector: must not be set: services and controllers select the pods"
            ));
        }
        Ok(constraint)
    });
    constraints.collect::<Result<_, _>>().map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(profile: &str) -> String {
        format!(
            "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nprofiles:\n- {profile}\n"
        )
    }

    #[test]
    fn a_configuration_of_kubernetes_is_read() {
        let text = with(
            "schedulerName: packing
  plugins:
    score:
      disabled: [{name: NodeResourcesBalancedAllocation}]
      enabled: [{name: ImageLocality, weight: 7}]
  pluginConfig:
  - name: NodeResourcesFit
    args:
      scoringStrategy:
        type: RequestedToCapacityRatio
        resources: [{name: nvidia.com/gpu, weight: 3}]
        requestedToCapacityRatio: {shape: [{utilization: 0, score: 0}, {utilization: 100, score: 10}]}
  - name: PodTopologySpread
    args:
      defaultingType: List
      defaultConstraints: [{maxSkew: 1, topologyKey: rack, whenUnsatisfiable: DoNotSchedule}]",
        );
        let [profile] = &parse(&text).unwrap()[..] else {
            panic!("one profile");
        };
        assert_eq!(profile.name, "packing");
        let points = vec![(0, 0), (100, 100)];
        assert_eq!(profile.strategy, Strategy::RequestedToCapacityRatio(points));
        assert_eq!(profile.resources, [("nvidia.com/gpu".to_owned(), 3)]);
        let mut weights = profile.weights;
        assert_eq!(weights.of("NodeResourcesBalancedAllocation"), Some(&mut 0));
        assert_eq!(weights.of("ImageLocality"), Some(&mut 7));
        assert_eq!(weights.of("TaintToleration"), Some(&mut 3));
        assert_eq!(profile.spread.as_ref().unwrap()[0].topology_key, "rack");
    }

    #[test]
    fn what_has_no_effect_is_refused_with_its_place() {
        for (text, expected) in [
            ("a: [".to_owned(), "line"),
            ("kind: ConfigMap".to_owned(), "kind: must be KubeSchedulerConfiguration"),
            (with("plugins: {}"), "profiles[0].schedulerName: must be set"),
            (
                with("schedulerName: a\n- schedulerName: a"),
                "profiles[1].schedulerName: \"a\" is used twice",
            ),
            (
                with("{schedulerName: a, plugins: {filter: {}}}"),
                "unknown field `filter`",
            ),
            (
                with("{schedulerName: a, plugins: {score: {enabled: [{name: Mine}]}}}"),
                "plugins.score.enabled: \"Mine\" is not a score",
            ),
            (
                with("{schedulerName: a, pluginConfig: [{name: Mine}]}"),
                "pluginConfig[0].name: the arguments of \"Mine\" cannot be set",
            ),
            (
                with(
                    "{schedulerName: a, pluginConfig: [{name: NodeResourcesFit, args: {scoringStrategy: {type: Random}}}]}",
                ),
                "type: \"Random\" must be",
            ),
        ] {
            let problem = parse(&text).unwrap_err();
            assert!(problem.contains(expected), "{problem} of {text}");
        }
    }

    #[test]
    fn the_number_of_profiles_is_limited() {
        let list = |count: usize| {
            (0..count)
                .map(|place| format!("schedulerName: p{place}"))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            parse(&with(&list(SCHEDULER_PROFILES).join("\n- "))).unwrap().len(),
            SCHEDULER_PROFILES
        );
        let problem = parse(&with(&list(SCHEDULER_PROFILES + 1).join("\n- "))).unwrap_err();
        assert!(problem.contains("at most"), "{problem}");
    }
}
