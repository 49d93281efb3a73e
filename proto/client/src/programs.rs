//! Programs that a server or agent has received for an upgrade, each as `SHA256/trireme` in one directory.
//!
//! A file gets this name only after its content has matched the hash.

use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::Stdio;

use futures::{Stream, StreamExt};
use prost::bytes::Bytes;
use sha2::{Digest, Sha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Status;
use trireme_proto::files::sync_directory;
use trireme_proto::release;
use trireme_proto::v1::Release;

use crate::limits;

/// Environment variable with the release that a binary with fault injection pretends to be.
pub const PRETENDED_RELEASE_VARIABLE: &str = "TRIREME_PRETENDED_RELEASE";

/// Number of leading bytes of a program that name its processor.
pub const HEADER_BYTES: usize = 20;

/// Error about a program.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// The name is not a hash.
    #[error("{0:?} is not a SHA-256 in hexadecimal")]
    Name(String),
    /// The transfer has failed. It may succeed later.
    #[error("the transfer of the program failed: {0}")]
    Transfer(String),
    /// The content is not the expected one.
    #[error("the received program does not have the SHA-256 {0}")]
    Mismatch(String),
    /// The program exceeds [`limits::PROGRAM_MAX_BYTES`].
    #[error("the program has more than {0} bytes")]
    TooLarge(u64),
    /// A file operation has failed.
    #[error("cannot store the program: {0}")]
    Io(#[from] io::Error),
    /// The program does not run on this machine, or is not Trireme.
    #[error("the program {0}")]
    Unusable(String),
}

impl From<Status> for ProgramError {
    fn from(status: Status) -> Self {
        Self::Transfer(status.message().to_owned())
    }
}

/// Directory of the received programs.
#[derive(Debug, Clone, Default)]
pub struct ProgramDirectory {
    root: PathBuf,
    accepts_scripts: bool,
}

impl ProgramDirectory {
    /// Uses a directory of its own. Tests send scripts instead of large programs.
    #[must_use]
    pub fn new(root: &Path, accepts_scripts: bool) -> Self {
        Self {
            root: root.to_owned(),
            accepts_scripts,
        }
    }

    /// Returns the path of the directory.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the path of a program.
    ///
    /// # Errors
    /// [`ProgramError::Name`].
    pub fn path(&self, sha256: &str) -> Result<PathBuf, ProgramError> {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if sha256.len() != 64 || !sha256.bytes().all(is_digit) {
            return Err(ProgramError::Name(sha256.to_owned()));
        }
        Ok(self.root.join(sha256).join("trireme"))
    }

    /// Returns true if the program is here.
    #[must_use]
    pub fn has(&self, sha256: &str) -> bool {
        self.path(sha256).is_ok_and(|path| path.is_file())
    }

    /// Stores a program durably.
    ///
    /// # Errors
    /// [`ProgramError`]. No file is left then.
    pub async fn receive(
        &self,
        sha256: &str,
        chunks: impl Stream<Item = Result<Bytes, Status>>,
    ) -> Result<(), ProgramError> {
        self.receive_up_to(limits::PROGRAM_MAX_BYTES, sha256, chunks).await
    }

    async fn receive_up_to(
        &self,
        bytes_max: u64,
        sha256: &str,
        chunks: impl Stream<Item = Result<Bytes, Status>>,
    ) -> Result<(), ProgramError> {
        let path = self.path(sha256)?;
        create_private_directory(&self.root)?;
        let arriving = Arriving(self.root.join(format!("arriving-{:016x}", rand::random::<u64>())));
        let mut options = tokio::fs::OpenOptions::new();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(0o755)
            .open(&arriving.0)
            .await?;
        let (mut chunks, mut digest, mut size) = (pin!(chunks), Sha256::new(), 0);
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk?;
            size += chunk.len() as u64;
            if size > bytes_max {
                return Err(ProgramError::TooLarge(bytes_max));
            }
            digest.update(&chunk);
            file.write_all(&chunk).await?;
        }
        if hex::encode(digest.finalize()) != sha256 {
            return Err(ProgramError::Mismatch(sha256.to_owned()));
        }
        // `sync_all` does not report the failure of an earlier write.
        file.flush().await?;
        file.sync_all().await?;
        drop(file.into_std().await);
        let (root, directory) = (self.root.clone(), self.root.join(sha256));
        let placed = trireme_task::spawn_blocking(move || {
            create_private_directory(&directory)?;
            std::fs::rename(&arriving.0, path)?;
            drop(arriving);
            sync_directory(&directory)?;
            sync_directory(&root)
        });
        Ok(placed.await.map_err(io::Error::other)??)
    }

    /// Runs a program to ask for its release. This also shows that this machine has the libraries that it needs.
    ///
    /// # Errors
    /// [`ProgramError::Unusable`] with the reason.
    pub async fn describe(&self, sha256: &str) -> Result<Release, ProgramError> {
        let path = self.path(sha256)?;
        let mut header = Vec::new();
        let file = tokio::fs::File::open(&path).await?;
        file.take(HEADER_BYTES as u64).read_to_end(&mut header).await?;
        let own = &release::own().architecture;
        match architecture_of(&header) {
            Some(other) if other != own.as_str() => {
                let why = format!("is for {other} processors, but this machine has {own}");
                return Err(ProgramError::Unusable(why));
            }
            None if !self.accepts_scripts => return Err(ProgramError::Unusable("is not for Linux".to_owned())),
            Some(_) | None => {}
        }
        let asked = tokio::time::timeout(limits::PROGRAM_DESCRIBE_TIMEOUT, ask_release(&path)).await;
        let release = asked.unwrap_or_else(|_| Err("does not tell its release in time".to_owned()));
        release.map_err(ProgramError::Unusable)
    }

    /// Removes a program, if it is here.
    pub fn remove(&self, sha256: &str) {
        if self.has(sha256) {
            remove(&self.root.join(sha256));
        }
    }

    /// Removes all other programs, and the rests of interrupted transfers.
    pub fn keep_only(&self, sha256: &str) {
        for entry in std::fs::read_dir(&self.root).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with("arriving-") || (name != sha256 && self.path(&name).is_ok()) {
                remove(&entry.path());
            }
        }
    }
}

/// File of an unfinished transfer. Dropping this removes it.
struct Arriving(PathBuf);

impl Drop for Arriving {
    fn drop(&mut self) {
        // After a success, the file has another name.
        let _ = std::fs::remove_file(&self.0);
    }
}

fn create_private_directory(path: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn remove(path: &Path) {
    if let Err(error) = std::fs::remove_dir_all(path).or_else(|_| std::fs::remove_file(path)) {
        tracing::warn!(%error, path = %path.display(), "cannot remove a program");
    }
}

/// Returns the command that starts a program other than this one.
#[must_use]
pub fn command(program: &Path) -> std::process::Command {
    let mut command = std::process::Command::new(program);
    command.env_remove(PRETENDED_RELEASE_VARIABLE);
    command
}

async fn ask_release(program: &Path) -> Result<Release, String> {
    let mut asking = tokio::process::Command::from(command(program));
    asking.arg("__release").stdin(Stdio::null()).kill_on_drop(true);
    let output = loop {
        match asking.output().await {
            // A process that was forked during the transfer has the file open until it starts its own program.
            Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => {
                tokio::time::sleep(limits::RETRY_PAUSE_MIN).await;
            }
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Err("cannot be started; mount the data directory without `noexec`".to_owned());
            }
            output => break output.map_err(|error| format!("cannot be started: {error}"))?,
        }
    };
    Release::from_line(&String::from_utf8_lossy(&output.stdout)).ok_or_else(|| {
        let errors = String::from_utf8_lossy(&output.stderr);
        let said: String = errors.lines().next().unwrap_or_default().chars().take(200).collect();
        format!(
            "is not Trireme, or does not run on this machine ({}: {said:?})",
            output.status
        )
    })
}

/// Returns the processor of a Linux program, from its first [`HEADER_BYTES`]; `None` for other files.
#[must_use]
pub fn architecture_of(header: &[u8]) -> Option<&'static str> {
    let [0x7f, b'E', b'L', b'F', _, order, .., first, second] = *header.first_chunk::<HEADER_BYTES>()? else {
        return None;
    };
    let machine = match order {
        2 => u16::from_be_bytes([first, second]),
        _ => u16::from_le_bytes([first, second]),
    };
    Some(match machine {
        3 => "x86",
        21 => "powerpc64",
        22 => "s390x",
        40 => "arm",
        62 => "x86_64",
        183 => "aarch64",
        243 => "riscv64",
        258 => "loongarch64",
        _ => "other",
    })
}

/// Reads a file in the pieces in which programs travel.
pub fn chunks_of(file: tokio::fs::File) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
    futures::stream::try_unfold(file, |mut file| async move {
        let mut chunk = vec![0; limits::PROGRAM_CHUNK_BYTES];
        let count = file.read(&mut chunk).await?;
        chunk.truncate(count);
        Ok::<_, io::Error>((count > 0).then(|| (Bytes::from(chunk), file)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sha256(content: &str) -> String {
        hex::encode(Sha256::digest(content.as_bytes()))
    }

    fn one_chunk(content: &'static str) -> impl Stream<Item = Result<Bytes, Status>> {
        futures::stream::iter([Ok(Bytes::from(content))])
    }

    #[tokio::test]
    async fn only_the_announced_content_is_stored() {
        let data_dir = tempfile::tempdir().unwrap();
        let programs = ProgramDirectory::new(data_dir.path(), false);
        let name = sha256("right");
        let forged = programs.receive(&name, one_chunk("wrong")).await;
        assert!(matches!(forged, Err(ProgramError::Mismatch(_))), "{forged:?}");
        let large = programs.receive_up_to(4, &name, one_chunk("right")).await;
        assert!(matches!(large, Err(ProgramError::TooLarge(4))), "{large:?}");
        let cut = futures::stream::iter([Ok(Bytes::from("ri")), Err(Status::unavailable("gone"))]);
        let cut = programs.receive(&name, cut).await;
        assert!(matches!(cut, Err(ProgramError::Transfer(_))), "{cut:?}");
        let outside = programs.receive("../../etc", one_chunk("right")).await;
        assert!(matches!(outside, Err(ProgramError::Name(_))), "{outside:?}");
        assert_eq!(std::fs::read_dir(programs.root()).unwrap().count(), 0);

        programs.receive_up_to(5, &name, one_chunk("right")).await.unwrap();
        programs.receive(&sha256("other"), one_chunk("other")).await.unwrap();
        programs.keep_only(&name);
        assert!(programs.has(&name) && !programs.has(&sha256("other")));
    }

    #[tokio::test]
    async fn a_program_must_tell_its_release() {
        let data_dir = tempfile::tempdir().unwrap();
        let described = async |accepts_scripts: bool, content: &'static str| {
            let programs = ProgramDirectory::new(data_dir.path(), accepts_scripts);
            programs.receive(&sha256(content), one_chunk(content)).await.unwrap();
            let release = programs.describe(&sha256(content)).await;
            release.map_or_else(|error| error.to_string(), |release| release.version)
        };
        let script = "#!/bin/sh\necho 0.2.0 1 2 x86_64\n";
        assert_eq!(described(true, script).await, "0.2.0");
        assert_eq!(described(false, script).await, "the program is not for Linux");
        let said = described(true, "#!/bin/sh\necho GLIBC_9 not found >&2; exit 1\n").await;
        assert!(said.contains("GLIBC_9 not found"), "{said}");
        let said = described(false, "\x7fELF\x02\x02\0\0\0\0\0\0\0\0\0\0\0\x02\0\x16").await;
        assert!(said.contains("is for s390x processors"), "{said}");
    }

    #[tokio::test]
    async fn this_program_is_for_this_processor() {
        let file = tokio::fs::File::open("/proc/self/exe").await.unwrap();
        let first = pin!(chunks_of(file)).next().await.unwrap().unwrap();
        assert_eq!(architecture_of(&first), Some(std::env::consts::ARCH));
        assert_eq!(architecture_of(&first[..HEADER_BYTES - 1]), None);
    }
}
