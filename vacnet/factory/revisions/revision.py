"""The revision of one target on this host: what it is made of, and when a change takes effect.

A revision is a keyed digest of a target's options, its files and the number of its restarts. After an edit,
the target keeps its revision until its files are quiet, so that options and files that come together make one
change. Machines that start in between are given the right revision afterwards.
"""

from __future__ import annotations

import hashlib
import math

import msgspec

from vacnet.factory.revisions.files_watch import FilesWatch


class Saved(msgspec.Struct, kw_only=True):
    """What the record keeps of a target. All digests are keyed."""

    revision: bytes = b""
    options: bytes = b""
    files: bytes = b""
    first_files: bytes = b""
    """The first contents that could be read. They count as none, so that reading them is no change."""
    restarts: int = 0
    restarts_pulled: int = 0
    """The number of the last restart for which the image was pulled."""
    restarts_ordered: int = 0


class Change(msgspec.Struct, frozen=True):
    """An edit that is over. Times are in seconds of CLOCK_BOOTTIME."""

    began_at: float
    """Machines that had started by then run the previous revision."""
    ended_at: float
    """Machines that were created since then run the new one."""
    causes: tuple[str, ...]
    """Empty if the edit was taken back."""


class TargetRevision(msgspec.Struct):
    """Follows the edits of one target."""

    key: bytes
    saved: Saved
    files: FilesWatch
    revised_at: float = -math.inf
    """Machines that were created since then have the present revision."""
    checked_at: float = -math.inf
    """When the last look at the files began that `advance` has taken in."""
    _wanted: tuple[bytes, int] = (b"", 0)
    """The options and the restart that the next revision has."""
    _wanted_at: float = -math.inf
    _edited_at: float = math.inf
    _files_edited_at: float = math.inf
    """Since when machines may run something else than the revision says."""

    def want(self, options: bytes, now: float, *, is_copy: bool) -> None:
        """Note the present options, and a restart whose image has arrived.

        The record's copy of the settings lacks passwords, so its options are no edit.
        """
        saved = self.saved
        wanted = saved.options if is_copy and saved.revision else self._keyed(options), saved.restarts_pulled
        if not saved.revision:
            saved.options, saved.restarts = wanted
            saved.revision = self._revision()
        if wanted != self._wanted:
            self._wanted = wanted
            self._wanted_at = now
            if wanted != (saved.options, saved.restarts):
                self._edited_at = min(self._edited_at, now)
                self.files.hurry()

    @property
    def is_settled(self) -> bool:
        """Whether the revision includes all that is known."""
        has_files = self.files.problem is not None or (
            self.files.is_readable and self._files_edited_at == math.inf
        )
        return (
            has_files and self._edited_at == math.inf and self.saved.restarts == self.saved.restarts_ordered
        )

    def advance(self) -> Change | None:
        """Take in what the files' watch has seen; return an edit that is over."""
        saved = self.saved
        watch = self.files
        self.checked_at = watch.looked_at
        files = self._keyed(watch.contents.digest) if watch.contents.digest else saved.files
        if not saved.first_files:
            saved.first_files = saved.files = files
        if files != saved.files:
            self._files_edited_at = min(self._files_edited_at, watch.changed_at)
        if watch.looked_at < self._wanted_at:
            return None
        if watch.problem:  # a broken file must not hold up an edit of the options
            return self._finish(saved.files, self._edited_at, self._wanted_at)
        if not watch.is_readable or not (watch.is_quiet or files == saved.files):
            return None
        began_at = min(self._edited_at, self._files_edited_at)
        self._files_edited_at = math.inf
        return self._finish(files, began_at, max(self._wanted_at, watch.seen_at))

    def _finish(self, files: bytes, began_at: float, ended_at: float) -> Change | None:
        if began_at == math.inf:
            return None
        saved = self.saved
        options, restarts = self._wanted
        changed = {
            "options": options != saved.options,
            "files": files != saved.files,
            "restart": restarts != saved.restarts,
        }
        saved.options = options
        saved.files = files
        saved.restarts = restarts
        saved.revision = self._revision()
        self._edited_at = math.inf
        if causes := tuple(cause for cause, has_changed in changed.items() if has_changed):
            self.revised_at = ended_at
        return Change(began_at, ended_at, causes)

    @property
    def contents(self) -> bytes:
        """Stands for the revision without its restarts."""
        return self.saved.options + self._changed_files

    @property
    def _changed_files(self) -> bytes:
        return b"" if self.saved.files == self.saved.first_files else self.saved.files

    def _revision(self) -> bytes:
        saved = self.saved
        return self._keyed(msgspec.json.encode((saved.options, self._changed_files, saved.restarts)))

    def _keyed(self, digest: bytes) -> bytes:
        return hashlib.blake2b(digest, digest_size=8, key=self.key).digest()
