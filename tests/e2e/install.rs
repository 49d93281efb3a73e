//! Installs servers and nodes on machines: namespaces with their own files and network, and a stand-in for systemd. Needs root.

mod packages;

use std::{
    io::Read as _,
    os::unix::net::UnixDatagram,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tempfile::TempDir;
use trireme_tests::harness::{PATIENCE, free_ports, workspace};

const SYSTEMCTL: &str = include_str!("install/systemctl.sh");
const JOURNALCTL: &str = include_str!("install/journalctl.sh");

/// Settings of the nodes: plain processes need no container runtime, and the disk of a test machine may be nearly full.
const CONFIG: &str = "# Ours.
agent:
  runtime: process
  eviction-hard: memory.available<100Mi
  image-gc-high-threshold: 100
";

/// Makes the machine's files its own, and waits until it is told to end.
const SETUP: &str = r#"
set -e
cp -a /etc "$1/etc"
mkdir "$1/lib"
mount --bind "$1/etc" /etc
# On the disk, the copy of the program would delay the writes of other tests by seconds.
mount -t tmpfs -o mode=755 tmpfs /usr/local/bin
mount --bind "$1/lib" /var/lib
mount -t tmpfs tmpfs /run
mkdir -p /run/systemd/system /etc/trireme
cp "$1/systemctl" "$1/journalctl" /usr/local/bin
cp "$1/config.yaml" /etc/trireme
hostname "$2"
ip link set lo up
echo ready
cat
"#;

/// A machine. All its processes end with it.
struct Machine {
    holder: Child,
    /// Process whose namespaces are those of the machine.
    process: String,
    _files: TempDir,
}

impl Machine {
    /// Makes a machine with a name. With `neighbour`, both have one network.
    fn new(name: &str, neighbour: Option<&Self>) -> Result<Self> {
        let files = tempfile::tempdir()?;
        for (file, content) in [
            ("systemctl", SYSTEMCTL),
            ("journalctl", JOURNALCTL),
            ("config.yaml", CONFIG),
        ] {
            std::fs::write(files.path().join(file), content)?;
        }
        for program in ["systemctl", "journalctl"] {
            let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
            std::fs::set_permissions(files.path().join(program), mode)?;
        }
        let mut command = match neighbour {
            None => Command::new("unshare"),
            Some(neighbour) => {
                let mut command = Command::new("nsenter");
                command
                    .arg(format!("--net=/proc/{}/ns/net", neighbour.process))
                    .arg("unshare");
                command
            }
        };
        if neighbour.is_none() {
            command.arg("--net");
        }
        let mut holder = command
            .args(["--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"])
            .args(["bash", "-c", SETUP, "setup"])
            .arg(files.path())
            .arg(name)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("running unshare")?;
        let mut told = [0; 6];
        holder.stdout.as_mut().context("a pipe")?.read_exact(&mut told)?;
        let children = format!("/proc/{0}/task/{0}/children", holder.id());
        let process = std::fs::read_to_string(children)?.trim().to_owned();
        Ok(Self {
            holder,
            process,
            _files: files,
        })
    }

    /// Runs a command line of a shell. Returns all that it prints.
    fn try_run(&self, line: &str) -> Result<(bool, String)> {
        let output = Command::new("nsenter")
            .args(["--target", &self.process, "--mount", "--uts", "--pid", "--net"])
            .args(["bash", "-c", &format!("exec 2>&1; PATH=/usr/local/bin:$PATH; {line}")])
            .env("TRIREME", program())
            .env_remove("KUBECONFIG")
            .stdin(Stdio::null())
            .output()?;
        Ok((
            output.status.success(),
            String::from_utf8_lossy(&output.stdout).into_owned(),
        ))
    }

    /// Runs a command line that must succeed.
    fn run(&self, line: &str) -> Result<String> {
        let (succeeded, said) = self.try_run(line)?;
        ensure!(
            succeeded,
            "{line}: {said}\n{}",
            self.try_run("tail -n 30 /run/*.log")?.1
        );
        Ok(said)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

fn program() -> PathBuf {
    std::env::var_os("TRIREME_BIN").map_or_else(|| workspace().join("target/debug/trireme"), PathBuf::from)
}

/// Returns the command after `start` in an output.
fn command<'t>(said: &'t str, start: &str) -> Result<&'t str> {
    let mut lines = said.lines().map(str::trim);
    lines
        .find(|line| line.starts_with(start))
        .with_context(|| format!("no {start:?} in {said}"))
}

#[test]
fn machines_are_installed_with_one_command_each() -> Result<()> {
    let first = Machine::new("oar-1", None)?;
    let (founded, said) = first.try_run("$TRIREME install server")?;
    ensure!(
        !founded && said.contains("--cluster-init"),
        "no cluster is created by accident: {said}"
    );
    let (founded, said) = first.try_run("$TRIREME install server --cluster-init")?;
    ensure!(
        !founded && said.contains("pass --advertise-address"),
        "without a route, it would invite others to 127.0.0.1: {said}"
    );
    let install = "$TRIREME install server --cluster-init --with-agent --advertise-address 127.0.0.1";
    let said = first.run(install)?;
    let join = command(&said, "trireme install server")?;
    // The agent is in service a moment before its first heartbeat is stored.
    first.run("trireme wait --for=condition=Ready node/oar-1 --timeout=60s")?;
    let nodes = first.run("trireme get nodes")?;
    ensure!(nodes.contains("oar-1") && nodes.contains("Ready"), "{nodes}");

    // The same again.
    let files = "cd / && find etc/trireme etc/systemd usr/local/bin run/trireme -type f -printf '%p %T@\\n' | sort";
    let before = first.run(files)?;
    ensure!(
        !before.contains("server.env") && !before.contains("agent.env"),
        "{before}"
    );
    let again = first.run(install)?;
    ensure!(again.matches("nothing has changed").count() == 2, "{again}");
    ensure!(first.run(files)? == before, "a file was written");
    let config = first.run("cat /etc/trireme/config.yaml")?;
    ensure!(
        config.starts_with("# Ours.") && !config.contains("cluster-init"),
        "{config}"
    );
    let changed = first.run("$TRIREME install server --event-qps 7")?;
    ensure!(changed.contains("systemctl restart trireme-server"), "{changed}");

    // A second machine, with the command that the first one told. Both have one network, so the ports differ.
    let second = Machine::new("oar-2", Some(&first))?;
    let ports = "--listen 127.0.0.1:7443 --peer-listen 127.0.0.1:7444";
    let join = join.replacen("trireme", "$TRIREME", 1);
    second.run(&format!("{join} {ports}"))?;
    let members = first.run("trireme cluster members")?;
    ensure!(members.contains("oar-1") && members.contains("oar-2"), "{members}");
    let said = second.run("trireme uninstall --yes")?;
    ensure!(said.contains("oar-2 has left the cluster"), "{said}");
    let members = first.run("trireme cluster members")?;
    ensure!(!members.contains("oar-2"), "{members}");
    remove(&first)
}

/// Uninstalls the last server. Only volumes and mounted directories stay.
fn remove(machine: &Machine) -> Result<()> {
    machine.run(
        "mkdir -p /var/lib/trireme-agent/volumes/photos /var/lib/trireme/audit/disk && \
         mount -t tmpfs tmpfs /var/lib/trireme/audit/disk && touch /var/lib/trireme/audit/disk/letter",
    )?;
    // If the cluster does not answer, a recovery may need the server's data.
    machine.run("systemctl stop trireme-server")?;
    let (is_done, said) = machine.try_run("trireme uninstall --yes")?;
    ensure!(!is_done && said.contains("nothing was deleted"), "{said}");
    machine.run("systemctl start trireme-server")?;
    let (confirmed, said) = machine.try_run("trireme uninstall")?;
    ensure!(!confirmed && said.contains("ALL DATA OF THE CLUSTER"), "{said}");
    machine
        .run("trireme get nodes")
        .context("nothing may be deleted before the answer")?;
    machine.run("trireme uninstall --yes")?;
    let left = machine.run(
        "cd / && find var/lib/trireme* etc/trireme etc/systemd/system/trireme* usr/local/bin -type f -o -type d -empty | sort",
    )?;
    ensure!(
        left.lines().filter(|line| !line.starts_with("find: ")).eq([
            "usr/local/bin/journalctl",
            "usr/local/bin/systemctl",
            "var/lib/trireme-agent/volumes/photos",
            "var/lib/trireme/audit/disk/letter",
        ]),
        "{left}"
    );
    Ok(())
}

#[test]
fn a_failed_first_start_is_explained_and_undone() -> Result<()> {
    let machine = Machine::new("oar-1", None)?;
    // Nothing listens there.
    let token = format!("trireme.server.{}.abc.def", "0".repeat(64));
    let join = format!("$TRIREME install server --join 127.0.0.1:1 --token {token}");
    let (joined, said) = machine.try_run(&join)?;
    ensure!(
        !joined && said.contains("error: trireme-server: ") && said.contains("127.0.0.1:1"),
        "{said}"
    );
    let (runs, _) = machine.try_run("pgrep --exact --runstates D,R,S trireme")?;
    ensure!(!runs, "the server would try for ever");
    Ok(())
}

/// Installs into a directory, and starts the server as the unit in it says.
#[test]
fn an_image_has_a_service_that_tells_when_it_is_ready() -> Result<()> {
    let root = tempfile::tempdir()?;
    let port = free_ports(2)?;
    let data = root.path().join("data");
    let mut install = Command::new(program());
    install
        .args(["install", "server", "--root"])
        .arg(root.path())
        .args(["--name", "oar-1", "--listen", &format!("127.0.0.1:{port}")])
        .args(["--peer-listen", &format!("127.0.0.1:{}", port + 1), "--data-dir"])
        .arg(&data);
    ensure!(install.output()?.status.success());
    let place = |path: &str| root.path().join(path);
    let link = std::fs::read_link(place(
        "etc/systemd/system/multi-user.target.wants/trireme-server.service",
    ))?;
    ensure!(
        link.as_os_str() == "/etc/systemd/system/trireme-server.service",
        "{link:?}"
    );
    let unit = std::fs::read_to_string(place("etc/systemd/system/trireme-server.service"))?;
    let start = unit
        .lines()
        .find_map(|line| line.strip_prefix("ExecStart="))
        .context("a command")?;
    let start = start.replace("$TRIREME_FIRST_START", "--cluster-init");
    let (path, flags) = start.split_once(' ').context("flags")?;

    let socket = place("notify");
    let listener = UnixDatagram::bind(&socket)?;
    listener.set_read_timeout(Some(PATIENCE))?;
    let mut server = Command::new(place(path.trim_start_matches('/')))
        .args(flags.split(' '))
        .env("TRIREME_CONFIG", place("etc/trireme/config.yaml"))
        .env("NOTIFY_SOCKET", &socket)
        .stderr(Stdio::null())
        .spawn()?;
    let outcome = await_message(&listener, "READY=1").and_then(|()| {
        ensure!(
            data.join("server.json").exists(),
            "the settings of the file were not used"
        );
        kill(Pid::from_raw(i32::try_from(server.id())?), Signal::SIGTERM)?;
        await_message(&listener, "STOPPING=1")
    });
    if outcome.is_err() {
        server.kill()?;
    }
    server.wait()?;
    outcome
}

/// Reads datagrams until one has this line.
fn await_message(listener: &UnixDatagram, line: &str) -> Result<()> {
    let mut buffer = [0; 4096];
    loop {
        let length = listener
            .recv(&mut buffer)
            .with_context(|| format!("waiting for {line}"))?;
        let message = String::from_utf8_lossy(&buffer[..length]);
        if message.lines().any(|one| one == line) {
            return Ok(());
        }
    }
}
