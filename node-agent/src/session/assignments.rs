//! Receives the assignment stream: first the complete set, then differences.

use super::connection::{CallError, Cluster};
use super::pod_budget::{Fit, PodBudget};
use super::reconnect::Attempts;
use super::{AssignmentChange, Removal, SessionEvent};
use prost::Message as _;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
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
    let mut seen_revision = 0;
    let mut attempts = Attempts::new("assignments");
    while is_registered.wait_for(|registered| *registered).await.is_ok() {
        let began = Instant::now();
        let Err(error) = one_stream(&cluster, &events, &mut seen_revision).await;
        attempts.pause(began, &error).await;
    }
    // The session's task is gone: the agent ends.
}

async fn one_stream(
    cluster: &Cluster,
    events: &mpsc::Sender<SessionEvent>,
    seen_revision: &mut i64,
) -> Result<std::convert::Infallible, CallError> {
    let (mut stub, link) = cluster.node_agent().await?;
    let outcome = async {
        let mut stream = stub.assignments(v1::AssignmentsRequest {}).await?.into_inner();
        let mut sequence = Sequence::new(seen_revision);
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

/// Checks the order of a stream: it starts with the complete set, and revisions never decrease, not even between
/// streams.
struct Sequence<'a> {
    seen_revision: &'a mut i64,
    had_complete: bool,
    /// Objects of an incomplete change.
    begun: AssignmentChange,
    budget: PodBudget,
}

impl<'a> Sequence<'a> {
    fn new(seen_revision: &'a mut i64) -> Self {
        Self {
            seen_revision,
            had_complete: false,
            begun: AssignmentChange::default(),
            budget: PodBudget::default(),
        }
    }

    /// Processes a message. Returns the change if this message completes it.
    fn accept(&mut self, message: &v1::AssignmentsMessage) -> Result<Option<AssignmentChange>, CallError> {
        if message.revision < *self.seen_revision {
            return Err(CallError::Behind {
                got: message.revision,
                seen: *self.seen_revision,
            });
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
        *self.seen_revision = message.revision;
        Ok(Some(AssignmentChange {
            complete: change.complete,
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
        let mut seen = 0;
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

    #[test]
    fn a_stream_begins_with_the_complete_set() {
        let mut seen = 0;
        let mut sequence = Sequence::new(&mut seen);
        assert!(matches!(
            sequence.accept(&message(false, 1)),
            Err(CallError::Malformed(_))
        ));
    }

    #[test]
    fn a_set_takes_effect_with_its_last_message() {
        let mut seen = 0;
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
