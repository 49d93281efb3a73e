//! Compiles the pause program (`pause/main.rs`), which is part of the agent. The compiler alone does it: no network, no
//! other target.

use std::env;
use std::error::Error;
use std::path::Path;
use std::process::Command;

const SOURCE: &str = "pause/main.rs";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SOURCE}");
    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc
        .args([
            "--edition",
            "2024",
            "--crate-name",
            "pause",
            "--target",
            &env::var("TARGET")?,
        ])
        .args(["-C", "opt-level=s", "-C", "panic=abort", "-C", "strip=symbols"])
        .args(["-C", "relocation-model=static", "-C", "target-feature=+crt-static"])
        .args(["-C", "link-args=-nostartfiles -nostdlib -static"]);
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg("-C").arg(format!("linker={linker}"));
    }
    let output = Path::new(&env::var("OUT_DIR")?).join("pause");
    let status = rustc.arg("-o").arg(output).arg(SOURCE).status()?;
    if !status.success() {
        return Err(format!("the pause program does not compile: rustc ended with {status}").into());
    }
    Ok(())
}
