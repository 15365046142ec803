"""The output of a target's machines, as a factory streams it: one JSON document on each line.

Empty lines between the documents only show that the factory is alive.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

DOCUMENT_BYTES_MAX = 1 << 18
"""More than a piece of a log takes in base64."""


class Output(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Lines of one machine. A document without a machine says that all output until now has been sent."""

    factory: str
    machine: str = ""
    id: str = ""
    lines: bytes = b""
    """Whole lines, except that a very long line comes in several parts."""


def decode_output(chunks: Iterable[bytes]) -> Iterator[Output]:
    """Yield the documents of a stream; raise `msgspec.MsgspecError` if it has anything else."""
    decoder = msgspec.json.Decoder(Output)
    rest = b""
    for chunk in chunks:
        *documents, rest = (rest + chunk).split(b"\n")
        yield from map(decoder.decode, filter(None, documents))
        if len(rest) > DOCUMENT_BYTES_MAX:
            raise msgspec.DecodeError("a line is too long")
    if rest:
        raise msgspec.DecodeError("the last line is incomplete")
