//! Profiles: sets of rules by which the scheduler compares nodes. A pod selects one by `spec.schedulerName`.
//!
//! There are always `default-scheduler`, with Kubernetes' rules, and `round-robin`. The ConfigMap
//! `kube-system/scheduler-profiles` changes them and adds others. Pods that name no profile are left to other schedulers.

mod configuration;

use std::sync::{Arc, LazyLock};

use trireme_admission::network_settings::NAMESPACE;
use trireme_kinds::{
    facts::{
        pods,
        scheduling::{ROUND_ROBIN, SCHEDULER_NAME},
    },
    object::ObjectKey,
};
use trireme_proto::api::core::v1::{ConfigMap, Pod, TopologySpreadConstraint};
use trireme_world::{Change, World};

use super::scores::{CHANGING, INTER_POD_AFFINITY, SCALED, Score, TOPOLOGY_SPREAD};

/// Name of the ConfigMap with further profiles.
pub const NAME: &str = "scheduler-profiles";
/// Key with a `KubeSchedulerConfiguration`.
const KEY: &str = "config.yaml";

static STANDARD: LazyLock<Profile> = LazyLock::new(|| Profile::new(SCHEDULER_NAME));

/// Rules by which nodes are compared.
#[derive(Debug, Clone, PartialEq)]
pub struct Profile {
    /// Name in `spec.schedulerName`.
    pub(super) name: String,
    /// Place among the profiles.
    pub(super) number: usize,
    pub(super) weights: Weights,
    /// Preferred use of resources.
    pub(super) strategy: Strategy,
    /// Resources that the strategy compares, with their weights.
    pub(super) resources: Vec<(String, i64)>,
    /// Resources that are evened out.
    pub(super) balanced: Vec<String>,
    /// Constraints for pods without their own; `None` for the soft ones of Kubernetes.
    pub(super) spread: Option<Vec<TopologySpreadConstraint>>,
}

/// Weights of the scores in a node's total. 0 switches a score off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Weights {
    pub(super) scaled: [i32; SCALED.len()],
    pub(super) changing: [i32; CHANGING.len()],
    pub(super) topology_spread: i32,
    pub(super) inter_pod_affinity: i32,
}

/// Preferred use of a node's resources.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Strategy {
    /// Prefers empty nodes.
    LeastAllocated,
    /// Prefers full nodes, so that others stay free for large pods, or can be removed.
    MostAllocated,
    /// Scores by the used percentage. The points are pairs of percentage and score, in order.
    RequestedToCapacityRatio(Vec<(i64, i64)>),
}

/// All profiles of the cluster.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Profiles {
    profiles: Vec<Arc<Profile>>,
    /// Reason why the ConfigMap has no effect.
    pub(super) problem: Option<String>,
}

impl Default for Weights {
    fn default() -> Self {
        Self {
            scaled: SCALED.map(Score::weight),
            changing: CHANGING.map(Score::weight),
            topology_spread: TOPOLOGY_SPREAD.1,
            inter_pod_affinity: INTER_POD_AFFINITY.1,
        }
    }
}

impl Weights {
    const NONE: Self = Self {
        scaled: [0; SCALED.len()],
        changing: [0; CHANGING.len()],
        topology_spread: 0,
        inter_pod_affinity: 0,
    };

    /// Returns the weight of the score with this name.
    fn of(&mut self, name: &str) -> Option<&mut i32> {
        if name == TOPOLOGY_SPREAD.0 {
            return Some(&mut self.topology_spread);
        }
        if name == INTER_POD_AFFINITY.0 {
            return Some(&mut self.inter_pod_affinity);
        }
        let scaled = SCALED.iter().zip(&mut self.scaled);
        let mut all = scaled.chain(CHANGING.iter().zip(&mut self.changing));
        all.find(|(score, _)| score.name() == name).map(|(_, weight)| weight)
    }
}

impl Profile {
    /// Makes a profile with the rules of Kubernetes.
    fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            number: 0,
            weights: Weights::default(),
            strategy: Strategy::LeastAllocated,
            resources: ["cpu", "memory"].map(|name| (name.to_owned(), 1)).into(),
            balanced: ["cpu", "memory"].map(str::to_owned).into(),
            spread: None,
        }
    }

    /// Makes a profile without preferences. Nodes that suit take turns.
    fn round_robin() -> Self {
        Self {
            weights: Weights::NONE,
            ..Self::new(ROUND_ROBIN)
        }
    }

    /// Returns the profile `default-scheduler`, as it is without configuration.
    pub(super) fn standard() -> &'static Self {
        &STANDARD
    }

    /// True if pods without constraints of their own are spread.
    pub(super) fn spreads_by_default(&self) -> bool {
        match &self.spread {
            None => self.weights.topology_spread > 0,
            Some(constraints) => !constraints.is_empty(),
        }
    }

    /// True if no node is better than another, so that they take turns.
    pub(super) fn takes_turns(&self) -> bool {
        self.weights == Weights::NONE
    }
}

impl Default for Profiles {
    fn default() -> Self {
        Self::new(Vec::new())
    }
}

impl Profiles {
    /// Adds the built-in profiles to others, unless these have the same names.
    fn new(mut profiles: Vec<Profile>) -> Self {
        for built_in in [Profile::round_robin(), Profile::standard().clone()] {
            if !profiles.iter().any(|profile| profile.name == built_in.name) {
                profiles.insert(0, built_in);
            }
        }
        let numbered = profiles
            .into_iter()
            .enumerate()
            .map(|(number, profile)| Arc::new(Profile { number, ..profile }));
        Self {
            profiles: numbered.collect(),
            problem: None,
        }
    }

    /// Returns the profiles of the cluster. If the ConfigMap cannot be used, only the built-in ones exist.
    pub(super) fn read(world: &World) -> Self {
        let map = world.get::<ConfigMap>(&key());
        match map
            .and_then(|map| map.data.get(KEY))
            .map(|text| configuration::parse(text))
        {
            None => Self::default(),
            Some(Ok(profiles)) => Self::new(profiles),
            Some(Err(problem)) => Self {
                problem: Some(problem),
                ..Self::default()
            },
        }
    }

    /// Returns the profile that a pod names, or `None` if another scheduler places it.
    pub(super) fn of(&self, pod: &Pod) -> Option<&Arc<Profile>> {
        let name = match pods::spec(pod).scheduler_name.as_str() {
            "" => SCHEDULER_NAME,
            name => name,
        };
        self.profiles.iter().find(|profile| profile.name == name)
    }
}

/// Returns the key of the ConfigMap with further profiles.
pub(super) fn key() -> ObjectKey {
    ObjectKey::new(NAMESPACE, NAME)
}

/// True if the change can affect the profiles.
pub(super) fn is_about(change: &Change) -> bool {
    change.key.name == NAME && change.key.namespace == NAMESPACE && change.of::<ConfigMap>().is_some()
}
