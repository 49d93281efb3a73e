//! All cluster keys that a server has. Each of them opens; the recovery record names the one that seals.

use std::{
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use trireme_base::limits::CLUSTER_KEYS_MAX;

use super::{ClusterKey, sealing::KEY_BYTES};
use crate::{CertificateAuthority, PkiError, files};

/// Name of their file beside the certificate authority.
const FILE: &str = "cluster.key";

/// The keys, oldest first. There is at least one, and none is ever removed. Clones share the keys.
#[derive(Debug, Clone)]
pub struct ClusterKeys {
    keys: Arc<Mutex<Vec<ClusterKey>>>,
    /// Orders the writes of the file. Readers of the keys do not wait for the disk.
    file: Arc<Mutex<()>>,
}

impl ClusterKeys {
    fn new(keys: Vec<ClusterKey>) -> Self {
        Self {
            keys: Arc::new(Mutex::new(keys)),
            file: Arc::default(),
        }
    }

    /// Returns the key of a cluster that was founded with this authority.
    #[must_use]
    pub fn of(authority: &CertificateAuthority) -> Self {
        ClusterKey::of(authority).into()
    }

    /// Reads the keys of the cluster whose authority is in `directory`. They have a file only if they cannot be derived from the
    /// authority.
    ///
    /// # Errors
    /// [`PkiError::File`], [`PkiError::Parse`].
    pub fn load(directory: &Path, authority: &CertificateAuthority) -> Result<Self, PkiError> {
        let path = directory.join(FILE);
        if !path.exists() {
            return Ok(Self::of(authority));
        }
        let text = files::read_text(&path)?;
        Self::parse(&text).ok_or_else(|| PkiError::Parse {
            what: path.display().to_string(),
            reason: format!("a cluster key has {} hexadecimal digits", 2 * KEY_BYTES),
        })
    }

    /// Writes the keys beside the authority, unless they can be derived from it. An existing file is always replaced: an
    /// interrupted join can leave the keys of another cluster.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn save(&self, directory: &Path, authority: &CertificateAuthority) -> Result<(), PkiError> {
        let _writing = self.lock_file();
        let (path, keys) = (directory.join(FILE), self.all());
        if keys == [ClusterKey::of(authority)] && !path.exists() {
            return Ok(());
        }
        files::write_private(&path, text_of(&keys).as_bytes())
    }

    /// Adds a key, after it is on the disk. Returns false if there are [`CLUSTER_KEYS_MAX`] other keys. Blocking.
    pub fn add(&self, key: ClusterKey, directory: &Path) -> Result<bool, PkiError> {
        let _writing = self.lock_file();
        let mut keys = self.all();
        if !keys.contains(&key) {
            if keys.len() >= CLUSTER_KEYS_MAX {
                return Ok(false);
            }
            keys.push(key);
            files::write_private(&directory.join(FILE), text_of(&keys).as_bytes())?;
            *self.lock() = keys;
        }
        Ok(true)
    }

    /// Returns a separate set of these keys and further ones.
    pub fn with(&self, further: impl Iterator<Item = ClusterKey>) -> Self {
        Self::new(self.all().into_iter().chain(further).collect())
    }

    /// Parses the result of [`to_text`](Self::to_text).
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let keys: Vec<_> = text.split_whitespace().map(ClusterKey::parse).collect::<Option<_>>()?;
        (!keys.is_empty()).then(|| Self::new(keys))
    }

    /// Returns a line for each key.
    #[must_use]
    pub fn to_text(&self) -> String {
        text_of(&self.lock())
    }

    /// Opens a key of the cluster; `None` if it is damaged or belongs to another cluster.
    pub fn open(&self, name: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        self.lock().iter().rev().find_map(|key| key.open(name, sealed))
    }

    /// Returns a copy of all keys.
    pub fn all(&self) -> Vec<ClusterKey> {
        self.lock().clone()
    }

    /// Returns the key that seals until the first replacement.
    pub(super) fn first(&self) -> ClusterKey {
        self.lock()[0].clone()
    }

    pub(super) fn last(&self) -> ClusterKey {
        self.lock().last().expect("there is at least one key").clone()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<ClusterKey>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_file(&self) -> MutexGuard<'_, ()> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl From<ClusterKey> for ClusterKeys {
    fn from(key: ClusterKey) -> Self {
        Self::new(vec![key])
    }
}

fn text_of(keys: &[ClusterKey]) -> String {
    keys.iter().map(ClusterKey::to_text).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::testing::cluster_keys;

    fn authority() -> CertificateAuthority {
        let now = jiff::Timestamp::from_second(1_800_000_000).expect("in range");
        CertificateAuthority::create("a", now).expect("CA")
    }

    #[test]
    fn the_key_of_an_interrupted_join_is_replaced() {
        let (directory, authority) = (tempfile::tempdir().expect("directory"), authority());
        let path = directory.path();
        cluster_keys().save(path, &authority).expect("saved");
        let own = ClusterKeys::of(&authority);
        own.save(path, &authority).expect("saved");
        assert_eq!(ClusterKeys::load(path, &authority).expect("loaded").all(), own.all());
    }

    #[test]
    fn a_key_counts_only_when_it_is_on_the_disk() {
        let (directory, authority) = (tempfile::tempdir().expect("directory"), authority());
        let (keys, new) = (ClusterKeys::of(&authority), cluster_keys().first());
        assert!(keys.add(new.clone(), Path::new("/dev/null")).is_err());
        assert_eq!(keys.all().len(), 1);
        for _ in 0..2 {
            keys.add(new.clone(), directory.path()).expect("added");
        }
        let loaded = ClusterKeys::load(directory.path(), &authority).expect("loaded");
        assert_eq!(loaded.all(), [ClusterKey::of(&authority), new]);
    }

    #[test]
    fn the_number_of_keys_is_limited() {
        let directory = tempfile::tempdir().expect("directory");
        let key = |number: usize| ClusterKey::derive(&number.to_be_bytes());
        let keys = ClusterKeys::new((1..CLUSTER_KEYS_MAX).map(key).collect());
        let add = |number| keys.add(key(number), directory.path()).expect("written");
        assert!(add(CLUSTER_KEYS_MAX));
        assert!(!add(CLUSTER_KEYS_MAX + 1));
        assert!(add(CLUSTER_KEYS_MAX), "a call can be repeated");
        let loaded = ClusterKeys::load(directory.path(), &authority()).expect("loaded");
        assert_eq!([keys.all().len(), loaded.all().len()], [CLUSTER_KEYS_MAX; 2]);
    }
}
