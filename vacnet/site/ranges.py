"""Lists of hosts as admins type them: `wn[01-12,20],db1`."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from itertools import product

from vacnet.command_errors import UsageError
from vacnet.gossip.constants import FACTORIES_MAX

_NAME = re.compile(r"(?:[^\[\],\s]|\[[^\[\]]*\])+")
_BRACKETS = re.compile(r"\[([^\]]*)\]")
_RANGE = re.compile(r"([0-9]{1,9})(?:-([0-9]{1,9}))?")
_EXAMPLE = "use a form such as wn01,wn02 or 'wn[01-12,20]'"


def expand(lists: Iterable[str]) -> list[str]:
    """Return each name once, in the order given; raise UsageError for a list that cannot be read."""
    names: dict[str, None] = {}
    for text in lists:
        if not _NAME.search(text) or _NAME.sub("", text).strip(", \t\n"):
            raise UsageError("hosts.invalid", f"{text!r} is not a list of hosts", _EXAMPLE)
        for name in _NAME.findall(text):
            pieces = _BRACKETS.split(name)
            parts = [_numbers(piece, text) if index % 2 else [piece] for index, piece in enumerate(pieces)]
            _check_count(len(names) + math.prod(map(len, parts)), text)
            names |= dict.fromkeys(map("".join, product(*parts)))
    return list(names)


def _numbers(ranges: str, text: str) -> list[str]:
    numbers: list[str] = []
    for part in ranges.split(","):
        found = _RANGE.fullmatch(part.strip())
        first, last = (found[1], found[2] or found[1]) if found else ("1", "0")
        if int(first) > int(last):
            raise UsageError(
                "hosts.invalid", f"{text!r}: {part!r} is not an ascending range of numbers", _EXAMPLE
            )
        _check_count(len(numbers) + int(last) - int(first) + 1, text)
        numbers += (f"{number:0{len(first)}}" for number in range(int(first), int(last) + 1))
    return numbers


def _check_count(count: int, text: str) -> None:
    if count > FACTORIES_MAX:
        raise UsageError(
            "hosts.too-many", f"{text!r} expands to more than {FACTORIES_MAX} hosts", "check the ranges"
        )
