//! Runs commands in the files of an image, and packs what they changed.
//!
//! The programs of a base image are not trusted, so runc runs each command in a container. It uses the machine's network. This needs
//! root.

use super::accounts::{Accounts, Owner};
use super::problem::{Problem, problem};
use super::stage::{Files, Stage};
use super::tree::Entry;
use crate::capabilities::FileCapabilities;
use crate::layer::FileAttributes;
use crate::{Attributes, ImageError, unpack_layer};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use trireme_node_base::limits;

/// Directories that are mounted while a command runs.
const MOUNTED: [&str; 3] = ["dev", "proc", "sys"];
/// Files of this machine with which a command resolves names.
const RESOLVER_FILES: [&str; 2] = ["etc/hosts", "etc/resolv.conf"];

/// Capabilities of a command: Docker's, without raw sockets and devices.
const CAPABILITIES: [&str; 12] = [
    "CAP_AUDIT_WRITE",
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_NET_BIND_SERVICE",
    "CAP_SETFCAP",
    "CAP_SETGID",
    "CAP_SETPCAP",
    "CAP_SETUID",
    "CAP_SYS_CHROOT",
];
/// Parts of `/proc` and `/sys` that a command cannot read, and those that it cannot write.
const MASKED_PATHS: [&str; 7] = [
    "/proc/acpi",
    "/proc/kcore",
    "/proc/keys",
    "/proc/scsi",
    "/proc/timer_list",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];
const READ_ONLY_PATHS: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];
/// Directories in which runc is looked for.
const TOOLS_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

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
        let ended = self.execute(stage, scratch, command);
        // The command can have replaced a directory with a link to one of this machine.
        let is_in_image = |path: &&PathBuf| !path.parent().is_some_and(Path::is_symlink);
        for path in mount_points.iter().rev().filter(is_in_image) {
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
            // A link would be followed on this machine.
            if path.is_symlink() {
                return Err(problem(format!("RUN needs /{name} to be a directory, not a link")));
            }
            if !path.exists() {
                std::fs::create_dir(&path)?;
                made.push(path);
            }
        }
        for path in RESOLVER_FILES.map(|name| self.path.join(name)) {
            if std::fs::symlink_metadata(&path).is_err() {
                std::fs::write(&path, "")?;
                made.push(path);
            }
        }
        Ok(made)
    }

    fn execute(
        &self,
        stage: &Stage,
        scratch: &Path,
        (command, variables): (&[String], &BTreeMap<String, String>),
    ) -> Result<(), Problem> {
        let accounts = Accounts::read(stage)?;
        let owner = match stage.settings.user.as_deref() {
            None | Some("") => Owner::default(),
            // Names were replaced by numbers, but for those of the base image.
            Some(user) => accounts.find_for_process(user).ok_or_else(|| {
                problem(format!(
                    "user {user:?} is not in /etc/passwd of the image; set another one with USER"
                ))
            })?,
        };
        let without_account = (if owner.user == 0 { "/root" } else { "/" }, Vec::new());
        let (home, groups) = accounts.home_and_groups(owner.user).unwrap_or(without_account);
        let user = json!({"uid": owner.user, "gid": owner.group, "additionalGids": groups});
        let variables = variables.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let env: BTreeMap<&str, &str> = [("HOME", home)]
            .into_iter()
            .chain(variables)
            .chain(stage.env())
            .collect();
        let bundle = tempfile::Builder::new().prefix("trireme-run.").tempdir_in(scratch)?;
        let specification = self.specification(&stage.absolute(""), &user, command, &env);
        std::fs::write(bundle.path().join("config.json"), serde_json::to_vec(&specification)?)?;
        let status = run_bundle(bundle.path())
            .map_err(|error| problem(format!("RUN needs runc and the program unshare of util-linux: {error}")))?;
        if status.success() {
            return Ok(());
        }
        Err(problem(match status.code() {
            Some(127) => {
                "the command ended with exit code 127: a program, or runc on this machine, was not found".to_owned()
            }
            Some(code) => format!("the command ended with exit code {code}"),
            None => format!("the command was ended: {status}"),
        }))
    }

    /// Describes the container of a command, as the OCI runtime specification has it.
    fn specification(&self, directory: &Path, user: &Value, command: &[String], env: &BTreeMap<&str, &str>) -> Value {
        let mut mounts = vec![
            json!({"destination": "/proc", "type": "proc", "source": "proc", "options": ["nosuid", "noexec", "nodev"]}),
            json!({"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": ["nosuid", "mode=755"]}),
            json!({"destination": "/dev/pts", "type": "devpts", "source": "devpts", "options": ["newinstance", "ptmxmode=0666"]}),
            json!({"destination": "/dev/shm", "type": "tmpfs", "source": "shm", "options": ["nosuid", "nodev", "mode=1777"]}),
            json!({"destination": "/sys", "type": "sysfs", "source": "sysfs", "options": ["nosuid", "noexec", "nodev", "ro"]}),
        ];
        for name in RESOLVER_FILES {
            let path = Path::new("/").join(name);
            if path.exists() && !self.path.join(name).is_symlink() {
                mounts.push(json!({"destination": path, "type": "bind", "source": path, "options": ["bind", "ro"]}));
            }
        }
        let env: Vec<String> = env.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let namespaces = ["ipc", "mount", "pid", "uts"].map(|kind| json!({"type": kind}));
        json!({
            "ociVersion": "1.0.2",
            "root": {"path": self.path},
            "mounts": mounts,
            "process": {
                "args": command,
                "env": env,
                "cwd": directory,
                "user": user,
                "capabilities": {"bounding": CAPABILITIES, "effective": CAPABILITIES, "permitted": CAPABILITIES},
            },
            "linux": {
                "namespaces": namespaces,
                "maskedPaths": MASKED_PATHS,
                "readonlyPaths": READ_ONLY_PATHS,
                // runc adds the harmless devices.
                "resources": {"devices": [{"allow": false, "access": "rwm"}]},
            },
        })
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
                capabilities: FileCapabilities::of_file(&place),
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

/// Runs a container to its end, and copies its output to standard error.
fn run_bundle(bundle: &Path) -> std::io::Result<ExitStatus> {
    // runc would give this program's terminal to the container's user.
    let (mut output, writer) = std::io::pipe()?;
    // The container ends with these process ids, also if this program is interrupted.
    let mut child = Command::new("unshare")
        .args([
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
            "--",
            "runc",
            "--root",
        ])
        .arg(bundle.join("state"))
        .args(["run", "--bundle"])
        .arg(bundle)
        .args(bundle.file_name())
        .env_clear()
        .env("PATH", TOOLS_PATH)
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn()?;
    // Without a reader, the command's next write fails.
    let _ = std::io::copy(&mut output, &mut std::io::stderr());
    drop(output);
    child.wait()
}
