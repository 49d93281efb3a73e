//! Finds the program of a plain folder, and the shared libraries that it needs.

use super::problem::{Problem, problem};
use super::sources::{Found, unreadable};
use super::stage::Files;
use crate::layer::FileAttributes;
use crate::oci_architecture;
use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Size of the header of a 64-bit ELF file, in bytes.
const HEADER_BYTES: usize = 64;
/// Kind of the program header that names the dynamic loader.
const PT_INTERP: u32 = 3;
const PATH_MAX_BYTES: usize = 4096;
/// Libraries that the C library loads by itself: for names of hosts and users, and to end threads.
const LOADED_LATER: [&str; 4] = [
    "libnss_dns.so.2",
    "libnss_files.so.2",
    "libresolv.so.2",
    "libgcc_s.so.1",
];
/// Certificates of public authorities, for programs that make TLS connections.
const CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// A program's format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Program {
    /// Needs nothing else.
    Static,
    /// Needs a dynamic loader and shared libraries.
    Dynamic { loader: PathBuf },
    /// Needs an interpreter, which the text after `#!` names.
    Script(String),
}

/// Reads the format of an executable file; `None` if it is not a program.
pub(super) fn inspect(path: &Path) -> Result<Option<Program>, Problem> {
    let file = File::open(path).map_err(|error| unreadable(path, &error))?;
    let mut header = [0; HEADER_BYTES];
    let length = file.read_at(&mut header, 0)?;
    if let Some(rest) = header[..length].strip_prefix(b"#!") {
        let line = rest.split(|byte| *byte == b'\n').next().unwrap_or_default();
        return Ok(Some(Program::Script(String::from_utf8_lossy(line).trim().to_owned())));
    }
    // 64 bits, little endian.
    if length < HEADER_BYTES || !header.starts_with(b"\x7fELF\x02\x01") {
        return Ok(None);
    }
    let machine = match u16_at(&header, 18) {
        62 => "amd64",
        183 => "arm64",
        243 => "riscv64",
        _ => "another processor",
    };
    if machine != oci_architecture() {
        let own = oci_architecture();
        return Err(problem(format!(
            "{} is for {machine}, and this machine is {own}",
            path.display()
        )));
    }
    let (table, entry_bytes, count) = (u64_at(&header, 32), u16_at(&header, 54), u16_at(&header, 56));
    for index in 0..count {
        let mut entry = [0; 56];
        let offset = table.saturating_add(u64::from(index) * u64::from(entry_bytes));
        file.read_exact_at(&mut entry, offset)?;
        if u32::from_le_bytes([entry[0], entry[1], entry[2], entry[3]]) == PT_INTERP {
            let length = usize::try_from(u64_at(&entry, 32))
                .unwrap_or(usize::MAX)
                .min(PATH_MAX_BYTES);
            let mut loader = vec![0; length];
            file.read_exact_at(&mut loader, u64_at(&entry, 8))?;
            loader.retain(|byte| *byte != 0);
            let loader = PathBuf::from(String::from_utf8_lossy(&loader).into_owned());
            return Ok(Some(Program::Dynamic { loader }));
        }
    }
    Ok(Some(Program::Static))
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut value = [0; 8];
    value.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(value)
}

/// Returns the only program among the files of a folder: one at the top, else one further down.
pub(super) fn find(files: &[Found], folder: &str) -> Result<(PathBuf, Program), Problem> {
    let mut programs = Vec::new();
    for found in files {
        let metadata = std::fs::symlink_metadata(&found.path)?;
        let is_executable = metadata.is_file() && metadata.permissions().mode() & 0o111 != 0;
        // Libraries are often executable, too.
        let is_library = found.below.to_string_lossy().contains(".so");
        if is_executable
            && !is_library
            && let Some(program) = inspect(&found.path)?
        {
            programs.push((found.below.clone(), program));
        }
    }
    let depth = |path: &Path| path.components().count();
    let least = programs.iter().map(|(path, _)| depth(path)).min();
    programs.retain(|(path, _)| Some(depth(path)) == least);
    let names: Vec<String> = programs.iter().map(|(path, _)| path.display().to_string()).collect();
    match (programs.pop(), programs.is_empty()) {
        (Some(program), true) => Ok(program),
        (None, _) => Err(problem(format!(
            "{folder} has neither a Containerfile nor a program; make the program executable with `chmod +x`, or write a \
             Containerfile"
        ))),
        (Some(_), false) => Err(problem(format!(
            "{folder} has several programs ({}); name one instead of the folder, or write a Containerfile",
            names.join(", ")
        ))),
    }
}

/// Returns an error that shows how to pack a script.
pub(super) fn explain_script(name: &str, interpreter: &str) -> Problem {
    let program = interpreter.rsplit(['/', ' ']).next().unwrap_or_default();
    let package = match program {
        "node" => "nodejs",
        "sh" => "dash",
        other => other,
    };
    problem(format!(
        "{name} is a script for {program}, which the image needs, too; write a Containerfile with the lines `FROM \
         debian-packages {package}`, `COPY . /app`, `WORKDIR /app` and `CMD [\"{program}\", \"{name}\"]`"
    ))
}

/// Packs the dynamic loader and the shared libraries of a program at their usual places. Returns their number.
pub(super) fn write_libraries(
    program: &Path,
    loader: &Path,
    folder: &Path,
    files: &mut Files<'_>,
) -> Result<usize, Problem> {
    // The loader lists what it would load, and does not start the program.
    let listed = Command::new(loader)
        .arg("--list")
        .arg(program)
        .env_remove("LD_LIBRARY_PATH")
        .env_remove("LD_PRELOAD")
        .stdin(Stdio::null())
        .output();
    let listed = listed.map_err(|error| problem(format!("{} does not run: {error}", loader.display())))?;
    let mut libraries = parse_libraries(&String::from_utf8_lossy(&listed.stdout)).map_err(|missing| {
        problem(format!(
            "{} needs {missing}, which is not in the usual directories of this machine",
            program.display()
        ))
    })?;
    libraries.insert(loader.to_owned());
    let c_library = libraries.iter().find(|path| path.ends_with("libc.so.6")).cloned();
    if let Some(directory) = c_library.as_deref().and_then(Path::parent) {
        libraries.extend(
            LOADED_LATER
                .map(|name| directory.join(name))
                .into_iter()
                .filter(|path| path.exists()),
        );
    }
    // Libraries in the folder are packed with it.
    libraries.retain(|path| !path.starts_with(folder));
    for path in &libraries {
        write_copy(path, 0o755, files)?;
    }
    Ok(libraries.len())
}

/// Packs the certificates of public authorities, if the machine has them.
pub(super) fn write_certificates(files: &mut Files<'_>) -> Result<(), Problem> {
    let path = Path::new(CERTIFICATES);
    if path.exists() {
        write_copy(path, 0o644, files)
    } else {
        Ok(())
    }
}

fn write_copy(path: &Path, mode: u32, files: &mut Files<'_>) -> Result<(), Problem> {
    let file = File::open(path).map_err(|error| unreadable(path, &error))?;
    let size = file.metadata()?.len();
    files.file(path, FileAttributes::of_root(mode), size, file)
}

/// Parses what a loader lists. The error is the name of a missing library.
fn parse_libraries(text: &str) -> Result<BTreeSet<PathBuf>, String> {
    let mut libraries = BTreeSet::new();
    for line in text.lines() {
        let (name, path) = line.split_once("=>").unwrap_or((line, line));
        let path = path.trim();
        if path.starts_with("not found") {
            return Err(name.trim().to_owned());
        }
        let path = path.split(" (0x").next().unwrap_or_default();
        // The kernel provides a library without a file.
        if path.starts_with('/') {
            libraries.insert(PathBuf::from(path));
        }
    }
    Ok(libraries)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(directory: &Path, files: &[(&str, &[u8], u32)]) -> Vec<Found> {
        let write = |(name, content, mode): &(&str, &[u8], u32)| {
            let path = directory.join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, content).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(*mode)).unwrap();
            Found {
                path,
                below: PathBuf::from(name),
            }
        };
        files.iter().map(write).collect()
    }

    #[test]
    fn the_only_program_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let script = b"#!/bin/sh\nexit".as_slice();
        let in_folder = |files: &[(&str, &[u8], u32)]| {
            find(&found(directory.path(), files), "shop").map_err(|problem| problem.to_string())
        };
        let expected = (PathBuf::from("run"), Program::Script("/bin/sh".to_owned()));
        let files = [
            ("run", script, 0o755),
            ("lib/other", script, 0o755),
            ("data", b"x", 0o644),
        ];
        assert_eq!(in_folder(&files), Ok(expected));
        let several = in_folder(&[("a", script, 0o755), ("b", script, 0o755)]).unwrap_err();
        assert!(several.contains("several programs (a, b)"), "{several}");
        let none = in_folder(&[("a", script, 0o644), ("b", b"text", 0o755)]).unwrap_err();
        assert!(none.contains("neither a Containerfile nor a program"), "{none}");
    }

    #[test]
    fn programs_of_this_machine_are_recognised() {
        let shell = std::fs::canonicalize("/bin/sh").unwrap();
        let Some(Program::Dynamic { loader }) = inspect(&shell).unwrap() else {
            panic!("the shell needs a loader");
        };
        assert!(loader.exists(), "{}", loader.display());
    }

    #[test]
    fn libraries_are_listed() {
        let text =
            "\tlinux-vdso.so.1 (0x00007ffd)\n\tlibc.so.6 => /lib/x/libc.so.6 (0x00007f)\n\t/lib64/ld.so.2 (0x00007f)\n";
        let expected = ["/lib/x/libc.so.6", "/lib64/ld.so.2"].map(PathBuf::from);
        assert_eq!(parse_libraries(text), Ok(expected.into()));
        assert_eq!(parse_libraries("\tlibx.so => not found\n"), Err("libx.so".to_owned()));
    }

    #[test]
    fn a_script_is_explained() {
        let text = explain_script("main.py", "/usr/bin/env python3").to_string();
        assert!(text.contains("`FROM debian-packages python3`") && text.contains("`CMD [\"python3\", \"main.py\"]`"));
    }
}
