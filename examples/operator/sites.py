"""An operator without libraries. It gives each Site a Deployment and a Service, and reports them in the Site's status.

Both name the Site as their owner, so the cluster deletes them with it. A real operator would watch instead of polling.
"""

import json
import ssl
import time
from pathlib import Path
from urllib.request import Request, urlopen

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
TLS = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
SITES = "/apis/example.trireme.io/v1"


def call(method, path, body=None):
    headers = {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}", "Content-Type": "application/apply-patch+yaml"}
    request = Request(f"https://kubernetes.default.svc{path}", body and json.dumps(body).encode(), headers, method=method)
    with urlopen(request, context=TLS, timeout=5) as response:
        return json.load(response)


def apply(path, body):
    """Server-side apply: creates the object, or changes the fields that differ."""
    return call("PATCH", f"{path}?fieldManager=site-operator&force=true", body)


def reconcile(site):
    namespace, name = site["metadata"]["namespace"], site["metadata"]["name"]
    kind = {"apiVersion": site["apiVersion"], "kind": site["kind"]}
    metadata = {"name": name, "ownerReferences": [kind | {"name": name, "uid": site["metadata"]["uid"], "controller": True}]}
    labels = {"site": name}

    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": site["spec"]["image"]}]}}
    spec = {"replicas": site["spec"]["replicas"], "selector": {"matchLabels": labels}, "template": pod}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}
    deployment = apply(f"/apis/apps/v1/namespaces/{namespace}/deployments/{name}", deployment)

    spec = {"selector": labels, "ports": [{"port": 80, "targetPort": 8080}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}
    service = apply(f"/api/v1/namespaces/{namespace}/services/{name}", service)

    status = {"ready": deployment.get("status", {}).get("readyReplicas", 0), "url": f"http://{service['spec']['clusterIP']}/"}
    apply(f"{SITES}/namespaces/{namespace}/sites/{name}/status", kind | {"metadata": {"name": name}, "status": status})


def attempt(work, *arguments):
    """Errors are temporary: the next round tries again."""
    try:
        return work(*arguments)
    except Exception as error:
        print(f"{work.__name__} failed: {error}")
        return {}


while True:
    for item in attempt(call, "GET", f"{SITES}/sites").get("items", []):
        attempt(reconcile, item)
    time.sleep(1)
