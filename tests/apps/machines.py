"""A cluster of three servers and four nodes on this machine, and the means to break its parts.

Each node has a network, process ids, mounts and a disk of its own. So it can lose its power as a whole, with all its pods.
"""

import contextlib
import json
import os
import signal
import subprocess
import time
import uuid
from pathlib import Path

# The addresses are for benchmarks (RFC 2544). No route leads out of the driver's network namespace.
NETWORK = "198.18.0"
SERVERS_ADDRESS = f"{NETWORK}.1"
SERVERS = ["server-1", "server-2", "server-3"]
NODE_DISK_BYTES = 8 << 30
SERVER_DISK_BYTES = 2 << 30
PATIENCE_SECONDS = 300
CGROUPS = Path("/sys/fs/cgroup")

# The first process of a node. It waits for its network, and then starts the agent whenever that ends, as systemd does.
BOOT = """
set -e
hostname "$1"
mount -t tmpfs tmpfs /run
mount --bind "$2/boot-id" /proc/sys/kernel/random/boot_id
mount --bind "$2/resolv.conf" /etc/resolv.conf
mount --make-rshared /
shift 2
echo booted
read -r
exec >&2
while :; do "$@" || sleep 3; done
"""


class Failure(Exception):
    """The run cannot go on."""


def run(*words, **options):
    words = [str(word) for word in words]
    done = subprocess.run(words, text=True, capture_output=True, **options)
    if done.returncode != 0:
        raise Failure(f"`{' '.join(words)}` failed: {done.stderr.strip()}")
    return done.stdout


def wait_for(what, obstacles, seconds=PATIENCE_SECONDS):
    """Waits until `obstacles` returns nothing."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            left = obstacles()
        except (Failure, OSError) as error:
            left = error
        if not left:
            return
        if time.monotonic() > deadline:
            raise Failure(f"waited {seconds} s for {what}: {left}")
        time.sleep(2)


def children(pid):
    return [int(word) for word in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


class Disk:
    """An ext4 file system in a sparse file. It is unmounted when the driver ends."""

    def __init__(self, file, path, size_bytes):
        self.path, self.ballast = path, path / "ballast"
        path.mkdir(parents=True)
        with open(file, "wb") as image:
            image.truncate(size_bytes)
        run("mkfs.ext4", "-q", "-m", "0", "-E", "lazy_itable_init=1,lazy_journal_init=1", file)
        run("mount", "-o", "loop,noinit_itable", file, path)
        file.unlink()

    def fill(self):
        """Takes all blocks that are free."""
        with open(self.ballast, "ab") as ballast:
            for size in (1 << bits for bits in range(30, 11, -1)):
                with contextlib.suppress(OSError):
                    while True:
                        os.posix_fallocate(ballast.fileno(), self.ballast.stat().st_size, size)

    def free(self):
        self.ballast.unlink()


class Node:
    def __init__(self, cluster, name, number):
        self.cluster, self.name, self.number = cluster, name, number
        self.address = f"{NETWORK}.{number}"
        self.directory = cluster.directory / name
        self.disk = Disk(cluster.directory / "disk", self.directory / "disk", NODE_DISK_BYTES)
        self.holder = self.init = None
        # The agent's control groups, once a container has shown them.
        self.group = None

    def power_on(self):
        (self.directory / "boot-id").write_text(f"{uuid.uuid4()}\n")
        (self.directory / "resolv.conf").write_text(f"nameserver {SERVERS_ADDRESS}\n")
        servers = ",".join(f"{SERVERS_ADDRESS}:{port}" for port in (6443, 6445, 6447))
        agent = [self.cluster.program, "agent", "--name", self.name, "--data-dir", self.disk.path, "--runtime", "cri"]
        unshare = ["unshare", "--net", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"]
        with open(self.cluster.logs / f"{self.name}.log", "a") as log:
            self.holder = subprocess.Popen(
                [*unshare, "bash", "-c", BOOT, "init", self.name, self.directory, *agent, "--join", servers],
                env=os.environ | {"TRIREME_TOKEN": self.cluster.token},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                start_new_session=True,
            )
        if not self.holder.stdout.readline():
            raise Failure(f"{self.name} does not boot; see {log.name}")
        [self.init] = children(self.holder.pid)
        peer = ["name", "eth0", "address", f"02:00:00:00:00:{self.number}", "netns", self.init]
        run("ip", "link", "add", self.name, "master", "lan", "up", "type", "veth", "peer", *peer)
        self.run("ip", "link", "set", "lo", "up")
        self.run("ip", "link", "set", "eth0", "up")
        self.run("ip", "address", "add", f"{self.address}/24", "dev", "eth0")
        self.run("ip", "route", "add", "default", "via", SERVERS_ADDRESS)
        self.holder.stdin.write(b"\n")
        self.holder.stdin.close()

    def power_off(self):
        """Ends all processes. The link goes first, so that no peer learns of closed connections."""
        init, self.init = self.init, None
        if init:
            run("ip", "link", "delete", self.name)
            os.kill(init, signal.SIGKILL)
            self.holder.wait()
            for group in self.control_groups():
                with contextlib.suppress(OSError):
                    group.rmdir()

    def disconnect(self):
        run("ip", "link", "set", self.name, "nomaster")

    def connect(self):
        run("ip", "link", "set", self.name, "master", "lan")

    def run(self, *words):
        return run("nsenter", "--target", self.init, "--net", "--mount", "--pid", *words)

    def control_groups(self):
        """Returns the directories of the agent's control groups, the innermost first."""
        roots = [*CGROUPS.glob(self.group), *CGROUPS.glob(f"*/{self.group}")] if self.group else []
        return [Path(path) for root in roots for path, _, _ in os.walk(root, topdown=False)]

    def processes(self):
        """Returns the command lines of all processes by their ids, as the driver sees them."""
        own, found = os.readlink(f"/proc/{self.init}/ns/pid"), {}
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if os.readlink(process / "ns/pid") == own:
                    found[int(process.name)] = (process / "cmdline").read_text().split("\0")
        return found

    def daemons(self):
        """Returns the ids of the agent and of containerd."""
        names = {(self.cluster.program, "agent"): "agent", ("containerd", "--config"): "containerd"}
        found = ((names.get(tuple(words[:2])), pid) for pid, words in sorted(self.processes().items(), reverse=True))
        return {name: pid for name, pid in found if name}


class Cluster:
    def __init__(self, program, directory, logs):
        self.program, self.directory, self.logs = str(program), directory, logs
        self.data = directory / "servers"
        self.server_disks = {name: Disk(directory / "disk", self.data / "servers" / name, SERVER_DISK_BYTES) for name in SERVERS}
        (self.data / "logs").symlink_to(logs)
        self.workers = [Node(self, f"node-{number}", 10 + number) for number in (1, 2, 3)]
        # The node of the load. It never fails.
        self.client = Node(self, "client", 20)
        self.nodes = [*self.workers, self.client]
        self.token = None

    def start(self):
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "lan", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run("ip", "address", "add", f"{SERVERS_ADDRESS}/24", "dev", "lan")
        self.start_servers()
        self.token = self.trireme("token", "create", "--role", "node").strip()
        for node in self.nodes:
            node.power_on()
        wait_for("the nodes", self.unready_nodes)
        self.trireme("taint", "node", "client", "load=only:NoSchedule")

    def start_servers(self):
        """Starts the servers that do not run."""
        run(self.program, "up", "--detach", "--agents", 0, "--address", SERVERS_ADDRESS, "--data-dir", self.data)

    def stop(self):
        for node in self.nodes:
            node.power_off()

    def command(self, *words):
        return [self.program, "--kubeconfig", self.data / "admin.kubeconfig", *words]

    def trireme(self, *words, namespace="apps", **options):
        return run(*self.command("--namespace", namespace, *words), **options)

    def get(self, *words):
        return json.loads(self.trireme("get", *words, "--output", "json"))["items"]

    def status(self):
        return json.loads(self.trireme("cluster", "status", "--output", "json"))

    def leader(self):
        return next((member["name"] for member in self.status()["members"] if member["role"] == "Leader"), None)

    def server_process(self, name):
        return json.loads((self.data / "run" / f"{name}.json").read_text())["pid"]

    def nodes_with(self, condition):
        def has(node):
            return any((found["type"], found["status"]) == (condition, "True") for found in node["status"].get("conditions", []))

        return {node["metadata"]["name"] for node in self.get("nodes") if has(node)}

    def unready_nodes(self):
        return {node.name for node in self.nodes} - self.nodes_with("Ready")
