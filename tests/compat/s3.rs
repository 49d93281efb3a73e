//! Tests of backups in a bucket, with an S3 server that checks signatures.

use std::{path::Path, process::Stdio};

use anyhow::{Context, Result, ensure};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};
use trireme_base::limits::BUCKET_PART_BYTES;
use trireme_tests::harness::{Cluster, PATIENCE, free_ports, text, wait_until, workspace};

use crate::{
    compat::{
        needed::{ended, unless_missing},
        python::interpreter_with,
    },
    e2e::backups::{alarm, get_from_restored, recovery_key, servers_only},
};

const URL: &str = "s3://backups/shop";
/// Size of each large Secret in bytes. Encrypted data cannot be compressed.
const SECRET_BYTES: u64 = 900_000;

struct Service {
    process: Child,
    endpoint: String,
    key: String,
    secret: String,
}

impl Service {
    async fn start(python: &Path) -> Result<Self> {
        let port = free_ports(1)?;
        let mut process = Command::new(python)
            .arg(workspace().join("tests/compat/s3/serve.py"))
            .arg(port.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut output = BufReader::new(process.stdout.take().context("it has a pipe")?);
        let mut line = String::new();
        tokio::time::timeout(PATIENCE, output.read_line(&mut line)).await??;
        let (key, secret) = line.trim().split_once(' ').context("the S3 server did not start")?;
        Ok(Self {
            process,
            endpoint: format!("http://127.0.0.1:{port}"),
            key: key.to_owned(),
            secret: secret.to_owned(),
        })
    }

    /// Runs `trireme cluster` with a secret key. Returns its exit code and all its output.
    async fn run(&self, cluster: &Cluster, secret: &str, arguments: &[&str]) -> Result<(Option<i32>, String)> {
        let mut command = cluster.command();
        command
            .arg("cluster")
            .args(arguments)
            .env("AWS_ENDPOINT_URL", &self.endpoint)
            .env("AWS_REGION", "us-east-1")
            .env("AWS_ACCESS_KEY_ID", &self.key)
            .env("AWS_SECRET_ACCESS_KEY", secret)
            .env_remove("AWS_SESSION_TOKEN");
        let output = ended(&mut command, PATIENCE).await?;
        let said = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(!said.contains(&self.secret), "the secret key is shown: {said}");
        Ok((output.status.code(), said))
    }

    async fn ok(&self, cluster: &Cluster, arguments: &[&str]) -> Result<String> {
        let (code, said) = self.run(cluster, &self.secret, arguments).await?;
        ensure!(code == Some(0), "{arguments:?}: {said}");
        Ok(said)
    }
}

#[tokio::test]
async fn backups_go_to_a_bucket_and_restore_from_it() -> Result<()> {
    let python = interpreter_with(workspace().join("tests/compat/s3/requirements.txt")).await;
    let Some(python) = unless_missing("moto's S3 server", python) else {
        return Ok(());
    };
    let (service, cluster) = tokio::try_join!(Service::start(&python), Cluster::start(servers_only(1)))?;
    let tested = async {
        refuse_bad_buckets(&cluster, &service).await?;
        send_and_restore(&cluster, &service).await?;
        lose_the_bucket(&cluster, service).await
    };
    cluster.with_logs(tested.await)
}

async fn refuse_bad_buckets(cluster: &Cluster, service: &Service) -> Result<()> {
    let closed = format!("http://127.0.0.1:{}", free_ports(1)?);
    let good = service.secret.as_str();
    for (secret, url, endpoint, words) in [
        ("wrong", URL, &service.endpoint, "SignatureDoesNotMatch"),
        ("", URL, &service.endpoint, "no credentials"),
        (good, "s3://absent", &service.endpoint, "create the bucket"),
        (good, URL, &closed, "check --s3-endpoint"),
    ] {
        let schedule = ["backup", "schedule", "--to", url, "--s3-endpoint", endpoint.as_str()];
        let (code, said) = service.run(cluster, secret, &schedule).await?;
        ensure!(code == Some(6) && said.contains(words), "{said}");
    }
    let revision = cluster.client()?.list_backups().await?.schedule_revision;
    ensure!(revision == 0, "a refused schedule was stored");
    Ok(())
}

async fn send_and_restore(cluster: &Cluster, service: &Service) -> Result<()> {
    // The backup must travel in several parts.
    let content = cluster.data_dir().join("content");
    std::fs::write(&content, vec![b'x'; usize::try_from(SECRET_BYTES)?])?;
    let content = content.display().to_string();
    for number in 0..=BUCKET_PART_BYTES / SECRET_BYTES {
        let name = format!("large-{number}");
        let create = ["create", "secret", "generic", name.as_str(), "--from-file", &content];
        cluster.ok(&create).await?;
    }
    let schedule = ["backup", "schedule", "--to", URL, "--every", "31d", "--log-every", "1s"];
    service.ok(cluster, &schedule).await?;
    let in_bucket = || async {
        let report = cluster.client()?.list_backups().await?.reports.pop();
        anyhow::Ok(report.and_then(|report| report.bucket).unwrap_or_default())
    };
    wait_until("a large backup in the bucket", PATIENCE, || async {
        let backups = in_bucket().await?.backups;
        Ok(backups.iter().any(|backup| backup.bytes > BUCKET_PART_BYTES))
    })
    .await?;
    let late = ["create", "secret", "generic", "late", "--from-literal", "a=b"];
    cluster.ok(&late).await?;
    let written_ms = jiff::Timestamp::now().as_millisecond();
    wait_until("the log in the bucket", PATIENCE, || async {
        Ok(in_bucket().await?.restorable_until_ms > written_ms)
    })
    .await?;

    let listed = service.ok(cluster, &["backup", "list", URL]).await?;
    ensure!(listed.contains(".backup"), "{listed}");
    let (key, target) = (recovery_key(cluster).await?, cluster.data_dir().join("restored"));
    let data_dir = target.display().to_string();
    let place = ["--data-dir", data_dir.as_str(), "--name", "first", "--new-authority"];
    let restore = [&["restore", URL, "--recovery-key", key.as_str()][..], &place].concat();
    service.ok(cluster, &restore).await?;
    let secrets = get_from_restored(cluster, &target, &["secrets", "late", "large-0"]).await?;
    ensure!(
        text(&secrets, "/items/0/data/a") == "Yg==",
        "the late Secret is missing"
    );
    ensure!(text(&secrets, "/items/1/data/content").starts_with("eHh4"));

    // The directory contains the Raft log, the state, the audit log and the server's own log.
    let mut search = Command::new("grep");
    search.args(["--recursive", "--files-with-matches", "--text", "--fixed-strings"]);
    search.args(["-e", service.secret.as_str()]).arg(cluster.data_dir());
    let found = String::from_utf8(ended(&mut search, PATIENCE).await?.stdout)?;
    ensure!(found.is_empty(), "the secret key is in plain text in {found}");
    Ok(())
}

async fn lose_the_bucket(cluster: &Cluster, mut service: Service) -> Result<()> {
    service.process.kill().await?;
    let failed = alarm(cluster, "BackupFailed").await?;
    ensure!(
        failed.cause.contains(URL) && failed.remedy.contains("network"),
        "{failed:?}"
    );
    let now = cluster.run(&["cluster", "backup", "now"]).await?;
    let is_kept = now.stdout.contains("verified") && !now.stdout.contains("sent to");
    ensure!(now.code == 1 && is_kept && now.stderr.contains(URL), "{now:?}");
    cluster.ok(&["cluster", "backup", "schedule", "--local-only"]).await?;
    wait_until("the alarm to end", PATIENCE, || async {
        Ok(cluster.client()?.cluster_status().await?.alarms.is_empty())
    })
    .await
}
