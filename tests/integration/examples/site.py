"""Real factories on this host that run examples of `conf/examples/`, and the servers that these need."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Self

from tests.engines.workers import WORKERS
from tools.space.space import CHECKOUT, Member, Space
from tools.waiting import until
from vacnet.api.answers import StopOrder
from vacnet.api.space import MachineState

EXAMPLES = CHECKOUT / "conf" / "examples"
PATIENCE_SECONDS = 120.0

Changes = Mapping[str, str]
"""What stands in an example, and what this host has in its place."""


class Site:
    """At the end of a `with`, its factories, machines, servers and files are gone."""

    def __init__(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="vn-"))
        self.directory.chmod(0o711)
        self.factories: tuple[Member, ...] = ()
        self.cleanup = ExitStack()
        self.cleanup.callback(shutil.rmtree, self.directory)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    def copy(
        self, example: str, changes: Changes, settings: str = "vacnet.toml", source: Path = EXAMPLES
    ) -> str:
        """Copy an example's folder into `directory` with the changes, and return its settings.

        /etc/vacnet/examples and /opt/workers are always replaced. A change that fits nowhere is an error.
        """
        texts = {file.name: file.read_text() for file in (source / example).iterdir() if file.is_file()}
        assert [old for old in changes if not any(old in text for text in texts.values())] == []
        usual = {"/etc/vacnet/examples": str(self.directory), "/opt/workers": str(WORKERS)}
        home = self.directory / example
        home.mkdir(exist_ok=True)
        for name, text in texts.items():
            (home / name).write_text(_changed(text, {**changes, **usual}))
            (home / name).chmod(0o755)
        return (home / settings).read_text()

    def start(self, settings: str, factories: int = 1, processors: int = 4) -> None:
        """Start factories with these settings, and wait until they see each other."""
        name = f"x{time.time_ns() // 1000}"
        space = Space.make(
            self.directory / "s", factories, name=name, processors=processors, fragment=settings
        )
        self.factories = self.cleanup.enter_context(space).members
        space.start()

    def serve(self, *words: str | Path, port: int, **options: Any) -> None:
        """Run a server until the end, and wait until it listens on loopback; `options` are for `Popen`."""
        log = self.directory / f"{Path(words[0]).name}-{port}.log"
        with log.open("ab") as file:
            server = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=file, stderr=file, **options)
        self.cleanup.enter_context(server)
        self.cleanup.callback(server.terminate)

        def listens() -> bool:
            assert server.poll() is None, log.read_text()
            with socket.socket() as client:
                return client.connect_ex(("127.0.0.1", port)) == 0

        self.wait(listens, f"{words[0]} listens")

    def machines(self, target: str = "") -> list[MachineState]:
        """Return the machines of all factories, also those that have ended, oldest first."""
        found = (one for factory in self.factories for one in factory.client().machines(ended=1000).machines)
        return sorted((one for one in found if target in {"", one.target}), key=lambda one: one.created)

    def stop(self, machine: MachineState) -> None:
        """Stop a machine, as `vacnet machine stop` does."""
        factory = next(one for one in self.factories if one.name == machine.factory)
        factory.client().stop(machine.id, StopOrder(reason="a test"))

    def kill(self, machine: MachineState) -> None:
        """Kill the processes of a machine without warning."""
        mark = f"JOBOUTPUTS={machine.directory}/".encode()
        for file in Path("/proc").glob("[0-9]*/environ"):
            with suppress(OSError):  # a process has ended meanwhile
                if mark in file.read_bytes():
                    os.kill(int(file.parent.name), signal.SIGKILL)

    def codes(self) -> list[str]:
        """Return the codes with which machines have ended, oldest first."""
        return [one.message[:3] for one in self.machines() if one.outcome]

    def wait(self, condition: Callable[[], object], what: str, *, extra_seconds: float = 0) -> float:
        """Wait for a condition and return the seconds; a failure has the last words of the machines."""
        try:
            return until(lambda: bool(condition()), PATIENCE_SECONDS + extra_seconds, what)
        except TimeoutError as error:
            for factory in self.factories:
                error.add_note(factory.last_words())
                for log in sorted(factory.state.glob("machines/*/console.log"))[-3:]:
                    error.add_note(f"{log}:\n{log.read_text(errors='replace')[-1500:]}")
            raise


def _changed(text: str, changes: Changes) -> str:
    for old, new in changes.items():
        text = text.replace(old, new)
    return text
