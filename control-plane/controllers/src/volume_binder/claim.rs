//! Finds a volume for a claim, or says why it has none.

use trireme_admission::default_storage_class_of;
use trireme_kinds::{
    facts::{
        conditions, owners, pods, storage,
        storage::{BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE, YES},
    },
    kind::{Kind, metadata_of},
    object::ObjectKey,
    persistent_volume_claim::storage_class,
};
use trireme_proto::api::{
    core::v1::{PersistentVolume, PersistentVolumeClaim},
    meta::v1::{Quantity, Time},
    storage::v1::StorageClass,
};
use trireme_world::{
    World,
    controller::{EventRecord, EventType, Outcome, Write},
    storage::{local_path, matching, matching::NO_PROVISIONER},
};

/// Annotations of a claim that tell external provisioners that it is theirs. The second one is older.
const PROVISIONER_ANNOTATIONS: [&str; 2] = [
    "volume.kubernetes.io/storage-provisioner",
    "volume.beta.kubernetes.io/storage-provisioner",
];

/// Annotation of a volume that has grown, with the size that its file system still has.
pub(super) const PRE_RESIZE_CAPACITY: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";

/// Condition of a claim that cannot get a volume as the cluster is now. Kubernetes has only events for that.
pub(super) const BINDING_FAILURE: &str = "BindingFailure";

/// Brings one claim a step forward.
pub(super) fn reconcile(world: &World, claim: &PersistentVolumeClaim, now: Time) -> Outcome {
    let mut pass = Pass {
        world,
        claim,
        now,
        failure: None,
        outcome: Outcome::default(),
    };
    if metadata_of(claim).annotations.contains_key(BIND_COMPLETED) {
        pass.keep_bound();
    } else if !owners::is_terminating(claim) {
        pass.find();
    }
    pass.outcome
}

fn size_before_resize(volume: &PersistentVolume) -> Option<Quantity> {
    let string = metadata_of(volume).annotations.get(PRE_RESIZE_CAPACITY)?.clone();
    Some(Quantity { string }).filter(|size| size.amount().is_ok_and(|amount| !amount.is_negative()))
}

struct Pass<'w> {
    world: &'w World,
    claim: &'w PersistentVolumeClaim,
    now: Time,
    /// Reason and message of the condition, if the claim cannot get a volume.
    failure: Option<(&'static str, String)>,
    outcome: Outcome,
}

impl<'w> Pass<'w> {
    /// A claim that was bound once stays with its volume, or is lost.
    fn keep_bound(&mut self) {
        let name = storage::claim_spec(self.claim).volume_name.as_str();
        let key = ObjectKey::new("", name);
        if self.world.is_unreadable(&PersistentVolume::INFO, &key) {
            return;
        }
        let volume: Option<&PersistentVolume> = self.world.get(&key);
        let reference = volume.and_then(|volume| storage::volume_spec(volume).claim_ref.as_ref());
        match (volume, reference) {
            (Some(volume), None) => self.bind_again(volume),
            // A replacement of the volume by its manifest drops the uid.
            (Some(volume), Some(_)) if storage::is_reserved_for(volume, self.claim) => self.bind(volume),
            (Some(_), Some(_)) => self.lose(
                "ClaimMisbound",
                "Two claims are bound to the same volume, this one is bound incorrectly",
            ),
            (None, _) if name.is_empty() => self.lose(
                "ClaimLost",
                "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!",
            ),
            (None, _) => self.lose(
                "ClaimLost",
                "Bound claim has lost its PersistentVolume. Data on the volume is lost!",
            ),
        }
    }

    /// Binds a free volume to a claim that says it had it. Users can write that annotation, so only the phase proves it.
    fn bind_again(&mut self, volume: &PersistentVolume) {
        let is_proven = self.claim.status.as_ref().is_some_and(|status| status.phase == "Bound");
        // The claim can have grown since the volume's manifest was saved. A forged one gains nothing from a smaller volume.
        let mut of_any_size = self.claim.clone();
        of_any_size.spec.get_or_insert_default().resources = None;
        match matching::mismatch(volume, &of_any_size).filter(|_| !is_proven) {
            Some(why) => {
                let name = &metadata_of(volume).name;
                let message = format!("Cannot bind to requested volume {name:?}: {why}");
                self.fail(EventType::Warning, "VolumeMismatch", message);
                self.set_status("Lost", None);
            }
            None => self.bind(volume),
        }
    }

    fn find(&mut self) {
        let wanted = storage::claim_spec(self.claim).volume_name.as_str();
        if !wanted.is_empty() {
            return self.take(wanted);
        }
        let class = matching::class_of(self.world, self.claim);
        let waits = matching::waits_for_pod(class);
        let reserved = matching::reserved_volume(self.world, self.claim);
        let smallest = || matching::free_volumes_for(self.world, self.claim).into_iter().next();
        let has_node = metadata_of(self.claim).annotations.contains_key(SELECTED_NODE);
        let needs_node = waits && !has_node && class.and_then(|class| self.refusal_of(class)).is_none();
        match reserved.or_else(|| (!waits).then(smallest).flatten()) {
            Some(volume) => self.bind(volume),
            None if self.set_default_class() => {}
            None if needs_node => self.await_pod(class),
            None => self.await_provisioner(class),
        }
    }

    /// Returns the reason why our own provisioner cannot make the volume on any node.
    fn refusal_of(&self, class: &StorageClass) -> Option<&'static str> {
        local_path::refusal(self.claim, class).filter(|_| class.provisioner == local_path::PROVISIONER)
    }

    /// Binds the volume that a user chose.
    fn take(&mut self, name: &str) {
        let Some(volume) = self.world.get::<PersistentVolume>(&ObjectKey::new("", name)) else {
            self.fail(EventType::Normal, "FailedBinding", format!("volume {name:?} not found"));
            return self.set_status("Pending", None);
        };
        let is_free = storage::volume_spec(volume).claim_ref.is_none();
        let problem = match matching::mismatch(volume, self.claim) {
            Some(why) if is_free => (
                "VolumeMismatch",
                format!("Cannot bind to requested volume {name:?}: {why}"),
            ),
            None if is_free => return self.bind(volume),
            _ if storage::is_reserved_for(volume, self.claim) => return self.bind(volume),
            _ => (
                "FailedBinding",
                format!("volume {name:?} already bound to a different claim."),
            ),
        };
        self.fail(EventType::Warning, problem.0, problem.1);
        self.set_status("Pending", None);
    }

    /// Adds what the binding lacks. Volume and claim come first, and their phases when both show it.
    fn bind(&mut self, volume: &PersistentVolume) {
        if let Some(reserved) = storage::reserve(volume, self.claim) {
            self.outcome.writes.push(Write::Update(Box::new(reserved)));
        }
        let mut claim = self.claim.clone();
        let name = &metadata_of(volume).name;
        let annotations = &mut claim.metadata.get_or_insert_default().annotations;
        annotations.entry(BIND_COMPLETED.into()).or_insert_with(|| YES.into());
        if storage::claim_spec(self.claim).volume_name != *name {
            annotations.insert(BOUND_BY_CONTROLLER.into(), YES.into());
            claim.spec.get_or_insert_default().volume_name.clone_from(name);
        }
        if claim != *self.claim {
            self.outcome.writes.push(Write::Update(Box::new(claim)));
        }
        if self.outcome.writes.is_empty() {
            self.set_status("Bound", Some(volume));
        }
    }

    /// Gives a claim without class the default one, which may have come later. Returns false if there is none.
    fn set_default_class(&mut self) -> bool {
        if storage_class(self.claim).is_some() {
            return false;
        }
        let Some(class) = default_storage_class_of(self.world.list::<StorageClass>("")) else {
            return false;
        };
        self.update(|claim| claim.spec.get_or_insert_default().storage_class_name = Some(class.to_owned()));
        true
    }

    /// The scheduler chooses the node of the first pod, and with it that of the volume. A pod that was bound by hand has
    /// its node already.
    fn await_pod(&mut self, class: Option<&StorageClass>) {
        let key = owners::key_of(self.claim);
        let (mut waiting, mut placed) = (Vec::new(), None);
        for pod in self.world.pods_using_claim(&key).filter(|pod| pods::is_active(pod)) {
            if pods::is_bound(pod) {
                placed = Some(pods::spec(pod).node_name.clone());
            } else {
                waiting.push(metadata_of(pod).name.as_str());
            }
        }
        // The scheduler binds no existing volume to a claim with a selected node.
        let is_provisioned = class.is_some_and(|class| class.provisioner != NO_PROVISIONER);
        if let Some(node) = placed.filter(|_| is_provisioned) {
            return self.annotate(&[SELECTED_NODE], &node);
        }
        let (reason, message) = match waiting.as_slice() {
            [] => (
                "WaitForFirstConsumer",
                "waiting for first consumer to be created before binding".to_owned(),
            ),
            [pod] => ("WaitForPodScheduled", format!("waiting for pod {pod} to be scheduled")),
            pods => (
                "WaitForPodScheduled",
                format!("waiting for pods {} to be scheduled", pods.join(",")),
            ),
        };
        self.tell(EventType::Normal, reason, message);
        self.set_status("Pending", None);
    }

    /// Hands the claim to the provisioner of its class.
    fn await_provisioner(&mut self, class: Option<&StorageClass>) {
        let name = matching::class_name(self.claim);
        match class {
            None if name.is_empty() => {
                let message = "no persistent volumes available for this claim and no storage class is set";
                self.fail(EventType::Normal, "FailedBinding", message.to_owned());
            }
            None => {
                let message = format!("storageclass.storage.k8s.io {name:?} not found");
                self.fail(EventType::Warning, "ProvisioningFailed", message);
            }
            // It is one of our controllers, which needs no annotation. Without one, a copy of the original provisioner
            // leaves the claim alone.
            Some(class) if class.provisioner == local_path::PROVISIONER => {
                if let Some(why) = self.refusal_of(class) {
                    let message = format!("failed to provision volume with StorageClass {name:?}: {why}");
                    self.fail(EventType::Warning, "ProvisioningFailed", message);
                }
            }
            Some(class) if class.provisioner == NO_PROVISIONER => {
                let message = format!("no volume plugin matched name: {NO_PROVISIONER}");
                self.fail(EventType::Warning, "ProvisioningFailed", message);
            }
            Some(class) => {
                let annotations = &metadata_of(self.claim).annotations;
                if annotations.get(PROVISIONER_ANNOTATIONS[0]) != Some(&class.provisioner) {
                    let message = format!(
                        "Waiting for a volume to be created either by the external provisioner '{}' or manually by the system \
                         administrator. If volume creation is delayed, please verify that the provisioner is running and \
                         correctly registered.",
                        class.provisioner
                    );
                    self.tell(EventType::Normal, "ExternalProvisioning", message);
                    return self.annotate(&PROVISIONER_ANNOTATIONS, &class.provisioner);
                }
            }
        }
        self.set_status("Pending", None);
    }

    /// Notes why the claim cannot get a volume, for its status. Emits an event if that is new.
    fn fail(&mut self, event_type: EventType, reason: &'static str, message: String) {
        let status = self.claim.status.as_ref();
        let known = status.and_then(|status| conditions::find(&status.conditions, BINDING_FAILURE));
        if known.is_none_or(|known| known.message != message) {
            self.tell(event_type, reason, message.clone());
        }
        self.failure = Some((reason, message));
    }

    fn lose(&mut self, reason: &str, message: &str) {
        self.set_status("Lost", None);
        // Tell it once.
        if !storage::is_lost(self.claim) {
            self.tell(EventType::Warning, reason, message.to_owned());
        }
    }

    fn annotate(&mut self, names: &[&str], value: &str) {
        self.update(|claim| {
            let annotations = &mut claim.metadata.get_or_insert_default().annotations;
            annotations.extend(names.iter().map(|name| ((*name).to_owned(), value.to_owned())));
        });
    }

    fn update(&mut self, change: impl FnOnce(&mut PersistentVolumeClaim)) {
        let mut claim = self.claim.clone();
        change(&mut claim);
        self.outcome.writes.push(Write::Update(Box::new(claim)));
    }

    /// Writes the status if it changed. The capacity is taken from the volume only when the claim becomes bound, because
    /// later a file system can be smaller than its volume.
    fn set_status(&mut self, phase: &str, volume: Option<&PersistentVolume>) {
        let mut claim = self.claim.clone();
        let status = claim.status.get_or_insert_default();
        let becomes_bound = status.phase != phase;
        phase.clone_into(&mut status.phase);
        match &self.failure {
            Some((reason, message)) => conditions::set(
                &mut status.conditions,
                BINDING_FAILURE,
                "True",
                reason,
                message,
                self.now,
            ),
            None => conditions::remove(&mut status.conditions, BINDING_FAILURE),
        };
        match volume.map(storage::volume_spec) {
            None => {
                status.access_modes.clear();
                status.capacity.clear();
                status.current_volume_attributes_class_name = None;
            }
            Some(spec) => {
                status.access_modes.clone_from(&spec.access_modes);
                if becomes_bound {
                    status.capacity.clone_from(&spec.capacity);
                    if let Some(size) = volume.and_then(size_before_resize) {
                        status.capacity.insert("storage".to_owned(), size);
                    }
                    let attributes = &mut status.current_volume_attributes_class_name;
                    attributes.clone_from(&spec.volume_attributes_class_name);
                }
            }
        }
        if claim.status != self.claim.status {
            self.outcome.writes.push(Write::UpdateStatus(Box::new(claim)));
        }
    }

    fn tell(&mut self, event_type: EventType, reason: &str, message: String) {
        let event = EventRecord::about(self.claim, event_type, reason, message);
        self.outcome.events.push(event);
    }
}
