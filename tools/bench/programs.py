"""Other people's programs that benchmarks run: installing them, and keeping them off the host's network."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from pathlib import Path

import psutil

from tests.engines.bring import missing
from tests.engines.loopback import only_loopback
from tests.engines.packages import install
from tests.engines.table import ENGINES, wanted

_DAEMONS = {
    "docker": (("dockerd", "busybox"), ENGINES["docker"].packages),
    "libvirt": (("libvirtd", "qemu-system-x86_64", "dnsmasq"), ENGINES["libvirt"].packages),
    "serf": (("serf", "ip"), ("serf", "iproute2")),
}
"""Commands and packages of what benchmarks start themselves, so that nothing has to answer beforehand."""
_WITH_OWN_NETWORK = {"docker", "libvirt"}


def why_missing(name: str) -> str:
    """Return why a benchmark cannot use a program; empty when it can."""
    if name not in _DAEMONS:
        return ENGINES[name].probe()
    if os.geteuid() != 0:
        return f"{name} runs in a network name space of its own, which takes root"
    commands, _ = _DAEMONS[name]
    found = all(shutil.which(command, path=f"{os.environ['PATH']}:/usr/sbin") for command in commands)
    return "" if found else f"{name} is not installed: ENGINES=install does it"


@contextmanager
def prepared(names: Sequence[str]) -> Iterator[None]:
    """Install the missing programs if that is wanted; then, as root, leave the host's network.

    Raises:
        OSError: one cannot be installed, or there is no network name space.
    """
    for name in names:
        if wanted() and why_missing(name) and (problem := _install(name) or why_missing(name)):
            raise OSError(problem)
    with only_loopback() if os.geteuid() == 0 and set(names) - _WITH_OWN_NETWORK else nullcontext():
        yield


def require_only_loopback(program: str) -> None:
    """Check that a program could not reach a name server or a cloud's metadata.

    Raises:
        OSError: there is a network besides loopback.
    """
    if any(device.isup for name, device in psutil.net_if_stats().items() if name != "lo"):
        raise OSError(f"{program} is run only in a network name space that has nothing but loopback")


def _install(name: str) -> str:
    if name in _DAEMONS:
        _, packages = _DAEMONS[name]
        return install(packages)
    engine = ENGINES[name]
    if engine.on_demand:
        return missing(name)
    if (problem := install(engine.packages)) or engine.start is None:
        return problem
    with tempfile.TemporaryDirectory(prefix="vn") as directory, engine.start(Path(directory)):
        return ""  # what it has unpacked stays
