"""What the demo's machines are: processes of this host, or containers of the Docker engine that answers.

Containers get an image made of this host's own programs, so that they need no registry and no download. Their
space has a name of its own, because a killed demo may have left containers on the engine.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
import shutil
import stat
import subprocess
import sys
import sysconfig
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from ipaddress import ip_network
from pathlib import Path
from types import MappingProxyType

import structlog
from docker import APIClient
from docker.errors import DockerException

from tools.demo.server import FILES_PYTHON
from tools.engine import UNIX, USUAL_DOCKER, pack
from vacnet.config.sections import DockerSettings
from vacnet.drivers.docker.driver import DockerDriver
from vacnet.machines.environment import SYSTEM_PATH

LOOPBACK = "127.0.0.1"
IMAGE = "vacnet-demo"
NETWORK = "bridge"
"""Where an engine puts containers by default."""
TIMEOUT_SECONDS = 60


class ModelError(Exception):
    """This host cannot make machines of a model; the text says why and what to do."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """The settings of the demo that depend on the model."""

    space: str
    """Name of the space."""
    address: str
    """The address at which machines reach this host; the server listens there."""
    pipe: str
    """Lines of `[pipes.demo]` that make its machines of the model."""
    settings: str = ""
    """Further sections."""
    python: str = FILES_PYTHON
    """The command that runs Python in a machine."""
    patience: float = 1.0
    """How many times longer than a process a machine takes to start and end."""


@contextmanager
def _processes(_directory: Path) -> Iterator[Site]:
    site = Site(space="demo", address=LOOPBACK, pipe='allow_machine_models = ["process"]')
    if not shutil.which("python3", path=SYSTEM_PATH):
        # The only Python is the user's own, usually in a home directory, which the sandbox would hide.
        site = replace(site, python=_own_python(), settings='[targets.demo-mandelbrot]\nsandbox = "none"')
    yield site


def _own_python() -> str:
    python = Path(sys.executable).resolve()
    if os.geteuid() == 0 and not all(folder.stat().st_mode & stat.S_IXOTH for folder in python.parents):
        raise ModelError(
            f"root's machines run as the user nobody, who cannot reach {python}: run the demo as another "
            "user, or install your distribution's python3"
        )
    return str(python)


_PIPE = """\
allow_machine_models = ["docker"]
machine_model = "docker"
root_image = "{image}"\
"""
_SETTINGS = """
[runtimes.docker]
socket = "{socket}"
pull_policy = "never"
stop_grace_seconds = 1
"""


@contextmanager
def _containers(directory: Path) -> Iterator[Site]:
    socket = os.environ.get("DOCKER_HOST", USUAL_DOCKER)
    if not socket.startswith(UNIX):
        raise ModelError(f"DOCKER_HOST is {socket}: factories use an engine of their own host, by {UNIX}PATH")
    if problem := asyncio.run(_probe(DockerDriver(DockerSettings(socket=socket), directory, IMAGE))):
        raise ModelError(f"{problem}. If it is elsewhere, set DOCKER_HOST={UNIX}PATH")
    api = APIClient(base_url=socket, version="auto", timeout=TIMEOUT_SECONDS)
    tag = str(os.getpid())
    image = f"{IMAGE}:{tag}"
    try:
        address = _gateway(api)
        api.import_image_from_data(_archive(), repository=IMAGE, tag=tag)
        yield Site(
            space=f"demo{tag}",
            address=address,
            pipe=_PIPE.format(image=image),
            settings=_SETTINGS.format(socket=socket),
            patience=2.0,
        )
    except DockerException as error:
        raise ModelError(f"the engine at {socket} failed: {error}") from error
    finally:
        _remove(api, image)


async def _probe(driver: DockerDriver) -> str:
    """Return why the engine cannot be used, as a factory would report it."""
    # The terminal belongs to the table.
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    try:
        return str(await driver.probe() or "")
    finally:
        await driver.close()


def _gateway(api: APIClient) -> str:
    """Return the address of this host in the engine's default network."""
    networks = [network for network in api.networks(names=[NETWORK]) if network["Name"] == NETWORK]
    configs = [config for network in networks for config in (network.get("IPAM") or {}).get("Config") or ()]
    if not configs:
        raise ModelError(
            f"the engine has no network {NETWORK!r}, by which containers would reach the demo's queue: it "
            "was started without (bridge=none), or is Podman's"
        )
    return str(configs[0].get("Gateway") or next(ip_network(configs[0]["Subnet"]).hosts()))


def _remove(api: APIClient, image: str) -> None:
    """Remove the image, or say that it may be left."""
    try:
        if api.images(image, quiet=True):
            api.remove_image(image, force=True)
    except (DockerException, OSError) as error:
        sys.stderr.write(f"demo: the image {image} may be left on the engine: {error}\n")
    finally:
        api.close()


MODELS: Mapping[str, Callable[[Path], AbstractContextManager[Site]]] = MappingProxyType(
    {"process": _processes, "docker": _containers}
)
"""The function that prepares each model, given the demo's own directory."""

# --- the image ----------------------------------------------------------------------------------------

PROGRAMS = ("bin/sh", "bin/sleep", "usr/bin/env")
"""The paths that payloads use. They also need Python with its standard library."""
FOLDERS = ("bin", "dev", "etc", "proc", "root", "sys", "tmp", "usr", "usr/bin", "var")
LEFT_OUT = re.compile(
    r"(^|/)(site-packages|dist-packages|test|tests|idlelib|tkinter|turtledemo|ensurepip|lib2to3|config-.*)(/|$)"
    r"|\.opt-\d\.pyc$|\.a$|lib-dynload/_(tkinter|test)"
)
"""Parts of the standard library that no payload imports: two thirds of its size."""


def _archive() -> bytes:
    """Return the image's root file system."""
    python = Path(sys.executable).resolve()
    library = Path(sysconfig.get_path("stdlib")).resolve()  # Python looks for it beside its own file
    try:
        programs = {name: _program(Path(name).name) for name in PROGRAMS}
        modules = [path for path in library.glob("lib-dynload/*.so") if not LEFT_OUT.search(str(path))]
        paths = [python, library, *_libraries([*programs.values(), python, *modules])]
        files = [*programs.items(), *((str(path).removeprefix("/"), path) for path in paths)]
        usual = Path("/usr/bin/python3")
        links = {} if python == usual else {str(usual).removeprefix("/"): str(python)}
        return pack(FOLDERS, links, files, keep=lambda name: not LEFT_OUT.search(name))
    except OSError as error:
        raise ModelError(f"the demo's image is made of this host's own programs: {error}") from error


def _program(name: str) -> Path:
    found = shutil.which(name)
    if found is None:
        raise FileNotFoundError(f"this host has no program {name}")
    return Path(found)


def _libraries(programs: Sequence[Path]) -> list[Path]:
    """Return the shared libraries of programs, by ldd(1)."""
    listed = subprocess.run(["ldd", *programs], capture_output=True, encoding="utf-8", check=False).stdout
    return sorted({Path(path) for path in re.findall(r"(/\S+) \(0x", listed)})
