"""The messages of the protocol as tables of fields, for the specification, the vectors and the dissector.

Names, order, types and bounds are read from the types of `vacnet.gossip.messages`, so nothing made from these
tables can differ from the codec. A field without unit and meaning in `wire_meanings` is an error.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import msgspec
from msgspec import inspect

from tools.pages.wire_meanings import MEANINGS
from vacnet.gossip.messages import SHAPES, Type


@dataclass(frozen=True, slots=True, kw_only=True)
class Field:
    """One element of a shape's array."""

    name: str
    kind: str
    """`int`, `bool`, `str`, `bytes`, `list` or `shape`."""
    low: int
    """Of the value of an `int`, of the length of anything else."""
    high: int | None
    """None: bounded by the datagram alone."""
    nullable: bool
    required: bool
    default: Any
    shape: str
    """Name of the shape of a `shape`, or of the items of a `list`; else empty."""
    unit: str
    meaning: str


@dataclass(frozen=True, slots=True)
class Shape:
    """One array of the protocol."""

    name: str
    fields: tuple[Field, ...]

    @property
    def required(self) -> int:
        """Return how many leading fields must be there."""
        return sum(field.required for field in self.fields)


def shapes() -> dict[str, Shape]:
    """Return every shape by its name, each after those that it contains."""
    found: dict[str, Shape] = {}
    for struct in SHAPES.values():
        _gather(inspect.type_info(struct), found)
    return found


def messages() -> dict[Type, str]:
    """Return the name of the shape of each type of message."""
    return {Type(kind): _name(struct) for kind, struct in SHAPES.items()}


def _name(struct: type) -> str:
    """Return the name in the specification of a type of `vacnet.gossip.messages`."""
    rows = {"WireTarget": "TargetRow", "WireFactory": "FactoryRow"}
    return rows.get(struct.__name__, struct.__name__.removeprefix("Wire"))


def _gather(info: inspect.Type, found: dict[str, Shape]) -> None:
    if not isinstance(info, inspect.StructType):
        return
    for field in info.fields:
        _gather(_inner(field.type), found)
    name = _name(info.cls)
    found[name] = Shape(name, tuple(_field(field, MEANINGS[name][field.name]) for field in info.fields))


def _not_null(info: inspect.UnionType) -> inspect.Type:
    return next(one for one in info.types if not isinstance(one, inspect.NoneType))


def _inner(info: inspect.Type) -> inspect.Type:
    """Return the type of a field without null, or of the items of a list."""
    if isinstance(info, inspect.UnionType):
        info = _not_null(info)
    return info.item_type if isinstance(info, inspect.ListType) else info


def _field(field: inspect.Field, meaning: tuple[str, str]) -> Field:
    nullable = isinstance(field.type, inspect.UnionType)
    info = _not_null(field.type) if isinstance(field.type, inspect.UnionType) else field.type
    kind, low, high = _bounds(info)
    inner = _inner(info)
    return Field(
        name=field.name,
        kind=kind,
        low=low,
        high=high,
        nullable=nullable,
        required=field.required,
        default=_default(field),
        shape=_name(inner.cls) if isinstance(inner, inspect.StructType) else "",
        unit=meaning[0],
        meaning=meaning[1],
    )


def _default(field: inspect.Field) -> Any:
    if field.default is not msgspec.NODEFAULT:
        return field.default
    return None if field.default_factory is msgspec.NODEFAULT else field.default_factory()


def _bounds(info: inspect.Type) -> tuple[str, int, int | None]:
    match info:
        case inspect.IntType(ge=low, le=high):
            return "int", low or 0, (1 << 64) - 1 if high is None else high
        case inspect.StrType() | inspect.BytesType() | inspect.ListType():
            kinds = {inspect.StrType: "str", inspect.BytesType: "bytes", inspect.ListType: "list"}
            return kinds[type(info)], info.min_length or 0, info.max_length
        case inspect.BoolType():
            return "bool", 0, 1
        case inspect.StructType():
            return "shape", 0, None
    raise TypeError(f"the protocol has no fields of type {info}")
