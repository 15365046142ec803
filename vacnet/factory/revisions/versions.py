"""Finds out which push last changed what each target runs, or whether it was edited since."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from stat import S_ISREG

import msgspec

from vacnet.decide import versions
from vacnet.decide.versions import Version
from vacnet.factory.host import HostMonitor, boot_seconds
from vacnet.factory.revisions.revision import TargetRevision
from vacnet.factory.revisions.watch import Revisions
from vacnet.host.pushes import read_push
from vacnet.host.shared_files import walk

RECORD_KEY = "versions"
LOAD_SECONDS = 5.0
"""So long after a push, the factory has read the settings that it brought."""
PATHS_MAX = 2000
"""So many are looked at once after a push, `conf.d` first. That takes some milliseconds."""


class _Pushed(msgspec.Struct, kw_only=True):
    """A target as of the last push that its revision includes."""

    push: str | None
    generation: int
    contents: bytes
    changed_in: int = 0
    may_be_edited: bool = False
    """Whether `contents` may include an edit that came right after the push. If so, the next one counts."""
    edit: tuple[bytes, int] = (b"", 0)
    """Its present contents, and how often it had been restarted when it got them."""


class Versions(msgspec.Struct):
    """The versions of the targets in the settings. A push does not change those of pipes."""

    revisions: Revisions
    host: HostMonitor
    _config: Path = Path()
    _targets: dict[str, _Pushed] = {}
    _saved: str = ""
    _push: str | None = None
    _generation: int = 0
    _loaded_at: float = -math.inf
    _switched_at: float = math.inf
    _is_edited: bool | None = None
    """Whether a file is newer than the push; None until a review needs to know."""

    async def load(self, config: Path) -> None:
        self._config = config
        saved = await self.revisions.record.text(RECORD_KEY)
        with suppress(msgspec.DecodeError):  # there is none yet
            self._targets = msgspec.json.decode(saved, type=dict[str, _Pushed])
            self._saved = saved

    def review(self) -> None:
        """Follow pushes and revisions, and tell the agent."""
        push = read_push(self._config)
        now = boot_seconds()
        push_id, self._generation = (push.id, push.generation) if push else ("", 0)
        self._switched_at = push.switched_at if push else math.inf
        self._is_edited = None
        if push_id != self._push:
            self._push = push_id
            self._loaded_at = now + LOAD_SECONDS
        self.host.set_versions({name: self._follow(name, one, now) for name, one in self._revisions()})
        remembered = self.revisions.restarts()
        self._targets = {name: one for name, one in self._targets.items() if name in remembered}
        if (text := msgspec.json.encode(self._targets).decode()) != self._saved:
            self._saved = text
            self.revisions.record.save_text(RECORD_KEY, text)

    def is_latest(self, target: str) -> bool:
        """Return whether the last push or a later edit has changed a target."""
        version = self.host.facts.versions.get(target, versions.NO_VERSION)
        return version.number >= max(1, 2 * self._generation)

    def _revisions(self) -> Iterator[tuple[str, TargetRevision]]:
        names = {target.name for target in self.revisions.settings().targets}
        return ((name, one) for name, one in self.revisions.targets.items() if name in names)

    def _follow(self, name: str, revision: TargetRevision, now: float) -> Version:
        contents = revision.contents
        restarts = revision.saved.restarts
        one = self._targets[name] = self._targets.get(name) or self._new(contents, now)
        if one.edit[0] != contents:
            one.edit = contents, restarts
        has_changed = contents != one.contents
        if one.push == self._push:
            # A restart reaches all hosts, and any of them may then supply the successors.
            is_edited = has_changed and one.edit[1] == restarts
            return (
                versions.edited(one.generation)
                if is_edited
                else versions.pushed(one.changed_in, one.generation)
            )
        changed_in = self._generation if has_changed or one.may_be_edited else one.changed_in
        if revision.is_settled and revision.checked_at >= self._loaded_at:
            one.push = self._push
            one.generation = self._generation
            one.contents = contents
            one.changed_in = changed_in
            one.may_be_edited = has_changed and self._was_edited_since_push()
        version = versions.pushed(changed_in, self._generation if has_changed else one.generation)
        return msgspec.structs.replace(version, push_read=one.generation)

    def _was_edited_since_push(self) -> bool:
        if self._is_edited is None:
            self._is_edited = False
            with suppress(OSError):
                files = (one for _, one in islice(walk(self._config), PATHS_MAX) if S_ISREG(one.st_mode))
                self._is_edited = any(one.st_mtime > self._switched_at for one in files)
        return self._is_edited

    def _new(self, contents: bytes, now: float) -> _Pushed:
        """The targets that a factory has at its very first start are no change."""
        if not self._saved:
            return _Pushed(push=self._push, generation=self._generation, contents=contents)
        is_pushed = self._generation > 0 and now < self._loaded_at
        return _Pushed(push=None if is_pushed else self._push, generation=self._generation, contents=b"")
