//! Remembers with which credentials images were pulled, so that a private image serves only pods that may pull it themselves.
//!
//! An image that is not recorded was on the node before, or was imported, and serves every pod, as in Kubernetes. The records also
//! have the last imported content of the operator's archives.

use super::{RegistryCredentials, repository_of, runtime_name};
use crate::ImageInfo;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use trireme_node_base::paths::replace_file;

/// Credentials that may use an image on the node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Access {
    /// Every pod: it was pulled without credentials, or with those of the node.
    anyone: bool,
    /// Digests of the pull secrets' credentials that have pulled it.
    credentials: BTreeSet<String>,
}

/// Ids of images, by name.
pub type Tags = BTreeMap<String, String>;

/// Content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
struct Content {
    /// Full names of images that are being pulled with pull secrets. If the agent ends meanwhile, the image may be there
    /// without a record.
    unfinished: BTreeSet<String>,
    /// By image id, and then by name without tag: a registry can permit one name and refuse another.
    images: BTreeMap<String, BTreeMap<String, Access>>,
    /// Content of the operator's archives at their last import, by path.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    archives: BTreeMap<String, Tags>,
    /// Records were lost, so any image without one may be private. [`PullRecords::repair`] ends this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_damaged: bool,
}

impl Content {
    /// Returns true if an image with this name may be private although it has no record.
    fn may_be_private(&self, name: &str) -> bool {
        self.is_damaged || self.unfinished.contains(name)
    }
}

/// The records. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct PullRecords {
    /// `None` keeps them in memory only.
    file: Option<PathBuf>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    content: Content,
    /// The file is behind `content`.
    is_unsaved: bool,
    /// Shared by the running pulls with pull secrets, by the image's full name.
    running: BTreeMap<String, Weak<()>>,
}

/// A running pull with a pull secret. While it exists, the end of another pull leaves the name unfinished.
#[derive(Debug)]
pub struct PrivatePull {
    _running: Arc<()>,
}

/// Credentials that a pod can use for an image.
pub enum Tried<'a> {
    /// None, or those of the node.
    ByAnyone,
    /// Credentials of a pull secret.
    BySecret(&'a RegistryCredentials),
    /// The registry has accepted none.
    InVain,
}

impl State {
    /// Ends the mark of an unfinished pull, unless another one of this name is running.
    fn settle(&mut self, name: &str) {
        self.running.retain(|_, pulls| pulls.strong_count() > 0);
        if !self.running.contains_key(name) {
            self.content.unfinished.remove(name);
        }
    }
}

impl PullRecords {
    /// Reads the records of an earlier agent.
    pub fn open(file: PathBuf) -> Self {
        let content = match std::fs::read(&file).and_then(|text| Ok(serde_json::from_slice(&text)?)) {
            Ok(content) => content,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Content::default(),
            Err(error) => {
                tracing::warn!(file = %file.display(), %error, "cannot read the records of pulls; pods must pull their images again");
                Content {
                    is_damaged: true,
                    ..Content::default()
                }
            }
        };
        Self {
            file: Some(file),
            state: Arc::new(Mutex::new(State {
                content,
                ..State::default()
            })),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No code panics while it holds this lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the records, and saves them.
    fn try_change(&self, change: impl FnOnce(&mut State)) -> io::Result<()> {
        let mut state = self.state();
        let before = state.content.clone();
        change(&mut state);
        state.is_unsaved |= state.content != before;
        if let Some(file) = self.file.as_ref().filter(|_| state.is_unsaved) {
            replace_file(file, &serde_json::to_vec(&state.content)?, 0o600)?;
            state.is_unsaved = false;
        }
        Ok(())
    }

    /// Makes a change whose loss opens no image.
    fn change(&self, change: impl FnOnce(&mut State)) {
        if let Err(error) = self.try_change(change) {
            tracing::warn!(%error, "cannot save the records of pulled images");
        }
    }

    /// Returns true if every pod may use an image that is on the node.
    pub fn is_open(&self, id: &str, image: &str) -> bool {
        let content = &self.state().content;
        let name = runtime_name(image).unwrap_or_default();
        match content.images.get(id) {
            Some(names) => names.get(repository_of(&name)).is_some_and(|access| access.anyone),
            None => !content.may_be_private(&name),
        }
    }

    /// Returns true if one of these credentials has pulled the image before.
    pub fn allows(&self, id: &str, image: &str, credentials: &[&RegistryCredentials]) -> bool {
        let content = &self.state().content;
        let name = runtime_name(image).unwrap_or_default();
        let access = content.images.get(id).and_then(|names| names.get(repository_of(&name)));
        access.is_some_and(|access| {
            credentials
                .iter()
                .any(|known| access.credentials.contains(&digest(known)))
        })
    }

    /// Records an image that is on the node without a record, before a pull of one of its names starts. The pull may never end, and
    /// must not take the image from other pods. `names` are all that the image has on the node.
    pub fn keep_open(&self, id: &str, names: &[String], image: &str) {
        let Ok(name) = runtime_name(image) else { return };
        self.change(|State { content, .. }| {
            let is_being_pulled = names.iter().chain([&name]).any(|name| content.may_be_private(name));
            if !is_being_pulled && !content.images.contains_key(id) {
                let accesses = content.images.entry(id.to_owned()).or_default();
                for name in names.iter().chain([&name]) {
                    accesses.entry(repository_of(name).to_owned()).or_default().anyone = true;
                }
            }
        });
    }

    /// Notes that a pull with a pull secret starts.
    ///
    /// # Errors
    /// If the note cannot be saved. The pull must not start then: after a restart, its image would serve every pod.
    pub fn begin(&self, image: &str) -> io::Result<PrivatePull> {
        let name = runtime_name(image).map_err(io::Error::other)?;
        let mut running = Arc::new(());
        self.try_change(|state| {
            let others = state.running.entry(name.clone()).or_default();
            match others.upgrade() {
                Some(shared) => running = shared,
                None => *others = Arc::downgrade(&running),
            }
            state.content.unfinished.insert(name);
        })?;
        Ok(PrivatePull { _running: running })
    }

    /// Notes that a pull with a pull secret failed, and that the node has no image of this name.
    pub fn abandon(&self, image: &str) {
        let name = runtime_name(image).unwrap_or_default();
        self.change(|state| state.settle(&name));
    }

    /// Notes that a user has imported an image. It serves every pod, even if a private image has the same content.
    pub fn note_import(&self, id: &str, image: &str) {
        let Ok(name) = runtime_name(image) else { return };
        self.change(|state| {
            state.settle(&name);
            if let Some(names) = state.content.images.get_mut(id) {
                names.entry(repository_of(&name).to_owned()).or_default().anyone = true;
            }
        });
    }

    /// Returns the content of an operator's archive at its last import.
    pub fn archive(&self, path: &Path) -> Tags {
        let key = path.display().to_string();
        self.state().content.archives.get(&key).cloned().unwrap_or_default()
    }

    /// Notes that an operator's archive is imported.
    pub fn note_archive(&self, path: &Path, tags: Tags) {
        self.change(|state| {
            state.content.archives.insert(path.display().to_string(), tags);
        });
    }

    /// Notes the image that has the name at the end of a pull. `names` are all that the image has on the node.
    pub fn finish(&self, id: &str, names: &[String], image: &str, tried: &Tried<'_>) {
        let Ok(name) = runtime_name(image) else { return };
        self.change(|state| {
            let content = &mut state.content;
            let is_new = !content.is_damaged && !content.images.contains_key(id);
            let accesses = content.images.entry(id.to_owned()).or_default();
            // Other names of the same content were there without a record, so they serve every pod.
            let was_there = |other: &&String| is_new && **other != name && !content.unfinished.contains(*other);
            for other in names.iter().filter(was_there) {
                accesses.entry(repository_of(other).to_owned()).or_default().anyone = true;
            }
            let access = accesses.entry(repository_of(&name).to_owned()).or_default();
            match tried {
                Tried::ByAnyone => access.anyone = true,
                Tried::BySecret(credentials) => {
                    access.credentials.insert(digest(credentials));
                }
                Tried::InVain => {}
            }
            state.settle(&name);
        });
    }

    /// Replaces lost records. A name with a digest was pulled, and serves a pod only after that pod's own pull. Others were imported.
    pub fn repair(&self, images: &[ImageInfo]) {
        self.change(|State { content, .. }| {
            if !std::mem::take(&mut content.is_damaged) {
                return;
            }
            for image in images.iter().filter(|image| !image.digests.is_empty()) {
                let accesses = content.images.entry(image.id.clone()).or_default();
                for repository in image.names.iter().map(|name| repository_of(name)) {
                    let is_pulled = image.digests.iter().any(|name| repository_of(name) == repository);
                    accesses.entry(repository.to_owned()).or_default().anyone |= !is_pulled;
                }
            }
        });
    }

    /// Forgets images that are not on the node any more.
    pub fn retain(&self, ids: &BTreeSet<String>) {
        self.change(|state| state.content.images.retain(|id, _| ids.contains(id)));
    }
}

fn digest(credentials: &RegistryCredentials) -> String {
    let mut hasher = Sha256::new();
    // The length keeps user and password apart.
    hasher.update(credentials.username.len().to_le_bytes());
    hasher.update(&credentials.username);
    hasher.update(&credentials.password);
    hex::encode(hasher.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str) -> RegistryCredentials {
        RegistryCredentials {
            username: name.to_owned(),
            password: "secret".to_owned(),
        }
    }

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn an_imported_image_serves_all_whatever_else_has_its_content() {
        let (records, ann) = (PullRecords::default(), user("ann"));
        records.begin("a.b/private:1").unwrap();
        let both = names(&["trireme.local/web:1", "a.b/private:1"]);
        records.finish("id", &both, "a.b/private:1", &Tried::BySecret(&ann));
        assert!(records.is_open("id", "trireme.local/web:1") && !records.is_open("id", "a.b/private:1"));
        assert!(!records.is_open("id", "trireme.local/later:1"));
        records.note_import("id", "trireme.local/later:1");
        assert!(records.is_open("id", "trireme.local/later:1"));
        // A failed pull leaves no trace.
        records.begin("a.b/other:1").unwrap();
        records.abandon("a.b/other:1");
        assert!(records.is_open("other", "a.b/other:1"));
    }

    #[test]
    fn another_spelling_of_the_registry_opens_no_image() {
        let (records, ann) = (PullRecords::default(), user("ann"));
        let (written, stored) = ("index.docker.io/shop/web:1", "docker.io/shop/web:1");
        records.begin(written).unwrap();
        assert!(!records.is_open("id", stored));
        records.keep_open("id", &names(&[stored]), "shop/web@sha256:1");
        records.finish("id", &names(&[stored]), written, &Tried::BySecret(&ann));
        assert!(!records.is_open("id", stored) && !records.is_open("id", written));
        assert!(records.allows("id", written, &[&ann]));
    }

    #[test]
    fn a_private_image_serves_only_those_who_pulled_it() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("pulls.json");
        let records = PullRecords::open(file.clone());
        let (ann, bob) = (user("ann"), user("bob"));
        assert!(records.is_open("id", "a.b/private:1"), "it was there before");
        records.begin("a.b/private:1").unwrap();
        assert!(
            !records.is_open("id", "a.b/private:1"),
            "the agent may have ended during the pull"
        );
        records.finish(
            "id",
            &names(&["a.b/private:1"]),
            "a.b/private:1",
            &Tried::BySecret(&ann),
        );
        let later = PullRecords::open(file.clone());
        assert!(!later.is_open("id", "a.b/private:1"));
        assert!(later.allows("id", "a.b/private:2", &[&bob, &ann]));
        assert!(!later.allows("id", "a.b/private:1", &[&bob]) && !later.allows("id", "a.b/other:1", &[&ann]));
        later.finish("id", &names(&["a.b/public:1"]), "a.b/public:1", &Tried::ByAnyone);
        assert!(later.is_open("id", "a.b/public:1") && !later.is_open("id", "a.b/private:1"));
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(!text.contains("ann") && !text.contains("secret"), "{text}");
        later.retain(&BTreeSet::new());
        assert_eq!(later.state().content, Content::default());
    }

    #[test]
    fn a_name_stays_unfinished_until_its_last_pull_has_ended() {
        let records = PullRecords::default();
        let first = records.begin("a.b/private:1").unwrap();
        records.begin("a.b/private:1").unwrap();
        records.abandon("a.b/private:1");
        assert!(!records.is_open("id", "a.b/private:1"));
        drop(first);
        records.abandon("a.b/private:1");
        assert!(records.is_open("id", "a.b/private:1"));
    }

    #[test]
    fn no_private_pull_begins_until_its_mark_is_saved() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("pulls.json");
        let records = PullRecords::open(file.clone());
        std::fs::create_dir(&file).unwrap();
        for _ in 0..2 {
            records.begin("a.b/private:1").unwrap_err();
        }
        std::fs::remove_dir(&file).unwrap();
        records.begin("a.b/private:1").unwrap();
        assert!(!PullRecords::open(file).is_open("id", "a.b/private:1"));
    }

    #[test]
    fn damaged_records_open_no_pulled_image() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("pulls.json");
        std::fs::write(&file, "{").unwrap();
        PullRecords::open(file.clone()).note_archive(Path::new("web.tar"), Tags::new());
        let records = PullRecords::open(file.clone());
        records.keep_open("id", &[], "a.b/private:1");
        assert!(!records.is_open("id", "a.b/private:1"));
        records.repair(&[ImageInfo {
            id: "id".to_owned(),
            names: names(&["a.b/private:1", "a.b/imported:1"]),
            digests: names(&["a.b/private@sha256:1"]),
            user: crate::ImageUser::Id(0),
            size_bytes: 0,
            is_pinned: false,
        }]);
        let records = PullRecords::open(file);
        assert!(!records.is_open("id", "a.b/private:1"));
        assert!(records.is_open("id", "a.b/imported:1") && records.is_open("other", "a.b/other:1"));
    }
}
