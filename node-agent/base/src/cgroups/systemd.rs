//! Manages slices of systemd with its own tool `busctl`. Only hosts whose container runtime uses systemd need it.

use std::io;
use std::process::Stdio;
use tokio::process::Command;

/// A property of a slice: name, type and value.
pub(super) type Property = (&'static str, &'static str, String);

/// Arguments that every property list of a new slice begins with. Without accounting, systemd creates no group for the
/// controllers.
const ACCOUNTING: [(&str, &str, &str); 4] = [
    ("Description", "s", "pods of the Trireme agent"),
    ("CPUAccounting", "b", "true"),
    ("MemoryAccounting", "b", "true"),
    ("TasksAccounting", "b", "true"),
];

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

/// Arguments of the call that starts a slice.
fn start_arguments(slice: &str, properties: &[Property]) -> Vec<String> {
    let count = (ACCOUNTING.len() + properties.len()).to_string();
    let mut arguments = words(&["StartTransientUnit", "ssa(sv)a(sa(sv))", slice, "replace", &count]);
    for (name, kind, value) in ACCOUNTING {
        arguments.extend(words(&[name, kind, value]));
    }
    for (name, kind, value) in properties {
        arguments.extend(words(&[name, kind, value]));
    }
    // No further units.
    arguments.push("0".to_owned());
    arguments
}

/// Arguments of the call that changes a slice until it ends.
fn change_arguments(slice: &str, properties: &[Property]) -> Vec<String> {
    let count = properties.len().to_string();
    let mut arguments = words(&["SetUnitProperties", "sba(sv)", slice, "true", &count]);
    for (name, kind, value) in properties {
        arguments.extend(words(&[name, kind, value]));
    }
    arguments
}

/// Starts a slice.
pub(super) async fn start(slice: &str, properties: &[Property]) -> io::Result<()> {
    call(start_arguments(slice, properties)).await
}

/// Changes a running slice.
pub(super) async fn change(slice: &str, properties: &[Property]) -> io::Result<()> {
    call(change_arguments(slice, properties)).await
}

/// Stops a slice with everything in it.
pub(super) async fn stop(slice: &str) -> io::Result<()> {
    call(words(&["StopUnit", "ss", slice, "replace"])).await
}

/// Calls systemd's manager.
async fn call(arguments: Vec<String>) -> io::Result<()> {
    let output = Command::new("busctl")
        .args(["--system", "call", "org.freedesktop.systemd1"])
        .args(["/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"])
        .args(&arguments)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!(
        "systemd refuses {}: {}",
        arguments[0],
        message.trim()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_is_started_with_its_limits() {
        let limits = [("MemoryMax", "t", "4096".to_owned())];
        assert_eq!(
            start_arguments("a-b.slice", &limits).join(" "),
            "StartTransientUnit ssa(sv)a(sa(sv)) a-b.slice replace 5 Description s pods of the Trireme agent \
             CPUAccounting b true MemoryAccounting b true TasksAccounting b true MemoryMax t 4096 0"
        );
        assert_eq!(
            change_arguments("a-b.slice", &limits).join(" "),
            "SetUnitProperties sba(sv) a-b.slice true 1 MemoryMax t 4096"
        );
    }
}
