"""The course of a run: it starts the applications, updates them and breaks the cluster under load, and checks after each step."""

import contextlib
import itertools
import json
import os
import signal
import subprocess
import time
import urllib.request
from pathlib import Path

import checks
from machines import SERVERS, Failure, wait_for

HERE = Path(__file__).parent
# Time for which a fault lasts after the cluster has noticed it.
FAULT_SECONDS = 10
# Agents look for leftovers once a minute.
CLEANUP_SECONDS = 90
PLANTED_OBJECTS = 160
PLANTED = ["mounts", "addresses", "rules", "of files", "open files", "memory", "processes", "api: lost", "ran twice"]


def say(text):
    print(time.strftime("%T"), text, flush=True)


def is_rolled_out(workload):
    status = workload.get("status", {})
    if workload["kind"] == "DaemonSet":
        wanted, counts = 3, ["currentNumberScheduled", "updatedNumberScheduled", "numberAvailable"]
    else:
        wanted, counts = workload["spec"]["replicas"], ["replicas", "updatedReplicas", "availableReplicas"]
    is_current = status.get("observedGeneration") == workload["metadata"]["generation"]
    return is_current and all(status.get(count) == wanted for count in counts)


class Scenario:
    def __init__(self, cluster, applications):
        self.cluster, self.applications = cluster, applications
        self.clients = [*applications, "api"]
        self.trireme = cluster.trireme
        self.witness = checks.Witness(cluster.nodes)
        self.findings = []

    def load(self, *path):
        with urllib.request.urlopen(f"http://{self.cluster.client.address}:8080/{'/'.join(path)}", timeout=60) as response:
            return json.load(response)

    def note(self, finding):
        self.findings.append(finding)
        say(f"FAILED: {finding}")

    def prepare(self, images):
        """Brings the images to the nodes, runs one pod on each, and notes what the nodes have without pods."""
        self.trireme("create", "namespace", "apps")
        for image, nodes in [("apps", self.cluster.workers), ("load", [self.cluster.client])]:
            self.trireme("image", "import", images[image], *(f"--node={node.name}" for node in nodes))
            for node in nodes:
                pod = ["run", node.name, f"--image=trireme.local/{image}:1", "--restart=Never"]
                self.trireme(*pod, "--overrides", json.dumps({"spec": {"nodeName": node.name}}), "--", "busybox", "sleep", "2")
        wait_for("the first pods", lambda: self.trireme("get", "pods", "--field-selector=status.phase!=Succeeded", "-o=name"))
        self.remove_applications()
        self.before = {node: checks.belongings(node) for node in self.cluster.nodes}
        self.empty = checks.usage(self.cluster)

    def start_applications(self):
        self.trireme("create", "namespace", "apps")
        self.trireme("create", "configmap", "load", f"--from-file={HERE}/load.py")
        self.trireme("apply", f"-f={HERE}/load.yaml", *(f"-f={HERE}/manifests/{name}.yaml" for name in self.applications))
        wait_for("the applications", self.unready_workloads)
        wait_for("the load", lambda: self.load("counters"))
        for name in self.clients:
            self.load("start", name)
        self.settle()
        self.warm = checks.usage(self.cluster)

    def remove_applications(self):
        self.trireme("delete", "namespace", "apps", "--wait=false")
        wait_for("the end of the namespace", lambda: "namespace/apps\n" in self.trireme("get", "namespaces", "-o=name"))
        wait_for("the end of the volumes", lambda: self.trireme("get", "persistentvolumes", "-o=name"))

    def unready_workloads(self):
        workloads = self.cluster.get("deployments,statefulsets,daemonsets")
        unready = [workload["metadata"]["name"] for workload in workloads if not is_rolled_out(workload)]
        return unready or [pod["metadata"]["name"] for pod in self.pods() if "deletionTimestamp" in pod["metadata"]]

    def pods(self):
        """Returns the pods that run for good: those of Jobs have no label `app`."""
        return self.cluster.get("pods", "--selector=app", "--field-selector=status.phase!=Failed,status.phase!=Succeeded")

    def containers(self):
        statuses = ((pod, status) for pod in self.pods() for status in pod["status"].get("containerStatuses", []))
        return {(pod["metadata"]["name"], status.get("containerID")) for pod, status in statuses}

    def await_service(self, names):
        before = self.load("counters")
        for name in names:
            self.load("wake", name)

        def silent():
            now = self.load("counters")
            serves = {name for name in names if now[name]["is_serving"] and now[name]["succeeded"] > before[name]["succeeded"]}
            return {name: now[name]["error"] for name in names if name not in serves}

        wait_for("answers", silent)

    def settle(self):
        """Waits until all applications are ready, answer, and have all acknowledged writes."""
        wait_for("the nodes", self.cluster.unready_nodes)
        wait_for("the applications", self.unready_workloads)
        self.await_service(self.clients)
        problems = dict.fromkeys(self.clients)

        def unchecked():
            nonlocal problems
            problems = {name: problem for name in problems if (problem := self.load("problem", name))}
            return problems

        wait_for("all acknowledged writes", unchecked)

    def step(self, title, action, may_fail, keeps_containers=False):
        """Runs one step. `may_fail` takes the name and the availability of a client."""
        started, before, containers = time.monotonic(), self.load("counters"), self.containers()
        action()
        self.settle()
        after = self.load("counters")
        failed = {name: count for name in after if (count := after[name]["failed"] - before[name]["failed"])}
        succeeded = sum(after[name]["succeeded"] - before[name]["succeeded"] for name in after)
        say(f"{title}: {time.monotonic() - started:.0f} s, {succeeded} requests succeeded, failed: {failed or 'none'}")
        for name, count in failed.items():
            if not may_fail(name, after[name]["availability"]):
                self.note(f"{title}: {count} requests to {name} failed, the last with {after[name]['error']}")
        if keeps_containers and (ended := containers - self.containers()):
            self.note(f"{title}: containers ended in {sorted(pod for pod, _ in ended)}")

    def steps(self, nodes):
        """Yields the arguments of `step` for one round, in which these nodes fail."""
        names = ", ".join(node.name for node in nodes)
        nobody, anybody = lambda *_: False, lambda *_: True
        api_clients = lambda name, _: name in ("api", "pipeline")
        yield "update of Deployments and DaemonSets", lambda: self.update("deployments,daemonsets"), nobody
        yield "update of StatefulSets", lambda: self.update("statefulsets"), lambda _, kind: kind != "replicated"
        yield "leader killed", self.kill_leader, api_clients, True
        yield "leader's disk full", self.fill_leaders_disk, api_clients, True
        for daemon in ["agent", "containerd"]:
            yield f"{daemon} killed on {names}", lambda: self.kill(daemon, nodes), api_clients, True
        first = nodes[0]
        yield f"{first.name} cut off", lambda: self.lose(first, first.disconnect, first.connect), anybody
        for node in nodes:
            yield f"{node.name} without power", lambda: self.lose(node, node.power_off, node.power_on), anybody
        yield f"disk full on {names}", lambda: self.fill_disks(nodes), anybody

    def update(self, kinds):
        if workloads := self.trireme("get", kinds, "-o=name").split():
            self.trireme("rollout", "restart", *workloads)

    def victim_leader(self):
        """Returns the leader. The last server is spared, so that its leaks add up."""
        wait_for("a leader", lambda: not self.cluster.leader())
        if self.cluster.leader() == SERVERS[-1]:
            self.trireme("cluster", "transfer-leader", SERVERS[0])
        return self.cluster.leader()

    def kill_leader(self):
        leader = self.victim_leader()
        os.kill(self.cluster.server_process(leader), signal.SIGKILL)
        wait_for("another leader", lambda: self.cluster.leader() in (leader, None))
        time.sleep(FAULT_SECONDS)
        self.cluster.start_servers()

    def fill_leaders_disk(self):
        disk = self.cluster.server_disks[self.victim_leader()]
        disk.fill()
        wait_for("the alarm", lambda: not self.cluster.status().get("alarms"))
        time.sleep(FAULT_SECONDS)
        disk.free()
        self.cluster.start_servers()
        wait_for("the end of the alarm", lambda: self.cluster.status().get("alarms"))

    def kill(self, daemon, nodes):
        for node in nodes:
            pid = node.daemons()[daemon]
            os.kill(pid, signal.SIGKILL)
            wait_for(f"a new {daemon} on {node.name}", lambda: node.daemons().get(daemon) in (pid, None))
            time.sleep(FAULT_SECONDS / 2)

    def lose(self, node, leave, come_back):
        """Keeps a node away until its pods are evicted, and the applications with replicas answer without it."""

        def staying():
            pods = [pod["metadata"] for pod in self.pods() if pod["spec"].get("nodeName") == node.name]
            return [pod["name"] for pod in pods if "deletionTimestamp" not in pod and pod["labels"]["app"] != "node-exporter"]

        leave()
        wait_for(f"the loss of {node.name}", lambda: node.name not in self.cluster.unready_nodes())
        wait_for(f"the eviction from {node.name}", staying)
        self.await_service([name for name, client in self.load("counters").items() if client["availability"] != "single"])
        come_back()

    def fill_disks(self, nodes):
        names = {node.name for node in nodes}
        for node in nodes:
            node.disk.fill()
        wait_for("DiskPressure", lambda: names - self.cluster.nodes_with("DiskPressure"))
        # Time for an eviction or two.
        time.sleep(3 * FAULT_SECONDS)
        for node in nodes:
            node.disk.free()
        time.sleep(FAULT_SECONDS)
        # An agent keeps the condition for 5 minutes, as a kubelet does. A new one does not.
        self.kill("agent", nodes)
        wait_for("the end of DiskPressure", lambda: self.cluster.nodes_with("DiskPressure"))

    def once(self):
        for step in self.steps(self.cluster.workers):
            self.step(*step)

    def soak(self, minutes):
        """Runs rounds until the time is over. The last worker is spared, so that its leaks add up."""
        deadline = time.monotonic() + minutes * 60
        for number, node in enumerate(itertools.cycle(self.cluster.workers[:-1]), 1):
            for step in self.steps([node]):
                if time.monotonic() > deadline:
                    return
                self.step(*step)
            usage = checks.usage(self.cluster)
            say(f"MiB and open files after round {number}: {usage}")
            if number == 1:
                self.warm = usage

    def plant(self):
        """Causes one finding of each kind."""
        node = self.cluster.workers[0]
        node.run("mount", "-t", "tmpfs", "tmpfs", "/mnt")
        node.run("ip", "address", "add", "192.0.2.1/32", "dev", "lo")
        node.run("nft", "add table ip planted")
        node.run("setsid", "--fork", "sh", "-c", "exec sleep infinity >/dev/null 2>&1")
        (node.disk.path / "planted").touch()
        self.load("plant", "api")
        # The servers keep the connections of these watches, and the objects.
        for _ in range(2 * checks.OPEN_FILES_GROWTH_MAX):
            subprocess.Popen(self.cluster.command("get", "nodes", "--watch"), stdout=subprocess.DEVNULL)
        for number in range(PLANTED_OBJECTS):
            large = {"apiVersion": "v1", "kind": "ConfigMap", "data": {"text": os.urandom(500_000).hex()}}
            large["metadata"] = {"name": f"planted-{number}"}
            self.trireme("create", "-f=-", namespace="default", input=json.dumps(large))
        # With a stopped agent, a pod that is deleted by force runs on beside its successor.
        twin = ["run", "twin", "--image=trireme.local/apps:1", "--overrides"]
        for place in self.cluster.workers[:2]:
            spec = json.dumps({"spec": {"nodeName": place.name, "terminationGracePeriodSeconds": 1}})
            self.trireme(*twin, spec, "--", "sleep", "1000")
            self.trireme("wait", "pod/twin", "--for=condition=Ready")
            if place is node:
                os.kill(node.daemons()["agent"], signal.SIGSTOP)
                self.trireme("delete", "pod", "twin", "--force", "--grace-period=0")
        time.sleep(2 * checks.WITNESS_PERIOD_SECONDS)
        os.kill(node.daemons()["agent"], signal.SIGCONT)
        self.note(f"api: {self.load('problem', 'api')}")
        self.finish(patience_seconds=0)

    def finish(self, patience_seconds=CLEANUP_SECONDS):
        """Removes the applications, and looks for what is left of them."""
        counters = self.load("counters").values()
        requests, writes = (sum(client[key] for client in counters) for key in ("succeeded", "writes"))
        say(f"{requests} requests succeeded, {writes} writes were acknowledged, {self.witness.seen} containers ran")
        self.remove_applications()
        for node in self.cluster.nodes:
            checks.expire_leases(node)

        def leaks():
            left = [leak for node in self.cluster.nodes for leak in checks.leftovers(node, self.before[node])]
            return left + list(checks.growth(self.empty, self.warm, checks.usage(self.cluster)))

        with contextlib.suppress(Failure):
            wait_for("the removal of leftovers", leaks, patience_seconds)
        for finding in leaks() + [f"{name} ran twice" for name in sorted(self.witness.twins)]:
            self.note(finding)
        say(f"MiB and open files at the end: {checks.usage(self.cluster)}")
