//! `__package` command: writes the files that a package has beside the program: units, manual pages and completions. The
//! scripts in `deploy/package/` call it.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, CommandFactory};
use trireme_cli_runtime::daemon::Daemon;

use crate::args::Cli;
use crate::command::completion::{BASH, FISH, ZSH};
use crate::install::target::Target;
use crate::install::unit::{PACKAGED_UNITS, unit};

/// Mode of the files.
const MODE: u32 = 0o644;

/// Directory of the manual pages.
const MANUALS: &str = "/usr/share/man/man1";

/// Flags of `__package`.
#[derive(Debug, Args)]
pub(crate) struct PackageArgs {
    /// Root directory of the package
    directory: PathBuf,
}

pub(crate) fn run(args: &PackageArgs) -> Result<()> {
    let target = Target::new(Some(args.directory.clone()));
    for daemon in Daemon::ALL {
        let path = format!("{PACKAGED_UNITS}/{}.service", daemon.service());
        target.write(&path, &unit(daemon, "/usr/bin/trireme"), MODE)?;
    }
    for (path, script) in [
        ("/usr/share/bash-completion/completions/trireme", BASH),
        ("/usr/share/fish/vendor_completions.d/trireme.fish", FISH),
        ("/usr/share/zsh/vendor-completions/_trireme", ZSH),
    ] {
        target.write(path, script, MODE)?;
    }
    let manuals = target.place(MANUALS);
    std::fs::create_dir_all(&manuals)?;
    clap_mangen::generate_to(Cli::command(), &manuals).context("cannot write the manual pages")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn every_command_has_a_manual_page() {
        let directory = tempfile::tempdir().unwrap();
        run(&PackageArgs {
            directory: directory.path().to_owned(),
        })
        .unwrap();
        let manuals = directory.path().join("usr/share/man/man1");
        for page in ["trireme.1", "trireme-server.1", "trireme-cluster-backup.1"] {
            assert!(manuals.join(page).exists(), "{page}");
        }
        assert!(!manuals.join("trireme-shim.1").exists(), "only agents use this command");
        let unit = directory.path().join("usr/lib/systemd/system/trireme-server.service");
        assert!(
            std::fs::read_to_string(unit)
                .unwrap()
                .contains("ExecStart=/usr/bin/trireme server")
        );
    }
}
