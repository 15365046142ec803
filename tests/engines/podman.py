"""A private Podman service, with its own storage, and its own network and mount name spaces. Needs root."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.engines.ready import wait_until_it_answers

PACKAGES = ("podman", "runc", "busybox-static", "catatonit")
READY_SECONDS = 60
# Podman's usual limits need CAP_SYS_RESOURCE, and its usual cgroups systemd. Test hosts lack both.
_SETTINGS = """\
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
netns = "none"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
"""


def probe_podman() -> str:
    """Return why there can be no private Podman here; empty when there can."""
    if os.geteuid():
        return "a private Podman needs root"
    return next(
        (f"{name} is not installed" for name in ("podman", "catatonit") if not shutil.which(name)), ""
    )


@contextmanager
def private_podman(
    home: Path, inside: Sequence[str] = ("unshare", "--net", "--mount"), hub: str = ""
) -> Iterator[str]:
    """Run the service with all its files in `home`, and give its address.

    `inside` isolates it. `hub` is the address of a registry that stands in for Docker Hub.
    """
    address, settings = f"unix://{home}/podman.sock", home / "containers.conf"
    settings.write_text(_SETTINGS, encoding="utf-8")
    places = [f"--{name}={home}/{name}" for name in ("root", "runroot", "tmpdir")]
    command = ["podman", *places, "--storage-driver=vfs", "system", "service", "--time=0", address]
    registries = home / "registries.conf"
    rows = ['location = "127.0.0.1:5000"', *([f'prefix = "docker.io"\nlocation = "{hub}"'] if hub else [])]
    registries.write_text(
        "".join(f"[[registry]]\n{row}\ninsecure = true\n" for row in rows), encoding="utf-8"
    )
    environment = {
        **os.environ,
        "TMPDIR": str(home),  # it leaves a copy of each image that it loads
        "CONTAINERS_CONF": str(settings),
        "CONTAINERS_REGISTRIES_CONF": str(registries),
    }
    with (
        (home / "log").open("wb") as log,
        # After an OOM kill, conmon leaves a file in its working directory.
        subprocess.Popen([*inside, *command], env=environment, stderr=log, cwd=home) as service,
    ):
        try:
            wait_until_it_answers(
                ["podman", "--url", address, "version"], service, home / "log", READY_SECONDS
            )
            yield address
        finally:
            service.terminate()
