//! Starts the processes of a local cluster that are not running, in parallel where possible.
//!
//! The first server creates the cluster. Its credentials create join tokens, with which the others start together.

mod manifests;
mod waiting;

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context, Result};
use sha2::Digest as _;
use tokio::time::Instant;
use trireme_cli_runtime::error_id::ErrorId;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::session::DEFAULT_DATA_DIR;
use trireme_client::{Client, Kubeconfig, Link};
use trireme_kinds::human::shell_word;
use trireme_proto::v1::cluster_client::ClusterClient;
use trireme_proto::v1::{CreateTokenRequest, JoinRole};
use trireme_schema::text::counted;

use self::waiting::passes;
use crate::command::agent::{Cni, RuntimeKind};
use crate::local::layout::Layout;
use crate::local::plan::{Plan, ServerPlan, Wish};
use crate::local::process::{ProcessRecord, record_or_kill, spawn};
use crate::local::progress::Progress;
use crate::local::{balancer, down};

/// Validity of join tokens, in seconds.
const TOKEN_TTL_SECONDS: u64 = 600;

/// A local cluster that is starting or running.
pub(crate) struct Up {
    pub(crate) layout: Layout,
    pub(crate) plan: Plan,
    /// Address ranges of the pods and of the services of a new cluster.
    ranges: [String; 2],
    progress: Progress,
    /// Processes that this program has started, with their names.
    children: Vec<(String, Child)>,
    /// What it waits for, and since when.
    waiting: (String, Instant),
}

impl Up {
    /// Reads or creates the plan. Starts nothing.
    pub(crate) fn prepare(layout: Layout, wish: &Wish) -> Result<Self> {
        let progress = Progress::start();
        let made = |plan: &Plan| plan.servers.iter().any(|server| is_made(&layout, server));
        let plan = match Plan::read(&layout)?.filter(made) {
            Some(mut plan) => {
                plan.grow(wish)?;
                plan
            }
            None => Plan::new(&Wish {
                runtime: settled(wish.runtime),
                ..wish.clone()
            })?,
        };
        let [pods, services] = network_ranges(layout.root());
        let [own_pods, own_services] = wish.ranges.clone();
        Ok(Self {
            ranges: [own_pods.unwrap_or(pods), own_services.unwrap_or(services)],
            layout,
            plan,
            progress,
            children: Vec::new(),
            waiting: (String::new(), Instant::now()),
        })
    }

    /// Starts all processes that are not running, and waits until the cluster is ready.
    pub(crate) async fn start(&mut self) -> Result<()> {
        self.wait_for_ports().await?;
        if Plan::read(&self.layout)?.is_some_and(|old| old.addresses() != self.plan.addresses()) {
            // It reads the plan only when it starts.
            down::stop(&self.layout, balancer::NAME, &self.progress).await;
        }
        self.plan.write(&self.layout)?;
        self.write_etcd_endpoints()?;
        let servers = self.plan.servers.clone();
        let (there, new): (Vec<_>, Vec<_>) = servers.into_iter().partition(|server| is_made(&self.layout, server));
        for server in &there {
            self.start_server(server, &[], None)?;
        }
        let mut new = new.into_iter();
        if there.is_empty() {
            let first = new.next().context("a plan has a server")?;
            let [pods, services] = &self.ranges;
            let how = ["--cluster-init", "--cluster-cidr", pods, "--service-cidr", services].map(str::to_owned);
            self.start_server(&first, &how, None)?;
        }
        self.write_kubeconfig().await?;
        let client = self.client()?;
        self.start_rest(&client, new.collect()).await?;
        self.start_balancer().await?;
        self.wait_for_members(&client).await?;
        self.wait_for_namespaces(&client).await?;
        self.wait_for_nodes(&client).await
    }

    /// Writes the file with the addresses of etcd's API, if it is served.
    fn write_etcd_endpoints(&self) -> Result<()> {
        let endpoints = self.plan.etcd_endpoints();
        if endpoints.is_empty() {
            return Ok(());
        }
        let path = self.layout.etcd_endpoints();
        std::fs::write(&path, endpoints.join(",")).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns true if the process is running.
    fn runs(&self, name: &str) -> bool {
        ProcessRecord::read(&self.layout.pid(name)).is_some_and(|record| record.is_alive())
    }

    /// Fails if another program uses a needed port. Waits for a while first: the kernel releases the ports of a killed
    /// server only when it has cleaned up the process.
    async fn wait_for_ports(&self) -> Result<()> {
        let deadline = Instant::now() + limits::UP_PORTS_TIMEOUT;
        while let Some((name, host, port)) = self.taken_port() {
            let has_run = ProcessRecord::read(&self.layout.pid(name)).is_some();
            if !has_run || Instant::now() >= deadline {
                let help = "stop the program that uses it; for a new cluster, you can also pass another --base-port";
                return Err(Failure::new(Exit::Local, format!("port {port} of {host} is in use"))
                    .id(ErrorId::PortInUse)
                    .help(help)
                    .into());
            }
            tokio::time::sleep(limits::LOCAL_POLL).await;
        }
        Ok(())
    }

    /// Returns a port that a stopped process needs and that is in use.
    fn taken_port(&self) -> Option<(&str, IpAddr, u16)> {
        let stopped = self.plan.servers.iter().filter(|server| !self.runs(&server.name));
        let ports = |server: &ServerPlan| {
            let own = [server.api_port, server.peer_port].map(|port| (server.host, port));
            let etcd = server.etcd_port.map(|port| (Ipv4Addr::LOCALHOST.into(), port));
            own.into_iter().chain(etcd)
        };
        let needed =
            stopped.flat_map(|server| ports(server).map(move |(host, port)| (server.name.as_str(), host, port)));
        let balancer = self.plan.balancer().filter(|_| !self.runs(balancer::NAME));
        let mut needed = needed.chain(balancer.map(|address| (balancer::NAME, address.ip(), address.port())));
        needed.find(|(_, host, port)| TcpListener::bind((*host, *port)).is_err())
    }

    fn start_server(&mut self, server: &ServerPlan, how: &[String], token: Option<&str>) -> Result<()> {
        let data_dir = self.layout.server(&server.name);
        let mut arguments: Vec<String> = ["server", "--name", &server.name, "--data-dir"]
            .map(str::to_owned)
            .to_vec();
        arguments.push(data_dir.display().to_string());
        arguments.extend(["--listen".to_owned(), server.address()]);
        let peer = SocketAddr::new(server.host, server.peer_port);
        arguments.extend(["--peer-listen".to_owned(), peer.to_string()]);
        if let Some(port) = server.etcd_port {
            arguments.extend([
                "--etcd-listen".to_owned(),
                format!("127.0.0.1:{port}"),
                "--etcd-insecure".to_owned(),
            ]);
        }
        arguments.extend(["--advertise-address".to_owned(), server.host.to_string()]);
        arguments.extend(["--tls-san", "localhost"].map(str::to_owned));
        arguments.extend(how.iter().cloned());
        self.start_process(&server.name, &arguments, token)
    }

    /// Starts the load balancer, if the cluster has one, and waits until it listens.
    async fn start_balancer(&mut self) -> Result<()> {
        let Some(address) = self.plan.balancer() else {
            return Ok(());
        };
        let root = self.layout.root().display().to_string();
        self.start_process(
            balancer::NAME,
            &[balancer::NAME, "--data-dir", &root].map(str::to_owned),
            None,
        )?;
        while tokio::net::TcpStream::connect(address).await.is_err() {
            self.pause("the load balancer").await?;
        }
        Ok(())
    }

    fn start_agent(&mut self, name: &str, token: Option<&str>) -> Result<()> {
        let mut arguments: Vec<String> = ["agent", "--name", name, "--data-dir"].map(str::to_owned).to_vec();
        arguments.push(self.layout.agent(name).display().to_string());
        let runtime = if self.plan.runtime == RuntimeKind::Process {
            "process"
        } else {
            "cri"
        };
        arguments.extend([
            "--runtime".to_owned(),
            runtime.to_owned(),
            "--join".to_owned(),
            self.plan.addresses().join(","),
        ]);
        // A full disk of a laptop is no reason to end pods.
        let keeps = [
            "--eviction-hard",
            "memory.available<100Mi",
            "--image-gc-high-threshold",
            "100",
        ];
        arguments.extend(keeps.map(str::to_owned));
        if self.plan.cni == Cni::None {
            arguments.extend(["--cni", "none"].map(str::to_owned));
        }
        if let Some(image_dir) = &self.plan.image_dir {
            arguments.extend(["--image-dir".to_owned(), image_dir.display().to_string()]);
        }
        self.start_process(name, &arguments, token)
    }

    /// Starts a process unless it is running.
    fn start_process(&mut self, name: &str, arguments: &[String], token: Option<&str>) -> Result<()> {
        if self.runs(name) {
            self.progress.step(format!("{name} is already running"));
            return Ok(());
        }
        let mut child = spawn(arguments, token, &self.layout.log(name))?;
        record_or_kill(&mut child, &self.layout.pid(name))?;
        let pid = child.id();
        self.progress.step(format!("{name} started (process {pid})"));
        self.children.push((name.to_owned(), child));
        Ok(())
    }

    /// Returns a process that has exited since the last call, with its exit status.
    pub(crate) fn ended(&mut self) -> Option<(String, std::process::ExitStatus)> {
        for position in 0..self.children.len() {
            if let Ok(Some(status)) = self.children[position].1.try_wait() {
                return Some((self.children.swap_remove(position).0, status));
            }
        }
        None
    }

    /// Writes the administrator's kubeconfig. It is the first server's, with the addresses of all servers and of the load balancer.
    async fn write_kubeconfig(&mut self) -> Result<()> {
        let first = self.plan.servers.first().context("a plan has a server")?.name.clone();
        let made = self.layout.server(&first).join("admin.kubeconfig");
        while !made.exists() && !self.layout.kubeconfig().exists() {
            self.pause("the first server").await?;
        }
        let source = if made.exists() { made } else { self.layout.kubeconfig() };
        let mut kubeconfig = Kubeconfig::read(&source)?;
        kubeconfig.set_servers(&self.plan.addresses())?;
        if let Some(address) = self.plan.balancer() {
            kubeconfig.set_balancer(&address.to_string())?;
        }
        Ok(kubeconfig.write(&self.layout.kubeconfig())?)
    }

    /// Creates a client without retries. `up` retries itself, because it also notices dead processes.
    fn client(&self) -> Result<Client> {
        let mut config = Kubeconfig::read(&self.layout.kubeconfig())?
            .access(None, self.layout.root())?
            .config;
        config.retry_for = Duration::ZERO;
        Ok(Client::new(config)?)
    }

    /// Starts the joining servers and the agents together.
    async fn start_rest(&mut self, client: &Client, new: Vec<ServerPlan>) -> Result<()> {
        if !new.is_empty() {
            let token = self.token(client, JoinRole::Server).await?;
            let others = self.plan.servers.iter().filter(|server| !new.contains(server));
            let join: Vec<String> = others.map(ServerPlan::address).collect();
            for server in &new {
                self.start_server(server, &["--join".to_owned(), join.join(",")], Some(&token))?;
            }
        }
        let token = if self.plan.agents.iter().all(|agent| agent.joined) {
            None
        } else {
            Some(self.token(client, JoinRole::Node).await?)
        };
        for agent in self.plan.agents.clone() {
            self.start_agent(&agent.name, token.as_deref().filter(|_| !agent.joined))?;
        }
        Ok(())
    }

    async fn token(&mut self, client: &Client, role: JoinRole) -> Result<String> {
        loop {
            let request = CreateTokenRequest {
                role: role.into(),
                ttl_seconds: TOKEN_TTL_SECONDS,
                description: "for `trireme up`".to_owned(),
            };
            let call = |link: Link| {
                let request = request.clone();
                async move { ClusterClient::new(link.channel).create_token(request).await }
            };
            match client.write(call).await {
                Ok(answer) => return Ok(answer.token),
                // An unused token is harmless; it expires.
                Err(error) if passes(&error) => self.pause("the first server to lead").await?,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns the addresses, directories and example commands.
    pub(crate) fn summary(&self) -> String {
        let down = if self.layout.root() == std::path::absolute(DEFAULT_DATA_DIR).unwrap_or_default() {
            "trireme down".to_owned()
        } else {
            format!("trireme down --data-dir {}", shell_word(self.layout.root().display()))
        };
        let etcd = match self.plan.etcd_endpoints() {
            endpoints if endpoints.is_empty() => String::new(),
            endpoints => format!("etcd API  {}\n  ", endpoints.join(", ")),
        };
        let limits = match self.plan.runtime {
            RuntimeKind::Process => limits_of_processes(nix::unistd::geteuid().is_root()),
            _ => "",
        };
        format!(
            "\nThe cluster is up after {:.1} s: {}, {}.\n\n  \
             servers   {}\n  {etcd}data      {}\n  logs      {}\n{limits}\nTry:\n\n  \
             export KUBECONFIG={}\n  trireme get pods -o wide\n  trireme cluster status\n  trireme describe node {}\n  \
             {down}\n",
            self.progress.seconds(),
            counted(self.plan.servers.len(), "server"),
            counted(self.plan.agents.len(), "node"),
            self.plan.addresses().join(", "),
            self.layout.root().display(),
            self.layout.root().join("logs").display(),
            shell_word(self.layout.kubeconfig().display()),
            self.plan.agents.first().map_or("NAME", |agent| agent.name.as_str()),
        )
    }
}

/// Says what does not work for pods that are plain processes, and how to get it.
fn limits_of_processes(is_root: bool) -> &'static str {
    if is_root {
        "\nPods run as plain processes. They find no service by its name, and network policies have no effect.\n\
         For these, install containerd and runc, and make a new cluster.\n"
    } else {
        "\nPods run as plain processes. Services have no addresses and no names, and network policies have no effect.\n\
         For these, make a new cluster as root, with containerd and runc.\n"
    }
}

/// Resolves `auto` once, so that a cluster keeps its runtime.
fn settled(runtime: RuntimeKind) -> RuntimeKind {
    match runtime {
        RuntimeKind::Auto => match crate::command::agent::choose(RuntimeKind::Auto, None::<PathBuf>) {
            trireme_node_agent::RuntimeChoice::Process => RuntimeKind::Process,
            _ => RuntimeKind::Cri,
        },
        settled => settled,
    }
}

/// Returns true if the server has data.
fn is_made(layout: &Layout, server: &ServerPlan) -> bool {
    let directory = layout.server(&server.name);
    ["server.json", "store"]
        .iter()
        .any(|name| directory.join(name).exists())
}

fn is_ready(object: &Object) -> bool {
    object.condition("Ready").is_some_and(|(status, _, _)| status == "True")
}
/// Address ranges of a local cluster's pods and services. Several clusters on one machine share its network, so each
/// directory gets ranges of its own, out of 256.
fn network_ranges(root: &std::path::Path) -> [String; 2] {
    let digest = sha2::Sha256::digest(root.as_os_str().as_encoded_bytes());
    let number = digest[0];
    // 64 nodes, and 4,094 services.
    let (pods, services) = (u16::from(number) * 64, u16::from(number) * 16);
    [
        format!("10.{}.{}.0/18", 128 + (pods >> 8), pods & 0xff),
        format!("10.{}.{}.0/20", 96 + (services >> 8), services & 0xff),
    ]
}
