#!/usr/bin/env python3
"""Runs each query of kube-prometheus's dashboards and rules against a cluster with containers. Needs root.

No query may fail. Those without an answer must be exactly the ones that unanswered.txt explains. A panel or a recording rule has an
answer if it returns a series. An alert has one if each of its selectors does.
"""

import argparse
import collections
import contextlib
import functools
import json
import signal
import sys
import tempfile
from fnmatch import fnmatchcase
from pathlib import Path

import yaml
from prometheus import HERE, SCRAPE_PERIOD, Cluster, QueryError, panel_queries, run, scraping, selectors, wait_for

PATIENCE_SECONDS = 300

Query = collections.namedtuple("Query", "name text is_alert")
Entry = collections.namedtuple("Entry", "kind pattern")


def read_checkout(manifests, folder):
    """Returns all queries, and files with the rules for Prometheus."""
    queries, rule_files = [], []
    for item in yaml.safe_load((manifests / "grafana-dashboardDefinitions.yaml").read_text())["items"]:
        for name, dashboard in item["data"].items():
            queries += [Query(f"{name}/{title}", text, False) for title, text in panel_queries(json.loads(dashboard))]
    for file in sorted(manifests.glob("*-prometheusRule.yaml")):
        source, groups = file.name.split("-")[0], yaml.safe_load(file.read_text())["spec"]["groups"]
        for group in groups:
            group["interval"] = SCRAPE_PERIOD
            for rule in group["rules"]:
                queries.append(Query(f"{source}/{rule.get('alert') or rule['record']}", rule["expr"], "alert" in rule))
        rule_files.append(folder / file.name)
        rule_files[-1].write_text(json.dumps({"groups": groups}))
    return queries, rule_files


def read_entries():
    lines = (HERE / "unanswered.txt").read_text().splitlines()
    return [Entry(*line.split(maxsplit=1)) for line in lines if line and not line.startswith("#")]


def matching(entries, kinds, text):
    return {entry for entry in entries if entry.kind in kinds and fnmatchcase(text, entry.pattern)}


def compare(prometheus, queries, entries, answered):
    """Returns the differences from the list, and the number of queries by outcome.

    `answered` keeps the queries and selectors that have had an answer. On a busy machine, scrapes time out now and then.
    """

    @functools.cache
    def has_answer(text):
        if text not in answered and prometheus.query(text):
            answered.add(text)
        return text in answered

    problems, used, counts = [], set(), collections.Counter()
    for query in queries:
        try:
            result = has_answer(query.text)
        except QueryError as error:
            problems.append(f"{query.name} fails: {error}")
            continue
        if found := matching(entries, ["other"], query.name):
            used |= found
            counts["are about other programs"] += 1
            continue
        empty = [selector for selector in selectors(query.text) if (query.is_alert or not result) and not has_answer(selector)]
        if result or (query.is_alert and not empty):
            counts["have an answer"] += 1
            continue
        counts["have none, for a listed reason"] += 1
        reasons = [matching(entries, ["selector", "maybe"], selector) for selector in empty]
        if reasons and all(reasons):
            used.update(*reasons)
        elif found := matching(entries, ["query"], query.name):
            used |= found
        else:
            unlisted = [selector for selector, found in zip(empty, reasons) if not found]
            problems.append(f"{query.name} has no answer; selectors without series: {' '.join(unlisted) or 'none'}")
    stale = [entry for entry in entries if entry not in used and entry.kind != "maybe"]
    return problems + [f"`{entry.kind} {entry.pattern}` explains nothing" for entry in stale], counts


@contextlib.contextmanager
def running_cluster(options, data):
    try:
        flags = ["--agents", 1, "--runtime", "cri", "--base-port", options.base_port, "--image-dir", options.images]
        run(options.trireme, "up", "--detach", "--data-dir", data, *flags)
        yield Cluster(options.trireme, data / "admin.kubeconfig")
    finally:
        run(options.trireme, "down", "--wipe", "--data-dir", data)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkout", type=Path, help="a checkout of github.com/prometheus-operator/kube-prometheus")
    parser.add_argument("--trireme", required=True, help="the program")
    parser.add_argument("--images", required=True, help="the folder with the image `hello`")
    parser.add_argument("--base-port", default=26443, help="first port of the cluster")
    parser.add_argument("--keep", action="store_true", help="go on until Ctrl-C, for a look with Grafana")
    options = parser.parse_args()
    manifests = options.checkout / "manifests"
    if not (manifests / "grafana-dashboardDefinitions.yaml").is_file():
        sys.exit(f"{options.checkout} is not a checkout of kube-prometheus: it lacks manifests/grafana-dashboardDefinitions.yaml")
    with tempfile.TemporaryDirectory() as name:
        (queries, rule_files), entries = read_checkout(manifests, Path(name)), read_entries()
        with running_cluster(options, Path(name) / "cluster") as cluster, scraping(cluster, rule_files) as prometheus:
            print(f"Prometheus is at http://{prometheus.address}", flush=True)
            counts, answered = {}, set()

            def differences():
                nonlocal counts
                cluster.make_traffic()
                problems, counts = compare(prometheus, queries, entries, answered)
                return problems + prometheus.rule_problems()

            wait_for("answers that agree with unanswered.txt", differences, PATIENCE_SECONDS)
            print(f"{len(queries)} queries ran: " + "; ".join(f"{count} {outcome}" for outcome, count in counts.items()), flush=True)
            with contextlib.suppress(KeyboardInterrupt):
                if options.keep:
                    signal.pause()


if __name__ == "__main__":
    main()
