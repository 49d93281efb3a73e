//! Image store of the process runtime: archives unpacked into directories.
//!
//! `images/<id>/` contains `root/` and `settings.json`. `names/<hash of name>` contains the id, and
//! `names/<hash of name>.name` the name. An image is unpacked in
//! a temporary directory, synced and then renamed, so it is complete if it has `settings.json`. A removal deletes that file first.

use super::super::{RuntimeError, durable};
use crate::disk_usage::used;
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};
use trireme_image::{Archive, ArchiveImage, ImageError, ImageInfo, ImageSettings, ImageUser, runtime_name};
use trireme_node_base::paths;
use trireme_node_base::paths::replace_file;
use trireme_proto::files::rename_synced;

const SETTINGS_FILE: &str = "settings.json";
const NAME_EXTENSION: &str = "name";

/// An image in the store.
#[derive(Clone, Debug)]
pub(super) struct StoredImage {
    pub(super) id: String,
    pub(super) root: PathBuf,
    pub(super) settings: ImageSettings,
}

#[derive(Clone, Debug)]
pub(super) struct ImageStore {
    images: PathBuf,
    names: PathBuf,
}

impl ImageStore {
    pub(super) fn open(directory: &Path) -> Result<Self, RuntimeError> {
        let store = Self {
            images: directory.join("images"),
            names: directory.join("names"),
        };
        for directory in [&store.images, &store.names] {
            paths::make_private_directory(directory).map_err(io("creating the image store"))?;
        }
        Ok(store)
    }

    /// Imports all images of an archive. Returns their names.
    pub(super) fn import(&self, path: &Path) -> Result<Vec<String>, RuntimeError> {
        let archive = Archive::open(path)?;
        let mut names = Vec::new();
        for image in archive.images()? {
            self.place(&archive, &image)?;
            for name in &image.names {
                let file = self.name_file(name);
                replace_file(&file.with_extension(NAME_EXTENSION), name.as_bytes(), 0o600)
                    .map_err(io("naming an image"))?;
                replace_file(&file, image.id.as_bytes(), 0o600).map_err(io("naming an image"))?;
                names.push(name.clone());
            }
        }
        Ok(names)
    }

    fn place(&self, archive: &Archive, image: &ArchiveImage) -> Result<(), RuntimeError> {
        let place = paths::join_component(&self.images, &image.id).map_err(ImageError::from)?;
        if place.exists() {
            if place.join(SETTINGS_FILE).exists() {
                return Ok(());
            }
            paths::remove_tree(&place).map_err(io("unpacking an image"))?;
        }
        let temporary = self.images.join(format!("{}.new", image.id));
        paths::remove_tree(&temporary).map_err(io("unpacking an image"))?;
        let root = temporary.join("root");
        paths::make_private_directory(&root).map_err(io("unpacking an image"))?;
        archive.unpack(image, &root)?;
        let settings = serde_json::to_vec(&image.settings).map_err(|error| io("unpacking an image")(error.into()))?;
        replace_file(&temporary.join(SETTINGS_FILE), &settings, 0o600).map_err(io("unpacking an image"))?;
        durable::sync_file_system(&temporary).map_err(io("writing an image to the disk"))?;
        rename_synced(&temporary, &place).map_err(io("unpacking an image"))
    }

    pub(super) fn find(&self, name: &str) -> Result<Option<StoredImage>, RuntimeError> {
        let name = runtime_name(name)?;
        let id = match std::fs::read_to_string(self.name_file(&name)) {
            Ok(id) => id,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(io("looking up an image")(error)),
        };
        let place = paths::join_component(&self.images, &id).map_err(ImageError::from)?;
        let settings = std::fs::read(place.join(SETTINGS_FILE)).map_err(io("reading an image's settings"))?;
        let settings =
            serde_json::from_slice(&settings).map_err(|error| io("reading an image's settings")(error.into()))?;
        Ok(Some(StoredImage {
            id,
            root: place.join("root"),
            settings,
        }))
    }

    /// Lists the images with their names. Leaves out names that an older version has stored.
    pub(super) fn list(&self) -> Result<Vec<ImageInfo>, RuntimeError> {
        let mut images: Vec<ImageInfo> = Vec::new();
        for entry in std::fs::read_dir(&self.names).map_err(io("listing images"))? {
            let path = entry.map_err(io("listing images"))?.path();
            if path.extension().is_none_or(|extension| extension != NAME_EXTENSION) {
                continue;
            }
            let name = std::fs::read_to_string(&path).map_err(io("listing images"))?;
            let Some(mut info) = self.info(&name)? else { continue };
            match images.iter_mut().find(|known| known.id == info.id) {
                Some(known) => known.names.push(name),
                None => {
                    let id = info.id.trim_start_matches("sha256:");
                    info.size_bytes = used(&self.images.join(id)).bytes;
                    images.push(info);
                }
            }
        }
        Ok(images)
    }

    /// Removes a name, and the image if it has no other.
    pub(super) fn remove(&self, name: &str) -> Result<(), RuntimeError> {
        let name = runtime_name(name)?;
        let Some(image) = self.find(&name)? else { return Ok(()) };
        let file = self.name_file(&name);
        std::fs::remove_file(&file).map_err(io("removing an image"))?;
        let _ = std::fs::remove_file(file.with_extension(NAME_EXTENSION));
        let mut others = std::fs::read_dir(&self.names)
            .map_err(io("removing an image"))?
            .flatten();
        let is_named = others.any(|other| std::fs::read_to_string(other.path()).is_ok_and(|id| id == image.id));
        if is_named {
            return Ok(());
        }
        let place = self.images.join(&image.id);
        std::fs::remove_file(place.join(SETTINGS_FILE)).map_err(io("removing an image"))?;
        paths::remove_tree(&place).map_err(io("removing an image"))
    }

    pub(super) fn info(&self, name: &str) -> Result<Option<ImageInfo>, RuntimeError> {
        let (found, own) = (self.find(name)?, nix::unistd::geteuid());
        Ok(found.map(|image| ImageInfo {
            size_bytes: 0,
            digests: Vec::new(),
            is_pinned: false,
            id: format!("sha256:{}", image.id),
            names: vec![name.to_owned()],
            // Without root, all programs run as the agent's user.
            user: if own.is_root() {
                ImageUser::parse(image.settings.user.as_deref().unwrap_or_default())
            } else {
                ImageUser::Id(own.as_raw().into())
            },
        }))
    }

    fn name_file(&self, name: &str) -> PathBuf {
        self.names.join(hex::encode(Sha256::digest(name.as_bytes())))
    }
}

fn io(operation: &'static str) -> impl FnOnce(std::io::Error) -> RuntimeError {
    move |source| RuntimeError::Io { operation, source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_image::{PAUSE_IMAGE, write_pause_image};

    #[test]
    fn an_image_whose_removal_was_interrupted_can_be_imported() {
        let directory = tempfile::tempdir().unwrap();
        let archive = directory.path().join("pause.tar");
        write_pause_image(&archive).unwrap();
        let store = ImageStore::open(directory.path()).unwrap();
        store.import(&archive).unwrap();
        let image = store.find(PAUSE_IMAGE).unwrap().unwrap();
        let program = image.root.join("pause");
        for file in [&image.root.with_file_name(SETTINGS_FILE), &program] {
            std::fs::remove_file(file).unwrap();
        }
        store.import(&archive).unwrap();
        assert!(program.exists());
        store.remove(PAUSE_IMAGE).unwrap();
        assert!(!image.root.exists());
    }
}
