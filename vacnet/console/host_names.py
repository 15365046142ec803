"""Names of hosts as people read them: without the domain that all share, and 2 before 10."""

from __future__ import annotations

import re
from collections.abc import Iterable

_NUMBERS = re.compile(r"([0-9]+)")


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


def _is_address(name: str) -> bool:
    return ":" in name or name.rpartition(".")[2].isdecimal()
