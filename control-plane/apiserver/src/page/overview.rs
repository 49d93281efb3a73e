//! Makes the lists of the overview and of a search from a snapshot. Pure.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::limits::{PAGE_CHANGES_MAX, PAGE_FOUND_MAX, PAGE_LISTED_MAX};
use trireme_diagnosis::pods::problem;
use trireme_kinds::{
    facts::owners,
    kind::{Kind, metadata_of},
    object::Object,
};
use trireme_proto::api::{
    apps::v1::{DaemonSet, Deployment, StatefulSet},
    batch::v1::{CronJob, Job},
    core::v1::{Pod, Service},
};
use trireme_registry::{ChangeAction, RecentChange};

use super::{
    snapshot::{Snapshot, is},
    summary::{Health, counts, health, of_pod, reference, shortened, summary, worst_first},
};

/// Kinds that the overview counts.
pub(super) const COUNTED: [&KindInfo; 5] = [
    &Pod::INFO,
    &Deployment::INFO,
    &StatefulSet::INFO,
    &DaemonSet::INFO,
    &Job::INFO,
];

/// Kinds that a search without a text finds.
pub(super) const USUAL: [&KindInfo; 7] = [
    &Deployment::INFO,
    &StatefulSet::INFO,
    &DaemonSet::INFO,
    &CronJob::INFO,
    &Job::INFO,
    &Pod::INFO,
    &Service::INFO,
];

/// Returns the `Overview` of a snapshot of the [`COUNTED`] kinds.
pub(super) fn overview(snapshot: &Snapshot, now: i64) -> Value {
    let mut troubled = BTreeMap::new();
    let mut healths = Vec::new();
    for pod in snapshot.of::<Pod>() {
        let (health, status) = of_pod(pod, now);
        healths.push(health);
        if health <= Health::Waiting {
            let meta = metadata_of(pod);
            let owner = owners::controller_of(meta).map_or(&meta.name, |owner| &owner.name);
            let like = (health, &meta.namespace, owner, status);
            troubled.entry(like).or_insert((pod, 0_usize)).1 += 1;
        }
    }
    let troubled = troubled.into_values().take(PAGE_LISTED_MAX).map(|(pod, count)| {
        let mut entry = summary(pod, now);
        let cause = problem(pod).filter(|_| !owners::is_terminating(pod));
        entry["cause"] = cause
            .map_or_else(String::new, |problem| shortened(&problem.cause))
            .into();
        entry["count"] = count.into();
        entry
    });
    let troubled: Vec<Value> = troubled.collect();
    let workloads = snapshot.all().filter(|object| !is::<Pod>(*object));
    let workloads = counts(workloads.map(|object| health(object, now)));
    json!({"pods": counts(healths.into_iter()), "workloads": workloads, "troubled": troubled})
}

/// Returns what is `Found` by a part of the name. Without one, objects with an owner are left out.
pub(super) fn found(snapshot: &Snapshot, text: &str, now: i64) -> Value {
    let text = text.to_lowercase();
    let matches = |object: &&dyn Object| match text.as_str() {
        "" => owners::controller_of(object.metadata()).is_none() || !(is::<Pod>(*object) || is::<Job>(*object)),
        text => object.metadata().name.contains(text),
    };
    let mut objects: Vec<&dyn Object> = snapshot.all().filter(matches).collect();
    // The many pods of a workload must not displace it.
    objects.sort_by_key(|object| is::<Pod>(*object));
    json!({"objects": worst_first(&objects, PAGE_FOUND_MAX, now), "total": objects.len()})
}

/// Returns the first `RecentChange`s.
pub(super) fn changes(permitted: impl Iterator<Item = RecentChange>) -> Value {
    let entries = permitted.take(PAGE_CHANGES_MAX).map(|change| {
        let mut entry = reference(change.info, &change.key);
        entry["at"] = change.at.into();
        entry["action"] = Value::from(match change.action {
            ChangeAction::Created => "created",
            ChangeAction::Changed => "changed",
            ChangeAction::Deleted => "deleted",
        });
        entry
    });
    entries.collect()
}
