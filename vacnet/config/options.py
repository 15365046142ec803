"""Tables of all settings, derived from their declarations in `model` and `sections`."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from vacnet.config.model import Target
from vacnet.config.sections import RuntimeSettings
from vacnet.config.site import PipeSource, Settings
from vacnet.config.values import Check, Setting, declared_in

Checks = Mapping[str, Check]


class FileSection(msgspec.Struct, frozen=True):
    """A section of `vacnet.toml` with fixed keys."""

    field: str
    """Its field in `Settings`; empty for the top of the file."""
    kind: type[msgspec.Struct]
    settings: Mapping[str, Setting]

    def values_in(self, settings: Settings) -> msgspec.Struct:
        """Return the struct that holds this section's values."""
        return getattr(settings, self.field) if self.field else settings


def _checks(settings: Mapping[str, Setting]) -> Checks:
    return {key: setting.check for key, setting in settings.items()}


def dotted_key(section: str, key: str) -> str:
    """Return the full name of a key, such as ``space.listen``."""
    return f"{section}.{key}" if section else key


FILE_SECTIONS: Mapping[str, FileSection] = {"": FileSection("", Settings, declared_in(Settings))} | {
    f"runtimes.{field}" if issubclass(kind, RuntimeSettings) else field: FileSection(
        field, kind, declared_in(kind)
    )
    for field, kind in Settings.__annotations__.items()
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct)
}
"""The sections by name; "" is the top of the file."""
SECTIONS = {name: _checks(section.settings) for name, section in FILE_SECTIONS.items()}
TABLES = (*dict.fromkeys(name.partition(".")[0] for name in SECTIONS if name), "defaults", "targets", "pipes")
"""The names of all top-level tables."""
HOST_SETTINGS = {
    dotted_key(name, key): setting
    for name, section in FILE_SECTIONS.items()
    for key, setting in section.settings.items()
}
"""The settings of all those sections, by dotted key."""

OPTIONS = declared_in(Target)
SITE_CHECKS = _checks(OPTIONS)
PIPE_CHECKS: Checks = {
    key: option.check if option.pipe is True else option.pipe
    for key, option in OPTIONS.items()
    if option.pipe
}
PIPE_SETTINGS = declared_in(PipeSource)
PIPE_SECTION: Checks = {**_checks(PIPE_SETTINGS), **SITE_CHECKS}
"""The keys of `[pipes.PREFIX]`."""

_ALL = (*HOST_SETTINGS.values(), *OPTIONS.values(), *PIPE_SETTINGS.values())
ALIASES = {setting.alias: setting.key for setting in _ALL if setting.alias}
ENTRY_PREFIXES = {setting.key: setting.prefix for setting in _ALL if setting.prefix}
"""The tables with free names, and the prefix of keys that set one entry. If several layers set such
a table, their entries are merged; other values are replaced."""
SIZES = frozenset(setting.key for setting in _ALL if setting.check.is_size)
_FIELDS = {setting.key: setting.field for setting in _ALL}


def field_for_key(key: str) -> str:
    """Return the name of the struct field for a key."""
    return _FIELDS.get(key, key)
