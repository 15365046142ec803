"""What this host's last push means to others: which files it has brought, and whether it is delivered."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from vacnet.agent.agent import Agent
from vacnet.api.deliveries import HAS_FAILED, Deliveries
from vacnet.factory.host import boot_seconds
from vacnet.gossip.rows import SharedSettings
from vacnet.gossip.table import Member
from vacnet.host import pushed_files
from vacnet.host.pushes import Push, read_push
from vacnet.problems import Problem
from vacnet.tasks import in_own_thread
from vacnet.view import drift

DELIVERING_SECONDS = 60.0
"""How long a request counts as a sign that this host delivers."""
PUSHING_SECONDS = 20.0
"""So long after this host has got a push, the admin's command may still be bringing it to others."""
LOOK_SECONDS = 5.0
"""Within this time the factory has read the settings that it finds."""
REST_FACTOR = 100
"""Large files are read so rarely that it takes a hundredth of the time."""


class LastPush(msgspec.Struct):
    """Follows the record of the last push."""

    config: Path
    agent: Agent
    was_removed: Callable[[str], bool]
    """Of a factory that runs again. This host's peer list may still name it, but that approves it no more."""
    _push: Push | None = None
    _has_failed: bool = False
    _pushed: tuple[str, bytes] = ("", b"")
    """The name of its stored tree, and the digest of the files in that."""
    _present: tuple[bytes, bytes] = (b"", b"")
    """The digests of this host's files at the last two looks."""
    _look_at: float = 0.0
    _asked_at: float = -math.inf

    def describe(self) -> SharedSettings:
        """Read the record again, and return what the others are told of it."""
        self._read()
        if (push := self._push) is None:
            return SharedSettings(0, b"")
        others = self.agent.gossip.table.others() if push.hosts else ()
        return SharedSettings(
            push.generation,
            _short_id(push),
            is_for_all=push.is_for_all,
            awaited=drift.awaited(push.generation, push.hosts, others),
            files=self._keyed(self._pushed[1]),
            delivers=boot_seconds() < self._asked_at + DELIVERING_SECONDS and not self._obstacle(push),
        )

    def _read(self) -> None:
        self._push = read_push(self.config)
        version = pushed_files.last_version(self.config) if self._push else None
        self._has_failed = version is not None and version.has_failed
        if version is None or read_push(self.config) != self._push:
            self._pushed = "", b""
        elif version.tree != self._pushed[0]:
            self._pushed = version.tree, pushed_files.digest_of_pushed(self.config, version)

    def _keyed(self, digest: bytes) -> bytes:
        key = self.agent.gossip.keys.sealing
        return drift.keyed(key, digest) if key and digest else b""

    # --- a host that has missed pushes ------------------------------------------------------------------

    async def same_as(self, mine: SharedSettings, others: Sequence[Member]) -> SharedSettings | None:
        """Return the newest later push of these hosts whose files this one has anyway."""
        rows = (one.row.shared for one in others if one.row.shared)
        later = [one for one in rows if one.generation > mine.generation and one.files]
        if all(one.files == mine.files for one in later):
            self._present = b"", b""
        else:
            await self._look()
        own = {mine.files, self._keyed(self._present[0]) if len({*self._present}) == 1 else b""}
        return max((one for one in later if one.files in own), key=lambda one: one.generation, default=None)

    async def _look(self) -> None:
        if (began := boot_seconds()) >= self._look_at:
            with suppress(RuntimeError):  # no thread can be started
                look = partial(pushed_files.digest_of_present, self.config, self._push)
                self._present = self._present[1], await in_own_thread(look, "shared-files")
            self._look_at = began + max(LOOK_SECONDS, REST_FACTOR * (boot_seconds() - began))

    # --- a host that delivers ---------------------------------------------------------------------------

    async def deliveries(self, *, is_delivering: bool) -> Deliveries:
        """Return the hosts that gossip shows without the last push. They are only prompts."""
        now = boot_seconds()
        self._asked_at = now if is_delivering else self._asked_at
        self._read()
        push = self._push
        answer = Deliveries(
            factory=self.agent.settings.factory, time=time.time(), push=push.id if push else ""
        )
        if push is None:
            return answer
        if obstacle := self._obstacle(push):
            return msgspec.structs.replace(answer, obstacle=obstacle)
        live = list(self.agent.gossip.table.live(now))
        answer = msgspec.structs.replace(
            answer,
            deliverers=tuple(sorted(one.name for one in live if one.row.shared and one.row.shared.delivers)),
            removed=tuple(sorted(one.name for one in live if self.was_removed(one.name))),
        )
        if self.agent.host.is_settling or abs(answer.time - push.switched_at) < PUSHING_SECONDS:
            return answer
        rows = ((one.name, one.row.shared) for one in live if not (one.itself or one.name in answer.removed))
        lacking = (name for name, shared in rows if shared and shared.generation < push.generation)
        named = {name.lower() for name in push.hosts}
        behind = (name for name in lacking if push.is_for_all or name.lower() in named)
        return msgspec.structs.replace(answer, behind=tuple(sorted(behind)))

    def _obstacle(self, push: Push) -> Problem | None:
        """A host that is not live counts too, because it may have been the only one to get an undo."""
        for member in self.agent.gossip.table.others():
            shared = member.row.shared
            if shared and shared.generation >= push.generation and shared.push != _short_id(push):
                text = f"{member.name} has push {shared.generation}, which this host has not received"
                return Problem("delivery.not-newest", text, f"run `vacnet config push` on {member.name}")
        if stopped := next(self._stopped_targets(push), ""):
            return Problem("delivery.stopped", f"the rollout of {stopped} has stopped")
        return HAS_FAILED if self._has_failed else None

    def _stopped_targets(self, push: Push) -> Iterator[str]:
        """A host that still has a broken earlier push stops a rollout too, until it is given this one."""
        for name, target in self.agent.scheduler.targets.items():
            if target.space.replacement.is_stopped:
                live = self.agent.gossip.table.live(boot_seconds())
                current = (one for one in live if one.row.shared and one.row.shared.push == _short_id(push))
                if any((row := one.targets.find(name)) and row.rollout.stopped for one in current):
                    yield name


def _short_id(push: Push) -> bytes:
    return push.id.encode()[:8]
