//! Tests that Secrets are nowhere in plain text: not on disks, in backups, logs or metrics, nor in what `debug` shows.

use std::{path::Path, sync::Arc};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::Command,
};
use tokio_rustls::TlsConnector;
use trireme_pki::{CertificateSource, client_config};
use trireme_tests::harness::{Cluster, text};

use super::damage::servers_only;

/// Random texts, each with its base64 form. The first is in a Secret. The second is in a ConfigMap, to prove that the search
/// finds what is there.
const CANARY: [&str; 2] = ["uGq3vT9xLwZ1rKpB5nYc8sHd", "dUdxM3ZUOXhMd1oxcktwQjVuWWM4c0hk"];
const CONTROL: [&str; 2] = ["Jf7mQe2VtXa6oWi4RzUb0kNy", "SmY3bVFlMlZ0WGE2b1dpNFJ6VWIwa055"];

#[tokio::test]
async fn a_secret_is_found_nowhere() -> Result<()> {
    let cluster = Cluster::start(servers_only(3)).await?;
    cluster.with_logs(hide_a_secret(&cluster).await)
}

async fn hide_a_secret(cluster: &Cluster) -> Result<()> {
    let manifest = format!(
        "apiVersion: v1\nkind: Secret\nmetadata: {{name: canary}}\nstringData: {{password: {}}}\n---\n\
         apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: control}}\ndata: {{password: {}}}\n",
        CANARY[0], CONTROL[0]
    );
    cluster.apply(&manifest).await?;
    // A refused change of the Secret must not show it either.
    let bad = manifest.replace("{name: canary}", "{name: canary, labels: {a: '-'}}");
    cluster.run_with_input(&["apply", "-f", "-"], &bad).await?;
    let read = cluster.json(&["get", "secret/canary"]).await?;
    ensure!(text(&read, "/data/password") == CANARY[1], "{read:#}");

    let said = cluster.ok(&["cluster", "rotate-keys"]).await?;
    ensure!(said.contains("are encrypted with the new key"), "{said}");
    let after = cluster.json(&["get", "secret/canary"]).await?;
    ensure!(after["data"] == read["data"], "{after:#}");
    for (path, name) in [
        ("/metrics", "apiserver_request_total"),
        ("/metrics/etcd", "trireme_store_revision"),
    ] {
        let metrics = metrics(cluster, path).await?;
        ensure!(metrics.contains(name), "{metrics}");
        hides("the metrics", &metrics)?;
    }
    let backup = cluster.data_dir().join("canary.backup").display().to_string();
    cluster.ok(&["cluster", "backup", &backup]).await?;
    hide_in_support_bundle(cluster).await?;

    for server in ["server-1", "server-2"] {
        cluster.end_process(server, Signal::SIGTERM).await?;
    }
    let without_leader = support_bundle(cluster).await?;
    for expected in [
        "trireme_store_revision",
        "servers/server-1/recent.log: MISSING",
        "server started",
    ] {
        ensure!(
            without_leader.contains(expected),
            "{expected} is not in the bundle of one server"
        );
    }
    cluster.end_process("server-3", Signal::SIGTERM).await?;
    let directory = cluster.server_dir("server-1").display().to_string();
    let key = "/registry/core/secrets/default/canary";
    for arguments in [
        &["debug", "state", &directory, key][..],
        &["debug", "state", &directory, key, "-o", "json"],
        &["debug", "state", &directory, "--keys", "-o", "json"],
        &["debug", "log", &directory, "--limit", "100000", "-o", "json"],
        &["debug", "snapshot", &backup, "-o", "json"],
    ] {
        hides(&arguments.join(" "), &cluster.ok(arguments).await?)?;
    }
    // The directory contains the data, logs and kubeconfigs of all servers, and the backup.
    let found = files_with(&cluster.data_dir(), CANARY).await?;
    ensure!(found.is_empty(), "the Secret is in plain text in {found}");
    let found = files_with(&cluster.data_dir(), CONTROL).await?;
    ensure!(found.contains("server-2") && found.contains("canary.backup"), "{found}");
    Ok(())
}

/// Checks that a support bundle contains objects, but neither Secrets nor the variables of pods.
async fn hide_in_support_bundle(cluster: &Cluster) -> Result<()> {
    const VARIABLE: &str = "rT5kWq8ZnB2xVc7M";
    let pod = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: with-a-variable}}\nspec:\n  containers:\n  \
         - {{name: a, image: a, env: [{{name: PASSWORD, value: {VARIABLE}}}]}}\n"
    );
    cluster.apply(&pod).await?;
    let content = support_bundle(cluster).await?;
    ensure!(
        !content.contains(VARIABLE),
        "the variable of a pod is in the support bundle"
    );
    for expected in [
        "with-a-variable",
        "trireme_store_revision",
        "\"role\": \"Leader\"",
        "server started",
    ] {
        ensure!(content.contains(expected), "{expected} is not in the support bundle");
    }
    Ok(())
}

/// Returns all files of a new support bundle as one text, which must not contain the Secret.
async fn support_bundle(cluster: &Cluster) -> Result<String> {
    let folder = tempfile::tempdir()?;
    let bundle = folder.path().join("bundle.tar.gz").display().to_string();
    let collect = ["cluster", "support-bundle", "--duration", "0", "--output", &bundle];
    cluster.ok(&collect).await?;
    let output = Command::new("tar")
        .args(["--extract", "--to-stdout", "--gzip", "--file", &bundle])
        .output()
        .await?;
    let content = String::from_utf8_lossy(&output.stdout);
    hides("the support bundle", &content)?;
    Ok(content.into_owned())
}

fn hides(place: &str, output: &str) -> Result<()> {
    let shown = CANARY.iter().any(|form| output.contains(form));
    ensure!(!shown, "the Secret is in plain text in {place}");
    Ok(())
}

/// Returns the files that contain one of the texts.
async fn files_with(directory: &Path, texts: [&str; 2]) -> Result<String> {
    let output = Command::new("grep")
        .args(["--recursive", "--files-with-matches", "--text", "--fixed-strings"])
        .args(["-e", texts[0], "-e", texts[1]])
        .arg(directory)
        .output()
        .await?;
    // The code 1 says that there is no match.
    let is_complete = matches!(output.status.code(), Some(0 | 1));
    ensure!(is_complete, "grep failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Reads a page of metrics of a server as an administrator.
async fn metrics(cluster: &Cluster, path: &str) -> Result<String> {
    let config = cluster.client_config()?;
    let identity = config.identity.context("an administrator has a certificate")?;
    let source = CertificateSource::new(&identity.cert_pem, &identity.key_pem)?;
    let mut tls = (*client_config(source, &config.ca_pem)?).clone();
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let stream = TcpStream::connect(config.endpoints.first().context("a server")?).await?;
    let connector = TlsConnector::from(Arc::new(tls));
    let mut stream = connector.connect(ServerName::try_from("localhost")?, stream).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut page = Vec::new();
    stream.read_to_end(&mut page).await?;
    Ok(String::from_utf8_lossy(&page).into_owned())
}
