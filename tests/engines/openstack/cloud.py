"""Runs the tests' OpenStack in name spaces of its own. Needs root.

Its only link is a veth pair to this host, which forwards nothing from it. The addresses are fixed, so a host
has one such cloud, and runs of the tests share it: each test has a project of its own.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.engines.openstack import api
from tests.engines.openstack.configuration import API_ADDRESS, FACTORY_ADDRESS, PASSWORD, configure
from tests.engines.openstack.root import is_unpacked, unpack

HOME = Path("/var/cache/vacnet-tests")
ROOT = HOME / "openstack"
"""It stays, as a package does: 1.5 GB. The services' logs are in its folder `logs`."""
READY_SECONDS = 900
_LINK = "vacnet-cloud"
_ENTER = """
echo unshared >&2
exec >"$0/logs/init" 2>&1
read -r linked
cd "$0"
mount --rbind /dev dev
for place in dev/shm run; do mount -t tmpfs tmpfs $place; done
mount -t proc proc proc
mount -t sysfs sysfs sys
exec env -i "$(command -v chroot)" . /bin/bash /opt/cloud/init.sh "$@"
"""


def probe_openstack() -> str:
    """Return why tests cannot have an OpenStack; empty when they can."""
    if os.geteuid() != 0:
        return "an OpenStack of the tests' own takes root"
    return "" if is_unpacked(ROOT) else f"OpenStack is not unpacked in {ROOT}: ENGINES=install does it"


@contextmanager
def unpacked_openstack(_directory: Path) -> Iterator[Mapping[str, str]]:
    """Unpack it, unless another run of the tests has just done so."""
    with _lock("start", fcntl.LOCK_EX):
        unpack(ROOT)
    yield {}


@contextmanager
def running() -> Iterator[None]:
    """Have the cloud for as long as a block runs. Whoever started it ends it, after its last user.

    Raises:
        OSError: it did not start.
    """
    with ExitStack() as stack:
        with _lock("start", fcntl.LOCK_EX):
            if not Path("/sys/class/net", _LINK).exists():
                unpack(ROOT)
                _start(stack)
                stack.callback(_wait_for_users)
            stack.enter_context(_lock("use", fcntl.LOCK_SH))
        yield


@contextmanager
def _lock(name: str, kind: int) -> Iterator[None]:
    HOME.mkdir(parents=True, exist_ok=True)
    with (HOME / f"openstack-{name}.lock").open("a", encoding="utf-8") as file:
        fcntl.flock(file, kind)
        yield


def _wait_for_users() -> None:
    with _lock("use", fcntl.LOCK_EX):
        pass


def _start(stack: ExitStack) -> None:
    configure(ROOT)
    shutil.copytree(Path(__file__).with_name("inside"), ROOT / "opt/cloud", dirs_exist_ok=True)
    (ROOT / "logs").mkdir(exist_ok=True)
    spaces = ["unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--kill-child"]
    script = ["sh", "-ec", _ENTER, str(ROOT)]
    words = ["setpriv", "--pdeathsig", "KILL", *spaces, *script, API_ADDRESS, PASSWORD]
    cloud = stack.enter_context(
        subprocess.Popen(words, stdin=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True)
    )
    stack.callback(cloud.kill)
    assert cloud.stdin is not None
    assert cloud.stderr is not None
    if (said := cloud.stderr.readline()) != b"unshared\n":
        raise OSError(f"no name spaces for OpenStack: {said.decode(errors='replace')}")
    _link(cloud.pid, stack)
    os.write(cloud.stdin.fileno(), b"linked\n")
    end = time.monotonic() + READY_SECONDS
    while not api.has_its_hosts():
        if cloud.poll() is not None or time.monotonic() > end:
            raise OSError(f"OpenStack did not start: see {ROOT}/logs")
        time.sleep(2)  # polls until the deadline: OpenStack does not announce that its hosts are up
    api.furnish()


def _link(pid: int, stack: ExitStack) -> None:
    _ip("link", "add", _LINK, "type", "veth", "peer", "name", "uplink", "netns", str(pid))
    stack.callback(subprocess.run, ["ip", "link", "delete", _LINK], capture_output=True, check=False)
    Path(f"/proc/sys/net/ipv4/conf/{_LINK}/forwarding").write_text("0", encoding="utf-8")
    _ip("address", "add", f"{FACTORY_ADDRESS}/24", "dev", _LINK)
    _ip("link", "set", _LINK, "addrgenmode", "none")
    _ip("link", "set", _LINK, "up")


def _ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True)
