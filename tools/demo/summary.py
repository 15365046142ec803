"""What the space did, by the records of its factories alone, and whether they agree with the queue.

The SQLite files are read after the factories have stopped, so the summary is what an auditor would find.
Machines are compared as sets of UUIDs, not as numbers, so two faults cannot cancel each other.
"""

from __future__ import annotations

import itertools
import sqlite3
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from tools.demo.story import WORKER
from vacnet.quantities import plural

OUTCOMES = {"ok": "ok", "nowork": "no work", "error": "error", "neutral": "neutral"}
"""The kinds of outcomes, with their column titles."""
PROBE = 0
"""The ticket of a window that needs no proof."""

_MACHINES = """
    SELECT uuid, target, state, outcome_kind, message_code, message_text, cpu_seconds, created_boot,
           ended_wall - created_wall, window_number, window_opener, ticket_number
    FROM machines ORDER BY serial
"""


@dataclass(frozen=True, slots=True)
class Machine:
    """One machine as the record of its factory has it."""

    factory: str
    uuid: str
    target: str
    state: str
    outcome: str
    code: int
    text: str
    cpu_seconds: float
    created: float
    """CLOCK_BOOTTIME seconds, which all factories of one host share."""
    lifetime_seconds: float | None
    window_number: int
    window_opener: str
    ticket: int


@dataclass(frozen=True, slots=True)
class Records:
    """The records of all factories."""

    factories: tuple[str, ...]
    machines: tuple[Machine, ...]
    accounted: frozenset[str]
    """UUIDs of machines that accounting has."""


@dataclass(frozen=True, slots=True)
class Workers:
    """The machines that the queue saw."""

    takers: frozenset[str]
    """Those that got at least one tile."""
    turned_away: frozenset[str]
    """Those that found the queue empty at least once."""

    @property
    def without_work(self) -> frozenset[str]:
        """Return those that never got a tile."""
        return self.turned_away - self.takers


def read(states: Iterable[tuple[str, Path]]) -> Records:
    """Read the records of factories, given by name and state directory."""
    factories: list[str] = []
    machines: list[Machine] = []
    accounted: set[str] = set()
    for name, state in states:
        factories.append(name)
        path = state / "vacnet.db"
        # A factory that was stopped early has no record, or an empty one.
        place = f"file:{path}?mode=ro" if path.exists() else ":memory:"
        with closing(sqlite3.connect(place, uri=True)) as connection:
            if connection.execute("PRAGMA user_version").fetchone()[0] > 0:
                machines += [Machine(name, *row) for row in connection.execute(_MACHINES)]
                accounted |= {uuid for (uuid,) in connection.execute("SELECT uuid FROM accounting")}
    return Records(tuple(factories), tuple(machines), frozenset(accounted))


# --- what does not agree ------------------------------------------------------------------------------


def verdict(records: Records, workers: Workers, failure: str) -> tuple[list[str], bool]:
    """Return the lines to print and whether everything agrees; `failure` is what the story could not show."""
    wrong = [f"DISAGREES: {line}" for line in disagreements(records, WORKER, workers)]
    wrong += [f"FAILED: {failure}"] if failure else []
    return wrong or ["Machines, outcomes and the queue's takers agree."], not wrong


def disagreements(records: Records, worker: str, workers: Workers) -> list[str]:
    """Return a line for each thing that does not agree; `worker` is the target that uses the queue."""
    return [
        *_queue_disagreements(records, worker, workers),
        *_record_disagreements(records),
        *_doubled_probes(records),
    ]


def _queue_disagreements(records: Records, worker: str, workers: Workers) -> Iterator[str]:
    ended, broken = _ended(records, worker), _broken(records, worker)
    yield from _differ("ended ok", ended["ok"], "got work", workers.takers - broken)
    yield from _differ(
        "ended without work", ended["nowork"], "were turned away", workers.without_work - broken
    )


def _ended(records: Records, target: str) -> Mapping[str, AbstractSet[str]]:
    """Return the machines of a target by outcome."""
    ended: dict[str, set[str]] = defaultdict(set)
    for machine in records.machines:
        if machine.target == target:
            ended[machine.outcome].add(machine.uuid)
    return ended


def _broken(records: Records, target: str) -> AbstractSet[str]:
    """Return the machines of a target that ended in the middle of their work: with or without a tile."""
    ended = _ended(records, target)
    return ended["error"] | ended["neutral"]


def _differ(one: str, ours: AbstractSet[str], other: str, theirs: AbstractSet[str]) -> Iterator[str]:
    if ours != theirs:
        yield f"{len(ours)} machines {one}, {len(theirs)} {other}, {len(ours ^ theirs)} only one of both"


def _record_disagreements(records: Records) -> Iterator[str]:
    missing = [machine for machine in records.machines if machine.state != "ended" or not machine.outcome]
    if missing:
        yield f"{len(missing)} machines have no outcome, among them {missing[0].uuid} ({missing[0].target})"
    uuids = [machine.uuid for machine in records.machines]
    if len(set(uuids)) != len(uuids):
        yield "a machine is in two records"
    if set(uuids) != records.accounted:
        yield f"{len(uuids)} machines in the records, {len(records.accounted)} in accounting"


def _doubled_probes(records: Records) -> Iterator[str]:
    """A window's probe is at most one unfinished machine in the whole space at any time."""
    for (target, number, _), probes in _probes_by_window(records).items():
        for earlier, later in itertools.pairwise(probes):
            if later.created < earlier.created + (earlier.lifetime_seconds or 0.0):
                yield f"window {number} of {target} was probed by two machines at once"


def _probes_by_window(records: Records) -> Mapping[tuple[str, int, str], list[Machine]]:
    """Return the probes by target, window and its opener, in the order of their creation."""
    probes: dict[tuple[str, int, str], list[Machine]] = defaultdict(list)
    for machine in sorted(records.machines, key=lambda machine: machine.created):
        if machine.ticket == PROBE:
            probes[machine.target, machine.window_number, machine.window_opener].append(machine)
    return probes


# --- as text ------------------------------------------------------------------------------------------


def summary(records: Records, workers: Workers, tiles: str) -> list[str]:
    """Return what the space did, line by line."""
    return [*_table(records), "", *_sentences(records, workers, tiles)]


def _table(records: Records) -> Iterator[str]:
    titles = ["target", "made", f"on factory 1-{len(records.factories)}", *OUTCOMES.values(), "CPU s"]
    rows = [titles, *(_row(records, target) for target in sorted({one.target for one in records.machines}))]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        numbers = (text.rjust(width) for text, width in zip(row[1:], widths[1:], strict=True))
        yield "  ".join([row[0].ljust(widths[0]), *numbers])


def _row(records: Records, target: str) -> list[str]:
    machines = [machine for machine in records.machines if machine.target == target]
    by_factory = Counter(machine.factory for machine in machines)
    by_outcome = Counter(machine.outcome for machine in machines)
    return [
        target,
        str(len(machines)),
        " ".join(str(by_factory[name]) for name in records.factories),
        *(str(by_outcome[kind]) for kind in OUTCOMES),
        f"{sum(machine.cpu_seconds for machine in machines):.1f}",
    ]


def _sentences(records: Records, workers: Workers, tiles: str) -> Iterator[str]:
    ended = sum(machine.state == "ended" for machine in records.machines)
    yield f"{len(records.machines)} machines were made and {ended} outcomes recorded."
    yield (
        f"The queue gave work to {len(workers.takers)} machines, {tiles}; "
        f"{len(workers.without_work)} found it empty."
    )
    for what, uuids in {"got work": workers.takers, "found it empty": workers.without_work}.items():
        if broken := uuids & _broken(records, WORKER):
            yield f"{len(broken)} of those that {what} failed or were ended before they could tell."
    windows = defaultdict[str, list[int]](list)
    for (target, _, _), probes in _probes_by_window(records).items():
        windows[target].append(len(probes))
    for target, counts in sorted(windows.items()):
        probing = "one probe in each"
        if max(counts) > 1:
            probing = (
                f"one probe at a time in each ({sum(counts)} in all: a broken probe gives its ticket back)"
            )
        yield f"{target}: {plural(len(counts), 'window')}, {probing}."
    yield from _errors(records)


def _errors(records: Records) -> Iterator[str]:
    """Yield a line for each kind of error: where it was, and where the same target went well."""
    errors = Counter(
        (machine.target, machine.factory, f"{machine.code} {machine.text}")
        for machine in records.machines
        if machine.outcome == "error"
    )
    for (target, factory, message), count in sorted(errors.items()):
        well = {one.factory for one in records.machines if one.target == target and one.outcome == "ok"}
        others = plural(len(well - {factory}), "other factory")
        yield f'{target} failed {plural(count, "time")} on {factory} ("{message}"), and ran on {others}.'
