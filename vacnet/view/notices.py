"""Warnings about other factories: wrong keys, name conflicts, and settings that differ.

They are written for an admin who finds an address in a log and knows nothing about keys.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from math import isclose

from msgspec.structs import replace

from vacnet.config.text import format_address
from vacnet.gossip.datagram_checks import REFUSALS, UnknownKeySender
from vacnet.gossip.messages import Address
from vacnet.gossip.protocol import Gossip
from vacnet.gossip.rows import TargetRow
from vacnet.gossip.security import Reject
from vacnet.gossip.table import Member, Table
from vacnet.problems import Problem
from vacnet.quantities import duration

OTHER_VERSION = "gossip.other-version"
"""The event for a factory that has no protocol version in common with this one."""

# --- wrong keys -------------------------------------------------------------------------------------------

_BRIEF_TEXTS: Mapping[Reject, str] = {
    Reject.KEY: "uses an unknown key",
    Reject.TAG: "seems to be in another space",
}


def wrong_key_warnings(gossip: Gossip, now: float, *, brief: bool = False) -> dict[Address, Problem]:
    """Return a warning for each address whose datagrams are refused; a `brief` one fits in 80 columns."""
    warnings = {}
    for sender in gossip.unknown_key_senders(now):
        address = format_address(*sender.address)
        problem = _wrong_key(sender, brief=brief)
        text = (
            f"{address} {problem.text}" if brief else f"datagrams from {address} are refused: {problem.text}"
        )
        warnings[sender.address] = replace(problem, text=text)
    return warnings


def _wrong_key(sender: UnknownKeySender, *, brief: bool) -> Problem:
    problem = REFUSALS[sender.reason]
    if brief:
        return Problem(problem.code, _BRIEF_TEXTS[sender.reason], "see `vacnet peers list`")
    return replace(problem, text=f"{problem.text} (last datagram: {duration(sender.ago)} ago)")


def why_unheard(gossip: Gossip, now: float, *, brief: bool = False) -> dict[Address, Problem]:
    """Return for each address why no peer is heard from there, if that is known."""
    wrong_keys = {one.address: _wrong_key(one, brief=brief) for one in gossip.unknown_key_senders(now)}
    return dict(_other_conflicts(gossip.table, now)) | wrong_keys | _own_conflict(gossip, now)


# --- name conflicts: two running factories have the same name ---------------------------------------------

NAME_CONFLICT_REMEDY = (
    "stop one of the two, or restart one with a different name in [factory] and a different state_directory"
)


def name_conflict(member: Member, now: float) -> Problem | None:
    """Return where two factories with this member's name are running, or None if there is only one."""
    second = member.conflict_address(now)
    if second is None or member.address is None:
        return None
    at = " and at ".join(sorted((format_address(*member.address), format_address(*second))))
    return Problem(
        "name.conflict", f"two factories with this name are running, at {at}", NAME_CONFLICT_REMEDY
    )


def name_conflict_warnings(table: Table, now: float) -> tuple[Problem, ...]:
    """Return the name conflicts among the other factories."""
    return tuple(problem.about(one.name) for one in table.others() if (problem := name_conflict(one, now)))


def name_conflict_addresses(gossip: Gossip, now: float) -> frozenset[Address]:
    """Return the addresses of factories that have the name of a known factory, or ours."""
    return frozenset(dict(_other_conflicts(gossip.table, now)) | _own_conflict(gossip, now))


def _other_conflicts(table: Table, now: float) -> Iterator[tuple[Address, Problem]]:
    for one in table.others():
        if (second := one.conflict_address(now)) is not None and one.address is not None:
            text = f"another factory named {one.name} is running at {format_address(*one.address)}"
            yield second, Problem("name.conflict", text, NAME_CONFLICT_REMEDY)


def _own_conflict(gossip: Gossip, now: float) -> dict[Address, Problem]:
    if (address := gossip.name_conflict_address(now)) is None:
        return {}
    text = "another factory with this factory's name is running there"
    return {address: Problem("name.own-conflict", text, NAME_CONFLICT_REMEDY)}


# --- settings that differ ---------------------------------------------------------------------------------

NAMED_MAX = 3
"""How many targets are named for each kind of difference; the rest are counted."""
SHARE_TOLERANCE = 1e-3
"""Shares are rounded on the wire."""
ELSEWHERE = "pipes, [defaults] or user_data options"
"""Settings that are in no gossip row; only the digest of all settings shows that they differ."""


def differences(theirs: Mapping[str, TargetRow], ours: Mapping[str, TargetRow]) -> str:
    """Describe how another factory's targets differ from ours, as far as their rows show it."""
    there = _offered(theirs)
    here = _offered(ours)
    both = sorted(there.keys() & here.keys())
    defined = [name for name in both if there[name].digest != here[name].digest]
    shared = [
        name
        for name in both
        if name not in defined and not isclose(there[name].share, here[name].share, rel_tol=SHARE_TOLERANCE)
    ]
    kinds = (
        ("definition of", defined),
        ("share of", shared),
        ("only there:", sorted(there.keys() - here.keys())),
        ("only here:", sorted(here.keys() - there.keys())),
    )
    return "; ".join(f"{kind} {_summarize(names)}" for kind, names in kinds if names) or ELSEWHERE


def _offered(rows: Mapping[str, TargetRow]) -> dict[str, TargetRow]:
    return {name: row for name, row in rows.items() if not row.gone}


def _summarize(names: Sequence[str]) -> str:
    left = len(names) - NAMED_MAX
    return ", ".join(names[:NAMED_MAX]) + (f" and {left} more" if left > 0 else "")
