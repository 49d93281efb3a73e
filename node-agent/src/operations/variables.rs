//! Resolves the variables of a container that starts: also those of services, and those that init containers have written to files.

use super::{OperationContext, Order, OrderFailure, failure};
use crate::operations::service_env;
use rustix::fs::{Mode, OFlags, ResolveFlags};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::sync::Arc;
use trireme_network::state::SharedNetwork;
use trireme_node_base::limits;
use trireme_node_base::paths::{join_component, open_shared};
use trireme_node_base::pod_spec::spec_of;
use trireme_node_base::resources::is_static;
use trireme_pod::env::{Budget, ConfigProblem, Context, StartVariables};
use trireme_pod::env_file;
use trireme_pod::env_file::EnvFiles;
use trireme_pod::spec::{Words, debug_containers, mount_path};
use trireme_proto::api::core::v1::{Container, FileKeySelector, Pod};
use trireme_runtime::{ContainerConfig, json_bytes};

/// Returns the files that a container's variables refer to.
fn selectors(container: &Container) -> Vec<FileKeySelector> {
    let sources = container.env.iter().filter_map(|variable| variable.value_from.as_ref());
    sources.filter_map(|source| source.file_key_ref.clone()).collect()
}

impl OperationContext {
    /// Gives the container its final environment, command line and subPaths. `image_bytes` is the size of the image's own
    /// variables and command.
    pub(super) async fn resolve_variables(
        &self,
        order: &Order,
        image_bytes: usize,
        config: &mut ContainerConfig,
    ) -> Result<(), OrderFailure> {
        let Some(pod) = &order.pod else { return Ok(()) };
        let debugger = debug_containers(spec_of(pod)).find(|container| container.name == config.name);
        let Some(container) = order.container(&config.name).or(debugger.as_ref()) else {
            return Ok(());
        };
        let refused = |message: String| failure("CreateContainerConfigError", message);
        let directory = self.layout.pod(&order.identity.uid);
        let (network, namespace) = (self.network_for(pod).await, order.identity.namespace.clone());
        let (pod, node, container) = (Arc::clone(pod), Arc::clone(&self.node), container.clone());
        let (latest, addresses) = (order.references.clone(), order.pod_addresses.clone());
        let mut resolved = config.clone();
        let work = self.permits.compute(&order.identity.namespace, move || {
            let wanted = selectors(&container);
            let files = if wanted.is_empty() {
                EnvFiles::new()
            } else {
                let directory = directory.map_err(|error| ConfigProblem(error.to_string()))?;
                read_all(&directory.join("volumes"), wanted)?
            };
            let has_links = spec_of(&pod).enable_service_links.unwrap_or(true);
            let services = network.map(|network| service_env::variables(&network.read(), &namespace, has_links));
            let services = services.unwrap_or_default();
            let references = Arc::clone(&latest.borrow());
            let context = Context {
                pod: &pod,
                references: &references,
                node: &node,
                pod_addresses: node.addresses_of(&pod, &addresses),
                at_start: Some(&StartVariables { services, files }),
            };
            apply(&context, &container, image_bytes, &mut resolved).map(|()| resolved)
        });
        let resolved = work.await.map_err(|error| refused(error.to_string()))?;
        *config = resolved.map_err(|problem| refused(problem.0))?;
        Ok(())
    }

    /// Returns the state with the services; `None` if pods cannot reach them.
    async fn network_for(&self, pod: &Pod) -> Option<SharedNetwork> {
        if !self.has_pod_network() {
            return None;
        }
        // A container can restart just after the agent. Static pods can run without a cluster.
        if !is_static(pod) {
            self.await_network().await;
        }
        Some(self.network.clone())
    }
}

fn apply(
    context: &Context<'_>,
    container: &Container,
    image_bytes: usize,
    config: &mut ContainerConfig,
) -> Result<(), ConfigProblem> {
    let words = Words::of(context, container, &mut Budget::of_words())?;
    let spec = spec_of(context.pod);
    let containers = spec.containers.len() + spec.init_containers.len() + spec.ephemeral_containers.len();
    let variables = words.env.iter().flat_map(|(name, value)| [name, value]);
    let texts = variables.chain(&words.command).chain(&words.args);
    let bytes = image_bytes + texts.map(String::as_str).map(json_bytes).sum::<usize>();
    check_size(bytes, containers, config.resources.memory_limit_bytes)?;
    let expressions = container.volume_mounts.iter();
    for mount in expressions.filter(|mount| !mount.sub_path_expr.is_empty()) {
        let sub_path = words.sub_path(mount)?;
        let mut mounts = config.mounts.iter_mut();
        if let Some(seen) = mounts.find(|seen| seen.container_path == mount_path(mount)) {
            seen.sub_path = sub_path;
        }
    }
    (config.env, config.command, config.args) = (words.env, words.command, words.args);
    Ok(())
}

/// Limits the words of one of a pod's `containers`. The runtime copies them for each start, hook and probe, outside the pod's limit.
fn check_size(bytes: usize, containers: usize, memory_limit_bytes: i64) -> Result<(), ConfigProblem> {
    let share = limits::EXPANDED_WORDS_MAX_BYTES / containers.max(1);
    let limit = usize::try_from(memory_limit_bytes).ok().filter(|limit| *limit > 0);
    let most = limit.map_or(share, |limit| share.min(limit / limits::MEMORY_PER_BYTE_OF_WORDS));
    if bytes <= most {
        return Ok(());
    }
    let remedy = if most < share {
        "raise the memory limit"
    } else {
        "put large values into a volume"
    };
    Err(ConfigProblem(format!(
        "the variables and the command take {bytes} bytes with those of the image, but only {most} fit; {remedy}, or turn off enableServiceLinks"
    )))
}

fn read_all(volumes: &Path, wanted: Vec<FileKeySelector>) -> Result<EnvFiles, ConfigProblem> {
    let mut budget = Budget::new("the files of the variables", limits::ENV_FILES_MAX_BYTES);
    let mut files = EnvFiles::new();
    for file in wanted {
        let volume = join_component(volumes, &file.volume_name).map_err(io::Error::other);
        let bytes = volume.and_then(|volume| read_beneath(&volume, &file.path));
        budget.spend(bytes.as_ref().map_or(0, Vec::len).max(limits::ENV_FILE_MIN_BYTES))?;
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).map_err(io::Error::other));
        let text = text.map_err(|error| format!("failed to open environment variable file {:?}: {error}", file.path));
        // A container can replace the file at any time, so only the text that was counted is parsed.
        let lookup = text.map(|text| env_file::find(&text, &file.key));
        files.insert((file.volume_name, file.path, file.key), lookup);
    }
    Ok(files)
}

/// Reads a file in a volume. Containers can have put links there, which must not lead out of it.
fn read_beneath(volume: &Path, path: &str) -> io::Result<Vec<u8>> {
    let directory = File::open(volume)?;
    let inside = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    // The type comes first: a container can make a device, and opening a watchdog reboots the machine.
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let found = File::from(rustix::fs::openat2(&directory, path, flags, Mode::empty(), inside)?);
    if !found.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let file = open_shared(Path::new(&format!("/proc/self/fd/{}", found.as_raw_fd())))?;
    let mut bytes = Vec::new();
    file.take(limits::ENV_FILE_MAX_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn words_must_fit_the_memory_limit_and_the_share_of_the_pod() {
        let [plain, escaped] = ["a", "<"].map(|letter| json_bytes(&letter.repeat(500_000)));
        check_size(plain, 10, 32 << 20).unwrap();
        check_size(escaped, 1, 0).unwrap();
        check_size(escaped, 1, 32 << 20).unwrap_err();
        check_size(escaped, 10, 0).unwrap_err();
    }

    #[test]
    fn only_files_of_the_volume_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let volume = directory.path().join("shared");
        std::fs::create_dir_all(volume.join("sub")).unwrap();
        std::fs::write(volume.join("sub/env"), "A='one'").unwrap();
        std::fs::write(directory.path().join("secret"), "A='of the host'").unwrap();
        symlink("sub/env", volume.join("inner")).unwrap();
        symlink("../secret", volume.join("outer")).unwrap();
        let wanted = ["sub/env", "inner", "outer", "../secret", "sub", "absent"].map(|path| FileKeySelector {
            volume_name: "shared".to_owned(),
            path: path.to_owned(),
            key: "A".to_owned(),
            ..FileKeySelector::default()
        });
        let files = read_all(directory.path(), wanted.to_vec()).unwrap();
        let read = |path: &str| &files[&("shared".to_owned(), path.to_owned(), "A".to_owned())];
        assert_eq!(["sub/env", "inner"].map(read), [&Ok(Ok(Some("one".to_owned()))); 2]);
        for path in ["outer", "../secret", "sub", "absent"] {
            assert!(read(path).is_err(), "{path}");
        }
    }

    /// A socket stands in for a device: any user can make one, and opening it gives an error of its own.
    #[test]
    fn a_special_file_is_not_opened() {
        let directory = tempfile::tempdir().unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(directory.path().join("env")).unwrap();
        let error = read_beneath(directory.path(), "env").unwrap_err();
        assert_eq!(error.to_string(), "it is not a regular file");
    }

    #[test]
    fn a_file_counts_for_each_variable_even_if_it_is_no_text() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("shared")).unwrap();
        std::fs::write(
            directory.path().join("shared/env"),
            vec![0xff; limits::ENV_FILES_MAX_BYTES / 32],
        )
        .unwrap();
        let file = FileKeySelector {
            volume_name: "shared".to_owned(),
            path: "env".to_owned(),
            ..FileKeySelector::default()
        };
        assert!(read_all(directory.path(), vec![file.clone(); 32]).is_ok());
        assert!(read_all(directory.path(), vec![file; 33]).is_err());
        let most = limits::ENV_FILES_MAX_BYTES / limits::ENV_FILE_MIN_BYTES;
        let read_absent = |count| read_all(directory.path(), vec![FileKeySelector::default(); count]);
        assert!(read_absent(most).is_ok() && read_absent(most + 1).is_err());
    }
}
