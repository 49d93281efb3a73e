//! Three servers with etcd's API: Debian's etcd or Trireme, started and broken in the same way.
//!
//! Tests and benchmarks work with either. The processes run on loopback, or each in its own network namespace. Their
//! data is in one directory, or at the [`Place`]s. All connections are plain text on loopback addresses. This module
//! does not break networks or disks.

mod connect;
mod programs;
mod usage;

use std::{
    fs::OpenOptions,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, anyhow, bail, ensure};
pub use connect::{NETWORK_NAMESPACES, connect};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tempfile::TempDir;
use tokio::time::timeout;
use tonic::transport::Channel;
use trireme_proto::etcd::server::{
    Member as KnownMember, MemberListRequest, MemberRemoveRequest, StatusRequest, StatusResponse,
    cluster_client::ClusterClient, maintenance_client::MaintenanceClient,
};
pub use usage::Usage;

use super::{cluster::default_trireme, look::runs, metrics::metrics, ports::free_ports, wait::poll_until};

/// Timeout for anything that normally takes seconds.
const PATIENCE: Duration = Duration::from_secs(90);
/// Timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Time after which a membership change is retried.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of ports per member: for etcd clients, other members, and Trireme's own clients.
pub(super) const PORTS_PER_MEMBER: usize = 3;
/// First port in a network namespace.
const PORT_IN_NAMESPACE: u16 = 2_379;

/// Type of the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Peer {
    /// Debian's etcd.
    Etcd,
    /// Trireme's servers.
    Trireme,
}

/// Location of a member.
#[derive(Debug, Clone, Default)]
pub struct Place {
    /// Network namespace and the member's address in it. `None` for loopback.
    pub network: Option<(String, String)>,
    /// Data directory, for example on its own file system. `None` for a directory below the cluster's.
    pub data_dir: Option<PathBuf>,
}

/// Options of a cluster.
#[derive(Debug, Clone)]
pub struct EtcdOptions {
    /// Type of the members.
    pub peer: Peer,
    /// Trireme's program.
    pub trireme: PathBuf,
    /// etcd's program.
    pub etcd: PathBuf,
    /// Parent of the cluster's directory, which selects the disk. `None` for the system's temporary directory.
    pub parent: Option<PathBuf>,
    /// Locations of the members.
    pub places: Vec<Place>,
    /// Additional arguments of every member.
    pub arguments: Vec<String>,
    /// Environment variables of every member.
    pub environment: Vec<(String, String)>,
}

/// Running members. Dropping this stops them and deletes their data.
#[derive(Debug)]
pub struct EtcdCluster {
    options: EtcdOptions,
    directory: TempDir,
    members: Vec<Member>,
}

/// A member.
#[derive(Debug)]
struct Member {
    /// Name. The replacement of a member has another name.
    name: String,
    place: Place,
    ports: [u16; PORTS_PER_MEMBER],
    data_dir: PathBuf,
    log: PathBuf,
    /// Number of replacements of this member.
    generation: u32,
    child: Option<Child>,
}

impl EtcdOptions {
    /// Returns options for three members on loopback with more flags, such as `--failpoints`.
    pub fn breakable(arguments: &[&str]) -> Self {
        Self {
            arguments: arguments.iter().map(|&argument| argument.to_owned()).collect(),
            ..Self::new(Peer::Trireme)
        }
    }

    /// Returns options for three members on loopback.
    pub fn new(peer: Peer) -> Self {
        Self {
            peer,
            trireme: default_trireme(),
            etcd: PathBuf::from("etcd"),
            parent: None,
            places: vec![Place::default(); 3],
            arguments: Vec::new(),
            environment: Vec::new(),
        }
    }
}

impl EtcdCluster {
    /// Starts the members and waits until all take part.
    pub async fn start(options: EtcdOptions) -> Result<Self> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("trireme-etcd.");
        let directory = match &options.parent {
            Some(parent) => builder.tempdir_in(parent)?,
            None => builder.tempdir()?,
        };
        let base_port = free_ports(options.places.len() * PORTS_PER_MEMBER)?;
        let mut next_port = base_port;
        let mut members = Vec::new();
        for (index, place) in options.places.iter().enumerate() {
            let first = if place.network.is_some() {
                PORT_IN_NAMESPACE
            } else {
                next_port
            };
            next_port += 3;
            let name = format!("member-{}", index + 1);
            members.push(Member {
                data_dir: place.data_dir.as_deref().unwrap_or(directory.path()).join(&name),
                log: directory.path().join(format!("{name}.log")),
                place: place.clone(),
                ports: [first, first + 1, first + 2],
                generation: 0,
                child: None,
                name,
            });
        }
        let mut cluster = Self {
            options,
            directory,
            members,
        };
        let started = match cluster.options.peer {
            Peer::Etcd => cluster.start_etcd(),
            Peer::Trireme => cluster.start_trireme().await,
        };
        let ready = match started {
            Ok(()) => cluster.wait_until_whole().await,
            Err(error) => Err(error),
        };
        ready.map_err(|error| error.context(cluster.logs_tail()))?;
        Ok(cluster)
    }

    /// Returns the number of members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Always returns false.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Type of the members.
    pub fn peer(&self) -> Peer {
        self.options.peer
    }

    /// Returns the URLs of etcd's API, by member. Use [`EtcdCluster::connect`] to reach those in namespaces.
    pub fn endpoints(&self) -> Vec<String> {
        (0..self.members.len()).map(|member| self.endpoint(member)).collect()
    }

    /// Returns the URL of one member's etcd API.
    pub fn endpoint(&self, member: usize) -> String {
        format!("http://127.0.0.1:{}", self.members[member].ports[0])
    }

    /// Returns the port at which the other members reach a member.
    pub fn peer_port(&self, member: usize) -> u16 {
        self.members[member].ports[1]
    }

    /// Returns the network namespace of a member.
    pub fn namespace(&self, member: usize) -> Option<&str> {
        let network = self.members[member].place.network.as_ref();
        network.map(|(namespace, _)| namespace.as_str())
    }

    /// Connects to one member.
    pub async fn connect(&self, member: usize) -> Result<Channel> {
        connect(&self.endpoint(member), self.namespace(member)).await
    }

    /// Returns a member's process id, or `None` while it is down.
    pub fn pid(&self, member: usize) -> Option<u32> {
        self.members[member].child.as_ref().map(Child::id)
    }

    /// Returns a member's data directory.
    pub fn data_dir(&self, member: usize) -> &Path {
        &self.members[member].data_dir
    }

    /// Returns the directory with the logs and, by default, the data.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns a member's resource usage, or `None` while it is down.
    pub fn usage(&self, member: usize) -> Option<Usage> {
        Usage::of(self.pid(member)?)
    }

    /// Sends a signal to a member's process.
    pub fn signal(&self, member: usize, signal: Signal) -> Result<()> {
        let pid = self.pid(member).with_context(|| format!("member {member} is down"))?;
        kill(Pid::from_raw(i32::try_from(pid)?), signal).with_context(|| format!("sending {signal} to {pid}"))
    }

    /// Kills a member with SIGKILL and reaps it.
    pub fn kill(&mut self, member: usize) -> Result<()> {
        self.signal(member, Signal::SIGKILL)?;
        self.reap(member)
    }

    /// Waits for a member that received a deadly signal.
    pub fn reap(&mut self, member: usize) -> Result<()> {
        if let Some(mut child) = self.members[member].child.take() {
            child.wait()?;
        }
        Ok(())
    }

    /// Returns the exit status of a member that has exited.
    pub fn ended(&mut self, member: usize) -> Option<ExitStatus> {
        let child = self.members[member].child.as_mut()?;
        let status = child.try_wait().ok().flatten()?;
        self.members[member].child = None;
        Some(status)
    }

    /// Stops a member with SIGTERM and waits until it has exited.
    pub async fn terminate(&mut self, member: usize) -> Result<()> {
        self.signal(member, Signal::SIGTERM)?;
        self.signal(member, Signal::SIGCONT)?;
        let child = self.members[member].child.as_mut().context("it was signalled")?;
        let deadline = tokio::time::Instant::now() + PATIENCE;
        while child.try_wait()?.is_none() {
            ensure!(
                tokio::time::Instant::now() < deadline,
                "member {member} does not exit after SIGTERM"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.members[member].child = None;
        Ok(())
    }

    /// Pauses a member with SIGSTOP until [`EtcdCluster::resume`].
    pub fn pause(&self, member: usize) -> Result<()> {
        self.signal(member, Signal::SIGSTOP)
    }

    /// Continues a paused member.
    pub fn resume(&self, member: usize) -> Result<()> {
        self.signal(member, Signal::SIGCONT)
    }

    /// Starts a stopped member with its data. Does not wait.
    pub fn restart(&mut self, member: usize) -> Result<()> {
        ensure!(
            self.members[member].child.is_none() || self.ended(member).is_some(),
            "member {member} runs"
        );
        match self.options.peer {
            Peer::Etcd => self.spawn_etcd(member, &self.initial_cluster(), "new"),
            Peer::Trireme => self.spawn_trireme(member, &[], None),
        }
    }

    /// Removes a member, deletes its data, and adds a new one in its place.
    pub async fn replace(&mut self, member: usize, helper: usize) -> Result<()> {
        let name = &self.members[member].name;
        let known = self.members_known(helper).await?;
        // An earlier attempt may have removed it already.
        let id = known.iter().find(|known| known.name == *name).map(|known| known.id);
        // Right after a change, members refuse another one for some seconds, and a response can get lost.
        poll_until("the others to remove a member", PATIENCE, || async {
            let Some(id) = id else { return Ok(Some(())) };
            if !self.members_known(helper).await?.iter().any(|known| known.id == id) {
                return Ok(Some(()));
            }
            let mut client = ClusterClient::new(self.connect(helper).await?);
            timeout(CHANGE_TIMEOUT, client.member_remove(MemberRemoveRequest { id })).await??;
            Ok(None)
        })
        .await?;
        if self.pid(member).is_some() {
            self.kill(member)?;
        }
        let out = &mut self.members[member];
        if out.data_dir.exists() {
            std::fs::remove_dir_all(&out.data_dir)?;
        }
        out.generation += 1;
        out.name = format!("member-{}-{}", member + 1, out.generation);
        match self.options.peer {
            Peer::Etcd => self.add_etcd(member, helper).await,
            Peer::Trireme => self.join_trireme(member, helper).await,
        }
    }

    /// Returns a member's status.
    pub async fn status(&self, member: usize) -> Result<StatusResponse> {
        let ask = async {
            let mut client = MaintenanceClient::new(self.connect(member).await?);
            anyhow::Ok(client.status(StatusRequest {}).await?.into_inner())
        };
        timeout(STATUS_TIMEOUT, ask)
            .await
            .with_context(|| format!("member {member} does not return its status"))?
    }

    /// Returns a metric of a member.
    pub async fn measure(&self, member: usize, name: &str) -> Result<f64> {
        let endpoint = self.endpoint(member);
        let metrics = metrics(endpoint.trim_start_matches("http://")).await?;
        let value = metrics.get(name).copied();
        value.with_context(|| format!("{name} is not measured"))
    }

    /// Returns true while a member prepares or sends a snapshot for another one. A leader does this for a stopped
    /// member, too, once its log no longer has what that member lacks.
    pub async fn sends_snapshot(&self, member: usize) -> Result<bool> {
        Ok(self.measure(member, "trireme_store_snapshot_sending_index").await? > 0.0)
    }

    /// Returns the leader of the latest known term, if it confirms this.
    pub async fn leader_now(&self) -> Option<usize> {
        let asked = futures::future::join_all((0..self.members.len()).map(|member| self.status(member))).await;
        let answers: Vec<(usize, StatusResponse)> = asked
            .into_iter()
            .enumerate()
            .filter_map(|(member, status)| Some((member, status.ok()?)))
            .collect();
        let term = answers.iter().map(|(_, status)| status.raft_term).max()?;
        let leads = |status: &StatusResponse| {
            let own = status.header.as_ref().map_or(0, |header| header.member_id);
            status.raft_term == term && status.leader == own && own != 0
        };
        answers
            .iter()
            .find(|(_, status)| leads(status))
            .map(|(member, _)| *member)
    }

    /// Returns the latest known term, or 0 if no member responds.
    pub async fn term(&self) -> u64 {
        let asked = futures::future::join_all((0..self.members.len()).map(|member| self.status(member))).await;
        asked
            .into_iter()
            .flatten()
            .map(|status| status.raft_term)
            .max()
            .unwrap_or(0)
    }

    /// Waits for a leader other than `former`.
    pub async fn leader_other_than(&self, former: Option<usize>) -> Result<usize> {
        poll_until("a leader", PATIENCE, || async {
            Ok(self.leader_now().await.filter(|leader| Some(*leader) != former))
        })
        .await
    }

    /// Waits for a leader.
    pub async fn leader(&self) -> Result<usize> {
        self.leader_other_than(None).await
    }

    /// Waits until every member is a voter and knows the same leader.
    pub async fn wait_until_whole(&self) -> Result<()> {
        let whole = poll_until("all members to follow one leader", PATIENCE, || async {
            if let Some(dead) = self.dead() {
                return Ok(Some(Err(anyhow!("{dead} exited unexpectedly"))));
            }
            self.check_whole().await?;
            Ok(Some(Ok(())))
        });
        whole.await?.with_context(|| self.logs_tail())
    }

    /// Returns a member whose process has exited unexpectedly.
    fn dead(&self) -> Option<&str> {
        let ended = |member: &&Member| {
            let pid = member.child.as_ref().and_then(|child| i32::try_from(child.id()).ok());
            pid.is_some_and(|pid| !runs(pid))
        };
        self.members.iter().find(ended).map(|member| member.name.as_str())
    }

    async fn check_whole(&self) -> Result<()> {
        let mut leaders = Vec::new();
        for member in 0..self.members.len() {
            let status = self.status(member).await?;
            ensure!(status.leader != 0, "member {member} knows no leader");
            ensure!(!status.is_learner, "member {member} has no vote yet");
            leaders.push(status.leader);
        }
        ensure!(
            leaders.iter().all(|leader| *leader == leaders[0]),
            "they follow {leaders:?}"
        );
        let known = self.members_known(0).await?.len();
        ensure!(known == self.members.len(), "there are {known} members");
        Ok(())
    }

    /// Returns the members from the view of one of them.
    pub async fn members_known(&self, helper: usize) -> Result<Vec<KnownMember>> {
        let ask = async {
            let mut client = ClusterClient::new(self.connect(helper).await?);
            let list = client.member_list(MemberListRequest::default()).await?.into_inner();
            anyhow::Ok(list.members)
        };
        timeout(CHANGE_TIMEOUT, ask)
            .await
            .context("the members are not listed")?
    }

    /// Returns the id of a member from the view of another one.
    pub async fn member_id(&self, member: usize, helper: usize) -> Result<u64> {
        let name = &self.members[member].name;
        let known = self.members_known(helper).await?;
        let found = known.iter().find(|known| known.name == *name);
        found
            .map(|found| found.id)
            .with_context(|| format!("{name} is not one of {known:?}"))
    }

    /// Returns the log of a member.
    pub fn log(&self, member: usize) -> String {
        std::fs::read_to_string(&self.members[member].log).unwrap_or_default()
    }

    /// The ends of all logs, for a failure's message.
    pub fn logs_tail(&self) -> String {
        let mut text = String::new();
        for member in &self.members {
            let log = std::fs::read_to_string(&member.log).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            text.push_str(&format!("--- {}\n", member.log.display()));
            for line in &lines[lines.len().saturating_sub(20)..] {
                text.push_str(line);
                text.push('\n');
            }
        }
        text
    }

    /// Keeps the folder after the end, for a look at what went wrong; says where.
    pub fn keep(&mut self) -> PathBuf {
        self.directory.disable_cleanup(true);
        self.directory.path().to_owned()
    }

    /// Starts a member's program. Appends its output to the log.
    fn spawn(&mut self, member: usize, mut command: Command) -> Result<()> {
        let member = &mut self.members[member];
        if let Some(parent) = member.data_dir.parent() {
            std::fs::create_dir_all(parent)?;
        }
        let log = OpenOptions::new().create(true).append(true).open(&member.log)?;
        let program = command.get_program().to_owned();
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("starting {}", program.display()))?;
        member.child = Some(child);
        Ok(())
    }

    /// Returns a command in a member's network namespace. The process keeps its id, because each program replaces the
    /// previous one.
    fn command_at(&self, member: usize, program: &Path) -> Command {
        let mut command = match self.namespace(member) {
            None => Command::new(program),
            Some(namespace) => {
                let mut command = Command::new("nsenter");
                command
                    .arg(format!("--net={NETWORK_NAMESPACES}/{namespace}"))
                    .arg("--")
                    .arg(program);
                command
            }
        };
        command.envs(self.options.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Fails with the end of the log if a member has exited.
    fn check_runs(&mut self, member: usize) -> Result<()> {
        if let Some(status) = self.ended(member) {
            bail!("{} exited with {status}", self.members[member].name);
        }
        Ok(())
    }
}

impl Drop for EtcdCluster {
    fn drop(&mut self) {
        for member in &mut self.members {
            if let Some(mut child) = member.child.take() {
                // It may have exited already. Waiting for it works anyway.
                let _ = child.kill();
                let _ = child.wait();
            }
        }
    }
}
