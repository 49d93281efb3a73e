"""As KEDA: an adapter for external metrics, an autoscaler of its own for each object, `*/scale` to leave zero."""

from api import NUMBER, TEXT, child, definition, fields, new, path_of, refused, rule, selecting, until, workload

api = None
GROUP = "keda.example"
RESOURCE = (GROUP, "v1", "scaledobjects")
DEFINITIONS = [definition(GROUP, "ScaledObject", fields(["self.queue >= 0"], target=TEXT, queue=NUMBER), kibibytes=324)]
VALUES = {
    "rules": [rule(GROUP, "scaledobjects scaledobjects/status"), rule("autoscaling", "horizontalpodautoscalers"), rule("*", "*/scale")],
    "validating": {"failurePolicy": "Ignore", "rules": selecting(GROUP, "scaledobjects")},
    "apiGroup": "external.metrics.k8s.io",
}
METRIC, METRIC_KIND = "externalmetrics", "ExternalMetricValueList"


def metric(namespace, name):
    queue = api.get(f"/apis/{GROUP}/v1/namespaces/{namespace}/scaledobjects/{name}")["spec"]["queue"]
    return {"metricName": name, "metricLabels": None, "value": str(queue)}


def validate(request):
    if not request["object"]["spec"].get("target"):
        return "there is no target"


def reconcile(body):
    metadata, target = body["metadata"], body["spec"]["target"]
    path = f"/apis/apps/v1/namespaces/{metadata['namespace']}/deployments/{target}/scale"
    scale = api.get(path)
    if body["spec"]["queue"] and not scale["spec"].get("replicas"):
        api.call("PUT", path, scale | {"spec": {"replicas": 1}})
    source = {
        "metric": {"name": metadata["name"], "selector": {"matchLabels": {"scaledobject": metadata["name"]}}},
        "target": {"type": "AverageValue", "averageValue": "5"},
    }
    spec = {
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": target},
        "maxReplicas": 3,
        "metrics": [{"type": "External", "external": source}],
    }
    api.apply(child(body, "autoscaling/v2", "HorizontalPodAutoscaler", spec=spec))


def check(namespace):
    deployment = until("a Deployment", lambda: api.apply(new("apps/v1", "Deployment", namespace, "worker", spec=workload("worker", 0))))
    scaled = new(f"{GROUP}/v1", "ScaledObject", namespace, "jobs", spec={"target": "worker", "queue": 10})
    until("an object", lambda: api.apply(scaled))
    until("two replicas", lambda: api.get(path_of(deployment))["status"]["readyReplicas"] == 2)
    until("a denial", lambda: refused("there is no target", lambda: api.patch(f"{path_of(scaled)}?dryRun=All", {"spec": {"target": ""}})))
