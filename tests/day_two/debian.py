"""Machines that boot a fresh Debian, with systemd as their first process and containerd for pods."""

import os
import shutil
import subprocess
from pathlib import Path

from machine import PATIENCE, Machine, wait_for

RELEASE = "bookworm"
CACHE = os.environ.get("TRIREME_CACHE_DIR") or Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "trireme"
SYSTEM = Path(CACHE).resolve() / f"debian-{RELEASE}"
# The disk of a test machine may be nearly full. With a grace period, the agent works with systemd-logind.
CONFIG = """agent:
  eviction-hard: memory.available<100Mi
  image-gc-high-threshold: 100
  shutdown-grace-period: 30s
"""

# Arguments: root, host name, shared folder. The kernel's settings, modules and clock belong to the host, so the machine cannot change them.
BOOT = """
set -e
groups=$(findmnt --raw --noheadings --types cgroup,cgroup2 --output FSTYPE,FS-OPTIONS,TARGET)
mount --bind "$1" "$1"
cd "$1"
mount --mkdir --bind "$3" ".$3"
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
cat /proc/sys/kernel/random/uuid >boot-id
mount --bind boot-id proc/sys/kernel/random/boot_id
mount -t sysfs -o ro sysfs sys
mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
while read -r type options target; do
    mount --mkdir -t "$type" -o "$options" "$type" ".$target"
done <<<"$groups"
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/{null,zero,full,random,urandom,tty} dev
mount --mkdir -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
hostname "$2"
pivot_root . mnt
umount --lazy /mnt
mount --make-rshared /
echo ready
cat
exec env -i container=other setpriv --bounding-set -sys_time,-sys_module /lib/systemd/systemd >/dev/null 2>&1
"""


def make_system():
    """Installs Debian into `SYSTEM`, once. Machines have no network, so it also gets the packages that they will ask apt for."""
    if SYSTEM.exists():
        return
    if not shutil.which("debootstrap"):
        raise SystemExit("error: debootstrap is missing; run `apt install debootstrap`")
    print(f"installing Debian into {SYSTEM}, once", flush=True)
    part = SYSTEM.with_suffix(".part")
    shutil.rmtree(part, ignore_errors=True)
    part.mkdir(parents=True)
    for command in [
        ["unshare", "--mount", "debootstrap", "--variant=minbase", "--include=systemd-sysv,dbus,iproute2,procps", RELEASE, part],
        ["chroot", part, "apt-get", "update"],
        ["chroot", part, "apt-get", "clean"],
        ["chroot", part, "apt-get", "install", "--yes", "--download-only", "containerd", "runc"],
    ]:
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    part.rename(SYSTEM)


def own_groups():
    """Returns a folder for new control groups in each hierarchy."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    # In version 2, a group with processes cannot pass controllers on.
    folders = [Path(mount[1]) for mount in mounts if mount[2] == "cgroup2"]
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        wanted = set(controllers.split(","))
        folders += [Path(mount[1] + path) for mount in mounts if mount[2] == "cgroup" and wanted <= set(mount[3].split(","))]
    return folders


class DebianMachine(Machine):
    """A copy of `SYSTEM` that has booted. The folder `work` has the same path in it."""

    MAIN_PROCESS = "$(systemctl show --value --property MainPID trireme-{})"
    INSTALL = "DEBIAN_FRONTEND=noninteractive apt install --yes {} containerd runc"

    def prepare(self):
        subprocess.run(["cp", "--archive", "--no-target-directory", SYSTEM, self.files], check=True)
        self.data_dir = self.files / "var/lib/trireme"
        (self.files / "etc/trireme").mkdir()
        (self.files / "etc/trireme/config.yaml").write_text(CONFIG)
        (self.files / "etc/hostname").write_text(self.name)
        (self.files / "etc/hosts").write_text(f"127.0.0.1 localhost\n{self.address} {self.name}\n")
        (self.files / "etc/machine-id").write_text("")
        # A boot would empty /tmp, where the shared folder is.
        (self.files / "etc/tmpfiles.d/tmp.conf").write_text("")

    def boot(self):
        self.groups = [folder / f"{self.files.parent.name}.{self.name}" for folder in own_groups()]
        for group in self.groups:
            group.mkdir()
            for name in ["cpuset.cpus", "cpuset.mems"]:
                if (group / "tasks").exists() and (group / name).exists():
                    (group / name).write_text((group.parent / name).read_text())
        enter = ["sh", "-c", "".join(f"echo $$ >{group}/cgroup.procs && " for group in self.groups) + 'exec "$@"', "enter"]
        self.hold([*enter, "unshare", "--cgroup", "--ipc"], BOOT, [self.files, self.name, self.files.parent])
        self.holder.stdin.close()
        wait_for("systemd", lambda: self.run("systemctl is-active multi-user.target"))

    def reboot(self):
        self.start("systemctl reboot").communicate()
        self.holder.wait(PATIENCE)
        self.power_off()
        self.boot()

    def restart_server(self, killed):
        """Waits until systemd has replaced the killed process."""
        line = f"[ {self.MAIN_PROCESS.format('server')} != {killed} ] && systemctl is-active trireme-server"
        wait_for("systemd to restart the server", lambda: self.run(line))

    def log_tails(self):
        units = [f"trireme-{service}" for service in ["server", "agent"]]
        journal = ["journalctl", "--root", self.files, "--output", "cat", "--lines", "25", "--unit"]
        tails = {unit: subprocess.run([*journal, unit], capture_output=True, text=True).stdout for unit in units}
        return "".join(f"--- {self.name} {unit}\n{tail}" for unit, tail in tails.items())

    def power_off(self):
        super().power_off()

        def remove_groups():
            for group in self.groups:
                for folder, _, _ in os.walk(group, topdown=False):
                    os.rmdir(folder)
            return True

        wait_for("all processes to end", remove_groups)
        subprocess.run(["ip", "link", "delete", self.name], stderr=subprocess.DEVNULL)
