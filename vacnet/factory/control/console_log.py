"""Reads a machine's console log for `vacnet logs`, while it is written.

The size of a console log is limited, so its writer may remove its middle or start it again at any time.
Before a reader goes on, it checks that the last bytes it read are still in the same place. If they are not,
it searches for them from the end, and goes on after them.
"""

from __future__ import annotations

import asyncio
import errno
import os
import re
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import aclosing, suppress
from pathlib import Path

PIECE_BYTES = 1 << 16
OVERLAP_BYTES = 1 << 10
"""How many of the last bytes are compared: about a dozen lines, which hardly occur twice in a log."""
POLL_SECONDS = 0.5
LEFT_OUT = b"\n[vacnet: "
"""The beginning of the line that replaces the removed middle of a log."""
_SCREEN_CODE = re.compile(rb"\x1b(?:\[[ -?]{0,32}[@-~]?|\][ -~]{0,256}(?:\x07|\x1b\\)|[78Mc])?")
"""Matches codes for a screen, its cursor and colours (ECMA-48), also those that systemd has cut short."""
_CODE_BEGUN = re.compile(rb"\x1b(?:\[[ -?]{0,32}|\][ -~]{0,256}\x1b?)?\Z")


async def console_pieces(
    log: Path, tail: int | None, *, follow: bool, ended: Callable[[], bool]
) -> AsyncGenerator[bytes]:
    """Yield the last `tail` lines of a log (None: all). With `follow`, go on until the machine has `ended`.

    A log that does not exist yet is empty.
    """
    reader = LogReader(log, 0 if tail is None else _start_of_tail(log, tail))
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
            if shown := _SCREEN_CODE.sub(b"", text.removesuffix(held)):
                yield shown


class LogReader:
    """Reads new output from a log."""

    def __init__(self, log: Path, at: int) -> None:
        """Start at the offset `at`."""
        self._log = log
        self._at = at
        self._overlap = _read(log, max(0, at - OVERLAP_BYTES), OVERLAP_BYTES)[: min(at, OVERLAP_BYTES)]
        """The last bytes before `_at`."""

    def new(self) -> Iterator[bytes]:
        """Yield the output since the last call."""
        while piece := self._next():
            self._at += len(piece)
            self._overlap = (self._overlap + piece)[-OVERLAP_BYTES:]
            yield piece

    def _next(self) -> bytes:
        found = self._read_with_overlap()
        if not found.startswith(self._overlap):
            self._find_place()
            found = self._read_with_overlap()
        return found[len(self._overlap) :]

    def _read_with_overlap(self) -> bytes:
        return _read(self._log, self._at - len(self._overlap), len(self._overlap))

    def _find_place(self) -> None:
        """Go on after the last bytes that were read, or else at the line that replaces a removed part."""
        at = _find_last(self._log, self._overlap)
        if at is None:
            at, self._overlap = _find_last(self._log, LEFT_OUT) or 0, b""
        self._at = at + len(self._overlap)


def _read(log: Path, at: int, overlap: int = 0) -> bytes:
    """Return a piece of a log and `overlap` bytes more, or nothing if there is no log.

    Symbolic links are not followed, because a machine could use one to read a file of the host.
    """
    try:
        with open(log, "rb", opener=_open_without_following) as file:
            file.seek(at)
            return file.read(overlap + PIECE_BYTES)
    except OSError as error:
        if error.errno in {errno.ENOENT, errno.ELOOP}:
            return b""
        raise


def _open_without_following(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK)


def _size(log: Path) -> int:
    with suppress(FileNotFoundError):
        return log.lstat().st_size
    return 0


def _find_last(log: Path, needle: bytes) -> int | None:
    """Return the last position of `needle` in a log, or None."""
    end = _size(log)
    while end > 0:
        start = max(0, end - PIECE_BYTES)
        if (found := _read(log, start)[: end - start].rfind(needle)) >= 0:
            return start + found
        end = start + len(needle) - 1 if start else 0
    return None


def _start_of_tail(log: Path, lines: int) -> int:
    """Return the offset of the last `lines` lines. The log is read backwards in pieces."""
    end = at = _size(log)
    if not lines:
        return end
    wanted = lines + 1 if _read(log, max(0, end - 1)) == b"\n" else lines
    while at > 0:
        start = max(0, at - PIECE_BYTES)
        piece = _read(log, start)[: at - start]
        line_ends = piece.count(b"\n")
        if line_ends >= wanted:
            return start + len(piece.rsplit(b"\n", wanted)[0]) + 1
        wanted, at = wanted - line_ends, start
    return 0
