"""The program of an operator's pods: `pod.py PRODUCT serve`, or `certify` and `inject` in Helm's hooks.

Every replica serves the webhooks. The holder of a Lease also runs the product's handlers, with kopf.
"""

import importlib
import json
import os
import socket
import sys
import threading
import time
from datetime import datetime, timezone
from pathlib import Path

import https
from api import Api, Refused, decode, encode, new, path_of, unless, until

LEASE_SECONDS = 15
NAME, COMMAND = sys.argv[1:]
api = Api.in_pod()
product = importlib.import_module("products." + NAME.replace("-", "_"))
VALUES = product.VALUES


def certify():
    """Creates the Secret of the certificate, unless it exists. Returns its content."""
    secret = new("v1", "Secret", NAME, "certificate", stringData=https.certificate(f"operator.{NAME}.svc"))
    unless(409, lambda: api.create(secret))
    return {name: decode(text) for name, text in api.get(path_of(secret))["data"].items()}


def inject():
    """Writes the certificate to the objects that must trust it."""
    bundle = encode(certify()["tls.crt"])
    for kind in ("mutating", "validating"):
        if kind in VALUES:
            path = f"/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations/{NAME}"
            configuration = api.get(path)
            for webhook in configuration["webhooks"]:
                webhook["clientConfig"]["caBundle"] = bundle
                webhook["failurePolicy"] = getattr(product, "LATER_FAILURE_POLICY", webhook["failurePolicy"])
            api.call("PUT", path, configuration)
    if "apiGroup" in VALUES:
        api.patch(f"/apis/apiregistration.k8s.io/v1/apiservices/v1beta1.{VALUES['apiGroup']}", {"spec": {"caBundle": bundle}})
    return True


def serve():
    if VALUES.get("certificateByJobs"):
        secret = {name: Path("/certificate", name).read_text() for name in ("tls.crt", "tls.key")}
    else:
        secret = until("the certificate", certify)
        until("the configurations", inject)
    proxy = {}
    if "apiGroup" in VALUES:
        path = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication"
        proxy = until("the front proxy's authority", lambda: api.get(path))["data"]

    def answer(request):
        path = request.path.partition("?")[0]
        if path.startswith("/apis/"):
            return metrics(request, path, proxy)
        return https.admit(request.body, getattr(product, path[1:]))

    https.serve(("", 8443), secret, answer, proxy.get("requestheader-client-ca-file"))


def metrics(request, path, proxy):
    """Serves as a metrics adapter does: it believes the front proxy, and lets the cluster authorize the caller."""
    subject = dict(part[0] for part in (request.connection.getpeercert() or {}).get("subject", ()))
    if subject.get("commonName") not in json.loads(proxy["requestheader-allowed-names"]):
        return 401, {"kind": "Status", "code": 401}
    group = VALUES["apiGroup"]
    rest = path.removeprefix(f"/apis/{group}/v1beta1").split("/")[2:]
    if not rest:
        resource = {"name": product.METRIC, "namespaced": True, "kind": product.METRIC_KIND, "verbs": ["get"]}
        return 200, {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": f"{group}/v1beta1", "resources": [resource]}
    user = request.headers[json.loads(proxy["requestheader-username-headers"])[0]]
    groups = request.headers.get_all(json.loads(proxy["requestheader-group-headers"])[0])
    if not api.may(user, groups, group=group, namespace=rest[0], resource=rest[1], verb="get" if rest[2:] else "list"):
        return 403, {"kind": "Status", "code": 403, "message": f"{user} may not read metrics"}
    item = {"timestamp": now()} | product.metric(*rest)
    return 200, {"kind": product.METRIC_KIND, "apiVersion": f"{group}/v1beta1", "metadata": {}, "items": [item]}


def now():
    return datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def hold_lease():
    """Takes or renews the Lease. Returns false if another pod has it."""
    spec = {"holderIdentity": socket.gethostname(), "leaseDurationSeconds": LEASE_SECONDS, "renewTime": now()}
    wanted = new("coordination.k8s.io/v1", "Lease", NAME, "leader", spec=spec)
    lease = api.find(path_of(wanted))
    if not lease:
        return api.create(wanted)
    age = time.time() - datetime.strptime(lease["spec"]["renewTime"], "%Y-%m-%dT%H:%M:%S.%f%z").timestamp()
    is_free = lease["spec"]["holderIdentity"] == spec["holderIdentity"] or age > LEASE_SECONDS
    return is_free and api.call("PUT", path_of(wanted), lease | {"spec": spec})


def lead():
    """Renews the Lease. Ends the process before another pod may take it."""
    renewed = time.monotonic()
    while time.monotonic() - renewed < LEASE_SECONDS * 2 / 3:
        time.sleep(2)
        try:
            renewed = time.monotonic() if hold_lease() else 0
        except (Refused, OSError) as error:
            print("cannot renew the Lease:", error)
    os._exit(1)


def operate():
    import kopf

    resource = product.RESOURCE

    # A change of the spec is reconciled until it succeeds. The result is written to the status.
    def reconcile(body, patch, **_):
        status = product.reconcile(json.loads(json.dumps(dict(body))))
        patch.status.update(status or {})

    for on in (kopf.on.create, kopf.on.update):
        on(*resource, backoff=1)(reconcile)
    if hasattr(product, "finalize"):
        kopf.on.delete(*resource, id="finalize", backoff=1)(lambda body, **_: product.finalize(body))
    settings = kopf.OperatorSettings()
    settings.persistence.progress_storage = kopf.AnnotationsProgressStorage()
    settings.watching.client_timeout = 20
    kopf.configure()
    kopf.run(settings=settings, clusterwide=True, standalone=True)


product.api = api
if COMMAND == "serve":
    serve()
    while not until("an answer about the Lease", lambda: [hold_lease()])[0]:
        time.sleep(2)
    threading.Thread(target=lead, daemon=True).start()
    operate()
else:
    until(COMMAND, {"certify": certify, "inject": inject}[COMMAND])
