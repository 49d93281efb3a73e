"""As Istio: three versions, durations in CEL, sidecars, a webhook that fails closed once it works, a policy, token reviews."""

from api import NUMBER, TEXT, definition, fields, new, path_of, pod_spec, refused, rule, selecting, until, workload

api = None
GROUP = "istio.example"
ADMISSION = "admissionregistration.k8s.io/v1"
RESOURCE = (GROUP, "v1", "virtualservices")
DURATION = TEXT | {"x-kubernetes-validations": [{"rule": "duration(self) >= duration('1ms')", "message": "must be at least 1ms"}]}
EITHER = [{"required": ["exact"]}, {"required": ["prefix"]}]
MATCH = fields(exact=TEXT, prefix=TEXT) | {"oneOf": [{"not": {"anyOf": EITHER}}, *EITHER]}
SPEC = fields(host=TEXT, match=MATCH, retries=NUMBER | {"nullable": True}, **{f"timeout{number}": DURATION for number in range(130)})
DEFINITIONS = [definition(GROUP, "VirtualService", SPEC, versions=("v1beta1", "v1", "v1alpha3"), kibibytes=150)]
POLICY = {
    "matchConstraints": {"resourceRules": selecting(GROUP, "virtualservices")},
    "validations": [{"expression": "!has(object.spec.timeout129)", "message": "this field is not stable"}],
}
VALUES = {
    "rules": [
        rule(GROUP, "virtualservices virtualservices/status"),
        rule("authentication.k8s.io", "tokenreviews", "create"),
        rule("", "serviceaccounts/token", "create"),
    ],
    "mutating": {
        "failurePolicy": "Fail",
        "rules": selecting("", "pods", "CREATE"),
        "namespaceSelector": {"matchLabels": {"injection": "enabled"}},
    },
    "validating": {"failurePolicy": "Ignore", "rules": selecting(GROUP, "virtualservices")},
    "objects": [
        new(ADMISSION, "ValidatingAdmissionPolicy", None, "istio", spec=POLICY),
        new(ADMISSION, "ValidatingAdmissionPolicyBinding", None, "istio", spec={"policyName": "istio", "validationActions": ["Deny"]}),
    ],
}
LATER_FAILURE_POLICY = "Fail"


def mutate(_request):
    sidecar = pod_spec()["containers"][0] | {"name": "proxy", "restartPolicy": "Always"}
    return [{"op": "add", "path": "/spec/initContainers", "value": [sidecar]}]


def validate(request):
    if "*" in request["object"]["spec"]["host"][1:]:
        return "a wildcard must come first"


def reconcile(body):
    account = f"/api/v1/namespaces/{body['metadata']['namespace']}/serviceaccounts/default"
    spec = {"audiences": ["istio-ca"]}
    spec["token"] = api.post(f"{account}/token", {"spec": spec})["status"]["token"]
    return {"identity": api.post("/apis/authentication.k8s.io/v1/tokenreviews", {"spec": spec})["status"]["user"]["username"]}


def check(namespace):
    service = new(f"{GROUP}/v1alpha3", "VirtualService", namespace, "web", spec={"host": "web", "retries": None, "timeout0": "2s"})
    until("a null to stay", lambda: api.apply(service)["spec"]["retries"] is None)
    until("an identity", lambda: api.get(path_of(service))["status"]["identity"] == f"system:serviceaccount:{namespace}:default")
    for words, spec in [
        ("must be at least 1ms", {"timeout1": "1us"}),
        ("one and only one schema", {"match": {"exact": "a", "prefix": "b"}}),
        ("a wildcard must come first", {"host": "a*"}),
        ("this field is not stable", {"timeout129": "1s"}),
    ]:
        until("a refusal", lambda: refused(words, lambda: api.patch(f"{path_of(service)}?dryRun=All", {"spec": spec})))
    until("a label", lambda: api.patch(f"/api/v1/namespaces/{namespace}", {"metadata": {"labels": {"injection": "enabled"}}}))
    until("a Deployment", lambda: api.apply(new("apps/v1", "Deployment", namespace, "web", spec=workload("web", 1))))
    until("a sidecar", lambda: api.get(f"/api/v1/namespaces/{namespace}/pods")["items"][0]["status"]["initContainerStatuses"][0]["ready"])
