//! Keeps the table of administrators' wishes true, and tests the wishes that belong to no other file.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use trireme_tests::harness::{Cluster, PATIENCE, condition, text, wait_until, workspace};

use crate::e2e::{damage::servers_only, manifests::pod};

const WISHES: usize = 20;

const CONFIG: &str = "agent:
  name: node-1
  runtime: process
  watch-config: true
  eviction-hard: memory.available<100Mi
  image-gc-high-threshold: 100
";

#[test]
fn each_wish_names_tests_that_exist() -> Result<()> {
    let page = std::fs::read_to_string(workspace().join("docs/WISHES.md"))?;
    let is_row = |line: &&str| line.starts_with("| ") && line[2..].starts_with(|first: char| first.is_ascii_digit());
    let rows: Vec<&str> = page.lines().filter(is_row).collect();
    ensure!(rows.len() == WISHES, "{} rows", rows.len());
    for row in rows {
        // A test is a link with its name as the text: [`NAME`](../FILE).
        let links: Vec<&str> = row.split("[`").skip(1).collect();
        ensure!(!links.is_empty(), "no test: {row}");
        for link in links {
            let (name, rest) = link.split_once("`](../").with_context(|| format!("no link: {link}"))?;
            let (file, _) = rest.split_once(')').with_context(|| format!("no link: {link}"))?;
            let source = std::fs::read_to_string(workspace().join(file)).with_context(|| file.to_owned())?;
            ensure!(source.contains(&format!("fn {name}(")), "{file} has no test {name}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_node_takes_new_settings_and_a_new_class_by_itself() -> Result<()> {
    let cluster = Cluster::start(servers_only(1)).await?;
    cluster.with_logs(change_a_node(&cluster).await)
}

async fn change_a_node(cluster: &Cluster) -> Result<()> {
    let (file, log) = (
        cluster.data_dir().join("config.yaml"),
        cluster.data_dir().join("logs/node.log"),
    );
    let configure = |max_pods: &str| std::fs::write(&file, format!("{CONFIG}  max-pods: {max_pods}\n"));
    let has_capacity = async |pods: &str| {
        let holds = |node: &Value| text(node, "/status/capacity/pods") == pods;
        cluster.until("the node's capacity", &["node", "node-1"], holds).await
    };
    configure("7")?;
    let token = cluster.ok(&["token", "create", "--role", "node"]).await?;
    let mut agent = cluster
        .command()
        .args(["agent", "--join", &cluster.leader().await?.api_address, "--data-dir"])
        .arg(cluster.agent_dir("node-1"))
        .arg("--image-dir")
        .arg(workspace().join("target/images"))
        .env("TRIREME_CONFIG", &file)
        .env("TRIREME_TOKEN", token.trim())
        .stderr(std::fs::File::create(&log)?)
        .spawn()?;
    has_capacity("7").await?;

    configure("many")?;
    wait_until("the mistake to be logged", PATIENCE, || async {
        Ok(std::fs::read_to_string(&log)?.contains("the last good one stays"))
    })
    .await?;
    configure("9")?;
    has_capacity("9").await?;

    let mut picky = pod("picky", &["exit", "0"]);
    picky["spec"]["restartPolicy"] = json!("Never");
    picky["spec"]["nodeSelector"] = json!({"class": "fast"});
    cluster.apply(&picky.to_string()).await?;
    let waits = |pod: &Value| condition(pod, "PodScheduled") == "False";
    cluster.until("the pod to wait", &["pod/picky"], waits).await?;
    cluster.ok(&["label", "node", "node-1", "class=fast"]).await?;
    let has_run = |pod: &Value| text(pod, "/status/phase") == "Succeeded";
    cluster.until("the pod to run", &["pod/picky"], has_run).await?;
    ensure!(agent.try_wait()?.is_none(), "the agent has ended");
    Ok(())
}
