"""Entries and evidence, which syncs carry as bytes: that takes a third of the space of arrays."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import Final, NamedTuple, TypeVar


class Entry(NamedTuple):
    """A factory's id and epoch, and a version of its rows; 16 bytes."""

    factory_id: bytes
    epoch: int
    version: int


class Evidence(NamedTuple):
    """The highest sequence number received from a factory, and how many deciseconds ago; 24 bytes."""

    factory_id: bytes
    epoch: int
    counter: int
    age: int


_PACKED: Final = {Entry: struct.Struct(">8sII"), Evidence: struct.Struct(">8sIQI")}
_Packed = TypeVar("_Packed", Entry, Evidence)


def pack(items: Iterable[Entry | Evidence]) -> bytes:
    """Concatenate entries or evidence as bytes of fixed size."""
    return b"".join([_PACKED[type(item)].pack(*item) for item in items])


def unpack(kind: type[_Packed], data: bytes) -> list[_Packed]:
    """Return the entries or evidence in these bytes, ignoring an incomplete last one."""
    packed = _PACKED[kind]
    whole = len(data) - len(data) % packed.size
    return [kind(*fields) for fields in packed.iter_unpack(data[:whole])]
