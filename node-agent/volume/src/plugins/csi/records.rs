//! Records of the volumes that storage drivers have mounted, or are about to mount.
//!
//! A record is written before the driver is called and removed when the driver has undone its work. So whatever an agent leaves
//! behind, the next one finds. Names and content are those of a kubelet's `vol_data.json`.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use trireme_node_base::kubelet_directory::KubeletDirectory;
use trireme_node_base::paths::replace_file;
use trireme_pod::volumes::csi::{DriverVolume, name_on_node};

const FILE_NAME: &str = "vol_data.json";
const FILE_MODE: u32 = 0o600;
const EPHEMERAL: &str = "Ephemeral";
const PERSISTENT: &str = "Persistent";

/// A volume of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Published {
    #[serde(rename = "driverName")]
    pub(super) driver: String,
    #[serde(rename = "volumeHandle")]
    pub(super) handle: String,
    /// Name of its directory.
    #[serde(rename = "specVolID")]
    pub(super) name: String,
    #[serde(rename = "volumeLifecycleMode", default)]
    mode: String,
    /// It is a block device.
    #[serde(rename = "isBlock", default)]
    pub(super) is_block: bool,
}

/// A volume that is mounted for all pods of the node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Staged {
    #[serde(rename = "driverName")]
    pub(super) driver: String,
    #[serde(rename = "volumeHandle")]
    pub(super) handle: String,
}

impl Published {
    fn staged(&self) -> Staged {
        Staged {
            driver: self.driver.clone(),
            handle: self.handle.clone(),
        }
    }
}

/// All records. Each method that changes one writes it to the disk first.
#[derive(Debug)]
pub(super) struct Records {
    directory: KubeletDirectory,
    /// By the pod's uid, and by the name of the volume's directory.
    published: BTreeMap<String, BTreeMap<String, Published>>,
    staged: BTreeSet<Staged>,
}

impl Records {
    /// Reads the records of earlier agents.
    pub(super) fn read(directory: &KubeletDirectory) -> Self {
        let mut published: BTreeMap<String, BTreeMap<String, Published>> = BTreeMap::new();
        for uid in names_in(&directory.pods()) {
            let volumes = directory.volumes_of_pod(&uid).unwrap_or_default();
            let records = names_in(&volumes).into_iter().filter_map(|name| {
                let record: Published = read_record(&volumes.join(&name))?;
                Some((name, record))
            });
            let records: BTreeMap<String, Published> = records.collect();
            if !records.is_empty() {
                published.insert(uid, records);
            }
        }
        let drivers = names_in(&directory.csi()).into_iter();
        let volumes = drivers.flat_map(|driver| {
            let volumes = directory.csi().join(driver);
            names_in(&volumes).into_iter().map(move |name| volumes.join(name))
        });
        Self {
            staged: volumes.filter_map(|volume| read_record(&volume)).collect(),
            directory: directory.clone(),
            published,
        }
    }

    /// Notes that a volume is about to be mounted for a pod. Returns true if that is new.
    pub(super) fn add_published(&mut self, uid: &str, volume: &DriverVolume) -> io::Result<bool> {
        let mode = if volume.is_ephemeral { EPHEMERAL } else { PERSISTENT };
        let record = Published {
            driver: volume.driver.clone(),
            handle: volume.handle.clone(),
            name: volume.name.clone(),
            mode: mode.to_owned(),
            is_block: volume.is_block,
        };
        let of_pod = self.published.get(uid);
        let known = of_pod.and_then(|volumes| volumes.get(&volume.name));
        if known == Some(&record) {
            return Ok(false);
        }
        // Both would be one directory, and the first would never be unmounted.
        if known.is_some_and(|known| known.staged() != record.staged()) {
            return Err(io::Error::other(
                "the pod has another CSI volume of this name; rename its inline volume, or recreate the pod",
            ));
        }
        write_record(&self.directory_of(uid, &volume.name)?, &record)?;
        let of_pod = self.published.entry(uid.to_owned()).or_default();
        of_pod.insert(volume.name.clone(), record);
        Ok(true)
    }

    /// Forgets a volume of a pod. Removes its directory, which must be empty.
    pub(super) fn remove_published(&mut self, uid: &str, name: &str) -> io::Result<()> {
        let volume = self.directory_of(uid, name)?;
        remove_record(&volume)?;
        if let Some(volumes) = self.published.get_mut(uid) {
            volumes.remove(name);
            if volumes.is_empty() {
                self.published.remove(uid);
                // The pod's own directory goes with its last volume. It stays if it has other files.
                for directory in volume.ancestors().skip(1).take(3) {
                    let _ = std::fs::remove_dir(directory);
                }
            }
        }
        Ok(())
    }

    /// Notes that a volume is about to be mounted for all pods.
    pub(super) fn add_staged(&mut self, volume: &DriverVolume) -> io::Result<()> {
        let record = Staged {
            driver: volume.driver.clone(),
            handle: volume.handle.clone(),
        };
        if !self.staged.contains(&record) {
            write_record(&self.staging_directory(&record)?, &record)?;
            self.staged.insert(record);
        }
        Ok(())
    }

    /// Forgets a volume that was mounted for all pods. Removes its directory, which must be empty.
    pub(super) fn remove_staged(&mut self, record: &Staged) -> io::Result<()> {
        remove_record(&self.staging_directory(record)?)?;
        self.staged.remove(record);
        Ok(())
    }

    /// Returns the volumes of a pod.
    pub(super) fn of_pod(&self, uid: &str) -> Vec<Published> {
        let volumes = self.published.get(uid);
        volumes
            .into_iter()
            .flatten()
            .map(|(_, record)| record.clone())
            .collect()
    }

    /// Returns the uids of the pods with volumes.
    pub(super) fn pods(&self) -> impl Iterator<Item = &String> {
        self.published.keys()
    }

    /// Returns the record of a volume that is mounted for all pods, if it is published nowhere else.
    pub(super) fn surplus(&self, uid: &str, volume: &Published) -> Option<Staged> {
        let wanted = volume.staged();
        let is_used = || {
            self.published.iter().any(|(pod, volumes)| {
                let mut others = volumes.values().filter(|other| pod != uid || other.name != volume.name);
                others.any(|other| other.staged() == wanted)
            })
        };
        self.staged.get(&wanted).filter(|_| !is_used()).cloned()
    }

    /// Returns the names by which the status of the node lists the volumes. Volumes that live with a pod are never attached.
    pub(super) fn names_on_node(&self) -> BTreeSet<String> {
        let published = self.published.values().flat_map(BTreeMap::values);
        let persistent = published
            .filter(|record| record.mode != EPHEMERAL)
            .map(Published::staged);
        let all = persistent.chain(self.staged.iter().cloned());
        all.map(|record| name_on_node(&record.driver, &record.handle)).collect()
    }

    fn directory_of(&self, uid: &str, name: &str) -> io::Result<PathBuf> {
        let target = self.directory.published(uid, name, false).map_err(io::Error::other)?;
        Ok(target.parent().map(Path::to_path_buf).unwrap_or_default())
    }

    fn staging_directory(&self, record: &Staged) -> io::Result<PathBuf> {
        self.directory
            .staged(&record.driver, &record.handle)
            .map_err(io::Error::other)
    }
}

/// Returns the names in a directory, or none if it does not exist.
fn names_in(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}

fn read_record<T: for<'a> Deserialize<'a>>(directory: &Path) -> Option<T> {
    let path = directory.join(FILE_NAME);
    let content = match std::fs::read(&path) {
        Ok(content) => content,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read the record of a volume");
            return None;
        }
    };
    let record = serde_json::from_slice(&content);
    record
        .inspect_err(|error| tracing::warn!(path = %path.display(), %error, "the record of a volume is invalid"))
        .ok()
}

fn write_record(directory: &Path, record: &impl Serialize) -> io::Result<()> {
    std::fs::create_dir_all(directory)?;
    replace_file(&directory.join(FILE_NAME), &serde_json::to_vec(record)?, FILE_MODE)
}

/// Removes a record and its directory. Never removes data: if a driver has left something there, this fails.
fn remove_record(directory: &Path) -> io::Result<()> {
    // A killed agent leaves the temporary file of a record.
    let temporary = format!("{FILE_NAME}.");
    for name in names_in(directory).iter().filter(|name| name.starts_with(&temporary)) {
        std::fs::remove_file(directory.join(name))?;
    }
    if let Some(left) = names_in(directory).into_iter().find(|name| name != FILE_NAME) {
        let message = format!("{} is still there", directory.join(left).display());
        return Err(io::Error::new(io::ErrorKind::DirectoryNotEmpty, message));
    }
    let absent = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    match std::fs::remove_file(directory.join(FILE_NAME)) {
        Err(error) if !absent(&error) => return Err(error),
        _ => {}
    }
    match std::fs::remove_dir(directory) {
        Err(error) if !absent(&error) => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(name: &str, handle: &str) -> DriverVolume {
        DriverVolume {
            name: name.to_owned(),
            driver: "disks".to_owned(),
            handle: handle.to_owned(),
            is_ephemeral: name == "inline",
            ..DriverVolume::default()
        }
    }

    #[test]
    fn the_next_agent_finds_all_volumes() {
        let root = tempfile::tempdir().unwrap();
        let directory = KubeletDirectory::new(root.path().join("kubelet"));
        let mut records = Records::read(&directory);
        let shared = volume("pvc-1", "v1");
        assert!(records.add_published("a", &shared).unwrap());
        assert!(!records.add_published("a", &shared).unwrap(), "it is known");
        records.add_staged(&shared).unwrap();
        records.add_published("b", &shared).unwrap();
        records.add_published("b", &volume("inline", "csi-2")).unwrap();

        let mut records = Records::read(&directory);
        assert_eq!(records.pods().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(
            records.names_on_node().into_iter().collect::<Vec<_>>(),
            ["kubernetes.io/csi/disks^v1"]
        );
        let of_a = records.of_pod("a").remove(0);
        assert_eq!(records.surplus("a", &of_a), None, "the other pod uses it");
        records.remove_published("b", "pvc-1").unwrap();
        records.add_published("a", &volume("twin", "v1")).unwrap();
        assert_eq!(records.surplus("a", &of_a), None, "the pod has it under another name");
        records.remove_published("a", "twin").unwrap();
        let surplus = records.surplus("a", &of_a).unwrap();
        records.remove_staged(&surplus).unwrap();
        records.remove_published("a", "pvc-1").unwrap();
        records.remove_published("b", "inline").unwrap();
        assert!(records.names_on_node().is_empty());
        assert!(names_in(&directory.pods()).is_empty(), "their directories are gone");
    }

    #[test]
    fn data_that_a_driver_has_left_is_not_deleted() {
        let root = tempfile::tempdir().unwrap();
        let directory = KubeletDirectory::new(root.path().to_owned());
        let mut records = Records::read(&directory);
        records.add_published("a", &volume("pvc-1", "v1")).unwrap();
        let file = directory.published("a", "pvc-1", false).unwrap();
        std::fs::write(&file, "data").unwrap();
        assert!(records.remove_published("a", "pvc-1").is_err());
        assert!(file.exists());
        assert_eq!(Records::read(&directory).of_pod("a").len(), 1, "it is tried again");
    }

    #[test]
    fn a_volume_does_not_take_the_directory_of_another() {
        let root = tempfile::tempdir().unwrap();
        let mut records = Records::read(&KubeletDirectory::new(root.path().to_owned()));
        records.add_published("a", &volume("data", "v1")).unwrap();
        records.add_published("a", &volume("data", "csi-2")).unwrap_err();
        assert_eq!(records.of_pod("a")[0].handle, "v1");
    }

    #[test]
    fn a_half_written_record_does_not_hold_the_volume() {
        let root = tempfile::tempdir().unwrap();
        let mut records = Records::read(&KubeletDirectory::new(root.path().to_owned()));
        records.add_published("a", &volume("data", "v1")).unwrap();
        let directory = records.directory_of("a", "data").unwrap();
        std::fs::write(directory.join("vol_data.json.17.new"), "{").unwrap();
        records.remove_published("a", "data").unwrap();
        assert!(records.names_on_node().is_empty());
    }
}
