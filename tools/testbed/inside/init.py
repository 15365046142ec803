"""`python -m tools.testbed.inside.init DIRECTORY`: the first process of a node, as init is of a host.

It makes the node fit for an engine (cgroups, mounts, network card) and starts engine and factory, a second
after their end again. It reaps every orphan of its process name space. How far it has come is told by files
below `run`.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import FrameType

import msgspec
from docker import APIClient

from tools.engine import CGROUPS, TINY_IMAGE, USUAL_DOCKER, import_tiny_image, probe_docker
from tools.space.space import CHECKOUT, COMMAND
from tools.testbed.inside import host
from tools.testbed.inside.host import HostConfig
from tools.testbed.network import CARD
from tools.waiting import until

FILE = "node.json"
BOOTED = "booted"
"""A file below `run`: the engine works, and all services have been started."""
CARD_SECONDS = 30.0
ENGINE_SECONDS = 60.0
RESTART_SECONDS = 1.0
STOP_SECONDS = 10.0
ENGINE_LEFTOVERS = (Path("/var/run/docker.pid"), Path("/var/run/docker/containerd/containerd.pid"))
"""Files of an engine that was killed; with them the next one waits for a process that is gone."""


class InitConfig(msgspec.Struct, frozen=True, kw_only=True):
    """What the testbed tells the first process of a node, in `node.json` of its directory."""

    directory: str
    host_name: str
    cgroup: str = ""
    """Where the engine keeps its containers; empty: the node has its own view of cgroups."""
    address: str = ""
    """For the network card, where no engine gave it one (name spaces)."""
    disk_mib: int = 0
    """Size of a disk in memory, where no engine mounted it (name spaces)."""
    environment: Mapping[str, str] = msgspec.field(default_factory=dict)
    """Further variables of its factory."""
    gateway: str = ""
    """The address that this computer has on the nodes' network (containers)."""
    host: HostConfig | None = None
    """For a node that runs the user's settings."""


def read_config(directory: Path) -> InitConfig:
    """Read the configuration of a node."""
    return msgspec.json.decode((directory / FILE).read_bytes(), type=InitConfig)


def write_config(config: InitConfig) -> None:
    """Write the configuration of a node."""
    Path(config.directory, FILE).write_bytes(msgspec.json.encode(config))


def prepare(config: InitConfig) -> None:
    """Make the node fit for an engine.

    Raises:
        subprocess.CalledProcessError: the node may not do that; the log has the words of the command.
    """
    directory = Path(config.directory)
    if config.address:
        _set_up_namespaces(config)
    else:
        _make_cgroups_writable()
        _close_way_out(config.gateway)
    for folder in ("disk/docker", "disk/vacnet"):
        (directory / folder).mkdir(parents=True, exist_ok=True)
    # Machines that run as another user have to pass through, but need not list.
    (directory / "disk/vacnet").chmod(0o711)
    if config.host:
        host.prepare(config.host, directory)


def _close_way_out(gateway: str) -> None:
    """Docker forwards nothing from an internal network, but lets it reach this computer's own ports."""
    _run("ip", "route", "flush", "exact", "0.0.0.0/0")
    _run("ip", "route", "add", "unreachable", gateway)


def _set_up_namespaces(config: InitConfig) -> None:
    """Make what a container has from the beginning: its own /run, disk and network card."""
    _run("mount", "-t", "tmpfs", "tmpfs", "/run")
    if config.disk_mib:
        _run("mount", "-t", "tmpfs", "-o", f"size={config.disk_mib}m", "tmpfs", f"{config.directory}/disk")
    devices = Path("/proc/self/net/dev")
    until(
        lambda: devices.exists() and f"{CARD}:" in devices.read_text(encoding="utf-8"),
        CARD_SECONDS,
        "there is a card",
    )
    _run("ip", "address", "add", f"{config.address}/24", "dev", CARD)
    for device in ("lo", CARD):
        _run("ip", "link", "set", device, "up")


def _make_cgroups_writable() -> None:
    """Remount the container's own view of cgroups; version 2 wants its root empty of processes."""
    version_2 = (CGROUPS / "cgroup.controllers").exists()
    for mounted in (CGROUPS,) if version_2 else CGROUPS.iterdir():
        if mounted.is_dir() and not mounted.is_symlink():
            _run("mount", "-o", "remount,rw,bind", str(mounted))
    if not version_2:
        return
    (CGROUPS / "first").mkdir(exist_ok=True)
    for pid in (CGROUPS / "cgroup.procs").read_text(encoding="utf-8").split():
        with suppress(OSError):
            (CGROUPS / "first" / "cgroup.procs").write_text(pid, encoding="utf-8")
    for controller in (CGROUPS / "cgroup.controllers").read_text(encoding="utf-8").split():
        with suppress(OSError):
            (CGROUPS / "cgroup.subtree_control").write_text(f"+{controller}", encoding="utf-8")


def _run(*command: str) -> None:
    subprocess.run(command, check=True)


class Init:
    """The services of a node."""

    def __init__(self, config: InitConfig) -> None:
        """Start nothing yet."""
        self._config = config
        self._directory = Path(config.directory)
        self._services = {"engine": self.start_engine, "factory": self.start_factory}
        self._running: dict[int, str] = {}
        self._stopping = False

    def start_engine(self) -> None:
        """Start the engine."""
        for path in ENGINE_LEFTOVERS:
            path.unlink(missing_ok=True)
        places = [f"--data-root={self._directory}/disk/docker", "--bip=10.200.0.1/24"]
        group = [f"--cgroup-parent={self._config.cgroup}"] if self._config.cgroup else []
        self._start("engine", ["dockerd", *places, *group], {})

    def check_engine(self) -> None:
        """Wait until the engine answers, give it the machines' image, and have it run a container."""
        until(lambda: not probe_docker(), ENGINE_SECONDS, "the engine answers")
        api = APIClient(base_url=USUAL_DOCKER, version="auto")
        image = TINY_IMAGE if api.images(TINY_IMAGE) else import_tiny_image(api)
        container = api.create_container(image, ["true"])["Id"]
        api.start(container)
        if api.wait(container)["StatusCode"]:
            raise OSError("the engine runs no container")
        api.remove_container(container)
        api.close()

    def start_host_services(self) -> None:
        """Start what a node of the user's site has besides."""
        for name, command in host.services(self._config.host) if self._config.host else ():
            self._services[name] = partial(self._start, name, command, {})
            self._services[name]()

    def start_factory(self) -> None:
        """Start the factory, of the release that is chosen, else of this checkout.

        A release is a directory of modules, or the program of an installed package.
        """
        chosen = self._directory / "release"
        release = chosen.read_text(encoding="utf-8") if chosen.exists() else str(CHECKOUT)
        is_program = Path(release).is_file()
        command = (release, "run", "--config") if is_program else COMMAND
        environment = {**({} if is_program else {"PYTHONPATH": release}), **self._config.environment}
        if self._config.host:
            self._start("factory", [*host.WHEN_STARTED, *command, host.CONFIG], environment)
        else:
            self._start("factory", [*command, f"{self._directory}/config"], environment)

    def _start(self, name: str, command: Sequence[str], environment: Mapping[str, str]) -> None:
        with (self._directory / "log" / name).open("ab") as log:
            child = subprocess.Popen(
                command,
                cwd="/",
                env={**os.environ, **environment},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._running[child.pid] = name
        (self._directory / "run" / f"{name}.pid").write_text(str(child.pid), encoding="utf-8")
        child.returncode = 0  # `serve` reaps it: Popen must not wait for it too

    def serve(self) -> None:
        """Reap processes and start services again, until told to end."""
        signal.signal(signal.SIGTERM, self._stop)
        while not self._stopping:
            with suppress(ChildProcessError):
                name = self._running.pop(os.wait()[0], "")
                if name and not self._stopping:
                    print(f"{name} ended and is started again", flush=True)
                    time.sleep(RESTART_SECONDS)
                    self._services[name]()

    def _stop(self, _number: int, _frame: FrameType | None) -> None:
        """End the factory, which says goodbye, and go: what is left ends with the name space."""
        self._stopping = True
        pids = [pid for pid, name in self._running.items() if name == "factory"]
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        with suppress(TimeoutError):
            until(lambda: all(map(reap, pids)), STOP_SECONDS, "it ends")
        raise SystemExit(0)


def reap(pid: int) -> bool:
    """Reap a child if it has ended, and tell whether it is gone."""
    try:
        return os.waitpid(pid, os.WNOHANG)[0] == pid
    except ChildProcessError:
        return True


def main(arguments: Sequence[str]) -> None:
    """Run the node of a directory."""
    config = read_config(Path(arguments[0]))
    with Path(config.directory, "log", "node").open("ab") as log:
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    socket.sethostname(config.host_name)
    prepare(config)
    init = Init(config)
    init.start_host_services()
    init.start_engine()
    init.check_engine()
    init.start_factory()
    Path(config.directory, "run", BOOTED).touch()
    init.serve()


if __name__ == "__main__":
    main(sys.argv[1:])
