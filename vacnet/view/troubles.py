"""What is wrong anywhere in the space: the conditions in the rows of all factories, each kind only once."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence

from vacnet.api.conditions import general_meaning
from vacnet.api.space import Trouble
from vacnet.api.status import Status
from vacnet.gossip.rows import RowCondition
from vacnet.gossip.table import Table
from vacnet.problems import Problem

Reported = Mapping[str, Sequence[RowCondition] | None]
"""The conditions of each live factory; None if they are not known."""


def reported_in_rows(table: Table, now: float) -> dict[str, Sequence[RowCondition] | None]:
    return {member.name: member.row.conditions for member in table.live(now) if member.name}


def unreported(reported: Reported) -> tuple[str, ...]:
    return tuple(sorted(name for name, conditions in reported.items() if conditions is None))


def hosts_if_all_have(table: Table, name: str, target: str, now: float) -> int:
    """Return the number of live factories if all others have a condition too, else 0.

    For a target's condition, factories without that target are left out.
    """
    hosts = 1
    for member in table.live(now):
        if member.name and not member.itself and (not target or member.targets.get(target) is not None):
            if not any((one.name, one.target) == (name, target) for one in member.row.conditions or ()):
                return 0
            hosts += 1
    return hosts


def troubles_of(reported: Reported, now: float) -> tuple[Trouble, ...]:
    """Return the troubles, the worst and oldest first, with only the general meaning of their conditions."""
    alike: defaultdict[tuple[str, str], dict[str, RowCondition]] = defaultdict(dict)
    for factory, conditions in reported.items():
        for one in conditions or ():
            alike[one.name, one.target][factory] = one
    ranked = sorted(alike.items(), key=lambda group: _rank(group[1]))
    return tuple(
        Trouble(
            name=name,
            target=target,
            status=Status(-_rank(found)[0]).name,
            factories=tuple(sorted(found)),
            seconds=max(0.0, now - _rank(found)[1]),
            problems=(_in_general(name, target),),
        )
        for (name, target), found in ranked
    )


def _rank(found: Mapping[str, RowCondition]) -> tuple[int, float]:
    is_critical = any(one.status == Status.CRITICAL for one in found.values())
    return -(Status.CRITICAL if is_critical else Status.WARNING), min(one.since for one in found.values())


def _in_general(name: str, target: str) -> Problem:
    problem = Problem(f"health.{name}", general_meaning(name), "run `vacnet health` on that host for details")
    return problem.about(target) if target else problem
