"""Sends the output of machines to systemd's journal, with `output_to_journal`.

The lines are read from the machines' logs, so a slow journal delays no machine, and all engines are served
alike. A file in the state directory says how far they were sent, for the next start of the factory.

Source: systemd, "Native Journal Protocol".
"""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Callable
from contextlib import aclosing, suppress
from pathlib import Path

import msgspec

from vacnet.api.conditions import Topic
from vacnet.config.site import Settings
from vacnet.disk import write_atomically
from vacnet.factory.control.console_log import POLL_SECONDS, Place, Selection
from vacnet.factory.control.machine_logs import MachineLogs
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import tick
from vacnet.problems import Problem
from vacnet.record.rows import NamedMachine, RecordError
from vacnet.record.store import Record

SOCKET = "/run/systemd/journal/socket"
PROGRESS = "journal.json"
CHECK_SECONDS = 5.0
"""How often to look whether the setting has been turned on, or the journal is back."""
STALLED_SECONDS = 10.0
LINES_AT_ONCE = 100
"""After so many lines, the factory's other tasks get a turn."""


class Progress(msgspec.Struct, frozen=True):
    """The arguments of `MachineLogs.resume`."""

    serial: int
    places: dict[str, Place]


class Journal:
    """Follows the logs of all machines while the setting is on."""

    def __init__(
        self,
        record: Record,
        settings: Callable[[], Settings],
        is_finished: Callable[[str], bool],
        warnings: Warnings,
    ) -> None:
        """`is_finished` says whether a machine's log is complete."""
        self._record = record
        self._settings = settings
        self._is_finished = is_finished
        self._warnings = warnings
        self._state = Path(settings().state_directory)
        self._socket: socket.socket | None = None
        self._off_wall = time.time()
        """When the setting was last seen to be off. Older output is not sent."""

    async def run(self) -> None:
        while True:
            try:
                with suppress(RecordError):  # the record warns by itself
                    await self._follow()
            finally:
                self._disconnect()
            if not self._is_on():
                self._off_wall = time.time()
                self._warnings.replace(Topic.JOURNAL, ())
                with suppress(OSError):
                    (self._state / PROGRESS).unlink()
            await tick(CHECK_SECONDS)

    def _is_on(self) -> bool:
        return self._settings().factory.output_to_journal

    async def _follow(self) -> None:
        if not self._is_on():
            return
        logs = MachineLogs(self._record, self._state / "machines", self._is_finished)
        saved = self._load()
        if saved:
            await logs.resume(saved.serial, saved.places)
        else:
            await logs.begin(Selection(since=int(self._off_wall)))
        while self._is_on():
            async with aclosing(logs.new()) as batches:
                async for batch in batches:
                    for machine, lines in batch:
                        await self._send_lines(machine, lines)
                    if (progress := Progress(logs.serial, logs.places())) != saved:
                        await asyncio.to_thread(self._save, saved := progress)
            await tick(POLL_SECONDS)

    def _load(self) -> Progress | None:
        with suppress(OSError, msgspec.MsgspecError):
            return msgspec.json.decode((self._state / PROGRESS).read_bytes(), type=Progress)
        return None

    def _save(self, progress: Progress) -> None:
        with suppress(OSError):  # on a full disk, the next start repeats some lines
            write_atomically(self._state / PROGRESS, msgspec.json.encode(progress), 0o600)

    async def _send_lines(self, machine: NamedMachine, lines: bytes) -> None:
        # Docker's journald driver gives a container's labels the same names.
        fields = (
            f"SYSLOG_IDENTIFIER={machine.name}\nPRIORITY=6\nVACNET_TARGET={machine.target}\n"
            f"VACNET_MACHINE={machine.id}\nVACNET_NAME={machine.name}\nMESSAGE="
        ).encode()
        for count, line in enumerate(lines.removesuffix(b"\n").split(b"\n")):
            if count % LINES_AT_ONCE == 0:
                await asyncio.sleep(0)
            while self._is_on() and not await self._send(fields + line + b"\n"):
                await tick(CHECK_SECONDS)
        self._warnings.replace(Topic.JOURNAL, ())

    async def _send(self, entry: bytes) -> bool:
        """Send an entry, or else warn and return False."""
        try:
            if self._socket is None:
                self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
                self._socket.connect(SOCKET)
            try:
                self._socket.send(entry)
            except BlockingIOError:
                async with asyncio.timeout(STALLED_SECONDS):
                    await asyncio.get_running_loop().sock_sendall(self._socket, entry)
        except OSError as error:
            self._disconnect()
            why = error.strerror or "it is not reading"
            text = f"the workers' output cannot be sent to the journal at {SOCKET} ({why})"
            remedy = "check `systemctl status systemd-journald`, or remove output_to_journal from [factory]"
            self._warnings.replace(Topic.JOURNAL, [Problem("journal.unavailable", text, remedy)])
            return False
        return True

    def _disconnect(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket = None
