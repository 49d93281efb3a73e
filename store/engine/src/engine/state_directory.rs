//! Directory of the replica's state. It holds numbered generations, and `CURRENT` names the valid one.
//!
//! A snapshot is installed as a new generation beside the old one. Replacing `CURRENT` switches to it atomically. The
//! next start removes generations that a crash left incomplete.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use trireme_proto::files;

use super::error::EngineError;

const CURRENT: &str = "CURRENT";
const STATE_PREFIX: &str = "state-";

/// Directory with all generations of a state.
#[derive(Debug)]
pub struct StateDirectory {
    path: PathBuf,
    current: u64,
}

impl StateDirectory {
    /// Opens or creates the directory. Returns it and its current generation.
    pub fn open(path: &Path) -> Result<(Self, Generation), EngineError> {
        fs::create_dir_all(path).map_err(|source| failed("making", path, source))?;
        let current = match read_current(path)? {
            Some(current) => current,
            None => begin(path)?,
        };
        let directory = Self {
            path: path.to_owned(),
            current,
        };
        let dir = directory.state_dir(current);
        if !dir.is_dir() {
            let why = format!("{CURRENT} names {}, which does not exist", dir.display());
            return Err(EngineError::BadDirectory {
                path: path.to_owned(),
                why,
            });
        }
        directory.remove_leftovers()?;
        Ok((directory, Generation::new(dir)))
    }

    /// Directory for the next generation; it does not exist yet.
    pub(crate) fn next_generation(&self) -> Result<Generation, EngineError> {
        let dir = self.state_dir(self.current + 1);
        remove(&dir)?;
        Ok(Generation::new(dir))
    }

    /// Switches to the next generation, which must be complete and synced.
    pub(crate) fn switch_to_next(&mut self) -> Result<(), EngineError> {
        write_current(&self.path, self.current + 1)?;
        self.current += 1;
        Ok(())
    }

    fn state_dir(&self, number: u64) -> PathBuf {
        self.path.join(format!("{STATE_PREFIX}{number}"))
    }

    fn remove_leftovers(&self) -> Result<(), EngineError> {
        for number in state_numbers(&self.path)? {
            if number != self.current {
                remove(&self.state_dir(number))?;
            }
        }
        Ok(())
    }
}

/// Directory of one generation. Once retired, it removes its files when it is dropped.
#[derive(Debug)]
pub struct Generation {
    path: PathBuf,
    retired: AtomicBool,
}

impl Generation {
    fn new(path: PathBuf) -> Self {
        Self {
            path,
            retired: AtomicBool::new(false),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Marks the files for removal once the last reader has finished.
    pub(crate) fn retire(&self) {
        self.retired.store(true, Ordering::Release);
    }
}

impl Drop for Generation {
    fn drop(&mut self) {
        if self.retired.load(Ordering::Acquire)
            && let Err(error) = remove(&self.path)
        {
            // The next start tries again.
            tracing::warn!(path = %self.path.display(), %error, "cannot remove an old state; the next start tries again");
        }
    }
}

/// Finds the present state of a stopped server, in the directory `path`. It changes nothing.
///
/// # Errors
/// [`EngineError::BadDirectory`] if there is none.
pub fn current_state(path: &Path) -> Result<PathBuf, EngineError> {
    let current = read_current(path)?.map(|number| path.join(format!("{STATE_PREFIX}{number}")));
    current
        .filter(|state| state.is_dir())
        .ok_or_else(|| EngineError::BadDirectory {
            path: path.to_owned(),
            why: format!("{CURRENT} names no state"),
        })
}

fn read_current(path: &Path) -> Result<Option<u64>, EngineError> {
    let file = path.join(CURRENT);
    match fs::read_to_string(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(failed("reading", &file, source)),
        Ok(text) => match text
            .trim_end()
            .strip_prefix(STATE_PREFIX)
            .and_then(|number| number.parse().ok())
        {
            Some(number) => Ok(Some(number)),
            None => {
                let why = format!("{CURRENT} holds {text:?}");
                Err(EngineError::BadDirectory {
                    path: path.to_owned(),
                    why,
                })
            }
        },
    }
}

/// Creates the first generation, then `CURRENT`. Without `CURRENT`, a generation with data is an error. An empty one
/// was left by a crash in this function.
fn begin(path: &Path) -> Result<u64, EngineError> {
    let first = path.join(format!("{STATE_PREFIX}1"));
    for number in state_numbers(path)? {
        let dir = path.join(format!("{STATE_PREFIX}{number}"));
        let mut entries = fs::read_dir(&dir).map_err(|source| failed("reading", &dir, source))?;
        if entries.next().is_some() {
            let why = format!("{CURRENT} is missing beside existing data");
            return Err(EngineError::BadDirectory {
                path: path.to_owned(),
                why,
            });
        }
    }
    fs::create_dir_all(&first).map_err(|source| failed("making", &first, source))?;
    write_current(path, 1)?;
    Ok(1)
}

fn state_numbers(path: &Path) -> Result<Vec<u64>, EngineError> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(path).map_err(|source| failed("reading", path, source))? {
        let entry = entry.map_err(|source| failed("reading", path, source))?;
        let name = entry.file_name();
        if let Some(number) = name
            .to_str()
            .and_then(|name| name.strip_prefix(STATE_PREFIX)?.parse().ok())
        {
            numbers.push(number);
        }
    }
    numbers.sort_unstable();
    Ok(numbers)
}

fn write_current(path: &Path, number: u64) -> Result<(), EngineError> {
    // The name of the new generation must be on disk before `CURRENT` refers to it.
    files::sync_directory(path).map_err(|source| failed("syncing", path, source))?;
    let current = path.join(CURRENT);
    let text = format!("{STATE_PREFIX}{number}\n");
    files::replace_file(&current, text.as_bytes(), 0o644).map_err(|source| failed("replacing", &current, source))
}

fn remove(path: &Path) -> Result<(), EngineError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("removing", path, error)),
        _ => Ok(()),
    }
}

fn failed(doing: &'static str, path: &Path, source: io::Error) -> EngineError {
    EngineError::Directory {
        doing,
        path: path.to_owned(),
        source,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn names(path: &Path) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(path)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn a_half_built_state_is_removed_and_a_finished_one_taken() {
        let dir = tempfile::tempdir().unwrap();
        let (mut directory, first) = StateDirectory::open(dir.path()).unwrap();
        fs::write(first.path().join("data"), "one").unwrap();
        let next = directory.next_generation().unwrap();
        fs::create_dir(next.path()).unwrap();
        fs::write(next.path().join("data"), "two").unwrap();

        // After a crash before the switch, the old generation is valid.
        let (_, state) = StateDirectory::open(dir.path()).unwrap();
        assert_eq!(fs::read_to_string(state.path().join("data")).unwrap(), "one");
        assert_eq!(names(dir.path()), ["CURRENT", "state-1"]);

        fs::create_dir(next.path()).unwrap();
        fs::write(next.path().join("data"), "two").unwrap();
        directory.switch_to_next().unwrap();
        let (_, state) = StateDirectory::open(dir.path()).unwrap();
        assert_eq!(fs::read_to_string(state.path().join("data")).unwrap(), "two");
        assert_eq!(names(dir.path()), ["CURRENT", "state-2"]);
        state.retire();
        drop(state);
        assert_eq!(names(dir.path()), ["CURRENT"]);
    }

    #[test]
    fn what_we_did_not_leave_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (_, first) = StateDirectory::open(dir.path()).unwrap();
        fs::write(first.path().join("data"), "one").unwrap();
        let refused = || matches!(StateDirectory::open(dir.path()), Err(EngineError::BadDirectory { .. }));
        fs::write(dir.path().join(CURRENT), "state-7\n").unwrap();
        assert!(refused());
        fs::write(dir.path().join(CURRENT), "nonsense").unwrap();
        assert!(refused());
        fs::remove_file(dir.path().join(CURRENT)).unwrap();
        assert!(refused());
    }
}
