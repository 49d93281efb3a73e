//! Finds the program in the file that `cluster upgrade` gets: the program itself, a package, or the archive of a release.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use flate2::read::GzDecoder;
use sha2::{Digest, Sha256};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_client::limits::{PROGRAM_CHUNK_BYTES, PROGRAM_MAX_BYTES};
use trireme_client::programs::{HEADER_BYTES, architecture_of};

use crate::launch::ACCEPTS_SCRIPTS;

/// A program to send.
#[derive(Debug)]
pub(super) struct Program {
    /// The program, open at its beginning.
    pub(super) file: File,
    pub(super) sha256: String,
    pub(super) size_bytes: u64,
    /// Empty for a script.
    pub(super) architecture: &'static str,
}

impl Program {
    /// Reads and hashes the program. Blocking.
    pub(super) fn read(path: &Path) -> Result<Self> {
        let mut file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
        let header = header_of(&mut file).with_context(|| format!("cannot read {}", path.display()))?;
        let unpacked = if header.starts_with(b"!<arch>\n") {
            unpack_with(Command::new("dpkg-deb").arg("--fsys-tarfile").arg(path), false)
        } else if header.starts_with(&[0xed, 0xab, 0xee, 0xdb]) {
            unpack_with(Command::new("rpm2archive").arg("-").stdin(file), true)
        } else if header.starts_with(&[0x1f, 0x8b]) {
            unpack(GzDecoder::new(file))
        } else {
            Ok(Some(file))
        };
        let unpacked = unpacked.with_context(|| format!("cannot unpack {}", path.display()))?;
        let mut file = unpacked.ok_or_else(|| no_program(path))?;
        let header = header_of(&mut file)?;
        let script = (ACCEPTS_SCRIPTS && header.starts_with(b"#!")).then_some("");
        let architecture = architecture_of(&header).or(script).ok_or_else(|| no_program(path))?;
        let (mut digest, mut size_bytes, mut chunk) = (Sha256::new(), 0, vec![0; PROGRAM_CHUNK_BYTES]);
        loop {
            let count = file.read(&mut chunk)?;
            if count == 0 {
                break;
            }
            digest.update(&chunk[..count]);
            size_bytes += count as u64;
        }
        file.rewind()?;
        Ok(Self {
            file,
            sha256: digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect(),
            size_bytes,
            architecture,
        })
    }
}

fn no_program(path: &Path) -> Failure {
    Failure::new(
        Exit::Invalid,
        format!("{} contains no program for Linux", path.display()),
    )
    .help("pass the program `trireme`, or the .deb, .rpm or .tar.gz of a release")
}

/// Returns the first bytes of a file, and leaves it at its beginning.
fn header_of(file: &mut File) -> io::Result<Vec<u8>> {
    let mut header = Vec::new();
    file.rewind()?;
    Read::take(&*file, HEADER_BYTES as u64).read_to_end(&mut header)?;
    file.rewind()?;
    Ok(header)
}

/// Unpacks the tar archive that a tool of the package manager prints.
fn unpack_with(tool: &mut Command, is_compressed: bool) -> Result<Option<File>> {
    let name = tool.get_program().to_string_lossy().into_owned();
    let started = tool.stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut child =
        started.with_context(|| format!("cannot run {name}; install it, or pass the .tar.gz of the release"))?;
    let output = child.stdout.take().context("the output was asked for")?;
    let found = if is_compressed {
        unpack(GzDecoder::new(output))
    } else {
        unpack(output)
    };
    // The tool fails if the program was not its last file, because the rest is not read.
    child.wait()?;
    found
}

/// Copies the program in a tar archive to a temporary file.
fn unpack(archive: impl Read) -> Result<Option<File>> {
    let mut archive = tar::Archive::new(archive);
    for entry in archive.entries()? {
        let entry = entry?;
        let is_named = entry.path()?.file_name().is_some_and(|name| name == "trireme");
        // The script for completions has the same name, but is not executable.
        if is_named && entry.header().entry_type().is_file() && entry.header().mode()? & 0o100 != 0 {
            let (size, mut file) = (entry.size(), tempfile::tempfile()?);
            let copied = io::copy(&mut entry.take(PROGRAM_MAX_BYTES), &mut file)?;
            anyhow::ensure!(copied == size, "the program in it is cut off, or too large");
            return Ok(Some(file));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    const PROGRAM: &[u8] = b"\x7fELF\x02\x01\0\0\0\0\0\0\0\0\0\0\x02\0\xb7\0 and so on";

    fn archive(path: &Path, files: &[(&str, u32, &[u8])]) {
        let mut archive = tar::Builder::new(GzEncoder::new(File::create(path).unwrap(), Compression::fast()));
        for (name, mode, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(*mode);
            archive.append_data(&mut header, name, *content).unwrap();
        }
        archive.into_inner().unwrap().finish().unwrap();
    }

    #[test]
    fn the_program_is_found_in_an_archive() {
        let directory = tempfile::tempdir().unwrap();
        let [plain, packed] = ["trireme", "release.tar.gz"].map(|name| directory.path().join(name));
        std::fs::write(&plain, PROGRAM).unwrap();
        let completions = ("r/completions/trireme", 0o644, &b"complete"[..]);
        archive(&packed, &[completions, ("r/trireme", 0o755, PROGRAM)]);
        let (expected, mut found) = (Program::read(&plain).unwrap(), Program::read(&packed).unwrap());
        assert_eq!((found.sha256, found.architecture), (expected.sha256, "aarch64"));
        let mut content = Vec::new();
        found.file.read_to_end(&mut content).unwrap();
        assert_eq!(content, PROGRAM);

        archive(&packed, &[completions]);
        std::fs::write(&plain, "rm -r /").unwrap();
        for path in [plain, packed] {
            assert_eq!(Failure::of(&Program::read(&path).unwrap_err()).exit, Exit::Invalid);
        }
    }
}
