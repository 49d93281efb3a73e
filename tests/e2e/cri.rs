//! End-to-end tests with containers: pods have their own addresses and network namespaces, under a containerd that each
//! agent starts. They need root and containerd, and are skipped with a message without them, unless `./x test` requires
//! them.

use std::{cell::RefCell, collections::BTreeSet, net::Ipv4Addr};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
};
use trireme_tests::harness::{Cluster, ClusterOptions, PATIENCE, Runtime, poll_until, runs, text, wait_until};

use crate::e2e::{
    agents::{a_pod_ends_gracefully, agents_adopt, crashes_are_backed_off},
    in_pod::a_client_outlives_key_and_leader,
    manifests::{cluster_with_hello, two_containers},
    workloads::workloads_do_their_work,
};

/// Beginning of the name of a service table's lock file.
const LOCK_PREFIX: &str = "trireme-services-";

/// Returns true if this machine can run containers.
pub(crate) fn possible() -> bool {
    let installed = |program: &str| {
        let path = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
    };
    trireme_require::root() && trireme_require::has(installed("containerd") && installed("runc"), "containerd and runc")
}

pub(crate) fn in_containers() -> ClusterOptions {
    ClusterOptions {
        runtime: Runtime::Cri,
        ..ClusterOptions::default()
    }
}

#[tokio::test]
async fn pods_have_addresses_of_their_own() -> Result<()> {
    if !possible() {
        return Ok(());
    }
    let before = Traces::of_machine()?;
    let cluster = cluster_with_hello(in_containers()).await?;
    let result = async {
        addresses_answer(&cluster).await?;
        a_service_leads_to_its_pods(&cluster).await?;
        containers_of_a_pod_share_its_network(&cluster).await?;
        crashes_are_backed_off(&cluster).await?;
        a_pod_ends_gracefully(&cluster).await?;
        workloads_do_their_work(&cluster).await?;
        no_single_node_decides_about_a_base_image(&cluster).await
    };
    cluster.with_logs(result.await)?;
    everything_goes_with_the_cluster(cluster, &before).await
}

#[tokio::test]
async fn containers_outlive_their_agent() -> Result<()> {
    if !possible() {
        return Ok(());
    }
    let before = Traces::of_machine()?;
    let cluster = cluster_with_hello(in_containers()).await?;
    cluster.with_logs(agents_adopt(&cluster).await)?;
    cluster.with_logs(a_client_outlives_key_and_leader(&cluster).await)?;
    everything_goes_with_the_cluster(cluster, &before).await
}

/// A build refuses a base image that differs between the nodes, unless the user names one of them.
async fn no_single_node_decides_about_a_base_image(cluster: &Cluster) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let folder = directory.path().display().to_string();
    let describe = |text: &str| std::fs::write(directory.path().join("Containerfile"), text);
    let (base, derived) = (
        ["image", "build", &folder, "--tag", "trireme.local/base:1"],
        ["image", "build", &folder, "--tag", "trireme.local/derived:1"],
    );
    describe("FROM scratch\nCOPY Containerfile /honest\n")?;
    cluster.ok(&base).await?;
    describe("FROM trireme.local/base:1\n")?;
    cluster.ok(&derived).await?;
    describe("FROM scratch\nCOPY Containerfile /forged\n")?;
    cluster.ok(&[&base[..], &["--node", "node-1"]].concat()).await?;
    describe("FROM trireme.local/base:1\n")?;
    let refusal = format!(
        "{:#}",
        cluster.ok(&derived).await.err().context("a forged base was used")?
    );
    ensure!(refusal.contains("have different content"), "{refusal}");
    cluster.ok(&[&derived[..], &["--base-node", "node-2"]].concat()).await?;
    Ok(())
}

/// Every pod has an address in its node's range and responds there.
async fn addresses_answer(cluster: &Cluster) -> Result<()> {
    let nodes = cluster.items(&["nodes"]).await?;
    let ranges: BTreeSet<&str> = nodes.iter().map(|node| text(node, "/spec/podCIDR")).collect();
    ensure!(ranges.len() == 2 && !ranges.contains(""), "{ranges:?}");
    let pods = cluster.items(&["pods", "-l", "app=hello"]).await?;
    let mut addresses = BTreeSet::new();
    for pod in &pods {
        let address = text(pod, "/status/podIP");
        let node = nodes
            .iter()
            .find(|node| text(node, "/metadata/name") == text(pod, "/spec/nodeName"));
        let range = text(node.context("a pod's node exists")?, "/spec/podCIDR");
        let prefix = range.strip_suffix("0/24").context("the range is a /24")?;
        ensure!(address.starts_with(prefix), "{address} is not in {range}");
        addresses.insert(address);
        let answer = first_answer(&format!("{address}:8080")).await?;
        let name = text(pod, "/metadata/name");
        ensure!(
            answer.starts_with("HTTP/1.1 200 ") && answer.contains(name),
            "{name} responded with {answer:?}"
        );
    }
    ensure!(addresses.len() == 3, "{addresses:?}");
    Ok(())
}

/// The service's cluster IP leads to each of its pods, and its name stands for the cluster IP.
async fn a_service_leads_to_its_pods(cluster: &Cluster) -> Result<()> {
    let service = cluster.json(&["get", "service/hello"]).await?;
    let address = text(&service, "/spec/clusterIP");
    let pods = cluster.items(&["pods", "-l", "app=hello"]).await?;
    let names: BTreeSet<&str> = pods.iter().map(|pod| text(pod, "/metadata/name")).collect();
    let missing = RefCell::new(names);
    wait_until("every pod to answer for the service", PATIENCE, || async {
        // The rules may not be in the kernel yet.
        if let Ok(answer) = http_get(&format!("{address}:80")).await {
            missing.borrow_mut().retain(|name| !answer.contains(*name));
        }
        Ok(missing.borrow().is_empty())
    })
    .await?;
    let dns = cluster.json(&["get", "service/kube-dns", "-n", "kube-system"]).await?;
    let server = text(&dns, "/spec/clusterIP");
    let found = ask_for_address(server, "hello.default.svc.cluster.local").await?;
    ensure!(found.to_string() == address, "{found} instead of {address}");
    // A pod finds the service by its short name.
    let client = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "client", "namespace": "default"},
        "spec": {"restartPolicy": "OnFailure", "containers": [{
            "name": "main", "image": "trireme.local/hello:1", "imagePullPolicy": "IfNotPresent", "args": ["fetch", "http://hello/"],
        }]},
    });
    cluster.apply(&client.to_string()).await?;
    wait_until("the client to have its answer", PATIENCE, || async {
        Ok(text(&cluster.json(&["get", "pod/client"]).await?, "/status/phase") == "Succeeded")
    })
    .await?;
    let answer = cluster.ok(&["logs", "client"]).await?;
    ensure!(answer.starts_with("Hello from hello-"), "{answer:?}");
    Ok(())
}

/// Encodes a DNS query for the IPv4 addresses of a name.
pub(super) fn address_query(name: &str) -> Vec<u8> {
    let labels = name.split('.').flat_map(|label| {
        let length = u8::try_from(label.len()).unwrap_or(0);
        [&[length], label.as_bytes()].concat()
    });
    // An identifier, the flag for recursion, one question; its type is A, its class IN.
    let header = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    header.into_iter().chain(labels).chain([0, 0, 1, 0, 1]).collect()
}

/// Asks a DNS server for the only IPv4 address of a name.
async fn ask_for_address(server: &str, name: &str) -> Result<Ipv4Addr> {
    let query = address_query(name);
    let socket = UdpSocket::bind("0.0.0.0:0").await?;
    socket.connect((server, 53)).await?;
    socket.send(&query).await?;
    let mut response = [0; 512];
    let length = tokio::time::timeout(PATIENCE, socket.recv(&mut response)).await??;
    // Without EDNS the message ends with the address of the last answer.
    let address: Option<&[u8; 4]> = response[..length].last_chunk();
    ensure!(length > query.len() && response[7] == 1, "{:?}", &response[..length]);
    Ok(Ipv4Addr::from(
        *address.context("a response is longer than an address")?,
    ))
}

/// Sends a request and returns the whole response.
pub(crate) async fn http_get(address: &str) -> Result<String> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream
            .write_all(b"GET / HTTP/1.1\r\nHost: pod\r\nConnection: close\r\n\r\n")
            .await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        anyhow::Ok(answer)
    };
    tokio::time::timeout(PATIENCE, exchange)
        .await?
        .with_context(|| format!("asking {address}"))
}

/// Like [`http_get`], but waits for the server. A pod without a probe is ready before its program listens.
async fn first_answer(address: &str) -> Result<String> {
    poll_until("the container to serve", PATIENCE, || async {
        http_get(address).await.map(Some)
    })
    .await
}

/// Two containers share the pod's address, each with its own port, in the network namespace of the pause container.
async fn containers_of_a_pod_share_its_network(cluster: &Cluster) -> Result<()> {
    cluster.apply(&two_containers("two").to_string()).await?;
    cluster
        .ok(&["wait", "pod/two", "--for=condition=Ready", "--timeout", "90s"])
        .await?;
    let pod = cluster.json(&["get", "pod/two"]).await?;
    let address = text(&pod, "/status/podIP");
    for port in [8081, 8082] {
        let answer = first_answer(&format!("{address}:{port}")).await?;
        ensure!(answer.contains("Hello from two!"), "{answer:?}");
    }
    let unnamed = cluster.run(&["logs", "two"]).await?;
    ensure!(
        unnamed.code == 0 && unnamed.stderr.contains("out of: first, second"),
        "{unnamed:?}"
    );
    let log = cluster
        .until_printed(&["logs", "two", "-c", "second"], &[":8082/"])
        .await?;
    ensure!(!log.contains(":8081/"), "{log:?}");

    let namespaces = network_namespaces(cluster, &["serve"])?;
    let own = std::fs::read_link("/proc/self/ns/net")?;
    let shared: Vec<_> = namespaces.iter().filter(|(_, count)| *count == 2).collect();
    ensure!(
        shared.len() == 1,
        "not exactly one namespace has two servers: {namespaces:?}"
    );
    ensure!(
        !namespaces.iter().any(|(namespace, _)| *namespace == own),
        "a pod runs in the host's network"
    );
    cluster.ok(&["delete", "pod", "two", "--timeout", "60s"]).await?;
    Ok(())
}

/// Returns the network namespaces of this cluster's containers with these arguments, and the number of containers in
/// each.
fn network_namespaces(cluster: &Cluster, arguments: &[&str]) -> Result<Vec<(std::path::PathBuf, usize)>> {
    let mut found: std::collections::BTreeMap<std::path::PathBuf, usize> = std::collections::BTreeMap::new();
    let wanted = format!("/hello\0{}\0", arguments.join("\0"));
    for pid in processes()? {
        let root = std::fs::read_to_string(format!("/proc/{pid}/mountinfo")).unwrap_or_default();
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let ours = root.contains(&*cluster.data_dir().to_string_lossy());
        if ours
            && line == wanted.as_bytes()
            && let Ok(namespace) = std::fs::read_link(format!("/proc/{pid}/ns/net"))
        {
            *found.entry(namespace).or_default() += 1;
        }
    }
    Ok(found.into_iter().collect())
}

pub(super) fn processes() -> Result<Vec<i32>> {
    let entries = std::fs::read_dir("/proc")?.flatten();
    Ok(entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect())
}

/// Traces that containers can leave on a machine.
#[derive(Debug, Default)]
struct Traces {
    interfaces: BTreeSet<String>,
    namespaces: BTreeSet<String>,
    cgroups: BTreeSet<String>,
    states: BTreeSet<String>,
}

impl Traces {
    fn of_machine() -> Result<Self> {
        Ok(Self {
            interfaces: names_in("/sys/class/net")?,
            namespaces: names_in("/run/netns")?,
            cgroups: names_in("/sys/fs/cgroup/memory")?,
            states: names_in("/run/trireme")?,
        })
    }

    /// Returns traces that are in `self` but not in `before`.
    fn since(&self, before: &Self) -> Vec<String> {
        let pairs = [
            (&self.interfaces, &before.interfaces),
            (&self.namespaces, &before.namespaces),
            (&self.cgroups, &before.cgroups),
            (&self.states, &before.states),
        ];
        pairs
            .iter()
            .flat_map(|(now, then)| now.difference(then))
            .cloned()
            .collect()
    }
}

/// Returns the names in a directory, or none if it does not exist.
fn names_in(folder: &str) -> Result<BTreeSet<String>> {
    match std::fs::read_dir(folder) {
        Ok(entries) => Ok(entries
            .flatten()
            .map(|e| e.file_name().to_string_lossy().into_owned())
            .collect()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(error).with_context(|| format!("reading {folder}")),
    }
}

/// Checks that `down` leaves no process, mount, bridge, namespace or control group of the cluster.
async fn everything_goes_with_the_cluster(cluster: Cluster, before: &Traces) -> Result<()> {
    let during = Traces::of_machine()?.since(before);
    ensure!(
        during.len() >= 2,
        "no traces of the running cluster were found: {during:?}"
    );
    // The agents of tests beside this one have lock files, too. Each is named after the address of its cluster's DNS service.
    let dns = cluster.json(&["get", "service/kube-dns", "-n", "kube-system"]).await?;
    let own = format!("{LOCK_PREFIX}{}-", text(&dns, "/spec/clusterIP"));
    let is_own = |trace: &String| !trace.starts_with(LOCK_PREFIX) || trace.starts_with(&own);
    let folder = cluster.data_dir().to_string_lossy().into_owned();
    cluster.ok(&["down", "--data-dir", &folder]).await?;
    // A second `down` has nothing to do and reports no error.
    let again = cluster.run(&["down", "--data-dir", &folder]).await?;
    ensure!(again.code == 0 && !again.stderr.contains("warning"), "{again:?}");
    wait_until("the cluster to leave no traces", PATIENCE, || async {
        let mut left = Traces::of_machine()?.since(before);
        left.retain(is_own);
        ensure!(left.is_empty(), "{left:?} are left");
        let mounts = std::fs::read_to_string("/proc/self/mounts")?;
        ensure!(!mounts.contains(&folder), "mounts are left:\n{mounts}");
        for pid in processes()? {
            let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let line = String::from_utf8_lossy(&line);
            ensure!(!(runs(pid) && line.contains(&folder)), "process {pid} is left: {line}");
        }
        Ok(true)
    })
    .await
}
