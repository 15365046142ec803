"""Reads a machine's console log, while it is written.

The log of a process or container consists of several files (`drivers.log_file`). That of a virtual machine,
or of a process that an older release started, is one file, whose writer may remove its middle or start it
again at any time. So before a reader goes on, it checks that the last bytes it read are still in the same
place. If they are not, it searches for them from the end, and goes on after them.
"""

from __future__ import annotations

import asyncio
import errno
import os
import re
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import aclosing, closing, contextmanager
from pathlib import Path

import msgspec

from vacnet.drivers.log_file import FILE_BYTES, TIME, file_numbers, renamed_path, times_path

PIECE_BYTES = 1 << 16
OVERLAP_BYTES = 1 << 10
"""How many of the last bytes are compared: about a dozen lines, which hardly occur twice in a log."""
POLL_SECONDS = 0.5
LEFT_OUT = b"\n[vacnet: "
"""The beginning of the line that replaces the removed middle of a single file."""
MISSING = b"[vacnet: output is missing here, because only the beginning and the end of a long log are kept]\n"
_SCREEN_CODE = re.compile(rb"\x1b(?:\[[ -?]{0,32}[@-~]?|\][ -~]{0,256}(?:\x07|\x1b\\)|[78Mc])?")
"""Matches codes for a screen, its cursor and colours (ECMA-48), also those that systemd has cut short."""
_CODE_BEGUN = re.compile(rb"\x1b(?:\[[ -?]{0,32}|\][ -~]{0,256}\x1b?)?\Z")


class Place(msgspec.Struct, frozen=True, order=True, array_like=True):
    """A place in a log: the number of a file, and an offset in it."""

    number: int = 1
    offset: int = 0


class Selection(msgspec.Struct, frozen=True, kw_only=True):
    """Which part of a log is wanted."""

    tail: int | None = None
    """How many of the last lines; None means all."""
    since: int = 0
    """Unix seconds. Of a file without times, all or nothing is taken, depending on its last change."""

    def start_in(self, log: Path) -> Place:
        return max(
            Place() if self.tail is None else _start_of_tail(log, self.tail),
            _start_of_second(log, self.since) if self.since else Place(),
        )


async def console_pieces(
    log: Path, wanted: Selection, *, follow: bool, ended: Callable[[], bool]
) -> AsyncGenerator[bytes]:
    """Yield a part of a log. With `follow`, go on until the machine has `ended`.

    A log that does not exist yet is empty.
    """
    reader = LogReader(log, wanted.start_in(log))
    while True:
        is_last = not follow or ended()
        for piece in reader.new():
            yield piece
        if is_last:
            return
        await asyncio.sleep(POLL_SECONDS)


async def without_screen_codes(pieces: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    """Yield the text of a serial console, which boot loaders and systemd take for a screen."""
    held = b""
    async with aclosing(pieces):
        async for piece in pieces:
            text = held + piece
            held = begun[0] if (begun := _CODE_BEGUN.search(text)) else b""
            if shown := remove_screen_codes(text.removesuffix(held)):
                yield shown


def remove_screen_codes(text: bytes) -> bytes:
    return _SCREEN_CODE.sub(b"", text)


class LogReader:
    """Reads new output from a log. It keeps no file open, so there can be thousands."""

    def __init__(self, log: Path, place: Place) -> None:
        """Start at `place`."""
        self._log = log
        self.place = place
        with _opened(log, place.number) as file:
            start = max(0, place.offset - OVERLAP_BYTES)
            self._overlap = file.read(start, place.offset - start)
            """The last bytes before `place`."""
        self._read_state: tuple[int, ...] | None = None

    def new(self, *, wait_for_line_end: bool = False, in_lines: bool = False) -> Iterator[bytes]:
        """Yield the output from the last call until now, so that a flood does not keep the caller for ever.

        Args:
            wait_for_line_end: leave an unfinished last line for a later call.
            in_lines: end each piece at the end of a line, unless the line is longer than a piece.
        """
        state = _state(self._log)
        if wait_for_line_end and state == self._read_state:
            return
        last = file_numbers(str(self._log))[-1]
        with _opened(self._log, last) as file:
            end = Place(last, file.size)
        while self.place.number <= last:
            piece = self._peek()
            is_unfinished = wait_for_line_end and self.place.number == last and len(piece) < PIECE_BYTES
            if is_unfinished or (in_lines and len(piece) == PIECE_BYTES and b"\n" in piece):
                piece = piece[: piece.rfind(b"\n") + 1]
            if piece:
                self.place = Place(self.place.number, self.place.offset + len(piece))
                self._overlap = (self._overlap + piece)[-OVERLAP_BYTES:]
                yield piece
                if self.place >= end:
                    break
            elif note := self._leave_deleted_file():
                yield note
            elif self.place.number == last:
                break
            else:
                self.place = Place(self.place.number + 1)
                self._overlap = b""
        self._read_state = state

    def _peek(self) -> bytes:
        with _opened(self._log, self.place.number) as file:
            at = self.place.offset
            overlap = self._overlap
            if file.exists and file.read(at - len(overlap), len(overlap)) != overlap:
                self._find_place(file)
            return file.read(self.place.offset, PIECE_BYTES)

    def _find_place(self, file: _File) -> None:
        """Go on after the last bytes that were read, or else at the line that replaces a removed part."""
        at = file.find_last(self._overlap, file.size)
        if at is None:
            at = file.find_last(LEFT_OUT, file.size) or 0
            self._overlap = b""
        self.place = Place(self.place.number, at + len(self._overlap))

    def _leave_deleted_file(self) -> bytes:
        """If this file was deleted, go on with the next that is left, and return a line that says so."""
        kept = next((one for one in file_numbers(str(self._log)) if one >= self.place.number), None)
        if kept is None or kept == self.place.number:
            return b""
        line_end = b"" if self._overlap[-1:] in b"\n" else b"\n"
        self.place = Place(kept)
        self._overlap = b""
        return line_end + MISSING


# --- files ------------------------------------------------------------------------------------------


class _File:
    """An open file. One that does not exist is empty."""

    def __init__(self, path: str) -> None:
        """Symbolic links are not followed, because a machine could use one to read a file of the host."""
        self.exists = False
        self.size = 0
        self.changed = 0.0
        try:
            self._handle = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        except OSError as error:
            if error.errno not in {errno.ENOENT, errno.ELOOP}:
                raise
        else:
            found = os.fstat(self._handle)
            self.exists = True
            self.size = found.st_size
            self.changed = found.st_mtime

    def close(self) -> None:
        if self.exists:
            os.close(self._handle)

    def read(self, at: int, count: int) -> bytes:
        return os.pread(self._handle, count, at) if self.exists else b""

    def find_last(self, needle: bytes, end: int) -> int | None:
        """Return the last position of `needle` before `end`, or None."""
        while end > 0:
            start = max(0, end - PIECE_BYTES)
            if (found := self.read(start, end - start).rfind(needle)) >= 0:
                return start + found
            end = start + len(needle) - 1 if start else 0
        return None


@contextmanager
def _opened(log: Path, number: int) -> Iterator[_File]:
    """Open a file of a log, whichever name it has by now."""
    file = _File(str(log))
    try:
        if file_numbers(str(log))[-1] != number:  # checked afterwards, as it may be renamed at any moment
            newest, file = file, _File(renamed_path(str(log), number))
            newest.close()
        yield file
    finally:
        file.close()


def _state(log: Path) -> tuple[int, ...]:
    """Return something that changes whenever the log does."""
    try:
        found = log.lstat()
    except FileNotFoundError:
        return ()
    return found.st_ino, found.st_size, found.st_ctime_ns


# --- where to begin ---------------------------------------------------------------------------------


def _start_of_tail(log: Path, lines: int) -> Place:
    """Return the place of the last `lines` lines. The log is read backwards in pieces."""
    is_at_end = True
    for number in reversed(file_numbers(str(log))):
        with _opened(log, number) as file:
            at = file.size
            if not lines:
                return Place(number, at)
            if is_at_end and at:
                is_at_end = False
                lines = lines + (file.read(at - 1, 1) == b"\n")
            while at > 0:
                start = max(0, at - PIECE_BYTES)
                piece = file.read(start, at - start)
                line_ends = piece.count(b"\n")
                if line_ends >= lines:
                    return Place(number, start + len(piece.rsplit(b"\n", lines)[0]) + 1)
                lines = lines - line_ends
                at = start
    return Place()


def _start_of_second(log: Path, second: int) -> Place:
    """Return the last place before which all lines are known to be older than `second`."""
    place = Place()
    for number in file_numbers(str(log)):
        with _opened(log, number) as file:
            if file.changed < second - 1:  # the clock for files is a little late
                place = Place(number, file.size) if file.size else place
                continue
            if offset := min(file.size, _offset_of_second(times_path(str(log), number), second)):
                line_end = file.find_last(b"\n", offset)
                return Place(number, 0 if line_end is None else line_end + 1)
            break
    return place


def _offset_of_second(path: str, second: int) -> int:
    """Return where the output of a second begins in a file with these times, or an earlier offset."""
    with closing(_File(path)) as file:
        times = file.read(0, FILE_BYTES)
    offset = 0
    for index, (noted, at) in enumerate(TIME.iter_unpack(times[: len(times) - len(times) % TIME.size])):
        if noted >= second:
            return at if index else 0  # nothing is known about the output before the first time
        offset = at
    return offset
