"""The spec about aggregated API servers."""

import https
from api import encode, new, path_of, refused, until
from common import api, conditions, names, spec


@spec("Aggregator", "Should be able to support the 1.17 Sample API Server using the current Aggregator")
def _(namespace):
    group, stored = f"{namespace}.example.com", {}
    home = f"/apis/{group}/v1/namespaces/{namespace}"

    def answer(request):
        path = request.path.partition("?")[0]
        if path == f"/apis/{group}/v1":
            verbs = {"flunders": ["create", "list", "delete"], "fischers": ["create", "list", "delete", "deletecollection"]}
            resources = [{"name": name, "namespaced": True, "kind": name[:-1].title(), "verbs": verbs[name]} for name in verbs]
            return 200, {"kind": "APIResourceList", "groupVersion": f"{group}/v1", "resources": resources}
        if request.command == "POST":
            stored[path_of(request.body)] = request.body
            return 201, request.body
        found = [key for key in list(stored) if f"{key}/".startswith(f"{path}/")]
        return 200, {"items": [stored.pop(key) if request.command == "DELETE" else stored[key] for key in found]}

    secret = https.certificate(f"{namespace}.default.svc")
    service = {"namespace": "default", "name": namespace, "port": https.serve(("127.0.0.1", 0), secret, answer)}
    api.create(new("v1", "Service", "default", namespace, spec={"type": "ExternalName", "externalName": "localhost"}))
    content = {"group": group, "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1, "service": service}
    server = new("apiregistration.k8s.io/v1", "APIService", None, f"v1.{group}", spec=content | {"caBundle": encode(secret["tls.crt"])})
    api.create(server)
    try:
        until("its group", lambda: api.get(f"/apis/{group}/v1"))
        for kind in ("Flunder", "Fischer"):
            api.create(new(f"{group}/v1", kind, namespace, "a"))
        assert names(f"{home}/flunders") == ["a"]
        refused("403", lambda: api.having({"Impersonate-User": "stranger"}).get(f"{home}/flunders"))

        # Beyond the spec: a namespace waits for a server that does not answer, and is then emptied.
        api.patch(path_of(server), {"spec": {"service": {"port": 1}}})
        until("it to fail", lambda: conditions(api.get(path_of(server)))["Available"]["status"] == "False")
        until("an event", lambda: names(f"/api/v1/events?fieldSelector=involvedObject.name%3Dv1.{group}"))
        path = f"/api/v1/namespaces/{namespace}"
        api.delete(path)
        until("a condition", lambda: group in conditions(api.get(path))["NamespaceDeletionDiscoveryFailure"]["message"])
        api.patch(path_of(server), {"spec": {"service": service}})
        until("the namespace to go", lambda: not api.find(path))
        assert not stored, stored
    finally:
        api.delete(path_of(server))
