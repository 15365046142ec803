"""Logs an event for each change of the settings or of `files`, also one made while the factory was down."""

from __future__ import annotations

import hashlib
import json
import os
import stat
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

import msgspec

from vacnet.agent.events import Notify
from vacnet.config.text import clean
from vacnet.factory.host import boot_seconds, tick
from vacnet.fetch.fetcher import format_utc
from vacnet.fetch.files import open_regular
from vacnet.host.pushes import Push, read_push
from vacnet.host.settings import Places
from vacnet.host.shared_files import is_ignored, read_ownership, walk
from vacnet.record.store import Record
from vacnet.tasks import in_own_thread

RECORD_KEY = "settings files"
POLL_SECONDS = 2.0
REST_FACTOR = 200
"""With many files, looks are so rare that they take about a hundredth of a processor."""
PATHS_MAX = 100_000
READ_BYTES_MAX = 1 << 20
"""A larger file counts as changed if its time has."""
NAMES_MAX = 10
REPEATS_MAX, REPEAT_SECONDS = 20, 3600.0
"""A file in `files` that changes more often is a program's, and is left out for the rest of the hour."""


class _Seen(msgspec.Struct, frozen=True):
    push_id: str
    files: dict[str, str]
    """By path, a mark that changes with the contents, the mode and the owner."""


class SettingsEvents:
    """Compares a factory's files with those that it last saw."""

    def __init__(self, places: Places, record: Record, notify: Callable[[Notify], None]) -> None:
        self._places = places
        self._record = record
        self._notify = notify
        self._marks: dict[str, tuple[tuple[int, ...], str]] = {}
        self._credentials: frozenset[str] = frozenset()
        self._repeats: Counter[str] = Counter()
        self._repeats_since = boot_seconds()

    async def run(self) -> None:
        """Look every few seconds, for ever."""
        seen = None
        with suppress(ValueError, msgspec.MsgspecError):  # this is the first start
            seen = msgspec.convert(json.loads(await self._record.text(RECORD_KEY)), _Seen)
        while True:
            seconds = 0.0
            with suppress(OSError, RuntimeError):  # a disk fails, or no thread can be started
                push, files, seconds = await in_own_thread(self._look, "settings-events")
                if files is not None:
                    seen = self._compare(seen, push, files)
            await tick(max(POLL_SECONDS, REST_FACTOR * seconds))

    def _look(self) -> tuple[Push | None, dict[str, str] | None, float]:
        """Return the last push, the marks unless a push came between, and the processor time for listing."""
        config = self._places.config
        began = time.thread_time()
        push = read_push(config)
        found = dict(islice(self._files(), PATHS_MAX))
        seconds = time.thread_time() - began
        marks = {path: self._mark(path, status) for path, status in found.items()}
        if marks != self._marks:
            self._credentials = read_ownership(config, push.own_files if push else ()).own_files
        self._marks = marks
        files = {path: mark for path, (_, mark) in marks.items() if path not in self._credentials}
        return push, files if read_push(config) == push else None, seconds

    def _files(self) -> Iterator[tuple[str, os.stat_result]]:
        config = self._places.config
        settings = {
            str(path.relative_to(config) if config in path.parents else path.absolute()): path
            for path in self._places.settings_files()
        }
        for name, path in settings.items():
            with suppress(OSError):
                if not is_ignored(name):
                    yield name, path.stat()
        for name, status in walk(
            config, lambda path: is_ignored(path) or not os.access(config / path, os.R_OK)
        ):
            if name not in settings and (stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode)):
                yield name, status

    def _mark(self, name: str, status: os.stat_result) -> tuple[tuple[int, ...], str]:
        version = status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
        if (known := self._marks.get(name)) and known[0] == version:
            return known
        content = _content(self._places.config / name, status)
        described = b"%d %d %d %s" % (status.st_mode, status.st_uid, status.st_gid, content)
        return version, hashlib.sha256(described).hexdigest()[:16]

    def _compare(self, seen: _Seen | None, push: Push | None, files: dict[str, str]) -> _Seen:
        now = _Seen(push.id if push else "", files)
        if now == seen:
            return now
        old = seen.files if seen else files
        changed = sorted(path for path in {*old, *files} if old.get(path) != files.get(path))
        if push and push.id != (seen.push_id if seen else ""):
            about = {"generation": push.generation, "by": clean(push.author), "undo": push.is_undo}
            when = {"at": format_utc(push.switched_at)}
            self._notify(Notify("settings.pushed", about | when | _listed(changed, old, files)))
        elif changed := self._without_repeats(changed):
            self._notify(Notify("settings.changed", _listed(changed, old, files)))
        elif seen:
            return now
        self._record.save_text(RECORD_KEY, json.dumps(msgspec.structs.asdict(now)))
        return now

    def _without_repeats(self, paths: list[str]) -> list[str]:
        if boot_seconds() > self._repeats_since + REPEAT_SECONDS:
            self._repeats = Counter()
            self._repeats_since = boot_seconds()
        self._repeats.update(path for path in paths if path.startswith("files/"))
        return [path for path in paths if self._repeats[path] <= REPEATS_MAX]


def _content(path: Path, status: os.stat_result) -> bytes:
    with suppress(OSError):
        if stat.S_ISLNK(status.st_mode):
            return os.fsencode(path.readlink())
        if status.st_size <= READ_BYTES_MAX:
            with open_regular(path) as file:
                return file.read(READ_BYTES_MAX)
    return b"%d %d" % (status.st_size, status.st_mtime_ns)


def _listed(paths: list[str], old: dict[str, str], new: dict[str, str]) -> dict[str, object]:
    kinds: dict[str, list[str]] = {}
    for path in paths:
        kinds.setdefault("added" if path not in old else "changed" if path in new else "removed", []).append(
            path
        )
    return {
        kind: clean(", ".join(names[:NAMES_MAX]))
        + (f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else "")
        for kind, names in kinds.items()
    }
