//! Places of the volumes that show the files of an image. The runtime mounts them, and must release them when their pod is removed.

use std::io;
use std::path::{Path, PathBuf};
use trireme_node_base::mounts::{is_mount_point, unmount};
use trireme_node_base::paths::{Layout, join_component, make_private_directory};

/// Directory in a pod's directory with the names of the volumes that the runtime has mounted.
const MOUNTED: &str = "image-volumes";

/// One such volume.
#[derive(Clone, Debug)]
pub struct ImageVolume {
    /// Directory with the image's files.
    pub place: PathBuf,
    /// File that exists once the runtime has mounted it.
    mark: PathBuf,
}

impl ImageVolume {
    /// Returns the paths of the volume `name` of the pod with this UID.
    pub fn of(layout: &Layout, uid: &str, name: &str) -> io::Result<Self> {
        let pod = layout.pod(uid).map_err(io::Error::other)?;
        let below = |directory: &str| join_component(&pod.join(directory), name).map_err(io::Error::other);
        Ok(Self {
            place: below("volumes")?,
            mark: below(MOUNTED)?,
        })
    }

    /// Makes the place ready for the runtime. Returns false if the files are there already.
    pub fn begin(&self) -> io::Result<bool> {
        // Without isolation, the place is a link.
        let is_there = is_mount_point(&self.place)? || self.place.is_symlink();
        if is_there && self.mark.exists() {
            return Ok(false);
        }
        if is_there && !self.place.is_symlink() {
            // An agent that was killed meanwhile left it.
            unmount(&self.place)?;
        }
        for directory in [&self.place, &self.mark] {
            make_private_directory(directory.parent().unwrap_or(Path::new("/")))?;
        }
        Ok(true)
    }

    /// Records that the runtime has mounted it.
    pub fn finish(&self) -> io::Result<()> {
        std::fs::write(&self.mark, [])
    }
}

/// Returns the places that the runtime has mounted for a pod.
pub fn mounted(layout: &Layout, uid: &str) -> Vec<PathBuf> {
    let Ok(pod) = layout.pod(uid) else { return Vec::new() };
    let marks = std::fs::read_dir(pod.join(MOUNTED)).into_iter().flatten().flatten();
    marks.map(|mark| pod.join("volumes").join(mark.file_name())).collect()
}

/// Returns the places that the runtime has mounted for all pods.
pub fn all_mounted(layout: &Layout) -> Vec<PathBuf> {
    let pods = std::fs::read_dir(layout.pods()).into_iter().flatten().flatten();
    pods.flat_map(|pod| mounted(layout, &pod.file_name().to_string_lossy()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_mounted_once_and_found_again() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().to_owned());
        let volume = ImageVolume::of(&layout, "uid", "data").unwrap();
        assert!(volume.begin().unwrap());
        assert!(mounted(&layout, "uid").is_empty());
        std::os::unix::fs::symlink("/usr", &volume.place).unwrap();
        assert!(volume.begin().unwrap(), "an earlier attempt was not completed");
        volume.finish().unwrap();
        assert!(!volume.begin().unwrap());
        assert_eq!(all_mounted(&layout), [volume.place]);
        assert!(ImageVolume::of(&layout, "uid", "../data").is_err());
    }
}
