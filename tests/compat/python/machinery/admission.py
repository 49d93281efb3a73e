"""Specs about admission webhooks and policies."""

import threading

import https
from api import ANY, TEXT, definition, encode, fields, new, path_of, refused, selecting, until
from common import api, collection, config_map, names, pod, replace, spec, widget, widgets, workload

ADMISSION = "admissionregistration.k8s.io/v1"
SECRET = https.certificate("localhost")
DRY = "?dryRun=All"
MAPS = selecting("", "configmaps")


def client(answer):
    """Starts a server. Returns its address, as configurations have it."""
    return {"url": f"https://localhost:{https.serve(('127.0.0.1', 0), SECRET, answer)}/", "caBundle": encode(SECRET["tls.crt"])}


def only(namespace):
    return {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}}


def configuration(kind, namespace, rules, *webhooks, **more):
    """Returns a configuration of some functions for one namespace."""
    common = {"rules": rules, "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30} | only(namespace)
    webhooks = [
        common | {"name": f"w{number}.example.com", "clientConfig": client(lambda request, w=webhook: https.admit(request.body, w))} | more
        for number, webhook in enumerate(webhooks)
    ]
    return new(ADMISSION, f"{kind}WebhookConfiguration", None, namespace, {"labels": {"test": namespace}}, webhooks=webhooks)


def deny(_request):
    return "no"


def label(_request):
    return https.add("/metadata/labels", {"mutated": "yes"})


def denied(request, words='admission webhook "w0.example.com" denied the request: no'):
    until("a denial", lambda: refused(words, request))


def acts_on(kind, body):
    """Returns true if `deny` or `label` is called for the creation of an object."""
    if kind == "Mutating":
        return "labels" in api.create(body, DRY)["metadata"]
    try:
        return refused("denied the request", lambda: api.create(body, DRY))
    except AssertionError:
        return False


def life(kind, webhook):
    def work(namespace):
        assert f"{kind.lower()}webhookconfigurations" in [resource["name"] for resource in api.get(f"/apis/{ADMISSION}")["resources"]]

        def conditional(expression):
            return configuration(kind, namespace, MAPS, webhook, matchConditions=[{"name": "a", "expression": expression}])

        def acts(expected):
            until(f"the webhook to act: {expected}", lambda: acts_on(kind, config_map(namespace)) == expected)

        refused("compilation failed", lambda: api.create(conditional("... [] ...")))
        made = api.create(conditional("object.metadata.name != 'skip-me'"))
        acts(True)
        assert not acts_on(kind, config_map(namespace, "skip-me"))
        replace(path_of(made), lambda body: body["webhooks"][0].update(rules=selecting("", "configmaps", "UPDATE"), matchConditions=[]))
        acts(False)
        api.call("PATCH", path_of(made), https.add("/webhooks/0/rules/0/operations", ["CREATE"]), "application/json-patch+json")
        acts(True)
        selected = f"{collection(made)}?labelSelector=test%3D{namespace}"
        assert names(selected) == [namespace]
        api.delete(selected)
        acts(False)

    return work


for KIND, WEBHOOK, MORE in [
    ("mutating", label, "should mutate everything except 'skip-me' configmaps"),
    ("validating", deny, "should include webhook resources in discovery documents"),
]:
    spec(
        "AdmissionWebhook",
        f"listing {KIND} webhooks should work",
        f"patching/updating a {KIND} webhook should work",
        f"should be able to create and update {KIND} webhook configurations with match conditions",
        f"should reject {KIND} webhook configurations with invalid match conditions",
        MORE,
    )(life(KIND.title(), WEBHOOK))


@spec("AdmissionWebhook", "should be able to deny pod and configmap creation", "should be able to deny attaching pod")
def _(namespace):
    made = api.create(pod(namespace, "a", {"finalizers": ["example.com/test"]}, nodeName="none")), api.create(config_map(namespace))
    rules = MAPS + selecting("", "pods", "CREATE") + selecting("", "pods/attach", "CONNECT") + selecting("", "serviceaccounts/token")
    api.create(configuration("Validating", namespace, rules, deny))
    denied(lambda: api.create(pod(namespace, "b"), DRY))
    denied(lambda: api.create(config_map(namespace, "b")))
    denied(lambda: api.patch(path_of(made[1]), {"data": {"a": "b"}}))
    upgrading = api.having({"Connection": "Upgrade", "Upgrade": "SPDY/3.1", "X-Stream-Protocol-Version": "v4.channel.k8s.io"})
    denied(lambda: upgrading.post(f"{path_of(made[0])}/attach?stdout=true", None))
    denied(lambda: api.post(f"/api/v1/namespaces/{namespace}/serviceaccounts/default/token", {"spec": {}}))
    api.create(config_map("default", namespace), DRY)


@spec("AdmissionWebhook", "should be able to deny custom resource creation, update and deletion")
def _(namespace):
    group = widgets(namespace, ANY)["spec"]["group"]
    path = path_of(api.create(widget(namespace)))
    api.create(configuration("Validating", namespace, selecting(group, "widgets", "*"), deny))
    denied(lambda: api.create(widget(namespace, "b"), DRY))
    denied(lambda: api.patch(path, {"spec": {"a": 1}}))
    denied(lambda: api.delete(path))


@spec("AdmissionWebhook", "should deny crd creation")
def _(namespace):
    rules = selecting("apiextensions.k8s.io", "customresourcedefinitions", "CREATE")
    api.create(configuration("Validating", namespace, rules, deny, objectSelector={"matchLabels": {"test": namespace}}))
    crd = definition(f"{namespace}.example.com", "Widget", ANY)
    crd["metadata"]["labels"] = {"test": namespace}
    denied(lambda: api.create(crd, DRY))


@spec("AdmissionWebhook", "should honor timeout", "should unconditionally reject operations on fail closed webhook")
def _(namespace):
    made = api.create(configuration("Validating", namespace, MAPS, lambda _: threading.Event().wait(), timeoutSeconds=1))
    denied(lambda: api.create(config_map(namespace), DRY), "context deadline exceeded")
    replace(path_of(made), lambda body: body["webhooks"][0].update(failurePolicy="Ignore"))
    until("an admission", lambda: api.create(config_map(namespace), DRY))
    replace(path_of(made), lambda body: body["webhooks"][0].update(failurePolicy="Fail", clientConfig={"url": "https://localhost:1/"}))
    denied(lambda: api.create(config_map(namespace), DRY), "failed calling webhook")


@spec("AdmissionWebhook", "should mutate configmap", "should mutate pod and apply defaults after mutation")
def _(namespace):
    def first(request):
        if request["kind"]["kind"] == "Pod":
            return https.add("/spec/initContainers", [{"name": "added", "image": "a:1"}])
        return https.add("/data/first", "1")

    def second(request):
        return "first" in request["object"].get("data", {}) and https.add("/data/second", "2")

    api.create(configuration("Mutating", namespace, MAPS + selecting("", "pods", "CREATE"), first, second))
    until("both keys", lambda: set(api.create(config_map(namespace, start="0"), DRY)["data"]) == {"start", "first", "second"})
    assert api.create(pod(namespace))["spec"]["initContainers"][0]["terminationMessagePolicy"] == "File"


@spec("AdmissionWebhook", *(f"should mutate custom resource{end}" for end in ("", " with pruning", " with different stored version")))
def _(namespace):
    crd = widgets(namespace, fields(start=TEXT, known=TEXT), versions=("v1", "v2"))
    rules = selecting(crd["spec"]["group"], "widgets")
    api.create(configuration("Mutating", namespace, rules, lambda _: https.add("/spec/known", "1") + https.add("/spec/unknown", "1")))
    until("a mutation", lambda: api.create(widget(namespace), DRY)["spec"] == {"known": "1"})
    api.create(widget(namespace))
    widgets(namespace, fields(start=TEXT, known=TEXT), versions=("v2", "v1"))
    changed = api.patch(path_of(widget(namespace, version="v2")), {"spec": {"start": "0", "known": None}})
    assert changed["spec"] == {"start": "0", "known": "1"}, changed


@spec("AdmissionWebhook", "should not be able to mutate or prevent deletion of webhook configuration objects")
def _(namespace):
    rules = MAPS + selecting("admissionregistration.k8s.io", "*", "*")
    api.create(configuration("Mutating", namespace, rules, deny, objectSelector={"matchLabels": {"test": namespace}}))
    denied(lambda: api.create(config_map(namespace, "a", {"labels": {"test": namespace}}), DRY))
    api.delete(path_of(api.create(configuration("Validating", namespace, [], deny))))


def bind(kind, namespace, content, **binding):
    constraints = {"matchConstraints": {"resourceRules": selecting("apps", "deployments")}}
    api.create(new(ADMISSION, f"{kind}AdmissionPolicy", None, namespace, spec=constraints | content))
    binding |= {"policyName": namespace, "matchResources": only(namespace)}
    api.create(new(ADMISSION, f"{kind}AdmissionPolicyBinding", None, namespace, spec=binding))


@spec("ValidatingAdmissionPolicy", "should validate against a Deployment", "should allow expressions to refer variables")
def _(namespace):
    variables = [{"name": "replicas", "expression": "object.spec.replicas"}, {"name": "odd", "expression": "variables.replicas % 2 == 1"}]
    validations = [
        {"expression": "variables.odd", "messageExpression": "'even: ' + string(variables.replicas)"},
        {"expression": f"namespaceObject.metadata.name == '{namespace}'"},
    ]
    bind("Validating", namespace, {"variables": variables, "validations": validations}, validationActions=["Deny"])
    denied(lambda: api.create(workload("Deployment", namespace, replicas=2), DRY), "even: 2")
    api.create(workload("Deployment", namespace, replicas=3), DRY)
    api.create(workload("ReplicaSet", namespace, replicas=2), DRY)


@spec("MutatingAdmissionPolicy", "should mutate a Deployment", "should mutate a Deployment with annotations")
def _(namespace):
    expression = "Object{metadata: Object.metadata{annotations: {'a': 'b'}}, spec: Object.spec{replicas: 7}}"
    mutation = {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}
    bind("Mutating", namespace, {"mutations": [mutation], "reinvocationPolicy": "Never"})
    until("a mutation", lambda: api.create(workload("Deployment", namespace), DRY)["spec"]["replicas"] == 7)
    assert api.create(workload("Deployment", namespace), DRY)["metadata"]["annotations"] == {"a": "b"}
