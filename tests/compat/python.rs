//! Tests with Python's Kubernetes client and with a schema fuzzer.
//!
//! The scripts are in this directory. Their dependencies are installed into an environment in the user's cache
//! directory, with the versions in `requirements.txt`.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, ensure};
use tokio::process::Command;
use trireme_tests::harness::{Cluster, workspace};

use crate::compat::{
    needed::{ended, kept, run, unless_missing},
    verbs::with_agents,
};

/// Timeout of a script.
const PATIENCE: Duration = Duration::from_secs(180);

/// Environment variable with the paths of the fuzzed documents, separated by spaces, or `all`.
const FUZZED_GROUPS: &str = "TRIREME_SCHEMA_GROUPS";

/// Environment variable with the number of requests per operation.
const FUZZED_EXAMPLES: &str = "TRIREME_SCHEMA_EXAMPLES";

/// Environment variable with the fuzzer's seed. By default it is the same each time.
const FUZZED_SEED: &str = "TRIREME_SCHEMA_SEED";

/// Timeout of the fuzzer for longer runs.
const LONG_PATIENCE: Duration = Duration::from_secs(7200);

fn scripts() -> PathBuf {
    workspace().join("tests/compat/python")
}

/// Returns the interpreter of the environment.
async fn interpreter() -> Result<PathBuf> {
    interpreter_with(scripts().join("requirements.txt")).await
}

/// Returns the interpreter of an environment with the packages in a file.
pub(super) async fn interpreter_with(requirements: PathBuf) -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    std::fs::read(&requirements)?.hash(&mut hasher);
    // An environment works only with the Python version that created it.
    run(Command::new("python3").args(["-c", "import sys; print(sys.executable, sys.version)"]))
        .await?
        .hash(&mut hasher);
    let folder = kept(&format!("python-{:016x}", hasher.finish()), |folder| async move {
        run(Command::new("python3").args(["-m", "venv"]).arg(&folder)).await?;
        run(Command::new(folder.join("bin/python"))
            .args([
                "-m",
                "pip",
                "install",
                "--quiet",
                "--disable-pip-version-check",
                "--requirement",
            ])
            .arg(requirements))
        .await?;
        Ok(())
    })
    .await?;
    Ok(folder.join("bin/python"))
}

/// Runs a script against a cluster.
async fn script(python: &Path, cluster: &Cluster, name: &str, arguments: &[String], patience: Duration) -> Result<()> {
    let output = ended(
        Command::new(python)
            .arg(scripts().join(name))
            .arg(cluster.kubeconfig())
            .args(arguments)
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .current_dir(cluster.data_dir()),
        patience,
    )
    .await?;
    ensure!(
        output.status.success(),
        "{name} ended with {}:\n{}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// Also runs the conformance specs of `sig-api-machinery`, which have their names in `python/machinery/`.
#[tokio::test]
async fn pythons_typed_and_dynamic_clients() -> Result<()> {
    let Some(python) = unless_missing("Python's client", interpreter().await) else {
        return Ok(());
    };
    let cluster = with_agents(1).await?;
    for name in ["typed.py", "dynamic.py", "machinery"] {
        cluster.with_logs(script(&python, &cluster, name, &[], PATIENCE).await)?;
    }
    Ok(())
}

/// Requests that follow the served OpenAPI documents, or nearly so, never cause a server error.
#[tokio::test]
async fn no_request_made_from_the_schema_ends_in_an_error_of_the_server() -> Result<()> {
    let Some(python) = unless_missing("schemathesis", interpreter().await) else {
        return Ok(());
    };
    let cluster = with_agents(0).await?;
    let chosen = |name: &str| std::env::var(name).ok();
    let patience = chosen(FUZZED_GROUPS).map_or(PATIENCE, |_| LONG_PATIENCE);
    let groups = chosen(FUZZED_GROUPS).unwrap_or_else(|| "api/v1 apis/apps/v1".to_owned());
    let mut arguments = vec![
        chosen(FUZZED_EXAMPLES).unwrap_or_else(|| "1".to_owned()),
        chosen(FUZZED_SEED).unwrap_or_else(|| "1".to_owned()),
    ];
    arguments.extend(groups.split_whitespace().map(str::to_owned));
    cluster.with_logs(script(&python, &cluster, "schema.py", &arguments, patience).await)
}
