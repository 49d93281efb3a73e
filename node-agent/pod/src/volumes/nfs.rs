//! Mounts NFS exports in a pod's directory, with the machine's `mount.nfs`. They are unmounted with the pod's other volumes.

use crate::References;
use crate::volumes::Place;
use std::io;
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::process::Stdio;
use tokio::process::Command;
use trireme_node_base::limits;
use trireme_node_base::mounts::is_mount_point;
use trireme_node_base::paths::{Layout, find_program, join_component, make_private_directory};
use trireme_node_base::pod_spec::PodIdentity;
use trireme_proto::api::core::v1::{NfsVolumeSource, Volume};

/// An export, and its place on the node.
#[derive(Clone, Debug, PartialEq)]
pub struct NfsMount {
    source: NfsVolumeSource,
    /// `mountOptions` of a persistent volume.
    options: Vec<String>,
    /// Mount point in the pod's directory.
    pub path: PathBuf,
}

impl NfsMount {
    /// `name` is that of a directory among the volumes of the pod with this uid.
    pub fn new(source: NfsVolumeSource, options: Vec<String>, layout: &Layout, uid: &str, name: &str) -> Option<Self> {
        let path = join_component(&layout.pod(uid).ok()?.join("volumes"), name).ok()?;
        Some(Self { source, options, path })
    }

    /// Returns the export that a volume names, itself or by a claim.
    pub fn of(references: &References, layout: &Layout, pod: &PodIdentity, volume: &Volume) -> Option<Self> {
        if let Some(source) = &volume.volume_source.as_ref()?.nfs {
            return Self::new((**source).clone(), Vec::new(), layout, &pod.uid, &volume.name);
        }
        let claim = crate::volumes::usable_claim(references, pod, volume).ok()??;
        match crate::volumes::place_of(references, layout, pod, &claim) {
            Ok(Place::Nfs(mount)) => Some(mount),
            _ => None,
        }
    }

    /// Returns the export as `SERVER:PATH`, and the options.
    fn arguments(&self) -> io::Result<[String; 2]> {
        let NfsVolumeSource {
            server,
            path,
            read_only,
        } = &self.source;
        if server.starts_with('-') {
            return Err(io::Error::other(format!("{server:?} is not the name of a server")));
        }
        let export = match server.parse::<Ipv6Addr>() {
            Ok(_) => format!("[{server}]:{path}"),
            Err(_) => format!("{server}:{path}"),
        };
        // The agent retries, and reports each failure. Later options win.
        let mut options = vec!["retry=0"];
        options.extend(self.options.iter().map(String::as_str));
        options.extend(read_only.then_some("ro"));
        Ok([export, options.join(",")])
    }

    /// Mounts the export, unless it is mounted. Never reads it, because its server may be down.
    pub async fn mount(&self) -> io::Result<()> {
        if is_mount_point(&self.path)? {
            return Ok(());
        }
        let [export, options] = self.arguments()?;
        let program = find_program("mount.nfs");
        let program = program
            .ok_or_else(|| io::Error::other("mount.nfs is missing on the node; install nfs-common or nfs-utils"))?;
        make_private_directory(&self.path)?;
        let mut command = Command::new(program);
        command.arg(&export).arg(&self.path).args(["-o", &options]);
        let run = command.stdin(Stdio::null()).kill_on_drop(true).output();
        let cause = match tokio::time::timeout(limits::NFS_MOUNT_TIMEOUT, run).await {
            // With the option `bg`, the program succeeds without a mount.
            _ if is_mount_point(&self.path)? => return Ok(()),
            Ok(output) => String::from_utf8_lossy(&output?.stderr).trim().to_owned(),
            Err(_) => format!("no response in {} s", limits::NFS_MOUNT_TIMEOUT.as_secs()),
        };
        Err(io::Error::other(format!("cannot mount {export}: {cause}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_becomes_the_arguments_of_the_program() {
        let arguments = |server: &str, read_only| {
            let source = NfsVolumeSource {
                server: server.to_owned(),
                path: "/data".to_owned(),
                read_only,
            };
            let mount = NfsMount {
                source,
                options: vec!["vers=4.1".to_owned()],
                path: PathBuf::new(),
            };
            mount.arguments().map(|words| words.join(" "))
        };
        assert_eq!(arguments("nas", false).unwrap(), "nas:/data retry=0,vers=4.1");
        assert_eq!(
            arguments("fd00::1", true).unwrap(),
            "[fd00::1]:/data retry=0,vers=4.1,ro"
        );
        assert!(arguments("-oremount", false).is_err());
    }
}
