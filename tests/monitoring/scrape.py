#!/usr/bin/env python3
"""Lets Prometheus scrape a cluster of three servers, and checks names, access, and the loss of the leader.

usage: scrape.py PROGRAM KUBECONFIG
"""

import collections
import json
import os
import re
import signal
import sys
from pathlib import Path

from prometheus import DEPLOY, HERE, Cluster, panel_queries, scraping, selectors, wait_for

SERVER_PAGES = ["", "/slis", "/etcd", "/kube-scheduler", "/kube-controller-manager", "/kube-state-metrics"]
# Beginnings of the names that only one page has.
OWN_PAGES = {"apiserver_": "", "etcd_server_": "/etcd", "scheduler_": "/kube-scheduler", "kube_pod_": "/kube-state-metrics"}
NODE_PAGES = ["", "/cadvisor", "/resource", "/kube-proxy"]


def expect(holds, message):
    if not holds:
        sys.exit(message)


def series_of(page):
    return [re.match(r"\w+(\{.*\})?", line)[0] for line in page.splitlines() if not line.startswith("#")]


def check_names(cluster, prometheus):
    """Each metric that stock dashboards select exists with its labels, and so does each that our own files select."""
    wanted = []
    for line in (HERE / "selected.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            job, name, *labels = line.split()
            wanted += [f'{name}{{job="{job}",{label}!=""}}' for label in labels or ["instance"]]
    for rule in prometheus.api("rules")["groups"][0]["rules"]:
        wanted += selectors(rule["query"])
    wanted += [query for _, query in panel_queries(json.loads((DEPLOY / "dashboard.json").read_text()))]

    def missing():
        cluster.make_traffic()
        wanted[:] = prometheus.unanswered(wanted)
        return wanted

    wait_for("an answer to each query", missing)
    wait_for("the evaluation of the alerts", prometheus.rule_problems)


def check_pages(cluster):
    """Only the permitted account reads a page, and no page repeats a series."""
    leader, node = cluster.servers[-1]["address"], f"/api/v1/nodes/{cluster.nodes[0]}/proxy"
    other = cluster.token_of("shop", "shopkeeper")
    for path in [f"/metrics{page}" for page in SERVER_PAGES] + [f"{node}/metrics{page}" for page in NODE_PAGES]:
        code, page = cluster.get(path, cluster.token, address=leader)
        expect(code == 200, f"{path}: {code} {page}")
        repeated = [series for series, count in collections.Counter(series_of(page)).items() if count > 1]
        expect(not repeated, f"{path} repeats {repeated}")
        others = tuple(prefix for prefix, own in OWN_PAGES.items() if path != f"/metrics{own}")
        foreign = [series for series in series_of(page) if series.startswith(others)]
        expect(not foreign, f"{path} has series of another page: {foreign[:5]}")
        codes = [cluster.get(path, token)[0] for token in [other, None]]
        expect(codes == [403, 401], f"{path} answers {codes} to another account and to a stranger")
    for path in ["/api/v1/nodes", "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"] + [
        f"/api/v1/namespaces/default/{resource}" for resource in ["services", "pods"]
    ]:
        expect(cluster.get(path, cluster.token)[0] == 200, f"the discovery of Prometheus cannot list {path}")
    for method, path in [
        ("GET", f"{node}/pods"),
        ("GET", f"{node}/containerLogs/shop/db-0/app"),
        ("GET", f"{node}/metrics/../pods"),
        ("GET", f"{node}/stats/summary"),
        ("POST", f"{node}/metrics"),
        ("GET", "/api/v1/namespaces/shop/pods/db-0/proxy/metrics"),
        ("GET", "/api/v1/secrets"),
    ]:
        code, body = cluster.get(path, cluster.token, method)
        expect(code == 403, f"Prometheus' account gets {code} for {method} {path}: {body}")
    refusal = cluster.get(f"{node}/metrics", other)[1]
    expect("nodes/metrics" in refusal, f"the error names another permission: {refusal}")
    print("ok: access to the pages")


def check_audit(cluster):
    """Scrapes would push all other records out of the log."""
    records = json.loads(cluster.trireme("audit", "--user", "system:serviceaccount:monitoring:prometheus-k8s", "-o", "json"))
    codes = {record["responseStatus"]["code"] for record in records if "/metrics" in record["requestURI"]}
    expect(codes == {403}, f"the audit log has requests for metrics with the codes {codes}")
    print("ok: only refused scrapes are recorded")


def check_strangers(cluster):
    """Requests without permission leave no name on the page."""
    for token in [None, cluster.token_of("shop", "shopkeeper")]:
        for method in ["GET", "DELETE", "CANARY"]:
            for path in ["/canary", "/apis/canary/v1/canaries", "/api/v1/namespaces/canary/podtemplates/canary"]:
                cluster.get(path, token, method)
    series = series_of(cluster.get("/metrics", cluster.token)[1])
    requests = [line for line in series if line.startswith("apiserver_request_")]
    expect(any('verb="other"' in line for line in requests), "the requests were not counted")
    named = [line for line in requests if re.search("canar|podtemplates", line, re.IGNORECASE)]
    expect(not named, f"refused requests made the series {named}")
    print("ok: strangers add no names")


def kill(cluster, server):
    command = Path(f"/proc/{server['processId']}/cmdline").read_text()
    expect(str(cluster.kubeconfig.parent) in command, f"{command} is not a server of this cluster")
    os.kill(server["processId"], signal.SIGKILL)


def check_failures(cluster, prometheus):
    """The cluster's metrics come from one server, also after its death. Without a quorum, the last server still answers."""
    once = [f"count(kube_node_info) == {len(cluster.nodes)}", 'count(scheduler_pending_pods{queue="active"}) == 1']
    wait_for("one copy of the cluster's metrics", lambda: prometheus.unanswered(once))
    source = cluster.members()[-1]["address"]
    # Prometheus reaches the API through the first server, so one of the others must lead.
    if source == cluster.address:
        cluster.trireme("cluster", "transfer-leader", cluster.servers[1]["name"])
        source = cluster.servers[1]["address"]
    leader, follower = sorted(cluster.servers[1:], key=lambda server: server["address"] != source)
    kill(cluster, leader)
    moved = [*once, f'kube_node_info{{instance!="{source}"}}', 'ALERTS{alertname="TriremeServerDown"}']
    wait_for("the metrics of the new leader", lambda: prometheus.unanswered(moved))
    kill(cluster, follower)
    alert = f'ALERTS{{alertname="TriremeNoLeader",instance="{cluster.address}"}}'
    alone = [alert, "absent(kube_node_info)", "sum(etcd_server_is_leader) == 0", "sum(leader_election_master_status) == 0"]
    wait_for("the alert about the lost quorum", lambda: prometheus.unanswered(alone))


def main():
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    cluster = Cluster(*sys.argv[1:])
    with scraping(cluster) as prometheus:
        check_names(cluster, prometheus)
        check_pages(cluster)
        check_strangers(cluster)
        check_audit(cluster)
        check_failures(cluster, prometheus)


if __name__ == "__main__":
    main()
