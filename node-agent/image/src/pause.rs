//! The pause image, whose one program holds a pod's namespaces open. The program is part of this one: `build.rs` compiles it.

use super::pack::write_archive;
use std::path::Path;

/// The name of the pause image.
pub const PAUSE_IMAGE: &str = "trireme.local/pause:1";

static PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/pause"));

/// Writes the archive of the pause image to `output`.
pub fn write_pause_image(output: &Path) -> std::io::Result<()> {
    let written = write_archive(PROGRAM, PAUSE_IMAGE, Path::new("pause"), &[], output);
    written.map_err(std::io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Archive;
    use nix::sys::signal::{Signal, kill};
    use nix::unistd::Pid;
    use std::process::{Command, Stdio};

    #[test]
    fn the_archive_holds_the_program_under_its_name() {
        let directory = tempfile::tempdir().unwrap();
        let output = directory.path().join("pause.tar");
        write_pause_image(&output).unwrap();
        let images = Archive::open(&output).unwrap().images().unwrap();
        assert_eq!(images[0].names, [PAUSE_IMAGE]);
        assert_eq!(images[0].settings.entrypoint, Some(vec!["/pause".to_owned()]));
    }

    #[test]
    fn the_program_runs_until_it_is_told_to_end() {
        let directory = tempfile::tempdir().unwrap();
        let archive = directory.path().join("pause.tar");
        write_pause_image(&archive).unwrap();
        let archive = Archive::open(&archive).unwrap();
        let images = archive.images().unwrap();
        archive.unpack(&images[0], directory.path()).unwrap();
        let mut pause = Command::new(directory.path().join("pause"))
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        let pid = Pid::from_raw(i32::try_from(pause.id()).unwrap());
        while !waits_for_signals(pid) {
            assert_eq!(pause.try_wait().unwrap(), None, "the program ended by itself");
            std::thread::yield_now();
        }
        kill(pid, Signal::SIGTERM).unwrap();
        assert!(pause.wait().unwrap().success());
    }

    /// True once the program sleeps. It does so only while it waits for signals, which it has blocked before.
    fn waits_for_signals(pid: Pid) -> bool {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        status.lines().any(|line| line.starts_with("State:\tS"))
    }
}
