//! `cp` command: copies files to and from containers, as `tar` archives on a stream.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use tokio::sync::mpsc;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::warn;
use trireme_cli_runtime::pod_stream::{PodStream, end_of_input, input, open};
use trireme_cli_runtime::resolve::reference;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{limits, pods, tell};
use trireme_proto::v1::stream_target::Action;
use trireme_proto::v1::{ExecAction, StandardStreams, StreamChannel, StreamFrame, StreamOutcome};

/// Permission bits that are copied from a container. Other users of this machine get no right to write.
const MODE_MASK: u32 = 0o755;
/// Longest error output of `tar` that is shown, in bytes.
const ERRORS_MAX_BYTES: usize = 4 << 10;

/// Flags of `cp`.
#[derive(Debug, Args)]
#[command(
    after_help = "The container needs the program `tar`. Symbolic links are not copied from containers.

Examples:
  trireme cp notes.txt hello-5d9c7:/tmp/notes.txt
  trireme cp shop/hello-5d9c7:/var/log ./logs -c main"
)]
pub struct CpArgs {
    /// A local path, or [NAMESPACE/]POD:PATH
    source: String,
    /// A local path, or [NAMESPACE/]POD:PATH
    destination: String,
    /// The container, if the pod has several
    #[arg(short = 'c', long, default_value = "", hide_default_value = true)]
    container: String,
    /// Give copied files the container's own user and permissions
    #[arg(long)]
    no_preserve: bool,
}

/// One side of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Place {
    Local(PathBuf),
    Pod {
        /// That of the command if empty.
        namespace: String,
        pod: String,
        path: String,
    },
}

/// A container with a path in it.
struct Remote<'a> {
    session: &'a Session,
    pod: Object,
    container: String,
    path: String,
}

/// Runs `trireme cp`.
pub async fn run(args: CpArgs, session: &Session) -> Result<()> {
    match (parse(&args.source)?, parse(&args.destination)?) {
        (Place::Local(source), Place::Pod { namespace, pod, path }) => {
            let remote = Remote::find(session, (&namespace, &pod), &args.container, path).await?;
            remote.receive(source, args.no_preserve).await
        }
        (Place::Pod { namespace, pod, path }, Place::Local(destination)) => {
            let remote = Remote::find(session, (&namespace, &pod), &args.container, path).await?;
            remote.send(destination).await
        }
        (Place::Local(_), Place::Local(_)) | (Place::Pod { .. }, Place::Pod { .. }) => {
            let failure = Failure::usage("one of the two paths must be local, and the other one in a pod");
            Err(failure.help("write a path in a pod as POD:PATH").into())
        }
    }
}

fn parse(text: &str) -> Result<Place, Failure> {
    let Some((pod, path)) = text.split_once(':') else {
        return Ok(Place::Local(text.into()));
    };
    let (namespace, pod) = pod.split_once('/').unwrap_or(("", pod));
    if pod.is_empty() || pod.contains('/') || path.is_empty() {
        return Err(Failure::usage(format!("{text:?} is not a path in a pod")).help("write it as [NAMESPACE/]POD:PATH"));
    }
    Ok(Place::Pod {
        namespace: namespace.to_owned(),
        pod: pod.to_owned(),
        path: path.to_owned(),
    })
}

impl<'a> Remote<'a> {
    async fn find(session: &'a Session, (namespace, pod): (&str, &str), container: &str, path: String) -> Result<Self> {
        let discovery = session.discovery().await?;
        let namespace = if namespace.is_empty() {
            session.namespace.as_str()
        } else {
            namespace
        };
        let wanted = reference(discovery.resource("pods")?, namespace, pod);
        let pod = session.resources().get(&wanted).await?;
        let (container, note) = pods::container(&pod, container)?;
        if let Some(note) = note {
            tell!("{note}");
        }
        Ok(Self {
            session,
            pod,
            container,
            path,
        })
    }

    /// Starts a command in the container.
    async fn start(&self, command: &[&str], stdin: bool) -> Result<PodStream> {
        let exec = ExecAction {
            container: self.container.clone(),
            command: command.iter().map(|word| (*word).to_owned()).collect(),
            streams: Some(StandardStreams {
                stdin,
                stdout: true,
                stderr: true,
                tty: false,
            }),
        };
        open(self.session, &self.pod, Action::Exec(exec))
            .await
            .map_err(about_tar)
    }

    /// Returns true if the path is a directory of the container.
    async fn is_directory(&self) -> bool {
        let Ok(mut stream) = self.start(&["test", "-d", &self.path], false).await else {
            return false;
        };
        let outcome = finish(&mut stream, None).await;
        outcome.is_ok_and(|(outcome, _)| outcome.error.is_empty() && outcome.exit_code == 0)
    }

    /// Copies a local file or directory to the path.
    async fn receive(self, source: PathBuf, no_preserve: bool) -> Result<()> {
        let metadata = std::fs::metadata(&source).with_context(|| source.display().to_string())?;
        let mut target = PathBuf::from(&self.path);
        if self.is_directory().await {
            target.push(name_in_directory(&source)?);
        }
        let parent = match target.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent.display().to_string(),
            None if target.has_root() => "/".to_owned(),
            _ => ".".to_owned(),
        };
        let name = PathBuf::from(target.file_name().unwrap_or(".".as_ref()));
        let mut command = vec!["tar"];
        if no_preserve {
            command.extend(["--no-same-permissions", "--no-same-owner"]);
        }
        command.extend(["-xmf", "-", "-C", &parent]);
        let mut stream = self.start(&command, true).await?;
        let sender = stream.sender.clone();
        let writer = Upload(sender.clone());
        let packing = trireme_task::spawn_blocking(move || pack(&source, &name, metadata.is_dir(), writer));
        let ended = finish(&mut stream, None);
        tokio::pin!(ended);
        tokio::select! {
            ended = &mut ended => return checked(ended?),
            packed = packing => packed?.context("cannot read the files")?,
        }
        let _ = sender.send(end_of_input()).await;
        checked(ended.await?)
    }

    /// Copies the path to a local one.
    async fn send(self, target: PathBuf) -> Result<()> {
        let mut stream = self.start(&["tar", "cf", "-", &self.path], false).await?;
        let (sender, data) = mpsc::channel::<Vec<u8>>(limits::STREAM_FRAMES_WAITING);
        let prefix = normal(Path::new(&self.path));
        let download = Download {
            data,
            piece: io::Cursor::default(),
        };
        let unpacking = trireme_task::spawn_blocking(move || unpack(download, &prefix, &target));
        let ended = finish(&mut stream, Some(&sender)).await;
        drop(sender);
        let unpacked = unpacking.await?;
        checked(ended?)?;
        for link in unpacked.context("cannot write the files")? {
            warn(format!(
                "skipping {}, which is a link or a special file",
                link.display()
            ));
        }
        Ok(())
    }
}

/// Returns the name that a source gets in a directory: its last part as written. That is empty for `DIR/.`, which copies the content.
fn name_in_directory(source: &Path) -> io::Result<PathBuf> {
    let text = source.to_string_lossy();
    Ok(match text.trim_end_matches('/').rsplit('/').next() {
        Some(".") => PathBuf::new(),
        Some("..") => source.canonicalize()?.file_name().unwrap_or_default().into(),
        _ => source.file_name().unwrap_or_default().into(),
    })
}

/// Reads a command's output to its end, and passes it to `output`, if there is one. Returns the outcome and the error output.
async fn finish(stream: &mut PodStream, output: Option<&mpsc::Sender<Vec<u8>>>) -> Result<(StreamOutcome, String)> {
    let mut errors = Vec::new();
    loop {
        match (stream.next().await?, output) {
            (Ok((StreamChannel::Stderr, data)), _) => {
                let room = ERRORS_MAX_BYTES.saturating_sub(errors.len());
                errors.extend(data.into_iter().take(room));
            }
            (Ok((_, data)), Some(output)) => {
                if output.send(data).await.is_err() {
                    // The reader has failed, and tells why.
                    return Ok((StreamOutcome::default(), String::new()));
                }
            }
            (Ok(_), None) => {}
            (Err(outcome), _) => return Ok((outcome, String::from_utf8_lossy(&errors).trim().to_owned())),
        }
    }
}

/// Returns an error if `tar` failed.
fn checked((outcome, errors): (StreamOutcome, String)) -> Result<()> {
    if !outcome.error.is_empty() {
        return Err(about_tar(Failure::new(Exit::Other, outcome.error).into()));
    }
    match outcome.exit_code {
        0 => Ok(()),
        code => Err(Failure::new(
            Exit::Other,
            format!("tar in the container ended with code {code}: {errors}"),
        )
        .into()),
    }
}

/// Names the usual reason why the command cannot be run.
fn about_tar(error: anyhow::Error) -> anyhow::Error {
    let message = Failure::of(&error).message;
    let is_missing = [
        "executable file not found",
        "no such file or directory",
        "is not in image",
    ];
    if message.contains("tar") && is_missing.iter().any(|words| message.contains(words)) {
        let failure = Failure::new(Exit::Invalid, "the container has no program `tar`, which copying needs");
        return failure
            .help("use an image with tar, or `trireme exec -i ... < FILE` with another program")
            .into();
    }
    error
}

/// Writes to the standard input of a command.
struct Upload(mpsc::Sender<StreamFrame>);

impl Write for Upload {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let data = &data[..data.len().min(limits::STREAM_PIECE_BYTES)];
        let sent = self.0.blocking_send(input(data));
        sent.map(|()| data.len())
            .map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the container reads no more"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads the output of a command.
struct Download {
    data: mpsc::Receiver<Vec<u8>>,
    piece: io::Cursor<Vec<u8>>,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.piece.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            match self.data.blocking_recv() {
                Some(piece) => self.piece = io::Cursor::new(piece),
                None => return Ok(0),
            }
        }
    }
}

/// Writes an archive of a file or directory, which has `name` there.
fn pack(source: &Path, name: &Path, is_directory: bool, writer: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(BufWriter::with_capacity(limits::STREAM_PIECE_BYTES, writer));
    archive.follow_symlinks(false);
    // BusyBox cannot read sparse entries.
    archive.sparse(false);
    if is_directory {
        archive.append_dir_all(name, source)?;
    } else {
        archive.append_file(name, &mut File::open(source)?)?;
    }
    archive.into_inner()?.flush()
}

/// Returns a path as `tar` writes it: relative, and without detours.
fn normal(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => normal.push(name),
            Component::ParentDir => {
                normal.pop();
            }
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    normal
}

/// Returns the rest of an archive's path after `prefix`. Refuses a path that leads elsewhere.
fn part_below<'p>(path: &'p Path, prefix: &Path) -> io::Result<&'p Path> {
    let is_plain = |part: Component<'_>| matches!(part, Component::Normal(_) | Component::CurDir);
    let below = path.strip_prefix(".").unwrap_or(path).strip_prefix(prefix).ok();
    below.filter(|below| below.components().all(is_plain)).ok_or_else(|| {
        let message = format!("the archive has {}, which was not asked for", path.display());
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}

/// Unpacks what an archive has below `prefix` to `target`. Returns the symbolic links, which are skipped: they could lead
/// later files of the archive to other places of this machine.
fn unpack(archive: impl Read, prefix: &Path, target: &Path) -> io::Result<Vec<PathBuf>> {
    let mut links = Vec::new();
    let mut archive = tar::Archive::new(archive);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let below = part_below(&path, prefix)?;
        let kind = entry.header().entry_type();
        let mut place = target.to_owned();
        place.extend(&normal(below));
        if kind.is_dir() {
            std::fs::create_dir_all(place)?;
        } else if kind.is_file() {
            if below.as_os_str().is_empty() && target.is_dir() {
                place.push(prefix.file_name().unwrap_or_default());
            }
            if let Some(parent) = place.parent() {
                std::fs::create_dir_all(parent)?;
            }
            // Another user who opens a private file now could read it after its mode is set.
            let mut file = File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&place)?;
            io::copy(&mut entry, &mut file)?;
            let mode = entry.header().mode()? & MODE_MASK;
            file.set_permissions(std::fs::Permissions::from_mode(mode))?;
        } else {
            links.push(path);
        }
    }
    // The exit code of `tar` comes after the padding.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(links)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn places_are_local_or_in_a_pod() {
        let pod = |namespace: &str, pod: &str, path: &str| {
            Some(Place::Pod {
                namespace: namespace.to_owned(),
                pod: pod.to_owned(),
                path: path.to_owned(),
            })
        };
        for (text, expected) in [
            ("notes.txt", Some(Place::Local("notes.txt".into()))),
            ("web:/tmp", pod("", "web", "/tmp")),
            ("shop/web:logs", pod("shop", "web", "logs")),
            (":/tmp", None),
            ("web:", None),
            ("a/b/c:/tmp", None),
        ] {
            assert_eq!(parse(text).ok(), expected, "{text}");
        }
    }

    #[test]
    fn a_missing_tar_is_named() {
        let error = |message: &str| about_tar(Failure::new(Exit::Other, message).into()).to_string();
        for message in [
            "failed to exec: exec: \"tar\": executable file not found in $PATH",
            "running a command failed: \"tar\" is not in image x",
        ] {
            assert!(error(message).contains("has no program `tar`"), "{message}");
        }
        assert_eq!(error("the node is away"), "the node is away");
    }

    #[test]
    fn files_arrive_as_they_were() {
        let directory = tempfile::tempdir().unwrap();
        let source = directory.path().join("source");
        std::fs::create_dir_all(source.join("below")).unwrap();
        std::fs::write(source.join("below/run"), "text").unwrap();
        std::fs::set_permissions(source.join("below/run"), std::fs::Permissions::from_mode(0o772)).unwrap();
        std::os::unix::fs::symlink("/etc", source.join("link")).unwrap();
        let mut archive = Vec::new();
        File::create(source.join("holes")).unwrap().set_len(1 << 20).unwrap();
        pack(&source, Path::new("var/data"), true, &mut archive).unwrap();

        let target = directory.path().join("target");
        let mut rest = archive.as_slice();
        let links = unpack(&mut rest, &normal(Path::new("/var/./data/")), &target).unwrap();
        assert!(rest.is_empty());
        assert_eq!(links, [PathBuf::from("var/data/link")]);
        let copied = target.join("below/run");
        assert_eq!(std::fs::read_to_string(&copied).unwrap(), "text");
        assert_eq!(copied.metadata().unwrap().permissions().mode() & 0o777, 0o750);
        assert!(!target.join("link").exists());

        // A single file goes into an existing directory.
        let mut archive = Vec::new();
        pack(&source.join("below/run"), Path::new("bin/run"), false, &mut archive).unwrap();
        unpack(archive.as_slice(), Path::new("bin/run"), &target).unwrap();
        assert!(target.join("run").is_file());
    }

    #[test]
    fn a_path_can_begin_with_a_dot() {
        let below = part_below(Path::new("./logs/a"), &normal(Path::new("./logs"))).unwrap();
        assert_eq!(below, Path::new("a"));
    }

    #[test]
    fn nothing_is_written_elsewhere() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["etc/passwd", "data/../../outside"] {
            let mut header = tar::Header::new_gnu();
            header.as_gnu_mut().unwrap().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(tar::EntryType::Regular);
            header.set_mode(0o644);
            header.set_size(0);
            header.set_cksum();
            let mut archive = tar::Builder::new(Vec::new());
            archive.append(&header, io::empty()).unwrap();
            let archive = archive.into_inner().unwrap();
            let refused = unpack(archive.as_slice(), Path::new("data"), directory.path()).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::InvalidData, "{name}");
        }
    }

    #[test]
    fn a_source_keeps_the_name_that_was_written() {
        for (source, expected) in [
            ("site/.", ""),
            (".", ""),
            ("site/", "site"),
            ("a/link.conf", "link.conf"),
        ] {
            assert_eq!(
                name_in_directory(Path::new(source)).unwrap(),
                Path::new(expected),
                "{source}"
            );
        }
    }
}
