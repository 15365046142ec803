"""Detects a host that crashes repeatedly, and delays new machines there, because each crash would lose them.

A running factory has a note in its record, which it removes when it stops. If a factory finds a note from an
earlier boot, the host has crashed or lost power, because a planned reboot stops the factory first. The note
is written regularly, so that a disk that cannot be written is noticed even if nothing else happens.

The note also names some factories that were live. If half of them went down too, the site has lost power, and
the crash does not count. Nor does a host wait unless another one, which does not keep crashing, is live.
"""

from __future__ import annotations

import heapq
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from vacnet.agent.agent import Agent
from vacnet.api.conditions import (
    CRASH_WAIT_SECONDS,
    CRASHES_MIN,
    FACTORY_STABLE_SECONDS,
    FAILURES_MIN,
    HOST_STABLE_SECONDS,
    Topic,
)
from vacnet.api.vetoes import Veto
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import HostMonitor, boot_seconds, tick
from vacnet.gossip.table import Member
from vacnet.problems import Problem
from vacnet.record.store import Record

NOTE = "run"
"""The key of the note in the record."""
NOTE_SECONDS = 30.0
CHECK_SECONDS = 2.0
WITNESSES_MAX = 16
WITNESS_SECONDS = 1800.0
"""A factory stays a witness so long after it was live, because this host's battery may outlast its."""


class Run(msgspec.Struct, frozen=True):
    """The note of a running factory."""

    boot_id: str
    began: float
    """When a factory first ran in this boot, in seconds of CLOCK_BOOTTIME."""
    crashes: int = 0
    """Crashes of the host in a row, each within `HOST_STABLE_SECONDS` of the last one."""
    failures: int = 0
    """Failures of the factory in a row in this boot, each within `FACTORY_STABLE_SECONDS` of its start."""
    witnesses: dict[str, int] = {}
    """The epochs of some other live factories. Each start of a factory raises its epoch."""

    def waits_until(self) -> float:
        """Return the time until which no machine may start in this boot."""
        doubled = 2.0 ** min(self.crashes - CRASHES_MIN, 8)
        wait = min(HOST_STABLE_SECONDS, CRASH_WAIT_SECONDS * doubled)
        return self.began + wait if self.crashes >= CRASHES_MIN else self.began


class CrashWatch:
    """Counts crashes in a row, warns of them, and delays new machines."""

    def __init__(self, record: Record, host: HostMonitor, warnings: Warnings) -> None:
        self._record = record
        self._host = host
        self._warnings = warnings
        self._run = Run("", 0.0)
        self._started_at = 0.0
        self._ended = False
        self._witnesses: Mapping[str, int] = {}
        """Those of the crash before this boot, until it is known whether they ran on."""
        self._seen: dict[str, tuple[int, float]] = {}
        """The epoch of each witness of this boot, and when it was last live."""
        self._may_wait = True
        self._saved: tuple[Run | None, float] = None, 0.0

    async def begin(self, boot: str, now: float) -> None:
        """Check the note of the previous run; `now` is in seconds of CLOCK_BOOTTIME."""
        self._run = Run(boot, now)
        self._started_at = now
        with suppress(msgspec.DecodeError):  # there is none, or another version of vacnet wrote it
            before = msgspec.json.decode(await self._record.text(NOTE), type=Run)
            if before.boot_id == boot:
                self._run = replace(before, failures=before.failures + 1)
            else:
                self._run = Run(boot, now, before.crashes + 1)
                self._witnesses = before.witnesses
        self.update(now)

    async def run(self, agent: Agent) -> None:
        while True:
            await tick(CHECK_SECONDS)
            now = boot_seconds()
            if not agent.host.is_settling:
                self.compare([one for one in agent.gossip.table.live(now) if not one.itself], now)
            self.update(now)

    def compare(self, others: Sequence[Member], now: float) -> None:
        """Take in which other factories are live."""
        survivors = sum(self._witnesses.get(one.name) == one.epoch for one in others)
        if self._witnesses and 2 * survivors <= len(self._witnesses):
            self._run = replace(self._run, crashes=max(0, self._run.crashes - 1))
        self._witnesses = {}
        # A host that is often off makes a poor witness. The ids are hashes, so all racks are chosen alike.
        steady = [one for one in others if not one.may_be_away] or others
        chosen = heapq.nsmallest(WITNESSES_MAX, steady, key=lambda one: one.factory_id)
        self._seen = {name: seen for name, seen in self._seen.items() if now < seen[1] + WITNESS_SECONDS}
        self._seen |= {one.name: (one.epoch, now) for one in chosen}
        self._run = replace(self._run, witnesses={name: epoch for name, (epoch, _) in self._seen.items()})
        self._may_wait = not all(map(_keeps_crashing, others))

    def update(self, now: float) -> None:
        """Update the note, the warnings, and the delay of new machines."""
        if now >= self._run.began + HOST_STABLE_SECONDS:
            self._run = replace(self._run, crashes=0)
        if now >= self._started_at + FACTORY_STABLE_SECONDS:
            self._run = replace(self._run, failures=0)
        saved, saved_at = self._saved
        is_due = self._run != saved or now >= saved_at + NOTE_SECONDS
        if is_due and not self._ended:  # this still runs while the factory stops
            self._saved = self._run, now
            self._record.save_text(NOTE, msgspec.json.encode(self._run).decode())
        crashed = Problem(
            "host.crashes",
            f"this host has crashed or lost power {self._run.crashes} times in a row, and its machines "
            "were lost",
            "look for the cause (`journalctl -b -1 -e`, the hardware's event log), then run `systemctl "
            "restart vacnet`",
        )
        problems = [crashed] if self._run.crashes >= CRASHES_MIN and not self._witnesses else []
        if self._run.failures >= FAILURES_MIN:
            text = f"the factory itself has exited unexpectedly {self._run.failures} times in a row"
            remedy = (
                "run `journalctl -u vacnet` to see whether it was killed (for example for lack of memory) "
                "or hit a bug, which you should report"
            )
            problems.append(Problem("factory.crashes", text, remedy))
        self._warnings.replace(Topic.CRASHES, problems)
        left = self._run.waits_until() - now if self._may_wait else 0.0
        until = time.strftime("%Y-%m-%d %H:%M", time.localtime(time.time() + left))
        remedy = f"{crashed.remedy}; until then, or {until}, no machines will start"
        self._host.set_veto(Veto.CRASHES, replace(crashed, remedy=remedy) if left > 0 else None)

    def end(self) -> None:
        """Remove the note, because the factory stops as planned."""
        self._ended = True
        self._record.save_text(NOTE, "")


def _keeps_crashing(member: Member) -> bool:
    return any(one.name == Topic.CRASHES for one in member.row.conditions or ())
