//! Makes the places of mounts within volumes of configuration, such as a Secret at `/etc/app/tls` in a ConfigMap at `/etc/app`.
//!
//! The runtime cannot make them, because containers see these volumes read-only. For the same reason no container has put a link
//! there.

use super::atomic::{DATA, make_directory};
use std::io;
use std::path::Path;
use trireme_node_base::limits::NESTED_MOUNT_DEPTH_MAX;
use trireme_node_base::paths::join_relative;
use trireme_pod::volumes::is_written_by_agent;
use trireme_proto::api::core::v1::{PodSpec, Volume};
use trireme_runtime::Mount;

/// Makes the places for the mounts of one container. Their subPaths must be resolved.
pub fn make_places(spec: &PodSpec, mounts: &[Mount]) -> io::Result<()> {
    for inner in mounts {
        let path = Path::new(&inner.container_path);
        let around = mounts.iter().filter_map(|outer| {
            let below = path.strip_prefix(&outer.container_path).ok()?;
            (!below.as_os_str().is_empty()).then_some((outer, below))
        });
        let Some((outer, below)) = around.min_by_key(|(_, below)| below.components().count()) else {
            continue;
        };
        let is_outer = |volume: &Volume| volume.name == outer.volume && is_written_by_agent(volume);
        if !spec.volumes.iter().any(is_outer) {
            continue;
        }
        // The runtime makes a missing path of the host as a directory.
        let is_file = inner.host_path.metadata().is_ok_and(|found| !found.is_dir());
        make_place(&outer.host_path, below, is_file)?;
    }
    Ok(())
}

/// Makes no place among the volume's own files, because the next change of the volume would take the mount away.
fn make_place(volume: &Path, below: &Path, is_file: bool) -> io::Result<()> {
    let last = join_relative(volume, below).map_err(io::Error::other)?;
    if !volume.join(DATA).is_symlink() {
        // It is a part of the volume.
        return Ok(());
    }
    let mut place = volume.to_owned();
    for (depth, part) in below.components().enumerate() {
        // In a Secret's volume, each directory takes memory outside the pod's limit.
        if depth >= NESTED_MOUNT_DEPTH_MAX {
            let message = format!("it is more than {NESTED_MOUNT_DEPTH_MAX} directories deep; shorten its mountPath");
            return Err(io::Error::other(message));
        }
        place.push(part);
        if place.is_symlink() {
            break;
        }
        if is_file && place == last && !place.exists() {
            std::fs::write(&place, [])?;
        } else if !place.exists() {
            make_directory(&place, None)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::path::PathBuf;
    use trireme_runtime::Propagation;

    #[test]
    fn places_are_made_and_outlive_a_change_of_the_volume() {
        let directory = tempfile::tempdir().unwrap();
        let host = |name: &str| directory.path().join(name);
        std::fs::create_dir(host("data")).unwrap();
        std::fs::write(host("key"), "x").unwrap();
        let mount = |name: &str, path: &str| Mount {
            volume: name.to_owned(),
            container_path: path.to_owned(),
            host_path: host(name),
            sub_path: PathBuf::new(),
            read_only: true,
            recursive_read_only: false,
            propagation: Propagation::None,
        };
        let mut config = Volume {
            name: "config".to_owned(),
            ..Volume::default()
        };
        config
            .volume_source
            .get_or_insert_default()
            .config_map
            .get_or_insert_default();
        let spec = PodSpec {
            volumes: vec![config],
            ..PodSpec::default()
        };
        let mounts = [
            mount("config", "/app"),
            mount("data", "/app/deep/data"),
            mount("key", "/app/key"),
            mount("key", "/app/deep/data/key"),
        ];
        let write = || super::super::atomic::write(&host("config"), &BTreeMap::new(), None).unwrap();
        write();
        make_places(&spec, &mounts).unwrap();
        write();
        assert!(host("config/deep/data").is_dir() && host("config/key").is_file());
        assert!(!host("config/deep/data/key").exists() && !host("data/key").exists());
    }

    #[test]
    fn the_depth_of_a_place_is_limited() {
        let volume = tempfile::tempdir().unwrap();
        super::super::atomic::write(volume.path(), &BTreeMap::new(), None).unwrap();
        let make = |depth: usize| make_place(volume.path(), Path::new(&vec!["a"; depth].join("/")), false);
        make(NESTED_MOUNT_DEPTH_MAX).unwrap();
        assert!(make(NESTED_MOUNT_DEPTH_MAX + 1).is_err());
    }
}
