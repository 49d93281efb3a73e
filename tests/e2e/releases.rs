//! Opens the data directories that earlier releases have written. `tests/releases/keep.sh` makes one for each release.

use std::{path::Path, process::Stdio};

use anyhow::{Context, Result, ensure};
use tokio::process::Command;
use trireme_proto::release::own;
use trireme_tests::harness::{ClusterOptions, PATIENCE, free_ports, wait_until, workspace};

#[tokio::test]
async fn the_data_directory_of_each_release_is_opened() -> Result<()> {
    let (kept, fresh) = (workspace().join("tests/releases"), tempfile::tempdir()?);
    let mut keep = Command::new(kept.join("keep.sh"));
    keep.arg(ClusterOptions::default().trireme).arg(fresh.path());
    output_of(keep.arg(free_ports(2)?.to_string())).await?;
    let mut opened = 0;
    for entry in std::fs::read_dir(&kept)?.chain(std::fs::read_dir(fresh.path())?) {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "gz") {
            open(&path).await.with_context(|| path.display().to_string())?;
            opened += 1;
        }
    }
    ensure!(opened > 1, "a kept directory or the new one is missing");
    Ok(())
}

async fn output_of(command: &mut Command) -> Result<String> {
    let output = tokio::time::timeout(PATIENCE, command.output()).await??;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Starts a server on a kept directory. It serves the objects, or tells that the cluster version is too old.
async fn open(archive: &Path) -> Result<()> {
    let name = archive.file_name().unwrap_or_default().to_string_lossy();
    let cluster_version: u32 = name.split('-').next().unwrap_or_default().parse()?;
    let directory = tempfile::tempdir()?;
    output_of(
        Command::new("tar")
            .arg("-xf")
            .arg(archive)
            .current_dir(directory.path()),
    )
    .await?;
    let trireme = |line: &str| {
        let mut command = Command::new(ClusterOptions::default().trireme);
        command.args(line.split(' ')).current_dir(directory.path());
        command.env("TRIREME_CONFIG", "").env("KUBECONFIG", "kubeconfig");
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    };
    let port = free_ports(2)?;
    let mut server = trireme(&format!(
        "server --name server-1 --data-dir server-1 --listen 127.0.0.1:{port} --peer-listen 127.0.0.1:{}",
        port + 1
    ));
    if let Err(why) = own().supports(cluster_version) {
        let output = tokio::time::timeout(PATIENCE, server.output()).await??;
        ensure!(
            String::from_utf8_lossy(&output.stderr).contains(&why.to_string()),
            "{output:?}"
        );
        return Ok(());
    }
    // The kept certificate may have expired.
    output_of(&mut trireme(
        "cluster kubeconfig --data-dir server-1 --output kubeconfig",
    ))
    .await?;
    let mut server = server.spawn()?;
    for (object, expected) in [("secret/in-the-state", "a2VwdA=="), ("configmap/in-the-log", "kept")] {
        let get = format!("get {object} --server 127.0.0.1:{port} -o jsonpath={{.data.word}}");
        wait_until(object, PATIENCE, || async {
            Ok(output_of(&mut trireme(&get)).await?.trim() == expected)
        })
        .await?;
    }
    Ok(server.kill().await?)
}
