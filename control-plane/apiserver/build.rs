//! Embeds the built web page, `page/dist`, compressed with gzip. Without it the program has no page.

use std::{
    env,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use flate2::{Compression, write::GzEncoder};

const DIST: &str = "../page/dist";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    let mut files = Vec::new();
    if Path::new(DIST).is_dir() || create_dist().is_ok() {
        println!("cargo::rerun-if-changed={DIST}");
        find_files(Path::new(DIST), "", &mut files)?;
    }
    files.sort();
    let mut table = String::from("&[\n");
    for (number, name) in files.iter().enumerate() {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
        gzip.write_all(&fs::read(Path::new(DIST).join(name))?)?;
        fs::write(out.join(format!("page-{number}.gz")), gzip.finish()?)?;
        table += &format!("({name:?}, include_bytes!(concat!(env!(\"OUT_DIR\"), \"/page-{number}.gz\"))),\n");
    }
    fs::write(out.join("page_files.rs"), table + "]\n")
}

/// Creates the directory with an old time. Cargo builds again each time if a watched path is missing, and once if it is new.
fn create_dist() -> io::Result<()> {
    fs::create_dir(DIST)?;
    File::open(DIST)?.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1))
}

/// Adds the names of all files below a directory, each after `prefix`.
fn find_files(directory: &Path, prefix: &str, files: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') {
            continue;
        }
        if entry.file_type()?.is_dir() {
            find_files(&entry.path(), &format!("{prefix}{name}/"), files)?;
        } else {
            files.push(format!("{prefix}{name}"));
        }
    }
    Ok(())
}
