"""As prometheus-operator with its adapter: a CRD of 735 KB, list types, scale, certificates by Jobs, custom metrics."""

from api import NUMBER, TEXT, child, definition, fields, new, path_of, refused, rule, selecting, until, workload

api = None
GROUP = "monitoring.example"
V1 = f"{GROUP}/v1"
RESOURCE = (GROUP, "v1", "prometheuses")
TARGETS = {
    "type": "array",
    "items": fields(name=TEXT) | {"required": ["name"]},
    "x-kubernetes-list-type": "map",
    "x-kubernetes-list-map-keys": ["name"],
}
FEATURES = {"type": "array", "items": TEXT, "x-kubernetes-list-type": "set"}
SPEC = fields(["self.replicas <= 10"], replicas=NUMBER | {"default": 1}, targets=TARGETS, features=FEATURES)
DEFINITIONS = [
    definition(GROUP, "Prometheus", SPEC, scale=True, kibibytes=735),
    definition(GROUP, "PrometheusRule", fields(expression=TEXT)),
]
WEBHOOK = {"failurePolicy": "Ignore", "rules": selecting(GROUP, "prometheusrules")}
VALUES = {
    "rules": [rule(GROUP, "prometheuses prometheuses/status"), rule("apps", "statefulsets")],
    "mutating": WEBHOOK,
    "validating": WEBHOOK,
    "certificateByJobs": True,
    "apiGroup": "custom.metrics.k8s.io",
}
METRIC, METRIC_KIND = "services/requests", "MetricValueList"


def metric(namespace, _resource, name, metric_name):
    service = {"apiVersion": "/v1", "kind": "Service", "namespace": namespace, "name": name}
    return {"describedObject": service, "metricName": metric_name, "value": "20"}


def mutate(_request):
    return [{"op": "add", "path": "/metadata/annotations", "value": {"validated": "true"}}]


def validate(request):
    if request["object"]["spec"]["expression"].endswith("("):
        return "the expression is incomplete"


def reconcile(body):
    api.apply(child(body, "apps/v1", "StatefulSet", spec=workload("prometheus", body["spec"]["replicas"])))
    return {"replicas": body["spec"]["replicas"], "selector": "app=prometheus"}


def check(namespace):
    def alert(expression):
        return api.apply(new(V1, "PrometheusRule", namespace, "alert", spec={"expression": expression}), "&dryRun=All")

    until("an annotation", lambda: alert("up")["metadata"]["annotations"]["validated"])
    until("a denial", lambda: refused("incomplete", lambda: alert("rate(")))
    server = new(V1, "Prometheus", namespace, "main", spec={"targets": [{"name": "a"}], "features": ["x"]})
    until("an object", lambda: api.apply(server))
    until("a duplicate's refusal", lambda: refused("Duplicate value", lambda: api.patch(path_of(server), {"spec": {"features": ["x", "x"]}})))
    source = {
        "describedObject": {"apiVersion": "v1", "kind": "Service", "name": "web"},
        "metric": {"name": "requests"},
        "target": {"type": "AverageValue", "averageValue": "10"},
    }
    target = {"apiVersion": V1, "kind": "Prometheus", "name": "main"}
    spec = {"scaleTargetRef": target, "maxReplicas": 3, "metrics": [{"type": "Object", "object": source}]}
    until("an autoscaler", lambda: api.apply(new("autoscaling/v2", "HorizontalPodAutoscaler", namespace, "main", spec=spec)))
    until("two replicas", lambda: api.get(f"/apis/apps/v1/namespaces/{namespace}/statefulsets/main")["status"]["readyReplicas"] == 2)
