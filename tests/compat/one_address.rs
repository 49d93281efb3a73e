//! Stock `kubectl` knows one address. These tests fail the servers behind it.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::AsyncReadExt,
    process::Command,
    time::{Instant, timeout},
};
use trireme_tests::harness::{Cluster, ClusterOptions, Namespace, PATIENCE, default_trireme, poll_until, wait_until};

use crate::compat::{
    kubectl::Kubectl,
    needed::{run, unless_missing},
};

#[tokio::test]
async fn kubectl_survives_any_server_of_a_local_cluster() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions {
        agents: 0,
        ..ClusterOptions::default()
    })
    .await?;
    match Kubectl::all(&cluster).await?.first() {
        Some(kubectl) => cluster.with_logs(fail_each_server(&cluster, kubectl).await),
        None => Ok(()),
    }
}

async fn fail_each_server(cluster: &Cluster, kubectl: &Kubectl) -> Result<()> {
    // A user's kubeconfig has the address, too, and stays valid across `down` and `up`.
    let data_dir = cluster.data_dir().display().to_string();
    let user = format!("{data_dir}/user.kubeconfig");
    cluster.ok(&["auth", "kubeconfig", "ann", "--output", &user]).await?;
    cluster.ok(&["down", "--data-dir", &data_dir]).await?;
    for name in ["server-1", "server-2", "server-3"] {
        cluster.up().await?;
        cluster.end_process(name, Signal::SIGKILL).await?;
        let began = Instant::now();
        kubectl.ok(&format!("create configmap {name}")).await?;
        println!("{name} killed: kubectl took {:?}", began.elapsed());
        kubectl.ok(&format!("--kubeconfig {user} get --raw /version")).await?;
    }

    // A new load balancer begins with the first server.
    cluster.end_process("balancer", Signal::SIGKILL).await?;
    cluster.up().await?;
    let mut watch = kubectl.command("get --raw /api/v1/namespaces?watch=true");
    // Otherwise kubectl would find the dead connection by itself, after 45 s.
    watch.env("HTTP2_READ_IDLE_TIMEOUT_SECONDS", "0");
    let mut watch = watch.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    timeout(PATIENCE, watch.stdout.as_mut().context("a pipe")?.read_u8()).await??;
    kill(Pid::from_raw(cluster.process_id("server-1")?), Signal::SIGSTOP)?;
    let began = Instant::now();
    kubectl.ok("get configmap server-3").await?;
    println!("server-1 hung: kubectl took {:?}", began.elapsed());
    timeout(PATIENCE, watch.wait())
        .await
        .context("the watch stays at the hung server")??;
    println!("server-1 hung: its watch ended after {:?}", began.elapsed());
    Ok(())
}

/// Checks the table in `docs/INSTALL.md`.
#[tokio::test]
async fn a_dns_name_leads_past_dead_servers_but_not_past_a_hung_one() -> Result<()> {
    const NAME: &str = "api.trireme.test";
    const ADDRESSES: [&str; 3] = ["127.0.0.4", "127.0.0.5", "127.0.0.6"];
    let version = run(Command::new("kubectl").args(["version", "--client"])).await;
    if !trireme_require::root() || unless_missing("a kubectl on the path", version).is_none() {
        return Ok(());
    }
    let (network, directory) = (Namespace::new()?, tempfile::tempdir()?);
    let hosts = ADDRESSES.map(|address| format!("{address} {NAME}\n"));
    std::fs::write(directory.path().join("hosts"), hosts.concat())?;
    let command = |line: &str| {
        let mut command = Command::from(network.command("unshare"));
        command
            .args([
                "--mount",
                "sh",
                "-c",
                &format!("mount --bind hosts /etc/hosts && exec {line}"),
            ])
            .current_dir(directory.path())
            .env("TRIREME", default_trireme())
            .env("HOME", directory.path())
            .envs([
                ("KUBECONFIG", "s0/admin.kubeconfig"),
                ("TRIREME_CONFIG", ""),
                ("NO_PROXY", "*"),
            ])
            .kill_on_drop(true);
        command
    };
    let trireme = async |arguments: &str| run(&mut command(&format!("$TRIREME {arguments}"))).await;

    let (mut servers, mut how) = (Vec::new(), "--cluster-init".to_owned());
    for (index, address) in ADDRESSES.iter().enumerate() {
        let listen = format!("--listen {address}:6443 --peer-listen {address}:6444 --advertise-address {address}");
        let line = format!("$TRIREME server --name s{index} --data-dir s{index} {listen} --tls-san {NAME} {how}");
        servers.push(command(&line).spawn()?);
        let token = poll_until("a token", PATIENCE, || async {
            trireme("token create --role server").await.map(Some)
        });
        how = format!("--join {NAME}:6443 --token {}", token.await?.trim());
    }
    wait_until("three voters", PATIENCE, || async {
        Ok(trireme("cluster status").await?.matches("Follower").count() == 2)
    })
    .await?;
    trireme(&format!("cluster kubeconfig --server {NAME}:6443 --output admin")).await?;
    trireme("auth kubeconfig ann --kubeconfig admin --output user").await?;
    let kubectl = async |fault: &str, arguments: &str| {
        let began = Instant::now();
        let result = run(&mut command(&format!("kubectl {arguments}"))).await;
        println!("{fault}: kubectl took {:?}", began.elapsed());
        result
    };
    let read = "--kubeconfig admin get --raw /api/v1/namespaces/default";
    kubectl("no fault", read).await?;

    kill(
        Pid::from_raw(servers[0].id().context("it runs")?.try_into()?),
        Signal::SIGSTOP,
    )?;
    let hung = kubectl("hung", read).await;
    ensure!(format!("{hung:?}").contains("TLS handshake timeout"), "{hung:?}");

    servers[0].kill().await?;
    kubectl("killed", "--kubeconfig admin create configmap killed").await?;
    kubectl("killed", "--kubeconfig user get --raw /version").await?;

    network.run("nft add table ip off { chain input { type filter hook input priority 0 ; } ; }")?;
    network.run(&format!("nft add rule ip off input ip daddr {} drop", ADDRESSES[0]))?;
    kubectl("powered off", "--kubeconfig admin create configmap off")
        .await
        .map(drop)
}
