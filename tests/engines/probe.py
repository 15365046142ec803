"""Whether an engine answers: asked of the engine itself, never concluded from what is installed."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tools.engine import ANSWER_SECONDS


def probe_ansible() -> str:
    """Return why Ansible, or the package that it installs, cannot be used; empty when they can."""
    if not any(Path("/usr/lib").glob("python3.*/ensurepip")):
        return "vacnet's package cannot be installed: sudo apt-get install python3-venv"
    return _runs("ansible-playbook", "ansible-core") or _runs("systemctl", "systemd")


def probe_bwrap() -> str:
    """Return why bubblewrap cannot make a sandbox here; empty when it can."""
    program = shutil.which("bwrap")
    if program is None:
        return "bwrap is not installed: sudo apt-get install bubblewrap"
    words = [program, "--ro-bind", "/", "/", "--dev", "/dev", "--unshare-pid", "true"]
    tried = subprocess.run(words, capture_output=True, encoding="utf-8", timeout=ANSWER_SECONDS, check=False)
    return f"bwrap makes no sandbox here: {tried.stderr.strip()}" if tried.returncode else ""


def probe_cc() -> str:
    """Return why tests cannot compile the library that shifts a clock; empty when they can."""
    return _runs("cc", "gcc")


def probe_curl() -> str:
    """Return why scripts that report back by curl cannot run; empty when they can."""
    return _runs("curl", "curl")


def probe_mail() -> str:
    """Return why there can be no mail server on loopback; empty when there can."""
    is_installed = Path("/usr/lib/python3/dist-packages/aiosmtpd").is_dir()
    return "" if is_installed else "aiosmtpd is not installed: sudo apt-get install python3-aiosmtpd"


def probe_registry() -> str:
    """Return why there can be no registry with images for CI jobs; empty when there can."""
    return lacks({"docker-registry": "docker-registry", "docker": "docker.io", "busybox": "busybox-static"})


def probe_libvirt() -> str:
    """Return why tests cannot have a libvirt of their own here; empty when they can.

    They start it themselves, for they kill it too: what it takes is root, the programs, the Python library
    and the guest that it is to run.
    """
    if os.geteuid() != 0:
        return "a libvirt of the tests' own takes root"
    if problem := lacks(_LIBVIRT_PROGRAMS):
        return problem
    asked = [sys.executable, "-c", "import libvirt"]
    if subprocess.run(asked, capture_output=True, check=False).returncode:
        return "libvirt's Python library is not there (requirements/vm.txt)"
    guest = os.environ.get("VACNET_TEST_GUEST", "")
    return "" if guest and os.path.exists(guest) else "there is no guest to run (VACNET_TEST_GUEST)"  # noqa: PTH110


_LIBVIRT_PROGRAMS = {
    "libvirtd": "libvirt-daemon-system",
    "virtlogd": "libvirt-daemon-system",
    "virsh": "libvirt-clients",
    "qemu-system-x86_64": "qemu-system-x86",
    "dnsmasq": "dnsmasq-base",
}


def probe_node() -> str:
    """Return why Node.js and its package manager cannot be used; empty when they can."""
    return _runs("node", "nodejs") or _runs("npm", "npm")


def probe_promtool() -> str:
    """Return why Prometheus' own checker of rules cannot be used; empty when it can."""
    return _runs("promtool", "prometheus")


def probe_redis() -> str:
    """Return why tests cannot have a Redis of their own; empty when they can."""
    return _runs("redis-server", "redis-server") or _runs("redis-cli", "redis-tools")


def probe_nftables() -> str:
    """Return why tests cannot try firewall rules against servers of their own; empty when they can."""
    return lacks({"nft": "nftables", "dnsmasq": "dnsmasq-base", "busybox": "busybox-static"})


def probe_shells() -> str:
    """Return why completion cannot be tried in other shells than bash; empty when it can."""
    return lacks({"zsh": "zsh", "fish": "fish"})


def probe_sshd() -> str:
    """Return why tests cannot have hosts that log in to each other; empty when they can."""
    if os.geteuid() != 0:
        return "hosts in name spaces take root"
    ssh = {"sshd": "openssh-server", "ssh": "openssh-client", "sudo": "sudo"}
    return lacks(ssh | {"ip": "iproute2", "pgrep": "procps"})


def probe_site_testbed() -> str:
    """Return why the testbed cannot run a user's site without building an image; empty when it can."""
    return lacks({"sshd": "openssh-server", "dnsmasq": "dnsmasq-base", "socat": "socat"})


def probe_slurm() -> str:
    """Return why tests cannot have a Slurm of their own; empty when they can.

    Its programs do not even tell their version without a slurm.conf, so they are only looked for.
    """
    if os.geteuid() != 0:
        return "a Slurm of the tests' own takes root"
    return lacks({"slurmctld": "slurmctld", "slurmd": "slurmd", "sbatch": "slurm-client", "munged": "munge"})


def probe_nspawn() -> str:
    """Return why tests cannot boot a new Debian in a container; empty when they can."""
    if os.geteuid() != 0:
        return "booting a new Debian takes root"
    return lacks({"systemd-nspawn": "systemd-container", "mmdebstrap": "mmdebstrap", "ip": "iproute2"})


def probe_lintian() -> str:
    """Return why Debian packages cannot be checked here; empty when they can."""
    return _runs("lintian", "lintian")


def probe_rpm() -> str:
    """Return why rpms cannot be built and installed here; empty when they can."""
    if os.geteuid() != 0:
        return "installing an rpm takes root"
    return _runs("rpmbuild", "rpm")


def probe_systemd_guest() -> str:
    """Return why a guest with systemd cannot be built and booted here; empty when it can."""
    if os.geteuid() != 0:
        return "building a guest with systemd takes root"
    if shutil.which("busybox") is None:
        return "busybox is not installed: sudo apt-get install busybox-static"
    return _runs("mmdebstrap", "mmdebstrap") or _runs("qemu-system-x86_64", "qemu-system-x86")


def probe_tshark() -> str:
    """Return why tshark cannot be used; empty when it can, with scripts in Lua."""
    if problem := _runs("tshark", "tshark"):
        return problem
    told = subprocess.run(["tshark", "--version"], capture_output=True, encoding="utf-8", check=False).stdout
    return "" if "with Lua" in " ".join(told.split()) else "this tshark was built without Lua"


def lacks(packages: dict[str, str]) -> str:
    for program, package in packages.items():
        if shutil.which(program, path=f"{os.environ.get('PATH', '')}:/usr/sbin") is None:
            return f"{program} is not installed: sudo apt-get install {package}"
    return ""


def _runs(program: str, package: str) -> str:
    if shutil.which(program) is None:
        return f"{program} is not installed: sudo apt-get install {package}"
    told = subprocess.run([program, "--version"], capture_output=True, encoding="utf-8", check=False)
    return f"{program} does not run: {told.stderr.strip()[-200:]}" if told.returncode else ""
