//! Streams into pods: `exec`, `attach`, `port-forward`, `cp`, `debug` and proxied requests, with the command line and with stock
//! `kubectl`.
//!
//! Each runs through every server of the cluster in turn, so that most of them do not hold the node's session.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};
use trireme_tests::harness::{Cluster, ClusterOptions, PATIENCE, wait_until};

use crate::{
    compat::kubectl::Kubectl,
    e2e::{
        cri::{http_get, in_containers, possible},
        manifests::pod,
    },
};

/// Lines of the text that travels to a pod and back.
const LINES: usize = 50_000;

#[tokio::test]
async fn processes_are_reached() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    cluster.with_logs(pods_are_reached(&cluster).await)
}

#[tokio::test]
async fn containers_are_reached() -> Result<()> {
    if !possible() {
        return Ok(());
    }
    let cluster = Cluster::start(in_containers()).await?;
    let reached = async {
        pods_are_reached(&cluster).await?;
        containers_with_tools_are_added(&cluster).await
    };
    cluster.with_logs(reached.await)
}

/// Conformance: "Ephemeral Containers will start an ephemeral container in an existing pod".
async fn containers_with_tools_are_added(cluster: &Cluster) -> Result<()> {
    let tools = "--image trireme.local/hello:1";
    let ours = format!("debug pod target -c ours {tools} --target main -- /hello log 3");
    let words: Vec<&str> = ours.split(' ').collect();
    let added = cluster.run(&words).await?;
    ensure!(
        added.code == 0 && added.stderr.contains("trireme logs target -c ours"),
        "{added:?}"
    );
    for kubectl in Kubectl::all(cluster).await? {
        // Older versions use a kind that Kubernetes has removed.
        if !kubectl.is_since(22) {
            continue;
        }
        let suffix = kubectl.version().replace(['.', ' '], "-");
        let lines = "-- /hello log 3";
        kubectl
            .ok(&format!("debug target -c in-{suffix} {tools} {lines}"))
            .await?;
        kubectl
            .ok(&format!(
                "debug target --copy-to copy-{suffix} -c extra {tools} {lines}"
            ))
            .await?;
        for log in [
            format!("logs target -c in-{suffix}"),
            format!("logs copy-{suffix} -c extra"),
        ] {
            wait_until(&log, PATIENCE, || async {
                Ok(kubectl.run(&log, "").await?.stdout == "line 1\nline 2\nline 3\n")
            })
            .await?;
        }
    }
    Ok(())
}

async fn pods_are_reached(cluster: &Cluster) -> Result<()> {
    cluster.apply(&pod("target", &["serve"]).to_string()).await?;
    cluster
        .ok(&["wait", "pod/target", "--for=condition=Ready", "--timeout", "90s"])
        .await?;
    // A pod without a probe is ready before its program listens.
    cluster
        .until_printed(&["logs", "target"], &["hello: serving on http://"])
        .await?;
    for member in cluster.members().await? {
        let through = ["--server", &member.api_address];
        by_the_command_line(cluster, &through)
            .await
            .with_context(|| format!("through {}", member.name))?;
    }
    a_terminal_is_restored(cluster).await?;
    for kubectl in Kubectl::all(cluster).await? {
        by_kubectl(&kubectl).await.with_context(|| kubectl.version())?;
    }
    Ok(())
}

async fn by_the_command_line(cluster: &Cluster, through: &[&str]) -> Result<()> {
    let with = |arguments: &[&'static str]| [through, arguments].concat();
    let failed = cluster
        .run(&with(&["exec", "target", "--", "/hello", "exit", "3"]))
        .await?;
    ensure!(
        failed.code == 3 && failed.stderr == "command terminated with exit code 3\n",
        "{failed:?}"
    );
    let text = "0123456789\n".repeat(LINES);
    let echo = [
        "exec",
        "-i",
        "pod/target",
        "-c",
        "main",
        "--",
        "/hello",
        "cat",
        "/dev/stdin",
    ];
    let echoed = cluster.run_with_input(&with(&echo), &text).await?;
    ensure!(
        echoed.code == 0 && echoed.stdout == text,
        "{} bytes came back; {}",
        echoed.stdout.len(),
        echoed.stderr
    );
    let absent = cluster.run(&with(&["exec", "target", "--", "/absent"])).await?;
    ensure!(absent.code != 0 && absent.stderr.contains("absent"), "{absent:?}");
    let copied = cluster.run(&with(&["cp", "target:/hello", "hello"])).await?;
    ensure!(
        copied.code == 1 && copied.stderr.contains("no program `tar`"),
        "{copied:?}"
    );
    let mut command = cluster.command();
    command.args(with(&["port-forward", "target", ":8080"]));
    a_port_answers(command).await
}

async fn by_kubectl(kubectl: &Kubectl) -> Result<()> {
    let failed = kubectl.run("exec target -- /hello exit 3", "").await?;
    ensure!(
        failed.code == 3 && failed.stderr.contains("exit code 3"),
        "{}: {}",
        failed.code,
        failed.stderr
    );
    let text = "0123456789\n".repeat(LINES);
    let echoed = kubectl
        .ok_with("exec -i target -- /hello cat /dev/stdin", &text)
        .await?;
    ensure!(echoed == text, "{} bytes came back", echoed.len());
    let printed = kubectl.ok("exec target -c main -- /hello log 3").await?;
    ensure!(printed == "line 1\nline 2\nline 3\n", "{printed:?}");
    let page = "get --raw /api/v1/namespaces/default/pods/target:8080/proxy/";
    let page = kubectl.ok(page).await?;
    ensure!(page.contains("Hello from"), "{page}");
    let nodes = kubectl.ok("get nodes -o name").await?;
    let node = nodes.lines().next().and_then(|line| line.strip_prefix("node/"));
    let health = format!("get --raw /api/v1/nodes/{}/proxy/healthz", node.context("a node")?);
    let health = kubectl.ok(&health).await?;
    ensure!(health == "ok", "{health}");
    a_port_answers(kubectl.command("port-forward pod/target :8080")).await
}

/// Starts a port-forward and makes two requests, one after the other.
async fn a_port_answers(mut command: Command) -> Result<()> {
    let mut forward = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let stdout = forward.stdout.take().context("standard output was asked for")?;
    let mut lines = BufReader::new(stdout).lines();
    let first = tokio::time::timeout(PATIENCE, lines.next_line()).await??;
    let first = first.context("port-forward ended")?;
    let address = first
        .strip_prefix("Forwarding from ")
        .and_then(|rest| rest.split(" -> ").next())
        .with_context(|| first.clone())?;
    for _ in 0..2 {
        let answer = http_get(address).await?;
        ensure!(answer.contains("Hello from"), "{answer}");
    }
    forward.kill().await?;
    Ok(())
}

/// Runs a command on a terminal of this machine, whose settings must be the same afterwards.
async fn a_terminal_is_restored(cluster: &Cluster) -> Result<()> {
    let program = cluster.command().as_std().get_program().display().to_string();
    let script = format!(
        "stty -g; {program} --kubeconfig {} exec -it target -- /hello exit 3; echo code $?; stty -g",
        cluster.kubeconfig().display()
    );
    let on_terminal = Command::new("script")
        .args(["--quiet", "--command", &script, "/dev/null"])
        .stdin(Stdio::piped())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(PATIENCE, on_terminal).await??;
    let output = String::from_utf8_lossy(&output.stdout).replace('\r', "");
    let lines: Vec<&str> = output.lines().collect();
    ensure!(
        lines.first() == lines.last() && lines.contains(&"code 3"),
        "the terminal changed: {output}"
    );
    Ok(())
}
