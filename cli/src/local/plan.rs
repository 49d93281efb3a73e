//! Plan of a local cluster: its servers, agents and ports. Stored as a file.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_kinds::human::shell_word;
use trireme_proto::files;
use trireme_schema::text::counted;

use crate::command::agent::{Cni, RuntimeKind};
use crate::local::layout::Layout;

/// Number of servers in a new cluster, unless the user requests another.
const DEFAULT_SERVERS: u16 = 3;

/// Number of agents in a new cluster, unless the user requests another.
const DEFAULT_AGENTS: u16 = 2;

/// Ports per server: one for clients, one for the other servers.
const PORTS_PER_SERVER: u16 = 2;

/// Offset of the ports for etcd's API from the first port. Leaves room for the maximum number of servers.
const ETCD_PORTS_OFFSET: u16 = 18;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Plan {
    /// Servers. The first one created the cluster.
    pub(crate) servers: Vec<ServerPlan>,
    pub(crate) agents: Vec<AgentPlan>,
    /// Runtime of the agents, chosen when the cluster was created.
    pub(crate) runtime: RuntimeKind,
    /// Network plugin of the pods; settled when the cluster was made.
    #[serde(default = "own_network")]
    pub(crate) cni: Cni,
    /// Directory with image archives, which the agents import.
    pub(crate) image_dir: Option<PathBuf>,
}

fn own_network() -> Cni {
    Cni::Trireme
}

fn loopback() -> IpAddr {
    Ipv4Addr::LOCALHOST.into()
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServerPlan {
    pub(crate) name: String,
    /// The machine's address at which the server listens.
    #[serde(default = "loopback")]
    pub(crate) host: IpAddr,
    /// Port for clients.
    pub(crate) api_port: u16,
    /// Port for the other servers.
    pub(crate) peer_port: u16,
    /// Port for etcd's API, if it is served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) etcd_port: Option<u16>,
}

impl ServerPlan {
    /// Address for clients.
    pub(crate) fn address(&self) -> String {
        SocketAddr::new(self.host, self.api_port).to_string()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AgentPlan {
    pub(crate) name: String,
    /// The agent has joined and needs no token.
    pub(crate) joined: bool,
}

/// Cluster that the user requests.
#[derive(Debug, Clone)]
pub(crate) struct Wish {
    /// Without a number, an existing cluster keeps its own.
    pub(crate) servers: Option<u16>,
    pub(crate) agents: Option<u16>,
    /// Address at which new servers listen.
    pub(crate) host: IpAddr,
    /// Address ranges of the pods and of the services, if they are not to be chosen.
    pub(crate) ranges: [Option<String>; 2],
    /// First port of the servers.
    pub(crate) base_port: u16,
    pub(crate) runtime: RuntimeKind,
    /// Network plugin of the pods.
    pub(crate) cni: Cni,
    /// Directory with image archives.
    pub(crate) image_dir: Option<PathBuf>,
    /// Serve etcd's API.
    pub(crate) etcd: bool,
}

impl Plan {
    /// Plans a new cluster.
    pub(crate) fn new(wish: &Wish) -> Result<Self, Failure> {
        let mut plan = Self {
            servers: Vec::new(),
            agents: Vec::new(),
            runtime: wish.runtime,
            cni: wish.cni,
            image_dir: None,
        };
        plan.grow(&Wish {
            servers: wish.servers.or(Some(DEFAULT_SERVERS)),
            agents: wish.agents.or(Some(DEFAULT_AGENTS)),
            ..wish.clone()
        })?;
        Ok(plan)
    }

    /// Adds servers and agents. Never removes any: use `cluster remove` and `drain` for that.
    pub(crate) fn grow(&mut self, wish: &Wish) -> Result<(), Failure> {
        let first_port = self.servers.first().map_or(wish.base_port, |server| server.api_port);
        let [servers, agents] = [wish.servers, wish.agents].map(|count| count.map_or(0, usize::from));
        while self.servers.len() < servers {
            let number = self.servers.len() + 1;
            let offset = u16::try_from(number - 1)
                .ok()
                .and_then(|n| n.checked_mul(PORTS_PER_SERVER));
            let api_port = offset
                .and_then(|offset| first_port.checked_add(offset))
                .filter(|port| *port < u16::MAX);
            let Some(api_port) = api_port else {
                return Err(Failure::usage(format!(
                    "--base-port {first_port} leaves no ports for {}",
                    counted(servers, "server")
                )));
            };
            self.servers.push(ServerPlan {
                name: format!("server-{number}"),
                host: self.servers.first().map_or(wish.host, |server| server.host),
                api_port,
                peer_port: api_port + 1,
                etcd_port: None,
            });
        }
        if wish.etcd {
            self.add_etcd_ports()?;
        }
        while self.agents.len() < agents {
            self.agents.push(AgentPlan {
                name: format!("node-{}", self.agents.len() + 1),
                joined: false,
            });
        }
        if let Some(image_dir) = &wish.image_dir {
            self.image_dir = Some(image_dir.clone());
        }
        Ok(())
    }

    /// Assigns a port for etcd's API to each server without one.
    fn add_etcd_ports(&mut self) -> Result<(), Failure> {
        let first = self.servers.first().map_or(0, |server| server.api_port);
        for (number, server) in (ETCD_PORTS_OFFSET..).zip(&mut self.servers) {
            let port = first
                .checked_add(number)
                .ok_or_else(|| Failure::usage(format!("--base-port {first} leaves no ports for etcd's API")))?;
            server.etcd_port.get_or_insert(port);
        }
        Ok(())
    }

    /// Addresses of etcd's API.
    pub(crate) fn etcd_endpoints(&self) -> Vec<String> {
        let ports = self.servers.iter().filter_map(|server| server.etcd_port);
        ports.map(|port| format!("127.0.0.1:{port}")).collect()
    }

    /// Address of the load balancer; a single server has none. Its port is below the servers', which grow upwards.
    pub(crate) fn balancer(&self) -> Option<SocketAddr> {
        let first = self.servers.first().filter(|_| self.servers.len() > 1)?;
        Some(SocketAddr::new(first.host, first.api_port.checked_sub(1)?))
    }

    /// Addresses of all servers.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.servers.iter().map(ServerPlan::address).collect()
    }

    /// Reads the plan. Returns `None` if there is no cluster.
    pub(crate) fn read(layout: &Layout) -> Result<Option<Self>> {
        let path = layout.plan();
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        let plan = serde_json::from_str(&text).map_err(|error| {
            let help = format!(
                "it was edited by hand; repair it, or end the cluster's processes and delete {}",
                shell_word(layout.root().display())
            );
            Failure::new(Exit::Local, format!("{} is damaged: {error}", path.display())).help(help)
        })?;
        Ok(Some(plan))
    }

    /// Writes the plan atomically.
    pub(crate) fn write(&self, layout: &Layout) -> Result<()> {
        let path = layout.plan();
        let text = format!("{:#}\n", serde_json::to_value(self)?);
        files::replace_file(&path, text.as_bytes(), 0o644).with_context(|| format!("cannot write {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn wish(servers: u16, agents: u16, base_port: u16) -> Wish {
        Wish {
            servers: Some(servers),
            agents: Some(agents),
            host: loopback(),
            ranges: [None, None],
            base_port,
            runtime: RuntimeKind::Process,
            cni: Cni::Trireme,
            image_dir: None,
            etcd: false,
        }
    }

    #[test]
    fn a_plan_grows_and_never_shrinks() {
        let mut plan = Plan::new(&wish(1, 1, 7000)).unwrap();
        plan.grow(&wish(3, 2, 9000)).unwrap();
        let ports: Vec<(u16, u16)> = plan.servers.iter().map(|s| (s.api_port, s.peer_port)).collect();
        assert_eq!(ports, [(7000, 7001), (7002, 7003), (7004, 7005)]);
        assert_eq!(
            plan.agents.iter().map(|a| a.name.as_str()).collect::<Vec<_>>(),
            ["node-1", "node-2"]
        );
        let before = plan.clone();
        plan.grow(&wish(1, 1, 7000)).unwrap();
        assert_eq!(plan, before);
    }

    #[test]
    fn default_numbers_are_only_for_a_new_cluster() {
        let shape = |plan: &Plan| (plan.servers.len(), plan.agents.len());
        let mut plain = wish(0, 0, 7000);
        (plain.servers, plain.agents) = (None, None);
        assert_eq!(shape(&Plan::new(&plain).unwrap()), (3, 2));
        let mut plan = Plan::new(&wish(1, 0, 7000)).unwrap();
        plan.grow(&plain).unwrap();
        assert_eq!(shape(&plan), (1, 0));
        plain.agents = Some(1);
        plan.grow(&plain).unwrap();
        assert_eq!(shape(&plan), (1, 1));
    }

    #[test]
    fn etcd_has_ports_of_its_own() {
        let mut plan = Plan::new(&wish(1, 0, 7000)).unwrap();
        assert!(plan.etcd_endpoints().is_empty());
        let etcd = Wish {
            etcd: true,
            ..wish(3, 0, 7000)
        };
        plan.grow(&etcd).unwrap();
        let expected = ["127.0.0.1:7018", "127.0.0.1:7019", "127.0.0.1:7020"];
        assert_eq!(plan.etcd_endpoints(), expected);
        plan.grow(&wish(3, 0, 7000)).unwrap();
        assert_eq!(plan.etcd_endpoints(), expected);
        assert!(
            Plan::new(&Wish {
                etcd: true,
                ..wish(1, 0, 65530)
            })
            .is_err()
        );
    }

    #[test]
    fn ports_end() {
        assert!(Plan::new(&wish(3, 1, 65531)).is_err());
        assert!(Plan::new(&wish(3, 1, 65530)).is_ok());
    }

    #[test]
    fn kept_on_disk() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path()).unwrap();
        assert_eq!(Plan::read(&layout).unwrap(), None);
        let plan = Plan::new(&wish(3, 2, 7000)).unwrap();
        plan.write(&layout).unwrap();
        assert_eq!(Plan::read(&layout).unwrap(), Some(plan));
        std::fs::write(layout.plan(), "{").unwrap();
        assert_eq!(Failure::of(&Plan::read(&layout).unwrap_err()).exit, Exit::Local);
    }
}
