"""What an admin is told of other factories: unknown keys, two of one name, settings that differ.

Each text says what it means and what to do, for somebody who meets an address in a log and knows nothing of
keys.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from math import isclose

from vacnet.config.text import format_address
from vacnet.gossip.datagram_checks import REFUSALS, UnknownKeySender
from vacnet.gossip.messages import Address
from vacnet.gossip.protocol import Gossip
from vacnet.gossip.rows import TargetRow
from vacnet.gossip.security import Reject
from vacnet.gossip.table import Member, Table
from vacnet.quantities import duration

# --- datagrams that no key opens --------------------------------------------------------------------------

WRONG_KEY = "gossip.wrong-key"
"""Name of the event; its field `why` has the words."""
OTHER_VERSION = "gossip.other-version"
"""Likewise, of a factory that speaks no version of the protocol that this one speaks."""

_BRIEFLY: Mapping[Reject, str] = {
    Reject.KEY: "uses none of our keys",
    Reject.TAG: "seems to be in another space",
}


def stranger_lines(gossip: Gossip, now: float) -> tuple[str, ...]:
    """Return a line of at most 80 columns for each address of which nothing is taken now."""
    return tuple(f"{format_address(*one.address)} {_brief(one)}" for one in gossip.unknown_key_senders(now))


def stranger_reports(gossip: Gossip, now: float) -> tuple[str, ...]:
    """Return the same with what it means and what to do."""
    return tuple(
        f"datagrams from {format_address(*one.address)} are refused: {_full(one)}"
        for one in gossip.unknown_key_senders(now)
    )


def address_notes(gossip: Gossip, now: float) -> dict[Address, str]:
    """Return by address why no peer is heard there, if that is known."""
    return _by_address(gossip, now, _full)


def brief_notes(gossip: Gossip, now: float) -> dict[Address, str]:
    """Return the same for a line of a table."""
    return _by_address(gossip, now, _brief)


def _by_address(gossip: Gossip, now: float, say: Callable[[UnknownKeySender], str]) -> dict[Address, str]:
    notes = namesake_notes(gossip.table, now)
    notes |= {sender.address: say(sender) for sender in gossip.unknown_key_senders(now)}
    if (address := gossip.name_conflict_address(now)) is not None:
        notes[address] = f"another factory with our name is running there: {STOP_ONE}"
    return notes


def _brief(sender: UnknownKeySender) -> str:
    return f"{_BRIEFLY[sender.reason]}; see `vacnet peers list`"


def _full(sender: UnknownKeySender) -> str:
    return f"{REFUSALS[sender.reason]} (last datagram: {duration(sender.ago)} ago)"


# --- two factories of one name ----------------------------------------------------------------------------

STOP_ONE = (
    "stop one of the two, or restart one with a different name in [factory] and a different state_directory"
)


def namesake_words(member: Member, now: float) -> str:
    """Return where two factories bear this one's name, and what to do; empty: only one runs."""
    second = member.conflict_address(now)
    if second is None or member.address is None:
        return ""
    at = " and at ".join(sorted((format_address(*member.address), format_address(*second))))
    return f"two factories with this name are running, at {at}: {STOP_ONE}"


def namesake_reports(table: Table, now: float) -> tuple[str, ...]:
    """Return the same of all known factories, each with its name."""
    found = ((member.name, namesake_words(member, now)) for member in table.others())
    return tuple(f"{name}: {words}" for name, words in found if words)


def namesake_notes(table: Table, now: float) -> dict[Address, str]:
    """Return by address that a second factory of a name runs there, and where the other is."""
    return {
        second: f"another factory named {one.name} is running at {format_address(*one.address)}: {STOP_ONE}"
        for one in table.others()
        if (second := one.conflict_address(now)) is not None and one.address is not None
    }


def twins(gossip: Gossip, now: float) -> frozenset[Address]:
    """Return where a second factory runs of a name that is known, this one's own included."""
    own = gossip.name_conflict_address(now)
    return frozenset((*namesake_notes(gossip.table, now), *(() if own is None else (own,))))


# --- settings that differ ---------------------------------------------------------------------------------

NAMED_MAX = 3
"""Targets named of one kind; the others are counted."""
SHARE_TOLERANCE = 1e-3
"""Shares are rounded on the wire."""
ELSEWHERE = "pipes, [defaults] or user_data options"
"""No row has these: only the digest of the settings shows that something differs."""


def differences(theirs: Mapping[str, TargetRow], ours: Mapping[str, TargetRow]) -> str:
    """Return in which targets another factory's settings differ from ours, as far as rows tell."""
    there, here = _offered(theirs), _offered(ours)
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
    return "; ".join(f"{kind} {_first_of(names)}" for kind, names in kinds if names) or ELSEWHERE


def _offered(rows: Mapping[str, TargetRow]) -> dict[str, TargetRow]:
    return {name: row for name, row in rows.items() if not row.gone}


def _first_of(names: Iterable[str]) -> str:
    every = list(names)
    left = len(every) - NAMED_MAX
    return ", ".join(every[:NAMED_MAX]) + (f" and {left} more" if left > 0 else "")
