"""Starts a cluster, installs the operators, and checks them before, while and after leaders are killed. `run` starts it."""

import argparse
import importlib
import json
import os
import py_compile
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import expressions
from api import Api, new, path_of, unless, until

HERE = Path(__file__).resolve().parent
EXAMPLE = HERE.parent.parent / "examples/operator"
PRODUCTS = sorted(file.stem.replace("_", "-") for file in (HERE / "products").glob("[a-z]*.py"))
BASE_PORT = 26443
SERVERS = [f"127.0.0.1:{BASE_PORT + 2 * number}" for number in range(3)]
# Collections of objects outside of namespaces that an installation adds to.
SHARED = [
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
    "/apis/apiregistration.k8s.io/v1/apiservices",
    "/apis/rbac.authorization.k8s.io/v1/clusterroles",
    "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
    "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
    "/api/v1/namespaces",
]


def run(*command, text=None):
    result = subprocess.run([str(word) for word in command], input=text, capture_output=True, text=True)
    assert result.returncode == 0, f"{command} failed:\n{result.stdout}{result.stderr}"
    return result.stdout


def step(name, work, items=(None,)):
    """Does some work for all items at once."""
    started = time.monotonic()
    with ThreadPoolExecutor(len(items)) as pool:
        list(pool.map(work, items))
    print(f"{time.monotonic() - started:5.0f} s  {name}", flush=True)


def module(name):
    product = importlib.import_module("products." + name.replace("-", "_"))
    product.api = api
    return product


def up():
    flags = ["--agents", 2, "--runtime", "cri", "--base-port", BASE_PORT, "--image-dir", options.images]
    run(options.trireme, "up", "--detach", "--data-dir", folder / "data", *flags)


def kill_leader():
    status = json.loads(run(options.trireme, "cluster", "status", "-o", "json"))
    leader = next(member for member in status["members"] if member["role"] == "Leader")
    os.kill(int(leader["processId"]), signal.SIGKILL)


def build_image():
    context = folder / "image"
    packages = sysconfig.get_path("purelib")
    # Each pod would spend seconds on compiling the modules of Python and kopf.
    importlib.import_module("kopf")
    for source in {getattr(loaded, "__file__", None) or "" for loaded in list(sys.modules.values())}:
        if source.endswith(".py") and source.startswith((packages, sysconfig.get_path("stdlib"))):
            target = f"{context}/compiled{source.replace(packages, '/packages')[:-3]}.{sys.implementation.cache_tag}.pyc"
            py_compile.compile(source, target, invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH)
    shutil.copytree(packages, context / "packages", ignore=shutil.ignore_patterns("pip*", "setuptools*", "cel*"), dirs_exist_ok=True)
    shutil.copytree(HERE, context / "operators", dirs_exist_ok=True)
    shutil.copy(HERE / "Containerfile", context)
    run(options.trireme, "image", "build", context, "--tag", "trireme.local/operators:1")


def chart(name):
    """Writes the chart of a product. Returns its folder."""
    product, place = module(name), folder / "charts" / name
    shutil.copytree(HERE / "chart", place, dirs_exist_ok=True)
    (place / "values.yaml").write_text(json.dumps(product.VALUES))
    (place / "crds").mkdir(exist_ok=True)
    for definition in product.DEFINITIONS:
        (place / "crds" / f"{definition['metadata']['name']}.json").write_text(json.dumps(definition))
    return place


def manifests(name):
    return run("helm", "template", name, chart(name), "--namespace", name)


def install(installer, name):
    if installer == "helm":
        run("helm", "install", name, chart(name), "--namespace", name, "--create-namespace", "--wait")
        return
    run("kubectl", "create", "namespace", name)
    if module(name).DEFINITIONS:
        run("kubectl", "apply", "--server-side", "-f", chart(name) / "crds")
        run("kubectl", "wait", "--for=condition=Established", "-f", chart(name) / "crds")
    run("kubectl", "apply", "--server-side", "-f", "-", text=manifests(name))
    run("kubectl", "rollout", "status", "deployment/operator", "--namespace", name, "--timeout=5m")


def remove(path):
    until(f"{path} to go", lambda: unless(404, lambda: api.delete(path)) is None)


def uninstall(installer, name):
    if installer == "helm":
        run("helm", "uninstall", name, "--namespace", name)
    else:
        run("kubectl", "delete", "-f", "-", text=manifests(name))
    for definition in module(name).DEFINITIONS:
        remove(path_of(definition))
    remove(f"/api/v1/namespaces/{name}")


def check(name):
    """Uses a product in a new namespace, and deletes this."""
    namespace = new("v1", "Namespace", None, f"user-of-{name}")
    until("a namespace", lambda: api.apply(namespace))
    try:
        module(name).check(namespace["metadata"]["name"])
    except Exception:
        print(name, "failed. Its log:\n", run(options.trireme, "logs", "deployment/operator", "--namespace", name, "--tail", 40))
        raise
    remove(path_of(namespace))


def kill_operator(name):
    holder = api.get(f"/apis/coordination.k8s.io/v1/namespaces/{name}/leases/leader")["spec"]["holderIdentity"]
    api.delete(f"/api/v1/namespaces/{name}/pods/{holder}?gracePeriodSeconds=0")


def shared_objects():
    return {f"{path}/{item['metadata']['name']}" for path in SHARED for item in api.get(path)["items"]}


def operators(installer):
    names, before = options.products, shared_objects()
    step(f"installed by {installer}", lambda name: install(installer, name), names)
    step("used", check, names)
    step("used while the cluster's leader is killed", lambda name: check(name) if name else kill_leader_at_work(), [*names, None])
    up()
    step("used after the operators' leaders are killed", lambda name: (kill_operator(name), check(name)), names)
    step("removed", lambda name: uninstall(installer, name), names)

    def is_clean():
        assert shared_objects() <= before, shared_objects() - before
        return True

    until("everything to go", is_clean)


def kill_leader_at_work():
    until("work to begin", lambda: api.get(f"/api/v1/namespaces/user-of-{options.products[0]}"))
    kill_leader()


def example():
    """Follows docs/EXTENDING.md."""
    run(options.trireme, "image", "build", EXAMPLE, "--tag", "trireme.local/site-operator:1")
    run("helm", "install", "sites", EXAMPLE / "chart", "--wait")
    run("kubectl", "apply", "-f", EXAMPLE / "site.yaml")
    site = "/apis/example.trireme.io/v1/namespaces/default/sites/shop"
    until("two ready pods", lambda: api.get(site)["status"]["ready"] == 2)
    kill_leader()
    until("a new scale", lambda: api.patch(f"{site}/scale", {"spec": {"replicas": 3}}))
    until("three ready pods", lambda: api.get(site)["status"]["ready"] == 3)
    up()
    run("kubectl", "delete", "crd", "sites.example.trireme.io")
    run("helm", "uninstall", "sites")
    until("nothing to be left", lambda: run("kubectl", "get", "all,secrets", "-o", "name").split() == ["service/kubernetes"])


parser = argparse.ArgumentParser(prog="tests/operators/run")
parser.add_argument("trireme", type=Path, help="the program")
parser.add_argument("images", type=Path, help="the folder with the image of examples/hello")
parser.add_argument("products", nargs="*", default=["example", "expressions", *PRODUCTS], help=f"some of: example expressions {' '.join(PRODUCTS)}")
parser.add_argument("--installer", choices=["helm", "kubectl"], help="only this one")
parser.add_argument("--seed", type=int, default=int(time.time()), help="of the random expressions")
parser.add_argument("--keep", type=Path, metavar="DIR", help="keep the cluster in this folder, and leave it running")
options = parser.parse_intermixed_args()
folder = options.keep or Path(tempfile.mkdtemp(prefix="trireme-operators."))
os.environ |= {"KUBECONFIG": str(folder / "data/admin.kubeconfig"), "KUBECACHEDIR": str(folder / "cache"), "TRIREME_CONFIG": ""}
try:
    up()
    api = Api.of_kubeconfig(os.environ["KUBECONFIG"], SERVERS)
    if "example" in options.products:
        options.products.remove("example")
        step("the example installed, used and removed", lambda _: example())
    if "expressions" in options.products:
        options.products.remove("expressions")
        step("random expressions compared", lambda _: expressions.compare(api, options.seed))
    if options.products:
        step("image built", lambda _: build_image())
        for chosen in [options.installer] if options.installer else ["helm", "kubectl"]:
            operators(chosen)
finally:
    if not options.keep:
        run(options.trireme, "down", "--wipe", "--data-dir", folder / "data")
        shutil.rmtree(folder)
