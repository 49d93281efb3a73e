//! Runs commands in the files of an image, and packs what they changed.
//!
//! A command has process ids, mounts and devices of its own, and uses the machine's network. This needs root.

use super::accounts::Owner;
use super::problem::{Problem, problem};
use super::stage::{Files, Stage};
use super::tree::Entry;
use crate::image::layer::FileAttributes;
use crate::image::unpack_layer;
use crate::image::{Attributes, ImageError};
use crate::limits;
use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Directories that are mounted while a command runs.
const MOUNTED: [&str; 2] = ["dev", "proc"];
const RESOLVER: &str = "etc/resolv.conf";

/// Prepares the file system and starts the command. Arguments: the image's root, the working directory, user and group, the
/// command's `PATH`, and the command.
const SETUP: &str = r#"
root=$1 directory=$2 user=$3 group=$4 path=$5
shift 5
PATH=/usr/sbin:/usr/bin:/sbin:/bin
mount -t proc proc "$root/proc"
mount -t tmpfs -o mode=755 tmpfs "$root/dev"
for device in full null random tty urandom zero; do
    : > "$root/dev/$device"
    mount --bind "/dev/$device" "$root/dev/$device"
done
mkdir -m 1777 "$root/dev/shm"
ln -s /proc/self/fd "$root/dev/fd"
ln -s fd/0 "$root/dev/stdin"
ln -s fd/1 "$root/dev/stdout"
ln -s fd/2 "$root/dev/stderr"
if [ -e /etc/resolv.conf ] && [ ! -L "$root/etc/resolv.conf" ]; then
    mount --bind /etc/resolv.conf "$root/etc/resolv.conf"
fi
PATH=$path
exec /usr/bin/unshare --root="$root" --wd="$directory" --setgid="$group" --setuid="$user" -- "$@"
"#;

/// The unpacked files of a stage.
#[derive(Debug)]
pub(super) struct Root {
    pub(super) path: PathBuf,
    /// Number of layers that it has.
    layers: usize,
}

/// State of a file before a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stamp {
    Directory {
        mode: u32,
        user: u32,
        group: u32,
    },
    /// The time of the last change covers content and attributes.
    File {
        inode: u64,
        changed: (i64, i64),
        size: u64,
    },
}

impl Stamp {
    fn of(metadata: &Metadata) -> Self {
        if metadata.is_dir() {
            return Self::Directory {
                mode: metadata.mode(),
                user: metadata.uid(),
                group: metadata.gid(),
            };
        }
        Self::File {
            inode: metadata.ino(),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
            size: metadata.size(),
        }
    }
}

impl Root {
    pub(super) fn new(scratch: &Path) -> Result<Self, Problem> {
        let path = tempfile::Builder::new().prefix("root.").tempdir_in(scratch)?.keep();
        std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
        Ok(Self { path, layers: 0 })
    }

    /// Unpacks the layers that were added to the stage since the last call.
    pub(super) fn update(&mut self, stage: &Stage) -> Result<(), Problem> {
        let attributes = if nix::unistd::geteuid().is_root() {
            Attributes::OfImage
        } else {
            Attributes::Own
        };
        for layer in &stage.layers[self.layers..] {
            let content = layer.open()?;
            unpack_layer(content, &self.path, limits::IMAGE_UNPACKED_MAX_BYTES, attributes)?;
            self.layers += 1;
        }
        Ok(())
    }

    /// Runs a command, and adds a layer with its changes to the stage.
    pub(super) fn run(
        &mut self,
        stage: &mut Stage,
        scratch: &Path,
        statement: &str,
        command: (&[String], &BTreeMap<String, String>),
    ) -> Result<(), Problem> {
        if !nix::unistd::geteuid().is_root() {
            return Err(problem(
                "RUN needs root; run this command with sudo, or put the result into the folder and use COPY",
            ));
        }
        let program = command.0.first().map_or("", String::as_str);
        if program.contains('/') && stage.tree.find(&stage.absolute(program)) != Some(&Entry::File) {
            return Err(problem(format!("RUN needs {program}, which the image does not have")));
        }
        self.update(stage)?;
        let mount_points = self.make_mount_points()?;
        let before = self.stamps()?;
        self.wait_for_the_clock(scratch)?;
        let ended = self.execute(stage, command);
        for path in mount_points.iter().rev() {
            // The command may have put files there; these stay.
            let _ = if path.is_dir() {
                std::fs::remove_dir(path)
            } else {
                std::fs::remove_file(path)
            };
        }
        ended?;
        let after = self.stamps()?;
        stage.add_layer(scratch, statement, |files| self.write_changes(&before, &after, files))?;
        self.layers = stage.layers.len();
        Ok(())
    }

    /// Makes what the mounts need. Returns what was missing.
    fn make_mount_points(&self) -> Result<Vec<PathBuf>, Problem> {
        let mut made = Vec::new();
        for name in MOUNTED.into_iter().chain(["etc"]) {
            let path = self.path.join(name);
            if !path.exists() {
                std::fs::create_dir(&path)?;
                made.push(path);
            }
        }
        let resolver = self.path.join(RESOLVER);
        if std::fs::symlink_metadata(&resolver).is_err() {
            std::fs::write(&resolver, "")?;
            made.push(resolver);
        }
        Ok(made)
    }

    fn execute(
        &self,
        stage: &Stage,
        (command, variables): (&[String], &BTreeMap<String, String>),
    ) -> Result<(), Problem> {
        let owner = match stage.settings.user.as_deref() {
            None | Some("") => Owner::default(),
            // Names were replaced by numbers, but for those of the base image.
            Some(user) => super::accounts::Accounts::read(stage)?.find(user).ok_or_else(|| {
                problem(format!(
                    "user {user:?} is not in /etc/passwd of the image; set another one with USER"
                ))
            })?,
        };
        let env: BTreeMap<&str, &str> = variables
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .chain(stage.env())
            .collect();
        let status = Command::new("/usr/bin/unshare")
            .args([
                "--mount",
                "--pid",
                "--ipc",
                "--uts",
                "--fork",
                "--kill-child",
                "--",
                "/bin/sh",
                "-euc",
                SETUP,
                "sh",
            ])
            .arg(&self.path)
            .arg(stage.absolute(""))
            .args([owner.user.to_string(), owner.group.to_string()])
            .arg(env.get("PATH").copied().unwrap_or_default())
            .args(command)
            .env_clear()
            .env("HOME", if owner.user == 0 { "/root" } else { "/" })
            .envs(&env)
            .stdin(Stdio::null())
            .stdout(std::io::stderr())
            .status()
            .map_err(|error| {
                problem(format!(
                    "/usr/bin/unshare, of the package util-linux, does not run: {error}"
                ))
            })?;
        if status.success() {
            return Ok(());
        }
        Err(problem(match status.code() {
            Some(127) => "the command ended with exit code 127: a program was not found".to_owned(),
            Some(code) => format!("the command ended with exit code {code}"),
            None => format!("the command was ended: {status}"),
        }))
    }

    /// Waits until a new file gets a later time than all files so far. The kernel's clock for files moves in steps.
    fn wait_for_the_clock(&self, scratch: &Path) -> Result<(), Problem> {
        let time = || -> Result<(i64, i64), Problem> {
            let metadata = tempfile::tempfile_in(scratch)?.metadata()?;
            Ok((metadata.ctime(), metadata.ctime_nsec()))
        };
        let begun = time()?;
        while time()? == begun {
            std::thread::yield_now();
        }
        Ok(())
    }

    /// Reads the attributes of all files, by path below the root.
    fn stamps(&self) -> Result<BTreeMap<PathBuf, Stamp>, Problem> {
        let mut stamps = BTreeMap::new();
        let mut open = vec![PathBuf::new()];
        while let Some(directory) = open.pop() {
            let path = self.path.join(&directory);
            for entry in std::fs::read_dir(&path).map_err(ImageError::io("list", &path))? {
                let entry = entry?;
                let below = directory.join(entry.file_name());
                let metadata = entry.metadata()?;
                if metadata.is_dir() && !MOUNTED.iter().any(|mounted| below == Path::new(mounted)) {
                    open.push(below.clone());
                }
                stamps.insert(below, Stamp::of(&metadata));
            }
        }
        Ok(stamps)
    }

    fn write_changes(
        &self,
        before: &BTreeMap<PathBuf, Stamp>,
        after: &BTreeMap<PathBuf, Stamp>,
        files: &mut Files<'_>,
    ) -> Result<(), Problem> {
        for path in before.keys().filter(|path| !after.contains_key(*path)) {
            // A removed directory covers what was in it.
            let parent = path.parent().unwrap_or(Path::new(""));
            let is_covered =
                !parent.as_os_str().is_empty() && !matches!(after.get(parent), Some(Stamp::Directory { .. }));
            // Missing mount points were never in the image.
            if !is_covered && files.tree().at(path).is_some() {
                files.remove(path)?;
            }
        }
        // Names of files with several, by inode.
        let mut written: BTreeMap<u64, &Path> = BTreeMap::new();
        for (path, _) in after.iter().filter(|(path, stamp)| before.get(*path) != Some(*stamp)) {
            let place = self.path.join(path);
            let metadata = std::fs::symlink_metadata(&place)?;
            let attributes = FileAttributes {
                mode: metadata.mode() & 0o7777,
                user: metadata.uid().into(),
                group: metadata.gid().into(),
            };
            if metadata.is_dir() {
                files.set_directory(path, attributes)?;
            } else if metadata.is_symlink() {
                files.symbolic_link(path, &std::fs::read_link(&place)?)?;
            } else if let Some(existing) = written.get(&metadata.ino()) {
                files.hard_link(path, attributes, existing)?;
            } else if metadata.is_file() {
                files.file(path, attributes, metadata.len(), std::fs::File::open(&place)?)?;
                written.insert(metadata.ino(), path);
            }
        }
        Ok(())
    }
}
