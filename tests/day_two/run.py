#!/usr/bin/env python3
"""Installs three machines from the packages, and does an administrator's work on them.

During each step, clients write and the leader is killed. After it, every server must have every acknowledged write.
"""

import argparse
import os
import select
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True

from clients import Clients
from debian import DebianMachine, make_system
from machine import CHECKOUT, PATIENCE, Failed, Machine, make_switch, require, wait_for

STEPS = ["upgrade", "reboot", "gameday", "downgrade", "replace", "rotate", "restore", "uninstall"]
# A command that the death of the leader has interrupted may be repeated so many times.
REPEATS = 3
SECRET = "aGlkZGVu"


class Release:
    """A program and its Debian package."""

    def __init__(self, program, folder):
        self.program = program
        environment = {**os.environ, "PACKAGE_COMPRESSION": "none", "SOURCE_DATE_EPOCH": str(int(time.time()))}
        build = [CHECKOUT / "deploy/package/build.sh", program, folder.parent, folder, "deb"]
        subprocess.run(build, check=True, env=environment, stdout=subprocess.DEVNULL)
        self.package = next(folder.glob("*.deb"))


class Site:
    MACHINE = Machine

    def __init__(self, work, old, new):
        self.work, self.old, self.new = work, old, new
        # All machines that were made, and those that have a server now.
        self.made, self.machines = [], []
        self.clients = None

    def add_machine(self):
        machine = self.MACHINE(self.work, len(self.made) + 1)
        self.made.append(machine)
        machine.boot()
        machine.run(machine.INSTALL.format(self.old.package))
        return machine

    def status(self):
        return self.machines[0].json("cluster status")

    def leader(self):
        def look():
            status = self.status()
            names = [member["name"] for member in status["members"] if member["id"] == status["leaderId"]]
            return next((machine for machine in self.made if machine.name in names), None)

        return wait_for("a leader", look)

    def follower(self):
        leader = self.leader()
        return next(machine for machine in reversed(self.machines) if machine is not leader)

    def has_member(self, machine):
        return any(member["name"] == machine.name for member in self.status()["members"])

    def await_health(self):
        def look():
            status = self.status()
            found = {(member["name"], member["health"], member["role"] == "Learner") for member in status["members"]}
            require(found == {(machine.name, "Healthy", False) for machine in self.machines}, status)
            return True

        wait_for("all servers to be healthy", look)

    def join_line(self, more=""):
        token = self.machines[0].run("trireme token create --role server 2>/dev/null").strip()
        servers = ",".join(f"{machine.address}:6443" for machine in self.machines)
        return f"trireme install server --join {servers} --token {token} {more}"

    def interrupted(self, machine, line, is_under_way=None):
        """Runs a command, and kills the leader when it is under way: by default, when it has printed a line."""
        is_killed = False
        for repeat in range(REPEATS + 1):
            leader = self.leader()
            command = machine.start(line)
            if not is_killed:
                if is_under_way:
                    wait_for(f"the middle of `{line}`", lambda: command.poll() is not None or is_under_way())
                else:
                    select.select([command.stdout], [], [], PATIENCE)
                # A command that was refused has not begun its work.
                if is_killed := not command.poll():
                    self.kill(leader, f"{'during' if command.returncode is None else 'right after'} `{line.split(' --')[0]}`")
            try:
                return machine.finish(line, command)
            except Failed as error:
                if repeat == REPEATS:
                    raise
                print(f"    repeating it after: {str(error).strip().splitlines()[-2:]}", flush=True)
                self.clients.await_progress()

    def kill(self, machine, moment):
        """Kills a server, and starts it again as systemd does."""
        killed = machine.run(f"process={machine.MAIN_PROCESS.format('server')} && kill -KILL $process && echo $process").strip()
        print(f"    killed {machine.name} {moment}", flush=True)
        machine.restart_server(killed)

    def install(self):
        first = self.add_machine()
        first.run("trireme install server --cluster-init --with-agent")
        self.machines.append(first)
        for _ in range(2):
            machine = self.add_machine()
            machine.run(self.join_line("--with-agent"))
            self.machines.append(machine)
        self.await_health()
        first.run("trireme create secret generic kept --from-literal word=hidden")
        first.run(f"trireme cluster recovery-key --output {self.work}/recovery.key && trireme cluster backup now")
        self.clients = Clients(self.machines, self.work)

    def change_program(self, release):
        line = f"trireme cluster upgrade {release.package}"

        def has_begun():
            return any(machine.runs_program("server", release.program) for machine in self.machines)

        self.interrupted(self.machines[0], line, has_begun)
        for machine in self.machines:
            for service in ["server", "agent"]:
                require(machine.runs_program(service, release.program), f"the {service} of {machine.name} runs another program")

    def upgrade(self):
        self.change_program(self.new)

    def reboot(self):
        print("    not tested: a reboot; pass --systemd")

    def gameday(self):
        line = f"trireme gameday --yes --recovery-key {self.work}/recovery.key"
        for machine in self.machines:
            machine.run("echo 'misspelt: 1' >>/etc/trireme/config.yaml")
        said = self.machines[0].run(f"TRIREME_CONFIG= {line} || true")
        require("would not start again" in said, f"a server with invalid settings was not spared:\n{said}")
        for machine in self.machines:
            machine.run("sed -i /^misspelt/d /etc/trireme/config.yaml")
        self.machines[0].run(line)

    def downgrade(self):
        self.change_program(self.old)

    def replace(self):
        dead = self.follower()
        dead.power_off()
        self.machines.remove(dead)
        wait_for("the server to be missed", lambda: "Unreachable" in [member["health"] for member in self.status()["members"]])
        new = self.add_machine()
        self.interrupted(new, self.join_line(f"--replace {dead.name} --with-agent"), lambda: not self.has_member(dead))
        self.machines.append(new)
        self.machines[0].run(f"trireme delete node {dead.name}")

    def rotate(self):
        machine = self.machines[0]
        authority = (machine.data_dir / "pki/ca.crt").read_text()
        for line in ["trireme cluster rotate-keys", "trireme cluster rotate-ca", "trireme cluster rotate-ca --finish"]:
            self.interrupted(machine, line)
            self.await_health()
        require(authority not in (machine.data_dir / "pki/ca.crt").read_text(), "the old authority is still there")

    def restore(self):
        machines, saved = list(self.machines), len(self.clients.acknowledged)
        parts = [machine.data_dir / "backups/backup.part" for machine in machines]
        self.interrupted(machines[0], "trireme cluster backup now", lambda: any(part.exists() for part in parts))
        backups = self.work / "backups"
        for machine in machines:
            machine.run("systemctl stop trireme-server")
            if (machine.data_dir / "backups").is_dir():
                shutil.copytree(machine.data_dir / "backups", backups, dirs_exist_ok=True)
            shutil.rmtree(machine.data_dir)
        self.clients.forget(self.clients.acknowledged[saved:])
        first = machines[0]
        first.run(f"trireme cluster restore {backups} --recovery-key {self.work}/recovery.key --data-dir /var/lib/trireme")
        first.run("trireme install server")
        self.machines[:] = [first]
        self.clients.await_progress()
        machines[1].run(self.join_line())
        self.machines.append(machines[1])
        self.interrupted(machines[2], self.join_line(), lambda: self.has_member(machines[2]))
        self.machines.append(machines[2])

    def uninstall(self):
        machine = self.follower()
        self.machines.remove(machine)
        self.interrupted(machine, "trireme uninstall --yes")
        wait_for(f"the removal of {machine.name}", lambda: self.status() and not self.has_member(machine))
        self.machines[0].run(f"trireme delete node {machine.name}")
        self.purge(machine)

    def purge(self, machine):
        machine.run("dpkg --purge trireme")
        # An uninstall keeps the backups, which each server takes while it leads.
        files = "find /var/lib/trireme* /etc/trireme /usr/bin/trireme -type f -not -path '/var/lib/trireme/backups/*' 2>/dev/null"
        left = machine.run(f"pgrep --runstates D,R,S trireme; {files}; true")
        require(not left, f"{machine.name} still has:\n{left}")

    def check(self):
        self.await_health()
        self.clients.await_progress()
        for machine in self.machines:
            lost = self.clients.lost(machine)
            require(not lost, f"{machine.name} has lost {len(lost)} writes: {lost[:5]}")
            secret = machine.json(f"get secret kept --server {machine.address}:6443")
            require(secret["data"]["word"] == SECRET, f"{machine.name} has another Secret")
            machine.run(f"trireme wait --for=condition=Ready node/{machine.name} --timeout=120s")

    def run(self, steps):
        self.install()
        for step in steps:
            print(f"==> {step}", flush=True)
            started, acknowledged, failed = time.monotonic(), len(self.clients.acknowledged), len(self.clients.failures)
            getattr(self, step)()
            self.check()
            acknowledged, failed = len(self.clients.acknowledged) - acknowledged, len(self.clients.failures) - failed
            print(f"    passed in {time.monotonic() - started:.0f} s: {acknowledged} writes, {failed} failed, none lost", flush=True)
        self.clients.stopped.set()
        if "uninstall" in steps:
            for machine in reversed(self.machines):
                machine.run("trireme uninstall --yes")
                self.purge(machine)


class DebianSite(Site):
    """Machines that boot Debian, and run containers."""

    MACHINE = DebianMachine

    def install(self):
        super().install()
        shutil.copy(CHECKOUT / "examples/hello.yaml", self.work)
        self.machines[0].run(f"cd {self.work} && trireme image import hello.tar && trireme apply -f hello.yaml")
        self.await_pods()

    def await_pods(self):
        self.machines[0].run(f"trireme rollout status deployment/hello --timeout={PATIENCE}s")

    def containers(self):
        return [machine.run("pgrep --exact hello || true") for machine in self.machines]

    def change_program(self, release):
        before = self.containers()
        super().change_program(release)
        require(self.containers() == before, "containers have restarted")

    def reboot(self):
        machine = self.leader()
        programs = f"cat /proc/{{{machine.MAIN_PROCESS.format('server')},{machine.MAIN_PROCESS.format('agent')}}}/exe | cksum"
        before = machine.run(programs)
        machine.reboot()
        require(machine.run(programs) == before, f"{machine.name} runs other programs after its reboot")
        self.await_pods()

    def purge(self, machine):
        super().purge(machine)
        left = machine.run("pgrep --list-name 'hello|shim'; find /etc /sys/fs/cgroup -name '*trireme*'")
        require(not left, f"{machine.name} still has:\n{left}")


def releases(arguments, work):
    """Returns the old and the new release. Without an earlier program, the old one is the new one with another checksum."""
    old, new = work / "previous", work / "present"
    shutil.copy(arguments.trireme, new)
    shutil.copy(arguments.previous or new, old)
    if not arguments.previous:
        print("not tested: an earlier release; pass --previous PROGRAM")
        with old.open("ab") as file:
            file.write(b"\0")
    return Release(old, work / "old"), Release(new, work / "new")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("steps", nargs="*", metavar="STEP", help=f"{', '.join(STEPS)}; by default all")
    parser.add_argument("--trireme", type=Path, required=True, metavar="PROGRAM", help="the program to test")
    parser.add_argument("--previous", type=Path, metavar="PROGRAM", help="the program of the release before it")
    parser.add_argument("--images", type=Path, default=CHECKOUT / "target/images", metavar="DIR", help="the example images")
    parser.add_argument("--systemd", action="store_true", help="boot a fresh Debian on each machine, with systemd and containerd")
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if unknown := set(arguments.steps) - set(STEPS):
        parser.error(f"unknown step {unknown.pop()}; the steps are {', '.join(STEPS)}")
    if os.geteuid() != 0:
        parser.error("the machines need root")
    if not arguments.in_namespace:
        if arguments.systemd:
            make_system()
        # Every process ends with this one, and no packet leaves.
        namespaces = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        os.execvp("unshare", [*namespaces, sys.executable, *sys.argv, "--in-namespace"])
    chosen = set(arguments.steps or STEPS)
    if "downgrade" in chosen:
        chosen.add("upgrade")
    make_switch()
    with tempfile.TemporaryDirectory(prefix="trireme-day-two.", ignore_cleanup_errors=True) as work:
        shutil.copy(arguments.images / "hello.tar", work)
        site = (DebianSite if arguments.systemd else Site)(Path(work), *releases(arguments, Path(work)))
        try:
            site.run([step for step in STEPS if step in chosen])
        except Failed as error:
            logs = "".join(machine.log_tails() for machine in site.made)
            sys.exit(f"{logs}last failed writes: {site.clients and site.clients.failures[-3:]}\nerror: {error}")
        finally:
            for machine in site.made:
                machine.power_off()
    print("all steps passed")


if __name__ == "__main__":
    main()
