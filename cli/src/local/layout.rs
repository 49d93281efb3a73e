//! Directory layout of a local cluster.
//!
//! ```text
//! DIR/admin.kubeconfig    the admin's credentials, and all servers' addresses
//! DIR/cluster.json        the plan: which servers and agents there are
//! DIR/etcd-endpoints      where etcd's API is served, if it is; comma-separated
//! DIR/servers/NAME/       a server's data
//! DIR/agents/NAME/        an agent's data
//! DIR/logs/NAME.log       what a process says
//! DIR/run/NAME.json       which process it is
//! ```

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::fcntl::{Flock, FlockArg};
use trireme_cli_runtime::exit::{Exit, Failure};

/// Directory of a local cluster. The path is absolute, because processes outlive the one that starts them.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    root: PathBuf,
}

impl Layout {
    /// Uses the given directory.
    pub(crate) fn new(root: &Path) -> Result<Self> {
        if root == Path::new(trireme_cli_runtime::session::DEFAULT_DATA_DIR) {
            trireme_cli_runtime::trust::check_directory(root)?;
        }
        let root = std::path::absolute(root).with_context(|| format!("{} is not a valid path", root.display()))?;
        Ok(Self { root })
    }

    /// Returns the local cluster to which the data directory of a server belongs, if there is one.
    pub(crate) fn of_server(data_dir: &Path) -> Option<Self> {
        let data_dir = std::path::absolute(data_dir).ok()?;
        let layout = Self {
            root: data_dir.parent()?.parent()?.to_owned(),
        };
        let is_server = data_dir == layout.server(data_dir.file_name()?.to_str()?);
        (is_server && layout.plan().exists()).then_some(layout)
    }

    /// Creates the directories, readable only by their owner.
    pub(crate) fn create(&self) -> Result<()> {
        for path in [
            self.root.clone(),
            self.root.join("servers"),
            self.root.join("agents"),
            self.root.join("logs"),
            self.root.join("run"),
        ] {
            let made = DirBuilder::new().recursive(true).mode(0o700).create(&path);
            made.with_context(|| format!("cannot create the directory {}", path.display()))?;
        }
        Ok(())
    }

    /// Locks the directory against other `up` and `down` commands until the lock is dropped.
    pub(crate) fn lock(&self) -> Result<Flock<std::fs::File>> {
        let path = self.root.join("run").join("lock");
        let file = std::fs::File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
        Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|_| {
            let message = format!(
                "another `trireme up` or `trireme down` is using {}",
                self.root.display()
            );
            Failure::new(Exit::Local, message)
                .help("wait until it is done; stop a `trireme up` in the foreground with Ctrl-C")
                .into()
        })
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.root.join("admin.kubeconfig")
    }

    pub(crate) fn plan(&self) -> PathBuf {
        self.root.join("cluster.json")
    }

    /// File with the addresses of etcd's API.
    pub(crate) fn etcd_endpoints(&self) -> PathBuf {
        self.root.join("etcd-endpoints")
    }

    pub(crate) fn server(&self, name: &str) -> PathBuf {
        self.root.join("servers").join(name)
    }

    pub(crate) fn agent(&self, name: &str) -> PathBuf {
        self.root.join("agents").join(name)
    }

    pub(crate) fn log(&self, name: &str) -> PathBuf {
        self.root.join("logs").join(format!("{name}.log"))
    }

    /// File with a process's id and start time.
    pub(crate) fn pid(&self, name: &str) -> PathBuf {
        self.root.join("run").join(format!("{name}.json"))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_server_belongs_to_a_local_cluster_only_if_there_is_a_plan() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path()).unwrap();
        let server = layout.server("server-1");
        assert!(Layout::of_server(&server).is_none());
        std::fs::write(layout.plan(), "{}").unwrap();
        assert_eq!(Layout::of_server(&server).unwrap().root(), directory.path());
        assert!(Layout::of_server(&layout.agent("node-1")).is_none());
        assert!(Layout::of_server(Path::new("/")).is_none());
    }
}
