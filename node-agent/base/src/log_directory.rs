//! Directory of the containers' logs, which log collectors know as `/var/log`, with the kubelet's names below it.
//!
//! Public manifests of collectors mount `/var/log`, or `pods` and `containers` in it, into their pods. Each agent of a machine has
//! a directory of its own: what a pod mounts under these names is there.

use crate::paths::{UnsafePath, join_component, log_file_name, remove_tree};
use crate::pod_spec::PodIdentity;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Name of the directory in pods.
const STANDARD: &str = "/var/log";
/// Directory with the logs of each pod.
const PODS: &str = "pods";
/// Directory with a link to each log.
const CONTAINERS: &str = "containers";
/// Longest name of a file, in bytes.
const NAME_MAX_BYTES: usize = 255;
/// Collectors may run as other users.
const DIRECTORY_MODE: u32 = 0o755;

/// The directory of one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirectory {
    root: PathBuf,
}

impl LogDirectory {
    pub fn new(root: PathBuf) -> Self {
        Self { root }
    }

    /// Creates the directory. `is_isolated` is true if pods have their own mounts.
    pub fn create(&self, is_isolated: bool) -> io::Result<()> {
        for name in [PODS, CONTAINERS] {
            make_open_directory(&self.root.join(name))?;
            // In a pod that mounts the host's `/var/log`, these directories are mounted over those with the same names.
            if is_isolated && let Err(error) = make_open_directory(&Path::new(STANDARD).join(name)) {
                tracing::debug!(name, %error, "log collectors cannot mount {STANDARD} as a whole");
            }
        }
        Ok(())
    }

    /// Moves the logs of pods that earlier agents have started to their places.
    pub fn adopt<'a>(&self, pods: impl Iterator<Item = &'a PodIdentity>) {
        for pod in pods {
            if let Err(error) = self.adopt_one(pod) {
                tracing::warn!(%pod, %error, "cannot move the pod's logs to their place");
            }
        }
    }

    fn adopt_one(&self, pod: &PodIdentity) -> io::Result<()> {
        let earlier = self.earlier_of_pod(pod)?;
        if !std::fs::symlink_metadata(&earlier).is_ok_and(|found| found.is_dir()) {
            return Ok(());
        }
        let logs = self.of_pod(pod).map_err(io::Error::other)?;
        std::fs::rename(&earlier, &logs)?;
        // The runtime goes on opening the logs of running containers by their earlier names.
        std::os::unix::fs::symlink(logs, earlier)
    }

    /// Returns the directory that earlier agents had for the logs of a pod.
    fn earlier_of_pod(&self, pod: &PodIdentity) -> io::Result<PathBuf> {
        join_component(&self.root, &pod.uid).map_err(io::Error::other)
    }

    /// Returns the directory with the logs of a pod.
    pub fn of_pod(&self, pod: &PodIdentity) -> Result<PathBuf, UnsafePath> {
        // The uid tells pods apart whose long names are cut.
        let room = NAME_MAX_BYTES.saturating_sub(pod.namespace.len() + pod.uid.len() + "__".len());
        let name = cut(&pod.name, room);
        join_component(&self.root.join(PODS), &format!("{}_{name}_{}", pod.namespace, pod.uid))
    }

    /// Returns the log file of one run of a container.
    pub fn of_container(&self, pod: &PodIdentity, name: &str, attempt: u32) -> Result<PathBuf, UnsafePath> {
        Ok(join_component(&self.of_pod(pod)?, name)?.join(log_file_name(attempt)))
    }

    /// Makes the link by which collectors find the log of a run. It is relative, so that it leads there in their pods, too.
    pub fn link(&self, pod: &PodIdentity, (name, attempt): (&str, u32), id: &str) -> io::Result<()> {
        let log = self.of_container(pod, name, attempt).map_err(io::Error::other)?;
        let below = log.strip_prefix(&self.root).map_err(io::Error::other)?;
        let rest = format!("_{}_{name}-{id}.log", pod.namespace);
        let link = format!("{}{rest}", cut(&pod.name, NAME_MAX_BYTES.saturating_sub(rest.len())));
        let link = join_component(&self.root.join(CONTAINERS), &link).map_err(io::Error::other)?;
        match std::os::unix::fs::symlink(Path::new("..").join(below), link) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => Ok(()),
        }
    }

    /// Removes the links to a log.
    pub fn unlink(&self, log: &Path) {
        for entry in std::fs::read_dir(self.root.join(CONTAINERS))
            .into_iter()
            .flatten()
            .flatten()
        {
            let link = entry.path();
            let target = std::fs::read_link(&link).unwrap_or_default();
            let target = target.strip_prefix("..").map(|below| self.root.join(below));
            if target.is_ok_and(|target| target.starts_with(log)) {
                // A link without its log is harmless.
                let _ = std::fs::remove_file(link);
            }
        }
    }

    /// Removes the logs of a pod.
    pub fn remove(&self, pod: &PodIdentity) -> io::Result<()> {
        let logs = self.of_pod(pod).map_err(io::Error::other)?;
        self.unlink(&logs);
        let earlier = self.earlier_of_pod(pod)?;
        if std::fs::read_link(&earlier).is_ok_and(|target| target == logs) {
            std::fs::remove_file(earlier)?;
        }
        remove_tree(&logs)
    }

    /// Returns the place of a host path that a pod mounts. Other paths stay unchanged.
    pub fn on_host(&self, path: &Path) -> PathBuf {
        let below = path.strip_prefix(STANDARD).ok();
        let own = below.filter(|below| below.starts_with(PODS) || below.starts_with(CONTAINERS));
        own.map_or_else(|| path.to_owned(), |below| self.root.join(below))
    }

    /// Returns the directories that a pod sees in a host path that it mounts: their names there, and their places on the host.
    pub fn seen_in(&self, path: &Path) -> Vec<(&'static str, PathBuf)> {
        if path != Path::new(STANDARD) || self.root == path {
            return Vec::new();
        }
        [PODS, CONTAINERS].map(|name| (name, self.root.join(name))).to_vec()
    }
}

/// Returns the first bytes of a name.
fn cut(name: &str, bytes: usize) -> &str {
    name.get(..bytes).unwrap_or(name)
}

fn make_open_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    std::fs::create_dir_all(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(DIRECTORY_MODE))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(name: &str) -> PodIdentity {
        PodIdentity {
            namespace: "shop".to_owned(),
            name: name.to_owned(),
            uid: "u1".to_owned(),
        }
    }

    #[test]
    fn collectors_find_logs_by_the_kubelets_names() {
        let directory = tempfile::tempdir().unwrap();
        let logs = LogDirectory::new(directory.path().to_owned());
        logs.create(false).unwrap();
        let log = logs.of_container(&pod("web"), "main", 2).unwrap();
        assert_eq!(log, directory.path().join("pods/shop_web_u1/main/2.log"));
        std::fs::create_dir_all(log.parent().unwrap()).unwrap();
        std::fs::write(&log, "line\n").unwrap();
        for _ in 0..2 {
            logs.link(&pod("web"), ("main", 2), "c1").unwrap();
        }
        let link = directory.path().join("containers/web_shop_main-c1.log");
        assert_eq!(std::fs::read_to_string(&link).unwrap(), "line\n");
        logs.link(&pod("other"), ("main", 0), "c2").unwrap();
        logs.remove(&pod("web")).unwrap();
        logs.remove(&pod("web")).unwrap();
        let left = std::fs::read_dir(directory.path().join("containers")).unwrap();
        let left: Vec<_> = left.map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["other_shop_main-c2.log"]);
        assert!(!log.exists());
    }

    #[test]
    fn logs_of_earlier_agents_are_found_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let logs = LogDirectory::new(directory.path().to_owned());
        logs.create(false).unwrap();
        let earlier = directory.path().join("u1/main/0.log");
        std::fs::create_dir_all(earlier.parent().unwrap()).unwrap();
        std::fs::write(&earlier, "line\n").unwrap();
        for _ in 0..2 {
            logs.adopt([pod("web")].iter());
            let log = logs.of_container(&pod("web"), "main", 0).unwrap();
            assert_eq!(std::fs::read_to_string(log).unwrap(), "line\n");
            assert!(earlier.exists(), "the runtime still opens it");
        }
        logs.remove(&pod("web")).unwrap();
        let mut left: Vec<_> = std::fs::read_dir(directory.path()).unwrap().collect();
        left.retain(|entry| !entry.as_ref().unwrap().path().is_dir());
        assert!(left.is_empty() && !earlier.exists(), "{left:?}");
    }

    #[test]
    fn names_stay_short_enough_and_in_their_directory() {
        let directory = tempfile::tempdir().unwrap();
        let logs = LogDirectory::new(directory.path().to_owned());
        logs.create(false).unwrap();
        let long = pod(&"x".repeat(253));
        let own = logs.of_pod(&long).unwrap();
        assert_eq!(own.file_name().unwrap().len(), NAME_MAX_BYTES);
        std::fs::create_dir(&own).unwrap();
        logs.link(&long, ("main", 0), "c1").unwrap();
        assert!(logs.of_pod(&pod("../web")).is_err());
        assert!(logs.of_container(&pod("web"), "..", 0).is_err());
    }

    #[test]
    fn pods_see_the_agents_logs_under_the_standard_name() {
        let logs = LogDirectory::new(PathBuf::from("/data/logs"));
        for (in_pods, on_host) in [
            ("/var/log/pods", "/data/logs/pods"),
            ("/var/log/containers/x.log", "/data/logs/containers/x.log"),
            ("/var/log/podsy", "/var/log/podsy"),
            ("/var/log", "/var/log"),
            ("/dev", "/dev"),
        ] {
            assert_eq!(logs.on_host(Path::new(in_pods)), PathBuf::from(on_host));
        }
        let seen = logs.seen_in(Path::new("/var/log/"));
        assert_eq!(seen[0], ("pods", PathBuf::from("/data/logs/pods")));
        assert!(logs.seen_in(Path::new("/var")).is_empty());
        let standard = LogDirectory::new(PathBuf::from(STANDARD));
        assert!(standard.seen_in(Path::new(STANDARD)).is_empty());
    }
}
