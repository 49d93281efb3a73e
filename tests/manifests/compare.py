#!/usr/bin/env python3
"""Sends the same requests to Trireme and to kube-apiserver, and prints where their responses differ.

Part `manifests` creates each object of a folder as a dry run. Part `fields` takes each field that kube-apiserver's OpenAPI documents
name, gives it good and bad values in the smallest object that has a place for it, and tries a create and an update.

Both clusters get objects that are not removed: use clusters that you throw away.
"""

import argparse
import base64
import collections
import copy
import http.client
import json
import pathlib
import re
import ssl
import tempfile
import urllib.parse

import yaml

import corpus

NAMESPACE = "compare"
EXAMPLES = pathlib.Path(__file__).parents[2] / "control-plane/kinds/testdata"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"

# Fields whose values each server chooses by itself.
CHOSEN = re.compile(
    r"\.(uid|resourceVersion|creationTimestamp|time|lastTransitionTime|clusterIPs?|nodePort|healthCheckNodePort|podCIDRs?)(\[\])?$"
    r"|controller-uid|^\.spec\.(username|groups|extra)|^\.metadata\.managedFields|tolerationSeconds$"
)
RANDOM = re.compile(r"(?<=kube-api-access-)\w{5}|[0-9a-f]{8}-[0-9a-f-]{27}")

# Values for fields, by format or type in OpenAPI.
VALUES = {
    "string": ["", "x", "Bad Value!", "a" * 300],
    "integer": [-1, 0, 1, 70000],
    "number": [-1.5],
    "boolean": [True, False],
    "byte": ["", "eA=="],
    "date-time": ["2026-01-02T03:04:05.000000Z"],
    "int-or-string": [-1, 0, 70000, "x", "50%", "101%"],
    "Quantity": ["-1", "0", "1.5", "0.0001", "1024Mi"],
}
MAP_KEYS = ["x", "cpu", "Bad Key!"]


class Server:
    """A connection to the first cluster of a kubeconfig, as its first user."""

    def __init__(self, kubeconfig):
        config = yaml.safe_load(pathlib.Path(kubeconfig).read_text())
        user = config["users"][0]["user"]
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        if "client-key-data" in user:
            with tempfile.NamedTemporaryFile(buffering=0) as file:
                file.write(b"\n".join(base64.b64decode(user[f"client-{part}-data"]) for part in ("certificate", "key")))
                context.load_cert_chain(file.name)
        self.headers = {"Content-Type": "application/json", "User-Agent": "compare"}
        if "token" in user:
            self.headers["Authorization"] = f"Bearer {user['token']}"
        address = urllib.parse.urlsplit(config["clusters"][0]["cluster"]["server"]).netloc
        self.connection = http.client.HTTPSConnection(address, context=context, timeout=60)

    def call(self, method, path, body=None, headers=None):
        """Returns the code, the body and the warnings of a response."""
        data = None if body is None else json.dumps(body)
        try:
            self.connection.request(method, path, data, {**self.headers, **(headers or {})})
            response = self.connection.getresponse()
            text = RANDOM.sub("random", response.read().decode()) if "dryRun" in path else response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            return 599, {"message": repr(error)}, []
        return response.status, json.loads(text) if text.startswith("{") else {"message": text}, response.headers.get_all("Warning", [])


class Comparison:
    """Two servers, and the differences that were printed."""

    def __init__(self, ours, theirs):
        self.servers = (ours, theirs)
        self.resources = {}
        self.counts = collections.Counter()
        self.seen = set()

    def path_of(self, one):
        """Returns the path of an object's collection; `None` unless kube-apiserver serves the kind."""
        version = one["apiVersion"]
        root = f"/apis/{version}" if "/" in version else f"/api/{version}"
        if root not in self.resources:
            listed = self.servers[1].call("GET", urllib.parse.quote(root))[1].get("resources", [])
            self.resources[root] = {found["kind"]: found for found in listed if "/" not in found["name"]}
        resource = self.resources[root].get(one["kind"])
        return resource and f"{root}{f'/namespaces/{NAMESPACE}' if resource['namespaced'] else ''}/{resource['name']}"

    def report(self, what, case, ours, theirs):
        """Prints a difference, unless the same values were printed before."""
        ours, theirs = (re.sub("a{60,}", "a...", json.dumps(value))[:600] for value in (ours, theirs))
        if (what, ours, theirs) not in self.seen:
            self.seen.add((what, ours, theirs))
            self.counts[what.split()[0]] += 1
            print(f"{what}: {case}\n  trireme:    {ours}\n  kubernetes: {theirs}", flush=True)

    def send(self, case, method, path, bodies, headers=None):
        """Sends a dry run to both servers and compares. Returns true if both accept it."""
        self.counts["requests"] += 1
        path += "?dryRun=All&fieldValidation=Strict"
        (code, ours, warned), (their_code, theirs, they_warned) = (
            server.call(method, path, body, headers) for server, body in zip(self.servers, bodies)
        )
        if code != their_code:
            self.report("code", case, [code, ours.get("message")], [their_code, theirs.get("message")])
        elif code >= 300:
            mine, other = causes(ours), causes(theirs)
            if mine != other:
                self.report("causes", case, sorted(mine - other), sorted(other - mine))
        else:
            for field, mine, other in corpus.differences(ours, theirs):
                # Controllers run only beside Trireme, and change the objects that are updated.
                if not CHOSEN.search(field) and not (method == "PUT" and field.startswith((".metadata", ".status"))):
                    self.report(f"object {field}", case, mine, other)
            if sorted(warned) != sorted(they_warned):
                self.report("warnings", case, warned, they_warned)
        return code < 300 and their_code < 300

    def create(self, one):
        """Creates an object on both servers. Returns their responses, or `None`."""
        responses = [server.call("POST", self.path_of(one), one) for server in self.servers]
        return [body for _, body, _ in responses] if all(code < 300 for code, _, _ in responses) else None

    def manifests(self, found):
        """Compares the creation of objects. Returns those that both servers accept."""
        for kind, name in (("Namespace", NAMESPACE), ("ServiceAccount", "default")):
            self.create({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}})
        accepted = []
        for file, one in found:
            one["metadata"].pop("namespace", None)
            path, case = self.path_of(one), f"{file} {one['kind']}/{one['metadata']['name']}"
            if path and self.send(case, "POST", path, [one, one]):
                accepted.append(one)
        return accepted

    def fields(self, accepted, only):
        kinds, done = collections.defaultdict(list), set()
        for one in sorted(accepted, key=lambda one: len(json.dumps(one))):
            kinds[one["apiVersion"], one["kind"]].append(one)
        # Pods come first, so that the fields of pods are tried there and not again in each template.
        for version, kind in sorted(kinds, key=lambda key: (key[1] != "Pod", key)):
            root = f"apis/{version}" if "/" in version else f"api/{version}"
            schemas = self.servers[1].call("GET", f"/openapi/v3/{root}")[1]["components"]["schemas"]
            name = {"group": version.rpartition("/")[0], "version": version.rpartition("/")[2], "kind": kind}
            schema = next(one for one in schemas.values() if name in one.get("x-kubernetes-group-version-kind", []))
            hosts = collections.defaultdict(list)
            for path, values in fields_of(schema, schemas, (), done):
                host = max(range(len(kinds[version, kind])), key=lambda at: depth(kinds[version, kind][at], path))
                hosts[host] += [(path, value) for value in values]
            if not only or kind in only:
                for host, changes in hosts.items():
                    self.change(kinds[version, kind][host], changes)

    def change(self, host, changes):
        """Tries each change in a new object, and each valid one as an update."""
        collection, kind, updates = self.path_of(host), host["kind"], []
        for path, value in changes:
            case, sent = f"{kind} {'.'.join(map(str, path))} = {json.dumps(value)[:40]}", changed(host, path, value)
            if path[0] == "status" or self.send(f"create {case}", "POST", collection, [sent, sent]):
                updates.append((f"update {case}", path, value))
        item = f"{collection}/{urllib.parse.quote(host['metadata']['name'])}"
        if created := self.create(host):
            for case, path, value in updates:
                # Without a version, so that writes of controllers cause no conflict.
                stored = [changed(one, ("metadata", "resourceVersion"), None) for one in created]
                self.send(case, "PUT", f"{item}/status" if path[0] == "status" else item, [changed(one, path, value) for one in stored])
        for server in self.servers:
            server.call("PATCH", item, {"metadata": {"finalizers": None}}, {"Content-Type": "application/merge-patch+json"})
            server.call("DELETE", item, {"gracePeriodSeconds": 0, "propagationPolicy": "Background"})


def causes(status):
    """Returns the fields that an error names, each with its reason."""
    return {f"{cause.get('field')}: {cause.get('reason')}" for cause in status.get("details", {}).get("causes", [])}


def fields_of(schema, schemas, path, done):
    """Yields the path of each field with values to try. Skips the messages in `done`, and adds those that it visits."""
    name = schema.get("allOf", [schema])[0].get("$ref", "").rpartition("/")[2]
    schema = schemas.get(name, schema)
    form = next((form for form in (name.rpartition(".")[2], schema.get("format"), schema.get("type")) if form in VALUES), None)
    if form:
        yield path, schema.get("enum", []) + VALUES[form]
    elif "items" in schema:
        yield path, [[], TWICE]
        yield from fields_of(schema["items"], schemas, (*path, 0), done)
    elif isinstance(schema.get("additionalProperties"), dict):
        for key in MAP_KEYS:
            yield from fields_of(schema["additionalProperties"], schemas, (*path, key), done)
    else:
        if path:
            yield path, [None, {}]
        # A message can have other rules in another field.
        is_done = (name, path[-2:]) in done or (name.endswith(ONCE) and name in done)
        if not path or not (is_done or len(path) > 11):
            done.update([name, (name, path[-2:])])
            for key, field in schema.get("properties", {}).items():
                if key not in ("managedFields", "apiVersion", "kind") or len(path) > 1:
                    yield from fields_of(field, schemas, (*path, key), done)


# Messages that are tried in one place only.
ONCE = (".PodSpec", ".ObjectMeta", ".JSONSchemaProps", ".JobSpec", ".Container", ".Probe", ".LifecycleHandler", ".PodAffinityTerm")

# Stands for a list with its first item repeated.
TWICE = "(first item twice)"


def depth(value, path):
    """Returns how many steps of a path exist in a value."""
    for steps, key in enumerate(path):
        try:
            value = value[key]
        except (KeyError, IndexError, TypeError):
            return steps
    return len(path)


def changed(value, path, new):
    """Returns a copy of a value with another value at a path."""
    if not path:
        return new if new != TWICE else [*value, value[0]] if value else []
    if path[0] == 0:
        return [changed(value[0] if value else None, path[1:], new), *(value or [])[1:]]
    value = copy.copy(value) if isinstance(value, dict) else {}
    value[path[0]] = changed(value.get(path[0]), path[1:], new)
    return value


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("trireme", help="kubeconfig of a Trireme cluster")
    parser.add_argument("kubernetes", help="kubeconfig of kube-apiserver")
    parser.add_argument("folder", help="folder with manifests, at any depth")
    parser.add_argument("--fields", nargs="*", metavar="KIND", help="also run the part `fields`, for these kinds or for all")
    given = parser.parse_args()
    comparison = Comparison(Server(given.trireme), Server(given.kubernetes))
    examples = [(file.name, json.loads(file.read_text())["example"]) for file in sorted(EXAMPLES.glob("*.json"))]
    accepted = comparison.manifests(examples + corpus.read(given.folder))
    print(f"manifests: {dict(comparison.counts)}; both accept {len(accepted)}")
    if given.fields is not None:
        comparison.fields(accepted, given.fields)
        print(f"with fields: {dict(comparison.counts)}")


if __name__ == "__main__":
    main()
