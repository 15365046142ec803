"""Every key in `docs/settings.md`: what it does, what it may be, and its built-in value.

The description is the docstring of the key's field, and the valid values come from its check. A key without a
docstring is an error.
"""

from __future__ import annotations

import ast
import functools
import inspect
import textwrap
from collections.abc import Mapping

import msgspec

from tools.pages.markdown import ROOT, documented, table, with_sections
from vacnet.config.layers import BACKOFF_MAX_FACTOR
from vacnet.config.model import PipeSource, Target
from vacnet.config.options import FILE_SECTIONS, OPTIONS, PIPE_SETTINGS
from vacnet.config.show import toml_text
from vacnet.config.values import Check, Setting

_COMPUTED_DEFAULTS = {
    "backoff_max_seconds": f"{BACKOFF_MAX_FACTOR} x `backoff_seconds`",
    "files_directory": "",
    "benchmark": "`{}`",
}
"""What to print for keys whose built-in value is not simply the default of their field."""


def settings_page() -> str:
    """Return `docs/settings.md`."""
    text = (ROOT / "docs/settings.md").read_text(encoding="utf-8")
    sections = [
        _section(f"`[{name}]`" if name else "Top of the file", section.kind, section.settings)
        for name, section in FILE_SECTIONS.items()
    ]
    pipes = _section("`[pipes.PREFIX]`, beside the options of targets", PipeSource, PIPE_SETTINGS)
    return with_sections(text, [*sections, pipes, _options()])


def _section(title: str, kind: type[msgspec.Struct], settings: Mapping[str, Setting]) -> str:
    rows = [(*_describe(kind, setting), _default(kind, setting)) for setting in settings.values()]
    return f"{title}\n\n{table('key | what it does | may be | built-in', rows)}"


def _options() -> str:
    rows = [(*_describe(Target, one), _from_pipe(one), _default(Target, one)) for one in OPTIONS.values()]
    return (
        "Options of targets: `[targets.NAME]`, `[pipes.PREFIX]`, `[defaults]`, and pipes\n\n"
        "The column `from a pipe` says what a pipe may set; `yes`: the same as the site.\n\n"
        + table("option | what it does | may be | from a pipe | built-in", rows)
    )


def _describe(kind: type[msgspec.Struct], setting: Setting) -> tuple[str, str, str]:
    meaning = meaning_of(kind, setting.field) + (" At a restart." if setting.restart else "")
    return f"`{setting.key}`", meaning, _expected(setting.check)


def _expected(check: Check) -> str:
    return f'{check.expected}, or ""' if check.allows_empty else check.expected


def _from_pipe(option: Setting) -> str:
    if isinstance(option.pipe, Check):
        return _expected(option.pipe)
    return "yes" if option.pipe else "never"


def _default(kind: type[msgspec.Struct], setting: Setting) -> str:
    """Return the built-in value as TOML; empty if there is none, or if it depends on the host."""
    if setting.key in _COMPUTED_DEFAULTS:
        return _COMPUTED_DEFAULTS[setting.key]
    value = next(field.default for field in msgspec.structs.fields(kind) if field.name == setting.field)
    return "" if value is msgspec.NODEFAULT else f"`{toml_text(setting.key, value)}`"


def meaning_of(kind: type[msgspec.Struct], field: str) -> str:
    """Return the docstring of a field.

    Raises:
        KeyError: it has none, and every key has to have a meaning.
    """
    return _meanings(kind)[field]


@functools.cache
def _meanings(kind: type[msgspec.Struct]) -> Mapping[str, str]:
    """Return the docstring of each field of a struct. They exist only in its source code."""
    (definition,) = ast.parse(textwrap.dedent(inspect.getsource(kind))).body
    body = definition.body if isinstance(definition, ast.ClassDef) else []
    return {
        field.target.id: text
        for field, text in documented(body)
        if text and isinstance(field, ast.AnnAssign) and isinstance(field.target, ast.Name)
    }
