"""Kubernetes' conformance specs of [sig-api-machinery]. Arguments: a kubeconfig, and parts of the names of specs."""

import os
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[3] / "operators"))

import api as client

# Shorter than the limit of the whole script, so that a failure is told.
client.PATIENCE_SECONDS = 60

import admission, aggregation, custom, general  # Importing them lists their specs.
from common import SPECS, api
from api import new, until


def passes(numbered):
    number, (names, work) = numbered
    namespace = f"machinery-{number}"
    try:
        api.create(new("v1", "Namespace", None, namespace))
        until("its account", lambda: api.get(f"/api/v1/namespaces/{namespace}/serviceaccounts/default"))
        work(namespace)
        return True
    except Exception:
        print("FAILED:", *names, traceback.format_exc(), sep="\n")
        return False


chosen = [spec for spec in SPECS if all(word in " ".join(spec[0]) for word in sys.argv[2:])]
with ThreadPoolExecutor(4) as pool:
    results = list(pool.map(passes, enumerate(chosen)))
print(f"{sum(results)} of {len(results)} tests passed, for {sum(len(names) for names, _ in chosen)} specs", flush=True)
# An orderly end would take OpenSSL away from the threads of the webhooks.
os._exit(not all(results))
