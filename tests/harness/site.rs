//! A cluster whose nodes have a network of their own each: a switch connects their network namespaces. It needs root.
//!
//! The servers run in the network of this process, which is plugged into the switch, too.

use std::{
    fs::{File, OpenOptions},
    os::unix::process::CommandExt as _,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use nix::fcntl::Flock;
use serde_json::{Value, json};

use super::{
    cluster::{Cluster, ClusterOptions, Runtime, workspace},
    look::{PATIENCE, condition},
    namespace::Namespace,
    reserve::reserve,
    wait::wait_until,
};

/// Ranges of pods and services, for 65,534 services and more.
const FLAGS: [&str; 4] = [
    "--cluster-cidr",
    "10.64.0.0/12,fd64::/48",
    "--service-cidr",
    "10.80.0.0/16,fd80::/112",
];
/// Last parts of the addresses of this process's network, and of the first node.
const SERVERS: u8 = 1;
const FIRST_NODE: u8 = 11;

/// The machines and their cluster. Dropping it stops everything.
pub struct Site {
    /// The nodes by their order. Their agents end before the cluster, which ends their pods.
    pub machines: Vec<Machine>,
    /// The servers, with the helpers that every cluster has.
    pub cluster: Cluster,
    token: String,
    program: std::path::PathBuf,
    net: Net,
}

/// A machine with a network of its own.
pub struct Machine {
    /// Name of the node.
    pub name: String,
    /// IPv4 and IPv6 address.
    pub addresses: [String; 2],
    /// The machine's network.
    pub namespace: Namespace,
    agent: Option<Child>,
}

/// The link between the machines.
pub struct Net {
    /// Part of all addresses. The lock keeps it from others.
    number: u8,
    _lock: Flock<File>,
    switch: Namespace,
}

impl Site {
    /// Starts the servers and this many nodes, and waits until all nodes are ready.
    pub async fn start(options: ClusterOptions) -> Result<Self> {
        let net = Net::new()?;
        let own = net.addresses(SERVERS)[0].clone();
        let (nodes, program) = (options.agents, options.trireme.clone());
        let flags = FLAGS
            .into_iter()
            .chain(["--address", &own])
            .map(str::to_owned)
            .collect();
        let cluster = Cluster::start(ClusterOptions {
            agents: 0,
            runtime: Runtime::Cri,
            flags,
            ..options
        })
        .await?;
        let token = cluster
            .ok(&["token", "create", "--role", "node"])
            .await?
            .trim()
            .to_owned();
        let mut site = Self {
            machines: Vec::new(),
            cluster,
            token,
            program,
            net,
        };
        let names: Vec<String> = (1..=nodes).map(|number| format!("node-{number}")).collect();
        site.register(&names)?;
        for (last, name) in (FIRST_NODE..).zip(names) {
            let machine = site.plug(&name, last)?;
            site.machines.push(machine);
            site.start_agent(site.machines.len() - 1)?;
        }
        let ready = wait_until("all nodes to be ready", PATIENCE, || async {
            let nodes = site.cluster.items(&["nodes"]).await?;
            let ready = nodes.iter().filter(|node| condition(node, "Ready") == "True");
            Ok(ready.count() == site.machines.len())
        });
        site.cluster.with_logs(ready.await)?;
        Ok(site)
    }

    /// IPv4 and IPv6 address on the machines' link with this last part.
    pub fn addresses(&self, last: u8) -> [String; 2] {
        self.net.addresses(last)
    }

    /// Plugs a machine without an agent into the switch.
    pub fn plug(&self, name: &str, last: u8) -> Result<Machine> {
        self.net.plug(name, last)
    }

    /// Starts the agent of a node.
    pub fn start_agent(&mut self, index: usize) -> Result<()> {
        let machine = &mut self.machines[index];
        let log = self
            .cluster
            .data_dir()
            .join("logs")
            .join(format!("{}.log", machine.name));
        let log = OpenOptions::new().create(true).append(true).open(log)?;
        let servers = self.cluster.client_config()?.endpoints.join(",");
        let agent = machine
            .namespace
            .command(&self.program.to_string_lossy())
            .args(["agent", "--name", &machine.name, "--runtime", "cri", "--join", &servers])
            .args(["--node-ip", &machine.addresses.join(",")])
            // The disk of a test machine may be nearly full.
            .args([
                "--eviction-hard",
                "memory.available<100Mi",
                "--image-gc-high-threshold",
                "100",
            ])
            .arg("--data-dir")
            .arg(self.cluster.agent_dir(&machine.name))
            .arg("--image-dir")
            .arg(workspace().join("target/images"))
            .env("TRIREME_TOKEN", &self.token)
            .env_remove("KUBECONFIG")
            .env("TRIREME_CONFIG", "")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()?;
        machine.agent = Some(agent);
        Ok(())
    }

    /// Cuts a machine off from the others, or connects it again.
    pub fn set_link(&self, machine: &Machine, is_up: bool) -> Result<()> {
        self.net.set_link(machine, is_up)
    }

    /// Enters the nodes in the plan of the cluster, so that `trireme down` ends their pods.
    fn register(&self, names: &[String]) -> Result<()> {
        let path = self.cluster.data_dir().join("cluster.json");
        let mut plan: Value = serde_json::from_str(&std::fs::read_to_string(&path)?)?;
        plan["agents"] = names.iter().map(|name| json!({"name": name, "joined": true})).collect();
        Ok(std::fs::write(path, plan.to_string())?)
    }
}

impl Machine {
    /// Process id of the agent.
    pub fn agent(&self) -> Result<i64> {
        Ok(self.agent.as_ref().context("the agent runs")?.id().into())
    }

    /// Process ids of the DNS daemons. There are two while one replaces the other.
    pub fn dns_daemons(&self) -> Result<Vec<i32>> {
        let own = std::fs::read_link(self.namespace.path())?;
        let is_daemon = |pid: &i32| {
            std::fs::read_link(format!("/proc/{pid}/ns/net")).is_ok_and(|namespace| namespace == own)
                && std::fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"trireme-dns\n")
        };
        let entries = std::fs::read_dir("/proc")?.flatten();
        let processes = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        Ok(processes.filter(is_daemon).collect())
    }

    /// Kills the agent with SIGKILL. Its pods go on.
    pub fn kill_agent(&mut self) -> Result<()> {
        if let Some(mut agent) = self.agent.take() {
            agent.kill()?;
            agent.wait()?;
        }
        Ok(())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.kill_agent();
    }
}

impl Net {
    /// Creates the switch, and plugs the network of this process into it.
    pub fn new() -> Result<Self> {
        // With 0, IPv6 addresses would have another short form.
        let (number, lock) = reserve("site", 1..=u8::MAX)?;
        let net = Self {
            number,
            _lock: lock,
            switch: Namespace::new()?,
        };
        // Without snooping, the switch passes on the multicast packets by which IPv6 finds neighbours.
        net.switch.run("ip link add lan type bridge mcast_snooping 0")?;
        net.switch.run("ip link set lan up")?;
        let (uplink, own) = (net.uplink(), &net.addresses(SERVERS)[0]);
        let switch = net.switch.process();
        host(&format!(
            "ip link add {uplink} type veth peer name servers netns {switch}"
        ))?;
        host(&format!("ip address add {own}/24 dev {uplink}"))?;
        host(&format!("ip link set {uplink} up"))?;
        net.switch.run("ip link set servers master lan up")?;
        Ok(net)
    }

    /// Plugs a machine without an agent into the switch.
    pub fn plug(&self, name: &str, last: u8) -> Result<Machine> {
        let (namespace, addresses) = (Namespace::new()?, self.addresses(last));
        let switch = &self.switch;
        namespace.run(&format!(
            "ip link add eth0 type veth peer name {name} netns {}",
            switch.process()
        ))?;
        namespace.run(&format!("ip address add {}/24 dev eth0", addresses[0]))?;
        namespace.run(&format!("ip address add {}/64 dev eth0 nodad", addresses[1]))?;
        namespace.run("ip link set eth0 up")?;
        // Without a default route of the family, the kernel rejects packets to Services before nftables sees them.
        for router in self.addresses(SERVERS) {
            namespace.run(&format!("ip route add default via {router}"))?;
        }
        switch.run(&format!("ip link set {name} master lan up"))?;
        Ok(Machine {
            name: name.to_owned(),
            addresses,
            namespace,
            agent: None,
        })
    }

    /// Cuts a machine off from the others, or connects it again.
    pub fn set_link(&self, machine: &Machine, is_up: bool) -> Result<()> {
        let state = if is_up { "up" } else { "down" };
        let port = &machine.name;
        self.switch.run(&format!("ip link set {port} {state}")).map(drop)
    }

    /// Addresses that no other network uses: 198.18.0.0/15 is for benchmarks (RFC 2544).
    pub fn addresses(&self, last: u8) -> [String; 2] {
        let number = self.number;
        [format!("198.18.{number}.{last}"), format!("fd18:{number:x}::{last:x}")]
    }

    /// Name of the interface by which this process's network is plugged in.
    fn uplink(&self) -> String {
        format!("site{}", self.number)
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        let _ = host(&format!("ip link delete {}", self.uplink()));
    }
}

/// Runs a command line in the network of this process.
fn host(line: &str) -> Result<()> {
    let mut words = line.split(' ');
    let output = Command::new(words.next().unwrap_or_default()).args(words).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{line}`: {errors}");
    Ok(())
}
