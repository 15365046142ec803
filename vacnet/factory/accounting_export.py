"""Writes accounting records to a spool directory, from which another program sends them.

Each machine must be exported exactly once, even if the factory is killed. The other program may take a file
at any moment, so a missing file does not show whether it was written.

Therefore a file is first written to a staging directory and noted in the record. Then it is moved to the
spool, and that is noted too. After a kill, a noted file that is still in the staging directory has not been
moved, and one that is missing there has been.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec

from vacnet.accounting import apel
from vacnet.accounting.spool import (
    FILE_FORMATS,
    FILE_MACHINES_MAX,
    FileFormat,
    check_benchmark,
    new_name,
    publish,
    write,
)
from vacnet.accounting.usage import ROUNDING_SECONDS
from vacnet.api.history import AccountedMachine, AccountingOwner
from vacnet.config.site import Settings
from vacnet.problems import Problem
from vacnet.record.accounting import (
    SpoolState,
    accounted_after,
    count_accounted,
    save_spool_state,
    spool_state,
)
from vacnet.record.rows import RecordError
from vacnet.record.store import Record
from vacnet.record.writer import Step, WritePriority

T = TypeVar("T")

EXPORT_SECONDS = 3600.0
RETRY_SECONDS = 60.0


def accounting_owner(settings: Settings) -> AccountingOwner:
    """Return the site that is credited with the work. By default it is the space's domain, as in Vac."""
    space = settings.space.name
    factory = settings.factory.name
    site = settings.factory.site or space.partition(".")[2] or space
    return AccountingOwner(
        site=site,
        space=space,
        factory=factory,
        benchmark_name=settings.factory.benchmark_name,
        benchmark_per_processor=settings.factory.benchmark_per_processor,
    )


class AccountingExport:
    """Exports accounting records to the spool directory every hour."""

    def __init__(
        self, record: Record, settings: Callable[[], Settings], warn: Callable[[Iterable[Problem]], None]
    ) -> None:
        """Export machines from `record`. `warn` is called with problems, or with none."""
        self._record = record
        self._settings = settings
        self._warn = warn
        self._changed = asyncio.Event()

    def settings_changed(self) -> None:
        """Export at once, with the new settings."""
        self._changed.set()

    async def run(self) -> None:
        while True:
            self._changed.clear()
            problem = await self._export()
            self._warn(filter(None, (problem, check_benchmark(self._settings()))))
            with suppress(TimeoutError):
                async with asyncio.timeout(RETRY_SECONDS if problem else EXPORT_SECONDS):
                    await self._changed.wait()

    async def _export(self) -> Problem | None:
        settings = self._settings()
        spool = settings.accounting.spool
        if not spool:
            return None
        try:
            file_format = FILE_FORMATS[settings.accounting.format]
            await _Export(self._record, accounting_owner(settings), Path(spool), file_format).run()
        except OSError as error:
            return Problem(
                "accounting.spool-unwritable",
                f"[accounting] spool {spool} cannot be written to ({error.strerror})",
                "check that it is a directory, that vacnet can write to it, and that the disk is not full; "
                "vacnet retries every minute, and nothing is lost",
            )
        except RecordError as error:
            return error.problem.about("[accounting] vacnet cannot export anything at the moment")
        return None


class _Export:
    """One export: writes all machines that an accounting service has not received yet."""

    def __init__(self, record: Record, owner: AccountingOwner, spool: Path, file_format: FileFormat) -> None:
        self._record = record
        self._owner = owner
        self._spool = spool
        self._file_format = file_format

    async def run(self) -> None:
        """Write all new machines.

        Raises:
            OSError: the spool directory cannot be written to.
            RecordError: the record cannot be written.
        """
        state = await self._read(partial(spool_state, service=self._file_format.service))
        while True:
            if not state.name:
                machines = await self._read(
                    partial(accounted_after, after=state.sent, limit=FILE_MACHINES_MAX)
                )
                if not machines:
                    break
                state = await self._stage(state, machines)
            await self._publish(Path(state.spool), state.name)
            state = await self._save(SpoolState(sent=state.until, synced=state.synced))
        today = str(datetime.now(UTC).date())
        if self._file_format.sync and state.sent and state.synced != today:
            await self._write_sync_records(state.sent)
            await self._save(msgspec.structs.replace(state, synced=today))

    async def _stage(self, state: SpoolState, machines: Sequence[AccountedMachine]) -> SpoolState:
        """Write the next file to the staging directory, and note it in the record."""
        name = await self._write(self._file_format.encode(machines, self._owner))
        last = machines[-1].serial
        return await self._save(msgspec.structs.replace(state, until=last, spool=str(self._spool), name=name))

    async def _write_sync_records(self, last: int) -> None:
        """Write how many records there should be for yesterday's month and the month before."""
        for begin, end in _months(datetime.now(UTC) - timedelta(days=1)):
            since = begin.timestamp() - ROUNDING_SECONDS
            until = end.timestamp() - ROUNDING_SECONDS
            count = partial(count_accounted, last=last, since=since, until=until)
            if jobs := await self._read(count):
                name = await self._write(apel.sync_record(self._owner, begin.year, begin.month, jobs))
                await self._publish(self._spool, name)

    async def _write(self, text: str) -> str:
        """Write a file to the staging directory and return its name."""
        name = new_name()
        await asyncio.to_thread(write, self._staging_directory(self._spool), name, text)
        return name

    async def _publish(self, spool: Path, name: str) -> None:
        """Move a file to the spool, unless that was done before a kill."""
        place = spool / self._file_format.path(name)
        await asyncio.to_thread(publish, self._staging_directory(spool) / name, place)

    def _staging_directory(self, spool: Path) -> Path:
        """Return the staging directory. Each factory has its own, as several may use the same spool."""
        return spool / f".vacnet-{self._owner.factory}"

    async def _read(self, step: Step[T]) -> T:
        return await self._record.run(step, WritePriority.READ)

    async def _save(self, state: SpoolState) -> SpoolState:
        keep = partial(save_spool_state, service=self._file_format.service, state=state)
        await self._record.run(keep, WritePriority.NOW)
        return state


def _months(day: datetime) -> Iterator[tuple[datetime, datetime]]:
    """Yield the start and end of the month before a day's month, then of that month."""
    this = datetime(day.year, day.month, 1, tzinfo=UTC)
    yield (this - timedelta(days=1)).replace(day=1), this
    yield this, (this + timedelta(days=32)).replace(day=1)
