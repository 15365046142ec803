"""Plans the services of a machine, and what its sandbox needs for them. All functions may block.

Sources: dockerd(8), resolv.conf(5), unshare(1).
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from vacnet.config.text import is_loopback
from vacnet.drivers.process import processes
from vacnet.drivers.process.layer import Layer, own_copy
from vacnet.drivers.process.plan import DOCKER_DATA, DockerPlan, ServicesPlan, User
from vacnet.drivers.process.services.host import TUN, find_problems, find_program
from vacnet.drivers.process.services.network import RESOLVER_V4, RESOLVER_V6
from vacnet.drivers.process.services.subordinate_ids import first_id
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import Spec
from vacnet.paths import exists

RESOLV_CONF = Path("/etc/resolv.conf")
RUN = Path("/run")
_ENGINE_SEES = ("--dev-bind", str(TUN), str(TUN))
"""For containers that run a VPN, or a rootless engine in turn."""
_OWN_NAMESPACES = ("--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc")
_FOLLOW_HOST = "--propagation=slave"
"""As in the sandbox: what autofs mounts later appears, and what the host unmounts does not stay in use."""
_PROGRAMS = "/run/docker-bin"
_FIRST_PROCESS = (
    f"set -e; mkdir {_PROGRAMS}; PATH=$PATH:{_PROGRAMS}; "
    # runc 1.1 cannot mount the program for `docker run --init` from a file system whose nosuid is locked.
    f'cp "$0" {_PROGRAMS}; '
    # Older engines do not start without a program of this name, even if they are told to use another.
    f"ln -s /bin/false {_PROGRAMS}/rootlesskit-docker-proxy; "
    '"$@"; exit'
)
"""Process 1 of the engine: a shell, which collects orphans while it waits. `$0` is docker-init."""


def plan_services(
    spec: Spec, user: User | None, no_sandbox_reason: str, in_sandbox: Callable[..., list[str]]
) -> ServicesPlan | None:
    """Return the machine's services, if it has any. `in_sandbox` adds arguments to those of its sandbox.

    Raises:
        UnavailableError: this host lacks something that they need.
    """
    if not spec.target.has_private_network:
        return None
    for problem in find_problems(spec.target, user, no_sandbox_reason):
        raise UnavailableError(problem.code, problem.text, problem.remedy)
    services: ServicesPlan = {"slirp4netns": find_program("slirp4netns")}
    if spec.target.private_docker and user:
        services["docker"] = _plan_docker(spec, user, in_sandbox(*_ENGINE_SEES))
    return services


def _plan_docker(spec: Spec, user: User, sandbox: list[str]) -> DockerPlan:
    engine = [
        find_program("dockerd"),
        "--rootless",
        "--host=unix:///run/docker.sock",
        f"--group={user['gid']}",
    ]
    engine += [f"--data-root={DOCKER_DATA}", f"--userland-proxy-path={find_program('docker-proxy')}"]
    engine.append(f"--init-path={_PROGRAMS}/docker-init")
    if mirror := spec.target.registry_mirror.rstrip("/"):
        engine.append(f"--registry-mirror={mirror}")
        if mirror.startswith("http://"):
            engine.append(f"--insecure-registry={mirror.removeprefix('http://')}")
    shell = ["/bin/sh", "-c", _FIRST_PROCESS, find_program("docker-init")]
    return {
        "sandbox": [*sandbox, find_program("cat")],
        "arguments": [find_program("unshare"), *_OWN_NAMESPACES, _FOLLOW_HOST, *shell, *engine],
        "run": str(own_copy(spec.directory, RUN)),
        "first_uid": first_id(user["uid"], "uid"),
        "first_gid": first_id(user["uid"], "gid"),
    }


def services_layer(spec: Spec) -> Layer:
    """Return what the machine's sandbox needs: name servers that it can reach, and a /run for its engine."""
    layer = Layer()
    target = spec.target
    if target.private_docker:
        run = own_copy(spec.directory, RUN)
        layer = Layer(arguments=["--bind", str(run), str(RUN)], folders=[run])
    if not target.has_private_network or not exists(RESOLV_CONF):
        return layer
    real = RESOLV_CONF.resolve()
    of_host = processes.text(str(RESOLV_CONF))
    if reachable_resolvers(of_host) == of_host and not target.private_docker:
        return layer
    # A mount on a file goes when the host replaces that file, as resolvers do with theirs below /run.
    cover = ["--tmpfs", str(real.parent)] if RUN in real.parent.parents and not target.private_docker else []
    arguments = [*cover, "--ro-bind", str(own_copy(spec.directory, RESOLV_CONF)), str(real)]
    return layer + Layer(arguments=arguments, files=own_resolv_conf(spec.directory))


def own_resolv_conf(directory: Path) -> dict[Path, bytes]:
    """Return the path and the content of the resolv.conf for the machine of `directory`."""
    content = reachable_resolvers(processes.text(str(RESOLV_CONF)))
    return {own_copy(directory, RESOLV_CONF): os.fsencode(content)}


def reachable_resolvers(resolv_conf: str) -> str:
    """Return a resolv.conf in which slirp4netns stands for the name servers that only the host can reach."""
    lines = resolv_conf.splitlines(keepends=True)
    for number, line in enumerate(lines):
        keyword, address, *_ = *line.split(), "", ""
        if keyword == "nameserver" and _is_only_for_host(address):
            lines[number] = f"nameserver {RESOLVER_V6 if ':' in address else RESOLVER_V4}\n"
    return "".join(lines)


def _is_only_for_host(address: str) -> bool:
    """Whether an address means the host itself, or names one of its interfaces, as `fe80::1%eth0` does."""
    return is_loopback(address) or address == "0.0.0.0" or "%" in address  # noqa: S104 (not to listen on)
