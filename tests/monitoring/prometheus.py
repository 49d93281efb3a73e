"""A Prometheus that scrapes a test cluster with the files in deploy/monitoring/, and helpers for its queries."""

import base64
import contextlib
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

HERE = Path(__file__).resolve().parent
DEPLOY = HERE.parent.parent / "deploy/monitoring"
PATIENCE_SECONDS = 120
POLL_PERIOD_SECONDS = 1
SCRAPE_PERIOD = "3s"
# State of a socket in /proc/net/tcp.
LISTENING = "0A"

# Values of the dashboards' variables. The names are those of workload.yaml.
VARIABLES = {
    "__rate_interval": "1m",
    "cluster": "",
    "namespace": "shop",
    "pod": "db-0",
    "type": "deployment",
    "volume": "data-db-0",
    "workload": "web",
}

STRING = r'"(?:[^"\\]|\\.)*"'
# Parts of a query. Only the last alternative, a name that no parenthesis follows, can be a selector.
TOKEN = re.compile(
    rf"""{STRING} | \#[^\n]* | \[[^]]*\] | \d[\w.]*
    | \b(?i:by|without|on|ignoring|group_left|group_right)\s*\([^)]*\) | [\w:]+\s*(?=\()
    | (?P<name>[a-zA-Z_:][\w:]*) \s* (?:\{{ (?P<matchers>(?:{STRING}|[^"}}])*) \}})?""",
    re.VERBOSE,
)
KEYWORDS = set("and or unless bool offset group_left group_right sum min max avg count group topk bottomk".split())


class QueryError(Exception):
    """Prometheus cannot parse or evaluate a query."""


def run(*words):
    """Runs a command that must succeed. Returns its output."""
    environment = {**os.environ, "TRIREME_CONFIG": ""}
    done = subprocess.run([str(word) for word in words], capture_output=True, text=True, env=environment, check=False)
    if done.returncode != 0:
        sys.exit(f"{' '.join(done.args)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def wait_for(what, problems, patience_seconds=PATIENCE_SECONDS):
    """Calls `problems` until it returns none. Ends the program with the last ones after the deadline."""
    deadline = time.monotonic() + patience_seconds
    while found := problems():
        if time.monotonic() > deadline:
            sys.exit(f"waited {patience_seconds} s for {what}:\n" + "\n".join(f"  {problem}" for problem in found))
        time.sleep(POLL_PERIOD_SECONDS)
    print(f"ok: {what}", flush=True)


def selectors(query):
    """Returns the selectors of a query, each with sorted matchers and without spaces between them."""
    found = set()
    for token in TOKEN.finditer(query):
        if token["name"] and token["name"].lower() not in KEYWORDS:
            matchers = re.findall(rf"(\w+)\s*([=!~]+)\s*({STRING})", token["matchers"] or "")
            found.add(token["name"] + "{" + ",".join(sorted({"".join(matcher) for matcher in matchers})) + "}")
    return sorted(found)


def with_values(query):
    """Replaces the variables of a dashboard. Those without a value here match everything."""
    return re.sub(r"\$([a-zA-Z_]\w*)", lambda name: VARIABLES.get(name[1], ".*"), query)


def panel_queries(part, title=""):
    """Yields title and query for each target of a dashboard, and for each menu of label values."""
    if isinstance(part, dict):
        title = part.get("title") or title
        if part.get("expr"):
            yield title, with_values(part["expr"])
        menu = re.fullmatch(r"label_values\((.+),\s*(\w+)\)", str(part.get("query")))
        # A Prometheus for one cluster has no label `cluster`.
        if menu and menu[2] != "cluster":
            yield f"menu {menu[2]}", f"count by ({menu[2]}) ({with_values(menu[1])}) unless on ({menu[2]}) vector(1)"
        part = list(part.values())
    if isinstance(part, list):
        for inner in part:
            yield from panel_queries(inner, title)


def request(url, data=None, headers=None, context=None, method=None):
    """Returns code and body of the response. Proxies of the environment are not used."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    try:
        with opener.open(urllib.request.Request(url, data, headers or {}, method=method), timeout=PATIENCE_SECONDS) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as answer:
        return answer.code, answer.read().decode()


class Cluster:
    """A running cluster, with the objects of rbac.yaml and workload.yaml."""

    def __init__(self, program, kubeconfig):
        self.program, self.kubeconfig = program, Path(kubeconfig)
        authority = re.search(r"certificate-authority-data: (\S+)", self.kubeconfig.read_text())[1]
        self.authority = base64.b64decode(authority).decode()
        self.trireme("apply", "-f", DEPLOY / "rbac.yaml", "-f", HERE / "workload.yaml")
        self.trireme("label", "node", "--all", "--overwrite", "node-role.kubernetes.io/control-plane=")
        self.nodes = [node["metadata"]["name"] for node in json.loads(self.trireme("get", "nodes", "-o", "json"))["items"]]
        self.trireme("taint", "node", self.nodes[0], "--overwrite", "example.com/busy=yes:PreferNoSchedule")
        self.token = self.token_of("monitoring", "prometheus-k8s")
        self.servers = self.members()
        self.address = self.servers[0]["address"]

    def members(self):
        """Returns the servers. The leader is last."""
        status = json.loads(self.trireme("cluster", "status", "-o", "json"))
        return sorted(status["members"], key=lambda member: member["id"] == status["leaderId"])

    def trireme(self, *words):
        return run(self.program, "--kubeconfig", self.kubeconfig, *words)

    def token_of(self, namespace, account):
        return self.trireme("create", "token", account, "-n", namespace, "--duration", "24h").strip()

    def get(self, path, token, method="GET", address=None):
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        context = ssl.create_default_context(cadata=self.authority)
        # Python 3.13 asks more of certificates than Prometheus does.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return request(f"https://{address or self.address}{path}", None, headers, context, method)

    def make_traffic(self):
        """Reads and writes, so that rates are above 0."""
        self.trireme("get", "pods", "-A")
        self.trireme("get", "pods", "-n", "shop")
        self.trireme("annotate", "namespace", "shop", "--overwrite", f"example.com/time={time.time()}")


class Prometheus:
    """The HTTP API of a Prometheus."""

    def __init__(self, address):
        self.address = address
        # Targets that have answered. On a busy machine, scrapes time out now and then.
        self.reached = set()

    def api(self, path, **parameters):
        data = urllib.parse.urlencode(parameters).encode() or None
        code, body = request(f"http://{self.address}/api/v1/{path}", data)
        if code != 200:
            raise QueryError(body)
        return json.loads(body)["data"]

    def query(self, query):
        return self.api("query", query=query)["result"]

    def unanswered(self, queries):
        return [query for query in queries if not self.query(query)]

    def target_problems(self, cluster):
        targets = self.api("targets")["activeTargets"]
        self.reached |= {target["scrapeUrl"] for target in targets if target["health"] == "up"}
        expected = 5 * len(cluster.servers) + 3 * len(cluster.nodes)
        problems = [f"{target['scrapeUrl']}: {target['lastError']}" for target in targets if target["scrapeUrl"] not in self.reached]
        return problems if len(targets) == expected else [f"{len(targets)} targets instead of {expected}", *problems]

    def rule_problems(self):
        rules = [rule for group in self.api("rules")["groups"] for rule in group["rules"]]
        return [f"{rule['name']}: {rule.get('lastError', 'not evaluated')}" for rule in rules if rule["health"] != "ok"]


def has_discovery(program):
    """True if this build of `prometheus` or `promtool` can find targets through the API. Debian's cannot."""
    return b"prometheus/discovery/kubernetes" in Path(shutil.which(program)).read_bytes()


def with_static_targets(text, addresses, nodes):
    """Replaces the discovery in a configuration by its result."""
    targets = {
        "servers": [{"targets": addresses, "labels": {"__meta_kubernetes_service_name": "kubernetes"}}],
        "nodes": [{"targets": [node], "labels": {"__meta_kubernetes_node_name": node}} for node in nodes],
    }
    text = re.sub(r"&(servers|nodes)\n(?: {6}.*\n)+", lambda found: f"&{found[1]} {json.dumps(targets[found[1]])}\n", text)
    return text.replace("kubernetes_sd_configs", "static_configs")


def write_configuration(folder, cluster, rule_files):
    """Changes the shipped configuration as docs/METRICS.md tells for a Prometheus outside the cluster."""
    (folder / "token").write_text(cluster.token)
    (folder / "ca.crt").write_text(cluster.authority)
    text = (DEPLOY / "prometheus.yaml").read_text()
    text = text.replace("/var/run/secrets/kubernetes.io/serviceaccount", str(folder))
    text = text.replace("kubernetes.default.svc:443", cluster.address)
    text = text.replace("_interval: 30s", f"_interval: {SCRAPE_PERIOD}")
    text = text.replace("  - alerts.yaml\n", "".join(f"  - {file}\n" for file in [DEPLOY / "alerts.yaml", *rule_files]))
    if has_discovery("prometheus"):
        access = [f"api_server: https://{cluster.address}", "authorization: *token", "tls_config: *tls"]
        text = re.sub(r"( +)- role: \w+\n", lambda role: role[0] + "".join(f"{role[1]}  {line}\n" for line in access), text)
    else:
        print("not tested: discovery through the API, which this build of Prometheus lacks")
        text = with_static_targets(text, [server["address"] for server in cluster.servers], cluster.nodes)
    (folder / "prometheus.yaml").write_text(text)


def port_of(process):
    """Returns the port on which a process listens. Not all versions of Prometheus log it."""
    sockets = {os.path.basename(os.path.realpath(file)) for file in Path(f"/proc/{process.pid}/fd").iterdir()}
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
    return next(int(row[1].split(":")[1], 16) for row in rows if row[3] == LISTENING and f"socket:[{row[9]}]" in sockets)


@contextlib.contextmanager
def scraping(cluster, rule_files=()):
    """Runs a Prometheus until the block ends. The block begins when all targets are up."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        write_configuration(folder, cluster, rule_files)
        flags = [f"--config.file={folder}/prometheus.yaml", f"--storage.tsdb.path={folder}/data", "--web.listen-address=127.0.0.1:0"]
        with open(folder / "log", "w") as log, subprocess.Popen(["prometheus", *flags], stderr=log) as process:
            try:
                log_text = (folder / "log").read_text
                wait_for("the start of Prometheus", lambda: [] if "Server is ready" in log_text() else [log_text()])
                prometheus = Prometheus(f"127.0.0.1:{port_of(process)}")
                wait_for("all targets", lambda: prometheus.target_problems(cluster))
                yield prometheus
            except BaseException:
                print((folder / "log").read_text()[-4000:], file=sys.stderr)
                raise
            finally:
                process.kill()
