//! User namespaces of pods with `hostUsers: false`: their users, root included, have other ids on the node.
//!
//! Each of these pods has a range of ids to itself. The journal keeps it for as long as the pod has files.

use super::Input;
use super::env::ConfigProblem;
use super::spec::runtime_handler;
use std::collections::BTreeSet;
use std::ops::Range;
use trireme_node_base::limits::IDS_PER_POD;
use trireme_node_base::pod_spec::spec_of;
use trireme_proto::api::core::v1::Pod;

/// Ids for pods unless `/etc/subuid` has some for the user `kubelet`. Those below belong to the node's own users.
const USUAL_IDS: Range<u32> = IDS_PER_POD..(IDS_PER_POD << 10);
/// User whose subordinate ids are for pods.
const OWNER: &str = "kubelet";

/// Returns the first id of a range that no pod has yet.
pub fn free_ids(ids: &Range<u32>, taken: &BTreeSet<u32>) -> Option<u32> {
    let last = ids.end.checked_sub(IDS_PER_POD)?;
    let step = usize::try_from(IDS_PER_POD).ok()?;
    (ids.start..=last).step_by(step).find(|first| !taken.contains(first))
}

/// Returns the ids for pods, from the content of `/etc/subuid` and `/etc/subgid`.
///
/// # Errors
/// Fails if the ids of `kubelet` cannot be used.
pub fn ids_for_pods(users: &str, groups: &str) -> Result<Range<u32>, String> {
    let of_owner = |text: &str| -> Vec<String> {
        let lines = text
            .lines()
            .filter_map(|line| line.strip_prefix(OWNER)?.strip_prefix(':'));
        lines.map(|ids| ids.trim().to_owned()).collect()
    };
    let (users, groups) = (of_owner(users), of_owner(groups));
    let unusable = |why: &str| Err(format!("the subordinate ids of the user {OWNER} are not usable: {why}"));
    let ids = match (&users[..], &groups[..]) {
        ([], []) => return Ok(USUAL_IDS),
        ([user], [group]) if user == group => user,
        _ => return unusable("there must be one range, the same for users and groups"),
    };
    let numbers = ids
        .split_once(':')
        .and_then(|(first, count)| Some((first.parse().ok()?, count.parse().ok()?)));
    let Some((first, count)) = numbers else {
        return unusable("they have no first id and count");
    };
    let end = u32::checked_add(first, count);
    match end {
        Some(end) if first >= IDS_PER_POD && first % IDS_PER_POD == 0 && count % IDS_PER_POD == 0 => Ok(first..end),
        _ => unusable("first id and count must be multiples of 65536"),
    }
}

/// True if the pod wants a user namespace.
pub fn is_wanted(pod: &Pod) -> bool {
    spec_of(pod).host_users == Some(false)
}

/// Returns the first id of the pod's range on the node; `None` if it shares the node's users.
///
/// # Errors
/// Fails if the pod must not share them, but the node has nothing else.
pub(crate) fn first_id(input: &Input<'_>, pod: &Pod) -> Result<Option<u32>, ConfigProblem> {
    if !is_wanted(pod) {
        return Ok(None);
    }
    let refused = |why: String| Err(ConfigProblem(format!("can't set `spec.hostUsers: false`, {why}")));
    if !input.node.isolates_files() {
        return refused("this node runs plain processes".to_owned());
    }
    let handler = runtime_handler(input, pod)?;
    let features = input.node.features.handlers.get(&handler).copied().unwrap_or_default();
    if !features.user_namespaces {
        return refused(match handler.as_str() {
            "" => "runtime does not support user namespaces; containerd 2.0 and runc 1.2 do".to_owned(),
            handler => format!("RuntimeClass handler {handler:?} does not support user namespaces"),
        });
    }
    match input.observed.journal.user_ids {
        Some(first) => Ok(Some(first)),
        None => refused("the node has no user ids left for another pod".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pod_has_ids_of_its_own() {
        let ids = IDS_PER_POD..IDS_PER_POD * 3;
        let free = |taken: &[u32]| free_ids(&ids, &taken.iter().copied().collect());
        assert_eq!(free(&[]), Some(65_536));
        assert_eq!(free(&[65_536]), Some(131_072));
        assert_eq!(free(&[131_072]), Some(65_536));
        assert_eq!(free(&[65_536, 131_072]), None);
        assert_eq!(free_ids(&(0..0), &BTreeSet::new()), None);
    }

    #[test]
    fn an_operator_chooses_the_ids() {
        let ann = "ann:100000:65536\n";
        assert_eq!(ids_for_pods(ann, ann), Ok(USUAL_IDS));
        let own = "ann:1:2\nkubelet:131072:7208960\n";
        assert_eq!(ids_for_pods(own, own), Ok(131_072..7_340_032));
        for (users, groups) in [
            (own, ann),
            (own, "kubelet:65536:65536"),
            ("kubelet:100000:65536", "kubelet:100000:65536"),
            ("kubelet:0:65536", "kubelet:0:65536"),
            ("kubelet:65536:1000", "kubelet:65536:1000"),
            ("kubelet:65536", "kubelet:65536"),
            ("kubelet:4294901760:65536", "kubelet:4294901760:65536"),
        ] {
            assert!(ids_for_pods(users, groups).is_err(), "{users} {groups}");
        }
    }
}
