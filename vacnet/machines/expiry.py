"""Removes the directories and record rows of ended machines after some days.

The days, which are set for each target, count from the first round that finds a machine ended. If the disk is
nearly full, the oldest directories are removed early, because otherwise the host could not start machines for
days.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from heapq import nsmallest
from itertools import islice
from pathlib import Path

from vacnet.agent.events import Notify
from vacnet.config.model import Target
from vacnet.machines.directory import FINISHED, READABLE, modified_ns, read_spec, remove
from vacnet.machines.machine import MachineContext
from vacnet.machines.spec import Spec, decode_spec, parse_machine_id
from vacnet.paths import exists
from vacnet.record.rows import ENDED

DAY_SECONDS = 86_400.0
DEFAULT_DAYS = Target(name="").machines_dir_days
"""How long to keep a directory whose target is unknown."""
BATCH_MAX = 500
"""Directories or rows processed at once, so that others get their turn at the record and the threads."""
ROW_BATCHES = 10
"""How many batches of rows are checked in each round."""
EARLY_MAX = 5_000
"""Directories that can be removed early in one round."""
NEVER_WALL = 4_102_444_800.0
"""The year 2100 stands for never. File systems without such dates only cause more frequent checks."""
RECENT_SECONDS = 3600.0
"""Directories of machines that ended this recently are kept even on a full disk, for admins to examine."""
EARLY_PART = 0.25
"""Part of the directories removed early in one round: some file systems report freed space with a delay."""


class Expiry:
    """Removes directories and rows of ended machines after the target's `machines_dir_days`.

    As in Vac, 0 days or less keep them forever. A machine's row is removed before its directory. If the
    factory is killed in between, the next round finds the directory.
    """

    def __init__(self, context: MachineContext) -> None:
        """`context` provides the record and the directory of all machines."""
        self._context = context
        self._last_row = (0.0, 0)
        """End time and serial number of the last row that was checked."""

    async def run_once(
        self, unfinished: Callable[[], Collection[str]], *, may_miss_machines: bool = False
    ) -> None:
        """Remove what has expired, except if its machine is among the ids returned by `unfinished`.

        With `may_miss_machines`, a machine without a row may still be running on an engine that does not
        respond, so directories without a row are kept.
        """
        record = self._context.record
        machines = self._context.machines_directory
        wall = self._context.clock.wall()
        due = _find_due(machines, frozenset(unfinished()), wall)
        while batch := await asyncio.to_thread(lambda: list(islice(due, BATCH_MAX))):
            created_since = unfinished()
            batch = [home for home in batch if home.name not in created_since]
            if may_miss_machines:
                rows = await asyncio.gather(*(record.machine(home.name) for home in batch))
                batch = [home for home, row in zip(batch, rows, strict=True) if row and row.state == ENDED]
            expired = await asyncio.to_thread(_find_expired, batch, wall)
            await asyncio.gather(*(record.forget_machine(home.name) for home in expired))
            await asyncio.to_thread(_remove_all, expired)
        await self._forget_rows(wall)

    async def make_room(self, unfinished: Collection[str], is_disk_low: Callable[[], bool]) -> None:
        """Remove directories early, the oldest first, while the disk is nearly full.

        Their rows are kept, and so are directories that never expire.
        """
        if not is_disk_low():
            return
        context = self._context
        removed = 0
        before = context.clock.wall() - RECENT_SECONDS
        found = _find_early(context.machines_directory, frozenset(unfinished), before)
        homes = [Path(path) for _, path in await asyncio.to_thread(nsmallest, EARLY_MAX, found)]
        for home in homes:
            row = await context.record.machine(home.name)
            if row is None or row.state != ENDED or _expires(0.0, decode_spec(row.spec)) == NEVER_WALL:
                continue
            removed += await asyncio.to_thread(_remove_all, (home,))
            if removed >= len(homes) * EARLY_PART or not is_disk_low():
                break
        if removed:
            fields = {"directories": removed, "why": "the disk is nearly full"}
            context.notify(Notify("machines.removed-early", fields, warning=True))

    async def _forget_rows(self, wall: float) -> None:
        """Remove expired rows without a directory: the oldest, and then some of the others in each round."""
        while (await self._forget_next((0.0, 0), wall))[1]:
            pass
        for _ in range(ROW_BATCHES):
            self._last_row, _ = await self._forget_next(self._last_row, wall)
            if self._last_row == (0.0, 0):
                break

    async def _forget_next(self, last: tuple[float, int], wall: float) -> tuple[tuple[float, int], int]:
        """Check the `BATCH_MAX` rows after `last`; return the last of them and how many were removed."""
        record = self._context.record
        rows = await record.ended_after(*last, BATCH_MAX)
        homes = [self._context.machines_directory / machine_id for _, _, machine_id in rows]
        missing = await asyncio.to_thread(lambda: [home.name for home in homes if not exists(home)])
        found = await asyncio.gather(*map(record.machine, missing))
        expired = [
            row.id
            for row in found
            if row and row.ended_wall is not None and _expires(row.ended_wall, decode_spec(row.spec)) < wall
        ]
        await asyncio.gather(*map(record.forget_machine, expired))
        return rows[-1][:2] if len(rows) == BATCH_MAX else (0.0, 0), len(expired)


def _find_due(machines: Path, unfinished: Collection[str], wall: float) -> Iterator[Path]:
    """Yield directories that may have expired, or whose expiry time has not been stored yet.

    A host can have hundreds of thousands of them, so each costs only one `stat`.
    """
    for machine_id in unfinished:  # it may have been taken for ended by mistake
        with suppress(OSError):
            (machines / machine_id / FINISHED).unlink(missing_ok=True)
    with suppress(FileNotFoundError), os.scandir(machines) as entries:
        for entry in entries:
            if entry.name in unfinished or parse_machine_id(entry.name) is None:
                continue
            try:
                due = os.stat(f"{entry.path}/{FINISHED}").st_atime <= wall  # noqa: PTH116 (a path costs more)
            except OSError:
                due = True
            if due:
                yield Path(entry.path)


def _find_early(machines: Path, unfinished: Collection[str], before: float) -> Iterator[tuple[float, str]]:
    """Yield directories that will expire, of machines that were found ended before a time."""
    with suppress(FileNotFoundError), os.scandir(machines) as entries:
        for entry in entries:
            with suppress(OSError):
                marker = os.stat(f"{entry.path}/{FINISHED}")  # noqa: PTH116 (a path costs more)
                if marker.st_mtime < before and marker.st_atime < NEVER_WALL and entry.name not in unfinished:
                    yield marker.st_mtime, entry.path


def _find_expired(due: Iterable[Path], wall: float) -> list[Path]:
    """Return the directories that have expired, and store in the others when they will."""
    expired = []
    for home in due:
        marker = home / FINISHED
        ended_wall = modified_ns(home, FINISHED)
        ended = wall if ended_wall is None else ended_wall / 1e9
        expires = _expires(ended, read_spec(home))
        if expires < wall:
            expired.append(home)
            continue
        with suppress(OSError):  # if the disk is full, the next round tries again
            marker.touch(mode=READABLE)
            os.utime(marker, (expires, ended))
    return expired


def _expires(ended_wall: float, spec: Spec | None) -> float:
    """Return the wall time at which a machine's directory and row expire."""
    days = spec.target.machines_dir_days if spec else DEFAULT_DAYS
    return ended_wall + days * DAY_SECONDS if days > 0 else NEVER_WALL


def _remove_all(expired: Iterable[Path]) -> int:
    """Remove directories and return how many were removed; what is left expires again later."""
    removed = 0
    for home in expired:
        with suppress(OSError):
            remove(home)
            removed += 1
    return removed
