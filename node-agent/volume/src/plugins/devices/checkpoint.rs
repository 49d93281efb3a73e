//! Devices of containers on the disk, so that they keep them when the agent restarts.
//!
//! The file has the name and the form of the kubelet's, because some programs that monitor devices read it.

use super::book::{DeviceBook, Grant, GrantKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use trireme_node_base::paths::replace_file;
use trireme_proto::plugins::devices::ContainerAllocateResponse;

const FILE_NAME: &str = "kubelet_internal_checkpoint";
const FILE_MODE: u32 = 0o600;
/// Key of devices whose place in the machine does not matter.
const ANYWHERE: &str = "-1";

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Checkpoint {
    data: Data,
    /// Only a kubelet checks it.
    #[serde(default)]
    checksum: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Data {
    pod_device_entries: Option<Vec<Entry>>,
    registered_devices: Option<BTreeMap<String, Vec<String>>>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    #[serde(rename = "PodUID")]
    uid: String,
    #[serde(rename = "ContainerName")]
    container: String,
    #[serde(rename = "ResourceName")]
    resource: String,
    #[serde(rename = "DeviceIDs")]
    devices: BTreeMap<String, Vec<String>>,
    /// A message in protobuf, in base64.
    #[serde(rename = "AllocResp")]
    settings: String,
}

fn path(directory: &Path) -> PathBuf {
    directory.join(FILE_NAME)
}

/// Reads what the last agent has given to containers. Its resources have no devices until their plugins register again. Until
/// then, pods that want them wait.
pub(super) fn read(directory: &Path) -> DeviceBook {
    let path = path(directory);
    let content = match std::fs::read(&path) {
        Ok(content) => content,
        Err(error) => {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "cannot read the devices of containers");
            }
            return DeviceBook::default();
        }
    };
    match serde_json::from_slice::<Checkpoint>(&content) {
        Ok(checkpoint) => book(checkpoint.data),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "the record of the containers' devices is invalid");
            DeviceBook::default()
        }
    }
}

fn book(data: Data) -> DeviceBook {
    let registered = data.registered_devices.unwrap_or_default();
    let grants = data.pod_device_entries.unwrap_or_default().into_iter().map(|entry| {
        let settings = STANDARD.decode(&entry.settings).unwrap_or_default();
        let key = GrantKey {
            uid: entry.uid,
            container: entry.container,
            resource: entry.resource,
        };
        let grant = Grant {
            devices: entry.devices.into_values().flatten().collect(),
            settings: ContainerAllocateResponse::decode(settings.as_slice()).unwrap_or_default(),
        };
        (key, grant)
    });
    DeviceBook {
        grants: grants.collect(),
        devices: BTreeMap::new(),
        expected: registered.into_keys().collect(),
    }
}

/// Writes the devices of all containers.
pub(super) fn write(directory: &Path, book: &DeviceBook) -> io::Result<()> {
    let entries = book.grants.iter().map(|(key, grant)| Entry {
        uid: key.uid.clone(),
        container: key.container.clone(),
        resource: key.resource.clone(),
        devices: BTreeMap::from([(ANYWHERE.to_owned(), grant.devices.clone())]),
        settings: STANDARD.encode(grant.settings.encode_to_vec()),
    });
    let registered = book.devices.iter();
    let registered = registered.map(|(resource, devices)| (resource.clone(), devices.keys().cloned().collect()));
    let expected = book.expected.iter().map(|resource| (resource.clone(), Vec::new()));
    let checkpoint = Checkpoint {
        data: Data {
            pod_device_entries: Some(entries.collect()),
            registered_devices: Some(registered.chain(expected).collect()),
        },
        checksum: 0,
    };
    std::fs::create_dir_all(directory)?;
    replace_file(&path(directory), &serde_json::to_vec(&checkpoint)?, FILE_MODE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::plugins::devices::Device;

    #[test]
    fn containers_keep_their_devices() {
        let directory = tempfile::tempdir().unwrap();
        let mut book = DeviceBook::default();
        let device = Device {
            id: "gpu-0".to_owned(),
            ..Device::default()
        };
        book.set_devices("example.com/gpu", vec![device]);
        let key = GrantKey {
            uid: "u".to_owned(),
            container: "main".to_owned(),
            resource: "example.com/gpu".to_owned(),
        };
        let grant = Grant {
            devices: vec!["gpu-0".to_owned()],
            settings: ContainerAllocateResponse {
                envs: BTreeMap::from([("GPU".to_owned(), "0".to_owned())]),
                ..ContainerAllocateResponse::default()
            },
        };
        book.grants.insert(key, grant);
        write(directory.path(), &book).unwrap();
        let found = read(directory.path());
        assert_eq!(found.grants, book.grants);
        assert!(found.knows("example.com/gpu"));
        assert!(found.counts().is_empty(), "nobody knows yet how many there are");
        write(directory.path(), &found).unwrap();
        assert_eq!(read(directory.path()), found);
        std::fs::write(directory.path().join(FILE_NAME), "{").unwrap();
        assert_eq!(read(directory.path()), DeviceBook::default());
    }
}
