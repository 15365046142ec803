"""Finds out whether this host has missed a push, or has other files or images than most hosts.

Each host judges only itself, and the result reaches the others as a condition. A row has one digest of all
that its host would compare. The digests of single files and images are needed only of groups of hosts that
have another one and are at least as large as this host's group. So hosts that are alike ask nobody.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from vacnet.api.conditions import DRIFT_SECONDS, TargetProblem
from vacnet.decide.versions import MissedPush, marks_of
from vacnet.gossip.rows import SharedSettings
from vacnet.gossip.security import Key
from vacnet.gossip.table import Member
from vacnet.problems import Problem

GROUPS_MAX = 8
"""How many groups of hosts are compared with this one."""
TARGETS_NAMED = 3

Digests = Mapping[bytes, bytes]
"""The keyed digest of each item's contents, by that of its name."""
Groups = Mapping[bytes, Sequence[Member]]
"""Hosts by the digest of all their items."""


class Item(msgspec.Struct, frozen=True):
    """A target's files, or its image."""

    name: bytes
    """Equal on two hosts only if they should have the same contents."""
    contents: bytes
    problem: TargetProblem
    """What to say if it differs; the text lacks the other host."""


class Difference(msgspec.Struct, frozen=True):
    """One thing in which this host differs."""

    key: bytes
    problem: Problem
    alike: int
    """Hosts that are like this one, itself included."""
    others: int


def keyed(key: Key, data: bytes) -> bytes:
    """Return a digest from which nobody without this key can guess a short secret in the data."""
    return hashlib.blake2b(data, digest_size=8, key=key.secret, person=b"vacnet-contents").digest()


def digest_of_all(digests: Digests) -> bytes:
    pairs = sorted(name + contents for name, contents in digests.items())
    return hashlib.blake2b(b"".join(pairs), digest_size=8).digest()


def missed_push(mine: SharedSettings, others: Iterable[Member]) -> Difference | None:
    """Return the newest push, unless this host has it. Of two with one generation, most hosts decide."""
    hosts: defaultdict[tuple[int, bytes], list[str]] = defaultdict(list)
    for member in others:
        if shared := member.row.shared:
            hosts[shared.generation, shared.push].append(member.name)
    alike = 1 + len(hosts.pop((mine.generation, mine.push), ()))
    newest = max(hosts, key=lambda push: (push[0], len(hosts[push]), push[1]), default=None)
    if newest is None or (newest[0], len(hosts[newest])) < (mine.generation, alike):
        return None
    generation, push = newest
    other = min(hosts[newest])
    if generation > mine.generation:
        text = f"its settings differ, because it has missed push {generation}"
        problem = Problem("drift.missed-push", text, f"run `vacnet config push` on {other}")
    else:
        text = f"its settings differ from those of {other}, because two pushes have the number {generation}"
        problem = Problem("drift.two-pushes", text, "push again from the host that has the right settings")
    return Difference(push, problem, alike, len(hosts[newest]))


def how_to_catch_up(factory: str, push: MissedPush) -> str:
    remedy = f"run `vacnet config push {factory}` on {push.factory}"
    if push.is_delivered:
        return f"if it is not delivered soon, {remedy}; `vacnet delivery check` there gives the reason"
    return remedy


def holds_back(factory: str, push: MissedPush, targets: Sequence[str]) -> Problem:
    """Return the warning of a host that starts no machines of some targets, because it has missed a push."""
    more = f" and {len(targets) - TARGETS_NAMED} more" * (len(targets) > TARGETS_NAMED)
    names = ", ".join(targets[:TARGETS_NAMED]) + more
    text = f"it has missed push {push.generation}, so it starts no workers of {names}"
    return Problem("drift.missed-push", text, how_to_catch_up(factory, push))


def awaited(generation: int, hosts: Iterable[str], others: Iterable[Member]) -> bytes:
    """Return `SharedSettings.awaited`. Hosts that are known to lack the push come before unknown ones."""
    known = {one.name.lower(): one.row.shared.generation for one in others if one.row.shared}
    lacking = (name for name in hosts if known.get(name.lower(), 0) < generation)
    return marks_of(sorted(lacking, key=lambda name: name.lower() not in known))


def comparable(mine: SharedSettings, others: Iterable[Member]) -> dict[bytes, list[Member]]:
    """Return the hosts whose items should be like this one's, by the digest of all their items."""
    groups: dict[bytes, list[Member]] = {}
    for member in others:
        shared = member.row.shared
        if shared and shared.contents and (shared.push, shared.scope) == (mine.push, mine.scope):
            groups.setdefault(shared.contents, []).append(member)
    return groups


def worth_asking(groups: Groups, mine: bytes, factory_id: bytes) -> list[bytes]:
    """Return the largest groups that might outvote this host. Among equal ones, each host picks its own."""
    alike = 1 + len(groups.get(mine, ()))
    own = int.from_bytes(factory_id)
    rivals = (digest for digest, hosts in groups.items() if digest != mine and len(hosts) >= alike)
    return sorted(rivals, key=lambda digest: (-len(groups[digest]), int.from_bytes(digest) ^ own))[
        :GROUPS_MAX
    ]


def other_contents(
    items: Iterable[Item], alike: int, groups: Groups, answers: Mapping[bytes, Digests]
) -> Iterator[Difference]:
    """Yield the items that at least as many hosts have with other contents; `alike` hosts have all ours."""
    for item in items:
        voters: defaultdict[bytes, list[Sequence[Member]]] = defaultdict(list)
        for group, digests in answers.items():
            if item.name in digests:
                voters[digests[item.name]].append(groups[group])
        ours = alike + sum(map(len, voters.pop(item.contents, ())))
        most = max(voters.values(), key=lambda some: sum(map(len, some)), default=[])
        if (theirs := sum(map(len, most))) >= ours:
            text = f"{item.problem.text} on {min(member.name for member in most[0])}"
            yield Difference(item.name, msgspec.structs.replace(item.problem, text=text), ours, theirs)


class _Seen(msgspec.Struct, frozen=True):
    due_at: float
    alike: int
    others: int


class Patience(msgspec.Struct):
    """Holds back differences while a push, a copy or a pull may still be going from host to host."""

    _has_agreed: bool = False
    """Whether this host has been like others since its start. If not, it has missed a change while away."""
    _seen: dict[bytes, _Seen] = msgspec.field(default_factory=dict)

    def due(self, differences: Sequence[Difference], now: float, *, is_compared: bool) -> list[Problem]:
        """Return the differences that have lasted, without any host changing sides."""
        self._has_agreed |= is_compared and not differences
        before = self._seen
        self._seen = {}
        problems = []
        for one in differences:
            seen = before.get(one.key) or _Seen(now + DRIFT_SECONDS * self._has_agreed, one.alike, one.others)
            if now >= seen.due_at:
                problems.append(one.problem)
            elif one.alike > seen.alike or one.others > seen.others:
                seen = _Seen(now + DRIFT_SECONDS, max(one.alike, seen.alike), max(one.others, seen.others))
            self._seen[one.key] = seen
        return problems
