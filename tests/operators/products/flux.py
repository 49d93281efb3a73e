"""As Flux: applies with a dry run first, in the name of a service account. Its chart has an object of its own CRD."""

from api import ANY, TEXT, Refused, definition, fields, new, path_of, rule, until

api = None
GROUP = "fluxcd.example"
RBAC = "rbac.authorization.k8s.io"
RESOURCE = (GROUP, "v1", "kustomizations")
INTERVAL = TEXT | {"pattern": "^([0-9]+(ms|s|m|h))+$", "default": "10m"}
SPEC = fields(["has(self.manifest) == has(self.account)"], interval=INTERVAL, account=TEXT, manifest=ANY)
DEFINITIONS = [definition(GROUP, "Kustomization", SPEC, kibibytes=48)]
VALUES = {
    "rules": [
        rule(GROUP, "kustomizations kustomizations/status"),
        rule("", "serviceaccounts", "impersonate"),
        rule("", "serviceaccounts/token", "create"),
        {"nonResourceURLs": ["/livez/ping"], "verbs": ["head"]},
    ],
    "objects": [new(f"{GROUP}/v1", "Kustomization", "flux", "empty", spec={})],
}


def reconcile(body):
    namespace, spec = body["metadata"]["namespace"], body["spec"]
    api.call("HEAD", "/livez/ping")
    if "manifest" not in spec:
        return None
    api.post(f"/api/v1/namespaces/{namespace}/serviceaccounts/{spec['account']}/token", {"spec": {"audiences": ["registry"]}})
    tenant = api.having({"Impersonate-User": f"system:serviceaccount:{namespace}:{spec['account']}"})
    try:
        tenant.apply(spec["manifest"], "&dryRun=All")
    except Refused as error:
        if error.code != 403:
            raise
        return {"result": str(error)}
    tenant.apply(spec["manifest"])
    return {"result": "applied"}


def check(namespace):
    role = {"apiGroup": RBAC, "kind": "ClusterRole", "name": "edit"}
    binding = new(f"{RBAC}/v1", "RoleBinding", namespace, "tenant", roleRef=role, subjects=[{"kind": "ServiceAccount", "name": "default"}])
    until("a binding", lambda: api.apply(binding))
    for name, place, result in [("own", namespace, "applied"), ("foreign", "kube-system", "is forbidden")]:
        spec = {"account": "default", "manifest": new("v1", "ConfigMap", place, "settings", data={"a": "b"})}
        kustomization = until("an object", lambda: api.apply(new(f"{GROUP}/v1", "Kustomization", namespace, name, spec=spec)))
        until("its result", lambda: result in api.get(path_of(kustomization))["status"]["result"])
