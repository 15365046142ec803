"""Groups troubles by their cause, so that people are told each cause once.

Targets share a cause if their problems differ only in the target's name. Troubles that follow from a cause
are not told at all.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

import msgspec
from msgspec.structs import replace

from vacnet.api.conditions import HostCondition, Measure, Topic
from vacnet.api.space import Trouble
from vacnet.api.status import Status
from vacnet.api.vetoes import Veto

OUTAGE = "queue.unreachable"
"""The code of a queue's server that does not answer. Its text names only the server."""
SHARED = frozenset({Topic.QUEUES, HostCondition.NOT_MADE, Topic.PROLOGS, Topic.EPILOGS, Topic.HEALTH})
"""Conditions of targets whose texts have a cause outside the target."""
AFTER_OUTAGE = frozenset(
    {Topic.MACHINES, Topic.WORKERS, Topic.JOBS, Topic.UNTAKEN, Topic.WAITING}
    | {Topic.STARVED, Topic.STANDSTILL, Topic.MINIMUM}
)
"""What goes wrong with a target whose workers cannot reach their server."""
NOTICED_SECONDS = 30.0
"""Workers may notice an outage so much earlier than the next poll. An older trouble has another cause."""
AFTER_FULL_DISK = frozenset({HostCondition.RECORD, Topic.SNAPSHOTS, Topic.ACCOUNTING})
FULL_DISK_CODES = frozenset({"disk.full", "disk.nearly-full"})
NAMES_MAX = 4


class Cause(msgspec.Struct, frozen=True):
    """One thing that is wrong, and all troubles that tell of it."""

    trouble: Trouble
    """The first of `alike`, with the hosts, age and words of them all, and the status of the worst part."""
    alike: tuple[Trouble, ...]
    """The same condition, for each target that has it."""
    consequences: tuple[Trouble, ...] = ()

    @property
    def parts(self) -> tuple[Trouble, ...]:
        return (*self.alike, *self.consequences)

    @property
    def targets(self) -> tuple[str, ...]:
        return tuple(sorted({one.target for one in self.alike} - {""}))

    @property
    def is_outage(self) -> bool:
        return _is_outage(self.trouble)

    @property
    def is_told_first(self) -> bool:
        """Whether a message begins with `text`, and only then says where and since when."""
        return self.is_outage or len(self.alike) > 1

    @property
    def text(self) -> str:
        """What is wrong, without the hosts, the time and the remedy."""
        text = self.trouble.problems[0].text
        return f"{text} ({some_names(self.targets)})" if self.is_outage and self.targets else text


def causes_of(troubles: Iterable[Trouble]) -> tuple[Cause, ...]:
    """Return the causes, the worst first and otherwise in the given order. Each trouble is part of one."""
    groups: dict[object, list[Trouble]] = {}
    for number, one in enumerate(troubles):
        groups.setdefault((one.name, _text_for(one, "")) if _can_share(one) else number, []).append(one)
    causes = dict(enumerate(map(_shared, groups.values())))
    roots = [number for number, one in causes.items() if one.is_outage or _is_full_disk(one.trouble)]
    for root in sorted(roots, key=lambda number: causes[number].trouble.name != Veto.DISK.condition_name):
        if cause := causes.get(root):
            explained = [number for number, other in causes.items() if _explains(cause, other)]
            consequences = tuple(part for number in explained for part in causes.pop(number).parts)
            worst = replace(cause.trouble, status=_worst((cause.trouble, *consequences)))
            causes[root] = replace(cause, trouble=worst, consequences=consequences)
    return tuple(sorted(causes.values(), key=lambda one: one.trouble.status != Status.CRITICAL.name))


def some_names(names: Sequence[str]) -> str:
    """Return a few names, and how many more there are."""
    if len(names) <= NAMES_MAX:
        return ", ".join(names)
    return f"{', '.join(names[: NAMES_MAX - 1])} and {len(names) - NAMES_MAX + 1} more"


def _is_outage(trouble: Trouble) -> bool:
    return trouble.name == Topic.QUEUES and trouble.problems[0].code == OUTAGE


def _text_for(trouble: Trouble, targets: str) -> str:
    """Return a trouble's text as it would be for other targets."""
    text = trouble.problems[0].text
    if _is_outage(trouble):
        return text
    return re.sub(rf"(?<![\w-]){re.escape(trouble.target)}(?![\w-])", lambda _: targets, text, count=1)


def _cause_first(trouble: Trouble, targets: str) -> str:
    """Turn `what happened to these targets: cause` round, because a narrow screen cuts off the end."""
    text = _text_for(trouble, targets)
    effect, _, cause = text.partition(": ")
    return f"{cause} ({effect})" if cause and targets in effect and not _is_outage(trouble) else text


def _can_share(trouble: Trouble) -> bool:
    is_single = len(trouble.problems) == 1 and trouble.name in SHARED
    return is_single and (bool(trouble.target) or _is_outage(trouble))


def _shared(alike: Sequence[Trouble]) -> Cause:
    first = alike[0]
    cause = Cause(first, tuple(alike))
    if len(alike) == 1:
        return cause
    trouble = replace(
        first,
        status=_worst(alike),
        factories=tuple(sorted({name for one in alike for name in one.factories})),
        seconds=max(one.seconds for one in alike),
        problems=(replace(first.problems[0], text=_cause_first(first, some_names(cause.targets))),),
    )
    return replace(cause, trouble=trouble)


def _worst(troubles: Sequence[Trouble]) -> str:
    is_critical = any(one.status == Status.CRITICAL.name for one in troubles)
    return Status.CRITICAL.name if is_critical else troubles[0].status


def _is_full_disk(trouble: Trouble) -> bool:
    is_nearly_full = trouble.name == Measure.DISK_FREE and trouble.status == Status.CRITICAL.name
    return is_nearly_full or trouble.name == Veto.DISK.condition_name


def _explains(cause: Cause, other: Cause) -> bool:
    root = cause.trouble
    found = other.trouble
    if cause.is_outage:
        return (
            found.name in AFTER_OUTAGE
            and bool(other.targets)
            and set(other.targets) <= set(cause.targets)
            and found.seconds <= root.seconds + NOTICED_SECONDS
            and not set(found.factories).isdisjoint(root.factories)
        )
    lacks_room = not found.said_by or all(one.code in FULL_DISK_CODES for one in found.problems)
    is_of_disk = found.name == Measure.DISK_FREE or (found.name in AFTER_FULL_DISK and lacks_room)
    return is_of_disk and found.name != root.name and set(found.factories) <= set(root.factories)
