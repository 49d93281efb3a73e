//! A machine with pods, in network namespaces: the network plugin, called as a container runtime does, and the agent's part.

use super::namespace::Namespace;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trireme_network::pods::{NodeNetwork, PodNetwork, TunnelSettings};
use trireme_network::state::SharedNetwork;
use trireme_runtime::cni::PluginDirectories;
use trireme_runtime::fake::FakeRuntime;

/// Data that pods send each other: more than any buffer on the way holds.
const TRANSFER_BYTES: usize = 1024 * 1024;
const PORT: u16 = 8080;

/// A machine with the network plugin.
pub struct Host {
    pub namespace: Namespace,
    pub stranded: watch::Sender<BTreeSet<String>>,
    directory: TempDir,
}

/// A pod's network namespace, with the id of its sandbox.
pub struct Pod {
    pub id: String,
    pub namespace: Namespace,
}

impl Pod {
    pub fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            namespace: Namespace::new(),
        }
    }
}

impl Host {
    pub fn new(ranges: &[&str]) -> Self {
        let host = Self {
            namespace: Namespace::new(),
            stranded: watch::Sender::default(),
            directory: tempfile::tempdir().unwrap(),
        };
        let program = Path::new(env!("CARGO_BIN_EXE_trireme-shim"));
        PodNetwork::install(&host.plugins(), program, "node", &host.file()).unwrap();
        host.set_ranges(ranges);
        host
    }

    pub fn plugins(&self) -> PluginDirectories {
        PluginDirectories::below(self.directory.path())
    }

    pub fn file(&self) -> PathBuf {
        self.directory.path().join("network.json")
    }

    pub fn set_ranges(&self, ranges: &[&str]) {
        let network = NodeNetwork {
            ranges: ranges.iter().map(|range| range.parse().unwrap()).collect(),
            mtu: 1400,
            ..NodeNetwork::default()
        };
        network.write(&self.file()).unwrap();
    }

    /// The configuration as the runtime gives it to the plugin.
    pub fn configuration(&self, version: &str) -> Value {
        let path = self.plugins().configurations.join("10-trireme.conflist");
        let list: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        let mut configuration = list["plugins"][0].clone();
        configuration["name"] = list["name"].clone();
        configuration["cniVersion"] = version.into();
        configuration
    }

    pub fn start(&self, command: &str, id: &str, namespace: &Path, configuration: &Value) -> Child {
        let program = self.plugins().programs.join("trireme-cni");
        let start = || {
            Command::new(program)
                .env("CNI_COMMAND", command)
                .env("CNI_CONTAINERID", id)
                .env("CNI_NETNS", namespace)
                .env("CNI_IFNAME", "eth0")
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap()
        };
        let mut plugin = self.namespace.run(start);
        // One that is killed reads nothing.
        let _ = plugin
            .stdin
            .take()
            .unwrap()
            .write_all(configuration.to_string().as_bytes());
        plugin
    }

    /// Runs the plugin; gives its result, or the code of its error.
    pub fn call(&self, command: &str, id: &str, namespace: &Path, configuration: &Value) -> Result<Value, u64> {
        let output = self
            .start(command, id, namespace, configuration)
            .wait_with_output()
            .unwrap();
        let answer = if output.stdout.is_empty() {
            Value::Null
        } else {
            serde_json::from_slice(&output.stdout).unwrap()
        };
        if output.status.success() {
            return Ok(answer);
        }
        eprintln!("{command}: {answer}");
        Err(answer["code"].as_u64().unwrap())
    }

    pub fn verb(&self, command: &str, pod: &Pod) -> Result<Value, u64> {
        self.call(command, &pod.id, &pod.namespace.path(), &self.configuration("1.1.0"))
    }

    /// Connects a pod; gives its addresses.
    pub fn add(&self, pod: &Pod) -> Vec<IpAddr> {
        let result = self.verb("ADD", pod).unwrap();
        let addresses = result["ips"].as_array().unwrap().iter().map(|ip| {
            let address = ip["address"].as_str().unwrap();
            address.split_once('/').unwrap().0.parse().unwrap()
        });
        addresses.collect()
    }

    /// Names of the pods' interfaces.
    pub fn interfaces(&self) -> Vec<String> {
        let listed: Value = serde_json::from_str(&self.namespace.command("ip -json link")).unwrap();
        let names = listed
            .as_array()
            .unwrap()
            .iter()
            .map(|link| link["ifname"].as_str().unwrap().to_owned());
        names.filter(|name| name.starts_with("veth")).collect()
    }
}

/// The agent's part of the pod network, in the namespace of its host.
pub struct Agent<'scope> {
    shutdown: CancellationToken,
    thread: Option<std::thread::ScopedJoinHandle<'scope, ()>>,
}

impl<'scope> Agent<'scope> {
    pub fn start(
        scope: &'scope std::thread::Scope<'scope, '_>,
        host: &'scope Host,
        network: &SharedNetwork,
        node: &str,
    ) -> Self {
        let shutdown = CancellationToken::new();
        let pod_network = PodNetwork {
            node: node.to_owned(),
            instance: "node".to_owned(),
            file: host.file(),
            runtime: Arc::new(FakeRuntime::with_images(&[])),
            stranded: host.stranded.clone(),
            owns_runtime: true,
            tunnel: TunnelSettings::default(),
        };
        let (stopped, network, node) = (shutdown.clone(), network.clone(), node.to_owned());
        let work = move || {
            host.namespace.run(|| {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                    .unwrap();
                runtime.block_on(async {
                    tokio::select! {
                        () = pod_network.run(network, |warning| eprintln!("{node}: {warning}")) => {}
                        () = stopped.cancelled() => {}
                    }
                });
            });
        };
        Self {
            shutdown,
            thread: Some(scope.spawn(work)),
        }
    }
}

impl Drop for Agent<'_> {
    fn drop(&mut self) {
        self.shutdown.cancel();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Sends bytes from one namespace to an address in another; gives the address that they come from.
pub fn transfer(from: &Namespace, to: &Namespace, address: IpAddr) -> IpAddr {
    let target = SocketAddr::new(address, PORT);
    let listener = to.run(|| TcpListener::bind(target).unwrap());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            from.run(|| {
                let mut stream = TcpStream::connect_timeout(&target, Duration::from_secs(5)).unwrap();
                stream.write_all(&vec![7; TRANSFER_BYTES]).unwrap();
            });
        });
        let (mut stream, source) = listener.accept().unwrap();
        let mut received = Vec::new();
        stream.read_to_end(&mut received).unwrap();
        assert_eq!(received.len(), TRANSFER_BYTES);
        source.ip()
    })
}
