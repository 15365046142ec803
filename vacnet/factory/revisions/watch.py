"""Gives each target a revision, and sees to it that each machine has that of what it really runs."""

from __future__ import annotations

import asyncio
import math
import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from vacnet.agent.events import Notify
from vacnet.api.conditions import TargetProblem
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.config.text import clean
from vacnet.factory.host import boot_seconds
from vacnet.factory.revisions.files_watch import FilesWatch, sweep
from vacnet.factory.revisions.revision import Change, Saved, TargetRevision
from vacnet.factory.revisions.sources import Sources, credentials_of, in_force, options_digest, sources_of
from vacnet.machines.machine import Machine
from vacnet.machines.manager import MachineManager
from vacnet.machines.spec import as_stored
from vacnet.problems import Problem
from vacnet.record.store import Record

RECORD_KEY = "revisions"
OUTDATED = b"outdated"
"""The revision of a machine that runs none that is known, so that it is never current."""
GONE_KEPT = 200
"""How many removed targets are remembered. One that is put back must have the revision that it had."""
FILES_NAMED = 5


class _Stored(msgspec.Struct):
    key: bytes = msgspec.field(default_factory=lambda: secrets.token_bytes(32))
    """Never leaves the record, so that a revision says nothing about secrets."""
    targets: dict[str, Saved] = {}


class Revisions(msgspec.Struct):
    """The revisions of a factory's targets."""

    record: Record
    manager: MachineManager
    settings: Callable[[], Settings]
    notify: Callable[[Notify], None]
    changed: Callable[[], None]
    """Called when a revision or `shared_files` has changed."""
    are_settings_a_copy: Callable[[], bool]
    """Whether they come from the record, because the files had errors at the start."""
    targets: dict[str, TargetRevision] = {}
    _stored: _Stored = msgspec.field(default_factory=_Stored)
    _definitions: dict[str, Target] = {}
    _watches: dict[Sources, FilesWatch] = {}
    _watches_changed: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    _shared: dict[str, bytes] = {}
    _looked: set[FilesWatch] = set()
    """The watches that have looked since the last review."""
    _has_looked: asyncio.Event = msgspec.field(default_factory=asyncio.Event)

    async def load(self) -> None:
        with suppress(msgspec.DecodeError):  # there is none yet
            self._stored = msgspec.json.decode(await self.record.text(RECORD_KEY), type=_Stored)

    def follow(self, targets: tuple[Target, ...]) -> None:
        """Follow these targets from now on, with the present settings."""
        settings = self.settings()
        now = boot_seconds()
        watches = {}
        self._definitions = {target.name: target for target in targets}
        before = self.targets
        self.targets = {}
        complete = [in_force(one, settings) for one in targets]
        credentials = {path for target in complete for path in credentials_of(target)}
        for target in complete:
            sources = sources_of(target, settings.files_directory, credentials)
            if sources not in watches:
                watches[sources] = self._watches.get(sources) or self._new_watch(sources)
            saved = self._stored.targets.setdefault(target.name, Saved())
            revision = before.get(target.name) or TargetRevision(self._stored.key, saved, watches[sources])
            revision.files = watches[sources]
            self.targets[target.name] = revision
            revision.want(options_digest(target), now, is_copy=self.are_settings_a_copy())
        self._watches = watches
        self._watches_changed.set()
        for name in [name for name in self._stored.targets if name not in self.targets][:-GONE_KEPT]:
            del self._stored.targets[name]
        self._save()

    def _new_watch(self, sources: Sources) -> FilesWatch:
        watch: FilesWatch = FilesWatch(sources, lambda: self._note_look(watch))
        return watch

    def definition(self, target: str) -> Target:
        """Return a target with its revision."""
        plain = self._definitions[target]
        revision = self.targets[target].saved.revision
        if plain.revision != revision:  # the same object each time, which makes comparing them cheap
            self._definitions[target] = replace(plain, revision=revision)
        return self._definitions[target]

    def definitions(self) -> tuple[Target, ...]:
        return tuple(map(self.definition, self._definitions))

    def shared_files(self) -> Mapping[str, bytes]:
        """Return by target an unkeyed digest of the files that all hosts should share, as far as known."""
        return {name: digest for name, digest in self._shared.items() if name in self.targets}

    def problem(self, target: str) -> Problem | None:
        """Return why edits go unnoticed, if the target's machines would be replaced after one."""
        if not (self._definitions[target].is_replaced and (problem := self.targets[target].files.problem)):
            return None
        text = f"changes to {target}'s files cannot be detected: {problem.text}"
        return TargetProblem(problem.code, text, problem.remedy, target=target)

    # --- restarts ---------------------------------------------------------------------------------------

    def restarts(self) -> dict[str, int]:
        """Return how often each target was restarted."""
        return {name: one.restarts_ordered for name, one in self._stored.targets.items()}

    def order_restart(self, target: str, number: int) -> None:
        self._stored.targets.setdefault(target, Saved()).restarts_ordered = number
        self._save()

    def restart(self, target: str, number: int) -> None:
        """Carry out a restart, now that the target's newest image is here."""
        self._stored.targets.setdefault(target, Saved()).restarts_pulled = number
        self.follow(tuple(self._definitions.values()))

    # --- edits ------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Watch the files of all targets, for ever. A file system that hangs delays only its targets."""
        running: dict[FilesWatch, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._review_looks())
            tasks.create_task(sweep(self._current_watches))
            while True:
                self._watches_changed.clear()
                self._revise_older_machines()
                for watch in running.keys() - self._watches.values():
                    running.pop(watch).cancel()
                for watch in self._watches.values() - running.keys():
                    running[watch] = tasks.create_task(watch.run())
                await self._watches_changed.wait()

    def _current_watches(self) -> Iterable[FilesWatch]:
        return self._watches.values()

    def _note_look(self, watch: FilesWatch) -> None:
        self._looked.add(watch)
        self._has_looked.set()

    async def _review_looks(self) -> None:
        while True:
            await self._has_looked.wait()
            self._has_looked.clear()
            self._review()

    def _review(self) -> None:
        """Take in all looks that came together: saving and `changed` deal with all targets each time."""
        looked = self._looked
        self._looked = set()
        has_changed = must_save = False
        for name, target in self.targets.items():
            if (watch := target.files) not in looked:
                continue
            before = target.saved.files
            if change := target.advance():
                self._revise_machines(name, change)
                self._log(name, change)
            must_save |= target.saved.files != before or change is not None
            if watch.is_quiet and self._shared.get(name, b"") != watch.contents.shared_digest:
                self._shared[name] = watch.contents.shared_digest
                has_changed = True
            has_changed |= change is not None
        if must_save:
            self._save()
        if has_changed:
            self.changed()
        self._revise_older_machines()

    def _machines_of(self, target: str) -> Iterator[Machine]:
        return (one for one in self.manager.unfinished() if one.spec.target.name == target)

    def _revise_machines(self, target: str, change: Change) -> None:
        for machine in self._machines_of(target):
            if machine.created_at >= change.ended_at:
                self.manager.revise(machine, self.targets[target].saved.revision)
            elif (machine.started_at or math.inf) > change.began_at:
                self.manager.revise(machine, OUTDATED)

    def _revise_older_machines(self) -> None:
        """Give the machines of a release without revisions the present one, unless their options differ."""
        for machine in self.manager.unfinished():
            started = machine.spec.target
            if not started.revision and (target := self._definitions.get(started.name)):
                is_same = options_digest(as_stored(started)) == options_digest(as_stored(target))
                self.manager.revise(
                    machine, self.targets[target.name].saved.revision if is_same else OUTDATED
                )

    def _log(self, target: str, change: Change) -> None:
        if change.causes:
            self.manager.forget_failures(target)
            fields = {"target": target, "changed": ", ".join(change.causes)}
            if "files" in change.causes and (paths := self.targets[target].files.changed):
                fields["files"] = clean(", ".join(paths[:FILES_NAMED]))
            self.notify(Notify("target.revised", fields))

    def _save(self) -> None:
        self.record.save_text(RECORD_KEY, msgspec.json.encode(self._stored).decode())
