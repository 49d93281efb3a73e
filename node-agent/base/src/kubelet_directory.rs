//! Directory that storage drivers and device plugins know as the kubelet's, `/var/lib/kubelet`.
//!
//! The public manifests of drivers and plugins mount parts of it into their pods under this name. Each agent of a machine has a
//! directory of its own: mounts from below [`STANDARD`] show it, and drivers in such pods get paths below [`STANDARD`].

use crate::paths::{UnsafePath, join_component};
use sha2::{Digest as _, Sha256};
use std::io;
use std::path::{Path, PathBuf};

/// Directory that plugins expect.
pub const STANDARD: &str = "/var/lib/kubelet";
/// Name of the directory of CSI volumes among a pod's volumes.
const CSI_VOLUMES: &str = "kubernetes.io~csi";
/// Mode of the directories above volumes, as with the kubelet.
const VOLUMES_MODE: u32 = 0o750;

/// The agent's directory for plugins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubeletDirectory {
    root: PathBuf,
}

impl KubeletDirectory {
    /// Uses `root` as the kubelet directory.
    pub fn new(root: PathBuf) -> Self {
        Self { root }
    }

    /// Returns the directory's path.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Sockets of plugins that want to be registered.
    pub fn registrations(&self) -> PathBuf {
        self.root.join("plugins_registry")
    }

    /// Sockets of device plugins, and the one where they register.
    pub fn device_plugins(&self) -> PathBuf {
        self.root.join("device-plugins")
    }

    /// Socket that tells which container has which devices.
    pub fn pod_resources(&self) -> PathBuf {
        self.root.join("pod-resources")
    }

    /// Directories of the pods, by uid.
    pub fn pods(&self) -> PathBuf {
        self.root.join("pods")
    }

    /// CSI volumes of a pod, one directory for each.
    pub fn volumes_of_pod(&self, uid: &str) -> Result<PathBuf, UnsafePath> {
        Ok(join_component(&self.pods(), uid)?.join("volumes").join(CSI_VOLUMES))
    }

    /// Place where a CSI driver mounts a volume for a pod, or makes its block device.
    pub fn published(&self, uid: &str, volume: &str, is_block: bool) -> Result<PathBuf, UnsafePath> {
        if is_block {
            let devices = self.csi().join("volumeDevices").join("publish");
            return join_component(&join_component(&devices, volume)?, uid);
        }
        Ok(join_component(&self.volumes_of_pod(uid)?, volume)?.join("mount"))
    }

    /// Directories of volumes that are mounted for all pods, by driver.
    pub fn csi(&self) -> PathBuf {
        self.root.join("plugins").join("kubernetes.io").join("csi")
    }

    /// Directory of a volume that is mounted for all pods.
    pub fn staged(&self, driver: &str, handle: &str) -> Result<PathBuf, UnsafePath> {
        let digest = hex::encode(Sha256::digest(handle));
        join_component(&self.csi(), driver).map(|drivers| drivers.join(digest))
    }

    /// Makes the directories that pods of plugins mount.
    pub fn create(&self) -> io::Result<()> {
        for directory in [
            self.pods(),
            self.csi(),
            self.registrations(),
            self.device_plugins(),
            self.pod_resources(),
        ] {
            std::fs::create_dir_all(directory)?;
        }
        Ok(())
    }

    /// Keeps other users of the machine from the volumes, also if this directory is outside the agent's own.
    pub fn close_volumes(&self) -> io::Result<()> {
        for directory in [self.pods(), self.csi()] {
            std::fs::set_permissions(directory, std::os::unix::fs::PermissionsExt::from_mode(VOLUMES_MODE))?;
        }
        Ok(())
    }

    /// Returns the place on this machine of a path that a pod or a plugin names.
    pub fn on_host(&self, path: &Path) -> PathBuf {
        moved(path, Path::new(STANDARD), &self.root)
    }

    /// Returns the socket on which a plugin serves. One that names no `endpoint` serves where it was found, on the socket `registration`.
    pub fn endpoint_of(&self, endpoint: &str, registration: &Path) -> PathBuf {
        if endpoint.is_empty() {
            registration.to_owned()
        } else {
            self.on_host(Path::new(endpoint))
        }
    }

    /// Returns a path below this directory as plugins in pods see it.
    pub fn in_pods(&self, path: &Path) -> PathBuf {
        moved(path, &self.root, Path::new(STANDARD))
    }
}

fn moved(path: &Path, from: &Path, to: &Path) -> PathBuf {
    match path.strip_prefix(from) {
        Ok(below) if below.as_os_str().is_empty() => to.to_owned(),
        Ok(below) => to.join(below),
        Err(_) => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_see_the_agents_directory_under_the_standard_name() {
        let directory = KubeletDirectory::new(PathBuf::from("/data/kubelet"));
        for (in_pods, on_host) in [
            ("/var/lib/kubelet", "/data/kubelet"),
            (
                "/var/lib/kubelet/plugins/x/csi.sock",
                "/data/kubelet/plugins/x/csi.sock",
            ),
            ("/var/lib/kubelets", "/var/lib/kubelets"),
            ("/dev", "/dev"),
        ] {
            assert_eq!(directory.on_host(Path::new(in_pods)), PathBuf::from(on_host));
            assert_eq!(directory.in_pods(Path::new(on_host)), PathBuf::from(in_pods));
        }
    }

    #[test]
    fn volumes_have_the_kubelets_places() {
        let directory = KubeletDirectory::new(PathBuf::from(STANDARD));
        let path = |path: Result<PathBuf, UnsafePath>| path.unwrap().display().to_string();
        assert_eq!(
            path(directory.published("u", "pvc-1", false)),
            "/var/lib/kubelet/pods/u/volumes/kubernetes.io~csi/pvc-1/mount"
        );
        assert_eq!(
            path(directory.published("u", "pvc-1", true)),
            "/var/lib/kubelet/plugins/kubernetes.io/csi/volumeDevices/publish/pvc-1/u"
        );
        let staged = path(directory.staged("disks", "v"));
        assert!(
            staged.starts_with("/var/lib/kubelet/plugins/kubernetes.io/csi/disks/4c94485e0c21ae6c41ce1dfe7b6bface")
        );
        assert!(directory.published("../u", "pvc-1", false).is_err());
        assert!(directory.staged("..", "v").is_err());
    }
}
