//! ControllerRevisions: the pod templates that a StatefulSet or DaemonSet has had.
//!
//! A revision holds a strategic merge patch that restores its template. `kubectl rollout` lists and applies these
//! patches. Templates are compared with all defaults filled in, so a release with new defaults restarts no pods.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trireme_apimachinery::limits::{DEFAULT_REVISION_HISTORY, DNS_LABEL_BYTES};
use trireme_kinds::{
    facts::{owners, selectors, times},
    kind::{Kind, metadata_of},
    object::ObjectKey,
    template_with_defaults,
};
use trireme_proto::{
    api::{
        apps::v1::ControllerRevision,
        core::v1::PodTemplateSpec,
        meta::v1::{LabelSelector, ObjectMeta, RawExtension},
    },
    json::{decode_value, encode_value},
};
use trireme_world::{
    World,
    controller::{Outcome, Write, within_size},
};

use super::{
    names::{self, StableHash},
    ownership,
};

/// Label of pods that names the revision of their template.
pub(crate) const POD_REVISION: &str = "controller-revision-hash";
/// Length of a template hash in letters.
const HASH_LENGTH: usize = 10;
/// Annotation that is not copied to revisions. It can be as large as the workload.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// A kind of workload whose templates are kept as revisions.
pub(crate) trait Versioned: Kind {
    /// Label of a revision with the hash in its name.
    const HASH_LABEL: &'static str;

    /// Returns the selector of its pods.
    fn selector(&self) -> Option<&LabelSelector>;
    /// Returns the template of its pods.
    fn template(&self) -> Option<&PodTemplateSpec>;
    /// Returns how many unused revisions are kept. A negative number keeps all.
    fn history_limit(&self) -> Option<i32>;
    /// Returns how many names of revisions were taken.
    fn collision_count(&self) -> Option<i32>;
}

/// Revisions of a workload.
#[derive(Debug)]
pub(crate) struct Revisions<'a> {
    /// Stored revisions, oldest first.
    stored: Vec<&'a ControllerRevision>,
    /// Name of the revision of the present template.
    pub(super) name: String,
    /// Hash in that name.
    pub(super) hash: String,
    /// Number of names of revisions that were taken.
    pub(super) collision_count: Option<i32>,
}

impl<'a> Revisions<'a> {
    /// Finds or creates the revision of the present template, and gives it the highest number. Returns `None` if it
    /// first has to adopt revisions: the next pass continues with them.
    pub(super) fn sync<K: Versioned>(world: &'a World, owner: &'a K, outcome: &mut Outcome) -> Option<Self> {
        let template = owner.template()?;
        let data = patch(template)?;
        let mut revisions = Self::load(world, owner, outcome)?;
        let wanted = template_with_defaults(template);
        let place = revisions.stored.iter().rposition(|revision| {
            raw(revision) == data || template_of(revision).is_some_and(|template| template == wanted)
        });
        let newest = revisions.stored.last().map_or(0, |revision| revision.revision);
        let Some(place) = place else {
            revisions.create(world, owner, data, newest + 1, outcome);
            return Some(revisions);
        };
        let found = revisions.stored[place];
        revisions.name.clone_from(&metadata_of(found).name);
        revisions.hash = hash_of::<K>(found).to_owned();
        if place + 1 < revisions.stored.len() {
            let mut found = found.clone();
            found.revision = newest + 1;
            outcome.writes.push(Write::Update(Box::new(found)));
        }
        Some(revisions)
    }

    /// Lists the owner's revisions. Returns `None` if it adopts some.
    fn load<K: Versioned>(world: &'a World, owner: &'a K, outcome: &mut Outcome) -> Option<Self> {
        let adoptions = world
            .without_controller::<ControllerRevision>(&metadata_of(owner).namespace)
            .filter(|revision| {
                let labels = &metadata_of(*revision).labels;
                !owners::is_terminating(*revision) && selectors::selects(owner.selector(), labels)
            })
            .map(|revision| ownership::adopt(owner, revision));
        let orphans: Vec<Write> = within_size(adoptions).collect();
        if !orphans.is_empty() {
            outcome.writes.extend(orphans);
            return None;
        }
        let mut stored: Vec<&ControllerRevision> = world
            .controlled_by::<ControllerRevision>(owners::uid_of(owner))
            .filter(|revision| !owners::is_terminating(*revision))
            .collect();
        stored.sort_by_key(|revision| {
            let meta = metadata_of(*revision);
            (revision.revision, meta.creation_timestamp.map(times::order), &meta.name)
        });
        Some(Self {
            stored,
            name: String::new(),
            hash: String::new(),
            collision_count: owner.collision_count(),
        })
    }

    fn create<K: Versioned>(&mut self, world: &World, owner: &K, data: Vec<u8>, number: i64, outcome: &mut Outcome) {
        let meta = metadata_of(owner);
        loop {
            self.hash = hash(&data, self.collision_count);
            self.name = format!("{}-{}", name_prefix(&meta.name), self.hash);
            let key = ObjectKey::new(meta.namespace.as_str(), self.name.as_str());
            if world.get::<ControllerRevision>(&key).is_none() && !world.is_unreadable(&ControllerRevision::INFO, &key)
            {
                break;
            }
            self.collision_count = Some(self.collision_count.unwrap_or(0) + 1);
        }
        let template_meta = owner.template().and_then(|template| template.metadata.as_ref());
        let mut labels = template_meta.map(|meta| meta.labels.clone()).unwrap_or_default();
        labels.insert(K::HASH_LABEL.to_owned(), self.hash.clone());
        let mut annotations = meta.annotations.clone();
        annotations.remove(LAST_APPLIED);
        let revision = ControllerRevision {
            metadata: Some(ObjectMeta {
                name: self.name.clone(),
                namespace: meta.namespace.clone(),
                labels,
                annotations,
                owner_references: vec![owners::controller_reference(owner)],
                ..ObjectMeta::default()
            }),
            data: Some(RawExtension { raw: data.into() }),
            revision: number,
        };
        outcome.writes.push(Write::Create(Box::new(revision)));
    }

    /// Returns the template of a stored revision.
    pub(super) fn template(&self, name: &str) -> Option<PodTemplateSpec> {
        let found = self
            .stored
            .iter()
            .find(|revision| metadata_of(**revision).name == name)?;
        template_of(found)
    }

    /// Deletes the oldest revisions beyond the limit that no pod has. `used` has names or hashes.
    pub(super) fn prune<K: Versioned>(&self, owner: &K, used: &BTreeSet<&str>, outcome: &mut Outcome) {
        let limit = owner.history_limit().unwrap_or(DEFAULT_REVISION_HISTORY);
        let Ok(limit) = usize::try_from(limit) else { return };
        let unused = self.stored.iter().filter(|revision| {
            let name = metadata_of(**revision).name.as_str();
            name != self.name && !used.contains(name) && !used.contains(hash_of::<K>(revision))
        });
        let unused: Vec<&&ControllerRevision> = unused.collect();
        let surplus = unused.len().saturating_sub(limit);
        let doomed = unused.into_iter().take(surplus);
        outcome.writes.extend(doomed.map(|revision| Write::delete(*revision)));
    }
}

/// Shortens the owner's name, so that the revision's name can be the value of a label.
fn name_prefix(owner: &str) -> &str {
    let longest = DNS_LABEL_BYTES - HASH_LENGTH - 1;
    // Names of objects are ASCII.
    match owner.get(..longest) {
        Some(start) if owner.len() > longest => start.trim_end_matches(['-', '.']),
        _ => owner,
    }
}

fn hash_of<K: Versioned>(revision: &ControllerRevision) -> &str {
    let meta = metadata_of(revision);
    meta.labels.get(K::HASH_LABEL).unwrap_or(&meta.name)
}

fn hash(data: &[u8], collisions: Option<i32>) -> String {
    let mut hash = StableHash::new().write(data);
    if let Some(collisions) = collisions.filter(|collisions| *collisions > 0) {
        hash = hash.write(&collisions.to_le_bytes());
    }
    names::spell(hash.finish(), HASH_LENGTH)
}

/// Returns the patch that restores a template, with sorted keys. Returns `None` if the template has no JSON form, which
/// admission rules out.
fn patch(template: &PodTemplateSpec) -> Option<Vec<u8>> {
    let mut template = encode_value(template).ok()?;
    template.as_object_mut()?.insert("$patch".to_owned(), json!("replace"));
    serde_json::to_vec(&json!({"spec": {"template": template}})).ok()
}

/// Returns the template that a revision restores, with all defaults.
fn template_of(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    let data: Value = serde_json::from_slice(raw(revision)).ok()?;
    let template = decode_value::<PodTemplateSpec>(data.pointer("/spec/template")?).ok()?;
    Some(template_with_defaults(&template.value))
}

fn raw(revision: &ControllerRevision) -> &[u8] {
    revision.data.as_ref().map_or(&[], |data| &data.raw)
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{mk_owner, mk_stateful_set};
    use trireme_world::Mutation;

    use super::*;

    /// Returns the world after a pass over `set`, and the writes of the next one.
    fn second_pass(change: impl FnOnce(&mut ControllerRevision)) -> Vec<Write> {
        let set = mk_stateful_set("default", "web", 1);
        let mut outcome = Outcome::default();
        Revisions::sync(&World::new(), &set, &mut outcome).expect("nothing to adopt");
        let Some(Write::Create(created)) = outcome.writes.pop() else {
            panic!("{outcome:?}");
        };
        let mut revision = created
            .downcast_ref::<ControllerRevision>()
            .expect("a revision")
            .clone();
        assert_eq!(metadata_of(&revision).owner_references, [mk_owner(&set)]);
        change(&mut revision);
        let mut world = World::new();
        world.apply(Mutation::Put(std::sync::Arc::new(revision)), 1);
        let mut outcome = Outcome::default();
        Revisions::sync(&world, &set, &mut outcome);
        outcome.writes
    }

    /// Otherwise an upgrade that adds a default would restart all pods.
    #[test]
    fn templates_are_compared_by_what_they_mean() {
        let edit = |from: &'static str, to: &'static str| {
            move |revision: &mut ControllerRevision| {
                let text = String::from_utf8_lossy(raw(revision)).replace(from, to);
                revision.data = Some(RawExtension {
                    raw: text.into_bytes().into(),
                });
            }
        };
        assert!(second_pass(|_| {}).is_empty());
        assert!(second_pass(edit(r#""dnsPolicy":"ClusterFirst","#, "")).is_empty());
        let other = second_pass(edit("hello:1", "hello:2"));
        assert!(matches!(other.as_slice(), [Write::Create(_)]), "{other:?}");
    }

    #[test]
    fn names_of_revisions_can_be_labels() {
        assert_eq!(name_prefix("web"), "web");
        let long = format!("{}-{}", "a".repeat(51), "b".repeat(40));
        assert_eq!(name_prefix(&long), "a".repeat(51));
        assert_eq!(name_prefix(&"c".repeat(63)).len() + 1 + HASH_LENGTH, DNS_LABEL_BYTES);
    }
}
