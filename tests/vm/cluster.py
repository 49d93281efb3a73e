"""A cluster of virtual machines. Its client runs on the host, which is faster than an emulated machine."""

import json
import re
import subprocess
import time

from machine import Failed, require
from qemu import VirtualMachine

# Seconds until a condition must hold.
DEADLINE = 180
# An emulated server on a busy host can miss the client's timeout for connections.
CONNECT_ATTEMPTS = 10
SHELL, HELLO = "trireme.local/shell:1", "trireme.local/hello:1"
BUILD_SHELL = f"""set -e; mkdir -p shell/bin; cd shell; cp /usr/bin/busybox bin; ln -sf busybox bin/sh
printf 'FROM scratch\\nCOPY bin /bin\\n' >Containerfile; trireme image build . --tag {SHELL}"""
SYSTEMD_DRIVER = """set -e
containerd config default | sed '/SystemdCgroup/s/false/true/; /sandbox_image/s|".*"|"trireme.local/pause:1"|' >config
mv config /etc/containerd/config.toml; systemctl restart containerd
mkdir -p pause /etc/trireme; cp /usr/bin/busybox pause
printf 'FROM scratch\\nCOPY busybox /sleep\\nENTRYPOINT ["/sleep", "1d"]\\n' >pause/Containerfile
trireme image build pause --tag trireme.local/pause:1 --output pause.tar; ctr --namespace k8s.io image import pause.tar
printf 'agent:\\n  containerd-socket: /run/containerd/containerd.sock\\n  cni: trireme\\n  cni-bin-dir: /usr/lib/cni\\n' >/etc/trireme/config.yaml"""
IDLE = "trap exit TERM; sleep 1d & wait"


def equal(what, found, wanted):
    require(found == wanted, f"{what}: {found!r} instead of {wanted!r}")


def eventually(what, look, wanted=True):
    """Calls `look` until it returns `wanted`. It may fail until then."""
    deadline = time.monotonic() + DEADLINE
    while True:
        try:
            return equal(what, look(), wanted)
        except (Failed, LookupError):
            if time.monotonic() > deadline:
                raise
        time.sleep(2)


class Cluster:
    def __init__(self, work, release):
        self.work, self.release, self.machines = work, release, []
        self.kubeconfig = work / "kubeconfig"

    def add_machine(self):
        machine = VirtualMachine(self.work, len(self.machines) + 1)
        self.machines.append(machine)
        machine.boot()
        machine.run(machine.INSTALL.format(f"/mnt/{self.release.package.relative_to(self.work)}"))
        return machine

    def install(self, systemd_driver):
        """Replaces all machines by a new one with a server and an agent."""
        for machine in self.machines:
            machine.power_off()
        self.node = self.add_machine()
        if systemd_driver:
            self.node.run(SYSTEMD_DRIVER)
        self.node.run("trireme install server --cluster-init --with-agent")
        kubeconfig = self.node.run("cat /var/lib/trireme/admin.kubeconfig")
        self.kubeconfig.write_text(re.sub(r"https://\S+:6443", f"https://{self.node.address}:6443", kubeconfig))
        self.import_images()

    def configure(self, flags):
        """Changes settings of the first node's agent."""
        self.node.run(f"trireme install agent {flags} && systemctl restart trireme-agent")

    def import_images(self):
        self.node.run(BUILD_SHELL)
        self.call("image import", self.work / "hello.tar")

    def call(self, words, *arguments, text=""):
        command = [self.release.program, *words.split(), *arguments]
        for _ in range(CONNECT_ATTEMPTS):
            done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=DEADLINE, env={"KUBECONFIG": self.kubeconfig})
            if "[UNREACHABLE]" not in done.stderr:
                break
        require(done.returncode == 0, f"`trireme {words}` ended with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout.strip()

    def get(self, words):
        return json.loads(self.call(f"get {words} -o json"))

    def create(self, kind, name, version="v1", **fields):
        metadata = {"name": name, "labels": {"test": name}}
        self.call("apply -f -", text=json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata, **fields}))

    def pod(self, name, script=IDLE, spec=None, phase="Running", **container):
        """Creates a pod with one container, and waits for a phase unless that is None."""
        container = {"name": "main", "image": SHELL, "command": ["sh", "-c", script], **container}
        usual = {"containers": [container], "nodeName": self.node.name, "terminationGracePeriodSeconds": 1}
        self.create("Pod", name, spec=usual | (spec or {}))
        if phase:
            eventually(f"phase of {name}", lambda: self.status(name)["phase"], phase)

    def status(self, pod):
        return self.get(f"pod {pod}")["status"]

    def container(self, pod):
        return self.status(pod)["containerStatuses"][0]

    def shell(self, pod, script):
        return self.call(f"exec {pod} -- sh -c", script)

    def group(self, pod):
        """Returns the directory of the control group of a pod's container."""
        return self.node.run(f"find /sys/fs/cgroup -name '*{self.container(pod)['containerID'].split('/')[-1]}*'").strip()

    def require_files(self, directory, wanted):
        found = self.node.run(f"cd {directory} && cat {' '.join(wanted)}").splitlines()
        equal(directory, dict(zip(wanted, found)), {name: str(value) for name, value in wanted.items()})

    def summary(self):
        return json.loads(self.call(f"get --raw /api/v1/nodes/{self.node.name}/proxy/stats/summary"))

    def conditions(self):
        """Returns the node's conditions that are true."""
        return [each["type"] for each in self.get(f"node {self.node.name}")["status"]["conditions"] if each["status"] == "True"]

    def clear(self):
        """Deletes the objects of a case. A restart of the agent ends the node's pressure, which would last for 5 minutes."""
        eventually("the deletion", lambda: self.call("delete pods,services,networkpolicies -l test --wait=false") is not None)
        eventually("number of pods", lambda: len(self.get("pods")["items"]), 0)
        if self.conditions() != ["Ready"]:
            self.node.run("systemctl restart trireme-agent")
            eventually("conditions of the node", self.conditions, ["Ready"])
