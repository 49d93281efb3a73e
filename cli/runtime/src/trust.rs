//! Checks a local cluster that a command finds in the working directory. Another user, a repository or an archive can have put it there.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use trireme_client::Kubeconfig;

use crate::exit::{Exit, Failure};

/// Permission bits for other users than the owner.
const OTHERS: u32 = 0o077;

/// Fails if another user owns the directory.
pub fn check_directory(path: &Path) -> Result<(), Failure> {
    if !is_foreign(path, &trusted_users()) {
        return Ok(());
    }
    let message = format!("{} belongs to another user", path.display());
    Err(Failure::new(Exit::Local, message).help("if you trust it, pass its absolute path with --data-dir"))
}

/// Fails unless the kubeconfig is as `trireme up` writes it for this user.
pub(crate) fn check_kubeconfig(path: &Path) -> Result<(), Failure> {
    objection(path, &trusted_users()).map_or(Ok(()), |reason| {
        let message = format!("{} in this directory {reason}", path.display());
        Err(Failure::new(Exit::Local, message).help("name a file that you trust with KUBECONFIG or --kubeconfig"))
    })
}

/// Returns root, this user, and the user who has run `sudo`.
fn trusted_users() -> [u32; 3] {
    let caller = std::env::var("SUDO_UID").ok().and_then(|id| id.parse().ok());
    [0, nix::unistd::geteuid().as_raw(), caller.unwrap_or(0)]
}

fn is_foreign(path: &Path, users: &[u32]) -> bool {
    let mut found = [path.symlink_metadata(), path.metadata()].into_iter().flatten();
    found.any(|file| !users.contains(&file.uid()))
}

fn objection(path: &Path, users: &[u32]) -> Option<&'static str> {
    // Another user can rename a directory between two looks, so a missing one does not pass.
    let is_own = |path: &Path| path.symlink_metadata().is_ok_and(|file| users.contains(&file.uid()));
    if !path.parent().is_some_and(is_own) || !is_own(path) {
        return Some("belongs to another user");
    }
    if !path.metadata().is_ok_and(|file| file.mode() & OTHERS == 0) {
        return Some("is open to other users");
    }
    // The caller reports a file that cannot be read.
    let content = serde_json::to_value(Kubeconfig::read(path).ok()?).ok()?;
    let mut entries = content["users"].as_array()?.iter().map(|entry| &entry["user"]);
    let reaches_out = entries.any(|user| user.get("exec").is_some() || user.get("tokenFile").is_some());
    reaches_out.then_some("runs a program or sends a file")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_planted_kubeconfig_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admin.kubeconfig");
        let own = nix::unistd::geteuid().as_raw();
        for (entry, mode, user, is_refused) in [
            ("token: a", 0o600, own, false),
            ("token: a", 0o600, own + 1, true),
            ("token: a", 0o644, own, true),
            ("exec: {command: sh}", 0o600, own, true),
            ("tokenFile: /etc/shadow", 0o600, own, true),
        ] {
            std::fs::write(&path, format!("users: [{{name: a, user: {{{entry}}}}}]")).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(objection(&path, &[user]).is_some(), is_refused, "{entry} {mode:o}");
            assert_eq!(is_foreign(directory.path(), &[user]), user != own);
        }
    }
}
