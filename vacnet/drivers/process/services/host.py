"""Finds what a host lacks for the services of a target's machines. All functions may block."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from vacnet.config.model import Target
from vacnet.drivers.process import processes, system_calls
from vacnet.drivers.process.access import may_use
from vacnet.drivers.process.plan import User
from vacnet.drivers.process.sandbox import TURNED_OFF, sandbox_remedy
from vacnet.drivers.process.services.subordinate_ids import first_id
from vacnet.machines.driver import UnavailableError
from vacnet.machines.environment import SYSTEM_PATH
from vacnet.paths import exists
from vacnet.problems import Problem

TUN = Path("/dev/net/tun")
NETWORKS_MAX = "/proc/sys/user/max_net_namespaces"
PATH = f"{SYSTEM_PATH}:/usr/libexec/docker"
_ENGINE = "docker.io (or docker-ce)"
_DOCKER_PACKAGES = {
    **dict.fromkeys(("dockerd", "docker-proxy", "docker-init", "containerd", "runc"), _ENGINE),
    "iptables": "iptables",
    "unshare": "util-linux",
}


def find_program(name: str) -> str:
    """Return the path of a program of the host, or an empty string."""
    return shutil.which(name, path=PATH) or ""


def find_problems(target: Target, user: User | None, no_sandbox_reason: str) -> Iterator[Problem]:
    """Yield everything that keeps the services of a target from starting on this host."""
    what = "private_docker" if target.private_docker else "a private network"
    if no_sandbox_reason:
        is_off = no_sandbox_reason == TURNED_OFF
        remedy = "set sandbox to 'auto'" if is_off else sandbox_remedy(no_sandbox_reason)
        yield Problem(
            "private-network.needs-sandbox", f"{what} needs a sandbox, but {no_sandbox_reason}", remedy
        )
    if not find_program("slirp4netns"):
        text = f"{what} needs slirp4netns, which is not installed"
        yield Problem("private-network.no-slirp4netns", text, "install the package slirp4netns")
    if not (exists(TUN) and may_use(user, TUN, os.R_OK | os.W_OK)):
        text = f"{what} needs {TUN}, which the machines' user cannot open"
        missing = "run `modprobe tun`, or give the device to the factory's container"
        remedy = f"run `chmod 666 {TUN}`, which is its usual mode" if exists(TUN) else missing
        yield Problem("private-network.no-tun", text, remedy)
    yield from _find_kernel_problems(what)
    if target.private_docker:
        yield from _find_docker_problems(user)


def _find_kernel_problems(what: str) -> Iterator[Problem]:
    if processes.number(NETWORKS_MAX) == 0:
        yield Problem(
            "private-network.no-namespaces",
            f"{what} needs network namespaces, which are turned off",
            "run `sysctl -w user.max_net_namespaces=15000`, and add the setting to a file in /etc/sysctl.d",
        )
    try:
        _try_pidfd_getfd()
    except OSError as error:
        yield Problem(
            "private-network.no-pidfd-getfd",
            f"{what} needs a system call that fails here ({error.strerror})",
            "use Linux 5.6 or newer, and allow pidfd_getfd in any seccomp filter of the factory",
        )


def _try_pidfd_getfd() -> None:
    own = system_calls.pidfd_open(os.getpid())
    try:
        os.close(system_calls.pidfd_getfd(own, own))
    finally:
        os.close(own)


def _find_docker_problems(user: User | None) -> Iterator[Problem]:
    if missing := [name for name in _DOCKER_PACKAGES if not find_program(name)]:
        packages = ", ".join(dict.fromkeys(_DOCKER_PACKAGES[name] for name in missing))
        text = f"private_docker needs programs that are not installed: {', '.join(missing)}"
        yield Problem("private-docker.not-installed", text, f"install these packages: {packages}")
    if user is None:
        yield Problem(
            "private-docker.needs-root",
            "private_docker needs a factory that runs as root, because only root can measure and remove the "
            "files of containers",
            "run the factory as root, with a process_user; the engine itself never runs as root",
        )
        return
    try:
        first_id(user["uid"], "uid")
        first_id(user["uid"], "gid")
    except UnavailableError as error:
        yield error.problem
