"""Names of hosts as people read them: without the domain that all share, and 2 before 10."""

from __future__ import annotations

import re
from collections.abc import Iterable

_NUMBERS = re.compile(r"([0-9]+)")
_LAST_NUMBER = re.compile(r"([^.]*?)([0-9]{1,9})([^0-9.]*(?:\..*)?)")
"""The last number in the first label of a name, and what stands before and after it."""


def natural_key(name: str) -> tuple[list[int | str], str]:
    """Return a key that sorts `vac2` before `vac10`."""
    parts = _NUMBERS.split(name)
    return [int(part) if index % 2 else part for index, part in enumerate(parts)], name


def common_domain(names: Iterable[str]) -> str:
    """Return the longest domain that all names share, such as `.example.org`; empty if there is none.

    Addresses, which stand for hosts that were never heard from, do not count.
    """
    domains = {name.partition(".")[2] for name in names if not _is_address(name)}
    shared = []
    for labels in zip(*(reversed(domain.split(".")) for domain in domains), strict=False):
        if len(set(labels)) > 1 or not labels[0]:
            break
        shared.append(labels[0])
    return "".join(f".{label}" for label in reversed(shared))


def short_name(name: str, domain: str) -> str:
    """Return a name without the `common_domain`."""
    return name.removesuffix(domain)


def as_ranges(names: Iterable[str]) -> list[str]:
    """Return names as admins write them: `wn01`, `wn02`, `wn03` and `wn07` become `wn[01-03,07]`."""
    alike: dict[tuple[str, str | None], list[str]] = {}
    for name in sorted(set(names), key=natural_key):
        found = None if _is_address(name) else _LAST_NUMBER.fullmatch(name)
        before, number, after = found.groups() if found else (name, "", None)
        alike.setdefault((before, after), []).append(number)
    return [before + _numbers(numbers) + (after or "") for (before, after), numbers in alike.items()]


def _numbers(numbers: list[str]) -> str:
    runs: list[list[str]] = []
    for number in numbers:
        if runs and number == f"{int(runs[-1][-1]) + 1:0{len(runs[-1][0])}}":
            runs[-1].append(number)
        else:
            runs.append([number])
    text = ",".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else run[0] for run in runs)
    return f"[{text}]" if len(numbers) > 1 else text


def _is_address(name: str) -> bool:
    return ":" in name or name.rpartition(".")[2].isdecimal()
