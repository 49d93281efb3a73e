//! Downloads clients. If one is not available, its tests are skipped.

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use nix::fcntl::{Flock, FlockArg};
use tokio::process::Command;

/// Timeout of a download.
const PATIENCE: Duration = Duration::from_secs(300);

/// Returns the downloaded client, or `None` if it is not available.
pub(crate) fn unless_missing<T>(what: &str, fetched: Result<T>) -> Option<T> {
    fetched
        .inspect_err(|error| trireme_require::skip(&format!("{what} ({error:#})")))
        .ok()
}

/// Returns a cache directory. `fetch` fills it if it does not exist yet.
pub(crate) async fn kept<F>(name: &str, fetch: impl FnOnce(PathBuf) -> F) -> Result<PathBuf>
where
    F: Future<Output = Result<()>>,
{
    let folder = cache()?.join(name);
    std::fs::create_dir_all(cache()?)?;
    // Tests run in parallel processes. The first one downloads, the others wait for it.
    let lock = File::create(folder.with_extension("lock"))?;
    let _lock = Flock::lock(lock, FlockArg::LockExclusive).map_err(|(_, errno)| errno)?;
    // An interrupted download leaves a directory without this file, which is not used.
    let complete = folder.join("complete");
    if !complete.is_file() {
        if folder.exists() {
            std::fs::remove_dir_all(&folder)?;
        }
        std::fs::create_dir_all(&folder)?;
        fetch(folder.clone()).await?;
        std::fs::write(complete, "")?;
    }
    Ok(folder)
}

/// Returns the user's cache directory.
fn cache() -> Result<PathBuf> {
    if let Some(cache) = std::env::var_os("TRIREME_CACHE_DIR") {
        return Ok(cache.into());
    }
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let home = std::env::var_os("HOME").map(|home| Path::new(&home).join(".cache"));
    Ok(cache.or(home).context("there is no home folder")?.join("trireme"))
}

/// Runs a command that must succeed. Returns its output.
pub(crate) async fn run(command: &mut Command) -> Result<String> {
    let Output { status, stdout, stderr } = ended(command, PATIENCE).await?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    ensure!(
        status.success(),
        "{:?} ended with {status}:\n{}{}",
        command.as_std(),
        text(&stdout),
        text(&stderr)
    );
    Ok(text(&stdout))
}

/// Runs a command and returns its result.
pub(crate) async fn ended(command: &mut Command, patience: Duration) -> Result<Output> {
    command.stdin(Stdio::null()).kill_on_drop(true);
    match tokio::time::timeout(patience, command.output()).await {
        Ok(output) => output.with_context(|| format!("running {:?}", command.as_std())),
        Err(_) => bail!("{:?} does not end", command.as_std()),
    }
}
