//! Names and labels of a StatefulSet's pods.

use trireme_kinds::{facts::owners, kind::metadata_of};
use trireme_proto::api::{
    apps::v1::StatefulSet,
    core::v1::{Pod, PodTemplateSpec},
};
use trireme_world::controller::Write;

use super::claims;
use crate::{ownership, revisions::POD_REVISION};

/// Label with the pod's own name, for services of one pod.
const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
/// Label with the pod's ordinal.
const POD_INDEX: &str = "apps.kubernetes.io/pod-index";

/// Returns the name of the pod with an ordinal.
pub(super) fn pod_name(set: &StatefulSet, ordinal: i64) -> String {
    format!("{}-{ordinal}", metadata_of(set).name)
}

/// Splits a name such as `web-3` in the name of a set and an ordinal.
pub(super) fn set_and_ordinal(name: &str) -> Option<(&str, i64)> {
    let (set, digits) = name.rsplit_once('-')?;
    // A pod `web-03` is not the pod 3 of `web`.
    let is_canonical = digits == "0" || !digits.starts_with(['0', '+']);
    let ordinal = digits.parse::<u32>().ok().filter(|_| is_canonical)?;
    Some((set, ordinal.into()))
}

/// Returns the ordinal of a pod of the set.
pub(super) fn ordinal_in(set: &StatefulSet, pod: &str) -> Option<i64> {
    let (parent, ordinal) = set_and_ordinal(pod)?;
    (parent == metadata_of(set).name).then_some(ordinal)
}

/// Makes the pod with an ordinal, from the template of `revision`.
pub(super) fn new_pod(set: &StatefulSet, template: &PodTemplateSpec, revision: &str, ordinal: i64) -> Pod {
    let name = pod_name(set, ordinal);
    let prefix = format!("{}-", metadata_of(set).name);
    let mut pod = ownership::pod_from_template(set, template, &prefix, name.clone());
    let labels = &mut pod.metadata.get_or_insert_default().labels;
    labels.extend(labels_of(&name, ordinal));
    labels.insert(POD_REVISION.to_owned(), revision.to_owned());
    let spec = pod.spec.get_or_insert_default();
    spec.hostname = name;
    if let Some(own) = &set.spec {
        spec.subdomain.clone_from(&own.service_name);
    }
    claims::mount(set, ordinal, &mut spec.volumes);
    pod
}

fn labels_of(name: &str, ordinal: i64) -> [(String, String); 2] {
    [
        (POD_NAME.to_owned(), name.to_owned()),
        (POD_INDEX.to_owned(), ordinal.to_string()),
    ]
}

/// Restores a pod's labels for name and index. As in Kubernetes, only a wrong name causes this.
pub(super) fn restore_labels(set: &StatefulSet, pod: &Pod) -> Option<Write> {
    let meta = metadata_of(pod);
    let is_kept = owners::is_controlled_by(meta, owners::uid_of(set)) && !owners::is_terminating(pod);
    if !is_kept || meta.labels.get(POD_NAME) == Some(&meta.name) {
        return None;
    }
    let labels = labels_of(&meta.name, ordinal_in(set, &meta.name)?);
    let mut pod = pod.clone();
    pod.metadata.get_or_insert_default().labels.extend(labels);
    Some(Write::UpdateMetadata(Box::new(pod)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_numbers_are_ordinals() {
        for (name, expected) in [
            ("web-0", Some(("web", 0))),
            ("web-a-12", Some(("web-a", 12))),
            ("web-007", None),
            ("web-+1", None),
            ("web-", None),
            ("web", None),
            ("web-99999999999", None),
        ] {
            assert_eq!(set_and_ordinal(name), expected, "{name}");
        }
    }
}
