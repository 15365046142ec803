"""What `run` needs from a machine on any engine, and the spec of such a machine."""

from __future__ import annotations

import os
import signal
import time
import uuid
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Protocol

import msgspec
from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.decide.placement import GB
from vacnet.machines.driver import MachineStatus
from vacnet.machines.spec import HostIdentity, Spec

OWNER = "vacnet-exec"
"""Stands for the factory in labels and in the paths of cgroups."""
SHELL = ("/bin/sh", "-c", "command -v bash >/dev/null && exec bash; exec /bin/sh")

Output = Iterator[tuple[int, bytes]]
"""Pieces of output, each with the number of its stream: 1 or 2. Waits until there is more."""


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """What the caller wants to run."""

    target: str
    command: Sequence[str]
    """Empty for a shell."""
    uses_entrypoint: bool
    has_terminal: bool


class AttachedMachine(Protocol):
    """A machine whose input and output we hold."""

    async def launch(self, spec: Spec) -> Sequence[Output]:
        """Start it. Raises `UnavailableError`, after which it can be tried again, or `StartFailedError`."""

    def write(self, data: bytes) -> None:
        """Give it input; no data ends the input. May block, and raises `OSError` if it takes no more."""

    async def resize(self, size: os.terminal_size) -> None:
        """Set the size of its terminal."""

    async def send(self, number: signal.Signals) -> None:
        """Send a signal to its command."""

    async def wait(self) -> MachineStatus:
        """Return how it has ended."""

    async def close(self) -> None:
        """Stop starting or watching it. `place` ends it."""


def build_spec(target: Target, request: Request, host: HostIdentity, directory: Path) -> Spec:
    """Return the spec of the target's smallest worker, with the caller's command in place of its own."""
    now = int(time.time())
    processors = target.min_processors
    terminal = {"TERM": _literal(os.environ.get("TERM") or "xterm")} if request.has_terminal else {}
    return Spec(
        id=directory.name,
        uuid=str(uuid.uuid4()),
        name=directory.name + host.domain,
        number=0,
        factory=host.factory,
        labelled=OWNER,
        space=host.space,
        target=replace(
            target,
            entrypoint=target.entrypoint if request.uses_entrypoint else None,
            command=tuple(map(_literal, request.command or SHELL)),
            environment={**terminal, **target.environment},
        ),
        processors=processors,
        memory_bytes=processors * target.memory_bytes_per_processor,
        disk_bytes=processors * target.disk_gb_per_processor * GB,
        directory=directory,
        created_wall=now,
        deadline_at=time.clock_gettime(time.CLOCK_BOOTTIME) + target.max_wallclock_seconds,
        deadline_wall=now + target.max_wallclock_seconds,
        ticket_number=0,
        window_number=0,
        window_opener="",
        gpus=tuple(range(target.gpus)),
    )


def _literal(word: str) -> str:
    """Keep variables from being filled in: the caller's shell has done that, and `sh -c` will do it again."""
    return word.replace("$", "$$")
