#!/usr/bin/env python3
"""Takes all manifests of a folder through their life with stock kubectl, on a new cluster without nodes.

The steps: dry run, server-side apply, diff, apply again, replace by what `get` shows, client-side apply, delete. After the first
apply, no step may change an object. Each file gets its own namespace. Each step is one call of kubectl for many objects.

Objects that the server refuses are listed, but are no failure: many public manifests are out of date. `compare.py` tells whether
Kubernetes refuses them, too.
"""

import argparse
import collections
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile

import corpus

# Kinds in the order of their creation; `None` stands for all others. The last ones could intercept requests for the others.
STAGES = [
    {"Namespace"},
    {"CustomResourceDefinition", "ServiceAccount", "PriorityClass", "RuntimeClass", "StorageClass"},
    None,
    {"ResourceQuota", "LimitRange", "FlowSchema"},
    {"APIService"},
    {"ValidatingAdmissionPolicyBinding", "MutatingAdmissionPolicyBinding"},
    {"ValidatingWebhookConfiguration", "MutatingWebhookConfiguration"},
]

# Fields that controllers write at any time.
CONTROLLED = re.compile(
    r"\.status|\.metadata\.(resourceVersion|managedFields|finalizers)|\.metadata\.annotations\.[^/]*kubernetes\.io/(revision|bound-by|bind-)"
)

# A client-side apply adds an annotation, which a Deployment counts as a new generation. Larger objects do not fit into it.
RECORD = re.compile(r"\.metadata\.(annotations|generation)")
RECORD_MAX_BYTES = 256 << 10

# Refusals that a dry run cannot give: for unknown fields, and for a value that another file has taken.
LATE_REFUSAL = re.compile(r"not declared in schema|already allocated|already marked as default")

# Without these flags, kubectl parses the OpenAPI document of a group again for each object.
APPLY = ["apply", "--validate=false", "--openapi-patch=false", "--output=json"]


class Check:
    """One run against one cluster."""

    def __init__(self, folder):
        self.folder = folder
        self.counts = collections.Counter()
        self.passed_files = set()

    def kubectl(self, *arguments):
        environment = {**os.environ, "KUBECONFIG": str(self.folder / "cluster/admin.kubeconfig")}
        command = ["kubectl", "--cache-dir", self.folder / "cache", *arguments]
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    def send(self, objects, *arguments):
        """Runs kubectl with a file for each object. Returns the objects that it prints, and its errors; both by key."""
        if not objects:
            return {}, {}
        with tempfile.TemporaryDirectory(dir=self.folder) as files:
            keys = list(objects)
            for number, key in enumerate(keys):
                pathlib.Path(files, f"{number:06}.json").write_text(json.dumps(objects[key]))
            ended = self.kubectl(*arguments, "--filename", files)
        errors = {keys[int(number)]: text for number, text in re.findall(r'/(\d{6})\.json":? (.*)', ended.stderr)}
        if ended.returncode != 0 and not errors:
            # kubectl names no file for a single error, nor for a difference.
            errors = {None: ended.stdout if arguments[0] == "diff" and ended.stdout else ended.stderr}
        return {key_of(one): one for one in printed(ended.stdout)}, errors

    def report(self, verdict, file, key, text):
        self.counts[verdict] += 1
        print(f"{verdict}: {file} {'/'.join(key[1:]) if key else ''}: {text if verdict == 'FAILED' else text[:400]}", flush=True)

    def scopes(self):
        """Returns for each served group and kind whether it has namespaces."""
        rows = [line.split() for line in self.kubectl("api-resources", "--no-headers").stdout.splitlines()]
        return {(row[-3].rpartition("/")[0], row[-1]): row[-2] == "true" for row in rows}

    def place(self, found, namespaces):
        """Puts objects into their files' namespaces. Returns objects and files by key."""
        scopes, objects, files = self.scopes(), {}, {}
        for file, one in found:
            is_namespaced = scopes.get(key_of(one)[:2])
            for field in ("namespace", "uid", "resourceVersion", "managedFields"):
                one["metadata"].pop(field, None)
            if is_namespaced:
                one["metadata"]["namespace"] = namespaces[file]
            if is_namespaced is None:
                self.counts["unknown kind"] += 1
            elif key_of(one) in objects:
                self.counts["name taken"] += 1
            else:
                objects[key_of(one)], files[key_of(one)] = one, file
        return objects, files

    def stage(self, objects, files):
        """Runs all steps but the last. Returns the objects that exist afterwards."""
        accepted, errors = self.send(objects, "create", "--dry-run=server", "--validate=false", "--output=json")
        for key in sorted(objects.keys() - accepted.keys()):
            self.report("refused", files[key], key, errors.get(key) or errors.get(None, ""))
        objects = {key: one for key, one in objects.items() if key in accepted}

        def step(name, sent, *arguments):
            shown, errors = self.send(sent, *arguments)
            for key, text in errors.items():
                # A CronJob's status changes whenever it starts a Job.
                is_outdated = key and key[1] == "CronJob" and "the object has been modified" in text
                self.report("outdated" if is_outdated else "FAILED", files.get(key), key, f"{name}: {text}")
            return shown

        def unchanged(name, before, after, allowed=CONTROLLED):
            for key in before.keys() & after.keys():
                for path, old, new in corpus.differences(before[key], after[key]):
                    if not CONTROLLED.match(path) and not allowed.match(path):
                        self.report("FAILED", files[key], key, f"{name}: {path} was {json.dumps(old)}, is {json.dumps(new)}")

        # Unlike the dry run, this refuses unknown fields. kubectl then prints no objects at all.
        refusals = self.send(objects, *APPLY, "--server-side")[1]
        first = step("get", objects, "get", "--ignore-not-found", "--output=json")
        for key in sorted(objects.keys() - first.keys()):
            lines = [line for line in refusals.get(None, "").splitlines() if f"{key[2]}/{key[3]};" in line or f'"{key[3]}"' in line]
            error = refusals.get(key) or " ".join(lines)
            # Controllers delete some objects at once, such as a pod on a node that does not exist.
            verdict = "removed" if not error else "refused" if LATE_REFUSAL.search(error) else "FAILED"
            self.report(verdict, files[key], key, f"apply: {error}")
        objects = {key: one for key, one in objects.items() if key in first}
        step("diff", objects, "diff", "--server-side")
        unchanged("apply again", first, step("apply again", objects, *APPLY, "--server-side"))
        shown = step("get", objects, "get", "--output=json")
        unchanged("replace", shown, step("replace", shown, "replace", "--validate=false", "--output=json"))
        small = {key: one for key, one in objects.items() if len(json.dumps(one)) < RECORD_MAX_BYTES}
        unchanged("client-side apply", shown, step("client-side apply", small, *APPLY), RECORD)
        self.counts["checked"] += len(objects)
        self.passed_files.update(files[key] for key in objects)
        return objects

    def delete(self, objects, files):
        # Some objects go with another one, such as Endpoints with their Service.
        for arguments in (["delete", "--wait=false", "--ignore-not-found"], ["wait", "--for=delete", "--timeout=60s"]):
            for key, text in self.send(objects, *arguments)[1].items():
                self.report("FAILED", files.get(key), key, f"delete: {text}")

    def run(self, found):
        namespaces = {file: f"file-{number}" for number, file in enumerate(sorted({file for file, _ in found}))}
        own = {name: {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}} for name in namespaces.values()}
        self.send(own, "create", "--validate=false")
        named = set().union(*filter(None, STAGES))
        made = []
        for kinds in STAGES:
            selected = [(file, one) for file, one in found if (one["kind"] in kinds if kinds else one["kind"] not in named)]
            objects, files = self.place(selected, namespaces)
            made.append((self.stage(objects, files), files))
        for objects, files in reversed(made):
            self.delete(objects, files)
        print(f"{len(found)} objects in {len(namespaces)} files: {dict(self.counts)}; {len(self.passed_files)} files had checked objects", flush=True)
        return 1 if self.counts["FAILED"] else 0


def key_of(one):
    metadata = one["metadata"]
    return one["apiVersion"].rpartition("/")[0], one["kind"], metadata.get("namespace", ""), metadata["name"]


def printed(text):
    """Yields the objects in kubectl's JSON output: a list, or one object after the other."""
    at, decoder = 0, json.JSONDecoder()
    while text.startswith("{", at):
        value, at = decoder.raw_decode(text, at)
        yield from value["items"] if value["kind"] == "List" else [value]
        at += 1


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", help="folder with manifests, at any depth")
    parser.add_argument("--trireme", default="trireme", help="the program")
    parser.add_argument("--base-port", default="16443", help="first port of the cluster")
    given = parser.parse_args()
    found = corpus.read(given.folder)
    if not found:
        sys.exit(f"{given.folder} contains no manifests")
    with tempfile.TemporaryDirectory() as folder:
        cluster = ["--data-dir", f"{folder}/cluster"]
        size = ["--servers", "1", "--agents", "0", "--base-port", given.base_port, "--service-cidr", "10.96.0.0/16"]
        try:
            subprocess.run([given.trireme, "up", "--detach", *size, *cluster], check=True, stdout=subprocess.DEVNULL)
            return Check(pathlib.Path(folder)).run(found)
        finally:
            subprocess.run([given.trireme, "down", "--wipe", *cluster], check=False, stdout=subprocess.DEVNULL)


if __name__ == "__main__":
    sys.exit(main())
