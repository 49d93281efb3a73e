//! Finds plugins: each has a socket in the directory `plugins_registry`, where it describes itself.
//!
//! A plugin that restarts makes its socket anew. One whose socket is gone has ended.

use super::claims::Claims;
use super::csi::CsiVolumes;
use super::devices::Devices;
use super::socket::channel;
use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use trireme_node_base::limits;
use trireme_pod::restart::exponential;
use trireme_proto::plugins::registration::registration_client::RegistrationClient;
use trireme_proto::plugins::registration::{InfoRequest, RegistrationStatus};

const STORAGE_DRIVER: &str = "CSIPlugin";
const DEVICE_PLUGIN: &str = "DevicePlugin";
const CLAIM_DRIVER: &str = "DRAPlugin";
/// Directories within each other that are searched.
const DEPTH_MAX: usize = 3;

/// Distinguishes a socket from later ones of the same name: inode, and time of its creation.
type SocketId = (u64, i64, i64);

/// A socket that was found.
struct Known {
    id: SocketId,
    state: State,
}

enum State {
    /// The plugin is being asked.
    Pending {
        failures: u32,
    },
    Registered,
    Failed {
        failures: u32,
        retry_at: Instant,
    },
}

/// Registers plugins while the agent runs.
pub(super) async fn run(volumes: CsiVolumes, devices: Devices, claims: Claims) {
    let directory = volumes.directory().registrations();
    let mut known: BTreeMap<PathBuf, Known> = BTreeMap::new();
    let mut attempts = JoinSet::new();
    let mut ticker = tokio::time::interval(limits::PLUGIN_CHECK_PERIOD);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut has_looked = false;
    loop {
        tokio::select! {
            _ = ticker.tick() => {
                let sockets = sockets(&directory, DEPTH_MAX);
                for path in lost(&known, &sockets) {
                    known.remove(&path);
                    volumes.unregister(&path);
                    claims.unregister(&path);
                }
                for (path, id) in due(&mut known, sockets) {
                    let plugins = (volumes.clone(), devices.clone(), claims.clone());
                    attempts.spawn(async move {
                        let registered = register(&plugins, &path).await;
                        (path, id, registered)
                    });
                }
                has_looked = true;
            }
            Some(Ok((path, id, registered))) = attempts.join_next() => {
                let is_lost = !known.contains_key(&path) || registered.is_err();
                // A socket that was replaced meanwhile has an attempt of its own.
                if let Some(found) = known.get_mut(&path).filter(|found| found.id == id) {
                    found.state = next_state(&found.state, &path, registered);
                }
                if is_lost {
                    volumes.unregister(&path);
                    claims.unregister(&path);
                }
            }
        }
        if has_looked && attempts.is_empty() {
            // From now on, a driver that is not registered is missing.
            volumes.mark_complete();
        }
    }
}

/// Returns the state after an attempt.
fn next_state(before: &State, path: &Path, registered: Result<(), String>) -> State {
    let Err(message) = registered else {
        return State::Registered;
    };
    let failures = match before {
        State::Pending { failures } | State::Failed { failures, .. } => failures.saturating_add(1),
        State::Registered => 1,
    };
    tracing::warn!(socket = %path.display(), message, "cannot register a plugin");
    State::Failed {
        failures,
        retry_at: Instant::now() + retry_delay(failures),
    }
}

fn retry_delay(failures: u32) -> Duration {
    exponential(
        limits::PLUGIN_BACKOFF_BASE,
        failures.saturating_sub(1),
        limits::PLUGIN_BACKOFF_MAX,
    )
}

/// Returns the sockets in a directory and its subdirectories.
fn sockets(directory: &Path, depth: usize) -> BTreeMap<PathBuf, SocketId> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.file_type().is_socket() {
            let id = (metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
            found.insert(entry.path(), id);
        } else if metadata.is_dir() && depth > 1 {
            found.extend(sockets(&entry.path(), depth - 1));
        }
    }
    found
}

/// Returns the known sockets that are gone.
fn lost(known: &BTreeMap<PathBuf, Known>, sockets: &BTreeMap<PathBuf, SocketId>) -> Vec<PathBuf> {
    let lost = known.keys().filter(|path| !sockets.contains_key(*path));
    lost.cloned().collect()
}

/// Returns the sockets whose plugins must be asked now: new and replaced ones, and those whose back-off has ended.
fn due(known: &mut BTreeMap<PathBuf, Known>, sockets: BTreeMap<PathBuf, SocketId>) -> Vec<(PathBuf, SocketId)> {
    let mut due = Vec::new();
    for (path, id) in sockets {
        let failures = match known.get(&path) {
            Some(found) if found.id == id => match found.state {
                State::Failed { failures, retry_at } if Instant::now() >= retry_at => failures,
                State::Failed { .. } | State::Pending { .. } | State::Registered => continue,
            },
            Some(_) | None => 0,
        };
        let state = State::Pending { failures };
        known.insert(path.clone(), Known { id, state });
        due.push((path, id));
    }
    due
}

/// Asks a plugin what it is, registers it, and tells it the result.
async fn register((volumes, devices, claims): &(CsiVolumes, Devices, Claims), socket: &Path) -> Result<(), String> {
    let mut client = RegistrationClient::new(channel(socket));
    let info = told(client.get_info(InfoRequest {})).await?;
    let registered = match info.r#type.as_str() {
        STORAGE_DRIVER => volumes.register(&info, socket).await,
        DEVICE_PLUGIN => {
            let versions: Vec<&str> = info.supported_versions.iter().map(String::as_str).collect();
            let endpoint = volumes.directory().endpoint_of(&info.endpoint, socket);
            devices.register(&info.name, &versions, endpoint, None)
        }
        CLAIM_DRIVER => claims.register(&info, socket),
        other => Err(format!("plugins of the type {other:?} are not supported")),
    };
    let status = RegistrationStatus {
        plugin_registered: registered.is_ok(),
        error: registered.as_ref().err().cloned().unwrap_or_default(),
    };
    // A plugin that does not listen any more is registered nevertheless: it notices its state itself.
    if let Err(message) = told(client.notify_registration_status(status)).await {
        tracing::warn!(
            plugin = info.name,
            message,
            "a plugin did not take the result of its registration"
        );
    }
    registered
}

/// Waits for a plugin's answer for a limited time.
pub(super) async fn told<T>(
    answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, String> {
    match tokio::time::timeout(limits::PLUGIN_CALL_TIMEOUT, answer).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(format!("{:?}: {}", status.code(), status.message())),
        Err(_) => Err(format!("no answer within {} s", limits::PLUGIN_CALL_TIMEOUT.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_replaced_and_failed_sockets_are_due() {
        let path = |name: &str| PathBuf::from(name);
        let mut known = BTreeMap::new();
        let mut look = |found: &[(&str, u64)]| {
            let sockets: BTreeMap<PathBuf, SocketId> =
                found.iter().map(|(name, inode)| (path(name), (*inode, 0, 0))).collect();
            let gone = lost(&known, &sockets);
            known.retain(|path, _| !gone.contains(path));
            let due = due(&mut known, sockets);
            for (path, _) in &due {
                let state = match path.to_str() {
                    Some("bad") => State::Failed {
                        failures: 1,
                        retry_at: Instant::now(),
                    },
                    _ => State::Registered,
                };
                known.get_mut(path).unwrap().state = state;
            }
            (gone, due.into_iter().map(|(path, _)| path).collect::<Vec<_>>())
        };
        assert_eq!(look(&[("a", 1), ("bad", 2)]), (vec![], vec![path("a"), path("bad")]));
        assert_eq!(look(&[("a", 1), ("bad", 2)]), (vec![], vec![path("bad")]));
        assert_eq!(look(&[("a", 3)]), (vec![path("bad")], vec![path("a")]));
    }

    #[test]
    fn only_sockets_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let below = directory.path().join("driver");
        std::fs::create_dir(&below).unwrap();
        std::fs::write(directory.path().join("file"), "x").unwrap();
        let socket = below.join("reg.sock");
        let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        let found: Vec<PathBuf> = sockets(directory.path(), DEPTH_MAX).into_keys().collect();
        assert_eq!(found, [socket]);
        assert!(sockets(directory.path(), 1).is_empty());
    }
}
