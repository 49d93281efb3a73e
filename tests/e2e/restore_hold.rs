//! I7 after the store has gone back in time: a StatefulSet member has moved since, and its later node is slow to connect.

use anyhow::{Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use trireme_tests::harness::{Cluster, ClusterOptions, PATIENCE, free_ports, poll_until, text, wait_until};

use crate::e2e::manifests::pod;

#[tokio::test]
async fn a_member_runs_once_after_a_restore() -> Result<()> {
    let set = Singleton::start().await?;
    let cluster = &set.cluster;
    let path = |name: &str| cluster.data_dir().join(name).display().to_string();
    let (backup, pki, older) = (path("backup"), path("servers/server-1/pki"), path("older"));
    cluster.ok(&["cluster", "backup", &backup]).await?;
    let restore = ["cluster", "restore", &backup, "--name", "server-1"];
    cluster
        .ok(&[&restore[..], &["--pki-dir", &pki, "--data-dir", &older]].concat())
        .await?;
    cluster.with_logs(set.move_and_go_back().await)
}

#[tokio::test]
async fn a_member_runs_once_after_a_rollback() -> Result<()> {
    let set = Singleton::start().await?;
    let cluster = &set.cluster;
    cluster.end_process("server-1", Signal::SIGTERM).await?;
    let paths = [cluster.server_dir("server-1"), cluster.data_dir().join("older")];
    ensure!(
        std::process::Command::new("cp")
            .arg("-a")
            .args(paths)
            .status()?
            .success()
    );
    cluster.up().await?;
    cluster.with_logs(set.move_and_go_back().await)
}

/// A cluster with a StatefulSet of one member.
struct Singleton {
    cluster: Cluster,
    /// Argument by which the member's processes are found.
    seconds: String,
}

impl Singleton {
    /// Starts the member on `node-1`.
    async fn start() -> Result<Self> {
        let cluster = Cluster::start(ClusterOptions {
            servers: 1,
            ..ClusterOptions::default()
        })
        .await?;
        // No other test gets this number.
        let seconds = free_ports(1)?.to_string();
        let labels = json!({"app": "db"});
        let template = json!({"metadata": {"labels": labels}, "spec": pod("db", &["sleep", &seconds])["spec"]});
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"},
            "spec": {"serviceName": "db", "selector": {"matchLabels": labels}, "template": template}});
        cluster.ok(&["cordon", "node-2"]).await?;
        cluster.apply(&set.to_string()).await?;
        let set = Self { cluster, seconds };
        set.runs_on("node-1").await?;
        Ok(set)
    }

    async fn runs_on(&self, node: &str) -> Result<()> {
        let running = self.cluster.until("the member to run", &["pod/db-0"], |pod| {
            text(pod, "/spec/nodeName") == node && text(pod, "/status/phase") == "Running"
        });
        running.await.map(drop)
    }

    /// Returns the entries of `/proc` of all copies of the member.
    fn copies(&self) -> Vec<std::path::PathBuf> {
        let arguments = format!("\0sleep\0{}\0", self.seconds);
        let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        processes
            .map(|entry| entry.path())
            .filter(|path| std::fs::read(path.join("cmdline")).is_ok_and(|line| line.ends_with(arguments.as_bytes())))
            .collect()
    }

    /// Restarts the agent of `node-1`, which then knows no revision, and waits until the member is held for this reason.
    async fn is_held_after_restart(&self, reason: &str) -> Result<()> {
        self.cluster.end_process("node-1", Signal::SIGKILL).await?;
        // `up` can wait for the stopped node.
        let up = async {
            let _ = self.cluster.up().await;
            std::future::pending().await
        };
        let held = wait_until(reason, PATIENCE * 2, || async {
            Ok(self
                .cluster
                .ok(&["get", "pod/db-0", "-o", "json"])
                .await?
                .contains(reason))
        });
        tokio::select! {
            result = up => result,
            result = held => result,
        }
    }

    /// Moves the member to `node-2`, stops that agent, and replaces the server's data by the directory `older`.
    async fn move_and_go_back(&self) -> Result<()> {
        let cluster = &self.cluster;
        cluster.ok(&["uncordon", "node-2"]).await?;
        cluster.ok(&["cordon", "node-1"]).await?;
        cluster.ok(&["delete", "pod/db-0"]).await?;
        self.runs_on("node-2").await?;
        let later = self.copies();
        ensure!(later.len() == 1, "{later:?}");
        let late_agent = Pid::from_raw(cluster.process_id("node-2")?);
        kill(late_agent, Signal::SIGSTOP)?;
        cluster.end_process("server-1", Signal::SIGKILL).await?;
        std::fs::remove_dir_all(cluster.server_dir("server-1"))?;
        std::fs::rename(cluster.data_dir().join("older"), cluster.server_dir("server-1"))?;

        let steps = async {
            self.is_held_after_restart("the cluster was restored").await?;
            self.is_held_after_restart("node node-2 may still run a copy").await?;
            kill(late_agent, Signal::SIGCONT)?;
            let is_replaced = || async { Ok(matches!(&self.copies()[..], [copy] if *copy != later[0])) };
            wait_until("the earlier pod to replace the later one", PATIENCE, is_replaced).await
        };
        let overlap = poll_until("the end of the test", PATIENCE * 5, || async {
            Ok(Some(self.copies()).filter(|copies| copies.len() > 1))
        });
        tokio::select! {
            result = steps => result,
            copies = overlap => anyhow::bail!("the member runs twice: {:?}", copies?),
        }
    }
}
