//! Files of an image under construction, by path. Tells where a path leads without unpacking the layers.

use super::problem::Problem;
use crate::unpack::{OPAQUE_WHITEOUT, WHITEOUT_PREFIX, resolve_links};
use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Component, Path, PathBuf};
use trireme_node_base::paths::UnsafePath;

/// A file of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Directory,
    File,
    /// A symbolic link with its target.
    Link(PathBuf),
}

/// The files. Paths are relative to the image's root.
#[derive(Clone, Debug, Default)]
pub(super) struct Tree {
    entries: BTreeMap<PathBuf, Entry>,
}

impl Tree {
    /// Resolves all links in a path of the image.
    pub(super) fn resolve(&self, path: &Path) -> Result<PathBuf, UnsafePath> {
        resolve_links(path, true, |path| self.link(path))
    }

    /// Resolves the links in the directories of a path.
    pub(super) fn place(&self, path: &Path) -> Result<PathBuf, UnsafePath> {
        resolve_links(path, false, |path| self.link(path))
    }

    fn link(&self, path: &Path) -> Option<PathBuf> {
        match self.entries.get(path) {
            Some(Entry::Link(target)) => Some(target.clone()),
            Some(Entry::Directory | Entry::File) | None => None,
        }
    }

    /// Returns what a path leads to.
    pub(super) fn find(&self, path: &Path) -> Option<&Entry> {
        let path = self.resolve(path).ok()?;
        if path.as_os_str().is_empty() {
            return Some(&Entry::Directory);
        }
        self.entries.get(&path)
    }

    /// Returns what is at a path whose links are resolved.
    pub(super) fn at(&self, path: &Path) -> Option<&Entry> {
        self.entries.get(path)
    }

    /// Adds a file. Everything below a replaced directory goes.
    pub(super) fn add(&mut self, path: &Path, entry: Entry) {
        if entry != Entry::Directory && self.entries.get(path) == Some(&Entry::Directory) {
            self.remove(path);
        }
        self.entries.insert(path.to_owned(), entry);
    }

    /// Removes a file, or a directory with its content.
    pub(super) fn remove(&mut self, path: &Path) {
        self.clear(path);
        self.entries.remove(path);
    }

    fn clear(&mut self, directory: &Path) {
        let below = self.entries.range(directory.to_owned()..).map(|(path, _)| path);
        let below: Vec<PathBuf> = below
            .take_while(|path| path.starts_with(directory))
            .filter(|path| *path != directory)
            .cloned()
            .collect();
        for path in below {
            self.entries.remove(&path);
        }
    }

    /// Applies a layer.
    pub(super) fn apply(&mut self, layer: impl Read) -> Result<(), Problem> {
        for entry in tar::Archive::new(layer).entries()? {
            let entry = entry?;
            let path = relative(&entry.path()?);
            let Some(name) = path.file_name().map(|name| name.to_string_lossy().into_owned()) else {
                continue;
            };
            let parent = self.resolve(path.parent().unwrap_or(Path::new("")))?;
            if name == OPAQUE_WHITEOUT {
                self.clear(&parent);
            } else if let Some(hidden) = name.strip_prefix(WHITEOUT_PREFIX) {
                self.remove(&parent.join(hidden));
            } else {
                let kind = entry.header().entry_type();
                let target = entry.link_name()?.filter(|_| kind.is_symlink());
                let found = match target {
                    Some(target) => Entry::Link(target.into_owned()),
                    None if kind.is_dir() => Entry::Directory,
                    None => Entry::File,
                };
                self.add_parents(&parent);
                let place = parent.join(name);
                // A directory of a layer does not replace a link to one.
                if !(found == Entry::Directory && self.find(&place) == Some(&Entry::Directory)) {
                    self.add(&place, found);
                }
            }
        }
        Ok(())
    }

    fn add_parents(&mut self, directory: &Path) {
        for path in directory.ancestors().filter(|path| !path.as_os_str().is_empty()) {
            self.entries.entry(path.to_owned()).or_insert(Entry::Directory);
        }
    }
}

/// Returns a path of an image without the root, `.` and `..`.
pub(super) fn relative(path: &Path) -> PathBuf {
    let mut parts: Vec<&std::ffi::OsStr> = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(part) => parts.push(part),
            Component::ParentDir => {
                parts.pop();
            }
            Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
        }
    }
    parts.iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layer::{FileAttributes, LayerWriter};

    #[test]
    fn layers_change_the_tree() {
        let attributes = FileAttributes::of_root(0o755);
        let layer = |files: &[&str], links: &[(&str, &str)]| {
            let mut layer = LayerWriter::new(Vec::new());
            for file in files {
                layer.file(Path::new(file), attributes, 0, std::io::empty()).unwrap();
            }
            for (link, target) in links {
                layer.symbolic_link(Path::new(link), Path::new(target)).unwrap();
            }
            layer.into_memory().unwrap()
        };
        let mut tree = Tree::default();
        tree.apply(
            layer(&["usr/bin/a", "usr/bin/b", "etc/x"], &[("bin", "usr/bin")])
                .open()
                .unwrap(),
        )
        .unwrap();
        assert_eq!(tree.find(Path::new("/bin/a")), Some(&Entry::File));
        assert_eq!(tree.find(Path::new("bin")), Some(&Entry::Directory));
        assert_eq!(tree.at(Path::new("bin")), Some(&Entry::Link("usr/bin".into())));
        assert_eq!(tree.place(Path::new("/bin/new")).unwrap(), Path::new("usr/bin/new"));
        tree.apply(layer(&["bin/.wh.a", "etc/.wh..wh..opq", "etc/y"], &[]).open().unwrap())
            .unwrap();
        assert_eq!(tree.find(Path::new("usr/bin/a")), None);
        assert_eq!(tree.find(Path::new("usr/bin/b")), Some(&Entry::File));
        assert_eq!(tree.find(Path::new("etc/x")), None);
        assert_eq!(tree.find(Path::new("etc/y")), Some(&Entry::File));
        // A file replaces a directory with all that is in it.
        tree.add(Path::new("usr"), Entry::File);
        assert_eq!(tree.find(Path::new("usr/bin/b")), None);
    }

    #[test]
    fn paths_are_made_relative() {
        for (path, expected) in [("/a/./b", "a/b"), ("../a", "a"), ("a/../b", "b"), ("/", ""), ("./", "")] {
            assert_eq!(relative(Path::new(path)), Path::new(expected), "{path}");
        }
    }
}
