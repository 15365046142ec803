"""The JSON Schema of pipes, for `conf/pipe.schema.json`: what `vacnet pipe schema` prints."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

from tools.pages.settings import meaning_of
from vacnet.config.model import Target
from vacnet.config.options import ENTRY_PREFIXES, OPTIONS, PIPE_CHECKS
from vacnet.config.patterns import TARGET_NAME
from vacnet.config.pipe import CACHE_SECONDS, ENTRIES_MAX
from vacnet.config.values import Check, Form


def pipe_schema() -> str:
    """Return `conf/pipe.schema.json`."""
    return json.dumps(_document(), indent=2, default=dict) + "\n"


def _document() -> Mapping[str, Any]:
    suffix = {"description": "The end of the target's name. Each site puts its own prefix before it."}
    entry = {
        "type": "object",
        "required": ["suffix"],
        "properties": {
            "suffix": {**suffix, **TARGET_NAME.form, "type": ["string", "integer"]},
            **{name: _option(name, check) for name, check in PIPE_CHECKS.items()},
        },
        "patternProperties": dict(_entries_of_tables()),
        "additionalProperties": False,
    }
    cache_seconds = {
        "description": "How many seconds sites use their copy of the pipe before they fetch it again.",
        **CACHE_SECONDS.form,
    }
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "Vacuum Pipe",
        "description": "The options that vacnet accepts. `vacnet pipe check` also finds conflicting ones.",
        "type": "object",
        "required": ["machinetypes"],
        "properties": {
            "cache_seconds": cache_seconds,
            "machinetypes": {"type": "array", "maxItems": ENTRIES_MAX, "items": entry},
        },
    }


def _entries_of_tables() -> Iterator[tuple[str, Form]]:
    """Yield a pattern for the keys that set a single entry of a table, and the schema of their values."""
    for table, check in PIPE_CHECKS.items():
        if table in ENTRY_PREFIXES and check.entry:
            names = check.form["propertyNames"]
            assert isinstance(names, Mapping)  # noqa: S101 - see `values.table`
            yield f"^{ENTRY_PREFIXES[table]}{str(names['pattern']).removeprefix('^')}", check.entry.form


def _option(name: str, check: Check) -> Mapping[str, object]:
    form = {"type": "object"} if name in ENTRY_PREFIXES else check.form
    return {"description": meaning_of(Target, OPTIONS[name].field), **form}
