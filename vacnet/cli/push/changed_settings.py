"""Says which settings differ between two versions of a file, and shows only values that cannot be secret."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator

from vacnet.config.options import HOST_SETTINGS, OPTIONS, PIPE_SETTINGS
from vacnet.config.reader import show_value
from vacnet.config.text import clean, decode_text

Key = tuple[str, ...]
_PRIVATE_PART = re.compile(r"(?<=://)\S*@|(?<=\?)\S+")
"""The user and password of an address, and its query."""


def changed_settings(old: bytes, new: bytes, *, is_private: bool) -> list[str]:
    """Return a line for each setting that differs. With `is_private`, no value is shown."""
    try:
        before, after = (dict(_flatten(tomllib.loads(decode_text(data)), ())) for data in (old, new))
    except (ValueError, RecursionError):
        return []
    lines = []
    for key in {**before, **after}:
        name = clean(".".join(key))
        may_show = not is_private and _is_public(key)
        if key in before and key in after:
            if before[key] != after[key]:
                values = f"{_show(before[key])} -> {_show(after[key])}" if may_show else "changed"
                lines.append(f"~ {name}: {values}")
        else:
            sign, value = ("+", after[key]) if key in after else ("-", before[key])
            lines.append(f"{sign} {name}: {_show(value)}" if may_show else f"{sign} {name}")
    return lines


def _flatten(value: object, key: Key) -> Iterator[tuple[Key, object]]:
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from _flatten(inner, (*key, name))
    else:
        yield key, value


def _is_public(key: Key) -> bool:
    """Return whether a key is a known setting that `vacnet config show` does not hide either."""
    match key:
        case ("targets" | "pipes", _, option) | ("defaults", option):
            setting = OPTIONS.get(option) or PIPE_SETTINGS.get(option)
        case _:
            setting = HOST_SETTINGS.get(".".join(key))
    return setting is not None and setting.check.mask is None


def _show(value: object) -> str:
    return show_value(_without_passwords(value))


def _without_passwords(value: object) -> object:
    if isinstance(value, list):
        return list(map(_without_passwords, value))
    if not isinstance(value, str):
        return value
    if value.startswith("docker://"):  # @ begins the digest of an image
        return value
    return _PRIVATE_PART.sub(lambda found: "***@" if found[0].endswith("@") else "***", value)
