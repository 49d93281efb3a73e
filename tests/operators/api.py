"""A small client of the Kubernetes API, and builders of objects. Operators and checks share them."""

import base64
import http.client
import json
import ssl
import tempfile
import time
from pathlib import Path

import yaml

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
# Timeout for anything that normally takes seconds.
PATIENCE_SECONDS = 180
MERGE = "application/merge-patch+json"
APPLY = "application/apply-patch+yaml"
ANY = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
TEXT = {"type": "string"}
NUMBER = {"type": "integer"}


class Refused(Exception):
    """An error response."""

    def __init__(self, code, text):
        super().__init__(f"{code} {text}")
        self.code = code


class Api:
    """A client. It turns to the next server when one does not answer."""

    def __init__(self, servers, tls, headers):
        self.servers, self.tls, self.headers = servers, tls, headers

    @staticmethod
    def in_pod():
        tls = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
        return Api(["kubernetes.default.svc"], tls, {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}"})

    @staticmethod
    def of_kubeconfig(path, servers=None):
        config = yaml.safe_load(Path(path).read_text())
        cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
        tls = ssl.create_default_context(cadata=decode(cluster["certificate-authority-data"]))
        with tempfile.NamedTemporaryFile("w") as file:
            print(decode(user["client-certificate-data"]), decode(user["client-key-data"]), sep="\n", file=file, flush=True)
            tls.load_cert_chain(file.name)
        return Api(servers or [cluster["server"].removeprefix("https://")], tls, {})

    def having(self, headers):
        """Returns a client that also sends these headers."""
        return Api(self.servers, self.tls, self.headers | headers)

    def open(self, method, path, body=None, content="application/json"):
        """Sends a request. Returns the response once its headers are there."""
        server = self.servers[0]
        connection = http.client.HTTPSConnection(server, context=self.tls, timeout=60)
        body = body if body is None or isinstance(body, str) else json.dumps(body)
        try:
            connection.request(method, path, body, {"Content-Type": content, "User-Agent": "operator"} | self.headers)
            response = connection.getresponse()
        except OSError:
            self.servers = [other for other in self.servers if other != server] + [server]
            raise
        if response.status >= 300:
            text = response.read().decode()
            raise Refused(response.status, json.loads(text).get("message") if text.startswith("{") else text)
        return response

    def call(self, method, path, body=None, content="application/json"):
        with self.open(method, path, body, content) as response:
            return json.loads(response.read() or "null")

    def get(self, path):
        return self.call("GET", path)

    def find(self, path):
        """Returns an object, or None."""
        return unless(404, lambda: self.get(path))

    def post(self, path, body):
        return self.call("POST", path, body)

    def create(self, body, query=""):
        return self.post(path_of(body).rpartition("/")[0] + query, body)

    def apply(self, body, query="", part=""):
        return self.call("PATCH", f"{path_of(body)}{part}?fieldManager=operator&force=true{query}", body, APPLY)

    def patch(self, path, body):
        return self.call("PATCH", path, body, MERGE)

    def delete(self, path, options=None):
        return self.call("DELETE", path, options)

    def may(self, user, groups, **attributes):
        spec = {"user": user, "groups": groups, "resourceAttributes": attributes}
        return self.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", {"spec": spec})["status"]["allowed"]


def until(what, look):
    """Calls `look` until it returns something true, and returns that. Errors count as "not yet"."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            last = look()
            if last:
                return last
        except (Refused, OSError, http.client.HTTPException, LookupError, TypeError, AssertionError) as error:
            last = repr(error)
        if time.monotonic() > deadline:
            raise TimeoutError(f"timeout while waiting for {what}; last result: {last}")
        time.sleep(0.2)


def unless(code, request):
    """Returns the result of a request, or None if it is refused with this code."""
    try:
        return request()
    except Refused as error:
        if error.code != code:
            raise
        return None


def refused(words, request):
    """Returns true if a request is refused with these words, and fails otherwise."""
    try:
        result = request()
    except Refused as error:
        assert words in str(error), f"expected {words!r}, got {error}"
        return True
    raise AssertionError(f"expected {words!r}, got {result}")


def encode(text):
    return base64.b64encode(text.encode()).decode()


def decode(text):
    return base64.b64decode(text).decode()


def plural(kind):
    name = kind.lower()
    return name + "es" if name.endswith("s") else name[:-1] + "ies" if name.endswith("cy") else name + "s"


def path_of(body):
    version, metadata = body["apiVersion"], body["metadata"]
    place = f"namespaces/{metadata['namespace']}/" if metadata.get("namespace") else ""
    return f"/{'apis' if '/' in version else 'api'}/{version}/{place}{plural(body['kind'])}/{metadata['name']}"


def new(api_version, kind, namespace, name, /, metadata=None, **fields):
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {}) | (metadata or {})
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def reference(owner):
    return {field: owner[field] for field in ("apiVersion", "kind")} | {field: owner["metadata"][field] for field in ("name", "uid")}


def child(owner, api_version, kind, /, **fields):
    """Returns an object with the name of its owner."""
    metadata = {"ownerReferences": [reference(owner) | {"controller": True}]}
    return new(api_version, kind, owner["metadata"]["namespace"], owner["metadata"]["name"], metadata, **fields)


def pod_spec():
    container = {"name": "main", "image": "trireme.local/hello:1", "imagePullPolicy": "IfNotPresent", "args": ["pause"]}
    return {"containers": [container], "terminationGracePeriodSeconds": 1}


def workload(app, replicas):
    """Returns the spec of a Deployment or StatefulSet."""
    template = {"metadata": {"labels": {"app": app}}, "spec": pod_spec()}
    return {"replicas": replicas, "selector": {"matchLabels": {"app": app}}, "template": template}


def fields(rules=(), **properties):
    """Returns the schema of an object with rules in CEL."""
    validations = {"x-kubernetes-validations": [{"rule": rule} for rule in rules]} if rules else {}
    return {"type": "object", "properties": properties} | validations


def definition(group, kind, spec, *, versions=("v1",), scale=False, kibibytes=0, **more):
    """Returns a CRD. Optional fields with descriptions make it as large as that of a real product."""
    described = {f"field{number}": TEXT | {"description": "Text. " * 12} for number in range(8)}
    unused = {f"unused{number}": fields(**described) for number in range(kibibytes // len(versions))}
    if unused:
        spec = spec | {"properties": spec["properties"] | unused}
    parts = {"status": {}}
    if scale:
        paths = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
        parts["scale"] = paths | {"labelSelectorPath": ".status.selector"}
    version = {"served": True, "schema": {"openAPIV3Schema": fields(spec=spec, status=ANY)}, "subresources": parts} | more
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural(kind)},
        "versions": [version | {"name": name, "storage": name == versions[0]} for name in versions],
    }
    return new("apiextensions.k8s.io/v1", "CustomResourceDefinition", None, f"{plural(kind)}.{group}", spec=spec)


def rule(group, resources, verbs="*"):
    return {"apiGroups": [group], "resources": resources.split(), "verbs": verbs.split()}


def selecting(group, resource, operations="CREATE UPDATE"):
    """Returns the rules of a webhook or policy."""
    return [{"apiGroups": [group], "apiVersions": ["v1"], "resources": [resource], "operations": operations.split()}]
