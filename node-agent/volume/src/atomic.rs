//! Writes the files of a volume as one set, so that a program never sees half of a change.
//!
//! The files are in a directory with the time of their writing, to which the link `..data` leads. The names that programs use are
//! links through `..data`. A change makes a new directory and then replaces that one link, as in Kubernetes: programs that
//! load their configuration again wait for it.

use super::content::File;
use super::ownership;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use trireme_node_base::paths::join_relative;
use trireme_node_base::time::wall_now;

/// Link to the directory of the current files.
pub(super) const DATA: &str = "..data";
/// A link that replaces another one next.
const NEXT: &str = "..data_tmp";
const DIRECTORY_MODE: u32 = 0o755;
const MODE_BITS: u32 = 0o7777;

/// Makes `files` the content of `volume`. They belong to `group` if there is one.
pub(super) fn write(volume: &Path, files: &BTreeMap<PathBuf, File>, group: Option<u32>) -> io::Result<()> {
    for path in files.keys() {
        join_relative(volume, path).map_err(io::Error::other)?;
        if path.to_string_lossy().starts_with("..") {
            return Err(io::Error::other(format!(
                "{} must not begin with \"..\"",
                path.display()
            )));
        }
    }
    make_directory(volume, group)?;
    let link = volume.join(DATA);
    let current = std::fs::read_link(&link).ok();
    remove_unfinished(volume, current.as_deref())?;
    let current = match current.filter(|name| holds(&volume.join(name), files, group)) {
        Some(current) => current,
        None => {
            let fresh = PathBuf::from(new_name());
            fill(&volume.join(&fresh), files, group)?;
            replace_link(&fresh, &link)?;
            fresh
        }
    };
    let names: BTreeSet<PathBuf> = files.keys().filter_map(|path| first_part(path)).collect();
    for name in &names {
        let target = Path::new(DATA).join(name);
        let place = volume.join(name);
        if std::fs::read_link(&place).ok().as_ref() != Some(&target) {
            replace_link(&target, &place)?;
        }
    }
    for entry in std::fs::read_dir(volume)? {
        let entry = entry?;
        let name = PathBuf::from(entry.file_name());
        // Other entries are the places of mounts within the volume. Removing one would take its mount from the container.
        let is_own = entry.file_type()?.is_symlink() || name.to_string_lossy().starts_with("..");
        if is_own && !names.contains(&name) && name != Path::new(DATA) && name != current {
            remove(&entry.path())?;
        }
    }
    Ok(())
}

/// Removes the directories of earlier attempts. Each retry on a full disk would otherwise leave one more, and keep the disk full.
fn remove_unfinished(volume: &Path, current: Option<&Path>) -> io::Result<()> {
    for entry in std::fs::read_dir(volume)? {
        let entry = entry?;
        let name = PathBuf::from(entry.file_name());
        if entry.file_type()?.is_dir() && name.to_string_lossy().starts_with("..") && Some(name.as_path()) != current {
            std::fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

fn first_part(path: &Path) -> Option<PathBuf> {
    path.components().next().map(|part| PathBuf::from(part.as_os_str()))
}

/// Returns a name with the time, as Kubernetes forms it.
fn new_name() -> String {
    let now = jiff::Timestamp::from_second(wall_now().seconds()).unwrap_or_default();
    format!("..{}.{}", now.strftime("%Y_%m_%d_%H_%M_%S"), rand::random::<u32>())
}

pub(super) fn make_directory(path: &Path, group: Option<u32>) -> io::Result<()> {
    std::fs::create_dir_all(path)?;
    set_owner(path, DIRECTORY_MODE, group, true)
}

/// Sets mode and group. Members of the group may read.
fn set_owner(path: &Path, mode: u32, group: Option<u32>, is_directory: bool) -> io::Result<()> {
    if group.is_some() {
        std::os::unix::fs::chown(path, None, group)?;
    }
    // Changing the group can clear bits of the mode.
    std::fs::set_permissions(
        path,
        std::fs::Permissions::from_mode(mode_for(mode, group, is_directory)),
    )
}

fn mode_for(mode: u32, group: Option<u32>, is_directory: bool) -> u32 {
    match (group, is_directory) {
        (None, _) => mode,
        (Some(_), true) => mode | ownership::READABLE | ownership::OF_DIRECTORY,
        (Some(_), false) => mode | ownership::READABLE,
    }
}

fn fill(directory: &Path, files: &BTreeMap<PathBuf, File>, group: Option<u32>) -> io::Result<()> {
    make_directory(directory, group)?;
    for (relative, file) in files {
        let mut parent = directory.to_owned();
        for part in relative.parent().into_iter().flat_map(Path::components) {
            parent.push(part);
            make_directory(&parent, group)?;
        }
        let path = directory.join(relative);
        std::fs::write(&path, &file.content)?;
        if file.owner.is_some() {
            std::os::unix::fs::chown(&path, file.owner, None)?;
        }
        set_owner(&path, file.mode, group, false)?;
    }
    Ok(())
}

/// Returns true if a directory has exactly these files.
fn holds(directory: &Path, files: &BTreeMap<PathBuf, File>, group: Option<u32>) -> bool {
    let is_same = |(relative, file): (&PathBuf, &File)| {
        let path = directory.join(relative);
        let Ok(metadata) = path.symlink_metadata() else {
            return false;
        };
        metadata.mode() & MODE_BITS == mode_for(file.mode, group, false)
            && group.is_none_or(|group| metadata.gid() == group)
            && super::holds(&path, &file.content)
    };
    files.iter().all(is_same) && count_files(directory).is_ok_and(|count| count == files.len())
}

fn count_files(directory: &Path) -> io::Result<usize> {
    let mut count = 0;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        count += if entry.file_type()?.is_dir() {
            count_files(&entry.path())?
        } else {
            1
        };
    }
    Ok(count)
}

/// Makes `link` lead to `target` in one step.
fn replace_link(target: &Path, link: &Path) -> io::Result<()> {
    let next = link.with_file_name(NEXT);
    match std::fs::remove_file(&next) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => symlink(target, &next)?,
    }
    // A link cannot replace a directory, which earlier releases made here.
    if link.symlink_metadata().is_ok_and(|metadata| metadata.is_dir()) {
        std::fs::remove_dir_all(link)?;
    }
    std::fs::rename(&next, link)
}

fn remove(path: &Path) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        std::fs::remove_dir_all(path)
    } else {
        std::fs::remove_file(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(all: &[(&str, &str)]) -> BTreeMap<PathBuf, File> {
        let file = |text: &str| File {
            content: text.as_bytes().to_vec(),
            mode: 0o640,
            owner: None,
        };
        all.iter()
            .map(|(path, text)| (PathBuf::from(path), file(text)))
            .collect()
    }

    fn names(volume: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(volume).unwrap();
        let mut names: Vec<String> = entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    /// Conformance: "ConfigMap updates should be reflected in volume".
    #[test]
    fn a_volume_changes_as_a_whole() {
        let directory = tempfile::tempdir().unwrap();
        let volume = directory.path().join("volume");
        write(&volume, &files(&[("a", "1"), ("deep/b", "2")]), None).unwrap();
        let read = |path: &str| std::fs::read_to_string(volume.join(path)).unwrap();
        assert_eq!((read("a"), read("deep/b")), ("1".to_owned(), "2".to_owned()));
        assert_eq!(
            std::fs::read_link(volume.join("deep")).unwrap(),
            Path::new("..data/deep")
        );
        assert_eq!(std::fs::metadata(volume.join("a")).unwrap().mode() & MODE_BITS, 0o640);
        let data = || std::fs::read_link(volume.join(DATA)).unwrap();
        let first = data();
        assert_eq!(names(&volume)[1..], ["..data", "a", "deep"], "{first:?}");
        write(&volume, &files(&[("a", "1"), ("deep/b", "2")]), None).unwrap();
        assert_eq!(data(), first, "nothing has changed");
        write(&volume, &files(&[("a", "changed")]), None).unwrap();
        assert_eq!(read("a"), "changed");
        assert_ne!(data(), first);
        assert_eq!(names(&volume).len(), 3, "what is old is gone: {:?}", names(&volume));
    }

    #[test]
    fn files_of_an_earlier_release_are_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let volume = directory.path();
        std::fs::create_dir(volume.join("deep")).unwrap();
        std::fs::write(volume.join("deep/b"), "old").unwrap();
        std::fs::write(volume.join("a"), "old").unwrap();
        write(volume, &files(&[("a", "1"), ("deep/b", "2")]), None).unwrap();
        assert_eq!(std::fs::read_to_string(volume.join("deep/b")).unwrap(), "2");
        assert!(volume.join("a").is_symlink());
    }

    #[test]
    fn files_do_not_leave_their_volume() {
        let directory = tempfile::tempdir().unwrap();
        let volume = directory.path().join("volume");
        for bad in ["../evil", "/etc/evil", "a/../../evil", "..data", "..x/y"] {
            assert!(write(&volume, &files(&[(bad, "x")]), None).is_err(), "{bad}");
        }
        assert!(!directory.path().join("evil").exists());
    }

    /// Conformance: "Secrets should be consumable from pods in volume as non-root with defaultMode and fsGroup set".
    #[test]
    fn members_of_the_group_can_read() {
        if !trireme_require::root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let volume = directory.path().join("volume");
        let secret = File {
            content: b"key".to_vec(),
            mode: 0o400,
            owner: Some(1_000),
        };
        write(
            &volume,
            &BTreeMap::from([(PathBuf::from("deep/key"), secret)]),
            Some(1_001),
        )
        .unwrap();
        assert_eq!(std::fs::metadata(volume.join("deep/key")).unwrap().uid(), 1_000);
        for (path, mode) in [("deep/key", 0o440), ("deep", 0o2755), ("..data", 0o2755), (".", 0o2755)] {
            let metadata = std::fs::metadata(volume.join(path)).unwrap();
            assert_eq!((metadata.gid(), metadata.mode() & MODE_BITS), (1_001, mode), "{path}");
        }
    }

    #[test]
    fn failed_attempts_do_not_pile_up() {
        let directory = tempfile::tempdir().unwrap();
        let volume = directory.path();
        write(volume, &files(&[("a", "1")]), None).unwrap();
        for _ in 0..3 {
            // The second file cannot be written.
            assert!(write(volume, &files(&[("a", "2"), ("a/b", "2")]), None).is_err());
        }
        assert_eq!(names(volume).len(), 4, "only the last is left: {:?}", names(volume));
        assert_eq!(std::fs::read_to_string(volume.join("a")).unwrap(), "1");
    }
}
