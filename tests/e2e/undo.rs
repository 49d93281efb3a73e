//! Tests `history`, `undo`, and the preview of deletions.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt, process::Command};
use trireme_tests::harness::{Cluster, PATIENCE, poll_until, text};

use super::{completion::SHIPS, damage::servers_only};

const SHOP: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Secret
metadata: {name: login, namespace: shop}
stringData: {password: first}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: 'web:1'}]}
";

/// Runs a command line without quotes. It must succeed.
pub(super) async fn ok(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.ok(&line.split(' ').collect::<Vec<_>>()).await
}

/// Runs a command line without quotes. It must fail with this id. Returns the message.
pub(super) async fn fails(cluster: &Cluster, line: &str, id: &str) -> Result<String> {
    let words: Vec<&str> = line.split(' ').chain(["--log-format", "json"]).collect();
    let output = cluster.run(&words).await?;
    let error: Value = serde_json::from_str(&output.stderr).with_context(|| format!("{line}: {output:?}"))?;
    ensure!(output.code != 0 && error["id"] == id, "{line}: {output:?}");
    Ok(text(&error, "/message").to_owned())
}

/// Repeats a command until `holds` is true for its output in JSON.
pub(super) async fn until(cluster: &Cluster, arguments: &[&str], holds: impl Fn(&Value) -> bool) -> Result<Value> {
    poll_until(&arguments.join(" "), PATIENCE, || async {
        let output = cluster.json(arguments).await?;
        ensure!(holds(&output), "{output:#}");
        Ok(Some(output))
    })
    .await
}

#[tokio::test]
async fn mistakes_can_be_undone() -> Result<()> {
    let cluster = Cluster::start(servers_only(1)).await?;
    let all = async {
        cluster.apply(SHOP).await?;
        revert_a_change(&cluster).await?;
        keep_to_the_callers_rights(&cluster).await?;
        restore_a_namespace(&cluster).await?;
        restore_a_definition(&cluster).await
    };
    cluster.with_logs(all.await)
}

async fn revert_a_change(cluster: &Cluster) -> Result<()> {
    const IMAGE: &str = "get deploy/web -n shop -o jsonpath={.spec.template.spec.containers[0].image}";
    fails(cluster, "undo deploy/web -n shop", "NOTHING_TO_UNDO").await?;
    fails(cluster, "undo deploy/never -n shop", "NO_HISTORY").await?;
    ok(cluster, "set image deploy/web web=web:2 -n shop").await?;
    // A request's audit record is made after its response.
    let has_user = |changes: &Value| !text(changes, "/1/user").is_empty();
    let history = ["history", "deploy/web", "-n", "shop"];
    let changes = until(cluster, &history, has_user).await?;
    let image = json!([{"path": "spec.template.spec.containers[web].image", "before": "web:1", "after": "web:2"}]);
    ensure!(changes[0]["action"] == "created" && changes[2].is_null(), "{changes:#}");
    ensure!(changes[1]["differences"] == image, "{changes:#}");

    ok(cluster, "undo deploy/web -n shop --dry-run").await?;
    ensure!(ok(cluster, IMAGE).await? == "web:2");
    let said = ok(cluster, "undo deploy/web -n shop").await?;
    ensure!(said.contains("web:2 -> web:1"), "{said}");
    ensure!(ok(cluster, IMAGE).await? == "web:1");
    let revision = &changes[1]["revision"];
    let old = ok(cluster, &format!("history deploy/web -n shop --revision {revision}")).await?;
    ensure!(old.contains("image: web:2"), "{old}");
    ok(cluster, &format!("undo deploy/web -n shop --to-revision {revision}")).await?;
    ensure!(ok(cluster, IMAGE).await? == "web:2");
    Ok(())
}

async fn keep_to_the_callers_rights(cluster: &Cluster) -> Result<()> {
    cluster.apply(&SHOP.replace("first", "second")).await?;
    for (user, verbs) in [("getter", "get,patch"), ("watcher", "get,watch")] {
        ok(
            cluster,
            &format!("create role {user} --verb {verbs} --resource secrets -n shop"),
        )
        .await?;
        ok(
            cluster,
            &format!("create rolebinding {user} --role {user} --user {user} -n shop"),
        )
        .await?;
    }
    fails(cluster, "history secret/login -n shop --as getter", "FORBIDDEN").await?;
    fails(cluster, "undo secret/login -n shop --as getter", "FORBIDDEN").await?;
    fails(cluster, "undo secret/login -n shop --as watcher", "FORBIDDEN").await?;
    let shown = ok(cluster, "history secret/login -n shop --as watcher -o json").await?;
    let changes: Value = serde_json::from_str(&shown)?;
    ensure!(changes[1]["user"] == "", "users are in the audit records: {shown}");
    ensure!(text(&changes, "/1/differences/0/after") == "(hidden)", "{shown}");
    Ok(())
}

async fn restore_a_namespace(cluster: &Cluster) -> Result<()> {
    let asked = on_a_terminal(cluster, &["delete", "namespace", "shop"], "n\n").await?;
    ensure!(
        asked.contains("login") && asked.contains("deletion is cancelled"),
        "{asked}"
    );
    // A script is not asked, and its standard output is that of kubectl.
    let deleted = cluster
        .run(&["delete", "namespace", "shop", "--timeout", "90s"])
        .await?;
    ensure!(
        deleted.code == 0 && deleted.stdout == "namespace \"shop\" deleted\n",
        "{deleted:?}"
    );
    ensure!(deleted.stderr.contains("deployment.apps"), "{deleted:?}");

    let said = ok(cluster, "undo namespace/shop").await?;
    ensure!(
        said.contains("deployment.apps/web restored") && !said.contains("replicaset"),
        "{said}"
    );
    ensure!(ok(cluster, "get secret login -n shop --decode password").await? == "second");
    let everything = ok(cluster, "get everything -n shop -o name").await?;
    ensure!(
        everything.contains("rolebinding.rbac.authorization.k8s.io/watcher"),
        "{everything}"
    );

    // An undo that was interrupted can be completed.
    ok(cluster, "delete secret/login -n shop").await?;
    let refused = cluster.run(&["undo", "namespace/shop"]).await?;
    let hint = refused.stderr.split_once("--to-revision ");
    let revision = hint.and_then(|(_, rest)| rest.split(' ').next());
    let revision = revision.with_context(|| format!("{refused:?}"))?;
    let said = ok(cluster, &format!("undo namespace/shop --to-revision {revision}")).await?;
    ensure!(
        said.contains("secret/login restored") && !said.contains("deployment"),
        "{said}"
    );
    Ok(())
}

async fn restore_a_definition(cluster: &Cluster) -> Result<()> {
    cluster.apply(SHIPS).await?;
    let deleted = cluster
        .run(&["delete", "crd", "ships.example.com", "--timeout", "90s"])
        .await?;
    ensure!(
        deleted.code == 0 && deleted.stderr.contains("default/argo"),
        "{deleted:?}"
    );
    ok(cluster, "undo crd/ships.example.com").await?;
    ensure!(ok(cluster, "get ship argo -o jsonpath={.spec.masts}").await? == "1");
    Ok(())
}

/// Runs a command on a terminal of its own, and types `answer`. Returns what the terminal shows.
async fn on_a_terminal(cluster: &Cluster, arguments: &[&str], answer: &str) -> Result<String> {
    let mut child = Command::new("python3")
        .args(["-c", "import pty, sys; pty.spawn(sys.argv[1:])"])
        .arg(cluster.command().as_std().get_program())
        .args(arguments)
        .env("KUBECONFIG", cluster.kubeconfig())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut keyboard = child.stdin.take().context("standard input was asked for")?;
    keyboard.write_all(answer.as_bytes()).await?;
    drop(keyboard);
    Ok(String::from_utf8_lossy(&child.wait_with_output().await?.stdout).into_owned())
}
