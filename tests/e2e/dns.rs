//! Cluster DNS of a single node outlives its agent (ADR 0096). Queries come from a pod's network namespace, and are never retried.

use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread::JoinHandle,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, ensure};
use nix::{
    sched::{CloneFlags, setns},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use tokio::time::Instant;
use trireme_tests::harness::{ClusterOptions, PATIENCE, Site, poll_until, runs, text, wait_until};

use super::{
    cri::{in_containers, possible, processes},
    manifests::IMAGE,
};

/// The upstream name server's address for every name.
const EXTERNAL: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 7);
/// A query without a response in this time is lost.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn no_lookup_fails_without_the_agent() -> Result<()> {
    let resolver = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let upstream = resolver.lines().find_map(|line| line.strip_prefix("nameserver"));
    let upstream = upstream.and_then(|address| address.trim().parse().ok());
    if !possible() || !trireme_require::has(upstream.is_some(), "an IPv4 name server first in /etc/resolv.conf") {
        return Ok(());
    }
    let mut site = Site::start(ClusterOptions {
        servers: 1,
        agents: 1,
        ..in_containers()
    })
    .await?;
    serve_upstream(&site, upstream.context("checked above")?)?;
    let result = inject_faults(&mut site).await;
    let daemon = site.cluster.with_logs(result)?;
    drop(site);
    ensure!(!runs(daemon), "`trireme down` left the daemon running");
    Ok(())
}

/// Returns the last daemon.
async fn inject_faults(site: &mut Site) -> Result<i32> {
    let pod = Pod::start(site).await?;
    let load = Load::start(&pod, pod.resolves_new_service(site, "first").await?);
    let signal = |pid: i32, signal| kill(Pid::from_raw(pid), signal);
    let agent = |site: &Site| anyhow::Ok(i32::try_from(site.machines[0].agent()?)?);

    signal(agent(site)?, Signal::SIGSTOP)?;
    load.continues("the agent hangs").await?;
    site.machines[0].kill_agent()?;
    load.continues("the agent is dead").await?;
    let mut daemon = successor(site, 0).await?;
    let status = fs::read_to_string(format!("/proc/{daemon}/status"))?;
    ensure!(status.contains("Uid:\t65534\t65534\t65534"), "{status}");
    ensure!(status.contains("CapPrm:\t0000000000000000"), "{status}");
    ensure!(fs::read(format!("/proc/{daemon}/environ"))?.is_empty());

    // An upgrade replaces the daemon in the same way.
    site.start_agent(0)?;
    daemon = successor(site, daemon).await?;
    load.continues("the agent has restarted").await?;

    let server = site.cluster.leader().await?;
    site.cluster.signal(&server, Signal::SIGSTOP)?;
    let stopped = agent(site)?;
    signal(stopped, Signal::SIGTERM)?;
    wait_until("the agent to exit", PATIENCE, || async { Ok(!runs(stopped)) }).await?;
    site.machines[0].kill_agent()?;
    site.start_agent(0)?;
    wait_until("the third start of the agent", PATIENCE, || async {
        Ok(site.cluster.log("node-1").matches("the agent is ready").count() == 3)
    })
    .await?;
    load.continues("the agent has restarted without a server").await?;
    site.cluster.signal(&server, Signal::SIGCONT)?;
    daemon = successor(site, daemon).await?;
    pod.resolves_new_service(site, "second").await?;
    load.continues("the server is back").await?;
    load.stop()?;

    // Queries wait in the socket of a daemon that hangs, and its successor responds.
    signal(daemon, Signal::SIGSTOP)?;
    pod.resolves_new_service(site, "after-a-hang").await?;
    daemon = successor(site, daemon).await?;
    signal(daemon, Signal::SIGKILL)?;
    daemon = successor(site, daemon).await?;
    pod.resolves_new_service(site, "after-a-crash").await?;
    Ok(daemon)
}

/// Waits until the node's only daemon is another one than `former`, and the agent has reported its start.
async fn successor(site: &Site, former: i32) -> Result<i32> {
    poll_until("one new DNS daemon", PATIENCE, || async {
        let daemons = site.machines[0].dns_daemons()?;
        ensure!(daemons.len() == 1 && daemons != [former], "{daemons:?}");
        let has_started = site.cluster.log("node-1").contains(&format!("pid={} ", daemons[0]));
        Ok(has_started.then_some(daemons[0]))
    })
    .await
}

/// Runs `work` on a new thread in a network namespace.
fn spawn_in<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> JoinHandle<Result<T>> {
    let namespace = File::open(path);
    std::thread::spawn(move || {
        setns(namespace?, CloneFlags::CLONE_NEWNET)?;
        work()
    })
}

fn join<T>(thread: JoinHandle<Result<T>>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a thread panicked"))?
}

struct Pod {
    namespace: PathBuf,
    /// Cluster DNS over IPv4 and IPv6.
    servers: [SocketAddr; 2],
}

impl Pod {
    async fn start(site: &Site) -> Result<Self> {
        let marker = format!("dns-client-{}:80", std::process::id());
        let container = json!({"name": "main", "image": IMAGE, "args": ["relay", marker]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": {"containers": [container]}});
        site.cluster.apply(&pod.to_string()).await?;
        let is_pod =
            |pid: &i32| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains(&marker));
        let pid = poll_until("the pod to run", PATIENCE, || async {
            Ok(processes()?.into_iter().find(is_pod))
        })
        .await?;
        let dns = site
            .cluster
            .json(&["get", "service/kube-dns", "-n", "kube-system"])
            .await?;
        let [first, second]: [IpAddr; 2] = serde_json::from_value(dns["spec"]["clusterIPs"].clone())?;
        Ok(Self {
            namespace: format!("/proc/{pid}/ns/net").into(),
            servers: [(first, 53).into(), (second, 53).into()],
        })
    }

    /// Creates a Service and waits until its name resolves. Returns the name and the ClusterIP.
    async fn resolves_new_service(&self, site: &Site, name: &str) -> Result<(String, Ipv4Addr)> {
        let service = site
            .cluster
            .json(&["create", "service", "clusterip", name, "--tcp=80"])
            .await?;
        let address = text(&service, "/spec/clusterIP").parse()?;
        let (name, server, created) = (
            format!("{name}.default.svc.cluster.local"),
            self.servers[0],
            Instant::now(),
        );
        join(spawn_in(&self.namespace, move || {
            while look_up(server, &name, false)? != Some(address) {
                ensure!(created.elapsed() < PATIENCE, "{name} does not resolve");
            }
            println!("{name} resolved after {:?}", created.elapsed());
            Ok((name, address))
        }))
    }
}

/// Continuous lookups of a Service and an external name, over both protocols and IP families. They end when this is dropped.
struct Load {
    count: Arc<AtomicUsize>,
    failure: mpsc::Receiver<anyhow::Error>,
}

impl Load {
    fn start(pod: &Pod, (service, cluster_ip): (String, Ipv4Addr)) -> Self {
        let (count, (failed, failure)) = (Arc::new(AtomicUsize::new(0)), mpsc::channel());
        let (shared, servers) = (Arc::downgrade(&count), pod.servers);
        spawn_in(&pod.namespace, move || {
            while let Some(number) = shared.upgrade().map(|count| count.fetch_add(1, Ordering::Relaxed)) {
                // A new name is not in the cache.
                let external = format!("{number}.example.org");
                let (name, expected) = [(&service, cluster_ip), (&external, EXTERNAL)][number % 2];
                let (server, is_tcp) = (servers[number / 2 % 2], number / 4 % 2 == 1);
                match look_up(server, name, is_tcp) {
                    Ok(Some(found)) if found == expected => {}
                    other => return Ok(failed.send(anyhow!("{name} at {server}, TCP {is_tcp}: {other:?}"))?),
                }
                // Each TCP query holds an ephemeral port for a minute.
                std::thread::park_timeout(Duration::from_millis(1));
            }
            Ok(())
        });
        Self { count, failure }
    }

    /// Waits for 200 more lookups. Fails if any has failed so far.
    async fn continues(&self, when: &str) -> Result<()> {
        let goal = self.count.load(Ordering::Relaxed) + 200;
        let outcome = poll_until("more lookups", PATIENCE, || async {
            let done = (self.count.load(Ordering::Relaxed) > goal).then_some(Ok(()));
            Ok(self.failure.try_recv().ok().map(Err).or(done))
        });
        outcome.await?.with_context(|| format!("a lookup failed: {when}"))
    }

    fn stop(self) -> Result<()> {
        println!("{:?} lookups", self.count);
        drop(self.count);
        self.failure.recv().map_or(Ok(()), Err)
    }
}

/// Sends one query of type A. Returns `None` for a response without an address.
fn look_up(server: SocketAddr, name: &str, is_tcp: bool) -> Result<Option<Ipv4Addr>> {
    let query = super::cri::address_query(name);
    let response = if is_tcp {
        let mut stream = TcpStream::connect_timeout(&server, QUERY_TIMEOUT)?;
        write_message(&mut stream, &query)?;
        read_message(&mut stream)?
    } else {
        let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.set_read_timeout(Some(QUERY_TIMEOUT))?;
        socket.connect(server)?;
        socket.send(&query)?;
        let mut buffer = [0; 512];
        let length = socket.recv(&mut buffer).context("no response")?;
        buffer[..length].to_vec()
    };
    let address = response.last_chunk::<4>().filter(|_| response[7] == 1);
    Ok(address.map(|octets| Ipv4Addr::from(*octets)))
}

fn write_message(stream: &mut TcpStream, message: &[u8]) -> Result<()> {
    Ok(stream.write_all(&[&u16::try_from(message.len())?.to_be_bytes(), message].concat())?)
}

fn read_message(stream: &mut TcpStream) -> Result<Vec<u8>> {
    stream.set_read_timeout(Some(QUERY_TIMEOUT))?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut message = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut message)?;
    Ok(message)
}

/// Runs a name server at the address of the host's, but in the node's network namespace.
fn serve_upstream(site: &Site, address: Ipv4Addr) -> Result<()> {
    let node = &site.machines[0].namespace;
    node.run(&format!("ip address replace {address}/32 dev lo"))?;
    let bind = move || Ok((UdpSocket::bind((address, 53))?, TcpListener::bind((address, 53))?));
    let (udp, tcp) = join(spawn_in(&node.path(), bind))?;
    let respond = |query: &[u8]| {
        // With this latency, a query is nearly always in flight when a daemon is replaced.
        std::thread::park_timeout(Duration::from_millis(5));
        // RFC 1035, 4.1: one question, and one A record of the same name.
        let (header, record) = ([0x81, 0x80, 0, 1, 0, 1], [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 5, 0, 4]);
        [&query[..2], &header, &query[8..], &record, &EXTERNAL.octets()].concat()
    };
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = udp.recv_from(&mut buffer) {
            let _ = udp.send_to(&respond(&buffer[..length]), client);
        }
    });
    std::thread::spawn(move || {
        for mut stream in tcp.incoming().flatten() {
            let _ = read_message(&mut stream).and_then(|query| write_message(&mut stream, &respond(&query)));
        }
    });
    Ok(())
}
