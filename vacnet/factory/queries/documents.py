"""Answers to other factories that are too long for a datagram, such as `why` and `history`.

Such a document is JSON, compressed and cut into details (`protocol/SPEC.md`). It is made once and kept,
so that all its pieces are of the same moment.
"""

from __future__ import annotations

import asyncio
import base64
import secrets
import zlib
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import msgspec

from vacnet.factory.host import boot_seconds
from vacnet.gossip.constants import DETAIL_BYTES_MAX, ROWS_MAX, make_room
from vacnet.gossip.rows import Detail, QueryResult

SUBJECT = "?"
"""Stands before the subject in the first query for a document."""
PIECES_MAX = 4096
"""One megabyte, which takes five seconds to send."""
UNPACKED_BYTES_MAX = 16 << 20
"""`why` has 4 MB with 10,000 factories."""
KEPT_MAX = 8
FRESH_SECONDS = 1.0
"""A finished document is used again for this long, so that a query that was repeated meanwhile finds it."""


def pack(value: object) -> str:
    """Return a value as the text of a document."""
    return base64.b64encode(zlib.compress(msgspec.json.encode(value))).decode()


def unpack(pieces: Iterable[Detail], kind: Any) -> Any:
    """Return the value of a document; raise ValueError if it is incomplete, too large or of another type."""
    try:
        packed = base64.b64decode("".join(piece.value for piece in pieces))
        stream = zlib.decompressobj()
        value = msgspec.json.decode(stream.decompress(packed, UNPACKED_BYTES_MAX), type=kind)
    except (zlib.error, msgspec.MsgspecError, RecursionError) as error:
        raise ValueError(str(error)) from error
    if not stream.eof:
        raise ValueError("the checksum is truncated")
    return value


class _Document(msgspec.Struct):
    subject: str
    text: str
    made_at: float


class Documents:
    """The newest documents of one topic."""

    def __init__(self, make: Callable[[str], Awaitable[object]]) -> None:
        """Get the value for a subject from `make`."""
        self._make = make
        self._kept: dict[str, _Document] = {}
        self._making = asyncio.Lock()  # one at a time, so that queries cannot keep the record busy

    async def page(self, after: str) -> QueryResult:
        """Return the pieces that follow the one named `after`, or the first ones for a subject."""
        if after.startswith(SUBJECT):
            name = await self._name_of(after.removeprefix(SUBJECT))
            first = 0
        else:
            name, _, last = after.partition(".")
            if name not in self._kept or not last.isdecimal():
                return QueryResult()
            first = int(last) + 1
        text = self._kept[name].text
        starts = range(0, len(text), DETAIL_BYTES_MAX)[first:]
        pieces = (
            Detail(f"{name}.{number}", text[start : start + DETAIL_BYTES_MAX])
            for number, start in enumerate(starts[:ROWS_MAX], first)
        )
        return QueryResult(details=tuple(pieces), more=len(starts) > ROWS_MAX)

    async def _name_of(self, subject: str) -> str:
        """Return the name of a fresh document about a subject; it is made if there is none."""
        async with self._making:
            for name, kept in self._kept.items():
                if kept.subject == subject and boot_seconds() < kept.made_at + FRESH_SECONDS:
                    return name
            text = await asyncio.to_thread(pack, await self._make(subject))
            make_room(self._kept, KEPT_MAX)
            name = secrets.token_hex(4)
            self._kept[name] = _Document(subject, text, boot_seconds())
            return name
