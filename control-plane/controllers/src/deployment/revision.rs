//! Finds or creates the ReplicaSet of the current template, and numbers its revision.

use std::{cmp::Reverse, collections::BTreeMap};

use prost::Message;
use trireme_apimachinery::limits::{DNS_SUBDOMAIN_BYTES, REVISION_HISTORY_BYTES};
use trireme_kinds::{
    deployment::REVISION,
    facts::{owners, owners::POD_TEMPLATE_HASH},
    kind::metadata_of,
    object::ObjectKey,
    template_with_defaults,
};
use trireme_proto::api::{
    apps::v1::{ReplicaSet, ReplicaSetSpec},
    core::v1::PodTemplateSpec,
    meta::v1::ObjectMeta,
};

use super::plan::{DESIRED_REPLICAS, MAX_REPLICAS, Plan, REVISION_HISTORY, SetPlan};
use crate::{names, names::StableHash};

/// Length of a template hash in letters.
const HASH_LENGTH: usize = 10;
/// Annotations that are not copied between Deployment and ReplicaSet.
const NOT_COPIED: [&str; 5] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    REVISION_HISTORY,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
];

impl Plan<'_> {
    /// Finds the ReplicaSet of the current template, and gives it the highest revision. If several have the template,
    /// the oldest is used, so that every pass finds the same one.
    ///
    /// If none has it, the one that was made from it counts: a webhook changed the template in between. Every further
    /// ReplicaSet would be changed as well.
    pub(super) fn sync_revision(&mut self) {
        let template = self.spec().template.clone().unwrap_or_default();
        let wanted = comparable(&template);
        let has_it = |plan: &SetPlan<'_>| {
            let spec = plan.set.spec.as_ref();
            let template = spec.and_then(|spec| spec.template.as_ref());
            template.is_some_and(|template| comparable(template) == wanted)
        };
        // Several can differ only in the form of a quantity. The latest revision has the pods.
        let equal = self.sets.iter().enumerate().filter(|(_, plan)| has_it(plan));
        let latest = equal.min_by_key(|(_, plan)| Reverse(plan.revision()));
        self.current = latest.map(|(place, _)| place).or_else(|| {
            let hash = template_hash(&template, self.status().collision_count);
            let was_made_from_it =
                |plan: &SetPlan<'_>| metadata_of(&plan.set).labels.get(POD_TEMPLATE_HASH) == Some(&hash);
            self.sets.iter().position(was_made_from_it)
        });
        let Some(place) = self.current else { return };
        let number = self.next_revision();
        self.copy_annotations(place);
        let min_ready_seconds = self.spec().min_ready_seconds;
        let plan = &mut self.sets[place];
        plan.spec().min_ready_seconds = min_ready_seconds;
        let before = plan.revision();
        if before < number {
            let annotations = &mut plan.meta().annotations;
            if before > 0 {
                add_to_history(annotations.entry(REVISION_HISTORY.to_owned()).or_default(), before);
            }
            annotations.insert(REVISION.to_owned(), number.to_string());
        }
        let number = plan.revision();
        self.number_deployment(number);
    }

    /// Creates the ReplicaSet of the current template with `replicas` pods. If the name is taken, the next pass tries another one.
    pub(super) fn create_current(&mut self, replicas: i32) {
        let template = self.spec().template.clone().unwrap_or_default();
        let hash = template_hash(&template, self.status().collision_count);
        let meta = metadata_of(&self.deployment);
        let kept = meta.name.floor_char_boundary(DNS_SUBDOMAIN_BYTES - HASH_LENGTH - 1);
        let name = format!("{}-{hash}", meta.name[..kept].trim_end_matches('.'));
        if self
            .world
            .get::<ReplicaSet>(&ObjectKey::new(meta.namespace.as_str(), name.as_str()))
            .is_some()
        {
            *self.status().collision_count.get_or_insert(0) += 1;
            return;
        }
        let number = self.next_revision();
        let set = self.build(template, name, &hash, replicas);
        let place = self.add(set);
        self.current = Some(place);
        self.copy_annotations(place);
        self.sets[place]
            .meta()
            .annotations
            .insert(REVISION.to_owned(), number.to_string());
        if replicas > 0 {
            self.tell_size(place, 0);
        }
        self.number_deployment(number);
    }

    fn build(&self, mut template: PodTemplateSpec, name: String, hash: &str, replicas: i32) -> ReplicaSet {
        let template_meta = template.metadata.get_or_insert_with(ObjectMeta::default);
        template_meta
            .labels
            .insert(POD_TEMPLATE_HASH.to_owned(), hash.to_owned());
        let labels = template_meta.labels.clone();
        let mut selector = self.spec().selector.clone().unwrap_or_default();
        selector
            .match_labels
            .insert(POD_TEMPLATE_HASH.to_owned(), hash.to_owned());
        ReplicaSet {
            metadata: Some(ObjectMeta {
                name,
                namespace: metadata_of(&self.deployment).namespace.clone(),
                labels,
                owner_references: vec![owners::controller_reference(&self.deployment)],
                ..ObjectMeta::default()
            }),
            spec: Some(ReplicaSetSpec {
                replicas: Some(replicas),
                min_ready_seconds: self.spec().min_ready_seconds,
                selector: Some(selector),
                template: Some(template),
            }),
            status: None,
        }
    }

    fn next_revision(&self) -> i64 {
        self.old()
            .into_iter()
            .map(|place| self.sets[place].revision())
            .max()
            .unwrap_or(0)
            + 1
    }

    /// Copies the Deployment's annotations to the current ReplicaSet, so that the rollout history shows the reason of
    /// each revision.
    fn copy_annotations(&mut self, place: usize) {
        let from: BTreeMap<String, String> = metadata_of(&self.deployment)
            .annotations
            .iter()
            .filter(|(name, _)| !NOT_COPIED.contains(&name.as_str()))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        self.sets[place].meta().annotations.extend(from);
    }

    fn number_deployment(&mut self, number: i64) {
        let meta = self.deployment.metadata.get_or_insert_with(ObjectMeta::default);
        meta.annotations.insert(REVISION.to_owned(), number.to_string());
    }
}

/// Adds a revision to the history of a ReplicaSet. Removes the oldest entries if the text would be too long.
fn add_to_history(history: &mut String, revision: i64) {
    let revision = revision.to_string();
    if history.is_empty() {
        *history = revision;
        return;
    }
    let mut rest = history.as_str();
    while rest.len() + 1 + revision.len() > REVISION_HISTORY_BYTES {
        let Some((_, newer)) = rest.split_once(',') else {
            return;
        };
        rest = newer;
    }
    *history = format!("{rest},{revision}");
}

/// Normalizes a template for comparison: with all defaults, and without the hash label. So a release with new defaults
/// does not start a rollout.
fn comparable(template: &PodTemplateSpec) -> PodTemplateSpec {
    let mut template = template_with_defaults(template);
    let meta = template.metadata.get_or_insert_default();
    meta.labels.remove(POD_TEMPLATE_HASH);
    template
}

/// Computes a short hash of a template for the name of a new ReplicaSet. Existing ones are found by comparison, so a
/// changed encoding does not start a rollout.
fn template_hash(template: &PodTemplateSpec, collisions: Option<i32>) -> String {
    let mut hash = StableHash::new().write(&template.encode_to_vec());
    if let Some(collisions) = collisions {
        hash = hash.write(&collisions.to_le_bytes());
    }
    names::spell(hash.finish(), HASH_LENGTH)
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::mk_template;
    use trireme_proto::api::{core::v1::ResourceRequirements, meta::v1::Time};

    use super::*;

    #[test]
    fn the_history_has_a_limit() {
        let mut history = String::new();
        for revision in 1..=3 {
            add_to_history(&mut history, revision);
        }
        assert_eq!(history, "1,2,3");
        for revision in 4..=2_000 {
            add_to_history(&mut history, revision);
            assert!(history.len() <= REVISION_HISTORY_BYTES);
        }
        // Each entry has four digits and a comma.
        assert!(
            history.starts_with("1601,1602,") && history.ends_with(",1999,2000"),
            "{history}"
        );
        let mut other = "x".repeat(REVISION_HISTORY_BYTES);
        add_to_history(&mut other, 1);
        assert_eq!(other.len(), REVISION_HISTORY_BYTES);
    }

    /// Templates stored by another release or by a Go client are equal if they have the same meaning.
    #[test]
    fn templates_are_compared_by_what_they_mean() {
        let template = mk_template("web");
        let mut other = template.clone();
        other.metadata.as_mut().expect("present").creation_timestamp = Some(Time::default());
        let spec = other.spec.as_mut().expect("present");
        spec.dns_policy.clear();
        spec.containers[0].resources = Some(ResourceRequirements::default());
        assert_ne!(other, template);
        assert_eq!(comparable(&other), comparable(&template));
        other.spec.as_mut().expect("present").containers[0].image.push('2');
        assert_ne!(comparable(&other), comparable(&template));
    }
}
