//! Makes the first layer of an image from packages of the machine's Debian or Ubuntu sources.
//!
//! `apt-get` selects and downloads the packages, with the machine's sources and keys, but as if no package were installed. Their
//! files are packed as they are. Installation scripts do not run, so the packages that only these need are left out.

use super::accounts::Accounts;
use super::problem::{Problem, problem};
use super::stage::Files;
use super::tree::{Entry, relative};
use crate::layer::FileAttributes;
use crate::oci_architecture;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use trireme_node_base::paths::make_private_directory;

/// Packages that others depend on only for their installation scripts, and what they provide.
const SCRIPT_PACKAGES: [(&str, &str); 15] = [
    ("adduser", ""),
    ("base-passwd", ""),
    ("debconf", "debconf-2.0"),
    ("dpkg", ""),
    ("init-system-helpers", ""),
    ("logrotate", ""),
    ("lsb-base", ""),
    ("mawk", "awk"),
    ("passwd", ""),
    ("sysvinit-utils", ""),
    ("systemd", "systemd-sysusers, systemd-tmpfiles"),
    ("sensible-utils", ""),
    ("ucf", ""),
    ("usr-is-merged", ""),
    ("usrmerge", ""),
];
/// Package with the directories and the description of the system. Scanners for vulnerabilities read it.
const BASE_PACKAGE: &str = "base-files";
/// Directories in `/` that are links into `/usr`.
const MERGED: [&str; 4] = ["bin", "lib", "lib64", "sbin"];
/// Directories whose content no program needs. Licences stay.
const LEFT_OUT: [&str; 7] = [
    "usr/share/doc",
    "usr/share/groff",
    "usr/share/info",
    "usr/share/lintian",
    "usr/share/linda",
    "usr/share/locale",
    "usr/share/man",
];
const CERTIFICATE_SOURCES: &str = "usr/share/ca-certificates";
const CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";
const TEMPORARY_MODE: u32 = 0o1777;

/// A selected package.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Package {
    name: String,
    version: String,
    architecture: String,
}

impl Package {
    /// Parses a line such as `Inst redis-tools (5:7.0.15-1 Debian:12.11/oldstable [amd64])`.
    fn parse(line: &str) -> Option<Self> {
        let (name, rest) = line.strip_prefix("Inst ")?.split_once(' ')?;
        let (_, rest) = rest.split_once('(')?;
        let (details, _) = rest.split_once(')')?;
        let (version, _) = details.split_once(' ')?;
        let (_, architecture) = details.rsplit_once('[')?;
        Some(Self {
            name: name.split(':').next()?.to_owned(),
            version: version.to_owned(),
            architecture: architecture.trim_end_matches(']').to_owned(),
        })
    }

    fn file_name(&self) -> String {
        let version = self.version.replace(':', "%3a");
        format!("{}_{version}_{}.deb", self.name, self.architecture)
    }
}

/// `apt-get` with directories of its own.
struct Apt<'a> {
    cache: &'a Path,
    status: PathBuf,
}

impl Apt<'_> {
    fn run(&self, flag: &str, packages: &[&str]) -> Result<String, Problem> {
        let mut command = Command::new("apt-get");
        command
            .args(["--quiet", "--yes", flag])
            .arg("-o")
            .arg(format!("Dir::State::status={}", self.status.display()))
            .arg("-o")
            .arg(format!("Dir::Cache={}", self.cache.display()))
            .args(["-o", "APT::Install-Recommends=false", "-o", "APT::Sandbox::User=root"])
            .args(["-o", "Debug::NoLocking=1", "install", "--"])
            .args(packages)
            .env("LC_ALL", "C")
            .stdin(Stdio::null());
        let output = command.output().map_err(|error| {
            problem(format!(
                "debian-packages needs apt-get, of Debian and Ubuntu, which does not run: {error}"
            ))
        })?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Err(problem(explanation(&String::from_utf8_lossy(&output.stderr))))
    }
}

/// Returns what `apt-get` says about a failure, with the remedy.
fn explanation(errors: &str) -> String {
    let lines = errors.lines().filter_map(|line| line.strip_prefix("E: "));
    let text = lines.collect::<Vec<_>>().join("; ");
    let is_stale = [
        "Unable to locate",
        "has no installation candidate",
        "404",
        "Failed to fetch",
    ];
    if is_stale.iter().any(|words| text.contains(words)) {
        return format!("{text}; check the names, or run `apt-get update` as root if the package lists are old");
    }
    format!("apt-get failed: {text}")
}

/// Selects and downloads the packages with all that they need, in alphabetical order. `cache` keeps them for the next build.
pub(super) fn download(names: &[String], cache: &Path, scratch: &Path) -> Result<Vec<PathBuf>, Problem> {
    make_private_directory(&cache.join("archives/partial"))?;
    let status = scratch.join("status");
    std::fs::write(&status, installed(names))?;
    let apt = Apt { cache, status };
    let packages: Vec<&str> = [BASE_PACKAGE]
        .into_iter()
        .chain(names.iter().map(String::as_str))
        .collect();
    let plan = apt.run("--simulate", &packages)?;
    let mut selected: Vec<Package> = plan.lines().filter_map(Package::parse).collect();
    selected.sort();
    let files: Vec<PathBuf> = selected
        .iter()
        .map(|package| cache.join("archives").join(package.file_name()))
        .collect();
    if !files.iter().all(|file| file.exists()) {
        apt.run("--download-only", &packages)?;
    }
    match files.iter().find(|file| !file.exists()) {
        None => Ok(files),
        Some(missing) => Err(problem(format!("apt-get did not download {}", missing.display()))),
    }
}

/// Returns a list of installed packages with those that only scripts need.
fn installed(wanted: &[String]) -> String {
    let mut text = String::new();
    for (name, provides) in SCRIPT_PACKAGES {
        if wanted.iter().any(|wanted| wanted == name) {
            continue;
        }
        text.push_str(&format!(
            "Package: {name}\nStatus: install ok installed\nMaintainer: none\nArchitecture: {}\nVersion: 999:0\n",
            oci_architecture()
        ));
        if !provides.is_empty() {
            text.push_str(&format!("Provides: {provides}\n"));
        }
        text.push_str("Description: needed by installation scripts only\n\n");
    }
    text
}

/// Writes the packages' files, and what installation scripts would have made of them.
pub(super) fn write(packages: &[PathBuf], files: &mut Files<'_>) -> Result<(), Problem> {
    for name in MERGED {
        let target = Path::new("usr").join(name);
        files.directory(&target, FileAttributes::of_root(0o755))?;
        files.symbolic_link(Path::new(name), &target)?;
    }
    for (directory, mode) in [
        ("tmp", TEMPORARY_MODE),
        ("var/tmp", TEMPORARY_MODE),
        ("root", 0o700),
        ("run", 0o755),
        ("run/lock", TEMPORARY_MODE),
    ] {
        files.directory(Path::new(directory), FileAttributes::of_root(mode))?;
    }
    files.symbolic_link(Path::new("var/run"), Path::new("../run"))?;
    files.symbolic_link(Path::new("var/lock"), Path::new("../run/lock"))?;
    let mut certificates = Vec::new();
    for package in packages {
        write_package(package, files, &mut certificates)
            .map_err(|error| problem(format!("cannot unpack {}: {error}", package.display())))?;
    }
    if !certificates.is_empty() {
        let size = certificates.len() as u64;
        files.file(
            Path::new(CERTIFICATES),
            FileAttributes::of_root(0o644),
            size,
            certificates.as_slice(),
        )?;
    }
    Accounts::of_debian().write(files)
}

fn write_package(package: &Path, files: &mut Files<'_>, certificates: &mut Vec<u8>) -> Result<(), Problem> {
    let mut unpacked = Command::new("dpkg-deb")
        .arg("--fsys-tarfile")
        .arg(package)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;
    let output = unpacked
        .stdout
        .take()
        .ok_or_else(|| problem("dpkg-deb has no output"))?;
    let mut archive = tar::Archive::new(BufReader::new(output));
    for entry in archive.entries()? {
        write_entry(&mut entry?, files, certificates)?;
    }
    // `dpkg-deb` pads its output, and fails if the end is not read.
    std::io::copy(&mut archive.into_inner(), &mut std::io::sink())?;
    let status = unpacked.wait()?;
    if !status.success() {
        return Err(problem(format!("dpkg-deb ended with {status}")));
    }
    let control = Command::new("dpkg-deb").arg("--field").arg(package).output()?;
    let control = String::from_utf8_lossy(&control.stdout).into_owned();
    let name = control.lines().find_map(|line| line.strip_prefix("Package: "));
    // Scanners look for the packages of an image here.
    let path = Path::new("/var/lib/dpkg/status.d").join(name.unwrap_or("unknown"));
    files.text(&path, &control)
}

fn write_entry<R: Read>(
    entry: &mut tar::Entry<'_, R>,
    files: &mut Files<'_>,
    certificates: &mut Vec<u8>,
) -> Result<(), Problem> {
    let path = relative(&entry.path()?);
    let is_licence = path.file_name().is_some_and(|name| name == "copyright");
    let is_left_out = LEFT_OUT
        .iter()
        .any(|directory| path.starts_with(directory) && path != Path::new(directory));
    if path.as_os_str().is_empty() || (is_left_out && !is_licence) {
        return Ok(());
    }
    let header = entry.header();
    let (kind, size) = (header.entry_type(), entry.size());
    let attributes = FileAttributes {
        mode: header.mode()? & 0o7777,
        user: header.uid()?,
        group: header.gid()?,
        capabilities: None,
    };
    if kind.is_dir() {
        return files.directory(&path, attributes);
    }
    if kind.is_file() {
        if path.starts_with(CERTIFICATE_SOURCES) {
            let mut content = Vec::new();
            entry.read_to_end(&mut content)?;
            certificates.extend_from_slice(&content);
            return files.file(&path, attributes, size, content.as_slice());
        }
        return files.file(&path, attributes, size, entry);
    }
    let target = entry.link_name()?.map(PathBuf::from).unwrap_or_default();
    if kind.is_hard_link() {
        return files.hard_link(&path, attributes, &relative(&target));
    }
    // A package can still have a link that became a directory, such as /lib.
    if kind.is_symlink() && files.tree().find(&path) != Some(&Entry::Directory) {
        return files.symbolic_link(&path, &target);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selected_packages_are_recognised() {
        let line = "Inst redis-tools [1] (5:7.0.15-1~deb12u5 Debian:12.11/oldstable, Debian-Security:12 [amd64]) []";
        let package = Package::parse(line).unwrap();
        assert_eq!(package.file_name(), "redis-tools_5%3a7.0.15-1~deb12u5_amd64.deb");
        let package = Package::parse("Inst tzdata (2025b-0 Debian:12.11 [all])").unwrap();
        assert_eq!(package.file_name(), "tzdata_2025b-0_all.deb");
        assert_eq!(Package::parse("Conf tzdata (2025b-0 Debian:12.11 [all])"), None);
    }

    #[test]
    fn failures_name_the_remedy() {
        let missing = explanation("Reading\nE: Unable to locate package redis-sever\n");
        assert!(
            missing.starts_with("Unable to locate package redis-sever; check the names"),
            "{missing}"
        );
        assert_eq!(explanation("E: Broken\nE: Held"), "apt-get failed: Broken; Held");
    }

    #[test]
    fn a_wanted_package_is_not_taken_as_installed() {
        let all = installed(&[]);
        assert!(all.contains("Package: passwd\n") && all.contains("Provides: debconf-2.0\n"));
        assert!(!installed(&["passwd".to_owned()]).contains("Package: passwd\n"));
    }
}
