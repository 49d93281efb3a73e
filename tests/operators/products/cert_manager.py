"""As cert-manager: selectable fields, webhooks that fail closed, the verb `approve`, tokens, an aggregated role."""

from api import ANY, TEXT, child, definition, fields, new, path_of, refused, rule, selecting, unless, until

api = None
GROUP = "cert-manager.example"
V1 = f"{GROUP}/v1"
RESOURCE = (GROUP, "v1", "certificates")
SPEC = fields(["self.issuer.size() > 0"], issuer=TEXT)
DEFINITIONS = [
    definition(GROUP, "Certificate", SPEC, kibibytes=147, selectableFields=[{"jsonPath": ".spec.issuer"}]),
    definition(GROUP, "CertificateRequest", ANY),
]
VALUES = {
    "rules": [
        rule(GROUP, "certificates certificates/status certificaterequests certificaterequests/status"),
        rule(GROUP, "signers", "approve"),
        rule("", "secrets serviceaccounts/token", "create patch"),
        rule("authorization.k8s.io", "subjectaccessreviews", "create"),
    ],
    "editors": [rule(GROUP, "certificates certificaterequests certificaterequests/status")],
    "mutating": {"failurePolicy": "Fail", "rules": selecting(GROUP, "certificaterequests", "CREATE")},
    "validating": {"failurePolicy": "Fail", "rules": selecting(GROUP, "certificaterequests/status")},
}


def mutate(request):
    return [{"op": "add", "path": "/spec/username", "value": request["userInfo"]["username"]}]


def validate(request):
    user = request["userInfo"]
    if not api.may(user["username"], user["groups"], group=GROUP, resource="signers", verb="approve"):
        return f"{user['username']} may not approve"


def reconcile(body):
    request = child(body, V1, "CertificateRequest", spec={})
    unless(409, lambda: api.create(request))
    api.patch(f"{path_of(request)}/status", {"status": {"approved": True}})
    account = f"/api/v1/namespaces/{body['metadata']['namespace']}/serviceaccounts/default"
    token = api.post(f"{account}/token", {"spec": {"audiences": ["vault"]}})["status"]["token"]
    api.apply(child(body, "v1", "Secret", stringData={"token": token}))
    return {"ready": True}


def check(namespace):
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"}
    binding = new("rbac.authorization.k8s.io/v1", "RoleBinding", namespace, "ann", roleRef=role, subjects=[{"kind": "User", "name": "ann"}])
    until("a binding", lambda: api.apply(binding))
    ann = api.having({"Impersonate-User": "ann"})
    certificate = until("an editor's certificate", lambda: ann.apply(new(V1, "Certificate", namespace, "web", spec={"issuer": "own"})))
    place = f"/apis/{V1}/namespaces/{namespace}"
    until("it to be ready", lambda: api.get(f"{place}/certificates?fieldSelector=spec.issuer%3Down")["items"][0]["status"]["ready"])
    until("its Secret", lambda: api.get(path_of(child(certificate, "v1", "Secret"))))
    request = f"{place}/certificaterequests/web"
    until("the requester's name", lambda: api.get(request)["spec"]["username"] == "system:serviceaccount:cert-manager:operator")
    until("a denial", lambda: refused("ann may not approve", lambda: ann.patch(f"{request}/status", {"status": {"approved": False}})))
