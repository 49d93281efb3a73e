//! The workload that an autoscaler scales, through its `scale` subresource, and its pods.

use std::sync::Arc;

use trireme_apimachinery::limits::{RIVAL_SEARCH_STEPS, RIVALS_NAMED};
use trireme_kinds::{
    facts::owners,
    kind::{Scale, metadata_of},
    object::{Object, ObjectKey},
};
use trireme_proto::{
    api::{
        autoscaling::v2::{CrossVersionObjectReference, HorizontalPodAutoscaler},
        core::v1::Pod,
    },
    selector::LabelSelector,
};
use trireme_world::{World, controller::Write};

/// A workload that can be scaled.
pub(super) struct Target<'a> {
    object: &'a Arc<dyn Object>,
    scale: Scale,
}

impl<'a> Target<'a> {
    /// Finds the workload. The error says why that is not possible.
    pub(super) fn find(
        world: &'a World,
        namespace: &str,
        reference: &CrossVersionObjectReference,
    ) -> Result<Self, String> {
        let CrossVersionObjectReference {
            kind,
            name,
            api_version,
        } = reference;
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        let ops = world.kinds().by_kind(group, kind);
        let ops = ops.ok_or_else(|| format!("no matches for kind {kind:?} in group {group:?}"))?;
        let info = ops.stored().info();
        let resource = if group.is_empty() {
            info.plural.to_owned()
        } else {
            format!("{}.{group}", info.plural)
        };
        let object = world.get_object(info, &ObjectKey::new(namespace, name.as_str()));
        let object = object.ok_or_else(|| format!("{resource} {name:?} not found"))?;
        let scale = object.scale().ok_or_else(|| format!("{resource} cannot be scaled"))?;
        Ok(Self { object, scale })
    }

    /// Returns the desired number of replicas.
    pub(super) fn replicas(&self) -> i32 {
        self.scale.spec_replicas
    }

    /// Returns the selector of the workload's pods. The error says why there is none.
    pub(super) fn selector(&self) -> Result<LabelSelector, String> {
        if self.scale.selector.is_empty() {
            return Err("the HPA target's scale is missing a selector".to_owned());
        }
        self.scale.selector.parse().map_err(|error| {
            format!("couldn't convert selector into a corresponding internal selector object: {error}")
        })
    }

    /// Returns the write that sets another desired number of replicas.
    pub(super) fn scaled_to(&self, replicas: i32) -> Write {
        Write::Scale {
            info: self.object.info(),
            key: self.object.key(),
            resource_version: self.object.metadata().resource_version.clone(),
            replicas,
        }
    }
}

/// Returns the pods of a namespace that a selector matches.
pub(super) fn selected_pods<'a>(world: &'a World, namespace: &'a str, selector: &LabelSelector) -> Vec<&'a Pod> {
    let is_selected = |pod: &&Pod| selector.matches(&metadata_of(*pod).labels);
    let pods = world.perhaps_selected::<Pod>(namespace, selector).into_iter();
    pods.filter(is_selected).collect()
}

/// Returns the names of autoscalers over some of the same pods, if there are others than `own`. After [`RIVAL_SEARCH_STEPS`], only
/// those with the same target are found.
pub(super) fn rivals(world: &World, own: &HorizontalPodAutoscaler, pods: &[&Pod]) -> Option<String> {
    fn reference_of(autoscaler: &HorizontalPodAutoscaler) -> Option<&CrossVersionObjectReference> {
        autoscaler.spec.as_ref()?.scale_target_ref.as_ref()
    }
    if pods.is_empty() {
        return None;
    }
    let namespace = &metadata_of(own).namespace;
    let mut steps = 0;
    let scales_them = |other: &&HorizontalPodAutoscaler| {
        if reference_of(other) == reference_of(own) {
            return true;
        }
        let reference = reference_of(other).filter(|_| steps < RIVAL_SEARCH_STEPS);
        let Some(Ok(target)) = reference.map(|reference| Target::find(world, namespace, reference)) else {
            return false;
        };
        steps += target.scale.selector.len();
        let Ok(selector) = target.selector() else { return false };
        pods.iter().any(|pod| {
            selector.requirements().iter().all(|requirement| {
                steps += 1;
                steps < RIVAL_SEARCH_STEPS && requirement.matches(&metadata_of(*pod).labels)
            })
        })
    };
    let others = world
        .list::<HorizontalPodAutoscaler>(namespace)
        .filter(|other| owners::uid_of(*other) != owners::uid_of(own))
        .filter(scales_them)
        .take(RIVALS_NAMED);
    let mut names: Vec<String> = others.map(|other| owners::key_of(other).to_string()).collect();
    if names.is_empty() {
        return None;
    }
    names.push(owners::key_of(own).to_string());
    names.sort();
    Some(names.join(", "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::testing::mk_pod;

    use super::*;
    use crate::autoscaling::tests::{autoscaler, cluster};

    #[test]
    fn the_search_for_rivals_is_limited() {
        let mut harness = cluster(1, json!({}), 1);
        harness.settle();
        let alias = json!({"scaleTargetRef": {"apiVersion": "apps/v1beta2", "kind": "Deployment", "name": "web"}});
        harness.create(autoscaler("alias", alias));
        for number in 0..2 * RIVALS_NAMED {
            harness.create(autoscaler(&format!("same-{number}"), json!({})));
        }
        let own = harness.store.get(&ObjectKey::new("default", "web")).unwrap();
        let unselected = mk_pod("default", "other");
        for (count, finds_alias) in [(1, true), (RIVAL_SEARCH_STEPS, false)] {
            let pods = [vec![&unselected; count], harness.active_pods()].concat();
            let names = rivals(&harness.store, own, &pods).unwrap();
            assert_eq!(
                (names.contains("alias"), names.matches(',').count()),
                (finds_alias, RIVALS_NAMED)
            );
        }
    }
}
