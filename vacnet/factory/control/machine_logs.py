"""Reads the logs of many machines, also of those that have ended or start later."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Collection, Iterator, Mapping
from contextlib import aclosing
from pathlib import Path

import msgspec

from vacnet.api.output import Output
from vacnet.config.engines import TRAITS_OF_KIND
from vacnet.factory.control.console_log import POLL_SECONDS, LogReader, Place, Selection, remove_screen_codes
from vacnet.machines.directory import modified_ns
from vacnet.machines.spec import CONSOLE
from vacnet.paths import exists
from vacnet.record.rows import NamedMachine
from vacnet.record.store import Record

BATCH_BYTES = 1 << 18
BATCH_PIECES = 1000
"""A thread reads this much at a time, counting a log without new output as one piece."""
END_MARGIN_SECONDS = 3600
"""The end of a machine that was lost is only estimated, so its log may be newer."""
WITH_CONSOLE = frozenset(code for code, traits in TRAITS_OF_KIND.items() if traits.has_own_kernel)
"""The kinds of machines whose output has the codes that firmware and kernels send to a screen."""
DELETED = b"[vacnet: this machine's log has been deleted]\n"

Batch = list[tuple[NamedMachine, bytes]]


class MachineLogs:
    """The logs of a target's machines, or of all machines. Call `begin` or `resume`, and then `new`."""

    def __init__(
        self, record: Record, machines: Path, is_finished: Callable[[str], bool], target: str = ""
    ) -> None:
        """`machines` has their directories; `is_finished` says whether a machine's log is complete."""
        self._record = record
        self._machines = machines
        self._is_finished = is_finished
        self._target = target
        self._starts: dict[NamedMachine, Selection | Place] = {}
        """The machines whose logs have not been read to their end, oldest first."""
        self._readers: dict[NamedMachine, LogReader] = {}
        self.serial = 0
        """Where to look for new machines in the record."""
        self._known: set[str] = set()
        """The ids of the machines that the record returned last."""

    async def begin(self, wanted: Selection) -> bool:
        """Take the machines that may have output in this selection. Return False if there are none."""
        ended_since = wanted.since - END_MARGIN_SECONDS
        self.serial, found = await self._record.machines_since(self._target, ended_since)
        self._starts = dict.fromkeys(found, wanted)
        self._known = {one.id for one in found}
        return bool(found)

    async def resume(self, serial: int, places: Mapping[str, Place]) -> None:
        """Go on where an earlier reader had this `serial` and these `places`."""
        self.serial = serial
        self._known = set(places)
        self._starts = {one: places[one.id] for one in await self._record.named_machines(list(places))}

    def places(self) -> dict[str, Place]:
        """Return how far each unfinished log has been read, by the id of its machine."""
        unread = {one.id: at if isinstance(at, Place) else Place() for one, at in self._starts.items()}
        return unread | {one.id: reader.place for one, reader in self._readers.items()}

    async def new(self, *, is_last: bool = False) -> AsyncGenerator[Batch]:
        """Yield the lines since the last call, machine by machine. A batch may be empty."""
        self.serial, found = await self._record.machines_after(self._target, self.serial)
        self._starts |= {one: Place() for one in found if one.id not in self._known}
        self._known = {one.id for one in found}
        pieces = self._pieces({one for one in self._starts if is_last or self._is_finished(one.id)})
        while batch := await asyncio.to_thread(_take_batch, pieces):
            yield [(machine, lines) for machine, lines in batch if lines]

    def _pieces(self, complete: Collection[NamedMachine]) -> Iterator[tuple[NamedMachine, bytes]]:
        for machine, start in list(self._starts.items()):
            is_over = machine in complete
            try:
                for lines in self._lines(machine, start, is_complete=is_over):
                    yield machine, lines
                note = b""
            except OSError as error:
                is_over = True
                note = f"[vacnet: this machine's log cannot be read: {error.strerror}]\n".encode()
            if is_over:
                del self._starts[machine]
                self._readers.pop(machine, None)
            yield machine, note

    def _lines(
        self, machine: NamedMachine, start: Selection | Place, *, is_complete: bool
    ) -> Iterator[bytes]:
        if machine not in self._readers:
            log = self._machines / machine.id / CONSOLE
            if _ran_within(machine, start) and not exists(log.parent):
                yield DELETED
            elif _was_moved_within(log, start):
                yield f"[vacnet: libvirt has moved earlier output to {log}.0]\n".encode()
            self._readers[machine] = LogReader(
                log, start if isinstance(start, Place) else start.start_in(log)
            )
        for lines in self._readers[machine].new(wait_for_line_end=not is_complete, in_lines=True):
            yield remove_screen_codes(lines) if machine.kind in WITH_CONSOLE else lines


def _ran_within(machine: NamedMachine, start: Selection | Place) -> bool:
    if machine.started_wall is None or machine.ended_wall is None:
        return False
    return isinstance(start, Place) or (start.tail != 0 and machine.ended_wall >= start.since)


def _was_moved_within(log: Path, start: Selection | Place) -> bool:
    """Return whether virtlogd has begun a new file, and the previous one may have wanted output."""
    if isinstance(start, Place) or start.tail is not None:
        return False
    return (modified_ns(log.parent, f"{log.name}.0") or -1) >= start.since * 10**9


def _take_batch(pieces: Iterator[tuple[NamedMachine, bytes]]) -> Batch:
    batch = []
    size = 0
    for machine, lines in pieces:
        batch.append((machine, lines))
        size += len(lines)
        if size >= BATCH_BYTES or len(batch) == BATCH_PIECES:
            break
    return batch


async def output_stream(logs: MachineLogs, factory: str, *, follow: bool) -> AsyncGenerator[bytes]:
    """Yield the stream that `api.output` describes."""
    encoder = msgspec.json.Encoder()
    while True:
        async with aclosing(logs.new(is_last=not follow)) as batches:
            async for batch in batches:
                found = [
                    Output(factory=factory, machine=one.name, id=one.id, lines=new) for one, new in batch
                ]
                yield encoder.encode_lines(found) or b"\n"
        yield encoder.encode_lines([Output(factory=factory)])
        if not follow:
            return
        await asyncio.sleep(POLL_SECONDS)
