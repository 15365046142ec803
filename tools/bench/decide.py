"""How long a scheduling decision takes over 20 targets whose rows 1,000 factories gave.

Some targets are open, some growing, some in back-off, some wait for their probe. Rows are in the table
already: decoding and merging them is gossip's part.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from random import Random

from msgspec import structs
from msgspec.structs import replace

from tools.bench.figure import Figure, quantile
from vacnet.agent.events import AgentSettings
from vacnet.agent.readiness import Host
from vacnet.agent.scheduler import Scheduler
from vacnet.config.model import Target
from vacnet.gossip.rows import BackoffWindow, FactoryRow, TargetRow
from vacnet.gossip.table import Table

FACTORIES = 1000
TARGETS = 20
NOW = 100_000.0
ROUNDS = 300


def measure(_seconds: float) -> Iterator[Figure]:
    """Measure after each kind of change; it takes seconds."""
    site = Site()
    floor = None
    for name, change, rounds in (
        ("when one row has changed", site.change_row, ROUNDS),
        ("when who is there has changed", site.change_members, ROUNDS // 10),
        ("from nothing", site.restart, ROUNDS // 10),
    ):
        how = f"{FACTORIES} factories x {TARGETS} targets, median of {rounds}"
        middle = quantile([site.milliseconds(change) for _ in range(rounds)], 0.5)
        yield Figure(f"a decision {name}", middle, "ms", None, how, floor)
        floor = floor or middle


class Site:
    """The scheduler of one factory in a large space, without gossip."""

    def __init__(self) -> None:
        """Fill the table."""
        self._random = Random(1)
        self._now = NOW
        self._targets = tuple(Target(name=f"target{n}", target_share=1.0 + n, gain=2) for n in range(TARGETS))
        self._windows = [_window(number) for number in range(TARGETS)]
        self._table = Table(FactoryRow(name="me", processors_total=10, processors_free=2), 1, NOW)
        for number in range(1, FACTORIES):
            self._add(f"factory{number}.example.org")
        self._names = list(self._table.factories)[1:]
        self.restart()
        self._scheduler.schedule(NOW)

    def _add(self, name: str) -> None:
        member = self._table.add(name, 1, NOW + 1e6)
        if member is None:
            raise ValueError("the table is full")
        member.row = FactoryRow(name=name, processors_total=10, processors_free=self._random.randint(0, 3))
        for number, target in enumerate(self._targets):
            member.targets[target.name] = self._row(number)

    def _row(self, number: int) -> TargetRow:
        busy, window = self._random.randint(0, 2), self._windows[number]
        return TargetRow(
            target=self._targets[number].name,
            window=structs.replace(window, opened_at=window.opened_at + self._random.random()),
            machines_running=busy,
            processors_running=busy,
            proven_running=busy,
            unproven=int(self._random.random() < 0.01),  # noqa: PLR2004 (one of a hundred)
            can_start=2 * int(self._random.random() < 0.3),  # noqa: PLR2004 (30 % have room)
            tickets=0,
            proofs=int(self._random.random() < 0.005),  # noqa: PLR2004 (a few)
            proof_at=NOW - 1000 * self._random.random(),
            tried=5.0,
        )

    def restart(self) -> None:
        """Make a new scheduler, which has computed nothing yet."""
        settings = AgentSettings(space="s", factory="me", processors=0, targets=self._targets)
        self._scheduler = Scheduler(Host(settings, NOW), self._table, Random(2))
        self._scheduler.set_settings(replace(settings, processors=2), NOW)

    def change_row(self) -> None:
        """Replace one row of one factory."""
        member = self._table.factories[self._random.choice(self._names)]
        number = self._random.randrange(TARGETS)
        target = self._targets[number].name
        member.targets[target] = self._row(number)
        self._scheduler.targets[target].space.row_changed(member.name)

    def change_members(self) -> None:
        """Have the scheduler find out again who is there."""
        self._scheduler.members_changed()

    def milliseconds(self, change: Callable[[], None]) -> float:
        """Return the CPU time of one decision after a change."""
        change()
        self._now += 1e-4
        began = time.thread_time()
        self._scheduler.schedule(self._now)
        return 1000 * (time.thread_time() - began)


def _window(number: int) -> BackoffWindow:
    """Return a window: by turns open, growing, in back-off, and over."""
    length = 1e6 if number % 4 == 2 else 60.0  # noqa: PLR2004 (every fourth is in back-off)
    return BackoffWindow(3, "factory1.example.org", NOW - 500, length, 1, open=number % 4 == 0)
