//! Tests the settings that all servers share, and the reload of a server's configuration file.

use std::{fs::File, path::Path};

use anyhow::{Context, Result, ensure};
use nix::{
    sys::{
        signal::{Signal, kill},
        stat::Mode,
    },
    unistd::{Pid, mkfifo},
};
use serde_json::Value;
use tokio::{io::AsyncWriteExt, net::unix::pipe};
use trireme_tests::harness::{Cluster, PATIENCE, free_ports, number, poll_until, text, wait_until};

use super::{
    damage::servers_only,
    undo::{fails, ok, until},
};

const AUDIT_POLICY: &str = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: Metadata\n";

#[tokio::test]
async fn settings_are_shared_and_reloaded() -> Result<()> {
    let cluster = Cluster::start(servers_only(1)).await?;
    let all = async {
        change_without_a_restart(&cluster).await?;
        join_and_reload(&cluster).await
    };
    cluster.with_logs(all.await)
}

async fn change_without_a_restart(cluster: &Cluster) -> Result<()> {
    fails(cluster, "cluster settings controlers=*", "USAGE").await?;
    fails(cluster, "cluster settings controllers=", "USAGE").await?;
    ok(
        cluster,
        "cluster settings default-toleration-seconds=77 controllers=*,-job-controller",
    )
    .await?;
    let edit = r#"patch configmap trireme-settings -n kube-system -p {"data":{"history-min-age":"1s"}}"#;
    fails(cluster, edit, "INVALID").await?;
    let pod = ["run", "a", "--image", "a", "--dry-run=server"];
    let is_changed = |pod: &Value| number(pod, "/spec/tolerations/0/tolerationSeconds") == 77;
    until(cluster, &pod, is_changed).await?;

    // The Deployment comes after the Job, so its pod shows that the controllers have seen both.
    ok(cluster, "create job once --image a").await?;
    ok(cluster, "create deployment web --image a").await?;
    let pods = cluster
        .until("a pod", &["pods"], |pods| !pods["items"][0].is_null())
        .await?;
    ensure!(text(&pods, "/items/0/metadata/name").starts_with("web-"), "{pods:#}");
    ok(cluster, "cluster settings controllers-").await?;
    let of_job = ["pods", "-l", "job-name=once"];
    cluster
        .until("the Job's pod", &of_job, |pods| !pods["items"][0].is_null())
        .await?;
    Ok(())
}

async fn join_and_reload(cluster: &Cluster) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (file, log) = (folder.path().join("config.yaml"), folder.path().join("log"));
    let token = ok(cluster, "token create --role server").await?;
    let (first, port) = (cluster.leader().await?.api_address, free_ports(2)?);
    let (token, data) = (token.trim(), folder.path().join("data"));
    let write = |more: &str| {
        let settings = format!(
            "server:\n  name: second\n  data-dir: {}\n  join: '{first}'\n  token: {token}\n  listen: '127.0.0.1:{port}'\n  \
             peer-listen: '127.0.0.1:{}'\n  {more}\n",
            data.display(),
            port + 1
        );
        std::fs::write(&file, settings)
    };
    let config = file.to_str().context("the path is text")?;

    write("default-toleration-seconds: 5")?;
    let refused = cluster.run(&["server", "--config", config]).await?;
    for words in [
        "default-toleration-seconds is \"5\" here and \"77\" in the cluster",
        "SETTINGS_DIFFER",
    ] {
        ensure!(refused.stderr.contains(words), "{refused:?}");
    }
    ensure!(cluster.members().await?.len() == 1, "a refused server is no member");

    write("log: info")?;
    ok(cluster, &format!("config check --config {config}")).await?;
    let policy = folder.path().join("policy.yaml");
    mkfifo(&policy, Mode::S_IRWXU)?;
    write(&format!("audit-policy-file: {}", policy.display()))?;
    let mut command = cluster.command();
    let server = command
        .args(["server", "--config", config])
        .stderr(File::create(&log)?)
        .spawn()?;
    let process = Pid::from_raw(server.id().context("it runs")?.try_into()?);

    // The pipe holds the server in the first moments of its start, while it reads its settings.
    let open = || async { Ok(pipe::OpenOptions::new().open_sender(&policy).ok()) };
    let mut sender = poll_until("the server to read its audit policy", PATIENCE, open).await?;
    write("log: info")?;
    kill(process, Signal::SIGHUP)?;
    sender.write_all(AUDIT_POLICY.as_bytes()).await?;
    drop(sender);
    logs(&log, "reloaded the configuration").await?;
    logs(&log, "\"default-toleration-seconds\": \"77\"").await?;

    write("tls_san: a")?;
    fails(cluster, &format!("config check --config {config}"), "CONFIG_INVALID").await?;
    kill(process, Signal::SIGHUP)?;
    logs(&log, "did you mean `tls-san`?").await?;
    write("tls-san: a\n  access-log: true")?;
    kill(process, Signal::SIGHUP)?;
    logs(&log, "tls-san needs a restart").await?;
    ok(cluster, &format!("get namespaces --server 127.0.0.1:{port}")).await?;
    logs(&log, "request served").await?;
    let recent = ok(cluster, &format!("get --raw /debug/log --server 127.0.0.1:{port}")).await?;
    ensure!(
        recent.contains("tls-san needs a restart") && !recent.contains("request served") && !recent.contains(token),
        "{recent}"
    );
    Ok(())
}

/// Waits until a log contains a text.
async fn logs(log: &Path, words: &str) -> Result<()> {
    let holds = || async { Ok(std::fs::read_to_string(log)?.contains(words)) };
    let found = wait_until(words, PATIENCE, holds).await;
    found.with_context(|| std::fs::read_to_string(log).unwrap_or_default())
}
