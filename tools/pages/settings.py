"""Every key in `docs/settings.md`: what it does, what it may be, and its built-in value.

The description is the docstring of the key's field, and the valid values come from its check. A key without a
docstring is an error.
"""

from __future__ import annotations

import ast
import functools
import inspect
import itertools
import textwrap
from collections.abc import Mapping

import msgspec

from tools.pages.markdown import documented, table, with_blocks, with_sections
from vacnet.config.layers import BACKOFF_MAX_FACTOR
from vacnet.config.model import DAY_SECONDS, Target
from vacnet.config.options import FILE_SECTIONS, HOST_SETTINGS, OPTIONS, PIPE_SETTINGS
from vacnet.config.show import toml_text
from vacnet.config.site import PipeSource
from vacnet.config.staying import FIZZLE_SECONDS, IDLE_SECONDS, MIN_WALLCLOCK_SECONDS
from vacnet.config.text import format_size
from vacnet.config.values import Check, Setting

_MAIN_SETTINGS = {
    "space.name": "Hosts with the same space name and key work together.",
    "factory.processors": "This host offers this many processors; by default, all that it has.",
    "factory.memory_per_processor": "Each of those processors comes with this much memory.",
    "runtimes.process.process_user": "Plain processes run as this user, so that they are not root.",
    "targets.NAME.target_share": "A busy target with 2 gets twice the processors of one with 1. Without a "
    "share, nothing starts.",
    "targets.NAME.machine_model": "Machines are Docker containers unless you choose another kind.",
    "targets.NAME.root_image": "A container or virtual machine starts from this image.",
    "targets.NAME.user_data": "Each machine runs this program, usually a script that starts your worker.",
    "targets.NAME.work_command": "It prints how many jobs wait, so that machines start only when needed.",
    "targets.NAME.min_processors": "Each machine gets at least this many processors.",
    "targets.NAME.mounts": "Machines get these directories of the host.",
    "targets.NAME.max_wallclock_seconds": "A machine is ended after this long, even in the middle of a job.",
}

_OPTION_GROUPS = {
    "target_share": "Shares",
    "machine_model": "What a machine runs",
    "min_processors": "The size of a machine",
    "allow_new_privileges": "Privileges",
    "grace_seconds": "How long a machine runs",
    "backoff_seconds": "Finding out whether there is work",
    "queue": "Asking a queue",
    "yield_seconds": "How machines end",
    "max_machines_running": "Limits",
    "machines_dir_days": "After a machine has ended",
    "image_sha256": "Checks of images",
    "user_data_proxy": "Credentials",
    "prolog_command": "The site's own commands",
    "user_data_options": "Values and files for user_data",
}
"""The heading that begins at an option. Options are in the order of the fields of `Target`."""

_OPTIONS_INTRODUCTION = """\
Write these in `[targets.NAME]` for one target, or in `[defaults]` for all. Other pages explain
[shutdown messages and codes](outcomes.md) and [`$JOBOUTPUTS`](what-a-machine-sees.md).

Targets can also come from a [pipe](payloads-and-pipes.md), a list that somebody else publishes. The column
"from a pipe" says what a pipe may set. Such a target is named by your PREFIX and the pipe's SUFFIX, and the
first of these that sets an option wins: `[targets.PREFIX-SUFFIX]`, `[pipes.PREFIX]`, the pipe, `[defaults]`.\
"""

_PURPOSES = {
    "": "These keys stand before the first section.",
    "space": "This section says how the factories find and trust each other.",
    "factory": "This section says what this host offers, and when it starts nothing.",
    "runtimes.process": "This section is for machines that are plain processes.",
    "runtimes.apptainer": "This section is for [Apptainer containers](containers.md#apptainer).",
    "runtimes.docker": "This section is for [containers](containers.md) under Docker or Podman.",
    "runtimes.libvirt": "This section is for [virtual machines](virtual-machines.md) on this host.",
    "runtimes.openstack": "With `cloud`, all machines are servers in an [OpenStack project](openstack.md).",
    "fetch": "This section is for the factory's downloads. Docker and Apptainer pull their own images.",
    "control": "Commands talk to the factory through its control socket.",
    "metrics": "The factory serves [metrics](metrics.md) for Prometheus.",
    "metadata": "This section says what virtual machines and a cloud's servers are told when they boot.",
    "accounting": "The factory can write [accounting files](accounting.md) for APEL or AUDITOR.",
    "vacquery": "The factory can answer the commands and monitors of [Vac 3](coming-from-vac.md).",
    "downtime": "A grid site can drain its hosts for the downtimes that it declares in GOCDB.",
    "pipes.PREFIX": "This section adds a pipe. It also takes all [options of targets](#options-of-targets); "
    "`target_share` is then the share of the pipe's targets together.",
}
"""The sentence above the table of each section."""

_COMPUTED_DEFAULTS = {
    "backoff_max_seconds": f"{BACKOFF_MAX_FACTOR} x `backoff_seconds`",
    "idle_seconds": f"`0`; `{IDLE_SECONDS}` with a count and a `command` or the image's own",
    "machine_model": '`"docker"`; `"process"` for a `command` without an image',
    "max_processors": "as `min_processors`",
    "min_wallclock_seconds": f"as `max_wallclock_seconds`; `{MIN_WALLCLOCK_SECONDS}` with `idle_seconds`",
    "fizzle_seconds": f"`{Target(name='').fizzle_seconds}`; `{FIZZLE_SECONDS}` with `idle_seconds`",
    "files_directory": "",
    "overflow_after_seconds": "",
    "benchmark": "`{}`",
}
"""What to print for keys whose built-in value is not simply the default of their field."""

_UNITS = {"seconds": "seconds", "hours": "hours", "days": "days", "bytes": "bytes", "gb": "whole GB"}
"""The unit of a number, by a word in its key."""
_PERIODS = ((DAY_SECONDS, "a day", "days"), (3600, "an hour", "hours"), (60, "a minute", "minutes"))


def settings_page() -> str:
    """Return `docs/settings.md`. The prose above the options of targets is kept as it is."""
    text = with_blocks("docs/settings.md", main_settings(_MAIN_SETTINGS))
    sections = [
        _options(),
        _section("pipes.PREFIX", PipeSource, PIPE_SETTINGS),
        *(_section(name, section.kind, section.settings) for name, section in FILE_SECTIONS.items()),
    ]
    return text.partition("\n## Options of targets")[0] + with_sections("", sections)


def main_settings(lines: Mapping[str, str]) -> str:
    """Return the table of the settings to learn first, from a line for each dotted key.

    Raises:
        ValueError: a key does not exist in its section.
    """
    known = {*HOST_SETTINGS, *(f"targets.NAME.{key}" for key in OPTIONS)}
    rows = []
    for dotted, line in lines.items():
        if dotted not in known:
            raise ValueError(f"there is no setting {dotted}")
        section, _, key = dotted.rpartition(".")
        rows.append((f"`{key}`", f"`[{section}]`", line))
    return table("setting | section | what it means", rows)


def _section(name: str, kind: type[msgspec.Struct], settings: Mapping[str, Setting]) -> str:
    title = f"`[{name}]`" if name else "Top of the file"
    rows = [(*_describe(kind, setting), _default(kind, setting)) for setting in settings.values()]
    return f"{title}\n\n{_PURPOSES[name]}\n\n{table('key | what it does | may be | built-in', rows)}"


def _options() -> str:
    rows = [(*_describe(Target, one), _from_pipe(one), _default(Target, one)) for one in OPTIONS.values()]
    cuts = [*map(list(OPTIONS).index, _OPTION_GROUPS), len(rows)]
    head = "option | what it does | may be | from a pipe | built-in"
    groups = [
        f"### {title}\n\n{table(head, rows[start:end])}"
        for title, (start, end) in zip(_OPTION_GROUPS.values(), itertools.pairwise(cuts), strict=True)
    ]
    return "\n\n".join(["Options of targets", _OPTIONS_INTRODUCTION, *groups])


def _describe(kind: type[msgspec.Struct], setting: Setting) -> tuple[str, str, str]:
    meaning = meaning_of(kind, setting.field) + (" Needs a restart." if setting.restart else "")
    return f"`{setting.key}`", meaning, may_be(setting.key, setting.check)


def may_be(key: str, check: Check) -> str:
    """Say in a few words what a key takes. A number has the unit that its key names."""
    if check.limits is None:
        return check.summary or check.expected
    unit = next((_UNITS[word] for word in key.split("_") if word in _UNITS), check.summary)
    low, high = check.limits
    start = f"from {_amount(low, unit)}" if low else "up"
    return f"{unit}, {start} to {_amount(high, unit)}"


def _amount(number: float, unit: str) -> str:
    if unit == "bytes":
        return format_size(int(number))
    if unit != "seconds":
        return f"{number:,.10g}"
    for seconds, one, many in _PERIODS:
        if number % seconds == 0:
            return one if number == seconds else f"{number / seconds:g} {many}"
    return f"{number:g} s"


def _from_pipe(option: Setting) -> str:
    if isinstance(option.pipe, Check):
        return may_be(option.key, option.pipe)
    return "yes" if option.pipe else "never"


def _default(kind: type[msgspec.Struct], setting: Setting) -> str:
    """Return the built-in value as TOML; empty if there is none, or if it depends on the host."""
    if setting.from_factory:
        return "as in `[factory]`"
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
