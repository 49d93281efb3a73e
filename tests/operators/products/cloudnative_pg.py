"""As CloudNativePG: rules with `oldSelf`, webhooks that fail closed, Roles of its own, commands in pods."""

import asyncio

from api import NUMBER, TEXT, child, definition, fields, new, path_of, pod_spec, refused, rule, selecting, unless, until

api = None
GROUP = "postgresql.example"
RBAC = "rbac.authorization.k8s.io"
RESOURCE = (GROUP, "v1", "clusters")
FIXED = TEXT | {"x-kubernetes-validations": [{"rule": "self == oldSelf", "message": "database is immutable"}]}
DEFINITIONS = [definition(GROUP, "Cluster", fields(replicas=NUMBER, database=FIXED, image=TEXT), scale=True, kibibytes=339)]
WEBHOOK = {"failurePolicy": "Fail", "rules": selecting(GROUP, "clusters")}
VALUES = {
    "rules": [rule(GROUP, "clusters clusters/status"), rule("", "pods pods/exec serviceaccounts"), rule(RBAC, "roles rolebindings", "create patch")],
    "mutating": WEBHOOK,
    "validating": WEBHOOK,
}


def mutate(_request):
    return [{"op": "add", "path": "/spec/image", "value": "trireme.local/hello:1"}]


def validate(request):
    if request["object"]["spec"]["replicas"] < 1:
        return "a cluster needs an instance"


async def output_of(pod, *command):
    import aiohttp

    url = f"https://{api.servers[0]}{path_of(pod)}/exec?stdout=true" + "".join(f"&command={word}" for word in command)
    async with aiohttp.ClientSession(headers=api.headers) as session:
        async with session.ws_connect(url, ssl=api.tls, protocols=["v4.channel.k8s.io"]) as socket:
            return b"".join([message.data[1:] async for message in socket if message.data[0] == 1]).decode()


def reconcile(body):
    name = body["metadata"]["name"]
    api.apply(child(body, "v1", "ServiceAccount"))
    # The operator may pass on only what it has itself.
    refused("403", lambda: api.apply(child(body, f"{RBAC}/v1", "Role", rules=[rule("", "secrets", "get")])))
    api.apply(child(body, f"{RBAC}/v1", "Role", rules=[rule(GROUP, "clusters", "get") | {"resourceNames": [name]}]))
    role = {"apiGroup": RBAC, "kind": "Role", "name": name}
    api.apply(child(body, f"{RBAC}/v1", "RoleBinding", roleRef=role, subjects=[{"kind": "ServiceAccount", "name": name}]))
    pod = child(body, "v1", "Pod", spec=pod_spec() | {"serviceAccountName": name})
    unless(409, lambda: api.create(pod))
    until("the pod to run", lambda: api.get(path_of(pod))["status"]["phase"] == "Running")
    host = asyncio.run(output_of(pod, "/hello", "cat", "/etc/hostname")).strip()
    assert host == name, host
    return {"primary": host}


def check(namespace):
    cluster = new(f"{GROUP}/v1", "Cluster", namespace, "db", spec={"replicas": 1, "database": "shop"})
    until("a default", lambda: api.apply(cluster)["spec"]["image"])
    until("a primary", lambda: api.get(path_of(cluster))["status"]["primary"] == "db")
    for words, spec in [("database is immutable", {"database": "other"}), ("needs an instance", {"replicas": 0})]:
        until("a denial", lambda: refused(words, lambda: api.patch(path_of(cluster), {"spec": spec})))
