//! The label `node-role.kubernetes.io/control-plane`. Network namespaces stand for hosts.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use trireme_tests::harness::{ClusterOptions, Site};

const LABEL: &str = "node-role.kubernetes.io/control-plane";

fn has_role(node: &Value) -> bool {
    node["metadata"]["labels"].get(LABEL).is_some()
}

#[tokio::test]
async fn a_node_has_the_role_while_its_host_has_a_server() -> Result<()> {
    if !trireme_require::root() {
        return Ok(());
    }
    let site = Site::start(ClusterOptions {
        servers: 1,
        agents: 0,
        ..ClusterOptions::default()
    })
    .await?;
    site.cluster.with_logs(add_and_remove_server(&site).await)
}

async fn add_and_remove_server(site: &Site) -> Result<()> {
    let cluster = &site.cluster;
    let (host, other) = (site.plug("host", 11)?, site.plug("other", 12)?);
    let join = cluster.client_config()?.endpoints.join(",");
    let program = trireme_tests::harness::default_trireme();
    let address = host.addresses[0].as_str();
    let agent = ["agent", "--runtime", "process", "--node-ip", address];
    let mut processes = Vec::new();
    // The impostor reports the name, the address, the machine id and the boot id of the second server.
    for (machine, name, role, arguments) in [
        (&other, "second", "node", &agent[..]),
        (&host, "honest", "node", &agent),
        (&host, "second", "server", &["server", "--advertise-address", address]),
    ] {
        let token = cluster.ok(&["token", "create", "--role", role]).await?;
        let log = std::fs::File::create(cluster.data_dir().join(format!("logs/{role}-{name}.log")))?;
        let mut command = tokio::process::Command::from(machine.namespace.command(program.to_str().context("UTF-8")?));
        command
            .args(arguments)
            .args(["--name", name, "--join", &join, "--token", token.trim(), "--data-dir"])
            .arg(cluster.data_dir().join(format!("{role}-{name}")))
            .env("TRIREME_CONFIG", "");
        processes.push(command.stderr(log).kill_on_drop(true).spawn()?);
        if role == "node" {
            cluster
                .until("a node without the role", &["node", name], |node| !has_role(node))
                .await?;
        }
    }
    cluster.until("the role", &["node/honest"], has_role).await?;
    ensure!(!has_role(&cluster.json(&["get", "node/second"]).await?));

    cluster.ok(&["label", "node/second", &format!("{LABEL}=")]).await?;
    cluster
        .until_printed(&["cluster", "remove", "second"], &["removed"])
        .await?;
    cluster
        .until("the role to go", &["node/honest"], |node| !has_role(node))
        .await?;
    ensure!(
        has_role(&cluster.json(&["get", "node/second"]).await?),
        "an administrator's label stays"
    );
    Ok(())
}
