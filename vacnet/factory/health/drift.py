"""Tells other hosts which push, files and images this one has, and warns if it differs from them."""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

import msgspec

from vacnet.agent.agent import Agent
from vacnet.agent.versions import is_delivery_due, missed_push
from vacnet.api.answers import RefusedError
from vacnet.api.conditions import TargetProblem, Topic
from vacnet.config.digest import content_digest
from vacnet.config.model import Target
from vacnet.config.sections import PullPolicy
from vacnet.config.site import Settings
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import HostMonitor, boot_seconds, tick
from vacnet.factory.last_push import LastPush
from vacnet.factory.queries.remote import RemoteFactories
from vacnet.factory.revisions.images import Images
from vacnet.factory.revisions.sources import in_force, sources_of
from vacnet.gossip import messages
from vacnet.gossip.constants import TARGETS_MAX
from vacnet.gossip.rows import SharedSettings
from vacnet.gossip.security import Key
from vacnet.gossip.table import Member
from vacnet.view import drift
from vacnet.view.drift import Digests, Item, Patience

CHECK_BEATS = 0.4
"""Heartbeats between two checks: 2 s in a small space, and 24 s in one of thousands."""
ITEMS_MAX = 2 * TARGETS_MAX
READING_SECONDS = 15.0
"""How long after the start the files of a target may be unknown, before the others are compared without."""


class DriftWatch(msgspec.Struct):
    """Compares this host with the others."""

    last_push: LastPush
    agent: Agent
    images: Images
    host: HostMonitor
    remote: RemoteFactories
    warnings: Warnings
    _digests: Digests = {}
    _items: Sequence[Item] = ()
    _made_from: tuple[object, ...] = ()
    _answers: dict[bytes, Digests] = {}
    """By `digest_of_all`, so an answer is never out of date."""
    _for_pushes: Patience = msgspec.field(default_factory=Patience)
    _for_contents: Patience = msgspec.field(default_factory=Patience)

    async def run(self) -> None:
        read_by = boot_seconds() + READING_SECONDS
        while True:
            revisions = self.images.revisions
            if len(revisions.shared_files()) == len(revisions.targets):
                read_by = 0.0
            await self._check(self._describe(has_read_files=boot_seconds() >= read_by))
            await tick(CHECK_BEATS * self.agent.gossip.table.heartbeat.seconds)

    async def document(self, _subject: str) -> Digests:
        """Return what other hosts get when they ask."""
        return self._digests

    def _describe(self, *, has_read_files: bool) -> SharedSettings:
        key = self.agent.gossip.keys.sealing
        shared = self.last_push.describe()
        if key is not None and has_read_files:
            self._update_items(key)
            scope = drift.keyed(key, os.uname().machine.encode())[:4]
            shared = msgspec.structs.replace(shared, scope=scope, contents=drift.digest_of_all(self._digests))
        self.host.set_shared(shared)
        return shared

    def _with_consequence(self, missed: drift.Difference) -> drift.Difference:
        """Say which targets wait for the push."""
        held = {name: push for name, one in self.agent.scheduler.targets.items() if (push := one.missed_push)}
        if not held:
            return missed
        problem = drift.holds_back(self.agent.settings.factory, held[min(held)], sorted(held))
        return msgspec.structs.replace(missed, problem=problem)

    def _update_items(self, key: Key) -> None:
        revisions = self.images.revisions
        settings = self.images.revisions.settings()
        files = revisions.shared_files()
        images = dict(self.images.digests)
        targets = [revisions.definition(name) for name in revisions.targets]
        if (made_from := (key, settings, targets, files, images)) == self._made_from:
            return
        self._made_from = made_from
        self._items = [
            Item(drift.keyed(key, item.name), drift.keyed(key, item.contents), item.problem)
            for target in targets
            for item in items_of(target, settings, files, images)
        ]
        self._digests = {item.name: item.contents for item in self._items}

    async def _check(self, mine: SharedSettings) -> None:
        others = [member for member in self.agent.gossip.table.live(boot_seconds()) if not member.itself]
        same = await self.last_push.same_as(mine, others)
        self.host.set_same_as_push(same.generation if same else 0)
        if same:
            mine = msgspec.structs.replace(mine, generation=same.generation, push=same.push)
        groups = drift.comparable(mine, others) if mine.contents else {}
        wanted = drift.worth_asking(groups, mine.contents, self.agent.gossip.table.me.factory_id)
        self._answers = {digest: self._answers[digest] for digest in wanted if digest in self._answers}
        await asyncio.gather(*(self._fetch(one, groups[one]) for one in wanted if one not in self._answers))
        alike = 1 + len(groups.get(mine.contents, ()))
        missed = [self._with_consequence(one) for one in (drift.missed_push(mine, others),) if one]
        differing = list(drift.other_contents(self._items, alike, groups, self._answers))
        now = boot_seconds()
        is_compared = bool(groups) and len(self._answers) == len(wanted)
        of_pushes = self._for_pushes.due(missed, now, is_compared=any(one.row.shared for one in others))
        of_contents = self._for_contents.due(differing, now, is_compared=is_compared)
        is_excused = bool(of_pushes) and self._awaits_delivery(now)
        self.warnings.replace(Topic.DRIFT, of_contents if is_excused else (*of_pushes, *of_contents))

    def _awaits_delivery(self, now: float) -> bool:
        host = self.agent.host
        return is_delivery_due(missed_push(host, self.agent.scheduler.members(now)), host, now)

    async def _fetch(self, digest: bytes, hosts: Sequence[Member]) -> None:
        with suppress(RefusedError):  # another host is asked next time
            host = secrets.choice(hosts)
            answer = await self.remote.document(host, messages.Topic.CONTENTS, "", dict[bytes, bytes])
            if len(answer) <= ITEMS_MAX and drift.digest_of_all(answer) == digest:
                self._answers[digest] = answer


def items_of(
    target: Target, settings: Settings, files: Mapping[str, bytes], images: Mapping[str, bytes]
) -> Iterator[Item]:
    """Yield what can be compared of a target, with unkeyed digests."""
    name = target.name
    if name in files:
        remedy = (
            "run `vacnet config push` on the host that has the correct files; add the suffix .local to "
            "files that are specific to one host"
        )
        problem = TargetProblem("drift.files", f"{name}'s files differ from those", remedy, target=name)
        paths = _paths(in_force(target, settings), settings.files_directory)
        yield Item(content_digest(b"files", (name, target.machine_model, paths)), files[name], problem)
    if name in images and settings.docker.pull_policy is not PullPolicy.ALWAYS:  # an unused one may be old
        text = f"{name}'s image {target.root_image} differs from the one with that name"
        remedy = f"run `vacnet target restart {name}`, which pulls it again on all hosts"
        problem = TargetProblem("drift.image", text, remedy, target=name)
        yield Item(content_digest(b"image", (name, target.root_image)), images[name], problem)


def _paths(target: Target, site_files: str) -> list[list[str]]:
    """Return the paths that count for a target and those that do not. A host may name others on purpose."""
    sources = sources_of(target, site_files)
    shared = {one.path for one in sources.places if one.is_shared}
    own = {*sources.renewed, *(one.path for one in sources.places if not one.is_shared)}
    inside = {path for path in own if any(path.startswith(f"{folder}/") for folder in shared)}
    return [sorted(path.removeprefix(site_files) for path in paths) for paths in (shared, inside)]
