"""As Strimzi with its drain cleaner: `oneOf`, scale, ClusterRoleBindings of its own, a webhook for evictions."""

from api import NUMBER, TEXT, child, definition, fields, new, path_of, pod_spec, refused, rule, selecting, unless, until

api = None
GROUP = "kafka.example"
RBAC = "rbac.authorization.k8s.io"
RESOURCE = (GROUP, "v1", "kafkas")
STORAGE = fields(size=TEXT, claim=TEXT) | {"oneOf": [{"required": ["size"]}, {"required": ["claim"]}]}
DEFINITIONS = [definition(GROUP, "Kafka", fields(replicas=NUMBER, storage=STORAGE), scale=True, kibibytes=159)]
VALUES = {
    "rules": [rule(GROUP, "kafkas kafkas/status"), rule("", "pods"), rule("", "nodes", "get"), rule(RBAC, "clusterrolebindings")],
    "editors": [rule(GROUP, "kafkas")],
    "validating": {"failurePolicy": "Ignore", "rules": selecting("", "pods/eviction", "CREATE")},
    "objects": [new(f"{RBAC}/v1", "ClusterRole", None, "strimzi-broker", rules=[rule("", "nodes", "get")])],
}


def validate(request):
    if request["name"] == "broker":
        return "the operator will move the broker"


def binding(namespace):
    role = {"apiGroup": RBAC, "kind": "ClusterRole", "name": "strimzi-broker"}
    account = {"kind": "ServiceAccount", "namespace": namespace, "name": "default"}
    return new(f"{RBAC}/v1", "ClusterRoleBinding", None, namespace, roleRef=role, subjects=[account])


def reconcile(body):
    api.apply(binding(body["metadata"]["namespace"]))
    unless(409, lambda: api.create(child(body, "v1", "Pod", spec=pod_spec())))
    return {"replicas": body["spec"]["replicas"]}


def finalize(body):
    unless(404, lambda: api.delete(path_of(binding(body["metadata"]["namespace"]))))


def check(namespace):
    kafka = new(f"{GROUP}/v1", "Kafka", namespace, "broker", spec={"replicas": 1, "storage": {"size": "1Gi"}})
    until("an object", lambda: api.apply(kafka))
    both = {"spec": {"storage": {"claim": "data"}}}
    until("a refusal", lambda: refused("one and only one schema", lambda: api.patch(path_of(kafka), both)))
    until("a new scale", lambda: api.patch(f"{path_of(kafka)}/scale", {"spec": {"replicas": 3}}))
    until("its status", lambda: api.get(f"{path_of(kafka)}/scale")["status"]["replicas"] == 3)
    until("a permission", lambda: api.may(f"system:serviceaccount:{namespace}:default", [], resource="nodes", verb="get"))
    eviction = f"/api/v1/namespaces/{namespace}/pods/broker/eviction?dryRun=All"
    until("a denial", lambda: refused("will move the broker", lambda: api.post(eviction, new("policy/v1", "Eviction", namespace, "broker"))))
