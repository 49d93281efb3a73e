//! Receives the assignment stream: first the complete set, then differences.

use super::pod_budget::{Fit, PodBudget};
use super::{AssignmentChange, Removal, SessionEvent};
use prost::Message as _;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use trireme_node_base::limits;
use trireme_node_client::connection::{CallError, Cluster};
use trireme_node_client::reconnect::Attempts;
use trireme_proto::api::certificates::v1beta1::ClusterTrustBundle;
use trireme_proto::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim, Pod, Secret};
use trireme_proto::api::node::v1::RuntimeClass;
use trireme_proto::api::resource::v1::ResourceClaim;
use trireme_proto::api::storage::v1::{CsiDriver, VolumeAttachment};
use trireme_proto::v1::{self, AssignedKind};

/// Receives assignments for as long as the agent runs, while the node is registered.
pub(super) async fn run(
    cluster: Cluster,
    mut is_registered: watch::Receiver<bool>,
    events: mpsc::Sender<SessionEvent>,
) {
    let mut seen = Seen::default();
    let mut attempts = Attempts::new("assignments");
    while is_registered.wait_for(|registered| *registered).await.is_ok() {
        let began = Instant::now();
        let Err(error) = one_stream(&cluster, &events, &mut seen).await;
        attempts.pause(began, &error).await;
    }
    // The session's task is gone: the agent ends.
}

async fn one_stream(
    cluster: &Cluster,
    events: &mpsc::Sender<SessionEvent>,
    seen: &mut Seen,
) -> Result<std::convert::Infallible, CallError> {
    let (mut stub, link) = cluster.node_agent().await?;
    let outcome = async {
        let mut stream = stub.assignments(v1::AssignmentsRequest {}).await?.into_inner();
        let mut sequence = Sequence::new(seen);
        loop {
            let message = stream.message().await?.ok_or(CallError::Ended)?;
            if let Some(change) = sequence.accept(&message)? {
                // The driver is gone only when the agent stops.
                let _ = events.send(SessionEvent::Assignments(change)).await;
            }
        }
    };
    let outcome: Result<std::convert::Infallible, CallError> = outcome.await;
    if outcome.is_err() {
        cluster.abandon(&link);
    }
    outcome
}

/// Progress of all streams.
#[derive(Debug, Default)]
struct Seen {
    revision: i64,
    /// Time since which every stream has had a lower revision.
    behind_since: Option<Instant>,
}

/// Checks the order of a stream: it starts with the complete set, and revisions do not decrease, not even between streams. A replaced
/// cluster may still run beside the restored one. If only slightly lower revisions come for long, the servers have returned to older data.
struct Sequence<'a> {
    seen: &'a mut Seen,
    had_complete: bool,
    /// Objects of an incomplete change.
    begun: AssignmentChange,
    budget: PodBudget,
}

impl<'a> Sequence<'a> {
    fn new(seen: &'a mut Seen) -> Self {
        Self {
            seen,
            had_complete: false,
            begun: AssignmentChange::default(),
            budget: PodBudget::default(),
        }
    }

    /// Processes a message. Returns the change if this message completes it.
    fn accept(&mut self, message: &v1::AssignmentsMessage) -> Result<Option<AssignmentChange>, CallError> {
        let (got, seen) = (message.revision, self.seen.revision);
        let is_of_other_cluster = seen > 0 && got.abs_diff(seen) >= limits::RESTORE_REVISION_GAP_MIN;
        if got < seen {
            if is_of_other_cluster {
                tracing::warn!(
                    got,
                    seen,
                    "refused the pods of a replaced cluster; stop its servers, or restart this agent to follow it"
                );
                return Err(CallError::Behind { got, seen });
            }
            let waited = self.seen.behind_since.get_or_insert_with(Instant::now).elapsed();
            if self.had_complete || waited < limits::ROLLBACK_PATIENCE {
                return Err(CallError::Behind { got, seen });
            }
        }
        if !message.complete && !message.more && !self.had_complete {
            return Err(CallError::Malformed(
                "received a difference before the complete set".to_owned(),
            ));
        }
        let mut change = decode(message, &mut self.budget)?;
        self.begun.pods.append(&mut change.pods);
        self.begun.refused_pods.append(&mut change.refused_pods);
        self.begun.config_maps.append(&mut change.config_maps);
        self.begun.secrets.append(&mut change.secrets);
        self.begun.volumes.append(&mut change.volumes);
        self.begun.removed_volumes.append(&mut change.removed_volumes);
        self.begun.runtime_classes.append(&mut change.runtime_classes);
        self.begun.claims.append(&mut change.claims);
        self.begun.drivers.append(&mut change.drivers);
        self.begun.attachments.append(&mut change.attachments);
        self.begun.device_claims.append(&mut change.device_claims);
        self.begun.trust_bundles.append(&mut change.trust_bundles);
        self.begun.removals.append(&mut change.removals);
        if message.more {
            return Ok(None);
        }
        self.had_complete = true;
        self.seen.revision = got;
        let mut restore_hold = Duration::from_millis(message.restore_hold_ms.into());
        // The servers may have passed the seen revision again by now.
        if self.seen.behind_since.take().is_some() {
            tracing::warn!(got, seen, "the servers have returned to older data; following them");
            restore_hold = restore_hold.max(limits::ROLLBACK_HOLD);
        }
        Ok(Some(AssignmentChange {
            complete: change.complete,
            restore_hold,
            has_gone_back: is_of_other_cluster || !restore_hold.is_zero(),
            ..std::mem::take(&mut self.begun)
        }))
    }
}

fn decode(message: &v1::AssignmentsMessage, budget: &mut PodBudget) -> Result<AssignmentChange, CallError> {
    let malformed = |error: prost::DecodeError| CallError::Malformed(error.to_string());
    let mut change = AssignmentChange {
        complete: message.complete,
        ..AssignmentChange::default()
    };
    for removed in &message.removals {
        budget.release(&removed.uid);
    }
    for object in &message.upserts {
        let bytes = object.object.clone();
        match AssignedKind::try_from(object.kind) {
            Ok(AssignedKind::Pod) => {
                let mut pod = Pod::decode(bytes).map_err(malformed)?;
                let fit = budget.charge(&mut pod, &object.object);
                let meta = pod.metadata.get_or_insert_default();
                match fit {
                    Fit::Kept => change.pods.push(pod),
                    Fit::Refused => {
                        change.refused_pods.push(meta.uid.clone());
                        change.pods.push(pod);
                    }
                    Fit::Dropped => change.removals.push(Removal {
                        kind: AssignedKind::Pod,
                        namespace: meta.namespace.clone(),
                        name: meta.name.clone(),
                        uid: meta.uid.clone(),
                    }),
                }
            }
            Ok(AssignedKind::ConfigMap) => change.config_maps.push(ConfigMap::decode(bytes).map_err(malformed)?),
            Ok(AssignedKind::Secret) => change.secrets.push(Secret::decode(bytes).map_err(malformed)?),
            Ok(AssignedKind::PersistentVolume) => {
                change.volumes.push(PersistentVolume::decode(bytes).map_err(malformed)?);
            }
            Ok(AssignedKind::RemovedVolume) => {
                let volume = PersistentVolume::decode(bytes).map_err(malformed)?;
                change.removed_volumes.push(volume);
            }
            Ok(AssignedKind::RuntimeClass) => {
                change
                    .runtime_classes
                    .push(RuntimeClass::decode(bytes).map_err(malformed)?);
            }
            Ok(AssignedKind::PersistentVolumeClaim) => {
                let claim = PersistentVolumeClaim::decode(bytes).map_err(malformed)?;
                change.claims.push(claim);
            }
            Ok(AssignedKind::CsiDriver) => change.drivers.push(CsiDriver::decode(bytes).map_err(malformed)?),
            Ok(AssignedKind::VolumeAttachment) => {
                let attachment = VolumeAttachment::decode(bytes).map_err(malformed)?;
                change.attachments.push(attachment);
            }
            Ok(AssignedKind::ResourceClaim) => {
                let claim = ResourceClaim::decode(bytes).map_err(malformed)?;
                change.device_claims.push(claim);
            }
            Ok(AssignedKind::ClusterTrustBundle) => {
                let bundle = ClusterTrustBundle::decode(bytes).map_err(malformed)?;
                change.trust_bundles.push(bundle);
            }
            // A newer server may send unknown kinds.
            Err(_) => {}
        }
    }
    for removed in &message.removals {
        if let Ok(kind) = AssignedKind::try_from(removed.kind) {
            change.removals.push(Removal {
                kind,
                namespace: removed.namespace.clone(),
                name: removed.name.clone(),
                uid: removed.uid.clone(),
            });
        }
    }
    Ok(change)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(complete: bool, revision: i64) -> v1::AssignmentsMessage {
        v1::AssignmentsMessage {
            complete,
            revision,
            ..Default::default()
        }
    }

    #[test]
    fn a_revision_that_goes_back_is_refused() {
        let mut seen = Seen::default();
        let mut first = Sequence::new(&mut seen);
        assert!(first.accept(&message(true, 7)).unwrap().unwrap().complete);
        assert!(first.accept(&message(false, 9)).is_ok());
        assert!(matches!(
            first.accept(&message(false, 8)),
            Err(CallError::Behind { got: 8, seen: 9 })
        ));
        let mut second = Sequence::new(&mut seen);
        assert!(
            matches!(second.accept(&message(true, 8)), Err(CallError::Behind { .. })),
            "nor on the next stream"
        );
        assert!(second.accept(&message(true, 9)).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_return_to_older_data_is_followed() {
        let mut seen = Seen::default();
        let mut connect = |revision| Sequence::new(&mut seen).accept(&message(true, revision));
        assert!(!connect(9).unwrap().unwrap().has_gone_back);
        assert!(connect(5).is_err());
        assert_eq!(connect(10).unwrap().unwrap().restore_hold, limits::ROLLBACK_HOLD);
        assert!(connect(5).is_err());
        tokio::time::advance(limits::ROLLBACK_PATIENCE).await;
        assert_eq!(connect(5).unwrap().unwrap().restore_hold, limits::ROLLBACK_HOLD);
        assert!(!connect(6).unwrap().unwrap().has_gone_back);

        let restored = 6 + i64::try_from(limits::RESTORE_REVISION_GAP_MIN).unwrap();
        assert!(connect(restored).unwrap().unwrap().has_gone_back);
        for _ in 0..2 {
            assert!(connect(6).is_err(), "a replaced cluster is never followed");
            tokio::time::advance(limits::ROLLBACK_PATIENCE).await;
        }
    }

    #[test]
    fn a_stream_begins_with_the_complete_set() {
        let mut seen = Seen::default();
        let mut sequence = Sequence::new(&mut seen);
        assert!(matches!(
            sequence.accept(&message(false, 1)),
            Err(CallError::Malformed(_))
        ));
    }

    #[test]
    fn a_set_takes_effect_with_its_last_message() {
        let mut seen = Seen::default();
        let mut sequence = Sequence::new(&mut seen);
        let with_secret = |complete, more| v1::AssignmentsMessage {
            more,
            upserts: vec![v1::AssignedObject {
                kind: AssignedKind::Secret.into(),
                object: Secret::default().encode_to_vec().into(),
            }],
            ..message(complete, 7)
        };
        assert!(sequence.accept(&with_secret(false, true)).unwrap().is_none());
        assert!(sequence.accept(&with_secret(false, true)).unwrap().is_none());
        let whole = sequence.accept(&with_secret(true, false)).unwrap().unwrap();
        assert_eq!((whole.complete, whole.secrets.len()), (true, 3));
        let next = sequence.accept(&with_secret(false, false)).unwrap().unwrap();
        assert_eq!((next.complete, next.secrets.len()), (false, 1));
    }

    #[test]
    fn an_object_that_cannot_be_decoded_is_refused() {
        let object = v1::AssignedObject {
            kind: AssignedKind::Pod.into(),
            object: vec![0xff; 3].into(),
        };
        let bad = v1::AssignmentsMessage {
            complete: true,
            upserts: vec![object],
            ..Default::default()
        };
        assert!(matches!(
            decode(&bad, &mut PodBudget::default()),
            Err(CallError::Malformed(_))
        ));
    }
}
