//! Watches what the node has left, and makes room when memory, disk space or process ids run out.
//!
//! The order is Kubernetes': first ended containers and unused images, then one pod after the other.

use super::{Driver, Event};
use crate::agent::pods::PodState;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;
use trireme_node_base::cgroups::{GroupNames, Hierarchies};
use trireme_node_base::events::PodEvent;
use trireme_node_base::pod_spec::{all_containers, spec_of};
use trireme_node_base::resources::{Amounts, MILLI_PER_UNIT, QosClass, container_requests, is_critical, priority};
use trireme_node_base::time::Now;
use trireme_node_base::{cgroups, limits, resources};
use trireme_node_client::event_recorder::EventRecorder;
use trireme_pod::VolumeObservation;
use trireme_pod::journal::EndedByNode;
use trireme_pod::pressure::images::{ImageBook, surplus_bytes};
use trireme_pod::pressure::ranking::{ContainerUse, PodUse};
use trireme_pod::pressure::reclaim::ReclaimWait;
use trireme_pod::pressure::storage::PodDisk;
use trireme_pod::pressure::{
    Condition, PressurePolicy, PressureWatch, Shortage, Signal, Supplies, node_conditions, ranking, storage,
};
use trireme_runtime::disk_usage::{FileSystem, all_in_use};
use trireme_runtime::{ContainerInfo, DiskUse, Runtime, RuntimeError, may_run};
use trireme_stats::Measurement;
use trireme_stats::disk::{PodFiles, add_supplies};
use trireme_stats::measurer::Measurer;

/// Resources that the node has left, and its pods' use of the disk.
#[derive(Debug, Default)]
pub(super) struct Survey {
    supplies: Supplies,
    /// By uid.
    disks: BTreeMap<String, PodDisk>,
    /// Use that counts against no limit, by uid. Only a complete survey has it.
    hidden: BTreeMap<String, DiskUse>,
    /// All pods were measured, not only those with a limit.
    is_complete: bool,
}

/// Measures the files of pods by uid, and for a complete survey also their hidden use.
type PodMeasurer = Measurer<String, (PodDisk, Option<DiskUse>)>;

/// State of the watch over the node's resources.
#[derive(Debug)]
pub(super) struct Relief {
    policy: PressurePolicy,
    watch: PressureWatch,
    /// For the present shortage of disk space, the removal of everything without use has begun.
    has_collected: bool,
    reclaim: ReclaimWait,
    /// Pod that was evicted last, and when.
    evicted: Option<(String, Instant)>,
    images: Arc<Mutex<ImageBook>>,
    collect_images_at: Instant,
    /// Directory of the runtime's images, once it is known.
    image_directory: Arc<OnceCell<Option<PathBuf>>>,
    measurer: PodMeasurer,
}

impl Relief {
    pub(super) fn new(policy: PressurePolicy) -> Self {
        Self {
            policy,
            watch: PressureWatch::default(),
            has_collected: false,
            reclaim: ReclaimWait::default(),
            evicted: None,
            images: Arc::default(),
            collect_images_at: Instant::now(),
            image_directory: Arc::default(),
            measurer: Measurer::default(),
        }
    }
}

impl Driver {
    /// Measures what is left, and the pods with a limit on disk space. While disk space is short, it measures all pods.
    pub(super) fn measure_if_due(&mut self) {
        if self.is_measuring || Instant::now() < self.measure_at {
            return;
        }
        self.measure_at = Instant::now() + limits::PRESSURE_CHECK_PERIOD;
        self.is_measuring = true;
        self.count_volumes();
        let places = (&*self.world.references, &self.context.layout, &self.context.node.groups);
        let running = self.pods.values().filter(|state| state.is_evictable());
        let files = running.filter_map(|state| {
            PodFiles::of(
                &state.identity,
                state.pod.as_deref()?,
                &state.observed.containers,
                places,
            )
        });
        let files: Arc<Vec<PodFiles>> = Arc::new(files.collect());
        self.pod_files.send_replace(Arc::clone(&files));
        // A survey that starts while the node frees space must not lead to an eviction.
        let is_complete = self.relief.has_collected && !self.awaits_space();
        let (runtime, events) = (Arc::clone(&self.context.runtime), self.own_events.clone());
        let (nodefs, images) = (
            self.context.layout.root().to_owned(),
            Arc::clone(&self.relief.image_directory),
        );
        let measurer = self.relief.measurer.clone();
        let all_pods = self.context.node.groups.all_pods().path();
        self.tasks.spawn(trireme_task::boxed(async move {
            let measured = files.iter().filter(|files| files.is_limited || is_complete);
            let measured: Vec<PodFiles> = measured.cloned().collect();
            let survey = survey(
                runtime.as_ref(),
                (nodefs, &images),
                all_pods,
                (&measurer, measured),
                is_complete,
            )
            .await;
            let _ = events.send(Event::Measured(survey)).await;
        }));
    }

    /// Updates the metrics with the number of volumes.
    fn count_volumes(&self) {
        let (mut wanted, mut ready) = (0, 0);
        for state in self.pods.values().filter(|state| state.takes_room()) {
            let count = state.pod.as_deref().map_or(0, |pod| spec_of(pod).volumes.len());
            wanted += count;
            if state.observed.volumes == VolumeObservation::Ready {
                ready += count;
            }
        }
        self.context.counts.set_volumes(wanted, ready);
    }

    pub(super) fn on_measured(&mut self, survey: &Survey) {
        self.is_measuring = false;
        self.resize_deferred();
        let now = Now::read();
        let mut has_evicted = false;
        for (uid, disk) in &survey.disks {
            let state = self.pods.get(uid).filter(|state| state.is_evictable());
            let pod = state.and_then(|state| state.pod.as_deref());
            if let Some(message) = pod.and_then(|pod| storage::excess(pod, disk)) {
                self.end_by_node(uid, EndedByNode::over_limit(message, limits::EVICTION_GRACE_SECONDS));
                self.context.counts.evicted("ephemeralpodfs.limit");
                has_evicted = true;
            }
        }
        let relief = &mut self.relief;
        let shortage = relief
            .watch
            .observe(&survey.supplies, &relief.policy.thresholds, now.tick);
        let conditions = relief.watch.conditions(now.tick);
        self.set_conditions(conditions, now);
        // Without a list, all images would look unused.
        if self.list_taken == 0 {
            return;
        }
        self.collect_images_if_due(&survey.supplies);
        match shortage {
            Some(shortage) if !has_evicted => self.relieve(&shortage, survey),
            Some(_) => {}
            None => {
                self.relief.has_collected = false;
                self.set_reclaiming(false);
            }
        }
    }

    /// Publishes what the node lacks. New pods are refused accordingly.
    fn set_conditions(&mut self, conditions: BTreeSet<Condition>, now: Now) {
        if self.conditions == conditions {
            return;
        }
        tracing::warn!(?conditions, "the node's conditions have changed");
        self.node.send_modify(|node| {
            node.status.get_or_insert_default().conditions = node_conditions(&conditions, now.wall);
        });
        self.conditions = conditions;
    }

    /// Takes the next step against a shortage.
    fn relieve(&mut self, shortage: &Shortage, survey: &Survey) {
        let (signal, resource) = (shortage.signal, shortage.signal.resource());
        let message = format!("Attempting to reclaim {resource}");
        let event = PodEvent::warning("EvictionThresholdMet", message);
        self.context.events.tell_of_node(event);
        let is_disk = signal.condition() == Condition::Disk;
        if is_disk {
            self.set_reclaiming(true);
            if !self.relief.has_collected {
                self.relief.has_collected = true;
                let size_delay = self.context.runtime.layer_size_delay();
                self.relief.reclaim.begin(Now::read().tick, size_delay);
                let used = self.used_images();
                self.relief.reclaim.note_used_images(used);
                self.collect_images(u64::MAX);
                return;
            }
            // A pod can have ended during the survey.
            if !survey.is_complete || self.awaits_space() {
                return;
            }
            let used = self.used_images();
            if self.relief.reclaim.collects_again(used) {
                self.collect_images(u64::MAX);
                return;
            }
        } else if self.awaits_evicted() {
            return;
        }
        let measurement = self.measurements.borrow().clone();
        let running = self.pods.iter().filter(|(_, state)| state.is_evictable());
        let sources = (&measurement, &self.context.node.groups);
        let pods: Vec<PodUse> = running
            .filter_map(|(_, state)| pod_use(signal, state, survey, sources))
            .collect();
        let Some(pod) = ranking::first_to_end(signal, &pods) else {
            tracing::warn!(
                resource,
                "the node is under resource pressure, and there is no pod to evict"
            );
            return;
        };
        let message = ranking::message(shortage, pod);
        self.context.counts.evicted(signal.name());
        if is_disk {
            let freeing = self.freeing_pods();
            self.relief.reclaim.note_eviction(freeing, Now::read().tick);
        }
        self.relief.evicted = Some((pod.uid.clone(), Instant::now()));
        self.end_by_node(&pod.uid, EndedByNode::evicted(message, limits::EVICTION_GRACE_SECONDS));
    }

    /// Returns the images of all containers, also of ended ones.
    fn used_images(&self) -> BTreeSet<String> {
        let containers = self.pods.values().flat_map(|state| &state.observed.containers);
        containers.map(|info| info.image_id.clone()).collect()
    }

    /// Returns the uids of the ended pods whose files are still to be removed.
    fn freeing_pods(&self) -> BTreeSet<String> {
        let freeing = self.pods.iter().filter(|(_, state)| state.frees_space());
        freeing.map(|(uid, _)| uid.clone()).collect()
    }

    /// Returns true while images or the files of ended pods are removed. Their space may be enough.
    fn awaits_space(&self) -> bool {
        self.relief.reclaim.is_waiting(&self.freeing_pods(), Now::read().tick)
    }

    /// Returns true while the last evicted pod has processes or mounted volumes. Its memory or process ids may be enough.
    fn awaits_evicted(&self) -> bool {
        self.relief.evicted.as_ref().is_some_and(|(uid, since)| {
            let state = self.pods.get(uid);
            let runs = state.is_some_and(|state| state.observed.containers.iter().any(may_run));
            let frees = state.is_some_and(|state| state.observed.journal.holds_volumes);
            (runs || frees) && since.elapsed() < limits::EVICTION_WAIT
        })
    }

    /// Makes finished pods give up their containers, volumes and logs, or stops this.
    fn set_reclaiming(&mut self, reclaims_space: bool) {
        for state in self.pods.values_mut() {
            if state.observed.reclaims_space != reclaims_space {
                state.observed.reclaims_space = reclaims_space;
                state.is_dirty = true;
            }
        }
    }

    /// Removes unused images if their file system is nearly full.
    fn collect_images_if_due(&mut self, supplies: &Supplies) {
        if Instant::now() < self.relief.collect_images_at {
            return;
        }
        self.relief.collect_images_at = Instant::now() + limits::IMAGE_COLLECTION_PERIOD;
        let supply = supplies.get(&Signal::ImagefsAvailable);
        let surplus = supply.map_or(0, |supply| {
            surplus_bytes(supply.capacity, supply.available, self.relief.policy.image_percents)
        });
        self.collect_images(surplus);
    }

    pub(super) fn on_collected(&mut self) {
        self.relief.reclaim.end_collection();
        let wait = self.relief.reclaim.until_sized(Now::read().tick);
        self.measure_at = Instant::now() + wait;
    }

    fn collect_images(&mut self, wanted_bytes: u64) {
        if wanted_bytes > 0 {
            self.relief.reclaim.begin_collection();
        }
        let containers = self.pods.values().flat_map(|state| state.observed.containers.clone());
        let containers: Vec<ContainerInfo> = containers.collect();
        let (runtime, book) = (Arc::clone(&self.context.runtime), Arc::clone(&self.relief.images));
        let (recorder, events) = (self.context.events.clone(), self.own_events.clone());
        self.tasks.spawn(trireme_task::boxed(async move {
            let removed = remove_images(runtime.as_ref(), &book, &containers, (wanted_bytes, &recorder)).await;
            if let Err(error) = removed {
                tracing::warn!(error = error.one_line(), "cannot remove unused images");
            }
            if wanted_bytes > 0 {
                let _ = events.send(Event::Collected).await;
            }
        }));
    }
}

/// Measures file systems, memory, process ids and the files of these pods.
async fn survey(
    runtime: &dyn Runtime,
    (nodefs, image_directory): (PathBuf, &OnceCell<Option<PathBuf>>),
    all_pods: PathBuf,
    (measurer, files): (&PodMeasurer, Vec<PodFiles>),
    is_complete: bool,
) -> Survey {
    let found = image_directory.get_or_try_init(|| runtime.image_directory()).await;
    let imagefs = found.ok().cloned().flatten();
    let layers = if files.is_empty() {
        Ok(BTreeMap::new())
    } else {
        runtime.writable_layers().await
    };
    let layers = Arc::new(layers.unwrap_or_default());
    let (mut jobs, mut ranked) = (Vec::new(), Vec::new());
    for pod in files {
        let (uid, layers, images) = (pod.pod.uid.clone(), Arc::clone(&layers), imagefs.clone());
        if is_complete {
            ranked.push(uid.clone());
        }
        jobs.push((uid, move || {
            let disk = pod.measure(&layers, images.as_deref());
            let processes = is_complete.then(|| Hierarchies::of_machine().processes(&pod.group));
            let hidden = processes.map(|processes| pod.measure_hidden(&disk, &processes, images.as_deref()));
            (disk, hidden)
        }));
    }
    let measured = measurer.measure(jobs, limits::SURVEY_MEASUREMENT_TIMEOUT).await;
    // The supplies come last, because a shortage can end while the pods are measured.
    let of_node = trireme_task::spawn_blocking(move || (all_in_use(&nodefs), supplies(nodefs, imagefs, &all_pods)));
    let Ok((whole_disk, supplies)) = of_node.await else {
        return Survey::default();
    };
    let hidden = ranked.into_iter().map(|uid| {
        // A pod that is not measured in time could hide anything.
        let hidden = measured.get(&uid).and_then(|(_, hidden)| *hidden);
        (uid, hidden.unwrap_or(whole_disk))
    });
    let hidden = hidden.collect();
    Survey {
        supplies,
        disks: measured.into_iter().map(|(uid, (disk, _))| (uid, disk)).collect(),
        hidden,
        is_complete,
    }
}

/// Measures what the node has left. Touches no path of a pod.
///
/// The control group `all_pods` can run out before the machine does, so the smaller supply counts.
fn supplies(nodefs: PathBuf, imagefs: Option<PathBuf>, all_pods: &Path) -> Supplies {
    let mut supplies = trireme_stats::supplies_of_group(Path::new(cgroups::ROOT), all_pods);
    for (signal, of_machine) in [
        (Signal::MemoryAvailable, trireme_stats::memory()),
        (Signal::PidAvailable, trireme_stats::processes()),
    ] {
        let both = of_machine.into_iter().chain(supplies.remove(&signal));
        supplies.extend(
            both.min_by_key(|supply| supply.available)
                .map(|supply| (signal, supply)),
        );
    }
    let systems = [
        (Some(nodefs), [Signal::NodefsAvailable, Signal::NodefsInodesFree]),
        (imagefs, [Signal::ImagefsAvailable, Signal::ImagefsInodesFree]),
    ];
    for (place, signals) in systems {
        if let Some(system) = place.and_then(|place| FileSystem::at(&place)) {
            add_supplies(&mut supplies, &system, signals);
        }
    }
    supplies
}

/// Removes unused images until they free `wanted_bytes`.
async fn remove_images(
    runtime: &dyn Runtime,
    book: &Mutex<ImageBook>,
    containers: &[ContainerInfo],
    (wanted_bytes, events): (u64, &EventRecorder),
) -> Result<(), RuntimeError> {
    let mut book = book.lock().await;
    let images = runtime.images().await?;
    let now = Now::read().tick;
    book.update(&images, containers, now);
    let mut freed_bytes = 0_u64;
    for image in book.removable(&images, wanted_bytes, now) {
        if let Err(error) = runtime.remove_image(&image.id).await {
            tracing::warn!(image = ?image.names, error = error.one_line(), "cannot remove an unused image");
            continue;
        }
        tracing::info!(image = ?image.names, bytes = image.size_bytes, "removed an unused image");
        freed_bytes = freed_bytes.saturating_add(image.size_bytes);
    }
    if freed_bytes < wanted_bytes && wanted_bytes != u64::MAX {
        let message = format!(
            "Failed to garbage collect required amount of images. Attempted to free {wanted_bytes} bytes, but only found \
             {freed_bytes} bytes eligible to free."
        );
        events.tell_of_node(PodEvent::warning("FreeDiskSpaceFailed", message));
    }
    Ok(())
}

/// Returns what a pod uses of a resource.
fn pod_use(
    signal: Signal,
    state: &PodState,
    survey: &Survey,
    (measurement, groups): (&Measurement, &GroupNames),
) -> Option<PodUse> {
    let pod = state.pod.as_deref()?;
    let spec = spec_of(pod);
    let disk = survey.disks.get(&state.identity.uid);
    let signed = |amount: u64| i64::try_from(amount).unwrap_or(i64::MAX);
    let requested = |requests: &Amounts| {
        let amount = requests.get(signal.resource()).copied().unwrap_or(0) / MILLI_PER_UNIT;
        i64::try_from(amount).unwrap_or(i64::MAX)
    };
    let used = |name: &str| {
        let measured = measurement.container(&state.identity.uid, name);
        let files = disk
            .and_then(|disk| disk.containers.get(name))
            .copied()
            .unwrap_or_default();
        signed(match signal {
            Signal::MemoryAvailable => measured.map_or(0, |found| found.memory_bytes),
            Signal::PidAvailable => measured.map_or(0, |found| found.processes),
            Signal::NodefsAvailable | Signal::ImagefsAvailable => files.bytes,
            Signal::NodefsInodesFree | Signal::ImagefsInodesFree => files.inodes,
        })
    };
    let containers = all_containers(spec);
    let containers: Vec<ContainerUse> = containers
        .map(|container| ContainerUse {
            name: container.name.clone(),
            used: used(&container.name),
            requested: requested(&container_requests(container)),
        })
        .collect();
    let hidden = survey.hidden.get(&state.identity.uid).copied().unwrap_or_default();
    let on_disk = disk.map(|disk| disk.total(pod)).unwrap_or_default().plus(hidden);
    // The pod's group also counts debug containers, and the files in memory that ended containers have left.
    let group = groups.pod(&state.identity.uid, QosClass::of(spec)).path();
    let root = Path::new(cgroups::ROOT);
    let or_sum =
        |of_group: Option<u64>| of_group.map_or_else(|| containers.iter().map(|found| found.used).sum(), signed);
    Some(PodUse {
        uid: state.identity.uid.clone(),
        priority: priority(pod),
        is_critical: is_critical(pod),
        used: match signal {
            Signal::MemoryAvailable => or_sum(trireme_stats::memory_of_group(root, &group)),
            Signal::PidAvailable => or_sum(trireme_stats::threads_of_group(root, &group)),
            Signal::NodefsAvailable | Signal::ImagefsAvailable => signed(on_disk.bytes),
            Signal::NodefsInodesFree | Signal::ImagefsInodesFree => signed(on_disk.inodes),
        },
        requested: requested(&resources::requests(spec)),
        containers,
    })
}
