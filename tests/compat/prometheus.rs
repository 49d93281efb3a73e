//! Tests with Debian's Prometheus and the files in `deploy/monitoring/`. The scripts are in `tests/monitoring/`.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::process::Command;
use trireme_tests::harness::{Cluster, ClusterOptions, workspace};

use crate::compat::needed::{ended, run, unless_missing};

/// Timeout of a script.
const PATIENCE: Duration = Duration::from_secs(400);

/// Returns the command of a script, or `None` if Prometheus or Python is missing and not required.
async fn script(name: &str) -> Result<Option<Command>> {
    for program in ["prometheus", "promtool", "python3"] {
        let version = run(Command::new(program).arg("--version")).await;
        if unless_missing(program, version).is_none() {
            return Ok(None);
        }
    }
    let mut command = Command::new("python3");
    command
        .arg(workspace().join("tests/monitoring").join(name))
        .env("PYTHONDONTWRITEBYTECODE", "1");
    Ok(Some(command))
}

async fn succeeds(mut command: Command) -> Result<()> {
    let output = ended(&mut command, PATIENCE).await?;
    ensure!(
        output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

#[tokio::test]
async fn each_alert_fires_for_its_cause() -> Result<()> {
    match script("files.py").await? {
        Some(command) => succeeds(command).await,
        None => Ok(()),
    }
}

#[tokio::test]
async fn prometheus_scrapes_what_dashboards_select() -> Result<()> {
    let Some(mut command) = script("scrape.py").await? else {
        return Ok(());
    };
    let options = ClusterOptions {
        agents: 1,
        ..ClusterOptions::default()
    };
    command.arg(&options.trireme);
    let cluster = Cluster::start(options).await?;
    command.arg(cluster.kubeconfig());
    cluster.with_logs(succeeds(command).await)
}
