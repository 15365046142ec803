"""Digests, with which factories compare their definitions. They must stay the same between releases."""

from __future__ import annotations

import functools
import hashlib
from collections.abc import Mapping

import msgspec


def changed_fields(value: msgspec.Struct, ignored: set[str]) -> dict[str, object]:
    """Return the fields that differ from their built-in value, except `ignored`.

    So if a release adds an option, digests only change where it is used.
    """
    built_in = _built_in(type(value))
    fields = {name: getattr(value, name) for name in built_in if name not in ignored}
    return {name: value for name, value in fields.items() if value != built_in[name]}


@functools.cache  # msgspec takes a millisecond, and a pipe may have hundreds of targets
def _built_in(kind: type[msgspec.Struct]) -> Mapping[str, object]:
    """Return the built-in values of a struct's fields."""
    return {field.name: field.default for field in msgspec.structs.fields(kind)}


def content_digest(kind: bytes, content: object) -> bytes:
    """Return an 8-byte digest that is the same on all factories if the content is.

    It is a BLAKE2b hash (RFC 7693) of JSON with sorted keys, so the order of a table does not matter. 64 bits
    are enough to tell a few hundred definitions apart; the digest is not used for security.

    Args:
        kind: What is digested, at most 16 bytes. Equal contents of different kinds have different digests.
        content: Structs, mappings, sequences, sets, strings and numbers.
    """
    encoded = msgspec.json.encode(_to_json_value(content), order="sorted")
    return hashlib.blake2b(encoded, digest_size=8, person=kind).digest()


def _to_json_value(value: object) -> object:
    """Convert a value for JSON: keys of mappings become strings, and sets become sorted lists."""
    if isinstance(value, msgspec.Struct):
        return {name: _to_json_value(getattr(value, name)) for name in value.__struct_fields__}
    if isinstance(value, Mapping):
        return {str(key): _to_json_value(inner) for key, inner in value.items()}
    if isinstance(value, frozenset | set):
        return sorted((_to_json_value(inner) for inner in value), key=str)
    if isinstance(value, list | tuple):
        return [_to_json_value(inner) for inner in value]
    return value
