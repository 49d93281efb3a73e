//! Starts and stops containers, with their postStart and preStop hooks.

use super::permits::{Permit, Uninterrupted};
use super::{OperationContext, Order, OrderFailure, failure, of_runtime};
use crate::hooks;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_image::ImageUser;
use trireme_node_base::events::PodEvent;
use trireme_node_base::limits;
use trireme_node_base::mounts::is_mount_point;
use trireme_node_base::paths::blocking;
use trireme_node_base::pod_spec::{all_containers, is_sidecar, spec_of};
use trireme_pod::machine::grace_seconds;
use trireme_pod::volumes::Place;
use trireme_pod::volumes::nfs::NfsMount;
use trireme_pod::{CREATE_CONTAINER_ERROR, hosts};
use trireme_proto::api::core::v1::{Container, LifecycleHandler, SeLinuxOptions};
use trireme_runtime::{ContainerConfig, ImageDetails, SandboxConfig, Security, SecurityProfile};
use trireme_volume::local_disk;
use trireme_volume::plugins::devices::DeviceError;

/// Reason for which the node ends a pod that it had accepted too early.
pub(crate) const UNEXPECTED_ADMISSION_ERROR: &str = "UnexpectedAdmissionError";
/// Reason of a start that has not found its image.
pub(crate) const IMAGE_INSPECT_ERROR: &str = "ImageInspectError";
/// Reason of a start that has found a volume unmounted.
pub(crate) const VOLUME_NOT_MOUNTED: &str = "VolumeNotMounted";

/// A container that may be stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Target {
    /// Name in the pod.
    pub(crate) name: String,
    /// Failed probe, if the container is stopped because of it.
    pub(crate) failed_probe: Option<&'static str>,
    /// It restarts to get other resources.
    pub(crate) is_resized: bool,
    /// Its stop was already started by an earlier order, so its hook has run.
    pub(crate) is_ending: bool,
}

/// Containers that may be stopped, by the runtime's id.
pub(crate) type Targets = BTreeMap<String, Target>;

impl Order {
    pub(super) fn container(&self, name: &str) -> Option<&Container> {
        let spec = spec_of(self.pod.as_deref()?);
        let mut all = all_containers(spec);
        all.find(|container| container.name == name)
    }

    /// Position of a container in the stop order: ordinary containers first and together, then the sidecars one by one,
    /// in reverse order. So each container has its sidecars for as long as it runs.
    fn turn_to_end(&self, name: &str) -> usize {
        let init_containers = self.pod.iter().flat_map(|pod| &spec_of(pod).init_containers);
        let sidecars: Vec<&Container> = init_containers.filter(|container| is_sidecar(container)).collect();
        let place = sidecars.iter().rev().position(|sidecar| sidecar.name == name);
        place.map_or(0, |place| place + 1)
    }
}

impl OperationContext {
    /// Creates and starts a container.
    pub(super) async fn run_container(
        &self,
        order: &Order,
        sandbox_id: &str,
        sandbox: &SandboxConfig,
        mut container: ContainerConfig,
        permit: Permit,
    ) -> Result<(), OrderFailure> {
        let (name, attempt) = (container.name.clone(), container.attempt);
        let resolved = async {
            self.await_policies(order).await?;
            self.require_volumes(&container).await?;
            self.require_mounts(order, &container).await?;
            let image = self.resolve_image(order, &mut container).await?;
            self.tell_missing_isolation(order, &container);
            self.tell_missing_labels(order, &name);
            self.resolve_variables(order, image.words_bytes, &mut container).await?;
            self.resolve_sub_paths(order, container).await
        };
        let mut container = match resolved.await {
            Ok(resolved) => resolved,
            Err(failure) => return Err(self.not_created(order, &name, failure).await),
        };
        let made = async {
            self.write_hosts_file(order, &container)?;
            self.make_mount_places(order, &container).await?;
            self.provide_devices(order, &mut container).await?;
            let uninterrupted = self.permits.uninterrupted().await;
            let created = self.runtime.create_container(sandbox_id, sandbox, &container).await;
            Ok((created.map_err(of_runtime(CREATE_CONTAINER_ERROR))?, uninterrupted))
        };
        let (id, uninterrupted) = match made.await {
            Ok(made) => made,
            Err(failure) => return Err(self.not_created(order, &name, failure).await),
        };
        let message = format!("Created container: {name}");
        self.tell_of(order, &name, PodEvent::normal("Created", message));
        if let Err(error) = self.layout.logs().link(&order.identity, (&name, attempt), &id) {
            tracing::warn!(pod = %order.identity, %error, "log collectors will not find the container's log");
        }
        self.start_container(order, &id, &name, permit, uninterrupted).await
    }

    pub(super) async fn kill_containers(&self, order: &Order, ids: &[String]) -> Result<(), OrderFailure> {
        let Some(groups) = &self.groups else { return Ok(()) };
        let killed = groups.kill_containers(&order.identity.uid, ids).await;
        killed.map_err(|error| failure("KillContainerError", error.to_string()))
    }

    /// Fails if a local volume has lost its directory since the pod's start. The runtime would make an empty one.
    async fn require_volumes(&self, container: &ContainerConfig) -> Result<(), OrderFailure> {
        let volumes = self.layout.volumes();
        for mount in container
            .mounts
            .iter()
            .filter(|mount| mount.host_path.parent() == Some(&volumes))
        {
            let directory = mount.host_path.clone();
            let checked = blocking(move || trireme_volume::persistent::is_made(&directory)).await;
            checked.map_err(|error| failure("CreateContainerConfigError", error.to_string()))?;
        }
        Ok(())
    }

    /// Fails if a volume of a driver, an NFS export or a claim's disk is not mounted. The container would write to the node's disk.
    /// Records the disks of the container's `local` volumes for later starts.
    async fn require_mounts(&self, order: &Order, container: &ContainerConfig) -> Result<(), OrderFailure> {
        let Some(pod) = order.pod.clone().filter(|_| !container.mounts.is_empty()) else {
            return Ok(());
        };
        let (identity, references) = (order.identity.clone(), order.references());
        let (plugins, layout) = (self.plugins.clone(), self.layout.clone());
        let names = container.mounts.iter().map(|mount| mount.volume.clone());
        let mounted: BTreeSet<String> = names.collect();
        let bare = blocking(move || {
            let mounts = all_containers(spec_of(&pod)).flat_map(|container| &container.volume_mounts);
            let shared = mounts.filter(|mount| mount.mount_propagation.as_deref() == Some("Bidirectional"));
            let shared: BTreeSet<&String> = shared.map(|mount| &mount.name).collect();
            let mut bare = plugins.volumes.unserved(&pod, &identity, &references);
            let volumes = spec_of(&pod).volumes.iter();
            for volume in volumes.filter(|volume| mounted.contains(&volume.name)) {
                let name = &volume.name;
                let export = NfsMount::of(&references, &layout, &identity, volume).map(Place::Nfs);
                let Some(place) =
                    export.or_else(|| trireme_volume::claimed_place(&references, &layout, &identity, volume))
                else {
                    continue;
                };
                let is_usable = match &place {
                    place if trireme_volume::is_missing(place) => Ok(false),
                    Place::Nfs(export) => is_mount_point(&export.path),
                    Place::Local(directory) => {
                        let pod_directory = layout.pod(&identity.uid).map_err(io::Error::other)?;
                        local_disk::check_and_record(&pod_directory, name, directory, shared.contains(name))
                    }
                    _ => Ok(true),
                };
                let unknown = |error| io::Error::other(format!("cannot check the mount of volume {name:?}: {error}"));
                if !is_usable.map_err(unknown)? {
                    bare.push(place.path().to_owned());
                }
            }
            Ok(bare)
        });
        let bare = bare
            .await
            .map_err(|error| failure("CreateContainerConfigError", error.to_string()))?;
        match container.mounts.iter().find(|mount| bare.contains(&mount.host_path)) {
            Some(mount) => Err(failure(
                VOLUME_NOT_MOUNTED,
                format!("volume {:?} is not mounted", mount.volume),
            )),
            None => Ok(()),
        }
    }

    /// Cleans up after a container that could not be created, and reports the failure.
    async fn not_created(&self, order: &Order, name: &str, failure: OrderFailure) -> OrderFailure {
        self.release_sub_paths(order, name).await;
        let message = format!("Error: {}", failure.message);
        self.tell_of(order, name, PodEvent::warning("Failed", message));
        failure
    }

    /// Gives the container the devices that it asks for.
    async fn provide_devices(&self, order: &Order, container: &mut ContainerConfig) -> Result<(), OrderFailure> {
        let (Some(pod), Some(wanted)) = (order.pod.as_deref(), order.container(&container.name)) else {
            return Ok(());
        };
        let references = order.references();
        let claimed = self
            .plugins
            .claims
            .provide(&order.identity, (pod, wanted), &references, container);
        claimed
            .await
            .map_err(|message| failure("FailedPrepareDynamicResources", message))?;
        let devices = &self.plugins.devices;
        let provided = devices.provide(&order.identity, (pod, wanted), container).await;
        provided.map_err(|error| {
            let reason = match error {
                DeviceError::Refused(_) => UNEXPECTED_ADMISSION_ERROR,
                DeviceError::Unready(_) => "CreateContainerConfigError",
            };
            failure(reason, error.to_string())
        })
    }

    /// Waits until the pod's network policies are in force: its first packet must already obey them.
    async fn await_policies(&self, order: &Order) -> Result<(), OrderFailure> {
        let Some(pod) = order.pod.as_deref().filter(|pod| !spec_of(pod).host_network) else {
            return Ok(());
        };
        // A resource version is the store's revision at which the object changed last.
        let meta = pod.metadata.as_ref();
        let revision = meta.and_then(|meta| meta.resource_version.parse().ok()).unwrap_or(0);
        let standing = self
            .policies
            .wait(&order.identity.uid, &order.pod_addresses, revision)
            .await;
        standing.map_err(|error| failure("NetworkPolicyNotReady", error.to_string()))
    }

    /// Binds a container to the image that has the name now, and checks that image's user. Returns the image's details.
    async fn resolve_image(
        &self,
        order: &Order,
        container: &mut ContainerConfig,
    ) -> Result<ImageDetails, OrderFailure> {
        let image = self.runtime.image(&container.image).await;
        let Some(image) = image.map_err(of_runtime(IMAGE_INSPECT_ERROR))? else {
            let message = format!("image {:?} is missing", container.image);
            return Err(failure(IMAGE_INSPECT_ERROR, message));
        };
        Self::check_user(order, container, &image.user)?;
        let details = self.runtime.image_details(&image.id).await;
        let details = details.map_err(of_runtime(IMAGE_INSPECT_ERROR))?;
        self.name_user(&mut container.security, image.user, &details);
        container.image_id = Some(image.id);
        Ok(details)
    }

    /// Refuses a container that must not run as root but would. If the pod sets no user, the image does.
    fn check_user(order: &Order, container: &ContainerConfig, of_image: &ImageUser) -> Result<(), OrderFailure> {
        if !container.security.run_as_non_root || container.security.run_as_user.is_some() {
            return Ok(());
        }
        let problem = match of_image {
            ImageUser::Id(0) => "image will run as root".to_owned(),
            ImageUser::Id(id) if (1..=i64::from(i32::MAX)).contains(id) => return Ok(()),
            // Some runtimes keep the lower 32 bits, which can be root's id (CVE-2024-40635).
            ImageUser::Id(id) => format!("image has an invalid user id ({id})"),
            ImageUser::Name(user) => format!("image has non-numeric user ({user}), cannot verify user is non-root"),
        };
        let message = format!(
            "container has runAsNonRoot and {problem} (pod: {}, container: {})",
            order.identity, container.name
        );
        Err(failure("CreateContainerConfigError", message))
    }

    /// Names the image's user for a container that sets none. Runtimes refuse a group without a user, and containerd 1.6.20
    /// would give the container root's supplementary groups.
    fn name_user(&self, security: &mut Security, of_image: ImageUser, details: &ImageDetails) {
        if security.run_as_user.is_some() || !self.node.isolates_files() {
            return;
        }
        match of_image {
            ImageUser::Id(id) if security.run_as_group.is_some() => security.run_as_user = Some(id),
            ImageUser::Name(name) => security.run_as_user_name = name,
            ImageUser::Id(0) => {}
            // An id alone would replace the group of an image with `USER 7:8`. Only the runtime can resolve a group's name.
            ImageUser::Id(id) => {
                let group = details.user.split_once(':').map(|(_, group)| group.parse::<i64>());
                if let Ok(group) = group.transpose() {
                    (security.run_as_user, security.run_as_group) = (Some(id), group);
                }
            }
        }
    }

    /// Warns that profiles are not applied to plain processes. Most pods ask for the runtime's default profile, so they
    /// run anyway.
    fn tell_missing_isolation(&self, order: &Order, container: &ContainerConfig) {
        if self.node.isolates_files() {
            return;
        }
        let Security { seccomp, app_armor, .. } = &container.security;
        for (field, profile) in [
            ("seccompProfile", Some(seccomp)),
            ("appArmorProfile", app_armor.as_ref()),
        ] {
            if profile == Some(&SecurityProfile::RuntimeDefault) {
                let message = format!("{field} RuntimeDefault is not applied: this node runs plain processes");
                let event = PodEvent::warning("SecurityProfileNotApplied", message);
                self.tell_of(order, &container.name, event);
            }
        }
    }

    /// Warns that SELinux labels are not applied. Many charts name some for hosts that may need them, so the pod runs anyway.
    fn tell_missing_labels(&self, order: &Order, name: &str) {
        let of_container = || {
            order
                .container(name)?
                .security_context
                .as_ref()?
                .se_linux_options
                .as_ref()
        };
        let of_pod = || {
            spec_of(order.pod.as_deref()?)
                .security_context
                .as_ref()?
                .se_linux_options
                .as_ref()
        };
        let options = of_container().or_else(of_pod);
        if options.is_some_and(|options| *options != SeLinuxOptions::default()) {
            let message = "seLinuxOptions is not applied: Trireme sets no SELinux labels".to_owned();
            self.tell_of(order, name, PodEvent::warning("SecurityProfileNotApplied", message));
        }
    }

    async fn resolve_sub_paths(
        &self,
        order: &Order,
        mut container: ContainerConfig,
    ) -> Result<ContainerConfig, OrderFailure> {
        if container
            .mounts
            .iter()
            .all(|mount| mount.sub_path.as_os_str().is_empty())
        {
            return Ok(container);
        }
        let unusable = |error: &dyn std::fmt::Display| {
            let message = format!("a subPath cannot be used: {error}");
            failure("CreateContainerConfigError", message)
        };
        let directory = self.layout.pod(&order.identity.uid);
        let directory = directory.map_err(|error| unusable(&error))?;
        let (is_isolated, watch) = (self.node.isolates_files(), self.sub_paths.clone());
        let resolved = trireme_task::spawn_blocking(move || {
            let resolved = trireme_volume::sub_path::resolve(&mut container, &directory, is_isolated);
            // This thread goes on if the start is aborted.
            watch.wake();
            resolved.map(|()| container)
        });
        let resolved = resolved.await.map_err(|error| unusable(&error))?;
        resolved.map_err(|error| unusable(&error))
    }

    async fn release_sub_paths(&self, order: &Order, name: &str) {
        let mut mounts = order.container(name).into_iter().flat_map(|found| &found.volume_mounts);
        if mounts.all(|mount| mount.sub_path.is_empty() && mount.sub_path_expr.is_empty()) {
            return;
        }
        let Ok(directory) = self.layout.pod(&order.identity.uid) else {
            return;
        };
        let name = name.to_owned();
        let released = trireme_task::spawn_blocking(move || trireme_volume::sub_path::release(&directory, &name));
        if let Ok(Err(error)) = released.await {
            tracing::warn!(pod = %order.identity, %error, "cannot unmount a subPath; it stays until the pod is removed");
        }
    }

    /// Starts a container, then runs its postStart hook.
    pub(super) async fn start_container(
        &self,
        order: &Order,
        id: &str,
        name: &str,
        permit: Permit,
        uninterrupted: Uninterrupted<'_>,
    ) -> Result<(), OrderFailure> {
        let started = self.runtime.start_container(id).await;
        drop(uninterrupted);
        // A start that the runtime's death has cut off can be repeated with the same mounts.
        if started.is_ok() || self.runtime.has_ended(id).await.unwrap_or(false) {
            self.release_sub_paths(order, name).await;
        }
        if let Err(error) = started {
            let message = format!("Error: {}", error.one_line());
            self.tell_of(order, name, PodEvent::warning("Failed", message));
            return Err(of_runtime("RunContainerError")(error));
        }
        // Release the permit: the hook can take long, and other containers may start.
        drop(permit);
        let message = format!("Started container {name}");
        self.tell_of(order, name, PodEvent::normal("Started", message));
        self.run_start_hook(order, id, name).await
    }

    /// Runs the postStart hook of a running container. If it fails, the container is stopped.
    pub(super) async fn run_start_hook(&self, order: &Order, id: &str, name: &str) -> Result<(), OrderFailure> {
        let hook = hook(order, name, |lifecycle| lifecycle.post_start.as_ref());
        let Some((container, handler)) = hook else {
            return Ok(());
        };
        let (runtime, patience) = (self.runtime.as_ref(), limits::POST_START_HOOK_TIMEOUT);
        let ran = hooks::run(runtime, container, id, self.address_of(order), handler, patience).await;
        let Err(said) = ran else { return Ok(()) };
        let message = format!("PostStartHook failed: {said}");
        self.tell_of(order, name, PodEvent::warning("FailedPostStartHook", message.clone()));
        self.tell_of(
            order,
            name,
            PodEvent::normal("Killing", "FailedPostStartHook".to_owned()),
        );
        let seconds = u64::try_from(grace_seconds(order.pod.as_deref())).unwrap_or(0);
        let (grace, began) = (Duration::from_secs(seconds), Instant::now());
        let has_waited = self.run_stop_hook(order, id, name, grace).await;
        self.signal(order, id, grace, has_waited.then_some(began)).await?;
        Err(failure("PostStartHookError", message))
    }

    /// Stops containers in their order. Hooks run in parallel, and all containers share one grace period.
    pub(super) async fn stop_containers(
        &self,
        order: Order,
        ids: Vec<String>,
        grace: Duration,
    ) -> Result<(), OrderFailure> {
        let order = Arc::new(order);
        let mut turns: BTreeMap<usize, Vec<String>> = BTreeMap::new();
        for id in ids {
            let name = order.targets.get(&id).map_or("", |target| &target.name);
            turns.entry(order.turn_to_end(name)).or_default().push(id);
        }
        let mut stops = tokio::task::JoinSet::new();
        let mut before = None;
        for ids in turns.into_values() {
            let ended = CancellationToken::new();
            // Cancelled when the last of them drops it.
            let guard = Arc::new(ended.clone().drop_guard());
            for id in ids {
                let (context, order, guard) = (self.clone(), Arc::clone(&order), Arc::clone(&guard));
                let before = before.clone();
                stops.spawn(trireme_task::boxed(async move {
                    let _guard = guard;
                    context.stop_container(&order, &id, grace, before).await
                }));
            }
            before = Some(ended);
        }
        let mut outcome = Ok(());
        while let Some(stopped) = stops.join_next().await {
            match stopped {
                Ok(Ok(())) => {}
                Ok(Err(error)) => outcome = Err(error),
                Err(error) => outcome = Err(failure("KillContainerError", error.to_string())),
            }
        }
        outcome
    }

    /// Stops one container: first runs its hook, then waits for `before`, which is cancelled when the containers before
    /// it have stopped. Both use the grace period.
    async fn stop_container(
        &self,
        order: &Order,
        id: &str,
        grace: Duration,
        before: Option<CancellationToken>,
    ) -> Result<(), OrderFailure> {
        let target = order.targets.get(id).cloned().unwrap_or_default();
        let name = target.name.as_str();
        let began = Instant::now();
        let mut has_waited = false;
        if !target.is_ending {
            let message = match target.failed_probe {
                Some(probe) => format!("Container {name} failed {probe} probe, will be restarted"),
                None if target.is_resized => format!("Container {name} resize requires restart"),
                None => format!("Stopping container {name}"),
            };
            self.tell_of(order, name, PodEvent::normal("Killing", message));
            has_waited = self.run_stop_hook(order, id, name, grace).await;
        }
        if let Some(before) = before.filter(|_| !grace.is_zero()) {
            has_waited = true;
            // After the grace period, continue anyway.
            let _ = tokio::time::timeout(grace.saturating_sub(began.elapsed()), before.cancelled()).await;
        }
        self.signal(order, id, grace, has_waited.then_some(began)).await
    }

    /// Runs the preStop hook of a container, for at most `grace`. Returns true if there was one to wait for.
    async fn run_stop_hook(&self, order: &Order, id: &str, name: &str, grace: Duration) -> bool {
        let hook = hook(order, name, |lifecycle| lifecycle.pre_stop.as_ref());
        let Some((container, handler)) = hook.filter(|_| !grace.is_zero()) else {
            return false;
        };
        let address = self.address_of(order);
        if let Err(said) = hooks::run(self.runtime.as_ref(), container, id, address, handler, grace).await {
            let message = format!("PreStopHook failed: {said}");
            self.tell_of(order, name, PodEvent::warning("FailedPreStopHook", message));
        }
        true
    }

    /// Sends a container its stop signal, and kills it after the part of `grace` that a wait has left.
    async fn signal(
        &self,
        order: &Order,
        id: &str,
        grace: Duration,
        waiting_since: Option<Instant>,
    ) -> Result<(), OrderFailure> {
        let left = waiting_since.map_or(grace, |since| {
            grace.saturating_sub(since.elapsed()).max(limits::GRACE_AFTER_WAIT_MIN)
        });
        let stopped = self
            .or_kill(order, id, left, self.runtime.stop_container(id, left))
            .await;
        stopped.map_err(of_runtime("KillContainerError"))
    }

    /// Waits for the stop of a container or sandbox. Kills its control group if the runtime takes much longer than `grace`: it can
    /// have frozen its processes, or nested its groups deeper than the runtime follows.
    pub(super) async fn or_kill<E>(
        &self,
        order: &Order,
        id: &str,
        grace: Duration,
        mut stopping: impl Future<Output = Result<(), E>> + Unpin,
    ) -> Result<(), E> {
        let patience = grace.saturating_add(limits::STOP_OVERRUN_MAX + limits::REAP_TIMEOUT);
        let in_time = tokio::time::timeout(patience, &mut stopping).await;
        if let Some(groups) = self.groups.as_ref().filter(|_| !matches!(in_time, Ok(Ok(())))) {
            groups.thaw(&order.identity.uid).await;
        }
        if let Ok(stopped) = in_time {
            return stopped;
        }
        let ids = [id.to_owned()];
        tokio::join!(stopping, self.kill_containers(order, &ids)).0
    }

    /// Writes the pod's hosts file. Changes it in place, because running containers have the file itself mounted.
    fn write_hosts_file(&self, order: &Order, container: &ContainerConfig) -> Result<(), OrderFailure> {
        // Only the path identifies the file: a volume of the pod can have any name, and be a file of the host.
        let directory = self.layout.pod(&order.identity.uid).ok();
        let own = directory.map(|directory| directory.join(hosts::FILE_NAME));
        let mut mounts = container.mounts.iter();
        let mount = mounts.find(|mount| Some(&mount.host_path) == own.as_ref());
        let (Some(mount), Some(pod)) = (mount, &order.pod) else {
            return Ok(());
        };
        let of_host = std::fs::read_to_string(hosts::CONTAINER_PATH).unwrap_or_default();
        let content = hosts::content(pod, &order.pod_addresses, &self.cluster_domain(), &of_host);
        if trireme_volume::holds(&mount.host_path, content.as_bytes()) {
            return Ok(());
        }
        trireme_volume::write_in_place(&mount.host_path, content.as_bytes()).map_err(|error| {
            failure(
                "CreateContainerConfigError",
                format!("cannot write the pod's hosts file: {error}"),
            )
        })
    }

    async fn make_mount_places(&self, order: &Order, container: &ContainerConfig) -> Result<(), OrderFailure> {
        let can_nest = self.node.mounts_volumes() && container.mounts.len() > 1;
        let Some(pod) = order.pod.clone().filter(|_| can_nest) else {
            return Ok(());
        };
        let mounts = container.mounts.clone();
        let made =
            trireme_task::spawn_blocking(move || trireme_volume::nested::make_places(spec_of(&pod), &mounts)).await;
        made.map_err(io::Error::other).and_then(|made| made).map_err(|error| {
            let message = format!("cannot make the place for a volume within another one: {error}");
            failure("CreateContainerConfigError", message)
        })
    }

    /// Returns the pod's address for hooks.
    fn address_of(&self, order: &Order) -> Option<IpAddr> {
        let pod = order.pod.as_deref()?;
        self.node.addresses_of(pod, &order.pod_addresses).first().copied()
    }

    fn tell_of(&self, order: &Order, container: &str, event: PodEvent) {
        let event = event.about(order.pod.as_deref(), container);
        self.events.tell(&order.identity, event);
    }
}

/// Returns a hook with its container.
fn hook<'a>(
    order: &'a Order,
    name: &str,
    choose: impl FnOnce(&'a trireme_proto::api::core::v1::Lifecycle) -> Option<&'a LifecycleHandler>,
) -> Option<(&'a Container, &'a LifecycleHandler)> {
    let container = order.container(name)?;
    Some((container, choose(container.lifecycle.as_ref()?)?))
}

#[cfg(test)]
mod tests;
