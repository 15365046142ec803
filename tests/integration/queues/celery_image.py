"""An image of the Celery application, as its authors would build it, in a Docker engine of the test's own."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterable
from pathlib import Path

from docker import APIClient

from tests.engines.dockerd import Daemon
from tests.engines.network_of import network_of
from tests.engines.workers import WORKERS
from tests.integration.examples.site import Site
from tools.engine import BUSYBOX, TINY_FOLDERS, pack

HOST_ADDRESS = "192.0.2.1"
"""Where containers reach the host."""
IMAGE = "shop:1.4"
_UNUSED = re.compile(r"/(buildbot\w*|dask|distributed|twisted|sqlalchemy|pip|tests?|config-3[^/]*)$")


def start_empty_engine(site: Site) -> str:
    """Start the engine, and stay in its network until the site ends; return its address."""
    home = site.directory / "docker"
    home.mkdir()
    daemon = Daemon(home, [f"--bip={HOST_ADDRESS}/24"])
    site.cleanup.callback(daemon.close)
    daemon.start()
    site.cleanup.enter_context(network_of(daemon.pid))
    return daemon.address


def start_engine(site: Site) -> str:
    """Like `start_empty_engine`, but with the image."""
    address = start_empty_engine(site)
    dockerfile = [
        f"ENV PATH={WORKERS}/bin:/bin",
        "WORKDIR /app",
        "USER 65534",
        "CMD celery -A celery_app worker --concurrency 1",
    ]
    with APIClient(address) as api:
        api.import_image_from_data(
            files(more=[("app", Path(__file__).with_name("apps"))]), *IMAGE.split(":"), changes=dockerfile
        )
    return address


def files(of_host: Iterable[Path] = (), more: Iterable[tuple[str, Path]] = ()) -> bytes:
    """Pack the workers' environment with the Python of this host, because no registry can be reached.

    `of_host` keep their paths in the image, and each of `more` has its path there.
    """
    python = (WORKERS / "bin/python").resolve()
    library = Path("/usr/lib") / python.name
    linked = subprocess.check_output(["ldd", python, *library.glob("lib-dynload/*.so")], encoding="utf-8")
    paths = {WORKERS, library, python, Path("/usr/share/zoneinfo/UTC"), *of_host}
    paths |= set(map(Path, re.findall(r"(/\S+) \(0x", linked)))
    named = [*((str(path).lstrip("/"), path) for path in paths), *more, ("bin/sh", BUSYBOX)]
    return pack(TINY_FOLDERS, {}, named, keep=lambda name: not _UNUSED.search(name))
