//! Keeps the local volumes of a started pod, and finds the groups that its volumes give it.
//!
//! The servers stop sending a volume when its claim is lost, or when its affinity no longer allows the node. As with the kubelet, a pod
//! keeps the volumes that it has. Another pod or a new sandbox does not get them: its volumes must be prepared first.

use super::{Input, VolumeObservation};
use crate::journal::{LocalClaim, PodJournal};
use crate::volumes::Place;
use trireme_node_base::pod_spec::spec_of;
use trireme_proto::api::core::v1::{PersistentVolume, Pod, Volume};

/// Annotation of a volume with a supplemental group for the pods that use it.
const GROUP_ANNOTATION: &str = "pv.beta.kubernetes.io/gid";

/// Records the pod's local claims, once its volumes are prepared.
pub(super) fn record(input: &Input<'_>, pod: &Pod, journal: &mut PodJournal) {
    if input.observed.volumes != VolumeObservation::Ready {
        return;
    }
    for volume in &spec_of(pod).volumes {
        let Some((claim, bound)) = bound(input, volume) else {
            continue;
        };
        match crate::volumes::place_of(input.references, &input.node.layout, input.identity, &claim) {
            Ok(place @ (Place::Own(_) | Place::Local(_) | Place::Host(_))) => {
                let local = LocalClaim {
                    path: place.path().to_owned(),
                    is_read_only: crate::volumes::is_read_only(input.references, pod, volume),
                    group: group_of(bound),
                };
                journal.local_claims.insert(volume.name.clone(), local);
            }
            // A start needs the volume's object to check or repeat a mount.
            Ok(Place::Driver(_) | Place::Nfs(_) | Place::Device(_)) | Err(_) => {
                journal.local_claims.remove(&volume.name);
            }
        }
    }
}

/// Returns the record of a claim whose volume the servers no longer send.
pub(super) fn kept<'a>(input: &Input<'a>, volume: &Volume) -> Option<&'a LocalClaim> {
    let recorded = input.observed.journal.local_claims.get(&volume.name);
    recorded.filter(|_| bound(input, volume).is_none())
}

/// Returns the supplemental groups that the pod's volumes give to all its containers.
pub(super) fn groups(input: &Input<'_>, pod: &Pod) -> Vec<i64> {
    let group = |volume| match bound(input, volume) {
        Some((_, bound)) => group_of(bound),
        None => kept(input, volume)?.group,
    };
    spec_of(pod).volumes.iter().filter_map(group).collect()
}

/// Returns the name of a claim that the pod may use, and its volume.
fn bound<'a>(input: &Input<'a>, volume: &Volume) -> Option<(String, &'a PersistentVolume)> {
    let claim = crate::volumes::usable_claim(input.references, input.identity, volume).ok()??;
    let bound = crate::volumes::bound_volume(input.references, &input.identity.namespace, &claim)?;
    Some((claim, bound))
}

fn group_of(volume: &PersistentVolume) -> Option<i64> {
    let text = volume.metadata.as_ref()?.annotations.get(GROUP_ANNOTATION)?;
    text.parse::<u32>().ok().map(i64::from)
}
