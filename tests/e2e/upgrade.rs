//! Tests of upgrades: up and back under load, a leader that dies, programs that do not work, and refusals.
//!
//! Other releases are small scripts. They start a binary with fault injection, and tell it which release to be.

use std::{
    collections::BTreeSet,
    os::unix::fs::PermissionsExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use trireme_client::{
    Api, Client, ClientConfig, JoinParams, join, programs::PRETENDED_RELEASE_VARIABLE, token::TokenRole,
};
use trireme_proto::{
    TypedObject,
    api::{core::v1::ConfigMap, meta::v1::ObjectMeta},
    release::{kubernetes_version, own},
    v1::{CreateTokenRequest, JoinRole, ProgramRequest, Release, upgrades_client::UpgradesClient},
};
use trireme_tests::harness::{Cluster, ClusterOptions, PATIENCE, default_trireme, free_ports, text, wait_until};

use super::{agents::containers, manifests::deployment};

/// Flags for a cluster of one server without backups.
const ANYWAY: [&str; 2] = ["--allow-outage", "--without-backup"];

/// Returns the release that comes so many after this one.
fn later(releases: u32) -> Release {
    let newest = own().newest_cluster_version + releases;
    Release {
        version: format!("99.{releases}.0"),
        oldest_cluster_version: newest - 1,
        newest_cluster_version: newest,
        architecture: own().architecture.clone(),
    }
}

/// Writes an executable file into the cluster's directory. Returns its path.
fn file(cluster: &Cluster, name: &str, content: &str) -> Result<String> {
    let path = cluster.data_dir().join(name);
    std::fs::write(&path, content)?;
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755))?;
    Ok(path.display().to_string())
}

/// Writes a working program of a release. As an agent, it waits while the cluster's directory has the file `hold`.
fn program(cluster: &Cluster, release: &Release) -> Result<String> {
    let (line, real, hold) = (release.to_line(), default_trireme(), cluster.data_dir().join("hold"));
    let script = format!(
        "#!/bin/sh\nwhile [ $1 = agent ] && [ -e '{}' ]; do sleep 0.1; done\n\
         export {PRETENDED_RELEASE_VARIABLE}='{line}'\nexec '{}' \"$@\"\n",
        hold.display(),
        real.display()
    );
    file(cluster, &release.version, &script)
}

async fn start(servers: usize, agents: usize) -> Result<Cluster> {
    Cluster::start(ClusterOptions {
        servers,
        agents,
        ..ClusterOptions::default()
    })
    .await
}

/// Runs a command that must end with an error that contains all these words.
async fn fails(cluster: &Cluster, arguments: &[&str], words: &[&str]) -> Result<()> {
    let output = tokio::time::timeout(PATIENCE, cluster.run(arguments)).await??;
    let is_told = words.iter().all(|word| output.stderr.contains(word));
    ensure!(output.code != 0 && is_told, "{arguments:?} lacks {words:?}: {output:?}");
    Ok(())
}

/// Waits until all servers and agents run a release.
async fn all_run(cluster: &Cluster, release: &Release) -> Result<()> {
    wait_until(&format!("all to run {release}"), PATIENCE, || async {
        let servers = cluster.all_healthy().await?.into_iter();
        let mut versions: BTreeSet<String> = servers.map(|server| kubernetes_version(&server.version)).collect();
        for node in cluster.items(&["nodes"]).await? {
            versions.insert(text(&node, "/status/nodeInfo/kubeletVersion").to_owned());
        }
        ensure!(
            versions == BTreeSet::from([kubernetes_version(&release.version)]),
            "{versions:?}"
        );
        Ok(true)
    })
    .await
}

#[tokio::test]
async fn a_cluster_goes_up_and_back_under_load() -> Result<()> {
    let cluster = start(3, 2).await?;
    cluster.with_logs(up_and_back(&cluster).await)
}

async fn up_and_back(cluster: &Cluster) -> Result<()> {
    let (new, old) = (program(cluster, &later(1))?, program(cluster, own())?);
    cluster.apply(&deployment("web", 2).to_string()).await?;
    cluster
        .ok(&["rollout", "status", "deploy/web", "--timeout", "90s"])
        .await?;
    let pods = containers(&cluster.items(&["pods", "-l", "app=web"]).await?);
    cluster.ok(&["cluster", "backup", "now"]).await?;
    cluster.all_healthy().await?;
    let load = Load::start(cluster.client()?);

    let upgrade = ["cluster", "upgrade", new.as_str(), "--batch", "1"];
    let hold = file(cluster, "hold", "")?;
    let mut command = cluster.command().args(upgrade).spawn()?;
    wait_until("a server to run the new program", PATIENCE, || async {
        let members = cluster.members().await?;
        Ok(members.iter().any(|member| member.version == later(1).version))
    })
    .await?;
    command.kill().await?;
    fails(cluster, &["cluster", "upgrade", &old], &["began an upgrade"]).await?;
    fails(cluster, &["cluster", "finalize"], &["began an upgrade"]).await?;
    std::fs::remove_file(hold)?;

    // A write that is on its way through a killed server has no known outcome.
    load.may_fail.store(true, Ordering::SeqCst);
    let leader = cluster.leader().await?;
    cluster.end_process(&leader.name, Signal::SIGKILL).await?;
    cluster.leader_other_than(leader.id).await?;
    cluster.up().await?;
    load.may_fail.store(false, Ordering::SeqCst);
    let said = cluster.ok(&upgrade).await?;
    ensure!(said.contains("3 of 3 servers and 2 of 2 nodes"), "{said}");
    all_run(cluster, &later(1)).await?;
    let status = cluster.run(&["cluster", "status"]).await?;
    ensure!(status.stderr.contains("trireme cluster finalize"), "{status:?}");

    let back = cluster.run(&["cluster", "upgrade", &old]).await?;
    ensure!(back.code == 0, "{back:?}");
    let [agents, servers] = ["the agents of", "server server-"].map(|step| back.stderr.find(step));
    ensure!(agents.is_some() && agents < servers, "agents go back first: {back:?}");
    all_run(cluster, own()).await?;

    load.end(cluster).await?;
    let after = containers(&cluster.items(&["pods", "-l", "app=web"]).await?);
    ensure!(after == pods, "before: {pods:#?}\nafter: {after:#?}");
    Ok(())
}

#[tokio::test]
async fn bad_programs_are_refused_or_rolled_back() -> Result<()> {
    let cluster = start(1, 1).await?;
    let result = async {
        refusals(&cluster).await?;
        rollbacks(&cluster).await?;
        a_node_gets_no_program_without_an_order(&cluster).await
    };
    cluster.with_logs(result.await)
}

async fn refusals(cluster: &Cluster) -> Result<()> {
    let new = program(cluster, &later(1))?;
    fails(cluster, &["cluster", "upgrade", &new], &ANYWAY).await?;
    let mainframe = "\x7fELF\x02\x02\0\0\0\0\0\0\0\0\0\0\0\x02\0\x16";
    for (path, words) in [
        (program(cluster, &later(2))?, "one release at a time"),
        (file(cluster, "mainframe", mainframe)?, "the program is for s390x"),
        (file(cluster, "notes", "some text")?, "contains no program"),
        (file(cluster, "other", "#!/bin/sh\necho hello\n")?, "is not Trireme"),
    ] {
        fails(cluster, &["cluster", "upgrade", &path, ANYWAY[0], ANYWAY[1]], &[words]).await?;
    }
    cluster
        .ok(&["cluster", "upgrade", &new, "--dry-run", ANYWAY[0], ANYWAY[1]])
        .await?;
    let left = std::fs::read_dir(cluster.server_dir("server-1").join("programs"))?.count();
    ensure!(left == 0, "{left} programs are left");
    let said = cluster.ok(&["cluster", "upgrade"]).await?;
    ensure!(said.contains("no upgrade"), "{said}");
    Ok(())
}

async fn rollbacks(cluster: &Cluster) -> Result<()> {
    let (line, real) = (own().to_line(), default_trireme().display().to_string());
    let process_id = cluster.process_id("server-1")?;
    for (body, timeout, words) in [
        ("exit 3", "90s", ["server server-1 stays", "exit status: 3"]),
        (
            "exec sleep 600",
            "1s",
            ["server server-1 stays", "not ready within 1 s"],
        ),
        (
            "[ $1 = server ] || exit 4",
            "90s",
            ["node node-1 stays", "exit status: 4"],
        ),
    ] {
        let script = format!("#!/bin/sh\n[ $1 != __release ] || exec echo {line}\n{body}\nexec '{real}' \"$@\"\n");
        let path = file(cluster, "bad", &script)?;
        let upgrade = [
            "cluster",
            "upgrade",
            &path,
            "--ready-timeout",
            timeout,
            ANYWAY[0],
            ANYWAY[1],
        ];
        fails(cluster, &upgrade, &words).await?;
        let server = cluster.all_healthy().await?.remove(0);
        ensure!(server.process_id == i64::from(process_id), "{server:?}");
    }
    Ok(())
}

async fn a_node_gets_no_program_without_an_order(cluster: &Cluster) -> Result<()> {
    let request = CreateTokenRequest {
        role: JoinRole::Node.into(),
        ..CreateTokenRequest::default()
    };
    let (mut stub, _) = cluster.client()?.cluster().await?;
    let servers = cluster.client_config()?.endpoints;
    let joined = join(JoinParams {
        servers: servers.clone(),
        token: stub.create_token(request).await?.into_inner().token.parse()?,
        role: TokenRole::Node,
        name: "intruder".to_owned(),
        api_address: String::new(),
        peer_address: String::new(),
        subject_alt_names: Vec::new(),
        installation: "intruder".to_owned(),
    })
    .await?;
    let node = Client::new(ClientConfig::new(servers, joined.ca_pem, Some(joined.identity)))?;
    let selection = std::fs::read(cluster.server_dir("server-1").join("programs/selection.json"))?;
    let sha256 = text(&serde_json::from_slice(&selection)?, "/sha256").to_owned();
    let mut stub = UpgradesClient::new(node.connection().link().await?.channel);
    let refusal = stub.fetch_program(ProgramRequest { sha256 }).await.err();
    let refusal = refusal.context("the node got the program")?;
    ensure!(refusal.message().contains("no upgrade has ordered"), "{refusal}");
    Ok(())
}

#[tokio::test]
async fn there_is_no_way_back_after_finalize() -> Result<()> {
    let cluster = start(1, 0).await?;
    cluster.with_logs(finalize(&cluster).await)
}

async fn finalize(cluster: &Cluster) -> Result<()> {
    let (new, old) = (program(cluster, &later(1))?, program(cluster, own())?);
    let version = later(1).newest_cluster_version;
    let real = default_trireme().display().to_string();
    for path in [&real, &new] {
        let said = cluster.ok(&["cluster", "finalize"]).await?;
        ensure!(said.contains("the newest that its servers support"), "{said}");
        cluster.ok(&["cluster", "upgrade", path, ANYWAY[0], ANYWAY[1]]).await?;
    }
    cluster.ok(&["cluster", "finalize"]).await?;

    // The installed program starts the selected one.
    cluster.end_process("server-1", Signal::SIGKILL).await?;
    cluster.up().await?;
    let status = cluster.client()?.cluster_status().await?;
    ensure!(status.cluster_version == version, "{status:?}");

    let why = format!("the cluster version is {version}");
    let why = [why.as_str(), "no way back"];
    fails(cluster, &["cluster", "upgrade", &old, ANYWAY[0], ANYWAY[1]], &why).await?;
    let added = cluster.ok(&["cluster", "add", "late"]).await?;
    let line = added.lines().find_map(|line| line.trim().strip_prefix("trireme "));
    let words: Vec<&str> = line.context("a command is shown")?.split_whitespace().collect();
    old_server_fails(cluster, &words, &cluster.data_dir().join("late"), &why).await?;
    ensure!(cluster.members().await?.len() == 1, "the old server is a member");

    let [backup, restored] = ["backup", "restored"].map(|name| cluster.data_dir().join(name).display().to_string());
    cluster.ok(&["cluster", "backup", &backup]).await?;
    let flags = ["--without-secrets", "--name", "r", "--data-dir", &restored];
    let restore = [&["cluster", "restore", &backup][..], &flags].concat();
    fails(cluster, &restore, &why).await?;
    let mut with_new = cluster.command();
    with_new.env(PRETENDED_RELEASE_VARIABLE, later(1).to_line());
    let output = with_new.args(&restore).output().await?;
    ensure!(output.status.success(), "{output:?}");
    old_server_fails(cluster, &["server", "--name", "r"], Path::new(&restored), &why).await
}

/// Starts a server with the old program, which must refuse.
async fn old_server_fails(cluster: &Cluster, command: &[&str], data_dir: &Path, words: &[&str]) -> Result<()> {
    let port = free_ports(2)?;
    let [listen, peer] = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
    let data_dir = data_dir.display().to_string();
    let flags = ["--data-dir", &data_dir, "--listen", &listen, "--peer-listen", &peer];
    fails(cluster, &[command, &flags].concat(), words).await
}

/// A client that creates objects, one after the other.
struct Load {
    stop: Arc<AtomicBool>,
    may_fail: Arc<AtomicBool>,
    /// Returns the names of the acknowledged objects.
    task: tokio::task::JoinHandle<Result<Vec<String>>>,
}

impl Load {
    fn start(client: Client) -> Self {
        let (stop, may_fail) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let (stopped, excused) = (stop.clone(), may_fail.clone());
        let task = trireme_task::spawn(async move {
            let (maps, mut acknowledged) = (Api::<ConfigMap>::namespaced(&client, "default"), Vec::new());
            let mut number = 0;
            while !stopped.load(Ordering::SeqCst) {
                number += 1;
                let map = ConfigMap {
                    metadata: Some(ObjectMeta {
                        name: format!("load-{number}"),
                        ..ObjectMeta::default()
                    }),
                    ..ConfigMap::default()
                };
                let was_excused = excused.load(Ordering::SeqCst);
                match maps.create(&map).await {
                    Ok(created) => acknowledged.push(created.name().to_owned()),
                    Err(_) if was_excused || excused.load(Ordering::SeqCst) => {}
                    Err(error) => return Err(error).context("a write has failed"),
                }
            }
            Ok(acknowledged)
        });
        Self { stop, may_fail, task }
    }

    /// Checks that no write has failed, and that none is lost.
    async fn end(self, cluster: &Cluster) -> Result<()> {
        self.stop.store(true, Ordering::SeqCst);
        let acknowledged = self.task.await??;
        ensure!(!acknowledged.is_empty(), "nothing was written");
        let maps = Api::<ConfigMap>::namespaced(&cluster.client()?, "default");
        let stored = maps.list("", "").await?.items;
        let stored: BTreeSet<&str> = stored.iter().map(TypedObject::name).collect();
        let lost = acknowledged.iter().find(|name| !stored.contains(name.as_str()));
        ensure!(lost.is_none(), "{lost:?} is lost");
        Ok(())
    }
}
