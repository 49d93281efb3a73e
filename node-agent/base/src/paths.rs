//! Paths below the agent's data directory.
//!
//! A name from an object or an archive becomes part of a path only if it is a plain path component, or a relative path
//! of such. So nothing outside is read or written.

mod tree;

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Component, Path, PathBuf};

pub use trireme_proto::files::replace_file;

use crate::kubelet_directory::KubeletDirectory;
use crate::log_directory::LogDirectory;

/// A name that is not safe in a path.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{name:?} is not a safe relative path")]
pub struct UnsafePath {
    /// The name.
    pub name: String,
}

/// Joins one plain component to `base`.
///
/// # Errors
/// Fails if `name` is empty, `.` or `..`, or contains a separator or a zero byte.
pub fn join_component(base: &Path, name: &str) -> Result<PathBuf, UnsafePath> {
    let plain = !name.is_empty() && name != "." && name != ".." && !name.contains(['/', '\0']);
    if plain {
        Ok(base.join(name))
    } else {
        Err(UnsafePath { name: name.to_owned() })
    }
}

/// Joins a relative path of plain components to `base`. Drops `./` prefixes.
///
/// # Errors
/// Fails if `relative` is absolute, or contains `..` or a zero byte.
pub fn join_relative(base: &Path, relative: &Path) -> Result<PathBuf, UnsafePath> {
    let refused = || UnsafePath {
        name: relative.display().to_string(),
    };
    let mut joined = base.to_owned();
    for component in relative.components() {
        match component {
            Component::Normal(part) if !part.as_encoded_bytes().contains(&0) => joined.push(part),
            Component::CurDir => {}
            Component::Normal(_) | Component::ParentDir | Component::RootDir | Component::Prefix(_) => {
                return Err(refused());
            }
        }
    }
    Ok(joined)
}

/// Creates a directory and its parents, accessible only to this user.
pub fn make_private_directory(path: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Opens a file that containers can reach, for reading.
pub fn open_shared(path: &Path) -> io::Result<File> {
    without_waiting().read(true).open(path)
}

/// Creates or empties a file that containers can reach.
pub fn create_shared(path: &Path) -> io::Result<File> {
    without_waiting().write(true).create(true).truncate(true).open(path)
}

/// A container can take a lease on its files (`F_SETLEASE`), which would block each `open` for 45 s. These options fail instead.
fn without_waiting() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.custom_flags(nix::fcntl::OFlag::O_NONBLOCK.bits());
    options
}

/// Removes a directory with everything in it. A missing directory is fine.
///
/// # Errors
/// Fails if something is mounted there, because that may be a directory of the host.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    tree::remove(path)
}

/// Returns the directory that names the volumes which were made in `volumes`. It is outside, because that can be another disk.
pub fn volume_marks(volumes: &Path) -> PathBuf {
    volumes.with_extension("used")
}

/// Reads a file of `/proc` about another process. A pod can give its processes, control groups and interfaces names that are not
/// UTF-8, and must not hide them that way.
pub fn read_lossy(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&std::fs::read(path)?).into_owned())
}

/// Works on files outside the worker threads. A panic becomes an error.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    trireme_task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Finds an installed program.
pub fn find_program(name: &str) -> Option<PathBuf> {
    let search = std::env::var_os("PATH").unwrap_or_default();
    // The PATH of a service manager may lack these directories.
    let extra = ["/usr/sbin", "/sbin", "/usr/local/sbin"].map(PathBuf::from);
    let mut directories = std::env::split_paths(&search).chain(extra);
    directories.find_map(|directory| Some(directory.join(name)).filter(|path| path.is_file()))
}

/// The agent's directories.
#[derive(Clone, Debug)]
pub struct Layout {
    root: PathBuf,
    kubelet: KubeletDirectory,
    logs: LogDirectory,
}

impl Layout {
    /// Creates the layout below `root`, which must be absolute, because runtimes use the paths.
    pub fn new(root: PathBuf) -> Self {
        Self {
            kubelet: KubeletDirectory::new(root.join("kubelet")),
            logs: LogDirectory::new(root.join("logs")),
            root,
        }
    }

    /// Moves the directory for plugins, which is below `root` otherwise.
    pub fn with_kubelet_directory(self, directory: PathBuf) -> Self {
        Self {
            kubelet: KubeletDirectory::new(directory),
            ..self
        }
    }

    /// Moves the directory of the containers' logs, which is below `root` otherwise.
    pub fn with_log_directory(self, directory: PathBuf) -> Self {
        Self {
            logs: LogDirectory::new(directory),
            ..self
        }
    }

    /// Returns the place of a host path that a pod mounts. Some directories of a kubelet are the agent's own.
    pub fn on_host(&self, path: &Path) -> PathBuf {
        self.logs.on_host(&self.kubelet.on_host(path))
    }

    /// The containers' logs.
    pub fn logs(&self) -> &LogDirectory {
        &self.logs
    }

    /// Directory for plugins.
    pub fn kubelet(&self) -> &KubeletDirectory {
        &self.kubelet
    }

    /// The data directory itself.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Journals, one file per pod.
    pub fn journal(&self) -> PathBuf {
        self.root.join("journal")
    }

    /// Certificate, key and the list of servers.
    pub fn identity(&self) -> PathBuf {
        self.root.join("identity")
    }

    /// Empty file that exists while stateful pods wait after a restore or a rollback.
    pub fn restore_hold(&self) -> PathBuf {
        self.root.join("restore-hold")
    }

    /// Secret that identifies this installation of the agent.
    pub fn installation(&self) -> PathBuf {
        self.root.join("installation")
    }

    /// Directories of persistent volumes.
    pub fn volumes(&self) -> PathBuf {
        self.root.join("volumes")
    }

    /// Credentials with which images were pulled, as digests.
    pub fn pull_records(&self) -> PathBuf {
        self.root.join("image-pulls.json")
    }

    /// Image archives that users are sending. Nothing in it outlives the agent.
    pub fn arriving_images(&self) -> PathBuf {
        self.root.join("arriving-images")
    }

    /// FIFOs of commands, with a runtime that the agent has not started.
    pub fn fifos(&self) -> PathBuf {
        self.root.join("fifos")
    }

    /// Mounts of images that are being checked, with a runtime that the agent has not started.
    pub fn image_checks(&self) -> PathBuf {
        self.root.join("image-checks")
    }

    /// File with the name under which the last agent ran containers.
    pub fn instance(&self) -> PathBuf {
        self.root.join("instance")
    }

    /// The process runtime's images, sandboxes and containers.
    pub fn process_runtime(&self) -> PathBuf {
        self.root.join("process")
    }

    /// File that tells the network plugin about the node.
    pub fn pod_network(&self) -> PathBuf {
        self.root.join("pod-network.json")
    }

    /// Configuration, data and network state of the agent's containerd.
    pub fn containerd(&self) -> PathBuf {
        self.root.join("containerd")
    }

    /// Directories of all pods.
    pub fn pods(&self) -> PathBuf {
        self.root.join("pods")
    }

    /// A pod's volumes and other files.
    ///
    /// # Errors
    /// Fails if the uid is not a plain file name.
    pub fn pod(&self, uid: &str) -> Result<PathBuf, UnsafePath> {
        join_component(&self.pods(), uid)
    }

    /// The termination message of a container's run. Fails like [`pod`](Self::pod).
    pub fn termination_file(&self, uid: &str, container: &str, attempt: u32) -> Result<PathBuf, UnsafePath> {
        let directory = join_component(&self.pod(uid)?.join(TERMINATION_DIRECTORY), container)?;
        Ok(directory.join(attempt.to_string()))
    }
}

/// Directory in a pod's directory with the termination messages, by container.
pub const TERMINATION_DIRECTORY: &str = "termination";

/// Returns the name of a run's log file.
pub fn log_file_name(attempt: u32) -> String {
    format!("{attempt}.log")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_files_are_opened_without_waiting() {
        // A pipe without a partner blocks `open` as a lease does.
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        assert!(create_shared(&pipe).is_err());
        assert!(open_shared(&pipe).is_ok());
    }

    #[test]
    fn only_plain_components_join() {
        let base = Path::new("/data");
        assert_eq!(join_component(base, "a.b"), Ok(PathBuf::from("/data/a.b")));
        for bad in ["", ".", "..", "a/b", "/etc", "a\0b"] {
            assert!(join_component(base, bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn relative_paths_stay_below_the_base() {
        let base = Path::new("/data");
        assert_eq!(join_relative(base, Path::new("./a/b")), Ok(PathBuf::from("/data/a/b")));
        for bad in ["../a", "a/../../b", "/etc/passwd", "a/.."] {
            assert!(join_relative(base, Path::new(bad)).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_durable_write_replaces_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        replace_file(&path, b"one", 0o600).unwrap();
        replace_file(&path, b"two", 0o600).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"two");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
