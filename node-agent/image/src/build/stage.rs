//! An image under construction: its layers, files and settings.

use super::accounts::{Accounts, Owner};
use super::problem::{Problem, problem};
use super::tree::{Entry, Tree, relative};
use crate::layer::{FileAttributes, Layer, LayerWriter};
use crate::{Archive, oci_architecture};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Read};
use std::path::{Path, PathBuf};
use trireme_node_base::limits;

const PATH_DEFAULT: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const DIRECTORY_MODE: u32 = 0o755;
/// Largest file of an image that a build reads into memory, in bytes.
const TEXT_MAX_BYTES: u64 = 1 << 20;

/// An empty JSON object, as in lists of ports and volumes.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub(super) struct Mark {}

/// Settings for containers, as in the image's configuration.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Settings {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) exposed_ports: Option<BTreeMap<String, Mark>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) env: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) entrypoint: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) cmd: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) volumes: Option<BTreeMap<String, Mark>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) working_dir: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) labels: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) stop_signal: Option<String>,
}

#[derive(Deserialize)]
struct BaseConfiguration {
    #[serde(default)]
    config: Option<Settings>,
    #[serde(default)]
    history: Option<Vec<Value>>,
    rootfs: RootFileSystem,
}

#[derive(Deserialize)]
struct RootFileSystem {
    /// Digests of the uncompressed layers.
    diff_ids: Option<Vec<String>>,
}

/// Image under construction.
#[derive(Clone, Debug, Default)]
pub(super) struct Stage {
    /// Name that `COPY --from` and `FROM` can use.
    pub(super) name: Option<String>,
    pub(super) settings: Settings,
    pub(super) layers: Vec<Layer>,
    pub(super) tree: Tree,
    history: Vec<Value>,
    /// Users are added when they are first named: the installation scripts of the packages do not run.
    pub(super) adds_users: bool,
    /// `CMD` was set after `FROM`.
    pub(super) has_own_cmd: bool,
}

impl Stage {
    /// Starts without files.
    pub(super) fn empty() -> Self {
        let mut stage = Self::default();
        stage.set_env("PATH", PATH_DEFAULT);
        stage
    }

    /// Starts with the only image of an archive.
    pub(super) fn of_archive(path: &Path) -> Result<Self, Problem> {
        let archive = Archive::open(path)?;
        let images = archive.images()?;
        let [image] = images.as_slice() else {
            return Err(problem(format!(
                "{} has {} images instead of one",
                path.display(),
                images.len()
            )));
        };
        let own = oci_architecture();
        if !image.architecture.is_empty() && image.architecture != own {
            let other = &image.architecture;
            return Err(problem(format!(
                "{} is for {other}, and this machine is {own}",
                path.display()
            )));
        }
        let base: BaseConfiguration = serde_json::from_slice(&image.configuration)?;
        let mut stage = Self {
            settings: base.config.unwrap_or_default(),
            history: base.history.unwrap_or_default(),
            ..Self::default()
        };
        for layer in archive.layers(image)? {
            stage.tree.apply(layer.open()?)?;
            stage.layers.push(layer);
        }
        // Only this makes the image's id cover its files.
        if !stage
            .layers
            .iter()
            .map(|layer| &layer.diff_id)
            .eq(base.rootfs.diff_ids.iter().flatten())
        {
            return Err(problem(format!(
                "the layers of {} are not those of its configuration",
                path.display()
            )));
        }
        Ok(stage)
    }

    /// Records a statement that changes no files.
    pub(super) fn note(&mut self, statement: &str) {
        self.history
            .push(json!({ "created_by": statement, "empty_layer": true }));
    }

    /// Adds a layer with the files that `fill` writes, if it writes any. `scratch` is a directory for the layer.
    pub(super) fn add_layer(
        &mut self,
        scratch: &Path,
        statement: &str,
        fill: impl FnOnce(&mut Files<'_>) -> Result<(), Problem>,
    ) -> Result<(), Problem> {
        if self.layers.len() >= limits::IMAGE_LAYERS_MAX {
            let limit = limits::IMAGE_LAYERS_MAX;
            return Err(problem(format!(
                "an image can have {limit} layers; join some statements"
            )));
        }
        let file = tempfile::Builder::new().prefix("layer.").tempfile_in(scratch)?;
        // The directory is removed as a whole.
        let (file, path) = file.keep()?;
        let mut files = Files {
            writer: LayerWriter::new(BufWriter::new(file)),
            tree: &mut self.tree,
            count: 0,
        };
        fill(&mut files)?;
        if files.count == 0 {
            self.note(statement);
            return Ok(());
        }
        self.layers.push(files.writer.into_file(&path)?);
        self.history.push(json!({ "created_by": statement }));
        Ok(())
    }

    /// Returns the content of a small file of the image; `None` if it does not exist.
    pub(super) fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, Problem> {
        let path = self.tree.resolve(path)?;
        if self.tree.at(&path) != Some(&Entry::File) {
            return Ok(None);
        }
        for layer in self.layers.iter().rev() {
            for entry in tar::Archive::new(layer.open()?).entries()? {
                let mut entry = entry?;
                if relative(&entry.path()?) == path && entry.header().entry_type().is_file() {
                    if entry.size() > TEXT_MAX_BYTES {
                        return Err(problem(format!("/{} is too large", path.display())));
                    }
                    let mut content = Vec::new();
                    entry.read_to_end(&mut content)?;
                    return Ok(Some(content));
                }
            }
        }
        Ok(None)
    }

    /// Returns the ids of `user[:group]`. Adds the user if the image's packages would have done so.
    pub(super) fn owner(&mut self, text: &str, scratch: &Path) -> Result<Owner, Problem> {
        let mut accounts = Accounts::read(self)?;
        if let Some(owner) = accounts.find(text) {
            return Ok(owner);
        }
        if !self.adds_users || text.contains(':') {
            return Err(problem(format!(
                "{text:?} is not in /etc/passwd and /etc/group of the image; use numbers, such as 1000:1000"
            )));
        }
        let owner = accounts.add(text)?;
        self.add_layer(scratch, &format!("useradd {text}"), |files| accounts.write(files))?;
        Ok(owner)
    }

    /// Sets an environment variable.
    pub(super) fn set_env(&mut self, name: &str, value: &str) {
        let env = self.settings.env.get_or_insert_default();
        let entry = format!("{name}={value}");
        let is_same = |entry: &&mut String| entry.split_once('=').is_some_and(|(known, _)| known == name);
        match env.iter_mut().find(is_same) {
            Some(known) => *known = entry,
            None => env.push(entry),
        }
    }

    /// Returns the environment variables.
    pub(super) fn env(&self) -> impl Iterator<Item = (&str, &str)> {
        let env = self.settings.env.iter().flatten();
        env.filter_map(|entry| entry.split_once('='))
    }

    /// Returns a path of the image; a relative one starts at the working directory.
    pub(super) fn absolute(&self, path: &str) -> PathBuf {
        let directory = self.settings.working_dir.as_deref().unwrap_or("/");
        Path::new("/").join(relative(&Path::new(directory).join(path)))
    }

    /// Returns the program that containers start, if it is not in the image.
    pub(super) fn missing_program(&self) -> Option<&str> {
        let command = self.settings.entrypoint.iter().chain(&self.settings.cmd);
        let program = command.flatten().next()?.as_str();
        let is_file = |path: &Path| self.tree.find(path) == Some(&Entry::File);
        let is_there = if program.contains('/') {
            is_file(&self.absolute(program))
        } else {
            let path = self.env().find(|(name, _)| *name == "PATH");
            let path = path.map_or(PATH_DEFAULT, |(_, value)| value);
            path.split(':')
                .any(|directory| is_file(&Path::new(directory).join(program)))
        };
        (!is_there).then_some(program)
    }

    /// Returns the image's configuration.
    pub(super) fn configuration(&self) -> Value {
        let diff_ids: Vec<&str> = self.layers.iter().map(|layer| layer.diff_id.as_str()).collect();
        json!({
            "architecture": oci_architecture(),
            "os": "linux",
            "config": self.settings,
            "rootfs": { "type": "layers", "diff_ids": diff_ids },
            "history": self.history,
        })
    }
}

/// Writes files to a layer. Paths start at the image's root, and links of the image are followed.
pub(super) struct Files<'a> {
    writer: LayerWriter<BufWriter<File>>,
    tree: &'a mut Tree,
    count: usize,
}

impl Files<'_> {
    /// The image's files, with those written so far.
    pub(super) fn tree(&mut self) -> &mut Tree {
        self.tree
    }

    fn place(&mut self, path: &Path) -> Result<PathBuf, Problem> {
        let place = self.tree.place(path)?;
        if place.as_os_str().is_empty() {
            return Err(problem("the root of the image cannot be replaced by a file"));
        }
        self.make_directories(place.parent().unwrap_or(Path::new("")))?;
        self.count += 1;
        Ok(place)
    }

    fn make_directories(&mut self, directory: &Path) -> Result<(), Problem> {
        let ancestors: Vec<&Path> = directory
            .ancestors()
            .filter(|path| !path.as_os_str().is_empty())
            .collect();
        for path in ancestors.into_iter().rev() {
            match self.tree.find(path) {
                Some(Entry::Directory) => {}
                Some(_) => return Err(problem(format!("/{} is not a directory in the image", path.display()))),
                None => {
                    self.writer.directory(path, FileAttributes::of_root(DIRECTORY_MODE))?;
                    self.tree.add(path, Entry::Directory);
                    self.count += 1;
                }
            }
        }
        Ok(())
    }

    /// Writes a directory. One that exists keeps its attributes.
    pub(super) fn directory(&mut self, path: &Path, attributes: FileAttributes) -> Result<(), Problem> {
        if self.tree.find(path) == Some(&Entry::Directory) {
            return Ok(());
        }
        self.set_directory(path, attributes)
    }

    /// Writes a directory, and replaces the attributes of one that exists.
    pub(super) fn set_directory(&mut self, path: &Path, attributes: FileAttributes) -> Result<(), Problem> {
        let place = self.place(path)?;
        self.writer.directory(&place, attributes)?;
        self.tree.add(&place, Entry::Directory);
        Ok(())
    }

    pub(super) fn file(
        &mut self,
        path: &Path,
        attributes: FileAttributes,
        size: u64,
        content: impl Read,
    ) -> Result<(), Problem> {
        let place = self.place(path)?;
        if self.tree.at(&place) == Some(&Entry::Directory) {
            return Err(problem(format!("/{} is a directory in the image", place.display())));
        }
        self.writer.file(&place, attributes, size, content)?;
        self.tree.add(&place, Entry::File);
        Ok(())
    }

    pub(super) fn text(&mut self, path: &Path, text: &str) -> Result<(), Problem> {
        let attributes = FileAttributes::of_root(0o644);
        self.file(path, attributes, text.len() as u64, text.as_bytes())
    }

    pub(super) fn symbolic_link(&mut self, path: &Path, target: &Path) -> Result<(), Problem> {
        let place = self.place(path)?;
        self.writer.symbolic_link(&place, target)?;
        self.tree.add(&place, Entry::Link(target.to_owned()));
        Ok(())
    }

    /// Makes `path` another name of a file that this layer has.
    pub(super) fn hard_link(
        &mut self,
        path: &Path,
        attributes: FileAttributes,
        existing: &Path,
    ) -> Result<(), Problem> {
        let existing = self.tree.place(existing)?;
        let place = self.place(path)?;
        self.writer.hard_link(&place, attributes, &existing)?;
        self.tree.add(&place, Entry::File);
        Ok(())
    }

    /// Removes a file of lower layers.
    pub(super) fn remove(&mut self, path: &Path) -> Result<(), Problem> {
        let place = self.place(path)?;
        let name = place.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let hidden = place.with_file_name(format!("{}{name}", crate::unpack::WHITEOUT_PREFIX));
        self.writer
            .file(&hidden, FileAttributes::of_root(0o644), 0, std::io::empty())?;
        self.tree.remove(&place);
        Ok(())
    }
}
