//! Works around CVE-2026-47262: containerd reads an image's `/etc/passwd` and `/etc/group` without a limit, outside the pod's group.
//!
//! A device or a huge file there takes all memory of the node, and a FIFO blocks for ever. The agent looks at both files before
//! the first container of each image.

use super::super::{Runtime as _, RuntimeError, RuntimeVersion};
use super::{CriRuntime, mount_snapshot, run_tool};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::OnceCell;
use trireme_image::ImageInfo;
use trireme_node_base::limits::{CHECKED_IMAGES_MAX, USER_FILE_LINKS_MAX, USER_FILE_MAX_BYTES};
use trireme_node_base::paths::{join_component, make_private_directory};

const OPERATION: &str = "checking the image";
const FILES: [&str; 2] = ["/etc/passwd", "/etc/group"];

/// Returns true if the runtime has the fault.
fn is_affected(runtime: &RuntimeVersion) -> bool {
    runtime.lacks_containerd_fix(&[[1, 7, 33], [2, 0, 10], [2, 1, 9], [2, 2, 5], [2, 3, 2]])
}

/// Result of an image's check, with the reason of a refusal.
type Verdict = Result<(), String>;

/// Checks the images of one containerd.
pub(super) struct UserFiles {
    socket: PathBuf,
    /// Directory below which an image is mounted during its check.
    directory: PathBuf,
    by_image_id: Mutex<BTreeMap<String, Arc<OnceCell<Verdict>>>>,
}

impl CriRuntime {
    /// Lets containers start although their image cannot be mounted for its check.
    pub fn allowing_unchecked_images(mut self, is_allowed: bool) -> Self {
        self.allows_unchecked_images = is_allowed;
        self
    }

    /// Fails if the image could harm this runtime. Goes on if the caller stops waiting, so that no mount stays.
    pub(super) async fn check_user_files(&self, image_id: &str) -> Result<(), RuntimeError> {
        let cell = self.user_files.cell(image_id);
        if cell.get().is_some_and(Result::is_ok) {
            return Ok(());
        }
        let runtime = self.version().await?;
        if !is_affected(&runtime) {
            let _ = cell.set(Ok(()));
            return Ok(());
        }
        let (files, image) = (Arc::clone(&self.user_files), self.present_image(image_id).await?);
        let task = trireme_task::spawn(async move { cell.get_or_try_init(|| files.inspect(&image)).await.cloned() });
        self.judge(image_id, &runtime.version, task.await.map_err(failed)?)
    }

    fn judge(
        &self,
        image_id: &str,
        version: &str,
        inspected: Result<Verdict, RuntimeError>,
    ) -> Result<(), RuntimeError> {
        let verdict = match inspected {
            // Another containerd can come without ctr, or keep its layers out of the agent's reach.
            Err(error) if self.allows_unchecked_images => {
                tracing::warn!(
                    image_id,
                    error = error.one_line(),
                    "cannot check an image; update containerd"
                );
                Ok(())
            }
            Err(error) if self.own.is_none() => {
                return Err(failed(format!(
                    "an unchecked image can harm containerd {version} (CVE-2026-47262); update containerd, make `ctr images mount` \
                     work for the agent, or start the agent with --allow-unchecked-images ({})",
                    error.one_line()
                )));
            }
            inspected => inspected?,
        };
        verdict.map_err(|problem| {
            failed(format!(
                "{problem}, which can harm containerd {version} (CVE-2026-47262); put a regular file of at most {USER_FILE_MAX_BYTES} bytes there"
            ))
        })
    }
}

impl UserFiles {
    pub(super) fn new(socket: PathBuf, directory: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            socket,
            directory,
            by_image_id: Mutex::default(),
        })
    }

    fn cell(&self, id: &str) -> Arc<OnceCell<Verdict>> {
        let mut cells = self.by_image_id.lock().unwrap_or_else(PoisonError::into_inner);
        if cells.len() >= CHECKED_IMAGES_MAX {
            // Cells in use stay: a second check of an image would unmount it under the first one.
            cells.retain(|_, cell| Arc::strong_count(cell) > 1);
        }
        Arc::clone(cells.entry(id.to_owned()).or_default())
    }

    async fn inspect(&self, image: &ImageInfo) -> Result<Verdict, RuntimeError> {
        let id = image.id.as_str();
        let place = join_component(&self.directory, id).map_err(failed)?;
        make_private_directory(&place).map_err(failed)?;
        let [images, unmount, remove] = ["images", "unmount", "--rm"].map(OsStr::new);
        let verdict = async {
            mount_snapshot(&self.socket, OPERATION, image, &place).await?;
            let root = place.clone();
            trireme_task::spawn_blocking(move || check_files(&root))
                .await
                .map_err(failed)
        };
        let verdict = verdict.await;
        // This also removes what a killed agent has left of the same image.
        if let Err(error) = run_tool(&self.socket, OPERATION, &[images, unmount, remove, place.as_os_str()]).await
            && verdict.is_ok()
        {
            tracing::warn!(id, error = error.one_line(), "cannot unmount a checked image");
        }
        let _ = tokio::fs::remove_dir(&place).await;
        verdict
    }
}

fn failed(cause: impl std::fmt::Display) -> RuntimeError {
    RuntimeError::Failed {
        operation: OPERATION,
        message: cause.to_string(),
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// Checks the image at `root`, without opening a file.
fn check_files(root: &Path) -> Verdict {
    FILES.into_iter().try_for_each(|name| {
        let path = resolve(root, PathBuf::new(), Path::new(name), USER_FILE_LINKS_MAX);
        let path = path.ok_or_else(|| format!("{name} is behind ambiguous links"))?;
        match root.join(path).symlink_metadata() {
            Ok(file) if !file.is_file() => Err(format!("{name} is not a regular file")),
            Ok(file) if file.len() > USER_FILE_MAX_BYTES => Err(format!("{name} has {} bytes", file.len())),
            Err(error) if !is_missing(&error) => Err(format!("{name} cannot be read ({error})")),
            _ => Ok(()),
        }
    })
}

/// Follows `path` from the directory `at` of the image, through a chain of at most `links` links.
///
/// Returns `None` where containerd can arrive at another file than the kernel: for `..` after a name, and for a link to a directory
/// that leads through another link.
fn resolve(root: &Path, mut at: PathBuf, path: &Path, links: u32) -> Option<PathBuf> {
    let mut parts = path.components().peekable();
    let mut follows_name = false;
    while let Some(part) = parts.next() {
        match part {
            Component::Prefix(_) | Component::CurDir => {}
            Component::RootDir => at.clear(),
            Component::ParentDir if follows_name => return None,
            Component::ParentDir => {
                at.pop();
            }
            Component::Normal(name) => {
                follows_name = true;
                match root.join(&at).join(name).read_link() {
                    Ok(target) => {
                        let left = links.checked_sub(1)?;
                        at = resolve(root, at, &target, if parts.peek().is_some() { 0 } else { left })?;
                    }
                    Err(error) if error.kind() == ErrorKind::InvalidInput || is_missing(&error) => at.push(name),
                    Err(_) => return None,
                }
            }
        }
    }
    Some(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the image that a script makes.
    fn verdict(script: &str) -> Verdict {
        let root = tempfile::tempdir().unwrap();
        let script = format!("mkdir etc store; touch store/group; mkfifo store/fifo; {script}");
        let status = std::process::Command::new("sh")
            .args(["-ec", &script])
            .current_dir(&root)
            .status();
        assert!(status.unwrap().success(), "{script}");
        check_files(root.path())
    }

    #[test]
    fn usual_images_pass() {
        for script in [
            "rmdir etc",
            "ln -s /store/group etc/group",
            "ln -s ../../store/group etc/group",
            "ln -s /dev/zero etc/group",
            "rmdir etc; ln -s /store etc; ln -s group store/passwd",
            &format!("truncate -s {USER_FILE_MAX_BYTES} etc/passwd"),
        ] {
            assert_eq!(verdict(script), Ok(()), "{script}");
        }
    }

    #[test]
    fn harmful_images_are_refused() {
        for (script, expected) in [
            ("mkfifo etc/passwd", "/etc/passwd is not a regular file"),
            ("ln -s /store/fifo etc/group", "/etc/group is not a regular file"),
            ("ln -s ../../store/fifo etc/group", "not a regular file"),
            ("ln -s /missing/../store/fifo etc/group", "ambiguous"),
            ("rmdir etc; ln -s /store other; ln -s other etc", "ambiguous"),
            ("ln -s group etc/group", "ambiguous"),
            (&format!("truncate -s {} etc/group", USER_FILE_MAX_BYTES + 1), "bytes"),
        ] {
            assert!(verdict(script).unwrap_err().contains(expected), "{script}");
        }
    }

    #[test]
    fn only_running_checks_stay_beyond_the_limit() {
        let files = UserFiles::new(PathBuf::new(), PathBuf::new());
        let running = files.cell("running");
        for id in 0..CHECKED_IMAGES_MAX {
            files.cell(&id.to_string());
        }
        assert!(Arc::ptr_eq(&running, &files.cell("running")));
        assert_eq!(files.by_image_id.lock().unwrap().len(), 2);
    }

    #[tokio::test]
    async fn an_image_that_cannot_be_mounted_needs_the_administrators_consent() {
        let runtime = CriRuntime::new(Path::new("absent"), "n", PathBuf::new(), PathBuf::new());
        let refused = runtime.judge("id", "1.6.20", Err(failed("no ctr"))).unwrap_err();
        assert!(refused.one_line().contains("--allow-unchecked-images"));
        let runtime = runtime.allowing_unchecked_images(true);
        runtime.judge("id", "1.6.20", Err(failed("no ctr"))).unwrap();
        assert!(runtime.judge("id", "1.6.20", Ok(Err("a device".to_owned()))).is_err());
    }
}
