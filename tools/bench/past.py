"""A factory with many ended machines in its record, by turns with one that has none.

How soon it answers, its memory, and `vacnet history`.
The record has what days of one-minute jobs leave on a large host, written by the code that a factory uses.
"""

from __future__ import annotations

import sqlite3
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from uuid import UUID

from tools.bench.figure import Figure, pss_mib, quantiles
from tools.bench.start_up import VACNET, seconds_of
from tools.space import Space
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.machines.lifecycle import State
from vacnet.machines.machine import Machine, Now
from vacnet.machines.rows import build_finish, build_row
from vacnet.machines.spec import HostIdentity, Spec
from vacnet.outcomes import Blame, Kind, Message, Outcome
from vacnet.record.machines import create, finish
from vacnet.record.schema import migrate

MACHINES = 250_000
TURNS = 5
SECONDS_RATIO_MAX = 1.5
PSS_RATIO_MAX = 1.0
INTERVAL_SECONDS = 0.7
LIFETIME_SECONDS = 60.0
TARGETS = tuple(Target(name=name, machine_model=Model.PROCESS) for name in ("one", "two", "three"))
HOST = HostIdentity(factory="host.example", space="demo", boot_id="a boot before this one", host="host")
ENDS = tuple(
    Outcome(kind, Blame.NOBODY, Message(code, text), by_vacnet=False)
    for kind, code, text in (
        (Kind.NOWORK, 300, "No more work"),
        (Kind.ERROR, 700, "No software area"),
        *[(Kind.OK, 200, "Success")] * 8,
    )
)


def measure(_seconds: float) -> Iterator[Figure]:
    """Start a factory on each record, by turns."""
    with (
        tempfile.TemporaryDirectory(prefix="vn") as directory,
        Space.make(Path(directory) / "old", 1) as old,
        Space.make(Path(directory) / "new", 1) as new,
    ):
        write_past(old.member(1).state, MACHINES)
        turns = [(_seconds_and_memory(old), _seconds_and_memory(new)) for _ in range(TURNS)]
    how = f"{MACHINES} ended machines, {TURNS} times by turns with none"
    for name, unit, limit, number in (
        ("start with a past: ", "s", SECONDS_RATIO_MAX, 0),
        ("vacnet history: ", "s", SECONDS_RATIO_MAX, 1),
        ("memory after both, PSS: ", "MiB", PSS_RATIO_MAX, 2),
    ):
        own, floor = ([turn[side][number] for turn in turns] for side in (0, 1))
        yield from quantiles(name, own, floor, unit, how, {"median": limit})


def _seconds_and_memory(space: Space) -> tuple[float, float, float]:
    """Return the seconds of a start and of `vacnet history`, and the MiB of the factory after both."""
    member, began = space.member(1), time.perf_counter()
    space.start()
    started = time.perf_counter() - began
    history = seconds_of(*VACNET, "history", "--since", "7d", "--socket", str(member.socket))
    memory = pss_mib(member.pid)
    space.stop()
    return started, history, memory


def write_past(state: Path, count: int) -> None:
    """Write ended machines into the record of a factory that does not run."""
    with closing(sqlite3.connect(state / "vacnet.db", isolation_level=None)) as connection:
        connection.execute("PRAGMA synchronous = OFF")
        connection.execute("PRAGMA cache_size = -65536")
        migrate(connection)
        connection.execute("BEGIN")
        first = time.time() - LIFETIME_SECONDS - count * INTERVAL_SECONDS
        for number in range(count):
            spec = example_spec(state, number, TARGETS[number % 3], int(first + number * INTERVAL_SECONDS))
            _write_machine(connection, spec, ENDS[number % len(ENDS)])
        connection.execute("COMMIT")


def example_spec(state: Path, number: int, target: Target, created: int) -> Spec:
    """Return the spec of a machine; of one target, at most 60 may have the same time."""
    machine_id = f"{created}_{target.name}_{number % 60:02d}"
    return Spec(
        id=machine_id,
        uuid=str(UUID(int=(number * 0x9E3779B97F4A7C15) << 32 | number)),  # scattered, as random ones are
        name=f"host-{number % 60:02d}.example",
        number=number % 60,
        factory="host.example",
        space="demo",
        target=target,
        processors=1,
        memory_bytes=1 << 30,
        disk_bytes=0,
        directory=state / "machines" / machine_id,
        created_wall=created,
        deadline_at=86_401.0,
        deadline_wall=created + 86_400,
        ticket_number=-1,
        window_number=0,
        window_opener="",
    )


def _write_machine(connection: sqlite3.Connection, spec: Spec, outcome: Outcome) -> None:
    """Write a machine that lived for a minute."""
    started, ended = 1.0, 1.0 + LIFETIME_SECONDS
    machine = Machine(
        spec=spec,
        state=State.CREATED,
        created_at=started,
        started_at=started,
        started_wall=float(spec.created_wall),
        ended_at=ended,
    )
    create(connection, build_row(machine, HOST))
    now = Now(boot=ended, wall=spec.created_wall + LIFETIME_SECONDS)
    finish(connection, spec.id, build_finish(machine, outcome, now))
