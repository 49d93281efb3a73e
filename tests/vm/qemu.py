"""Virtual machines with Debian's own kernel: cgroup v2, systemd, udev and AppArmor."""

import base64
import hashlib
import shutil
import subprocess
from pathlib import Path

from debian import CACHE
from machine import NETWORK, PATIENCE, Machine, ip, wait_for

PROGRAMS = {"qemu-system-x86_64": "qemu-system-x86", "debootstrap": "debootstrap", "mke2fs": "e2fsprogs", "ssh": "openssh-client"}
# Fills the working directory with a disk, its kernel and a key for SSH.
BUILD = r"""
debootstrap --variant=minbase trixie root
mount -t proc proc root/proc
printf '#!/bin/sh\nexit 101\n' | install /dev/stdin root/usr/sbin/policy-rc.d
install -D /dev/stdin root/etc/initramfs-tools/conf.d/small <<<MODULES=list
printf '%s\n' virtio_pci virtio_blk ext4 crc32c >root/etc/initramfs-tools/modules
chroot root apt-get update
DEBIAN_FRONTEND=noninteractive chroot root apt-get install --yes --no-install-recommends -o Dpkg::Options::=--force-unsafe-io \
    linux-image-amd64 initramfs-tools zstd systemd-sysv systemd-resolved linux-sysctl-defaults udev dbus apparmor \
    containerd runc nftables iproute2 procps openssh-server busybox-static nfs-kernel-server dnsmasq-base
chroot root apt-get clean
chroot root systemctl enable systemd-networkd systemd-network-generator
chroot root systemctl disable nfs-server
chroot root systemctl mask apt-daily.timer apt-daily-upgrade.timer serial-getty@ttyS0.service
umount root/proc
rm -f root/usr/sbin/policy-rc.d root/etc/hostname root/var/lib/dbus/machine-id
: >root/etc/machine-id
ln -sf ../run/systemd/resolve/stub-resolv.conf root/etc/resolv.conf
echo 'work /mnt 9p ro,trans=virtio,msize=512000' >root/etc/fstab
ssh-keygen -q -t ed25519 -N '' -f key
install -D -m 600 key.pub root/root/.ssh/authorized_keys
cp root/vmlinuz root/initrd.img .
mke2fs -q -t ext4 -d root disk 16G
rm -r --one-file-system root
"""
SYSTEM = Path(CACHE).resolve() / f"vm-{hashlib.sha256(BUILD.encode()).hexdigest()[:8]}"
# Without the processor's support, /dev/kvm can exist and yet fail to run this kernel.
KVM = "-accel kvm" if {"vmx", "svm"} & set(Path("/proc/cpuinfo").read_text().split()) else ""


def make_system():
    """Installs Debian into `SYSTEM`, once."""
    if missing := [package for program, package in PROGRAMS.items() if not shutil.which(program)]:
        raise SystemExit(f"error: programs are missing; run `apt install {' '.join(missing)}`")
    if SYSTEM.exists():
        return
    print(f"installing Debian into {SYSTEM}, once", flush=True)
    part = SYSTEM.with_suffix(".part")
    shutil.rmtree(part, ignore_errors=True)
    part.mkdir(parents=True)
    build = ["unshare", "--mount", "--pid", "--fork", "bash", "-ec", BUILD]
    done = subprocess.run(build, cwd=part, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if done.returncode:
        raise SystemExit(f"{done.stdout[-3000:]}\nerror: cannot install Debian")
    part.rename(SYSTEM)


class VirtualMachine(Machine):
    """A temporary copy of `SYSTEM` in QEMU, emulated if KVM does not work. It has the folder `work` as /mnt."""

    def prepare(self):
        self.console = self.files / "console"
        ip(f"tuntap add {self.name} mode tap")
        ip(f"link set {self.name} master switch up")

    def boot(self):
        network = f"[Match]\nName=eth0\n[Network]\nAddress={self.address}/24\nGateway={NETWORK}.254\nDNS={NETWORK}.254\n"
        kernel = f"root=/dev/vda rw console=ttyS0 mitigations=off no_timer_check net.ifnames=0 systemd.hostname={self.name}"
        kernel += f" systemd.default_timeout_start_sec={PATIENCE}"
        kernel += f" systemd.set_credential_binary=network.network.eth0:{base64.b64encode(network.encode()).decode()}"
        self.holder = subprocess.Popen([
            *f"qemu-system-x86_64 {KVM} -accel tcg -cpu Westmere -smp 2 -m 2G -nodefaults -display none -device virtio-rng".split(),
            "-kernel", SYSTEM / "vmlinuz", "-initrd", SYSTEM / "initrd.img", "-append", kernel,
            "-drive", f"file={SYSTEM}/disk,format=raw,if=virtio,snapshot=on",
            "-nic", f"tap,ifname={self.name},script=no,downscript=no,model=virtio-net-pci,mac=52:54:00:00:00:0{self.address[-1]}",
            "-virtfs", f"local,path={self.files.parent},mount_tag=work,security_model=none,readonly=on",
            "-serial", f"file:{self.console}",
        ], stdin=subprocess.DEVNULL)
        self.await_boot(None)
        self.run(f"echo 127.0.0.1 localhost {self.name} >/etc/hosts")

    def await_boot(self, previous):
        def look():
            if self.holder.poll() is not None:
                raise SystemExit(f"error: QEMU ended with {self.holder.returncode}")
            self.boot_id = self.run("systemctl is-system-running --wait >/dev/null; cat /proc/sys/kernel/random/boot_id")
            return self.boot_id != previous

        wait_for(f"{self.name} to boot", look)

    def reboot(self):
        """Returns the console's output during the reboot."""
        start = self.console.stat().st_size
        self.start("systemctl reboot").communicate()
        wait_for(f"{self.name} to shut down", lambda: b"reboot: Restarting" in self.console.read_bytes()[start:])
        self.await_boot(self.boot_id)
        return self.console.read_bytes()[start:].decode(errors="replace")

    def start(self, line):
        options = "BatchMode=yes StrictHostKeyChecking=no UserKnownHostsFile=/dev/null LogLevel=QUIET ControlMaster=auto ControlPersist=yes"
        ssh = ["ssh", "-F", "none", "-i", SYSTEM / "key", "-S", self.files / "ssh", *(f"-o{option}" for option in options.split())]
        command = [*ssh, f"root@{self.address}", line]
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def log_tails(self):
        """Returns the end of the agent's log, or of the console if the machine hangs."""
        try:
            return self.start("journalctl --output cat --lines 10 --unit trireme-agent").communicate(timeout=30)[0]
        except subprocess.TimeoutExpired:
            return self.console.read_text(errors="replace")[-2000:]
