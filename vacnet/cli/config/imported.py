"""What `vacnet config import` answers, whatever it has read."""

from __future__ import annotations

import msgspec

from vacnet.config.file_problems import FileProblem


class SettingsImported(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `vacnet config import`."""

    schema: int = 1
    good: bool
    """Whether a factory would accept the settings that were written."""
    files: tuple[str, ...]
    """The files that were written."""
    sources: tuple[str, ...]
    """The files that were read, in order of precedence, lowest first."""
    problems: tuple[FileProblem, ...]
    """What was skipped or changed, with its place in the old files, then errors in the new files."""
