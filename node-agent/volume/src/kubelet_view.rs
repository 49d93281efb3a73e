//! Shows a pod and its data where a kubelet has them: `/var/lib/kubelet/pods/UID/volumes/PLUGIN/NAME`. Velero looks there.
//!
//! Each volume there is a second mount, which the pod does not use. This file removes only empty directories.

use nix::mount::{MsFlags, mount};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use trireme_node_base::limits::SHOWN_VOLUMES_PER_POD_MAX;
use trireme_node_base::mounts::{below, make_private, unmount_below};
use trireme_node_base::paths::{Layout, join_component};
use trireme_node_base::pod_spec::PodIdentity;
use trireme_pod::References;
use trireme_pod::volumes::Place;
use trireme_pod::volumes::nfs::NfsMount;
use trireme_proto::api::core::v1::{PodSpec, Volume};

const EMPTY_DIR: &str = "kubernetes.io~empty-dir";
const NFS: &str = "kubernetes.io~nfs";

/// Returns the directories to show, by `PLUGIN/NAME`. A kubelet shows no volumes with a `hostPath`.
///
/// `local` volumes are left out, too. The host can change their mounts, and a backup of an outdated view would succeed without the data.
pub fn wanted(
    references: &References,
    layout: &Layout,
    pod: &PodIdentity,
    spec: &PodSpec,
) -> BTreeMap<PathBuf, PathBuf> {
    let entry = |volume: &Volume| {
        let (plugin, name, source) = match trireme_pod::volumes::usable_claim(references, pod, volume).ok()? {
            Some(claim) => {
                let name = &trireme_pod::volumes::bound_volume(references, &pod.namespace, &claim)?
                    .metadata
                    .as_ref()?
                    .name;
                match trireme_pod::volumes::place_of(references, layout, pod, &claim).ok()? {
                    Place::Nfs(export) => (NFS, name, export.path),
                    Place::Local(_) | Place::Own(_) | Place::Host(_) | Place::Driver(_) | Place::Device(_) => {
                        return None;
                    }
                }
            }
            None if trireme_pod::volumes::is_empty_dir(volume) => {
                let volumes = layout.pod(&pod.uid).ok()?.join("volumes");
                (EMPTY_DIR, &volume.name, join_component(&volumes, &volume.name).ok()?)
            }
            None => (NFS, &volume.name, NfsMount::of(references, layout, pod, volume)?.path),
        };
        Some((join_component(Path::new(plugin), name).ok()?, source))
    };
    let used = trireme_pod::volumes::used_volumes(spec);
    let volumes = spec.volumes.iter().filter(|volume| used.contains(volume.name.as_str()));
    volumes.filter_map(entry).take(SHOWN_VOLUMES_PER_POD_MAX).collect()
}

fn directory_of(layout: &Layout, uid: &str) -> io::Result<PathBuf> {
    let pod = join_component(&layout.kubelet().pods(), uid).map_err(io::Error::other)?;
    Ok(pod.join("volumes"))
}

/// Shows a pod whose volumes are prepared. Idempotent.
pub fn show(layout: &Layout, uid: &str, wanted: &BTreeMap<PathBuf, PathBuf>) -> io::Result<()> {
    let directory = directory_of(layout, uid)?;
    // Velero does not start unless every running pod has a directory.
    std::fs::create_dir_all(&directory)?;
    if wanted.is_empty() {
        return Ok(());
    }
    let directory = directory.canonicalize()?;
    let mounted = below(&directory)?;
    for (name, source) in wanted {
        let place = directory.join(name);
        if mounted.contains(&place) {
            continue;
        }
        std::fs::create_dir_all(&place)?;
        if let Err(error) = mount(Some(source), &place, None::<&str>, MsFlags::MS_BIND, None::<&str>) {
            // A backup of the empty place would succeed.
            let _ = std::fs::remove_dir(&place);
            return Err(error.into());
        }
        make_private(&place)?;
    }
    Ok(())
}

/// Undoes [`show`]. The volumes of storage drivers stay.
pub(super) fn hide(layout: &Layout, uid: &str) -> io::Result<()> {
    let directory = directory_of(layout, uid)?;
    for plugin in [EMPTY_DIR, NFS].map(|plugin| directory.join(plugin)) {
        unmount_below(&plugin)?;
        for place in std::fs::read_dir(&plugin).into_iter().flatten().flatten() {
            let _ = std::fs::remove_dir(place.path());
        }
        let _ = std::fs::remove_dir(plugin);
    }
    for empty in directory.ancestors().take(2) {
        let _ = std::fs::remove_dir(empty);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use trireme_proto::json::decode_value;

    #[test]
    fn volumes_other_than_local_ones_are_shown_until_the_pod_ends() {
        if !trireme_require::root() {
            return;
        }
        let root = tempfile::tempdir().unwrap();
        let (layout, disk) = (Layout::new(root.path().to_owned()), root.path().join("disk"));
        let pod = PodIdentity {
            uid: "u".to_owned(),
            ..PodIdentity::default()
        };
        let mut volumes = vec![json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}})];
        volumes.extend((0..=SHOWN_VOLUMES_PER_POD_MAX).map(|name| json!({"name": name.to_string(), "emptyDir": {}})));
        let mounts: Vec<_> = volumes.iter().map(|volume| json!({"name": volume["name"]})).collect();
        let spec = json!({"containers": [{"volumeMounts": mounts}], "volumes": volumes});
        let bound =
            json!({"metadata": {"name": "pv"}, "spec": {"claimRef": {"name": "data"}, "local": {"path": disk}}});
        let mut references = References::default();
        references
            .volumes
            .insert("pv".to_owned(), decode_value(&bound).unwrap().value);
        let wanted = wanted(&references, &layout, &pod, &decode_value(&spec).unwrap().value);
        for source in wanted.values() {
            std::fs::create_dir_all(source.join("table")).unwrap();
        }
        show(&layout, "u", &wanted).unwrap();
        show(&layout, "u", &wanted).unwrap();
        let shown = root.path().join("kubelet/pods/u");
        let found = ["local-volume/pv", "empty-dir/0"]
            .map(|name| shown.join(format!("volumes/kubernetes.io~{name}/table")).exists());
        let count = below(&shown).unwrap().len();
        crate::release(&layout, "u", &[]).unwrap();
        assert_eq!((found, count), ([false, true], SHOWN_VOLUMES_PER_POD_MAX));
        assert!(!shown.exists());
    }
}
