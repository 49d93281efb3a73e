#!/usr/bin/env python3
"""Checks the files in deploy/monitoring/ with promtool. With --write, makes the PrometheusRule from the plain alerts first."""

import re
import sys
import tempfile
import textwrap

from prometheus import DEPLOY, HERE, has_discovery, run, with_static_targets

RULE_HEAD = """\
# The alerts of alerts.yaml for the Prometheus operator. tests/monitoring/files.py --write makes this file.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: trireme
  namespace: monitoring
  labels:
    prometheus: k8s
    role: alert-rules
spec:
"""


def main():
    alerts = (DEPLOY / "alerts.yaml").read_text()
    rule = RULE_HEAD + textwrap.indent(alerts[alerts.index("groups:") :], "  ")
    if sys.argv[1:] == ["--write"]:
        (DEPLOY / "operator-alerts.yaml").write_text(rule)
    if (DEPLOY / "operator-alerts.yaml").read_text() != rule:
        sys.exit("operator-alerts.yaml differs from alerts.yaml; run tests/monitoring/files.py --write")
    cases = (HERE / "alerts.yaml").read_text()
    for name in re.findall(r"- alert: (\w+)", alerts):
        if cases.count(f'alertname="{name}"') < 2:
            sys.exit(f"{name} needs a broken and a healthy case in tests/monitoring/alerts.yaml")
    configuration = (DEPLOY / "prometheus.yaml").read_text()
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(configuration if has_discovery("promtool") else with_static_targets(configuration, ["oar-1:6443"], ["node-1"]))
        file.flush()
        run("promtool", "check", "config", "--syntax-only", file.name)
    run("promtool", "check", "rules", DEPLOY / "alerts.yaml")
    run("promtool", "test", "rules", HERE / "alerts.yaml")


if __name__ == "__main__":
    main()
