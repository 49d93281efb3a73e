"""Looks at the nodes without the cluster's help: for containers that run twice, and for leaks."""

import collections
import contextlib
import json
import os
import re
import threading
import time
from pathlib import Path

from machines import CGROUPS, SERVERS

WITNESS_PERIOD_SECONDS = 0.5
# A process may have this many more open files without pods than before the first pod.
OPEN_FILES_GROWTH_MAX = 24
# Its memory may grow by half, and by this much more.
MEMORY_GROWTH_MAX_MIB = 32
# A server's caches fill for hours under this load. With full caches and few objects it has about 130 MiB, so it may have this much.
SERVER_WITH_CACHES_MIB = 150
# Directories that are not searched for files: the contents of images and containers, and the empty working directories of
# containers from before a reboot, which containerd keeps.
OPAQUE = re.compile(r"/snapshots/\d+$|/rootfs$|/root/io.containerd.runtime.v2.task/k8s.io$")
# An agent keeps the empty map and the rule for each number of endpoints that a service has had. A lock is named after the network
# namespace, which changes with each boot.
NUMBERED = re.compile(r"\d+(?=\.lock$)|^.*(endpoints-\d+|numgen random mod \d+).*$")


class Witness:
    """Notes each container of a pod's name that has processes in two control groups at once."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.containers = {}
        self.twins = set()
        self.seen = 0
        threading.Thread(target=self.run, daemon=True).start()

    def run(self):
        while True:
            for node in self.nodes:
                with contextlib.suppress(OSError, ValueError):
                    self.discover(node)
            self.compare()
            time.sleep(WITNESS_PERIOD_SECONDS)

    def discover(self, node):
        for bundle in Path(f"/proc/{node.init}/root/run/trireme").glob("*/state/io.containerd.runtime.v2.task/k8s.io/*"):
            if bundle.name not in self.containers:
                spec = json.loads((bundle / "config.json").read_text())
                group = spec["linux"]["cgroupsPath"].lstrip("/")
                node.group = group.split("/")[0]
                pod, container = (spec["annotations"].get(f"io.kubernetes.cri.{key}-name") for key in ("sandbox", "container"))
                hierarchy = CGROUPS if (CGROUPS / "cgroup.procs").exists() else CGROUPS / "pids"
                self.containers[bundle.name] = (container and f"{pod}/{container}", hierarchy / group / "cgroup.procs", bundle)
                self.seen += bool(container)

    def compare(self):
        running = {}
        for key, (name, processes, bundle) in list(self.containers.items()):
            if name and has_content(processes):
                # The first one may have ended since it was read.
                if name in running and has_content(running[name]):
                    self.twins.add(name)
                running[name] = processes
            elif not os.path.exists(bundle):
                del self.containers[key]


def has_content(path):
    try:
        return bool(path.read_bytes())
    except OSError:
        return False


def files_below(root, prefix):
    for directory, directories, files in os.walk(f"{prefix}{root}"):
        if OPAQUE.search(directory):
            directories.clear()
        else:
            yield from (f"{directory.removeprefix(prefix)}/{name}" for name in directories + files)


def belongings(node):
    """Returns everything on a node that a pod could leave behind, by kind."""
    prefix = f"/proc/{node.init}/root"
    addresses = [line.split()[1:4] for line in node.run("ip", "-oneline", "-4", "address").splitlines()]
    links = [link["ifname"] for link in json.loads(node.run("ip", "-json", "link"))]
    kinds = {
        "mounts": [line.split()[4] for line in Path(f"/proc/{node.init}/mountinfo").read_text().splitlines()],
        "addresses": [*map(" ".join, addresses), *links, *node.run("ip", "route").splitlines()],
        "rules": re.split(r"\s*[,\n{}]\s*", node.run("nft", "--stateless", "list", "ruleset")),
        "files": [*files_below(node.disk.path, prefix), *files_below("/run", prefix)],
        # containerd and the agent make the groups above these on demand.
        "control groups": {group.name for group in node.control_groups() if group.name.startswith("pod")},
        "processes": [words[0] for words in node.processes().values()],
    }
    return {kind: collections.Counter(filter(None, (NUMBERED.sub("", item) for item in items))) for kind, items in kinds.items()}


def expire_leases(node):
    """Does now what containerd does after a day. A lease keeps the snapshot of a container whose creation was cut short."""
    for socket in Path(f"/proc/{node.init}/root/run/trireme").glob("*/containerd.sock"):
        leases = ["ctr", "--address", f"/run/trireme/{socket.parent.name}/{socket.name}", "--namespace", "k8s.io", "leases"]
        for line in node.run(*leases, "list").splitlines():
            if "containerd.io/gc.expire=" in line:
                print(f"{node.name} has the lease {line}", flush=True)
                node.run(*leases, "delete", "--sync", line.split()[0])


def leftovers(node, before):
    grown = ((kind, sorted(items - before[kind])) for kind, items in belongings(node).items())
    return [f"leak of {kind} on {node.name}: {len(items)}, such as {items[:3]}" for kind, items in grown if items]


def open_files(pid):
    """Counts them without the store's tables: these grow with the data, up to a limit of their own."""
    return sum(not os.path.realpath(file).endswith(".sst") for file in Path(f"/proc/{pid}/fd").iterdir())


def usage(cluster):
    """Returns the memory in MiB and the number of open files of each server, agent and containerd."""
    processes = {name: cluster.server_process(name) for name in SERVERS}
    processes |= {f"{name} of {node.name}": pid for node in cluster.nodes for name, pid in node.daemons().items()}
    memory = {name: re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()) for name, pid in processes.items()}
    return {name: (int(memory[name][1]) // 1024, open_files(pid)) for name, pid in processes.items()}


def growth(empty, warm, now):
    """Compares open files with those of the empty cluster, and memory with that of the cluster after some work."""
    for name, (memory, files) in now.items():
        if files > empty[name][1] + OPEN_FILES_GROWTH_MAX:
            yield f"leak of open files in {name}: {empty[name][1]} became {files}"
        if memory > max(warm[name][0] * 1.5 + MEMORY_GROWTH_MAX_MIB, SERVER_WITH_CACHES_MIB if name in SERVERS else 0):
            yield f"leak of memory in {name}: {warm[name][0]} MiB became {memory} MiB"
