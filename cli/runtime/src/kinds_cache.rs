//! File with the kinds that a cluster has, so that completion need not ask for them. Commands ask a server, and renew the file.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use prost::Message;
use trireme_proto::files;
use trireme_proto::v1::DiscoverResponse;

use crate::limits;

/// The file for one cluster.
#[derive(Debug, Clone)]
pub(crate) struct KindsCache {
    /// `None` if there is no place for it.
    path: Option<PathBuf>,
}

impl KindsCache {
    /// Names the file after one of the cluster's servers.
    pub(crate) fn new(folder: Option<&Path>, server: &str) -> Self {
        let name = server.replace(|c: char| !(c.is_ascii_alphanumeric() || c == '.'), "_");
        Self {
            path: folder.map(|folder| folder.join("trireme").join(name)),
        }
    }

    /// Returns the kinds, unless they were written too long ago.
    pub(crate) fn read(&self) -> Option<DiscoverResponse> {
        let path = self.path.as_ref()?;
        if age(path)? > limits::KINDS_CACHE_AGE_MAX {
            return None;
        }
        DiscoverResponse::decode(std::fs::read(path).ok()?.as_slice()).ok()
    }

    /// Writes the kinds if they have changed, or the file is no longer new. Commands work without it, so errors are ignored.
    pub(crate) fn keep(&self, kinds: &DiscoverResponse) {
        let Some(path) = &self.path else {
            return;
        };
        let is_new = age(path).is_some_and(|age| age < limits::KINDS_CACHE_PERIOD);
        if is_new && self.read().as_ref() == Some(kinds) {
            return;
        }
        if let Some(folder) = path.parent() {
            let _ = std::fs::create_dir_all(folder);
        }
        let _ = files::replace_file_unsynced(path, &kinds.encode_to_vec(), 0o600);
    }
}

fn age(path: &Path) -> Option<Duration> {
    let written = path.metadata().ok()?.modified().ok()?;
    SystemTime::now().duration_since(written).ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use std::fs::File;

    use trireme_proto::v1::ApiResource;

    use super::*;

    #[test]
    fn old_kinds_are_not_used() {
        let folder = tempfile::tempdir().unwrap();
        let cache = KindsCache::new(Some(folder.path()), "[::1]:6443");
        let kinds = |kind: &str| DiscoverResponse {
            resources: vec![ApiResource {
                kind: kind.to_owned(),
                ..ApiResource::default()
            }],
            ..DiscoverResponse::default()
        };
        assert_eq!(cache.read(), None);
        cache.keep(&kinds("Ship"));
        assert_eq!(cache.read(), Some(kinds("Ship")));
        cache.keep(&kinds("Oar"));
        assert_eq!(cache.read(), Some(kinds("Oar")));
        let file = File::options().write(true).open(cache.path.as_ref().unwrap()).unwrap();
        let long_ago = SystemTime::now() - limits::KINDS_CACHE_AGE_MAX - Duration::from_secs(1);
        file.set_modified(long_ago).unwrap();
        assert_eq!(cache.read(), None);
        cache.keep(&kinds("Oar"));
        assert_eq!(cache.read(), Some(kinds("Oar")));
        KindsCache::new(None, "a:1").keep(&kinds("Ship"));
    }
}
