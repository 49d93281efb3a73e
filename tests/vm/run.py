#!/usr/bin/env python3
"""Installs Trireme in a virtual machine with Debian 13, and tests what depends on its kernel, systemd and AppArmor."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True
TESTS = Path(__file__).resolve().parents[1]
sys.path += [str(TESTS), str(TESTS / "day_two")]

from cases import CASES
from cluster import Cluster
from day_two.run import Release
from machine import CHECKOUT, Failed, make_switch
from qemu import make_system

FAILURES = (Failed, LookupError, subprocess.TimeoutExpired)


def passes(cluster, name, systemd_driver):
    start, problem = time.monotonic(), None
    try:
        cluster.clear()
    except FAILURES as error:
        print(f"replacing the machine: {error}", flush=True)
        cluster.install(systemd_driver)
    try:
        CASES[name](cluster)
        if name != "uninstall":
            cluster.clear()
    except FAILURES as error:
        problem = f"FAILED: {error}"
    print(f"{name} ({time.monotonic() - start:.0f} s): {problem or 'passed'}", flush=True)
    if problem:
        print(cluster.node.log_tails(), flush=True)
    return not problem


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"{', '.join(CASES)}; by default all")
    parser.add_argument("--trireme", type=Path, required=True, metavar="PROGRAM", help="the program to test")
    parser.add_argument("--images", type=Path, default=CHECKOUT / "target/images", metavar="DIR", help="the example images")
    parser.add_argument("--systemd-driver", action="store_true", help="use Debian's containerd service, with the systemd cgroup driver")
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if unknown := set(arguments.cases) - set(CASES):
        parser.error(f"unknown case {unknown.pop()}; the cases are {', '.join(CASES)}")
    if os.geteuid() != 0:
        parser.error("the machines need root")
    if not arguments.in_namespace:
        make_system()
        # Every process ends with this one, and no packet leaves.
        namespaces = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        os.execvp("unshare", [*namespaces, sys.executable, *sys.argv, "--in-namespace"])
    make_switch()
    with tempfile.TemporaryDirectory(prefix="trireme-vm.") as folder:
        work = Path(folder)
        shutil.copy(arguments.images / "hello.tar", work)
        cluster = Cluster(work, Release(shutil.copy(arguments.trireme, work / "trireme"), work / "package"))
        try:
            cluster.install(arguments.systemd_driver)
            chosen = [name for name in CASES if name in (arguments.cases or CASES)]
            failed = [name for name in chosen if not passes(cluster, name, arguments.systemd_driver)]
        except FAILURES as error:
            sys.exit(f"{cluster.machines[-1].log_tails()}\nerror: cannot install Trireme: {error}")
    if failed:
        sys.exit(f"error: these cases failed: {' '.join(failed)}")
    print("all cases passed")


if __name__ == "__main__":
    main()
