"""The list of specs, and their helpers. Each test gets a namespace, whose name it also uses for other objects."""

import json
import sys

from api import Api, definition, new, path_of, pod_spec, until

api = Api.of_kubeconfig(sys.argv[1])
SPECS = []


def spec(suite, *names):
    """Lists a function as the test of some specs of a suite."""
    return lambda work: SPECS.append(([f"{suite} {name}" for name in names], work))


def conditions(body):
    return {condition["type"]: condition for condition in body.get("status", {}).get("conditions") or []}


def install(crd):
    """Applies a CRD, and waits until it is established."""
    api.apply(crd)
    until("a CRD", lambda: conditions(api.get(path_of(crd)))["Established"]["status"] == "True")
    return crd


def widgets(namespace, schema, **more):
    return install(definition(f"{namespace}.example.com", "Widget", schema, **more))


def widget(namespace, name="a", version="v1", metadata=None, **content):
    return new(f"{namespace}.example.com/{version}", "Widget", namespace, name, metadata, spec=content)


def config_map(namespace, name="a", metadata=None, **data):
    return new("v1", "ConfigMap", namespace, name, metadata, data=data)


def unscheduled():
    """Returns the spec of a pod that never runs."""
    return pod_spec() | {"schedulerName": "none"}


def pod(namespace, name="a", metadata=None, **more):
    return new("v1", "Pod", namespace, name, metadata, spec=unscheduled() | more)


def workload(kind, namespace, name="a", replicas=2):
    labels = {"app": name}
    version, selector = ("v1", labels) if kind == "ReplicationController" else ("apps/v1", {"matchLabels": labels})
    template = {"metadata": {"labels": labels}, "spec": unscheduled()}
    return new(version, kind, namespace, name, spec={"replicas": replicas, "selector": selector, "template": template})


def collection(body):
    return path_of(body).rpartition("/")[0]


def names(path):
    return [item["metadata"]["name"] for item in api.get(path)["items"]]


def events(path, count):
    """Returns the first events of a watch."""
    with api.open("GET", f"{path}&watch=true") as response:
        return [json.loads(response.readline()) for _ in range(count)]


def types(found):
    return [event["type"] for event in found]


def revision(body):
    return body["metadata"]["resourceVersion"]


def replace(path, change):
    """Reads an object, lets `change` change it, and writes it back. A conflict starts this again."""

    def attempt():
        body = api.get(path)
        change(body)
        return api.call("PUT", path, body)

    return until(f"a change of {path}", attempt)
