"""A space of factories on this host: its members and their processes.

A process is known by its number and start time and is never looked for by name. Only the first factory is in
the others' peers files, and its own file is empty: one line on one side is enough to bring a factory in.
"""

from __future__ import annotations

import asyncio
import errno
import os
import re
import secrets
import shutil
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from signal import SIGKILL, SIGTERM, Signals
from typing import Self

from tools.space import settings
from tools.space.factory import Factory
from tools.waiting import until
from vacnet import __version__
from vacnet.config.site import Settings
from vacnet.drivers.process import processes, system_calls
from vacnet.factory.drivers import AnyDriver, Drivers
from vacnet.fetch.fetcher import Fetcher
from vacnet.host.settings import RunOptions, find, read
from vacnet.machines.driver import UnavailableError

CHECKOUT = Path(__file__).parents[2]
_BUG = re.compile(rb"(decision\.failed|decision\.unexplained|record\.not-replayed).{0,4000}", re.DOTALL)
COMMAND = (sys.executable, "-c", "from vacnet.cli import main; main()", "run", "--config")
STOP_SECONDS = 15.0
"""A factory that is asked to stop finishes its writes and says goodbye: a second at most."""
PORTS = range(10_000, 32_768)
"""Linux gives higher ones to outgoing connections, which could take a port before its server binds it."""
READY_SECONDS = 60.0
"""A factory answers within a second or two; sixty of them on two cores take longer."""


def free_ports(count: int) -> list[int]:
    """Return different ports of loopback that are free for UDP (gossip) and for TCP (metrics)."""
    ports: list[int] = []
    with ExitStack() as sockets:  # all are held until the end, so that none comes twice
        while len(ports) < count:
            port = secrets.choice(PORTS)
            try:
                for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
                    sockets.enter_context(socket.socket(socket.AF_INET, kind)).bind(("127.0.0.1", port))
                ports.append(port)
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
    return ports


class SpaceError(Exception):
    """Something about a space cannot be done; the text says what is wrong and what to do."""


@dataclass
class Member(Factory):
    """A factory of a space, which is a process of this host."""

    port: int
    _child: subprocess.Popen[bytes] | None = field(default=None, repr=False)

    @property
    def log(self) -> Path:
        """Return its log, of all its processes."""
        return self.directory / "log"

    @property
    def pid(self) -> int:
        """Return the number of its last process; 0: there was none."""
        return self._process()[0]

    def start(self, command: Sequence[str] = COMMAND, environment: Mapping[str, str] | None = None) -> None:
        """Start it, unless it runs.

        Args:
            command: it is given the directory of the settings.
            environment: variables besides ours.
        """
        if self.running():
            return
        with self.log.open("ab") as log:
            self._child = subprocess.Popen(
                [*command, self.config],
                cwd=CHECKOUT,
                env={**os.environ, **(environment or {})},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        process = processes.find_process(self._child.pid)
        self._process_file.write_text(
            f"{self._child.pid} {process.start if process else 0}", encoding="utf-8"
        )

    @property
    def exit_code(self) -> int | None:
        """Return how the process that was started here ended; a signal is a negative number."""
        return self._child.returncode if self._child else None

    def running(self) -> bool:
        """Tell whether its process lives."""
        pid, start = self._process()
        process = processes.find_process(pid) if pid else None
        alive = process is not None and process.alive and process.start == start
        if self._child is not None and not alive:
            self._child.wait()
        return alive

    def stop(self) -> None:
        """Ask it to end, and kill it if it does not; its machines go on."""
        self._signal(SIGTERM)
        try:
            until(lambda: not self.running(), STOP_SECONDS, f"{self.name} stops")
        except TimeoutError:
            self.kill()

    def kill(self) -> None:
        """Kill it with SIGKILL, as a crash would; its machines go on."""
        self._signal(SIGKILL)
        until(lambda: not self.running(), STOP_SECONDS, f"{self.name} is gone")

    def last_words(self) -> str:
        """Return the end of its log, for a message of failure."""
        text = self.log.read_text(errors="replace", encoding="utf-8") if self.log.exists() else ""
        return "\n".join(text.splitlines()[-15:])

    @property
    def _process_file(self) -> Path:
        return self.directory / "process"

    def _process(self) -> tuple[int, int]:
        """Return number and start time of its last process; zeros: there was none."""
        try:
            pid, start = self._process_file.read_text(encoding="utf-8").split()
        except OSError:
            return 0, 0
        return int(pid), int(start)

    def _signal(self, number: Signals) -> None:
        pid, start = self._process()
        handle = processes.open_process(pid, start) if pid else None
        if handle is not None:
            try:
                system_calls.pidfd_send_signal(handle, number)
            finally:
                os.close(handle)


class Space:
    """Factories on this host; at the end of a `with` they are gone, with their machines and files."""

    def __init__(self, directory: Path, name: str, count: int) -> None:
        """Use `make` instead."""
        self.directory = directory
        self.name = name
        self.members = tuple(
            Member(number, f"factory{number}.{name}.example", directory / f"factory{number}", port)
            for number, port in enumerate(free_ports(count), start=1)
        )

    def __enter__(self) -> Self:
        """Start nothing: `start` does."""
        return self

    def __exit__(self, *_: object) -> None:
        """Leave nothing."""
        self.down()

    @classmethod
    def make(
        cls,
        directory: Path,
        count: int,
        *,
        name: str = "demo",
        processors: int = 4,
        fragment: str = "",
        encrypts: bool = False,
    ) -> Space:
        """Write the settings of a space of `count` factories into a directory; nothing is started.

        Args:
            directory: empty or missing; short, for the path of a Unix socket has at most 107 bytes.
            count: of factories.
            name: of the space.
            processors: of each factory; more than the host has is fine.
            fragment: TOML that all of them get beside their own settings.
            encrypts: whether their key does.
        """
        directory.mkdir(parents=True, exist_ok=True)
        directory.chmod(settings.DIRECTORY_MODE)
        space = cls(directory, name, count)
        key = secrets.token_bytes(32)
        first = space.member(1)
        for member in space.members:
            settings.write(
                member, space=name, key=key, port=member.port, processors=processors, encrypts=encrypts
            )
            peers = {} if member is first else {f"127.0.0.1:{first.port}": first.name}
            settings.write_peers(member.config, peers)
        space.settings("fragment", fragment)
        return space

    def member(self, number: int) -> Member:
        """Return a factory by its number, from 1."""
        return self.members[number - 1]

    def start(self) -> float:
        """Start all and `wait_whole`."""
        for member in self.members:
            member.start()
        return self.wait_whole()

    def wait_whole(self) -> float:
        """Wait until every factory sees all others live; return the seconds that took.

        Raises:
            SpaceError: one ended, or they do not meet in time; the text has its last words.
        """
        try:
            return until(self._whole, READY_SECONDS, "all factories see each other")
        except TimeoutError as error:
            raise SpaceError(f"{error}: see {self.directory}/factory*/log") from error

    def _whole(self) -> bool:
        for member in self.members:
            if not member.running():
                words = member.last_words()
                raise SpaceError(f"{member.name} ended while it started; its last words:\n{words}")
            if member.live() != len(self.members):
                return False
        return True

    def settings(self, name: str, fragment: str) -> None:
        """Give all factories a fragment of settings; those that run take it over by themselves."""
        for member in self.members:
            settings.add(member, name, fragment)

    def stop(self) -> None:
        """Stop all factories; their machines go on."""
        for member in self.members:
            member.stop()

    def down(self) -> int:
        """Stop all, end their machines, remove the directory; return how many machines still ran.

        Raises:
            SpaceError: a factory has outlived a bug, which no test may pass over.
        """
        self.stop()
        logs = (member.log.read_bytes() for member in self.members if member.log.exists())
        bugs = [found[0].decode(errors="replace") for log in logs if (found := _BUG.search(log))]
        running = sum(_end_machines(member) for member in self.members)
        shutil.rmtree(self.directory)
        if bugs:
            raise SpaceError("\n".join(bugs))
        return running


def _end_machines(member: Member) -> int:
    """End and forget every machine of a stopped factory, by its own drivers; return how many still ran."""
    found = read(find(RunOptions(config=member.config))).settings
    return asyncio.run(_end_on_all(found, member.name)) if found else 0  # without good settings it made none


async def _end_on_all(found: Settings, factory: str) -> int:
    fetcher = Fetcher(found.fetch, Path(found.state_directory), __version__)
    drivers = Drivers(lambda: found, factory, fetcher, lambda _event: None)
    try:
        return sum([await _end_on(driver, factory) for driver in drivers.all])
    finally:
        await drivers.close()
        await fetcher.close()


async def _end_on(driver: AnyDriver, factory: str) -> int:
    try:
        machines = await driver.list_machines()
        await asyncio.gather(*(driver.stop(machine, grace_seconds=0) for machine in machines))
        await asyncio.gather(*(driver.remove(machine) for machine in machines))
        return sum(status.running for status in machines.values())
    except UnavailableError as error:
        sys.stderr.write(f"space: machines of {factory} may be left: {error}\n")
        return 0
