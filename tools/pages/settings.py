"""Every key in `docs/reference/settings.md`: what it does, what it may be, and its built-in value.

The description is the docstring of the key's field, and the valid values come from its check. A key without a
docstring is an error.
"""

from __future__ import annotations

import ast
import functools
import inspect
import textwrap
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

import msgspec

from tools.pages.markdown import documented, table, with_blocks, with_sections
from vacnet.config.engines import CLOUD_MODELS, MODEL_TRAITS, Model
from vacnet.config.layers import BACKOFF_MAX_FACTOR
from vacnet.config.libraries.library import SHUTDOWN_SECONDS
from vacnet.config.long_running import FIZZLE_SECONDS, IDLE_SECONDS, MIN_WALLCLOCK_SECONDS
from vacnet.config.model import DAY_SECONDS, Target
from vacnet.config.options import FILE_SECTIONS, HOST_SETTINGS, OPTIONS, PIPE_SETTINGS
from vacnet.config.scopes import SCOPES, Scope
from vacnet.config.show import toml_text
from vacnet.config.site import PipeSource
from vacnet.config.text import format_size
from vacnet.config.values import Check, Setting

_MAIN_SETTINGS = {
    "targets.NAME.command": "The command that starts your worker. In an image, it replaces the `CMD`.",
    "targets.NAME.root_image": "The image that contains your worker. Omit it for a program on the host.",
    "targets.NAME.environment_file": "A `.env` file with the worker's environment variables.",
    "targets.NAME.queue": "The queue whose waiting jobs vacnet counts to decide how many workers to start.",
    "targets.NAME.target_share": "The target's weight when targets compete. Without it, no workers start.",
    "targets.NAME.process_user": "The user that a program on the host runs as. It cannot be root.",
    "targets.NAME.mounts": "Directories, files and volumes that the worker can use.",
    "targets.NAME.min_processors": "The number of processors for each worker.",
    "targets.NAME.memory_per_processor": "The memory that a worker gets for each of its processors.",
    "targets.NAME.stop_signal": "The signal that makes the worker finish its job and exit.",
    "targets.NAME.idle_seconds": "How long the last idle worker keeps running.",
    "targets.NAME.min_machines_running": "The number of workers that always run, across all hosts.",
    "targets.NAME.max_machines_running": "The maximum number of workers across all hosts.",
    "space.name": "Hosts with the same space name and key work together.",
    "factory.processors": "The number of processors that this host offers. The default is all of them.",
}


class _Group(NamedTuple):
    """Options of targets that share a table."""

    title: str
    introduction: str
    keys: str
    """Separated by spaces. Each option must be in exactly one group."""


_OPTION_GROUPS = (
    _Group(
        "What a worker runs",
        "See [Run your worker](../workers/own-worker.md) and [Run your image](../workers/own-image.md) for "
        "examples.",
        "command root_image entrypoint environment environment_file working_directory stop_signal init "
        "mounts tmp_binds machine_model files_directory",
    ),
    _Group(
        "Queues and scaling",
        "These options decide [when workers start and exit](../workers/scaling.md).",
        "queue work_command work_variables work_seconds jobs_per_processor idle_seconds spare_machines "
        "fizzle_seconds backoff_seconds backoff_max_seconds",
    ),
    _Group(
        "Shares and limits",
        "These options decide how the hosts are divided among the targets.",
        "target_share share_half_life_days group min_machines_running max_machines_running "
        "max_processors_running max_machines_per_factory",
    ),
    _Group(
        "The size of a worker",
        "vacnet reserves these resources for each worker.",
        "min_processors max_processors memory_per_processor disk_gb_per_processor gpus",
    ),
    _Group(
        "Users, privileges and network",
        "These options decide what a worker is allowed to do on its host.",
        "process_user container_user sandbox network private_docker registry_mirror allow_new_privileges "
        "allow_containers",
    ),
    _Group(
        "Time limits",
        "These options limit how long a worker runs, and how long its files are kept.",
        "grace_seconds max_wallclock_seconds min_wallclock_seconds machines_dir_days",
    ),
    _Group(
        "Health checks, prologs and epilogs",
        "These options run your own programs [inside workers](../workers/busy-workers.md#health-checks) or "
        "[on the host](../operating/site-commands.md).",
        "worker_health_command worker_health_seconds health_command prolog_command epilog_command",
    ),
    _Group(
        "Scripts in user_data",
        "**Only for pilots, wrapper scripts and virtual machines.** These options give a machine "
        "[a script](../grid-sites/payloads-and-pipes.md) instead of a `command`.",
        "user_data container_command user_data_options user_data_files",
    ),
    _Group(
        "Virtual machines",
        "**Only for [virtual machines](../grid-sites/virtual-machines.md).**",
        "root_device scratch_device metadata image_sha256 image_sha512 image_signing_dn",
    ),
    _Group(
        "Finding out whether there is work",
        "**Only for pilots and wrapper scripts**, which tell vacnet whether they have found work. Other "
        "pages explain [proofs and shutdown codes](../grid-sites/outcomes.md), and "
        "[`$JOBOUTPUTS` and `shutdowntime`](what-a-machine-sees.md).",
        "proof proof_seconds find_work_seconds heartbeat_file heartbeat_seconds exit_codes yield_seconds "
        "gain claim_wait_seconds",
    ),
    _Group(
        "Credentials and grid services",
        "**Only for [pilots](../grid-sites/pilots.md) and wrapper scripts.**",
        "token_file token_command user_data_proxy legacy_proxy user_data_proxy_cert user_data_proxy_key "
        "cvmfs_repositories accounting_fqan",
    ),
)

_OPTIONS_INTRODUCTION = """\
Write these options in `[targets.NAME]` for one target, or in `[defaults]` for all targets. The groups that
ordinary workers need come first. `vacnet config check` warns if a target's own section sets an option that
has no effect on that target.

You can ignore the column "from a pipe" unless you use [pipes](#pipesprefix). It shows whether a pipe may set
the option.\
"""

_PURPOSES = {
    "space": "This section configures how the factories find and authenticate each other.",
    "factory": "This section configures the resources that this host offers, and when it stops starting "
    "machines. Only grid sites need `processors_per_superslot`, `site` and `machinefeatures_options`.",
    "": "Write these keys at the top of the file, above the first section. Only pilots and wrapper scripts "
    "need `user_data_options` and `user_data_files`.",
    "runtimes.process": "This section applies to workers that run as programs on the host.",
    "runtimes.docker": "This section applies to [containers](../workers/own-image.md#podman) under Docker or "
    "Podman.",
    "runtimes.apptainer": "This section applies to [Apptainer "
    "containers](../workers/own-image.md#apptainer).",
    "control": "The `vacnet` command talks to the factory through the control socket.",
    "metrics": "The factory serves [metrics](metrics.md) for Prometheus.",
    "runtimes.libvirt": "**Only for [virtual machines](../grid-sites/virtual-machines.md)** that run on "
    "this host.",
    "runtimes.openstack": "**Only for [OpenStack](../operating/openstack.md).** If you set `cloud`, all "
    "machines of this "
    "factory are servers in an OpenStack project.",
    "metadata": "**Only for virtual machines and cloud servers.** This section configures the data that they "
    "receive when they boot.",
    "fetch": "**Only for pipes, `user_data` and images of virtual machines**, which the factory downloads. "
    "Docker and Apptainer pull their own images, and do not use this section.",
    "pipes.PREFIX": "**Only for grid sites.** This section adds a "
    "[pipe](../grid-sites/payloads-and-pipes.md), which is a "
    "list of targets that somebody else publishes. It also accepts all "
    "[options of targets](#options-of-targets). Here, `target_share` is the combined share of all the pipe's "
    "targets.\n\nA target from a pipe is called `PREFIX-SUFFIX`, where you choose the prefix and the pipe "
    "provides the suffix. vacnet looks for each of its options in this order, and uses the first value that "
    "it finds: `[targets.PREFIX-SUFFIX]`, `[pipes.PREFIX]`, the pipe itself, `[defaults]`.",
    "accounting": "**Only for grid sites.** The factory can write [accounting "
    "files](../grid-sites/accounting.md) for APEL "
    "or AUDITOR.",
    "vacquery": "**Only for grid sites.** The factory can answer queries from the commands and monitoring "
    "tools of [Vac 3](../grid-sites/coming-from-vac.md).",
    "downtime": "**Only for grid sites.** The factory can drain its host for the downtimes that the site "
    "declares in GOCDB.",
}
"""The text above the table of each section, in the order of the page."""

_COMPUTED_DEFAULTS = {
    "backoff_max_seconds": f"{BACKOFF_MAX_FACTOR} x `backoff_seconds`",
    "idle_seconds": f"`0`; `{IDLE_SECONDS}` if the target has `queue`, `work_command` or "
    "`min_machines_running`, and runs `command` or its image's own command",
    "grace_seconds": f"`{Target(name='').grace_seconds}`; for Sidekiq with a longer `-t`, 5 more than that, "
    f"up to `{SHUTDOWN_SECONDS}`",
    "machine_model": '`"docker"`; `"process"` if the target has a `command` but no image',
    "max_processors": "same as `min_processors`",
    "min_wallclock_seconds": f"same as `max_wallclock_seconds`; `{MIN_WALLCLOCK_SECONDS}` for long-running "
    "workers",
    "fizzle_seconds": f"`{Target(name='').fizzle_seconds}`; `{FIZZLE_SECONDS}` for long-running workers",
    "entrypoint": "the image's",
    "files_directory": "",
    "memory": "",
    "overflow_after_seconds": "",
    "benchmark": "`{}`",
}
"""What to print for keys whose built-in value is not simply the default of their field."""

_UNITS = {"seconds": "seconds", "hours": "hours", "days": "days", "bytes": "bytes", "gb": "whole GB"}
"""The unit of a number, by a word in its key."""
_PERIODS = ((DAY_SECONDS, "a day", "days"), (3600, "an hour", "hours"), (60, "a minute", "minutes"))


def settings_page() -> str:
    """Return `docs/reference/settings.md`. The prose above the options of targets is kept as it is."""
    text = with_blocks("docs/reference/settings.md", main_settings(_MAIN_SETTINGS))
    tables = {name: _section(name, one.kind, one.settings) for name, one in FILE_SECTIONS.items()}
    tables["pipes.PREFIX"] = _section("pipes.PREFIX", PipeSource, PIPE_SETTINGS)
    sections = [_options(), *(tables[name] for name in _PURPOSES)]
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
    return f"{title}\n\n{_PURPOSES[name]}\n\n{table('key | description | valid values | default', rows)}"


def _options() -> str:
    return "\n\n".join(["Options of targets", _OPTIONS_INTRODUCTION, *map(_group, _OPTION_GROUPS)])


def _group(group: _Group) -> str:
    options = (OPTIONS[key] for key in group.keys.split())
    rows = [(*_describe(Target, one), _from_pipe(one), _default(Target, one)) for one in options]
    head = "option | description | valid values | from a pipe | default"
    return f"### {group.title}\n\n{group.introduction}\n\n{table(head, rows)}"


def _describe(kind: type[msgspec.Struct], setting: Setting) -> tuple[str, str, str]:
    meaning = meaning_of(kind, setting.field) + (" A change needs a restart." if setting.restart else "")
    limits = _limits(SCOPES[setting.key]) if kind is Target else ()
    return f"`{setting.key}`", " ".join([meaning, *limits]), may_be(setting.key, setting.check)


def _called(models: Iterable[Model]) -> list[str]:
    return list(dict.fromkeys(MODEL_TRAITS[model].kind.plural for model in models))


def _limits(scope: Scope) -> Iterator[str]:
    """Yield a sentence for each limit on where an option has an effect."""
    models = [model for model in Model if scope.machines(MODEL_TRAITS[model])]
    if len(others := _called(model for model in Model if model not in models)) == 1:
        yield f"Not for {others[0]}."
    elif others:
        yield f"Only for {' and '.join(_called(models))}."
    in_cloud = [model for model in models if model in CLOUD_MODELS]
    if only_on_host := [model for model in in_cloud if not scope.in_cloud(MODEL_TRAITS[model])]:
        which = " or ".join(_called(only_on_host))
        yield "Not in a cloud." if only_on_host == in_cloud else f"In a cloud, not for {which}."
    if scope.need:
        yield f"It has no effect {scope.need.otherwise}."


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
    return "yes" if option.pipe else "no"


def _default(kind: type[msgspec.Struct], setting: Setting) -> str:
    """Return the built-in value as TOML; empty if there is none, or if it depends on the host."""
    if setting.from_factory:
        return "same as in `[factory]`"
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
