//! The `kube` crate in a pod, with the token that is mounted there. The pod runs this test program from the machine's files.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::{Api, Client, Config, api::ListParams};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use trireme_tests::harness::{Cluster, PATIENCE, poll_until, text, wait_until};

use super::manifests::pod;

/// Name of the pod, its account and its binding; and of the ConfigMap that tells it to end.
const NAME: &str = "rust-client";
/// The pod prints this after its first list.
const LISTED: &str = "pods are listed";

/// The client works on while the key of tokens is replaced and the leader dies. The leader stays dead.
pub(super) async fn a_client_outlives_key_and_leader(cluster: &Cluster) -> Result<()> {
    cluster.apply(&manifest()?).await?;
    wait_until("the client to list pods", PATIENCE, || async {
        let log = cluster.ok(&["logs", NAME]).await?;
        ensure!(log.contains(LISTED), "{log}");
        Ok(true)
    })
    .await?;
    cluster.ok(&["auth", "rotate-keys"]).await?;
    let leader = cluster.leader().await?;
    cluster.end_process(&leader.name, Signal::SIGKILL).await?;
    cluster.leader_other_than(leader.id).await?;
    let end = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}}).to_string();
    poll_until("a write", PATIENCE, || async { cluster.apply(&end).await.map(Some) }).await?;
    let has_ended = |pod: &Value| matches!(text(pod, "/status/phase"), "Succeeded" | "Failed");
    let ended = cluster.until("the client to end", &["pod", NAME], has_ended).await?;
    ensure!(
        text(&ended, "/status/phase") == "Succeeded",
        "{:?}",
        cluster.run(&["logs", NAME]).await?
    );
    Ok(())
}

fn manifest() -> Result<String> {
    let program = std::env::current_exe()?;
    let program = program.to_str().context("the program's path is text")?;
    let mut pod = pod(NAME, &["--ignored", "--nocapture", "in_pod::the_client_of_the_pod"]);
    let files = [program, "/usr", "/lib", "/lib64"].into_iter();
    let files = files.filter(|path| std::path::Path::new(path).exists());
    let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
    for (index, path) in files.enumerate() {
        let name = format!("host-{index}");
        let place = if path == program { "/program" } else { path };
        volumes.push(json!({"name": name, "hostPath": {"path": path}}));
        mounts.push(json!({"name": name, "mountPath": place, "readOnly": true}));
    }
    let spec = &mut pod["spec"];
    spec["restartPolicy"] = "Never".into();
    spec["serviceAccountName"] = NAME.into();
    spec["volumes"] = volumes.into();
    spec["containers"][0]["volumeMounts"] = mounts.into();
    spec["containers"][0]["command"] = json!(["/program"]);
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": NAME}});
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": NAME},
        "subjects": [{"kind": "ServiceAccount", "name": NAME}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
    });
    Ok([account, binding, pod].map(|object| object.to_string()).join("\n---\n"))
}

#[tokio::test]
#[ignore = "runs in the pod of another test"]
async fn the_client_of_the_pod() -> Result<()> {
    let mut config = Config::incluster()?;
    // The service can lead to the dead server for a while.
    config.connect_timeout = Some(PATIENCE / 30);
    let client = Client::try_from(config)?;
    let pods = Api::<Pod>::default_namespaced(client.clone());
    let own = ListParams::default().labels(&format!("app={NAME}"));
    let finds_itself = || async { Ok::<_, anyhow::Error>(pods.list(&own).await?.items.len() == 1) };
    wait_until("the first list", PATIENCE, finds_itself).await?;
    let refused = Api::<Pod>::all(client.clone()).list(&own).await;
    ensure!(
        matches!(&refused, Err(kube::Error::Api(status)) if status.code == 403),
        "{refused:?}"
    );
    println!("{LISTED}");
    let maps = Api::<ConfigMap>::default_namespaced(client);
    wait_until("the end", PATIENCE, || async {
        Ok(maps.get_opt(NAME).await?.is_some())
    })
    .await?;
    wait_until("the last list", PATIENCE, finds_itself).await
}
