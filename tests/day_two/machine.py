"""Machines: namespaces with their own network, files and processes, and a stand-in for systemd."""

import json
import os
import subprocess
import time
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
# Seconds for anything that normally takes a few.
PATIENCE = 600
# First three numbers of the machines' addresses. The clients have the last one, 254.
NETWORK = "10.77.0"

# Plain processes need no container runtime, and the disk of a test machine may be nearly full.
CONFIG = """agent:
  runtime: process
  eviction-hard: memory.available<100Mi
  image-gc-high-threshold: 100
"""

BOOT = """
set -e
cp -a /etc "$1/etc"
mkdir -p "$1/local" "$1/var/dpkg/info" "$1/var/dpkg/updates" "$1/etc/trireme"
dpkg-query --status libc6 libgcc-s1 libstdc++6 >"$1/var/dpkg/status"
for part in bin lib share; do
    mkdir "$1/$part" "$1/$part.work"
    mount -t overlay overlay -o "lowerdir=/usr/$part,upperdir=$1/$part,workdir=$1/$part.work" "/usr/$part"
done
install "$3/systemctl.sh" "$1/local/systemctl"
install "$3/journalctl.sh" "$1/local/journalctl"
printf %s "$4" >"$1/etc/trireme/config.yaml"
# The host's settings of dpkg name its log, and may leave out manual pages.
rm -f "$1"/etc/dpkg/dpkg.cfg.d/*
echo "log /run/dpkg" >"$1/etc/dpkg/dpkg.cfg"
mkdir -p "$1/run/systemd/system"
mount --bind "$1/etc" /etc
mount --bind "$1/local" /usr/local/bin
mount --bind "$1/var" /var/lib
mount --bind "$1/run" /run
hostname "$2"
ip link set lo up
echo ready
cat
"""


class Failed(Exception):
    """A command or a check has failed."""


def require(holds, problem):
    if not holds:
        raise Failed(problem)


def wait_for(what, look):
    """Calls `look` until it returns a true value, and returns that."""
    deadline, last = time.monotonic() + PATIENCE, "it is not true"
    pause = 0.01
    while time.monotonic() < deadline:
        try:
            if found := look():
                return found
        except (Failed, OSError) as error:
            last = error
        time.sleep(pause)
        pause = min(2 * pause, 0.25)
    raise Failed(f"timeout while waiting for {what}: {last}")


def ip(line):
    subprocess.run(["ip", *line.split()], check=True)


def make_switch():
    """Makes the bridge of all machines. The caller must have a network namespace of its own."""
    for line in ["link set lo up", "link add switch type bridge", f"address add {NETWORK}.254/24 dev switch", "link set switch up"]:
        ip(line)


class Machine:
    """A running machine. All its processes end with `power_off`."""

    # Parts of command lines: the id of a service's main process, and the installation of a package.
    MAIN_PROCESS = "$(cat /run/trireme-{}.pid)"
    INSTALL = "dpkg --install {}"

    def __init__(self, work, number):
        self.name, self.address = f"oar-{number}", f"{NETWORK}.{number}"
        self.files = work / self.name
        self.files.mkdir()
        self.prepare()

    def prepare(self):
        self.data_dir = self.files / "var/trireme"

    def boot(self):
        self.hold(["unshare"], BOOT, [self.files, self.name, CHECKOUT / "tests/e2e/install", CONFIG])

    def hold(self, unshare, script, arguments):
        """Starts the first process. When it is ready, connects the machine to the switch."""
        namespaces = [*unshare, "--net", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
        self.holder = subprocess.Popen(
            [*namespaces, "bash", "-c", script, "boot", *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        require(self.holder.stdout.readline() == "ready\n", f"{self.name} did not boot")
        self.process = Path(f"/proc/{self.holder.pid}/task/{self.holder.pid}/children").read_text().strip()
        ip(f"link add {self.name} master switch up type veth peer name eth0 netns {self.process}")
        self.run(f"ip address add {self.address}/24 dev eth0 && ip link set eth0 up && ip route add default via {NETWORK}.254")

    def start(self, line):
        """Starts a command line of a shell. Its errors are part of its output."""
        enter = ["nsenter", "--target", self.process, "--mount", "--uts", "--pid", "--net", "--ipc", "--cgroup"]
        environment = {name: value for name, value in os.environ.items() if name not in ("KUBECONFIG", "TRIREME_CONFIG")}
        return subprocess.Popen(
            [*enter, "bash", "-c", f"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin; {line}"],
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=environment,
        )

    def finish(self, line, command):
        """Waits for a command that must succeed, and returns its output."""
        try:
            said, _ = command.communicate(timeout=PATIENCE)
        except subprocess.TimeoutExpired:
            command.kill()
            raise Failed(f"{self.name}: `{line}` did not end") from None
        require(command.returncode == 0, f"{self.name}: `{line}` ended with {command.returncode}:\n{said}")
        return said

    def run(self, line):
        return self.finish(line, self.start(line))

    def json(self, arguments):
        return json.loads(self.run(f"trireme {arguments} -o json 2>/dev/null"))

    def runs_program(self, service, program):
        """Tells if the main process of a service runs this file's content."""
        return self.run(f"cmp -s /proc/{self.MAIN_PROCESS.format(service)}/exe {program} && echo yes || true") == "yes\n"

    def restart_server(self, _killed):
        wait_for("the server to end", lambda: self.run("systemctl is-active trireme-server || echo ended"))
        wait_for("the server to start", lambda: self.run("systemctl start trireme-server && echo started"))

    def log_tails(self):
        logs = sorted(self.files.glob("run/*.log"))
        return "".join(f"--- {self.name} {log.name}\n" + "".join(log.read_text().splitlines(True)[-25:]) for log in logs)

    def power_off(self):
        self.holder.kill()
        self.holder.wait()
