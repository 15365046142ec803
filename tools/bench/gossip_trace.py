"""`python -m tools.bench.gossip_trace CONFIG`: `vacnet run` that also writes down when it knew what.

The file `gossip-trace` beside the directory of its settings gets lines of `kind factory version now`, with
`now` on CLOCK_BOOTTIME, which all processes of a host share:

- `sent`: a row of this factory that others wait for has changed, at this version;
- `received`: this factory has another's rows up to a version;
- `live`: this factory sees another live for the first time (no version).
"""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path
from typing import Any, NamedTuple

from vacnet.agent.agent import Agent
from vacnet.factory import factory as wiring
from vacnet.factory.daemon import run_factory
from vacnet.factory.host import boot_seconds
from vacnet.gossip.broadcast import is_urgent
from vacnet.gossip.core import FactoryLive, GossipEvent, RowsChanged
from vacnet.gossip.rows import TargetRow
from vacnet.host.settings import RunOptions

FILE = "gossip-trace"


class Line(NamedTuple):
    """One line of a trace."""

    kind: str
    factory: str
    version: int
    now: float


def read_trace(directory: Path, kind: str) -> list[Line]:
    """Return the lines of a kind that the factory of a directory has written so far."""
    path = directory / FILE
    rows = path.read_text(encoding="utf-8").splitlines() if path.exists() else ()
    lines = (
        Line(word, factory, int(version), float(now)) for word, factory, version, now in map(str.split, rows)
    )
    return [line for line in lines if line.kind == kind]


class TracingAgent(Agent):
    """An agent that writes a trace."""

    _file = -1

    def __init__(self, *arguments: Any, **options: Any) -> None:
        """Read the events of gossip before the agent does."""
        super().__init__(*arguments, **options)
        take_events = self.gossip.events

        def traced() -> list[GossipEvent]:
            events = take_events()
            for event in events:
                if isinstance(event, RowsChanged):
                    self._write("received", event.factory, self.gossip.table.factories[event.factory].version)
                elif isinstance(event, FactoryLive):
                    self._write("live", event.factory, 0)
            return events

        gossip: Any = self.gossip
        gossip.events = traced

    def _publish(self, now: float) -> None:
        before: dict[str, TargetRow] = dict(self.gossip.table.me.targets)
        super()._publish(now)
        me = self.gossip.table.me
        if any(is_urgent(before.get(name), row, me.name) for name, row in me.targets.items()):
            self._write("sent", self.settings.factory, me.version)

    def _write(self, kind: str, factory: str, version: int) -> None:
        os.write(self._file, f"{kind} {factory} {version} {boot_seconds():.6f}\n".encode())


def main(kind: type[TracingAgent] = TracingAgent) -> int:
    """Run the factory of the settings named on the command line, with this kind of agent."""
    config = Path(sys.argv[-1])
    TracingAgent._file = os.open(config.parent / FILE, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)  # noqa: SLF001
    module: Any = wiring
    module.Agent = kind
    return asyncio.run(run_factory(RunOptions(config=config)))


if __name__ == "__main__":
    sys.exit(main())
