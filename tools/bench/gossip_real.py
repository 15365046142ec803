"""How soon real factories on this host meet, and know a change at one of them, beside as many Serf agents.

Every factory is a real `vacnet run` that writes a trace, with a target that never has work: the space probes
it once in a window, so claims, tickets and windows change at one factory after the other, each a row that
others wait for. A change is timed from when its factory knew it to when the last of the others did, and so is
an event of Serf's.
"""

from __future__ import annotations

import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tools.bench.figure import Figure, quantiles
from tools.bench.gossip_trace import Line, read_trace
from tools.bench.serf import Agents
from tools.space import Space
from tools.waiting import until
from vacnet.factory.host import boot_seconds

FACTORIES = 20
STARTS = 3
RATIO_MAX = 1.0
"""To Serf."""
PAUSE_SECONDS = 0.5
PATIENCE_SECONDS = 240.0
COMMAND = (sys.executable, "-m", "tools.bench.gossip_trace")

_SCRIPT = """\
#!/bin/sh
echo "300 no work" >"$JOBOUTPUTS/shutdown_message"
"""
_SETTINGS = """
[targets.idle]
target_share = 1
machine_model = "process"
user_data = "{program}"
backoff_seconds = 2
backoff_max_seconds = 2
fizzle_seconds = 60
memory_per_processor = "64 MiB"
"""


def measure(seconds: float) -> Iterator[Figure]:
    """Measure starts by turns, then changes for so many seconds."""
    own, floor = [], []
    for _ in range(STARTS):
        with Agents(FACTORIES, "lan") as agents:
            floor += agents.meet()
        with _space() as space:
            own.append(_meet(space))
    how = f"{FACTORIES} on this host, {STARTS} times by turns with Serf"
    yield from quantiles("from no process to full membership: ", own, floor, "s", how, {"median": None})
    with _space() as space:
        _meet(space)
        with Agents(FACTORIES, "local") as agents:
            agents.meet()
            yield from _changes(space, agents, seconds)


def write_idle(directory: Path) -> Path:
    """Write the program of machines that find no work, and return its path."""
    program = directory / "nothing"
    program.write_text(_SCRIPT, encoding="utf-8")
    program.chmod(0o755)
    return program


@contextmanager
def _space() -> Iterator[Space]:
    with tempfile.TemporaryDirectory(prefix="vn") as name:
        directory = Path(name)
        directory.chmod(0o711)
        settings = _SETTINGS.format(program=write_idle(directory))
        with Space.make(directory / "s", FACTORIES, processors=1, fragment=settings) as space:
            yield space


def _meet(space: Space) -> float:
    """Start all, and return how long it took until they saw each other."""
    began, pairs = boot_seconds(), FACTORIES * (FACTORIES - 1)
    for member in space.members:
        member.start(COMMAND)
    until(lambda: len(_first_seen(space)) >= pairs, PATIENCE_SECONDS, "all factories see each other")
    return max(_first_seen(space).values()) - began


def _changes(space: Space, agents: Agents, seconds: float) -> Iterator[Figure]:
    start, events = boot_seconds(), []
    while boot_seconds() < start + seconds:
        time.sleep(PAUSE_SECONDS)
        events += agents.spread()
    changes = _delays(space, start)
    how = f"{len(changes)} changes among {FACTORIES}, beside {len(events)} events of Serf"
    own, floor = ([1000 * delay for delay in delays] for delays in (changes, events))
    yield from quantiles(
        "a change known at all: ", own, floor, "ms", how, dict.fromkeys(("p50", "p99"), RATIO_MAX)
    )


def _first_seen(space: Space) -> dict[tuple[str, str], float]:
    """Return when each factory saw each other one live for the first time."""
    seen: dict[tuple[str, str], float] = {}
    for member in space.members:
        for line in read_trace(member.directory, "live"):
            seen.setdefault((member.name, line.factory), line.now)
    return seen


def _delays(space: Space, start: float) -> list[float]:
    """Return for each change since `start` how long the last of the other factories needed, in seconds."""
    end = boot_seconds() - 5.0  # later ones may still be on their way
    received = defaultdict[tuple[str, str], list[Line]](list)
    for member in space.members:
        for line in read_trace(member.directory, "received"):
            received[member.name, line.factory].append(line)
    names = [member.name for member in space.members]
    return [
        max(_known(received[name, sent.factory], sent) for name in names if name != sent.factory) - sent.now
        for member in space.members
        for sent in read_trace(member.directory, "sent")
        if start <= sent.now <= end
    ]


def _known(received: list[Line], sent: Line) -> float:
    """Return when a factory first had another's rows up to the version of a change."""
    return next((line.now for line in received if line.version >= sent.version), float("inf"))
