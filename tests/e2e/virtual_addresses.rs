//! The API's virtual IP and LoadBalancer addresses under faults. Each host is a network namespace; `arping` and `ndisc6` show who answers.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use futures::{StreamExt as _, stream::FuturesUnordered};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use tokio::{
    io::AsyncReadExt as _,
    process::Child,
    time::{Instant, interval, timeout},
};
use trireme_tests::harness::{ClusterOptions, Machine, Net, PATIENCE, Site, poll_until, wait_until};

use crate::e2e::cri::{self, in_containers};

/// Last parts of the addresses of the client, and of the virtual address.
const CLIENT: u8 = 100;
const VIRTUAL: u8 = 240;
/// Indexes of the address families.
const IPV4: usize = 0;
const IPV6: usize = 1;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Signal(Signal),
    LinkDown,
    PowerOff,
    /// The server loses the other servers, but stays on the link.
    Partition,
}

const KILL: Fault = Fault::Signal(Signal::SIGKILL);
const STOP: Fault = Fault::Signal(Signal::SIGSTOP);
const TERM: Fault = Fault::Signal(Signal::SIGTERM);

fn possible() -> bool {
    let has = |tool| trireme_require::has(Command::new(tool).arg("-h").output().is_ok(), tool);
    trireme_require::root() && ["kubectl", "arping", "ndisc6"].into_iter().all(has)
}

#[tokio::test]
async fn kubectl_outlives_the_holder_of_the_virtual_ip() -> Result<()> {
    survive(IPV4, &[KILL, STOP]).await
}

#[tokio::test]
async fn the_virtual_ip_moves_under_more_faults() -> Result<()> {
    let faults = [KILL, STOP, TERM, Fault::LinkDown, Fault::PowerOff, Fault::Partition];
    survive(IPV4, &faults).await?;
    survive(IPV6, &faults).await
}

async fn survive(family: usize, faults: &[Fault]) -> Result<()> {
    if !possible() {
        return Ok(());
    }
    let mut servers = Servers::new(family)?;
    let result = async {
        let address = servers.address.clone();
        servers.start(0, &format!("--cluster-init --virtual-ip {address}"))?;
        servers.kubectl_works().await?;
        let token = servers.admin("token create --role server").await?;
        for index in [1, 2] {
            servers.start(
                index,
                &format!("--join {} --token {}", endpoint(&address), token.trim()),
            )?;
        }
        servers.a_planned_move_ends_watches().await?;
        for fault in faults {
            servers.survive(*fault).await.with_context(|| format!("{fault:?}"))?;
        }
        servers.settled().await.map(drop)
    };
    result.await.with_context(|| servers.logs())
}

#[tokio::test]
async fn an_unusable_virtual_ip_changes_nothing() -> Result<()> {
    if !possible() {
        return Ok(());
    }
    let mut servers = Servers::new(IPV4)?;
    let [used, used_v6] = servers.client.addresses.clone();
    let cases = [
        ("10.0.0.1/24".to_owned(), "one IPv4 or IPv6 address"),
        ("ff02::1".to_owned(), "must be a unicast address"),
        ("203.0.113.9".to_owned(), "in a subnet of this host"),
        (servers.net.addresses(255)[IPV4].clone(), "not a host address"),
        (servers.hosts[0].addresses[IPV4].clone(), "in use by this host"),
        (used.clone(), "in use by the host with MAC address"),
        (used_v6, "in use by the host with MAC address"),
    ];
    let rejects = async |servers: &Servers, line: &str| {
        for (address, expected) in &cases {
            let outcome = run(servers.trireme(&servers.hosts[0], &format!("{line}={address}"))).await;
            ensure!(
                outcome
                    .as_ref()
                    .is_err_and(|error| error.to_string().contains(expected)),
                "{line}={address}: {outcome:?}"
            );
        }
        Ok(())
    };
    for verb in ["server", "install server --print"] {
        rejects(&servers, &format!("{verb} --cluster-init --data-dir s0 --virtual-ip")).await?;
    }
    ensure!(!servers.path("s0").exists());

    servers.start(0, "--cluster-init")?;
    let has_started = || async { servers.admin("get namespace kube-system").await.map(Some) };
    poll_until("the server to start", PATIENCE, has_started).await?;
    rejects(&servers, "cluster settings virtual-ip").await?;
    // The ConfigMap does not exist yet. Writing it directly passes by the check, but takes no host's address.
    servers
        .admin(&format!(
            "create configmap trireme-settings -n kube-system --from-literal virtual-ip={used}"
        ))
        .await?;
    let is_reported = || async { Ok(servers.logs().contains("in use by another host")) };
    wait_until("the conflict to be logged", PATIENCE, is_reported).await?;
    ensure!(holders(&servers.hosts, &used)?.is_empty());

    let address = &servers.address;
    servers.admin(&format!("cluster settings virtual-ip={address}")).await?;
    servers.kubectl_works().await?;
    let metrics = run(servers.command(&servers.client, "kubectl", "get --raw /metrics")).await?;
    ensure!(metrics.contains("\ntrireme_server_holds_virtual_ip 1"));
    let renewed = servers.admin("cluster kubeconfig").await?;
    ensure!(renewed.contains(&format!("https://{}", endpoint(address))));
    servers.admin("cluster settings virtual-ip-").await?;
    wait_until("the address to be gone", PATIENCE, || async {
        let kubeconfig = fs::read_to_string(servers.path("s0/admin.kubeconfig"))?;
        Ok(holders(&servers.hosts, address)?.is_empty() && !kubeconfig.contains(address))
    })
    .await
}

/// Three hosts for servers without agents, and a client.
struct Servers {
    processes: [Option<Child>; 3],
    hosts: Vec<Machine>,
    client: Machine,
    net: Net,
    directory: tempfile::TempDir,
    address: String,
}

impl Servers {
    fn new(family: usize) -> Result<Self> {
        let net = Net::new()?;
        Ok(Self {
            processes: Default::default(),
            hosts: (0..3)
                .map(|index| net.plug(&format!("s{index}"), 11 + index))
                .collect::<Result<_>>()?,
            client: net.plug("client", CLIENT)?,
            address: net.addresses(VIRTUAL)[family].clone(),
            directory: tempfile::tempdir()?,
            net,
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn logs(&self) -> String {
        let log = |name| format!("== {name}\n{}", fs::read_to_string(self.path(name)).unwrap_or_default());
        ["s0.log", "s1.log", "s2.log"].map(log).concat()
    }

    fn command(&self, host: &Machine, program: &str, line: &str) -> tokio::process::Command {
        let mut command = tokio::process::Command::from(host.namespace.command(program));
        command
            .args(line.split_whitespace())
            .current_dir(self.path(""))
            .env("HOME", self.path(""))
            .env("KUBECONFIG", self.path("s0/admin.kubeconfig"))
            .env("TRIREME_CONFIG", "")
            .env("NO_PROXY", "*")
            .kill_on_drop(true);
        command
    }

    fn trireme(&self, host: &Machine, line: &str) -> tokio::process::Command {
        self.command(host, &ClusterOptions::default().trireme.to_string_lossy(), line)
    }

    async fn admin(&self, line: &str) -> Result<String> {
        run(self.trireme(&self.client, line)).await
    }

    fn start(&mut self, index: usize, flags: &str) -> Result<()> {
        let host = &self.hosts[index];
        let (name, own) = (&host.name, &host.addresses[IPV4]);
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.path(&format!("{name}.log")))?;
        let line = format!("server --name {name} --data-dir {name} --advertise-address {own} {flags}");
        self.processes[index] = Some(self.trireme(host, &line).stdout(log.try_clone()?).stderr(log).spawn()?);
        Ok(())
    }

    /// Waits until stock kubectl completes a linearizable read at the virtual IP. Attempts overlap: one can reach a hung server.
    async fn kubectl_works(&self) -> Result<()> {
        let url = format!("https://{}", endpoint(&self.address));
        let attempt = || async {
            ensure!(
                fs::read_to_string(self.path("s0/admin.kubeconfig"))?.contains(&url),
                "{url} is not in the kubeconfig"
            );
            let line = "get --request-timeout 2s --raw /api/v1/namespaces/default";
            run(self.command(&self.client, "kubectl", line)).await
        };
        let (mut attempts, mut starts) = (FuturesUnordered::new(), interval(Duration::from_millis(250)));
        let deadline = Instant::now() + PATIENCE;
        loop {
            tokio::select! {
                _ = starts.tick() => attempts.push(attempt()),
                Some(outcome) = attempts.next() => if outcome.is_ok() || Instant::now() > deadline {
                    return outcome.map(drop);
                }
            }
        }
    }

    /// Waits until all servers are healthy voters and one has the address. Returns its index.
    async fn settled(&self) -> Result<usize> {
        poll_until("three healthy servers", PATIENCE, || async {
            let members = self.admin("cluster status").await?;
            ensure!(
                members.matches("Healthy").count() == 3 && !members.to_lowercase().contains("learner"),
                "{members}"
            );
            Ok(Some(()))
        })
        .await?;
        only_holder(&self.hosts, &self.client, &self.address, None).await
    }

    async fn a_planned_move_ends_watches(&self) -> Result<()> {
        let old = self.settled().await?;
        let mut watch = self.command(&self.client, "kubectl", "get --raw /api/v1/namespaces?watch=1");
        // Without its pings, only the server can end the watch.
        watch
            .env("DISABLE_HTTP2", "1")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut watch = watch.spawn()?;
        timeout(PATIENCE, watch.stdout.as_mut().context("a pipe")?.read_u8()).await??;
        let began = Instant::now();
        let (own, next) = (endpoint(&self.hosts[old].addresses[IPV4]), (old + 1) % 3);
        self.admin(&format!("cluster transfer-leader s{next} --server {own}"))
            .await?;
        let errors = String::from_utf8(timeout(PATIENCE, watch.wait_with_output()).await??.stderr)?;
        // The new holder would reset it at the first TCP keepalive.
        ensure!(
            errors.contains("EOF"),
            "the old holder did not close the watch: {errors}"
        );
        println!("leadership transfer: the watch ended after {:.2?}", began.elapsed());
        Ok(())
    }

    async fn survive(&mut self, fault: Fault) -> Result<()> {
        let failed = self.settled().await?;
        self.kubectl_works().await?;
        let host = &self.hosts[failed];
        let process = self.processes[failed].as_mut().context("a server")?;
        let id = i64::from(process.id().context("a process")?);
        let route_to_peers = |verb: &str| {
            let mut peers = self.hosts.iter().map(|peer| &peer.addresses[IPV4]);
            peers.try_for_each(|peer| {
                host.namespace
                    .run(&format!("ip route {verb} blackhole {peer}"))
                    .map(drop)
            })
        };
        let began = Instant::now();
        match fault {
            Fault::Signal(chosen) => signal(id, chosen)?,
            Fault::LinkDown => self.net.set_link(host, false)?,
            Fault::PowerOff => self
                .net
                .set_link(host, false)
                .and_then(|()| signal(id, Signal::SIGKILL))?,
            Fault::Partition => route_to_peers("add")?,
        }
        let has_exited = matches!(
            fault,
            Fault::PowerOff | Fault::Signal(Signal::SIGKILL | Signal::SIGTERM)
        );
        if has_exited {
            timeout(PATIENCE, process.wait()).await??;
        }
        self.kubectl_works().await?;
        println!(
            "{} {fault:?}: kubectl works after {:.2?}",
            self.address,
            began.elapsed()
        );
        only_holder(&self.hosts, &self.client, &self.address, Some(failed)).await?;
        self.net.set_link(host, true)?;
        match fault {
            _ if has_exited => self.start(failed, ""),
            Fault::Partition => route_to_peers("delete"),
            _ => signal(id, Signal::SIGCONT),
        }
    }
}

#[tokio::test]
async fn a_load_balancer_address_leaves_a_hung_agent() -> Result<()> {
    move_load_balancer(&[(IPV4, Signal::SIGSTOP)]).await
}

#[tokio::test]
async fn load_balancer_addresses_move_under_more_faults() -> Result<()> {
    let signals = [Signal::SIGKILL, Signal::SIGSTOP, Signal::SIGTERM];
    move_load_balancer(
        &[IPV4, IPV6]
            .map(|family| signals.map(|signal| (family, signal)))
            .concat(),
    )
    .await
}

/// Signals the holding agents. The last fault happens without a control plane.
async fn move_load_balancer(faults: &[(usize, Signal)]) -> Result<()> {
    if !possible() || !cri::possible() {
        return Ok(());
    }
    let mut site = Site::start(ClusterOptions {
        servers: 1,
        agents: 3,
        ..in_containers()
    })
    .await?;
    let (client, addresses) = (site.plug("client", CLIENT)?, site.addresses(VIRTUAL));
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "load-balancer-addresses", "namespace": "kube-system"},
            "data": {"addresses": addresses.join(",")}},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "default"},
            "spec": {"type": "LoadBalancer", "ipFamilyPolicy": "RequireDualStack", "ports": [{"port": 80}]}},
    ]});
    let result = async {
        site.cluster.apply(&objects.to_string()).await?;
        for (number, &(family, fault)) in (1..).zip(faults) {
            let (address, is_last) = (&addresses[family], number == faults.len());
            let failed = only_holder(&site.machines, &client, address, None).await?;
            if is_last {
                site.cluster.signal(&site.cluster.leader().await?, Signal::SIGKILL)?;
                // Each round listens for a second, so together they outlast the address's lifetime.
                for _ in 0..3 {
                    ensure!(responders(&client, address)? == 1 && holders(&site.machines, address)? == [failed]);
                }
            }
            let began = Instant::now();
            signal(site.machines[failed].agent()?, fault)?;
            let has_moved = || async { Ok(holders(&site.machines, address)?.iter().any(|holder| *holder != failed)) };
            wait_until("the address to move", PATIENCE, has_moved).await?;
            println!("{address} {fault}: moved after {:.2?}", began.elapsed());
            only_holder(&site.machines, &client, address, Some(failed)).await?;
            if !is_last {
                site.machines[failed].kill_agent()?;
                site.start_agent(failed)?;
                let is_back = || async { Ok(holders(&site.machines, address)? == [failed]) };
                wait_until("the address to return", PATIENCE, is_back).await?;
            }
        }
        Ok(())
    };
    let result = result.await;
    site.cluster.with_logs(result)
}

fn endpoint(address: &str) -> String {
    if address.contains(':') {
        format!("[{address}]:6443")
    } else {
        format!("{address}:6443")
    }
}

fn signal(process: i64, signal: Signal) -> Result<()> {
    Ok(kill(Pid::from_raw(process.try_into()?), signal)?)
}

async fn run(mut command: tokio::process::Command) -> Result<String> {
    let output = timeout(PATIENCE, command.output()).await??;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns the indexes of the hosts that have the address.
fn holders(hosts: &[Machine], address: &str) -> Result<Vec<usize>> {
    let mut holders = Vec::new();
    for (index, host) in hosts.iter().enumerate() {
        let shown = host.namespace.run(&format!("ip -o address show to {address}"))?;
        holders.extend((!shown.is_empty()).then_some(index));
    }
    Ok(holders)
}

/// Returns the number of MAC addresses that answer for the address within a second.
fn responders(client: &Machine, address: &str) -> Result<usize> {
    let (tool, line) = if address.contains(':') {
        ("ndisc6", format!("-m -q -n -r 1 {address} eth0"))
    } else {
        ("arping", format!("-b -w 1 -I eth0 {address}"))
    };
    let output = String::from_utf8(client.namespace.command(tool).args(line.split(' ')).output()?.stdout)?;
    let macs = output.split_whitespace().filter(|word| word.matches(':').count() == 5);
    Ok(macs.collect::<BTreeSet<_>>().len())
}

/// Waits until exactly one host, other than `failed`, has the address and answers for it. Returns its index.
async fn only_holder(hosts: &[Machine], client: &Machine, address: &str, failed: Option<usize>) -> Result<usize> {
    poll_until(&format!("one host to answer for {address}"), PATIENCE, || async {
        let (responders, holders) = (responders(client, address)?, holders(hosts, address)?);
        ensure!(
            responders == 1 && holders.len() == 1,
            "{responders} answer; {holders:?} have it"
        );
        Ok(Some(holders[0]).filter(|holder| Some(*holder) != failed))
    })
    .await
}
