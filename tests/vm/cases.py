"""The cases, in the order in which they run. Each begins with a ready node without pods. Expected values are those of Kubernetes."""

import json
import re

from cluster import HELLO, IDLE, equal, eventually
from machine import NETWORK, require

MIB = 1 << 20
LIMITED = {"requests": {"cpu": "500m", "memory": "32Mi"}, "limits": {"cpu": "750m", "memory": "64Mi"}}
LIMITS = {"cpu.max": "75000 100000", "memory.max": 64 * MIB}
ONCE = {"restartPolicy": "Never"}
CASES = {}


def case(function):
    CASES[function.__name__.replace("_", "-")] = function
    return function


def serve(cluster, spec=None):
    """Starts the pod and service `web`, and a pod `client` that reaches them."""
    ports = [{"port": 80, "targetPort": 8080, "nodePort": 30080}]
    cluster.create("Service", "web", spec={"type": "NodePort", "selector": {"test": "web"}, "ports": ports, "sessionAffinity": "ClientIP"})
    cluster.pod("web", f"echo ok >index.html; httpd -p 8080; {IDLE}", spec, None, ports=[{"containerPort": 8080, "hostPort": 8081}])
    cluster.pod("client")
    await_reach(cluster)


def await_reach(cluster, pod="client", address="web", wanted="ok"):
    eventually(f"{address} from {pod}", lambda: cluster.shell(pod, f"timeout 5 wget -qO- {address} || echo blocked"), wanted)


@case
def services(cluster):
    serve(cluster)
    await_reach(cluster, "web", "web.default")
    for address in [cluster.get("service web")["spec"]["clusterIP"], f"{cluster.node.address}:30080", f"{cluster.node.address}:8081"]:
        await_reach(cluster, address=address)
        equal(f"{address} from the node", cluster.node.run(f"timeout 60 busybox wget -qO- {address}"), "ok\n")
    equal("events", [line for line in cluster.call("events -A").splitlines() if "PodNetworkDegraded" in line], [])


@case
def policies(cluster):
    serve(cluster)
    for allowed, wanted in [("other", "blocked"), ("client", "ok")]:
        rule = {"from": [{"podSelector": {"matchLabels": {"test": allowed}}}], "ports": [{"port": 8080}]}
        cluster.create("NetworkPolicy", "web", "networking.k8s.io/v1", spec={"podSelector": {}, "ingress": [rule]})
        await_reach(cluster, wanted=wanted)


@case
def network_restart(cluster):
    """Debian's firewall flushes all rules, and systemd-networkd removes foreign routes."""
    serve(cluster)
    cluster.node.run("systemctl restart nftables systemd-networkd systemd-sysctl && udevadm trigger --settle -c add -s net")
    await_reach(cluster)


@case
def resolved(cluster):
    """Pods cannot reach the stub of systemd-resolved at 127.0.0.53."""
    cluster.pod("default", spec={"dnsPolicy": "Default"})
    equal("name servers", cluster.shell("default", "grep ^nameserver /etc/resolv.conf"), f"nameserver {NETWORK}.254")


@case
def port_53(cluster):
    """A name server on all addresses of the node works beside the cluster's."""
    cluster.node.run("systemctl mask --runtime --now systemd-resolved && dnsmasq --no-resolv --address=/lan.test/192.0.2.7")
    try:
        cluster.node.run("systemctl restart trireme-agent")
        serve(cluster)
        found = cluster.shell("client", f"nslookup -type=a lan.test. {cluster.node.address}")
        require("192.0.2.7" in found, f"dnsmasq answered {found}")
    finally:
        cluster.node.run("pkill --pidfile /run/dnsmasq.pid; systemctl unmask --runtime systemd-resolved; systemctl start systemd-resolved")


@case
def nfs(cluster):
    """The data outlives its pods, and a pod ends while the server is down."""
    cluster.node.run("mkdir -p /export && echo '/export *(rw,no_root_squash)' >/etc/exports && systemctl start nfs-server")
    export = {"server": cluster.node.address, "path": "/export"}
    shared, size = {"accessModes": ["ReadWriteMany"], "storageClassName": ""}, {"storage": "1Gi"}
    cluster.create("PersistentVolume", "nfs", spec=shared | {"capacity": size, "nfs": export, "mountOptions": ["vers=4.1"]})
    cluster.create("PersistentVolumeClaim", "nfs", spec=shared | {"resources": {"requests": size}})

    def start(name, source, phase="Running", **mount):
        cluster.pod(name, IDLE, {"volumes": [{"name": "data", **source}]}, phase, volumeMounts=[{"name": "data", "mountPath": "/data", **mount}])

    start("wrong", {"nfs": export | {"path": "/missing"}}, None)
    start("writer", {"persistentVolumeClaim": {"claimName": "nfs"}}, subPath="part")
    start("reader", {"nfs": export | {"readOnly": True}})
    cluster.shell("writer", "echo ok >/data/file && grep ' /data .*vers=4.1' /proc/mounts")
    equal("the reader", cluster.shell("reader", "cat /data/part/file; touch /data/new || echo denied"), "ok\ndenied")
    eventually("the cause", lambda: "cannot mount" in cluster.call("describe pod wrong"))
    cluster.call("delete pod writer")
    cluster.node.run("systemctl stop nfs-server")
    cluster.clear()
    eventually("mounts", lambda: cluster.node.run("grep :/export /proc/mounts; true"), "")
    cluster.require_files("/export", {"part/file": "ok"})


@case
def limits(cluster):
    """A reload of systemd must not change limits: moby/moby#51446, containers/crun#1011."""
    cluster.pod("limited", resources=LIMITED)
    group = cluster.group("limited")
    for command in ["true", "systemctl daemon-reload", "systemctl daemon-reexec"]:
        cluster.node.run(command)
        cluster.require_files(group, LIMITS | {"memory.oom.group": 1, "../../cpu.weight": 20})
        cluster.require_files(f"{group}/..", LIMITS | {"cpu.weight": 20})
        equal("limit in the container", cluster.shell("limited", "cat /sys/fs/cgroup/memory.max"), str(64 * MIB))
    cluster.pod("later")
    cluster.require_files(cluster.group("later"), {"../cpu.weight": 1, "../../cpu.weight": 1})


@case
def resize(cluster):
    cluster.pod("limited", resources=LIMITED)
    group = cluster.group("limited")
    for millis, mebibytes in [(900, 128), (600, 48)]:
        wanted = {"cpu": f"{millis}m", "memory": f"{mebibytes}Mi"}
        patch = {"spec": {"containers": [{"name": "main", "resources": {"limits": wanted}}]}}
        cluster.call("patch pod limited --subresource resize -p", json.dumps(patch))
        eventually("limits", lambda: cluster.container("limited")["resources"]["limits"], wanted)
        cluster.node.run("systemctl daemon-reload")
        for directory in [group, f"{group}/.."]:
            cluster.require_files(directory, {"cpu.max": f"{millis * 100} 100000", "memory.max": mebibytes * MIB})


@case
def out_of_memory(cluster):
    """The kernel kills the whole container if a child exceeds the limit."""
    cluster.pod("greedy", f"until [ -e go ]; do sleep 1; done; dd if=/dev/zero of=/dev/null bs=200M; {IDLE}", ONCE, resources=LIMITED)
    cluster.node.run(f"for pid in $(cat {cluster.group('greedy')}/cgroup.procs); do touch /proc/$pid/root/go && break; done")
    eventually("reason", lambda: cluster.container("greedy")["state"]["terminated"]["reason"], "OOMKilled")


@case
def oom_scores(cluster):
    for name, resources, wanted in [("best-effort", {}, "1000"), ("guaranteed", {"limits": LIMITED["limits"]}, "-997")]:
        cluster.pod(name, resources=resources)
        equal(name, cluster.shell(name, "cat /proc/1/oom_score_adj /proc/self/oom_score_adj").split(), [wanted] * 2)


@case
def usage(cluster):
    cluster.pod("filled", image=HELLO, command=["/hello", "fill", "40"], resources=LIMITED)
    eventually("40 MiB in `top`", lambda: bool(re.search(r"\b4\dMi", cluster.call("top pods"))))
    eventually("tens of MiB in the summary", lambda: cluster.summary()["pods"][0]["memory"]["workingSetBytes"] // (10 * MIB), 4)
    text = cluster.call(f"get --raw /api/v1/nodes/{cluster.node.name}/proxy/metrics/cadvisor")
    for name in ["cpu_usage_seconds_total", "cpu_cfs_periods_total", "memory_rss", "spec_memory_limit_bytes", "threads"]:
        values = re.findall(rf'^container_{name}{{.*container="main".*}} (\S+)', text, re.MULTILINE)
        require(values and float(values[0]) > 0, f"container_{name} has the values {values}")


@case
def kernel_caches(cluster):
    """The kernel's cache of file names can fill all free memory. It is no reason to evict pods."""
    def used():
        text = cluster.call(f"get --raw /api/v1/nodes/{cluster.node.name}/proxy/metrics/resource")
        return float(re.search(r"^node_memory_working_set_bytes (\S+)", text, re.MULTILINE)[1]) // MIB

    before = used()
    # About 270 MiB for names that do not exist.
    cluster.node.run("""perl -e 'stat("x" x 245 . $_) for 1 .. 400000'""")
    growth = used() - before
    cluster.node.run("sysctl vm.drop_caches=2")
    require(growth < 100, f"the node's working set grew by {growth} MiB")


@case
def apparmor(cluster):
    cluster.node.run("echo 'profile no-write flags=(attach_disconnected) { file, signal, deny /file w, }' | apparmor_parser --replace")
    for name, profile, wanted in [
        ("usual", None, "cri-containerd.apparmor.d (enforce)"),
        ("local", {"type": "Localhost", "localhostProfile": "no-write"}, "no-write (enforce)"),
        ("unconfined", {"type": "Unconfined"}, "unconfined"),
    ]:
        cluster.pod(name, securityContext={"appArmorProfile": profile})
        found = cluster.shell(name, "cat /proc/1/attr/current")
        require(wanted in found, f"{name} has the profile {found}")
        equal("profile of a command with input", cluster.call(f"exec -i {name} -- sh", text="cat /proc/self/attr/current"), found)
    equal("write", cluster.shell("local", "touch /file || echo denied"), "denied")
    cluster.pod("missing", phase=None, securityContext={"appArmorProfile": {"type": "Localhost", "localhostProfile": "missing"}})
    eventually("reason", lambda: cluster.container("missing")["state"]["waiting"]["reason"], "CreateContainerError")


@case
def restricted_pod(cluster):
    """AppArmor 4 can block the signals of runc: containerd/containerd#10123."""
    context = {"runAsUser": 1000, "allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    context["seccompProfile"] = {"type": "RuntimeDefault"}
    cluster.pod("restricted", spec={"terminationGracePeriodSeconds": 3600}, securityContext=context)
    cluster.shell("restricted", "sleep 1d >&- 2>&- & kill $!")


@case
def user_namespace(cluster):
    """containerd 1.7 has no user namespaces. The pod must not run without one."""
    cluster.pod("mapped", spec={"hostUsers": False}, phase=None)
    eventually("the refusal", lambda: "does not support user namespaces" in cluster.call("describe pod mapped"))


@case
def swap(cluster):
    """Neither containers nor the volumes with Secrets and tokens may swap."""
    cluster.node.run("fallocate -l 256M /swap && mkswap /swap && swapon /swap")
    try:
        cluster.pod("limited", resources=LIMITED)
        cluster.pod("unlimited")
        found = {name: cluster.shell(name, "cat /sys/fs/cgroup/memory.swap.max") for name in ["limited", "unlimited"]}
        found["noswap"] = "noswap" in cluster.shell("limited", "grep serviceaccount /proc/mounts")
        equal("swap", found, {"limited": "0", "unlimited": "0", "noswap": True})
    finally:
        cluster.node.run("swapoff /swap")


@case
def unit_restart(cluster):
    """A unit with left-over processes can fail to start: systemd/systemd#8364."""
    serve(cluster)
    before = cluster.container("web")["containerID"]
    for command in ["restart containerd trireme-server trireme-agent", "kill --kill-whom main --signal KILL trireme-agent"]:
        cluster.node.run(f"systemctl {command}")
        await_reach(cluster)
        equal("container", cluster.container("web")["containerID"], before)


@case
def memory_eviction(cluster):
    cluster.pod("innocent", resources=LIMITED)
    # Grows by 20 MiB at a time, and waits when the kernel has less than 30 MiB to give.
    grow = "awk '/MemAvailable/ { exit $2 < 30000 }' /proc/meminfo && fallocate -l 20M /data/$((i += 1)) || sleep 1"
    volumes = {"volumes": [{"name": "data", "emptyDir": {"medium": "Memory"}}]}
    # The volume holds only the node's allocatable memory, so it alone does not reach the threshold.
    script = f"fallocate -l 50M /dev/shm/more; while :; do {grow}; done"
    cluster.pod("greedy", script, ONCE | volumes, "Failed", volumeMounts=[{"name": "data", "mountPath": "/data"}])
    equal("reason", cluster.status("greedy").get("reason"), "Evicted")
    equal("phase of the other pod", cluster.status("innocent")["phase"], "Running")


@case
def memory_burst(cluster):
    """A pod without a limit takes memory faster than eviction acts. Only that pod may end."""
    daemons = "systemctl show --property MainPID trireme-server trireme-agent"
    before = cluster.node.run(daemons)
    cluster.pod("innocent", resources=LIMITED)
    cluster.pod("greedy", f"for i in 1 2 3; do dd if=/dev/zero bs=1G | sleep 1d & done; {IDLE}", ONCE, "Failed")
    reason = cluster.status("greedy").get("reason") or cluster.container("greedy")["state"]["terminated"]["reason"]
    require(reason in ["Evicted", "OOMKilled"], f"the pod ended with the reason {reason}")
    equal("the other pod", (cluster.shell("innocent", "echo ok"), cluster.container("innocent")["restartCount"]), ("ok", 0))
    equal("daemons", cluster.node.run(daemons), before)


@case
def fork_bombs(cluster):
    usual = cluster.node.run("sysctl --values kernel.threads-max").strip()
    cluster.node.run("sysctl kernel.threads-max=1500 && systemctl restart trireme-agent")
    try:
        cluster.pod("innocent")
        for name in ["one", "two"]:
            # The shell ends when a fork fails. Its trap keeps the container running.
            cluster.pod(name, "trap 'exec sleep 1d' EXIT; while :; do sleep 1d & done", ONCE, None)
        eventually("an eviction", lambda: "Evicted" in [cluster.status(name).get("reason") for name in ["one", "two"]])
        eventually("the other pod", lambda: cluster.shell("innocent", "echo ok"), "ok")
    finally:
        eventually("the old limit", lambda: cluster.node.run(f"echo {usual} >/proc/sys/kernel/threads-max"), "")
        cluster.node.run("systemctl restart trireme-agent")


@case
def second_node(cluster):
    """udev can replace the hardware address of a new VXLAN device."""
    other = cluster.add_machine()
    try:
        cluster.configure("--vxlan-always")
        token = cluster.call("token create --role node")
        other.run(f"trireme install agent --vxlan-always --join {cluster.node.address}:6443 --token {token}")
        cluster.import_images()
        serve(cluster, {"nodeName": other.name})
        cluster.clear()
    finally:
        other.power_off()
        cluster.call(f"delete node {other.name} --ignore-not-found")


@case
def reboot(cluster):
    """Left-over shims can delay a shutdown by 90 s: k3s-io/k3s#2400."""
    serve(cluster)
    console = cluster.node.reboot()
    await_reach(cluster)
    eventually("restarts", lambda: cluster.container("web")["restartCount"], 1)
    equal("console", re.findall(r"Waiting for process[^\r\n]*", console), [])


@case
def shutdown_delay(cluster):
    """The package unattended-upgrades has a shorter delay: kubernetes/kubernetes#102818."""
    file = "/usr/lib/systemd/logind.conf.d/unattended-upgrades-logind-maxdelay.conf"
    cluster.node.run(f"printf '[Login]\\nInhibitDelayMaxSec=30\\n' | install -D /dev/stdin {file}")
    cluster.configure("--shutdown-grace-period 60s")
    await_inhibitor(cluster)
    delay = "busctl get-property org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager InhibitDelayMaxUSec"
    seconds = int(cluster.node.run(delay).split()[1]) // 1_000_000
    require(seconds >= 60, f"systemd-logind waits only for {seconds} s")


def await_inhibitor(cluster):
    eventually("the agent's inhibitor lock", lambda: "trireme" in cluster.node.run("systemd-inhibit --list"))


@case
def graceful_shutdown(cluster):
    cluster.configure("--shutdown-grace-period 60s")
    spec = {"terminationGracePeriodSeconds": 50, "volumes": [{"name": "data", "hostPath": {"path": "/srv"}}]}
    script = "trap 'sleep 8; echo ok >/data/saved; exit 1' TERM; sleep 1d & wait"
    cluster.pod("slow", script, spec, volumeMounts=[{"name": "data", "mountPath": "/data"}])
    await_inhibitor(cluster)
    cluster.node.reboot()
    cluster.require_files("/srv", {"saved": "ok"})
    eventually("reason", lambda: cluster.status("slow").get("reason"), "Terminated")
    await_inhibitor(cluster)


@case
def uninstall(cluster):
    serve(cluster)
    cluster.node.run("trireme uninstall --yes && dpkg --purge trireme")
    left = """pgrep --list-name 'trireme|shim|httpd|pause|busctl'; find /etc /opt /run /var /sys/fs/cgroup -name '*trireme*' -prune
        (cat /proc/mounts; nft list tables) | grep -E 'trireme|k8s'; (ip -brief link; ip route) | grep -vE '^lo|eth0'; true"""
    equal("leftovers", cluster.node.run(left), "")
