#!/usr/bin/env python3
"""Runs real applications on a cluster of this machine, updates them and breaks the cluster under load. Needs root.

It fails if a request fails that must not, if an acknowledged write is lost, if a pod runs twice, or if something leaks.
"""

import argparse
import hashlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True

from machines import Cluster, Failure, run
from scenario import HERE, PLANTED, Scenario, say

APPLICATIONS = sorted(path.stem for path in (HERE / "manifests").glob("*.yaml"))
# Set in the process that has its own namespaces.
INSIDE = "TRIREME_APPS_INSIDE"


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("applications", nargs="*", metavar="APPLICATION", help=f"default: all of {', '.join(APPLICATIONS)}")
    parser.add_argument("--trireme", type=Path, required=True, help="the program to test")
    parser.add_argument("--dir", type=Path, default=HERE / "../../target/apps", help="place for images, disks and logs")
    modes = parser.add_mutually_exclusive_group()
    modes.add_argument("--minutes", type=float, help="repeat updates and faults for this long, instead of one round")
    modes.add_argument("--plant", action="store_true", help="cause a finding of each kind instead, and expect all of them")
    arguments = parser.parse_args()
    if unknown := set(arguments.applications) - set(APPLICATIONS):
        parser.error(f"unknown application {min(unknown)}; known are {', '.join(APPLICATIONS)}")
    if os.geteuid() != 0:
        parser.error("containers, disks and namespaces need root")
    arguments.trireme, arguments.dir = arguments.trireme.resolve(), arguments.dir.resolve()
    return arguments


def with_needs(names):
    texts = ((HERE / "manifests" / f"{name}.yaml").read_text() for name in names)
    return sorted({*names, *(need for text in texts for need in re.findall(r"^# Needs: (\S+)", text, re.MULTILINE))})


def build_image(program, file, directory):
    """Returns the archive of a Containerfile. Builds it if the file is new or has changed."""
    archive = directory / f"{file.stem}-{hashlib.sha256(file.read_bytes()).hexdigest()[:12]}.tar"
    if not archive.exists():
        say(f"building the image {file.stem}")
        for old in directory.glob(f"{file.stem}-*.tar"):
            old.unlink()
        run(program, "image", "build", file.parent, "--file", file, "--tag", f"trireme.local/{file.stem}:1", "--output", archive)
    return archive


def save_state(cluster):
    """Writes what explains a failure to the directory of the logs."""
    commands = {"pods": ["get", "pods", "-o=wide"], "events": ["events"], "load": ["logs", "load"]}
    for name, words in commands.items():
        try:
            (cluster.logs / f"{name}.txt").write_text(cluster.trireme(*words))
        except Failure as failure:
            say(failure)


def test(arguments, images):
    cluster = Cluster(arguments.trireme, arguments.dir / "run", arguments.dir / "logs")
    scenario = Scenario(cluster, with_needs(arguments.applications or APPLICATIONS))
    try:
        cluster.start()
        scenario.prepare(images)
        scenario.start_applications()
        say(f"running: {', '.join(scenario.applications)}")
        if arguments.plant:
            scenario.plant()
        else:
            if arguments.minutes:
                scenario.soak(arguments.minutes)
            else:
                scenario.once()
            save_state(cluster)
            scenario.finish()
    except Failure as failure:
        scenario.note(str(failure))
        save_state(cluster)
    finally:
        cluster.stop()
    if arguments.plant:
        missed = [kind for kind in PLANTED if not any(kind in finding for finding in scenario.findings)]
        say(f"not noticed: {missed}" if missed else "all that was planted was noticed")
        return bool(missed)
    say(f"{len(scenario.findings)} findings; the logs are in {cluster.logs}" if scenario.findings else "passed")
    return bool(scenario.findings)


def main():
    arguments = parse_arguments()
    arguments.dir.mkdir(parents=True, exist_ok=True)
    images = {file.stem: build_image(arguments.trireme, file, arguments.dir) for file in (HERE / "images").iterdir()}
    if INSIDE in os.environ:
        return test(arguments, images)
    for name in ("run", "logs"):
        shutil.rmtree(arguments.dir / name, ignore_errors=True)
        (arguments.dir / name).mkdir()
    # All processes, mounts and links end with the first process of these namespaces. That is a shell, which reaps orphans.
    unshare = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-c", '"$@"; exit', "init"]
    environment = os.environ | {INSIDE: "1", "TRIREME_CONFIG": "", "no_proxy": "*", "PATH": f"{os.environ['PATH']}:/usr/sbin"}
    return subprocess.run([*unshare, sys.executable, *sys.argv], env=environment).returncode


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failure as failure:
        sys.exit(f"error: {failure}")
