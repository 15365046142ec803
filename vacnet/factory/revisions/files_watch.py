"""Notices edits of a target's files, and waits until they are over.

It polls, because that works on every file system. Large trees are read less often. Small ones at rest are
checked in one `sweep`, because a timer and a thread for each of hundreds would keep the factory busy.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Iterable

from vacnet.config.text import clean
from vacnet.drivers.base import HangSafeReader
from vacnet.factory.host import boot_seconds, tick
from vacnet.factory.revisions.contents import Contents, ContentsReader
from vacnet.factory.revisions.sources import Sources
from vacnet.machines.machine import Now
from vacnet.problems import Problem, ProblemError

POLL_SECONDS = 2.0
PAUSE_FACTOR, PAUSE_SECONDS_MAX = 50.0, 30.0
"""The pause after reading files that have not changed, as a multiple of the time that it took."""
QUIET_SECONDS = 3.0
"""Files that have not changed for so long count as copied. Settings that came with them are read by then."""
RESTLESS_SECONDS = 60.0
"""Files that change for longer are probably written by a program."""
SWEPT_FILES_MAX = 50
SWEPT_WATCHES_MAX = 100
"""More than these take turns."""
SWEEP_SECONDS = 2.0
"""If a sweep takes longer, each watch looks by itself, so that a file system that hangs delays no other."""


class FilesWatch:
    """The files of one `Sources`. Times are in seconds of CLOCK_BOOTTIME."""

    def __init__(self, sources: Sources, looked: Callable[[], None]) -> None:
        """Call `looked` after each attempt to read the files."""
        self._reader = ContentsReader(sources)
        self._threads = HangSafeReader()
        self._place = ", ".join(one.path for one in sources.places)
        self._looked = looked
        self._hurry = asyncio.Event()
        self._disturbed = asyncio.Event()
        self.is_resting = False
        """Whether it leaves the polling to `sweep`."""
        self._hurried_at = boot_seconds()
        self._error: Problem | None = None
        self._quiet_at = boot_seconds()
        self.contents = Contents()
        """The last ones that could be read."""
        self.changed: list[str] = []
        """The paths of the files that changed last."""
        self.changed_at = math.inf
        """Until then, the files had their previous contents."""
        self.seen_at = -math.inf
        """Since then, they have had these contents, or could not be read for the same reason."""
        self.looked_at = -math.inf
        """When the last attempt began."""

    @property
    def is_quiet(self) -> bool:
        return self.looked_at >= self.seen_at + QUIET_SECONDS

    @property
    def is_readable(self) -> bool:
        return self._error is None

    @property
    def problem(self) -> Problem | None:
        """Why it is no use waiting for the contents."""
        if self.is_quiet:
            return self._error
        if self.looked_at < self._quiet_at + RESTLESS_SECONDS:
            return None
        text = f"{clean(next(iter(self.changed), self._place))} keeps changing"
        return self._error or Problem("files.restless", text, "make programs write their files elsewhere")

    def hurry(self) -> None:
        """Read the files at once, because they may have changed together with the settings."""
        self._hurried_at = boot_seconds()
        self._hurry.set()
        self.disturb()

    def disturb(self) -> None:
        """End its rest."""
        self.is_resting = False
        self._disturbed.set()

    def is_unchanged(self) -> bool:
        """Return whether the files still have `contents`; blocks."""
        return self._reader.still_has(self.contents)

    def confirm(self, now: float) -> None:
        """Count a sweep that began at this time and found no change as a look."""
        if self.is_resting and now >= self.looked_at:
            self.looked_at = self._quiet_at = now
            self._looked()

    async def run(self) -> None:
        self._hurry.set()
        while True:
            began = self._hurried_at if self._hurry.is_set() else boot_seconds()
            self._hurry.clear()
            await self.look(began)
            self._looked()
            if self._may_rest():
                self.is_resting = True
                self._disturbed.clear()
                await self._disturbed.wait()
                continue
            pause = min(PAUSE_SECONDS_MAX, PAUSE_FACTOR * (boot_seconds() - began)) if self.is_quiet else 0.0
            await self._pause(max(POLL_SECONDS, pause - pause % POLL_SECONDS))

    def _may_rest(self) -> bool:
        is_small = len(self.contents.files) <= SWEPT_FILES_MAX
        return is_small and self.is_quiet and self.is_readable and not self._hurry.is_set()

    async def _pause(self, seconds: float) -> None:
        waits = asyncio.ensure_future(tick(seconds)), asyncio.ensure_future(self._hurry.wait())
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for wait in waits:
                wait.cancel()

    async def look(self, now: float) -> None:
        """Read the files once."""
        contents = self.contents
        error = None
        try:
            contents = await self._threads.run(self._place, self._reader.read)
        except ProblemError as unreadable:
            error = unreadable.problem
        if contents.digest != self.contents.digest:
            self._note_change(contents, now)
        elif error != self._error:
            self.seen_at = now
        self.contents = contents
        self._error = error
        self.looked_at = now
        if self.is_quiet:
            self._quiet_at = now

    def _note_change(self, contents: Contents, now: float) -> None:
        ended = Now(boot=boot_seconds(), wall=time.time())
        # The edit may have come during the read, after a machine had started with the old files.
        self.seen_at = ended.boot
        if self._hurried_at >= now:
            # New settings start machines at once. Trust the time stamps, or those would all be replaced.
            self.seen_at = min(ended.boot, max(now, ended.at(self._reader.changed_wall)))
        if not self.contents.digest:
            self.changed_at = now
            return
        self.changed = contents.changed_since(self.contents)
        stamps = (
            contents.files[path].changed_wall if path in contents.files else 0.0 for path in self.changed
        )
        self.changed_at = min(now, max(self.looked_at, ended.at(min(stamps, default=0.0))))


async def sweep(watches: Callable[[], Iterable[FilesWatch]]) -> None:
    """Poll the files of all watches that rest, for ever, and disturb those whose files may have changed."""
    threads = HangSafeReader()
    while True:
        await tick(POLL_SECONDS)
        if resting := [watch for watch in watches() if watch.is_resting]:
            resting.sort(key=lambda watch: watch.looked_at)
            await _sweep_once(resting[:SWEPT_WATCHES_MAX], threads)


async def _sweep_once(watches: list[FilesWatch], threads: HangSafeReader) -> None:
    began = boot_seconds()
    try:
        async with asyncio.timeout(SWEEP_SECONDS):
            unchanged = await threads.run("files", lambda: set(filter(FilesWatch.is_unchanged, watches)))
    except (ProblemError, TimeoutError):
        unchanged = set()
    for watch in watches:
        if watch in unchanged:
            watch.confirm(began)
        else:
            watch.disturb()
