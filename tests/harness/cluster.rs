//! A cluster started by `trireme up`, with its own directory and ports.

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use nix::{
    fcntl::Flock,
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tempfile::TempDir;
use tokio::process::Command;
use trireme_client::{Client, ClientConfig, Kubeconfig};
pub use trireme_proto::v1::Member;

use super::{initial::wait_for_initial_objects, ports::free_ports, reserve::reserve, wait::poll_until};

/// Timeout for anything that normally takes seconds.
const PATIENCE: Duration = Duration::from_secs(120);

/// Runtime of the agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runtime {
    /// Plain processes.
    Process,
    /// Containers, under a containerd that the agent starts.
    Cri,
}

/// Options of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// Number of servers.
    pub servers: usize,
    /// Number of agents.
    pub agents: usize,
    /// The agents' runtime.
    pub runtime: Runtime,
    /// More flags of `trireme up`.
    pub flags: Vec<String>,
    /// Program to run. Default: the one that cargo has built with the test.
    pub trireme: PathBuf,
    /// Environment variables of all processes.
    pub environment: Vec<(String, String)>,
}

/// A running cluster. Dropping it stops it and deletes its data.
pub struct Cluster {
    options: ClusterOptions,
    directory: TempDir,
    base_port: u16,
    _ranges: Flock<File>,
}

/// Result of a command.
#[derive(Debug, Clone)]
pub struct Output {
    /// Exit code; -1 after a signal.
    pub code: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            servers: 3,
            agents: 2,
            runtime: Runtime::Process,
            flags: Vec::new(),
            trireme: default_trireme(),
            environment: Vec::new(),
        }
    }
}

/// Returns the program built by cargo, unless the environment names another.
pub fn default_trireme() -> PathBuf {
    if let Some(path) = std::env::var_os("TRIREME_BIN") {
        return path.into();
    }
    workspace().join("target/debug/trireme")
}

/// Returns the root directory of the project.
pub fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .map_or_else(PathBuf::new, Path::to_path_buf)
}

/// Returns the flags for one of 256 pairs of address ranges. `up` would choose by a hash, which two tests can share; then
/// the agents of only one of them serve services.
fn range_flags(number: u8) -> [String; 4] {
    [
        "--cluster-cidr".to_owned(),
        format!("10.{}.{}.0/18", 128 + number / 4, number % 4 * 64),
        "--service-cidr".to_owned(),
        format!("10.{}.{}.0/20", 96 + number / 16, number % 16 * 16),
    ]
}

impl Cluster {
    /// Starts a cluster and waits until it has a quorum, ready nodes, and the objects that it creates by itself.
    pub async fn start(options: ClusterOptions) -> Result<Self> {
        let cluster = Self::launch(options).await?;
        let client = cluster.client()?;
        cluster.with_logs(wait_for_initial_objects(&client).await)?;
        Ok(cluster)
    }

    /// Starts a cluster and waits only for `trireme up`. Initial objects can still be missing.
    pub async fn launch(mut options: ClusterOptions) -> Result<Self> {
        ensure!(
            options.trireme.is_file(),
            "{} does not exist: build it with `cargo build -p trireme`, or run `./x test`",
            options.trireme.display()
        );
        let directory = tempfile::Builder::new().prefix("trireme-test.").tempdir()?;
        // The load balancer has the port below.
        let base_port = free_ports(options.servers * 2 + 1)? + 1;
        let (number, ranges) = reserve("ranges", 1..=u8::MAX)?;
        if !options.flags.iter().any(|flag| flag.ends_with("-cidr")) {
            options.flags.extend(range_flags(number));
        }
        let cluster = Self {
            options,
            directory,
            base_port,
            _ranges: ranges,
        };
        cluster.up().await?;
        Ok(cluster)
    }

    /// Runs `trireme up` again, which starts the stopped processes with their data.
    pub async fn up(&self) -> Result<Output> {
        let runtime = match self.options.runtime {
            Runtime::Process => "process",
            Runtime::Cri => "cri",
        };
        let output = self
            .command()
            .arg("up")
            .arg("--detach")
            .args(["--servers", &self.options.servers.to_string()])
            .args(["--agents", &self.options.agents.to_string()])
            .args(["--base-port", &self.base_port.to_string()])
            .args(["--runtime", runtime])
            .args(&self.options.flags)
            .arg("--data-dir")
            .arg(self.data_dir())
            .arg("--image-dir")
            .arg(workspace().join("target/images"))
            .output()
            .await
            .context("running `trireme up`")?;
        let output = Output::of(&output);
        ensure!(
            output.code == 0,
            "`trireme up` failed:\n{}\n{}\n{}",
            output.stdout,
            output.stderr,
            self.logs_tail()
        );
        Ok(output)
    }

    /// Runs a `trireme` command against this cluster.
    pub async fn run(&self, arguments: &[&str]) -> Result<Output> {
        let output = self
            .command()
            .args(arguments)
            .output()
            .await
            .context("running trireme")?;
        Ok(Output::of(&output))
    }

    /// Runs a command that must succeed. Returns its output.
    pub async fn ok(&self, arguments: &[&str]) -> Result<String> {
        let output = self.run(arguments).await?;
        ensure!(
            output.code == 0,
            "`trireme {}` exited with {}:\n{}{}",
            arguments.join(" "),
            output.code,
            output.stdout,
            output.stderr
        );
        Ok(output.stdout)
    }

    /// Runs a command with standard input.
    pub async fn run_with_input(&self, arguments: &[&str], input: &str) -> Result<Output> {
        use tokio::io::AsyncWriteExt;
        let mut child = self
            .command()
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("running trireme")?;
        let mut stdin = child.stdin.take().context("standard input was asked for")?;
        // A command may refuse its input before it has read everything. Its exit code shows this.
        let _ = stdin.write_all(input.as_bytes()).await;
        drop(stdin);
        Ok(Output::of(&child.wait_with_output().await?))
    }

    /// Returns a command that is ready to run.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.options.trireme);
        command
            .env("KUBECONFIG", self.kubeconfig())
            // The machine can have a server of its own.
            .env("TRIREME_CONFIG", "")
            .envs(self.options.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    /// The cluster's folder.
    pub fn data_dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// The admin's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.data_dir().join("admin.kubeconfig")
    }

    /// Returns a client with the administrator's certificate.
    pub fn client(&self) -> Result<Client> {
        Ok(Client::new(self.client_config()?)?)
    }

    /// Returns the configuration of [`Cluster::client`].
    pub fn client_config(&self) -> Result<ClientConfig> {
        let path = self.kubeconfig();
        Ok(Kubeconfig::read(&path)?.access(None, &self.data_dir())?.config)
    }

    /// Returns a client for one server.
    pub fn client_of(&self, member: &Member) -> Result<Client> {
        let config = ClientConfig {
            endpoints: vec![member.api_address.clone()],
            ..self.client_config()?
        };
        Ok(Client::new(config)?)
    }

    /// Returns the servers' status.
    pub async fn members(&self) -> Result<Vec<Member>> {
        Ok(self.client()?.cluster_status().await?.members)
    }

    /// Waits until there is a leader other than `former`.
    pub async fn leader_other_than(&self, former: u64) -> Result<Member> {
        poll_until("a new leader", PATIENCE, || async {
            let status = self.client()?.cluster_status().await?;
            let leader = status.leader_id;
            Ok(status.members.into_iter().find(|member| {
                member.id == leader && leader != former && member.process_id != 0 && member.role == "Leader"
            }))
        })
        .await
    }

    /// Waits until there is a leader.
    pub async fn leader(&self) -> Result<Member> {
        self.leader_other_than(0).await
    }

    /// Waits until every server is healthy.
    pub async fn all_healthy(&self) -> Result<Vec<Member>> {
        poll_until("all servers to be healthy", PATIENCE, || async {
            let members = self.members().await?;
            let healthy = members.iter().filter(|member| member.health == "Healthy").count();
            if healthy < self.options.servers {
                bail!("{healthy} of {} servers are healthy: {members:?}", self.options.servers);
            }
            Ok(Some(members))
        })
        .await
    }

    /// Sends a signal to a server.
    pub fn signal(&self, member: &Member, signal: Signal) -> Result<()> {
        let pid = i32::try_from(member.process_id)?;
        ensure!(pid > 1, "server {} has no process", member.name);
        ensure!(self.owns_process(pid), "process {pid} is not one of this cluster's");
        kill(Pid::from_raw(pid), signal).with_context(|| format!("sending {signal} to {pid}"))
    }

    /// Returns true if a process belongs to this cluster: its command line contains the cluster's directory.
    pub(super) fn owns_process(&self, pid: i32) -> bool {
        let folder = self.data_dir().into_os_string();
        std::fs::read(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|line| String::from_utf8_lossy(&line).contains(&*folder.to_string_lossy()))
    }

    /// Returns the log of a server or agent.
    pub fn log(&self, name: &str) -> String {
        std::fs::read_to_string(self.data_dir().join("logs").join(format!("{name}.log"))).unwrap_or_default()
    }

    /// Returns the ends of all logs, for failure messages.
    pub fn logs_tail(&self) -> String {
        let Ok(entries) = std::fs::read_dir(self.data_dir().join("logs")) else {
            return String::new();
        };
        let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        paths.sort();
        let mut text = String::new();
        for path in paths {
            let log = std::fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            text.push_str(&format!("--- {}\n", path.display()));
            for line in &lines[lines.len().saturating_sub(30)..] {
                text.push_str(line);
                text.push('\n');
            }
        }
        text
    }

    /// Keeps the directory after the test. Returns its path.
    pub fn keep(&mut self) -> PathBuf {
        self.directory.disable_cleanup(true);
        self.data_dir()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let result = std::process::Command::new(&self.options.trireme)
            .args(["down", "--data-dir"])
            .arg(self.data_dir())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        if !result.is_ok_and(|status| status.success()) {
            eprintln!("`trireme down` failed for {}", self.data_dir().display());
        }
    }
}

impl Output {
    fn of(output: &std::process::Output) -> Self {
        Self {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}
