"""Specs about custom resources and the validation of fields."""

import json

from admission import client
from api import ANY, APPLY, NUMBER, TEXT, definition, fields, new, path_of, refused, until
from common import api, collection, conditions, events, install, names, replace, revision, spec, types, widget, widgets, workload

AGGREGATED = api.having({"Accept": "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"})
STRICT = "?fieldValidation=Strict&fieldManager=test"


@spec(
    "CustomResourceDefinition resources",
    "creating/deleting custom resource definition objects works",
    "listing custom resource definition objects works",
    "getting/updating/patching custom resource definition status sub-resource works",
    "should include custom resource definition resources in discovery documents",
)
def _(namespace):
    assert "customresourcedefinitions" in [resource["name"] for resource in api.get("/apis/apiextensions.k8s.io/v1")["resources"]]
    kept = widgets(namespace, ANY)
    for kind in ("First", "Second"):
        crd = definition(f"{namespace}.example.com", kind, ANY)
        crd["metadata"]["labels"] = {"test": namespace}
        install(crd)
    status = f"{path_of(kept)}/status"
    api.call("PATCH", status, [{"op": "add", "path": "/status/conditions/-", "value": {"type": "Patched", "status": "True"}}], "application/json-patch+json")
    replace(status, lambda body: body["status"]["conditions"].append({"type": "Updated", "status": "True"}))
    assert {"Patched", "Updated"} <= set(conditions(api.get(status)))
    selected = f"{collection(kept)}?labelSelector=test%3D{namespace}"
    assert len(names(selected)) == 2
    api.delete(selected)
    until("them to go", lambda: not names(selected))
    api.get(path_of(kept))


@spec("CustomResourceDefinition resources", "custom resource defaulting for requests and from storage works")
def _(namespace):
    widgets(namespace, fields(a=TEXT, b=TEXT))
    first = path_of(api.create(widget(namespace)))
    widgets(namespace, fields(a=TEXT | {"default": "A"}, b=TEXT))
    until("a default from storage", lambda: api.get(first)["spec"] == {"a": "A"})
    second = path_of(api.create(widget(namespace, "b")))
    widgets(namespace, fields(a=TEXT, b=TEXT | {"default": "B"}))
    until("both defaults", lambda: api.get(second)["spec"] == {"a": "A", "b": "B"})


@spec("CustomResourceDefinition Watch", "watch on custom resource definition objects")
def _(namespace):
    widgets(namespace, ANY)
    start = revision(api.get(collection(widget(namespace))))
    for name in "ba":
        path = path_of(api.create(widget(namespace, name)))
        api.patch(path, {"spec": {"a": 1}}), api.delete(path)
    found = events(f"{collection(widget(namespace))}?fieldSelector=metadata.name%3Da&resourceVersion={start}", 3)
    assert types(found) == ["ADDED", "MODIFIED", "DELETED"] and found[0]["object"]["metadata"]["name"] == "a", found


def convert(request):
    """Each version has one field, which has the version's name."""
    review = request.body["request"]
    wanted = review["desiredAPIVersion"]
    objects = [body | {"apiVersion": wanted, "spec": {wanted[-2:]: body["spec"][body["apiVersion"][-2:]]}} for body in review["objects"]]
    response = {"uid": review["uid"], "result": {"status": "Success"}, "convertedObjects": objects}
    return 200, {"apiVersion": request.body["apiVersion"], "kind": "ConversionReview", "response": response}


def converted(namespace, *versions, converter=convert):
    crd = definition(f"{namespace}.example.com", "Widget", ANY, versions=versions)
    for version in crd["spec"]["versions"]:
        version["schema"] = {"openAPIV3Schema": fields(spec=fields(**{version["name"]: TEXT}), status=ANY)}
        version["selectableFields"] = [{"jsonPath": f".spec.{version['name']}"}]
    crd["spec"]["conversion"] = {"strategy": "Webhook", "webhook": {"clientConfig": client(converter), "conversionReviewVersions": ["v1"]}}
    return install(crd)


@spec("CustomResourceConversionWebhook", "should be able to convert from CR v1 to CR v2", "should be able to convert a non homogeneous list of CRs")
def _(namespace):
    converted(namespace, "v1", "v2")
    api.create(widget(namespace, v1="x"))
    assert api.get(path_of(widget(namespace, version="v2")))["spec"] == {"v2": "x"}
    converted(namespace, "v2", "v1")
    api.create(widget(namespace, "b", v1="y"))
    for version in ("v1", "v2"):
        items = api.get(collection(widget(namespace, version=version)))["items"]
        assert [item["spec"] for item in items] == [{version: "x"}, {version: "y"}], items


@spec("CustomResourceFieldSelectors", "MUST list and watch custom resources matching the field selector")
def _(namespace):
    converted(namespace, "v1", "v2")
    start = revision(api.create(widget(namespace, "other", v1="y")))
    api.create(widget(namespace, "a", v1="x")), api.create(widget(namespace, "b", v1="x"))
    api.patch(path_of(widget(namespace, "b")), {"spec": {"v1": "y"}})
    for version in ("v1", "v2"):
        selected = f"{collection(widget(namespace, version=version))}?fieldSelector=spec.{version}%3Dx"
        assert names(selected) == ["a"]
        assert types(events(f"{selected}&resourceVersion={start}", 3)) == ["ADDED", "ADDED", "DELETED"]
    api.delete(selected)
    assert names(collection(widget(namespace))) == ["b", "other"]


@spec(
    "AggregatedDiscovery",
    "should support aggregated discovery interface",
    "should support aggregated discovery interface for CRDs",
    "should support raw aggregated discovery endpoint Accept headers",
    "should support raw aggregated discovery request for CRDs",
)
def _(namespace):
    group = widgets(namespace, ANY)["spec"]["group"]
    expected = {("", "v1", "namespaces"), ("apps", "v1", "deployments"), ("autoscaling", "v2", "horizontalpodautoscalers"), (group, "v1", "widgets")}

    def found():
        return {
            (item["metadata"].get("name", ""), version["version"], resource["resource"])
            for path in ("/api", "/apis")
            for item in AGGREGATED.get(path)["items"]
            for version in item["versions"]
            for resource in version.get("resources", [])
        }

    until("the resources", lambda: expected <= found())


def published(namespace, *expected):
    """Waits until OpenAPI v2 has exactly these kinds of a test. Returns their schemas."""

    def look():
        found = api.get("/openapi/v2")["definitions"]
        prefix = f"com.example.{namespace}."
        found = {name.removeprefix(prefix): schema for name, schema in found.items() if name.startswith(prefix) and not name.endswith("List")}
        return set(found) == set(expected) and found

    return until(f"definitions {expected}", look)


@spec(
    "CustomResourcePublishOpenAPI",
    "works for multiple CRDs of different groups",
    "works for multiple CRDs of same group but different versions",
    "works for multiple CRDs of same group and version but different kinds",
    "updates the published spec when one version gets renamed",
    "removes definition from spec when one version gets changed to not be served",
)
def _(namespace):
    crd = widgets(namespace, ANY, versions=("v1", "v2", "v3"))
    install(definition(f"{namespace}.example.com", "Gadget", ANY))
    install(definition(f"other.{namespace}.example.com", "Gadget", ANY))
    published(namespace, "v1.Widget", "v2.Widget", "v3.Widget", "v1.Gadget", "other.v1.Gadget")
    crd["spec"]["versions"][1]["name"] = "v4"
    crd["spec"]["versions"][2]["served"] = False
    api.apply(crd)
    published(namespace, "v1.Widget", "v4.Widget", "v1.Gadget", "other.v1.Gadget")


@spec(
    "CustomResourcePublishOpenAPI",
    "works for CRD with validation schema",
    "works for CRD without validation schema",
    "works for CRD preserving unknown fields at the schema root",
    "works for CRD preserving unknown fields in an embedded object",
)
def _(namespace):
    widgets(namespace, fields(size=NUMBER | {"description": "Size."}, free=ANY) | {"required": ["size"]})
    install(definition(f"{namespace}.example.com", "Gadget", ANY, schema={"openAPIV3Schema": ANY}))
    schemas = published(namespace, "v1.Widget", "v1.Gadget")
    described = schemas["v1.Widget"]["properties"]["spec"]["properties"]
    assert described["size"]["description"] == "Size." and described["free"]["x-kubernetes-preserve-unknown-fields"], described
    assert "properties" not in schemas["v1.Gadget"], "older clients would refuse unknown fields"
    api.create(widget(namespace, size=1, free={"any": 1}), STRICT)
    api.create(new(f"{namespace}.example.com/v1", "Gadget", namespace, "a", any=1), STRICT)
    refused("spec.size: Required value", lambda: api.create(widget(namespace, "b")))
    refused('unknown field "spec.other"', lambda: api.create(widget(namespace, "b", size=1, other=1), STRICT))


@spec(
    "FieldValidation",
    "should create/apply a valid CR for CRD with validation schema",
    "should create/apply an invalid CR with extra properties for CRD with validation schema",
    "should create/apply a CR with unknown fields for CRD with no validation schema",
    "should detect duplicates in a CR when preserving unknown fields",
    "should detect unknown metadata fields in both the root and embedded object of a CR",
)
def _(namespace):
    embedded = fields(apiVersion=TEXT, kind=TEXT, metadata={"type": "object"}, spec=ANY) | {"x-kubernetes-embedded-resource": True}
    widgets(namespace, fields(size=NUMBER, free=ANY, template=embedded))

    def apply(body):
        return api.call("PATCH", path_of(widget(namespace)) + STRICT, body, APPLY)

    apply(widget(namespace, size=1, free={"any": 1}))
    refused(".spec.other: field not declared in schema", lambda: apply(widget(namespace, other=1)))
    refused(".metadata.other: field not declared in schema", lambda: apply(widget(namespace, metadata={"other": 1})))
    template = new("v1", "Any", None, "a", {"other": 1})
    refused(".spec.template.metadata.other: field not declared in schema", lambda: apply(widget(namespace, template=template)))
    twice = f"apiVersion: {namespace}.example.com/v1\nkind: Widget\nmetadata: {{name: a}}\nspec:\n  free:\n    foo: 1\n    foo: 2\n"
    refused('line 7: key "foo" already set in map', lambda: apply(twice))


@spec("FieldValidation", "should detect unknown and duplicate fields of a typed object", "should detect unknown metadata fields of a typed object")
def _(namespace):
    deployment = workload("Deployment", namespace)
    path, text = collection(deployment) + STRICT, json.dumps(deployment)
    words = 'strict decoding error: unknown field "spec.other", duplicate field "spec.replicas"'
    refused(words, lambda: api.post(path, text.replace('"replicas"', '"other": 1, "replicas": 3, "replicas"')))
    refused('strict decoding error: unknown field "metadata.other"', lambda: api.post(path, text.replace('"namespace"', '"other": 1, "namespace"')))
