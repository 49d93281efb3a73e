"""Specs about discovery, verbs, lists, watches, owners, namespaces and quotas."""

from api import new, path_of, reference, refused, selecting, until
from common import api, collection, conditions, config_map, events, names, pod, replace, revision, spec, types, unscheduled, workload

ADMISSION = "admissionregistration.k8s.io/v1"
FLOW = "flowcontrol.apiserver.k8s.io/v1"


def operations(api_version, kind, content, has_status=False):
    """Returns the test of all verbs of a kind without namespaces."""

    def work(name):
        first, second = (new(api_version, kind, None, f"{name}-{end}", {"labels": {"test": name}}, spec=content) for end in "ab")
        path, selected = path_of(first), f"{collection(first)}?labelSelector=test%3D{name}"
        listed = [resource["name"] for resource in api.get(f"/apis/{api_version}")["resources"]]
        plural = path.split("/")[-2]
        assert plural in listed and (not has_status or f"{plural}/status" in listed), listed
        start = revision(api.get(selected))
        api.create(first), api.create(second)
        assert len(names(selected)) == 2 and types(events(f"{selected}&resourceVersion={start}", 1)) == ["ADDED"]
        assert api.patch(path, {"metadata": {"annotations": {"patched": "1"}}})["metadata"]["annotations"]["patched"]
        assert replace(path, lambda body: body["metadata"]["annotations"].update(updated="1"))["metadata"]["annotations"]["updated"]
        if has_status:
            condition = {"type": "Test", "status": "True", "reason": "Test", "message": "", "lastTransitionTime": "2030-01-01T00:00:00Z"}
            assert "Test" in conditions(api.patch(f"{path}/status", {"status": {"conditions": [condition]}}))
            replace(f"{path}/status", lambda body: None)
        api.delete(path)
        api.delete(selected)
        assert not names(selected)

    return work


MATCH = {"matchConstraints": {"resourceRules": selecting("example.com", "nothings")}}
MUTATION = {"patchType": "JSONPatch", "jsonPatch": {"expression": "[JSONPatch{op: 'remove', path: '/spec'}]"}}
for SUITE, VERSION, KIND, CONTENT, HAS_STATUS in [
    ("API priority and fairness", FLOW, "FlowSchema", {"priorityLevelConfiguration": {"name": "global-default"}}, True),
    ("API priority and fairness", FLOW, "PriorityLevelConfiguration", {"type": "Limited", "limited": {"limitResponse": {"type": "Reject"}}}, True),
    ("ValidatingAdmissionPolicy", ADMISSION, "ValidatingAdmissionPolicy", MATCH | {"validations": [{"expression": "true"}]}, True),
    ("ValidatingAdmissionPolicy", ADMISSION, "ValidatingAdmissionPolicyBinding", {"policyName": "none", "validationActions": ["Deny"]}, False),
    ("MutatingAdmissionPolicy", ADMISSION, "MutatingAdmissionPolicy", MATCH | {"mutations": [MUTATION], "reinvocationPolicy": "Never"}, False),
    ("MutatingAdmissionPolicy", ADMISSION, "MutatingAdmissionPolicyBinding", {"policyName": "none"}, False),
]:
    spec(SUITE, f"should support {KIND} API operations")(operations(VERSION, KIND, CONTENT, HAS_STATUS))


@spec("Discovery", "should locate the groupVersion and a resource within each APIGroup", "should validate PreferredVersion for each APIGroup")
def _(_namespace):
    for group in api.get("/apis")["groups"]:
        if not group["name"].endswith("example.com"):
            group = api.get(f"/apis/{group['name']}")
            assert group["preferredVersion"] in group["versions"], group
            for version in group["versions"]:
                listed = api.get(f"/apis/{version['groupVersion']}")
                assert listed["groupVersion"] == version["groupVersion"] and listed["resources"], listed


@spec("server version", "should find the server version")
def _(_namespace):
    version = api.get("/version")
    assert version["major"].isdigit() and version["minor"].isdigit(), version


@spec("Servers with support for Table transformation", "should return a 406 for a backend which does not implement metadata")
def _(_namespace):
    tables = api.having({"Accept": "application/json;as=Table;v=v1;g=meta.k8s.io"})
    review = {"spec": {"nonResourceAttributes": {"path": "/", "verb": "get"}}}
    refused("406", lambda: tables.post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", review))


@spec("Servers with support for API chunking", "should return chunks of results for list calls")
def _(namespace):
    for number in range(5):
        path = collection(api.create(new("v1", "PodTemplate", namespace, f"t{number}", template={"spec": unscheduled()})))
    pages = [api.get(f"{path}?limit=2")]
    while token := pages[-1]["metadata"].get("continue"):
        pages.append(api.get(f"{path}?limit=2&continue={token}"))
    assert [(len(page["items"]), page["metadata"].get("remainingItemCount")) for page in pages] == [(2, 3), (2, 1), (1, None)]
    assert len({revision(page) for page in pages}) == 1 and len(names(path)) == 5


@spec(
    "Watchers",
    "should observe add, update, and delete watch notifications on configmaps",
    "should observe an object deletion if it stops meeting the requirements of the selector",
    "should be able to start watching from a specific resource version",
    "should be able to restart watching from the last resource version observed by the previous watch",
    "should receive events on concurrent watches in same order",
)
def _(namespace):
    watched = config_map(namespace, "a", {"labels": {"watched": "yes"}})
    start = revision(api.create(config_map(namespace, "other")))
    api.create(watched)
    for change in [{"data": {"a": "1"}}, {"metadata": {"labels": None}}, {"data": {"a": "2"}}, {"metadata": watched["metadata"]}]:
        api.patch(path_of(watched), change)
    api.delete(path_of(watched))
    since = f"{collection(watched)}?labelSelector=watched&resourceVersion="
    found = events(since + start, 5)
    assert types(found) == ["ADDED", "MODIFIED", "DELETED", "ADDED", "DELETED"], found
    for seen in range(1, 5):
        assert events(since + revision(found[seen - 1]["object"]), 5 - seen) == found[seen:]


def deleting(kind, policy):
    """Returns the test of a deletion of an owner of two pods."""

    def work(namespace):
        owner, pods = api.create(workload(kind, namespace)), collection(pod(namespace))
        dependents = f"/apis/apps/v1/namespaces/{namespace}/replicasets" if kind == "Deployment" else pods
        until("two pods", lambda: len(names(pods)) == 2)
        api.delete(path_of(owner), {"propagationPolicy": policy})
        until("the owner to go", lambda: not api.find(path_of(owner)))
        if policy == "Background":
            until("the dependents to go", lambda: not names(dependents) and not names(pods))
        assert len(names(pods)) == (2 if policy == "Orphan" else 0)
        assert not any(item["metadata"].get("ownerReferences") for item in api.get(dependents)["items"])

    return work


for NAME, KIND, POLICY in [
    ("should delete RS created by deployment when not orphaning", "Deployment", "Background"),
    ("should orphan RS created by deployment when deleteOptions.PropagationPolicy is Orphan", "Deployment", "Orphan"),
    ("should delete pods created by rc when not orphaning", "ReplicationController", "Background"),
    ("should orphan pods created by rc if delete options say so", "ReplicationController", "Orphan"),
    ("should keep the rc around until all its pods are deleted if the deleteOptions says so", "ReplicationController", "Foreground"),
]:
    spec("Garbage collector", NAME)(deleting(KIND, POLICY))


@spec("Garbage collector", "should not be blocked by dependency circle")
def _(namespace):
    pods = [api.create(pod(namespace, name)) for name in "abc"]
    for dependent, owner in zip(pods, pods[1:] + pods[:1]):
        api.patch(path_of(dependent), {"metadata": {"ownerReferences": [reference(owner) | {"blockOwnerDeletion": True}]}})
    api.delete(path_of(pods[0]), {"propagationPolicy": "Foreground"})
    until("all pods to go", lambda: not names(collection(pods[0])))


@spec("Garbage collector", "should not delete dependents that have both valid owner and owner that's waiting for dependents to be deleted")
def _(namespace):
    going, staying = (api.create(workload("ReplicationController", namespace, *each)) for each in [("going", 2), ("staying", 0)])
    kept = until("two pods", lambda: api.get(collection(pod(namespace)))["items"][1])
    path = f"{collection(pod(namespace))}/{kept['metadata']['name']}"
    replace(path, lambda body: body["metadata"]["ownerReferences"].append(reference(staying)))
    api.delete(path_of(going), {"propagationPolicy": "Foreground"})
    until("the owner to go", lambda: not api.find(path_of(going)))
    assert api.get(path)["metadata"]["ownerReferences"] == [reference(staying)]


@spec(
    "Namespaces",
    "should patch a Namespace",
    "should apply an update to a Namespace",
    "should apply a finalizer to a Namespace",
    "should apply changes to a namespace status",
)
def _(namespace):
    path = f"/api/v1/namespaces/{namespace}"
    assert api.patch(path, {"metadata": {"labels": {"a": "1"}}})["metadata"]["labels"]["a"] == "1"
    assert replace(path, lambda body: body["metadata"]["labels"].update(a="2"))["metadata"]["labels"]["a"] == "2"
    for finalizers in (["kubernetes", "example.com/test"], ["kubernetes"]):
        changed = api.call("PUT", f"{path}/finalize", api.get(path) | {"spec": {"finalizers": finalizers}})
        assert changed["spec"]["finalizers"] == finalizers
    assert api.get(f"{path}/status")["status"]["phase"] == "Active"
    api.patch(f"{path}/status", {"status": {"conditions": [{"type": "Patched", "status": "True"}]}})
    changed = replace(f"{path}/status", lambda body: body["status"]["conditions"].append({"type": "Updated", "status": "True"}))
    assert list(conditions(changed)) == ["Patched", "Updated"]


@spec("Namespaces", *(f"should ensure that all {kind} are removed when a namespace is deleted" for kind in ("pods", "services")))
def _(namespace):
    made = [api.create(pod(namespace)), api.create(new("v1", "Service", namespace, "a", spec={"ports": [{"port": 80}]}))]
    api.delete(f"/api/v1/namespaces/{namespace}")
    until("the namespace to go", lambda: not api.find(f"/api/v1/namespaces/{namespace}"))
    assert not any(api.find(path_of(body)) for body in made)


@spec("OrderedNamespaceDeletion", "namespace deletion should delete pod first")
def _(namespace):
    held, other = api.create(pod(namespace, "a", {"finalizers": ["example.com/test"]})), api.create(config_map(namespace))
    path = f"/api/v1/namespaces/{namespace}"
    api.delete(path)
    until("the deletion to begin", lambda: conditions(api.get(path))["NamespaceDeletionContentFailure"])
    until("the pod's deletion", lambda: api.get(path_of(held))["metadata"]["deletionTimestamp"])
    assert "deletionTimestamp" not in api.get(path_of(other))["metadata"]
    api.patch(path_of(held), {"metadata": {"finalizers": None}})
    until("the namespace to go", lambda: not api.find(path))


def quota(namespace, name, hard, **more):
    made = api.create(new("v1", "ResourceQuota", namespace, name, {"labels": {"test": namespace}}, spec={"hard": hard} | more))
    until("its status", lambda: api.get(path_of(made))["status"]["hard"] == hard)
    return path_of(made)


def uses(path, resource, amount):
    until(f"{amount} {resource}", lambda: api.get(path)["status"]["used"][resource] == str(amount))


def counting(resource, make):
    def work(namespace):
        # Every namespace gets one ConfigMap.
        before = int(resource == "configmaps")
        path = quota(namespace, "a", {resource: str(before + 1)})
        uses(path, resource, before)
        made = until("an object", lambda: api.create(make(namespace, "a")))
        uses(path, resource, before + 1)
        refused("exceeded quota", lambda: api.create(make(namespace, "b")))
        api.delete(path_of(made))
        uses(path, resource, before)

    return work


for NAME, RESOURCE, MAKE in [
    ("configMap", "configmaps", config_map),
    ("pod", "pods", pod),
    ("secret", "secrets", lambda *place: new("v1", "Secret", *place)),
    ("service", "services", lambda *place: new("v1", "Service", *place, spec={"ports": [{"port": 80}]})),
    ("replica set", "count/replicasets.apps", lambda *place: workload("ReplicaSet", *place, 0)),
    ("replication controller", "replicationcontrollers", lambda *place: workload("ReplicationController", *place, 0)),
]:
    spec("ResourceQuota", f"should create a ResourceQuota and capture the life of a {NAME}")(counting(RESOURCE, MAKE))


@spec("ResourceQuota", "should verify ResourceQuota with best effort scope", "should verify ResourceQuota with terminating scopes")
def _(namespace):
    scopes = ["BestEffort", "NotTerminating", "NotBestEffort", "Terminating"]
    quotas = [quota(namespace, scope.lower(), {"pods": "5"}, scopes=[scope]) for scope in scopes]
    other = pod(namespace, activeDeadlineSeconds=3600)
    other["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "1m"}}
    for body, counts in [(pod(namespace), [1, 1, 0, 0]), (other, [0, 0, 1, 1])]:
        until("a pod", lambda: api.create(body))
        for path, count in zip(quotas, counts):
            uses(path, "pods", count)
        api.delete(path_of(body))


@spec(
    "ResourceQuota",
    "should create a ResourceQuota and ensure its status is promptly calculated",
    "should be able to update and delete ResourceQuota",
    "should manage the lifecycle of a ResourceQuota",
    "should apply changes to a resourcequota status",
)
def _(namespace):
    path = quota(namespace, "a", {"cpu": "1", "resourcequotas": "2"})
    uses(path, "resourcequotas", 1)
    assert replace(path, lambda body: body["spec"]["hard"].update(cpu="2"))["spec"]["hard"]["cpu"] == "2"
    changed = api.patch(f"{path}/status", {"spec": {"hard": {"cpu": "9"}}, "status": {"hard": {"cpu": "9"}}})
    assert (changed["spec"]["hard"]["cpu"], changed["status"]["hard"]["cpu"]) == ("2", "9")
    until("the status to follow the spec", lambda: api.get(f"{path}/status")["status"]["hard"]["cpu"] == "2")
    assert names(f"/api/v1/resourcequotas?labelSelector=test%3D{namespace}") == ["a"]
    api.delete(f"{path.rpartition('/')[0]}?labelSelector=test")
    assert not api.find(path)
