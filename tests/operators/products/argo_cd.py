"""As Argo CD: unknown fields, no status subresource, a list and a watch of every kind, OpenAPI v2, dry runs, a finalizer."""

from api import ANY, definition, fields, new, path_of, rule, unless, until

api = None
GROUP = "argoproj.example"
RESOURCE = (GROUP, "v1", "applications")
DEFINITIONS = [definition(GROUP, "Application", fields(manifest=ANY), kibibytes=371, subresources={})]
VALUES = {"rules": [rule("*", "*"), {"nonResourceURLs": ["*"], "verbs": ["*"]}]}


def cache_every_kind():
    """Returns the number of kinds that it has listed and watched."""
    count = 0
    for place in ["/api/v1"] + [f"/apis/{group['preferredVersion']['groupVersion']}" for group in api.get("/apis")["groups"]]:
        for resource in (unless(503, lambda: api.get(place)) or {"resources": []})["resources"]:
            if {"list", "watch"} <= set(resource["verbs"]):
                path = f"{place}/{resource['name']}"
                revision = api.get(f"{path}?limit=1")["metadata"]["resourceVersion"]
                api.open("GET", f"{path}?watch=true&allowWatchBookmarks=true&resourceVersion={revision}").close()
                count += 1
    return count


def reconcile(body):
    manifest = body["spec"]["manifest"]
    review = {"spec": {"resourceAttributes": {"verb": "*", "group": "*", "resource": "*"}}}
    assert api.post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", review)["status"]["allowed"]
    assert "example.argoproj.v1.Application" in api.get("/openapi/v2")["definitions"]
    kinds = cache_every_kind()
    if api.apply(manifest, "&dryRun=All") != api.find(path_of(manifest)):
        api.apply(manifest)
    # A second comparison must find no difference.
    return {"synced": api.apply(manifest, "&dryRun=All") == api.get(path_of(manifest)), "kinds": kinds}


def finalize(body):
    unless(404, lambda: api.delete(path_of(body["spec"]["manifest"])))


def check(namespace):
    manifest = new("v1", "Service", namespace, "shop", spec={"ports": [{"port": 80}]})
    application = new(f"{GROUP}/v1", "Application", namespace, "shop", spec={"manifest": manifest})
    until("an application", lambda: api.apply(application))
    status = until("its status", lambda: api.get(path_of(application))["status"])
    assert status["synced"] and status["kinds"] > 50, status
    until("its deletion", lambda: unless(404, lambda: api.delete(path_of(application))) is None)
    until("its Service to go", lambda: not api.find(path_of(manifest)))
