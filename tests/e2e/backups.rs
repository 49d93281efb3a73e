//! Tests of the backups that servers take: the schedule, restores to a point in time, single objects, and failures.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use nix::sys::signal::Signal;
use serde_json::Value;
use trireme_proto::v1::BackupPlace;
use trireme_tests::harness::{Cluster, PATIENCE, free_ports, poll_until, text, wait_until};

use super::damage::Server;
pub(crate) use super::damage::servers_only;

const FOREIGN_KEY: &str = "trireme-recovery-66687aad-0000000000000000000000000000000000000000000000000000000000000000";

const DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
";

const SHOP: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: Secret, metadata: {name: db, namespace: shop}, stringData: {password: b}}
---
{apiVersion: example.com/v1, kind: Widget, metadata: {name: blue, namespace: shop}, spec: {size: 7}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: prices, namespace: shop}, data: {tea: '3'}}
";

fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Fetches the recovery key, and returns its file.
pub(crate) async fn recovery_key(cluster: &Cluster) -> Result<String> {
    let key = cluster.data_dir().join("recovery.key").display().to_string();
    cluster.ok(&["cluster", "recovery-key", "--output", &key]).await?;
    Ok(key)
}

/// Starts a restored server, and returns the objects that `get` finds there.
pub(crate) async fn get_from_restored(cluster: &Cluster, data_dir: &Path, get: &[&str]) -> Result<Value> {
    let port = free_ports(2)?;
    let server = Server::start(cluster, "first", data_dir, port, &[])?;
    let address = format!("127.0.0.1:{port}");
    let command = [&["--server", address.as_str(), "get", "-o", "json"][..], get].concat();
    let found = server.until(cluster, "the restored server to serve", &command).await;
    server.stop().await?;
    Ok(serde_json::from_str(&found?)?)
}

/// Waits until the cluster has an alarm of a kind, and returns it.
pub(crate) async fn alarm(cluster: &Cluster, kind: &str) -> Result<trireme_proto::v1::Alarm> {
    poll_until(kind, PATIENCE, || async {
        let alarms = cluster.client()?.cluster_status().await?.alarms;
        Ok(alarms.into_iter().find(|alarm| alarm.kind == kind))
    })
    .await
}

/// Waits until two servers have a verified backup that is newer than a time. Returns the name of one.
async fn two_copies(cluster: &Cluster, after_ms: i64) -> Result<String> {
    poll_until("a backup on two servers", PATIENCE, || async {
        let mut reports = cluster.client()?.list_backups().await?.reports;
        reports.retain(|report| {
            let mut backups = report.directory.iter().flat_map(|place| &place.backups);
            backups.any(|backup| backup.verified && backup.taken_at_ms > after_ms)
        });
        Ok(reports.get(1).map(|report| report.server.clone()))
    })
    .await
}

/// Waits until a server has saved the log beyond a time.
async fn log_beyond(cluster: &Cluster, server: &str, time_ms: i64) -> Result<BackupPlace> {
    poll_until("a newer log segment", PATIENCE, || async {
        let reports = cluster.client()?.list_backups().await?.reports;
        let report = reports.into_iter().find(|report| report.server == server);
        let place = report.and_then(|report| report.directory);
        Ok(place.filter(|place| place.restorable_until_ms > time_ms))
    })
    .await
}

async fn write_secret(cluster: &Cluster, name: &str, value: &str) -> Result<()> {
    let secret = format!("{{apiVersion: v1, kind: Secret, metadata: {{name: {name}}}, data: {{a: {value}}}}}");
    cluster.apply(&secret).await.map(drop)
}

#[tokio::test]
async fn scheduled_backups_outlive_the_leader_and_restore_a_point_in_time() -> Result<()> {
    let cluster = Cluster::start(servers_only(3)).await?;
    let tested = async {
        write_secret(&cluster, "old", "b2xk").await?;
        let server = back_up_while_the_leader_dies(&cluster).await?;
        restore_between_two_writes(&cluster, &server).await
    };
    cluster.with_logs(tested.await)
}

/// Returns a server that has a backup of the time after the failure.
async fn back_up_while_the_leader_dies(cluster: &Cluster) -> Result<String> {
    let status = cluster.ok(&["cluster", "status"]).await?;
    ensure!(status.contains("Backups: every 6h, none yet"), "{status}");
    let schedule = ["cluster", "backup", "schedule", "--log-every", "1s", "--every"];
    let refused = cluster.run(&[&schedule[..], &["1s"]].concat()).await?;
    ensure!(refused.code == 6 && refused.stderr.contains("5s to 31d"), "{refused:?}");
    cluster.ok(&[&schedule[..], &["5s"]].concat()).await?;
    two_copies(cluster, 0).await?;

    let leader = cluster.leader().await?;
    let mut killed = None;
    let kill = |step: &str| {
        if step == "verifying" {
            killed = Some(cluster.signal(&leader, Signal::SIGKILL));
        }
    };
    // The backup can end before the signal arrives.
    let _ = cluster.client_of(&leader)?.take_backup(kill).await;
    killed.context("the leader did not write its backup")??;
    cluster.leader_other_than(leader.id).await?;
    let server = two_copies(cluster, now_ms()).await?;
    cluster.ok(&[&schedule[..], &["31d"]].concat()).await?;

    cluster.up().await?;
    let directory = cluster.server_dir(&leader.name).join("backups");
    let leftovers = ["backup.part", "verifying"].map(|name| directory.join(name));
    wait_until("the unfinished backup to be removed", PATIENCE, || async {
        Ok(!leftovers.iter().any(|path| path.exists()))
    })
    .await?;
    let status = cluster.json(&["cluster", "status"]).await?;
    ensure!(status["backups"]["lastVerifiedAt"].is_string(), "{status:#}");
    Ok(server)
}

async fn restore_between_two_writes(cluster: &Cluster, server: &str) -> Result<()> {
    // The Secrets then have different keys, of which one exists only in the log.
    cluster.ok(&["cluster", "rotate-keys"]).await?;
    write_secret(cluster, "new", "b25l").await?;
    let first = log_beyond(cluster, server, now_ms()).await?.restorable_until_ms;
    let between = log_beyond(cluster, server, first).await?.restorable_until_ms;
    write_secret(cluster, "new", "dHdv").await?;
    let directory = log_beyond(cluster, server, now_ms()).await?.location;

    let (key, between) = (recovery_key(cluster).await?, Timestamp::from_millisecond(between)?);
    let target = cluster.data_dir().join("restored");
    let (data_dir, between) = (target.display().to_string(), between.to_string());
    let place = ["--data-dir", data_dir.as_str(), "--name", "first", "--new-authority"];
    let restore = [&["cluster", "restore", directory.as_str()][..], &place].concat();
    let foreign = format!("{key}.foreign");
    std::fs::write(&foreign, FOREIGN_KEY)?;
    for (flags, code, words) in [
        (&[][..], 2, "--recovery-key"),
        (&["--recovery-key", foreign.as_str()][..], 6, "needs the recovery key"),
        (&["--at", "2001-01-01T00:00:00Z"][..], 4, "the oldest backup"),
        (&["--at", "2999-01-01T00:00:00Z"][..], 4, "reaches only to"),
    ] {
        let refused = cluster.run(&[&restore[..], flags].concat()).await?;
        ensure!(refused.code == code && refused.stderr.contains(words), "{refused:?}");
        ensure!(!target.exists());
    }
    for (flags, expected) in [(&["--at", between.as_str()][..], "b25l"), (&[][..], "dHdv")] {
        let command = [&restore[..], &["--recovery-key", key.as_str()], flags].concat();
        let said = cluster.ok(&command).await?;
        ensure!(said.contains("with the log up to"), "{said}");
        let secrets = get_from_restored(cluster, &target, &["secrets", "new", "old"]).await?;
        let values = ["/items/0/data/a", "/items/1/data/a"].map(|pointer| text(&secrets, pointer));
        ensure!(values == [expected, "b2xk"], "{flags:?}: {secrets:#}");
        std::fs::remove_dir_all(&target)?;
    }
    Ok(())
}

#[tokio::test]
async fn stolen_keys_open_no_backup_after_their_replacement() -> Result<()> {
    let cluster = Cluster::start(servers_only(3)).await?;
    cluster.with_logs(replace_stolen_keys(&cluster).await)
}

async fn replace_stolen_keys(cluster: &Cluster) -> Result<()> {
    write_secret(cluster, "old", "b2xk").await?;
    cluster
        .ok(&["cluster", "backup", "schedule", "--log-every", "1s", "--every", "31d"])
        .await?;
    let (key, leader) = (recovery_key(cluster).await?, cluster.leader().await?);
    let (stolen_key, stolen_pki) = (format!("{key}.stolen"), format!("{key}.pki"));
    std::fs::copy(&key, &stolen_key)?;
    std::fs::create_dir(&stolen_pki)?;
    for file in std::fs::read_dir(cluster.server_dir(&leader.name).join("pki"))? {
        let file = file?;
        std::fs::copy(file.path(), Path::new(&stolen_pki).join(file.file_name()))?;
    }

    let rotate = ["cluster", "rotate-keys", "--new-recovery-key", key.as_str()];
    cluster.signal(&leader, Signal::SIGKILL)?;
    cluster.leader_other_than(leader.id).await?;
    let refused = cluster.run(&rotate).await?;
    ensure!(
        refused.code != 0 && refused.stderr.contains(&leader.name),
        "{refused:?}"
    );
    cluster.up().await?;
    let server = cluster.client()?.take_backup(|_| {}).await?.server;
    poll_until("all servers to take the key", PATIENCE, || async {
        cluster.ok(&rotate).await.map(Some)
    })
    .await?;
    write_secret(cluster, "new", "b25l").await?;

    let opens_only_with_the_new_key = async |source: &str| {
        let target = cluster.data_dir().join("restored");
        let data_dir = target.display().to_string();
        let restore = [
            "cluster",
            "restore",
            source,
            "--data-dir",
            &data_dir,
            "--name",
            "first",
            "--new-authority",
        ];
        for stolen in [["--recovery-key", &stolen_key], ["--pki-dir", &stolen_pki]] {
            let refused = cluster.run(&[&restore[..], &stolen].concat()).await?;
            ensure!(refused.code != 0 && refused.stderr.contains(" key"), "{refused:?}");
        }
        cluster.ok(&[&restore[..], &["--recovery-key", &key]].concat()).await?;
        let secrets = get_from_restored(cluster, &target, &["secrets", "new", "old"]).await?;
        let values = ["/items/0/data/a", "/items/1/data/a"].map(|pointer| text(&secrets, pointer));
        ensure!(values == ["b25l", "b2xk"], "{secrets:#}");
        Ok(std::fs::remove_dir_all(&target)?)
    };
    // The backup has the old key, and the end of its log has the new one.
    opens_only_with_the_new_key(&log_beyond(cluster, &server, now_ms()).await?.location).await?;

    // A restarted server finds the key in its files.
    let leader = cluster.leader().await?;
    cluster.signal(&leader, Signal::SIGKILL)?;
    cluster.leader_other_than(leader.id).await?;
    cluster.up().await?;
    let taken = cluster.client_of(&leader)?.take_backup(|_| {}).await?;
    opens_only_with_the_new_key(&format!(
        "{}/{}",
        taken.directory,
        taken.backup.unwrap_or_default().name
    ))
    .await
}

#[tokio::test]
async fn objects_come_back_from_a_backup() -> Result<()> {
    let cluster = Cluster::start(servers_only(1)).await?;
    cluster.with_logs(bring_back(&cluster).await)
}

async fn bring_back(cluster: &Cluster) -> Result<()> {
    cluster.apply(DEFINITION).await?;
    let established = ["wait", "--for=condition=Established", "crd/widgets.example.com"];
    cluster.ok(&established).await?;
    poll_until("the kind to be served", PATIENCE, || async {
        cluster.apply(SHOP).await.map(Some)
    })
    .await?;
    let manual = cluster.data_dir().join("manual.backup").display().to_string();
    cluster.ok(&["cluster", "backup", &manual]).await?;
    let taken = cluster.client()?.take_backup(|_| {}).await?;
    let sealed = format!("{}/{}", taken.directory, taken.backup.unwrap_or_default().name);
    let key = recovery_key(cluster).await?;
    cluster.ok(&["delete", "namespace", "shop"]).await?;

    let show = ["cluster", "backup", "show", "-n", "shop", "-o", "yaml"];
    let without_key = cluster.run(&[&show[..], &[manual.as_str()]].concat()).await?;
    let has_the_rest = without_key.stdout.contains("prices") && !without_key.stdout.contains("password");
    ensure!(
        without_key.code == 1 && has_the_rest && without_key.stderr.contains("--recovery-key"),
        "{without_key:?}"
    );
    let one = [manual.as_str(), "secret/db", "--recovery-key", key.as_str()];
    let one = cluster.ok(&[&show[..], &one].concat()).await?;
    ensure!(one.contains("password: Yg==") && !one.contains("prices"), "{one}");
    let absent = cluster
        .run(&[&show[..], &[manual.as_str(), "cm/none"]].concat())
        .await?;
    ensure!(absent.code == 4, "{absent:?}");

    let all = [&show[..], &[sealed.as_str(), "--recovery-key", key.as_str()]].concat();
    cluster.apply(&cluster.ok(&all).await?).await?;
    let back = cluster.items(&["-n", "shop", "secret/db", "widget/blue"]).await?;
    ensure!(
        back[0]["data"]["password"] == "Yg==" && back[1]["spec"]["size"] == 7,
        "{back:?}"
    );

    let mut bytes = std::fs::read(&sealed)?;
    *bytes.last_mut().context("a backup has content")? ^= 1;
    std::fs::write(&sealed, bytes)?;
    let damaged = cluster.run(&all).await?;
    ensure!(
        damaged.code == 6 && damaged.stderr.contains("is damaged"),
        "{damaged:?}"
    );
    Ok(())
}

#[tokio::test]
async fn a_directory_that_takes_no_backups_raises_alarms_and_harms_nothing() -> Result<()> {
    let cluster = Cluster::start(servers_only(1)).await?;
    cluster.with_logs(block_the_directory(&cluster).await)
}

async fn block_the_directory(cluster: &Cluster) -> Result<()> {
    let directory = cluster.server_dir("server-1").join("backups");
    ensure!(!directory.exists(), "a young cluster has taken a backup");
    // A file in its place stops root, too.
    std::fs::write(&directory, "")?;
    let refused = cluster.run(&["cluster", "backup", "now"]).await?;
    ensure!(
        refused.code != 0 && refused.stderr.contains("backup.part"),
        "{refused:?}"
    );
    cluster.ok(&["cluster", "backup", "schedule", "--every", "5s"]).await?;
    let failed = alarm(cluster, "BackupFailed").await?;
    ensure!(failed.member == "server-1" && !failed.remedy.is_empty(), "{failed:?}");
    alarm(cluster, "BackupStale").await?;
    write_secret(cluster, "still", "b2xk").await?;

    std::fs::remove_file(&directory)?;
    wait_until("the alarms to end", PATIENCE, || async {
        Ok(cluster.client()?.cluster_status().await?.alarms.is_empty())
    })
    .await
}
