"""As ingress-nginx: no CRD, a webhook for Ingresses that fails closed, certificates by Jobs, a replica that stands by."""

from api import new, path_of, refused, rule, selecting, until

api = None
V1 = "networking.k8s.io/v1"
RESOURCE = ("networking.k8s.io", "v1", "ingresses")
DEFINITIONS = []
DEFAULT = {"annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}}
VALUES = {
    "rules": [rule("networking.k8s.io", "ingresses ingresses/status")],
    "validating": {"failurePolicy": "Fail", "rules": selecting("networking.k8s.io", "ingresses")},
    "certificateByJobs": True,
    "replicas": 2,
    "objects": [new(V1, "IngressClass", None, "nginx", DEFAULT, spec={"controller": "example.com/nginx"})],
}


def validate(request):
    if "snippet" in request["object"]["metadata"].get("annotations", {}):
        return "snippets are disabled"


def reconcile(body):
    return {"loadBalancer": {"ingress": [{"hostname": f"{body['spec']['ingressClassName']}.example"}]}}


def check(namespace):
    ingress = new(V1, "Ingress", namespace, "web", spec={"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}})
    until("an Ingress", lambda: api.apply(ingress))
    until("its address", lambda: api.get(path_of(ingress))["status"]["loadBalancer"]["ingress"] == [{"hostname": "nginx.example"}])
    change = {"metadata": {"annotations": {"snippet": "x"}}}
    until("a denial", lambda: refused("snippets are disabled", lambda: api.patch(path_of(ingress), change)))
