//! Finds the files that `COPY` takes, in the folder of the build or in another image.

use super::pattern::{Ignored, is_pattern, matches_name};
use super::problem::{Problem, problem};
use crate::resolve_beneath;
use std::path::{Component, Path, PathBuf};
use trireme_node_base::limits;

/// Files that a build can copy.
#[derive(Clone, Debug)]
pub(super) struct Sources {
    pub(super) root: PathBuf,
    pub(super) ignored: Ignored,
    /// Name of the place, for messages.
    pub(super) name: String,
}

/// One source of a `COPY`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Source {
    /// Path on this machine, without links.
    pub(super) path: PathBuf,
    /// Last part of the name that led to it.
    pub(super) name: PathBuf,
    pub(super) is_directory: bool,
}

/// A file, directory or link below a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) path: PathBuf,
    /// Path below the source.
    pub(super) below: PathBuf,
}

impl Sources {
    /// Finds the sources that a word names, in alphabetical order.
    pub(super) fn find(&self, word: &str) -> Result<Vec<Source>, Problem> {
        let mut found = vec![PathBuf::new()];
        for part in Path::new(word).components() {
            found = match part {
                Component::Normal(part) => self.step(&found, &part.to_string_lossy())?,
                Component::ParentDir => {
                    return Err(problem(format!("{word} is outside of {}", self.name)));
                }
                Component::CurDir | Component::RootDir | Component::Prefix(_) => found,
            };
        }
        let is_ignored = found.iter().any(|path| self.ignored.has(path)) && !self.ignored.has_exceptions();
        found.retain(|path| !self.ignored.has(path) || self.ignored.has_exceptions());
        let sources = found.into_iter().filter_map(|path| {
            // Links are followed, but never out of the folder.
            let resolved = resolve_beneath(&self.root, &path).ok()?;
            let metadata = std::fs::symlink_metadata(&resolved).ok()?;
            let name = path.file_name().map(PathBuf::from).unwrap_or_default();
            (metadata.is_dir() || metadata.is_file()).then(|| Source {
                path: resolved,
                name,
                is_directory: metadata.is_dir(),
            })
        });
        let sources: Vec<Source> = sources.collect();
        match (sources.is_empty(), is_ignored) {
            (false, _) => Ok(sources),
            (true, true) => Err(problem(format!(
                "{word} is excluded by the ignore file of {}",
                self.name
            ))),
            (true, false) => Err(problem(format!("{word} does not exist in {}", self.name))),
        }
    }

    /// Appends a part of a word to each path, and returns those that exist.
    fn step(&self, paths: &[PathBuf], part: &str) -> Result<Vec<PathBuf>, Problem> {
        if !is_pattern(part) {
            return Ok(paths.iter().map(|path| path.join(part)).collect());
        }
        let mut found = Vec::new();
        for path in paths {
            let directory = resolve_beneath(&self.root, path)?;
            let Ok(entries) = std::fs::read_dir(directory) else {
                continue;
            };
            for entry in entries {
                let name = entry?.file_name();
                if matches_name(part, &name.to_string_lossy()) {
                    found.push(path.join(name));
                }
            }
        }
        found.sort();
        Ok(found)
    }

    /// Lists everything below a directory in alphabetical order, directories before their content.
    pub(super) fn walk(&self, directory: &Path) -> Result<Vec<Found>, Problem> {
        let mut found = Vec::new();
        let mut open = vec![directory.to_owned()];
        while let Some(path) = open.pop() {
            let is_directory = std::fs::symlink_metadata(&path)?.is_dir();
            let of_root = path.strip_prefix(&self.root).unwrap_or(&path);
            let is_left_out = self.ignored.has(of_root);
            if is_left_out && !(is_directory && self.ignored.has_exceptions()) {
                continue;
            }
            if found.len() >= limits::IMAGE_FILES_MAX {
                let limit = limits::IMAGE_FILES_MAX;
                return Err(problem(format!("{} has more than {limit} files", directory.display())));
            }
            if is_directory {
                let entries = std::fs::read_dir(&path).map_err(|error| unreadable(&path, &error))?;
                let mut children = Vec::new();
                for entry in entries {
                    children.push(entry?.path());
                }
                // The last one is taken first.
                children.sort_by(|left, right| right.cmp(left));
                open.extend(children);
            }
            if path != directory && !is_left_out {
                let below = path.strip_prefix(directory).unwrap_or(&path).to_owned();
                found.push(Found { path, below });
            }
        }
        Ok(found)
    }
}

pub(super) fn unreadable(path: &Path, error: &std::io::Error) -> Problem {
    problem(format!("cannot read {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources(files: &[&str], ignored: &str) -> (tempfile::TempDir, Sources) {
        let directory = tempfile::tempdir().unwrap();
        for file in files {
            let path = directory.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let sources = Sources {
            root: directory.path().to_owned(),
            ignored: Ignored::parse(ignored),
            name: "shop".to_owned(),
        };
        (directory, sources)
    }

    fn names(sources: &Sources, word: &str) -> Result<Vec<String>, String> {
        let found = sources.find(word).map_err(|problem| problem.to_string())?;
        Ok(found.iter().map(|source| source.name.display().to_string()).collect())
    }

    #[test]
    fn words_name_files_and_patterns() {
        let (_directory, sources) = sources(&["a.txt", "b.txt", "src/c.txt", "secret"], "secret\n");
        assert_eq!(names(&sources, "*.txt").unwrap(), ["a.txt", "b.txt"]);
        assert_eq!(names(&sources, "./s*/c.txt").unwrap(), ["c.txt"]);
        assert_eq!(names(&sources, ".").unwrap(), [""]);
        for (word, expected) in [
            ("none", "none does not exist in shop"),
            ("*.rs", "*.rs does not exist in shop"),
            ("../x", "../x is outside of shop"),
            ("secret", "secret is excluded by the ignore file of shop"),
        ] {
            assert_eq!(names(&sources, word).unwrap_err(), expected);
        }
    }

    #[test]
    fn links_do_not_lead_out() {
        let (directory, sources) = sources(&["etc/passwd"], "");
        std::os::unix::fs::symlink("/etc/passwd", directory.path().join("link")).unwrap();
        let found = sources.find("link").unwrap();
        assert_eq!(found[0].path, directory.path().join("etc/passwd"));
    }

    #[test]
    fn a_walk_is_in_order_and_leaves_out_ignored_files() {
        let files = ["b", "a/z", "a/keep/x", "target/x", "target/keep"];
        let below = |ignored: &str| -> Vec<String> {
            let (directory, sources) = sources(&files, ignored);
            let found = sources.walk(directory.path()).unwrap();
            found.iter().map(|found| found.below.display().to_string()).collect()
        };
        assert_eq!(below("target"), ["a", "a/keep", "a/keep/x", "a/z", "b"]);
        assert_eq!(below("target\na\n!target/keep"), ["b", "target/keep"]);
    }
}
