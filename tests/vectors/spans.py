"""Stories about rows: what a receiver has after spans came in order or not, twice, or of another life.

The peer tells of itself by ANN and of a third factory by ROWS. What is held in the end is written by hand
here, and the code has to agree.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from tests.vectors import scene
from tests.vectors.stories import NEW, PEER, TAKEN, Held, Step, Story, after_proof, row
from vacnet.gossip.constants import FORGET_SECONDS
from vacnet.gossip.messages import Type
from vacnet.gossip.security import Reject

THIRD: Final = "factory3.example.org"
FIRST_LIFE: Final = 100
LATER_LIFE: Final = 200
TOO_OLD: Final = int(FORGET_SECONDS) * 10 + 10
"""Deciseconds."""

Rows = Mapping[str, int]


def stories() -> list[Story]:
    """Return all of them."""
    return [*_spans(), *_lives(), *_hearsay()]


def _spans() -> Iterator[Story]:
    first, second = _announce(1, 0, 2, {"a": 1, "b": 2}), _announce(2, 2, 3, {"a": 3})
    both = _peer(3, {"a": 3, "b": 2})
    yield after_proof("two spans in order", first, second, then=both)
    yield after_proof("a span that leaves a gap is not applied", second, then=_peer(0, {}))
    yield after_proof("it is held until the gap is closed", second, first, then=both)
    again = _announce(3, 0, 2, {"a": 1, "b": 2})
    yield after_proof("what is told again changes nothing", first, second, again, then=both)
    wide = _announce(2, 1, 3, {"b": 2, "a": 3})
    yield after_proof("spans that overlap", first, wide, then=both)
    beat = _announce(2, 2, 2, {})
    yield after_proof("a beat of the version that is held", first, beat, then=_peer(2, {"a": 1, "b": 2}))
    later = _announce(2, 7, 7, {})
    yield after_proof("a beat of a later version", first, later, then=_peer(2, {"a": 1, "b": 2}))


def _lives() -> Iterator[Story]:
    old = _told(1, FIRST_LIFE, 0, 2, {"a": 1, "b": 2})
    begins, ends = _told(2, LATER_LIFE, 0, 1, {"a": 1}, 2), _told(3, LATER_LIFE, 1, 2, {"c": 2}, 2)
    half = {THIRD: Held(LATER_LIFE, 1, {"a": 1, "b": 0})}
    yield after_proof(
        "a later life begins: its rows are not all there, so the rest stays", old, begins, then=half
    )
    whole = {THIRD: Held(LATER_LIFE, 2, {"a": 1, "c": 2})}
    yield after_proof(
        "its rows are all there: what is left of the last life goes", old, begins, ends, then=whole
    )
    late = _told(4, FIRST_LIFE, 2, 3, {"a": 3})
    yield after_proof("of an earlier life nothing is taken", old, begins, ends, late, then=whole)
    removal = Step(PEER.says(Type.ROWS, NEW + 2, [[_removal()], True]), TAKEN)
    removed = {THIRD: Held(FIRST_LIFE + 1, 1, {})}
    yield after_proof("a factory that is removed loses its rows", old, removal, then=removed)
    yield after_proof("and a late span does not bring them back", old, removal, late, then=removed)
    back = _told(3, LATER_LIFE, 0, 1, {"a": 1})
    yield after_proof("but a new start does", old, removal, back, then={THIRD: Held(LATER_LIFE, 1, {"a": 1})})


def _removal() -> list[Any]:
    factory = [1, "", b"removed", 0, 0, 1000, 128, None, 1, b"", "", 0, 0, 0, 6010]
    return [THIRD, FIRST_LIFE + 1, 0, 1, 1, 0, 300, "192.0.2.3", 8885, factory, []]


def _hearsay() -> Iterator[Story]:
    silent = _told(1, FIRST_LIFE, 0, 1, {"a": 1}, age=TOO_OLD - 100)
    yield after_proof(
        "an unknown factory enters by hearsay", silent, then={THIRD: Held(FIRST_LIFE, 1, {"a": 1})}
    )
    forgotten = _told(1, FIRST_LIFE, 0, 1, {"a": 1}, age=TOO_OLD)
    yield after_proof("one that was not heard for a day does not", forgotten, then={})
    me = _told(1, scene.RECEIVER_EPOCH + 5, 0, 1, {"a": 1}, name=scene.RECEIVER)
    yield after_proof("nothing is taken about the receiver itself", me, then={})
    banned = _told(1, FIRST_LIFE, 0, 1, {"a": 1}, name=scene.EXCLUDED)
    yield after_proof("nor about who is excluded", banned, then={})
    good, bad = (_origin(1, FIRST_LIFE, 0, 1, {"a": version}) for version in (1, 2))
    mixed = Step(PEER.says(Type.ROWS, NEW + 1, [[good, bad], True]), Reject.DECODE)
    yield after_proof("a good span beside a bad one is refused with it", mixed, then={})
    cursor = _told(1, FIRST_LIFE, 0, 1, {"a": 1}, name="f\x1b[2J")
    yield after_proof("nor under a name that cannot be shown", cursor, then={})


def _peer(version: int, rows: Rows) -> dict[str, Held]:
    return {scene.SENDER: Held(scene.SENDER_EPOCH, version, rows)}


def _announce(number: int, start: int, end: int, rows: Rows) -> Step:
    body = [start, end, end, False, None, _rows(rows)]
    return Step(PEER.says(Type.ANN, NEW + number, body), TAKEN)


def _told(number: int, *span: Any, age: int = 10, name: str = THIRD) -> Step:
    """Return a ROWS about a third factory."""
    origin = _origin(number, *span, age=age, name=name)
    return Step(PEER.says(Type.ROWS, NEW + number, [[origin], True]), TAKEN)


def _origin(
    counter: int,
    epoch: int,
    start: int,
    end: int,
    rows: Rows,
    latest: int = 0,
    *,
    age: int = 10,
    name: str = THIRD,
) -> list[Any]:
    versions = [start, end, max(end, latest)]
    return [name, epoch, *versions, counter, age, "192.0.2.3", 8885, None, _rows(rows)]


def _rows(rows: Rows) -> list[Any]:
    return [row(target=target, version=version) for target, version in rows.items()]
