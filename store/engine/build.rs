//! Tells the linker where RocksDB is, and installs it on first use (`deploy/build/rocksdb.sh`).

use std::env;
use std::error::Error;
use std::process::Command;

const INSTALLER: &str = "../../deploy/build/rocksdb.sh";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    // The default of `.cargo/config.toml`. Any other value is the user's own library, which `librocksdb-sys` links.
    if env::var("ROCKSDB_LIB_DIR").as_deref() != Ok("auto") {
        return Ok(());
    }
    let output = Command::new(INSTALLER).output()?;
    let log = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        eprint!("{log}");
        return Err(
            "cannot install RocksDB: run `./x setup`, or set ROCKSDB_LIB_DIR to a directory that has it".into(),
        );
    }
    if log.contains("from source") {
        println!("cargo::warning=RocksDB was compiled from source; with micromamba, a prebuilt one is used");
    }
    let directory = String::from_utf8(output.stdout)?;
    let directory = directory.trim_end();
    println!("cargo::rustc-link-search=native={directory}");
    println!("cargo::rerun-if-changed={INSTALLER}");
    println!("cargo::rerun-if-changed={directory}/librocksdb.a");
    Ok(())
}
