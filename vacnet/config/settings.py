"""Builds a factory's `Settings` from its files, or reports all problems in them.

Any error in the site's own files is fatal, even a typo in a single target, and the factory then keeps its
last valid settings. Only errors in pipes, which others write, are limited to the affected target (see
`pipe`).

A target's options are looked up in this order: ``[targets.PREFIX-SUFFIX]``, ``[pipes.PREFIX]``, the pipe,
``[defaults]``, built-in values. Defaults that depend on the host come from `HostDefaults`, so that a host can
run several factories.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from types import MappingProxyType
from typing import Any

import msgspec
from msgspec.structs import replace

from vacnet.config.file_problems import FileProblem
from vacnet.config.layers import base_layers, build_target, layer_at, stack
from vacnet.config.model import Target
from vacnet.config.options import FILE_SECTIONS, PIPE_SECTION, PIPE_SETTINGS, SECTIONS, SITE_CHECKS, TABLES
from vacnet.config.patterns import CONTROL_SOCKET, FACTORY_NAME
from vacnet.config.reader import Reader, Values, canonical, dotted, show_value, unknown_name
from vacnet.config.site import PipeSource, Settings
from vacnet.config.text import PORT_DEFAULT, format_address
from vacnet.config.toml import Path, SourceFile, merge_files

MAIN_NAME = "vacnet.toml"
OVERRIDE_NAME = "override.toml"
"""Name of the file for temporary settings, which a reboot removes. Commands show whether there is one."""

LISTEN_DEFAULT = (format_address("0.0.0.0", PORT_DEFAULT),)  # noqa: S104 - gossip is authenticated


class HostDefaults(msgspec.Struct, frozen=True, kw_only=True):
    """The properties of the host that defaults depend on."""

    node_name: str
    processors: int
    state_directory: str
    runtime_directory: str
    config_directory: str
    runs_as_root: bool = False


class ParsedSettings(msgspec.Struct, frozen=True):
    """The result of reading the files: either valid settings or a list of problems."""

    settings: Settings | None
    problems: tuple[FileProblem, ...]
    draft: Settings | None = None
    """The settings as far as they could be read, even if there are problems, so that more can be checked."""


def read_settings(files: Sequence[SourceFile], host: HostDefaults) -> ParsedSettings:
    """Read settings from files, which are ordered from lowest to highest precedence."""
    reader = Reader(merge_files(files), main_file=f"{host.config_directory}/{MAIN_NAME}")
    settings = _settings(reader, host, files)
    order = {file.name: number for number, file in enumerate(files)}
    hidden = [problem for file in files for problem in _file_problems(file)] if len(files) > 1 else []
    found = dict.fromkeys(reader.merged.problems + reader.problems + hidden)
    problems = sorted(found, key=lambda problem: (order.get(problem.place.file, 0), problem.place.line))
    return ParsedSettings(settings if not problems else None, tuple(problems), settings)


def _file_problems(file: SourceFile) -> list[FileProblem]:
    """Find invalid keys and values in one file, including those that a later file overrides."""
    reader = Reader(merge_files((file,)), main_file=file.name)
    reader.section((), SECTIONS[""], TABLES)
    reader.section(("defaults",), SITE_CHECKS)
    for name, keys in SECTIONS.items():
        if name:
            reader.section(tuple(name.split(".")), keys)
    for table, keys in (("targets", SITE_CHECKS), ("pipes", PIPE_SECTION)):
        for name in reader.table((table,)):
            reader.section((table, name), keys)
    return reader.problems


def _settings(reader: Reader, host: HostDefaults, files: Sequence[SourceFile]) -> Settings:
    """Build the settings as far as possible. They are only valid if the reader has no problems."""
    top = reader.section((), SECTIONS[""], TABLES)
    defaults, bad_defaults = _options_at(reader, ("defaults",))
    pipes = tuple(_pipes(reader))
    named = {
        name: _options_at(reader, ("targets", name)) for name in reader.names(("targets",), "a target's name")
    }
    prefixes = reader.table(("pipes",))  # including invalid pipes, whose targets should not cause more errors
    from_pipes = {
        name for name in named if any(beginning in prefixes for beginning in _possible_prefixes(name))
    }
    _check_runtimes(reader)
    settings = Settings(
        **_sections(reader, host),
        pipes=pipes,
        target_overrides=MappingProxyType({name: named[name][0] for name in named if name in from_pipes}),
        defaults=MappingProxyType(defaults),
        sources=tuple(file.name for file in files),
        override_active=any(file.name.rpartition("/")[2] == OVERRIDE_NAME for file in files),
        runs_as_root=host.runs_as_root,
        files_directory=f"{host.config_directory}/files",
        places=MappingProxyType(reader.places),
        **{"state_directory": host.state_directory, **top},  # type: ignore[arg-type] # checked
    )
    _check_missing(reader, settings)
    refused_user = any(problem.key == "runtimes.process.process_user" for problem in reader.problems)
    may_run_processes = settings.may_run_processes or refused_user
    targets = tuple(
        _target(reader, settings, name, values, bad | (bad_defaults - values.keys()), may_run_processes)
        for name, (values, bad) in named.items()
        if name not in from_pipes
    )
    return replace(settings, targets=tuple(target for target in targets if target))


# --- targets and pipes ------------------------------------------------------------------------------


def _options_at(reader: Reader, path: Path) -> tuple[Values, frozenset[str]]:
    """Read the target options at a path; the second result names those with invalid values."""
    before = len(reader.problems)
    values = reader.section(path, SITE_CHECKS)
    prefix = dotted(path) + "."
    refused = [problem.key.removeprefix(prefix) for problem in reader.problems[before:]]
    return values, frozenset(canonical(key)[0] for key in refused)


def _target(
    reader: Reader,
    settings: Settings,
    name: str,
    own: Values,
    refused: frozenset[str],
    may_run_processes: bool,  # noqa: FBT001
) -> Target | None:
    """Build a target that the files define; None if its model is invalid.

    Invalid values are ignored, so that contradictions between the other options can be reported at the same
    time. Contradictions that involve an invalid value are not reported.
    """
    values, places = stack([*base_layers(settings, name), layer_at(reader.places, f"targets.{name}", own)])
    place = reader.place(("targets", name))
    target, contradictions = build_target(name, values, places, place, may_run_processes=may_run_processes)
    reader.problems += [
        replace(found.problem, key=f"targets.{found.problem.key}")
        for found in contradictions
        if not found.options & refused
    ]
    return None if "machine_model" in refused else target


def _possible_prefixes(name: str) -> Iterator[str]:
    """Yield the part before each hyphen of a name, because one of them may be the prefix of its pipe."""
    return (name[:at] for at, character in enumerate(name) if character == "-")


def _pipes(reader: Reader) -> Iterator[PipeSource]:
    """Yield the valid ``[pipes.PREFIX]`` sections."""
    owners: dict[str, str] = {}
    """For the part before each hyphen of a prefix, the first pipe whose prefix begins with it."""
    prefixes: set[str] = set()
    for prefix in reader.names(("pipes",), "a pipe's prefix"):
        path = ("pipes", prefix)
        values = reader.section(path, PIPE_SECTION)
        # Pipe `a` with suffix `b-c` and pipe `a-b` with suffix `c` would have a target of the same name.
        beginnings = tuple(_possible_prefixes(prefix))
        if other := next((old for old in beginnings if old in prefixes), owners.get(prefix)):
            text = (
                f"targets from pipes {other} and {prefix} could get the same name, because one prefix "
                "begins with the other"
            )
            reader.add_problem(path, "pipe.prefix-overlaps", text, "change one of the prefixes")
        elif "vacuum_pipe_url" not in reader.table(path):
            remedy = 'set vacuum_pipe_url to "https://..." or a file path'
            reader.add_problem(path, "pipe.no-url", "the pipe has no vacuum_pipe_url", remedy)
        elif "vacuum_pipe_url" in values:
            yield _pipe(reader, prefix, values)
        prefixes.add(prefix)
        owners |= {beginning: owners.get(beginning, prefix) for beginning in beginnings}


def _pipe(reader: Reader, prefix: str, values: Values) -> PipeSource:
    """Build the struct for one pipe's section."""
    own = {name: value for name, value in values.items() if name in PIPE_SETTINGS or name == "target_share"}
    if isinstance(allowed := own.get("allow_machine_models"), tuple):
        own["allow_machine_models"] = frozenset(allowed)
    return PipeSource(
        prefix=prefix,
        options=MappingProxyType({name: value for name, value in values.items() if name not in own}),
        places=MappingProxyType(dict(layer_at(reader.places, f"pipes.{prefix}", values).places)),
        place=reader.place(("pipes", prefix)),
        **own,  # type: ignore[arg-type] # checked
    )


# --- fixed sections ---------------------------------------------------------------------------------


def _sections(reader: Reader, host: HostDefaults) -> dict[str, Any]:
    """Build the struct of each section, by its field in `Settings`."""
    defaults: dict[str, Values] = {
        "space": {
            "name": "",
            "key_file": f"{host.config_directory}/space.key",
            "peers_file": f"{host.config_directory}/peers.toml",
            "listen": LISTEN_DEFAULT,
        },
        "factory": {"name": host.node_name, "processors": host.processors},
        "control": {"socket": f"{host.runtime_directory}/control.sock"},
    }
    built = {name: _section(reader, name, defaults.get(name, {})) for name in FILE_SECTIONS if name}
    space = built["space"]
    factory = built["factory"]
    vac = built["vacquery"]
    downtime = built["downtime"]
    built["vacquery"] = replace(vac, space=vac.space or space.name, factory=vac.factory or factory.name)
    built["downtime"] = replace(downtime, site=downtime.site or factory.site)
    return {FILE_SECTIONS[name].field: section for name, section in built.items()}


def _section(reader: Reader, name: str, defaults: Values) -> Any:
    section = FILE_SECTIONS[name]
    values = reader.section(tuple(name.split(".")), SECTIONS[name])
    fields = {section.settings[key].field: value for key, value in values.items()}
    if isinstance(benchmark := values.get("benchmark"), tuple):
        fields["benchmark_name"], fields["benchmark_per_processor"] = benchmark
    return section.kind(**defaults | fields)


def _check_missing(reader: Reader, settings: Settings) -> None:
    """Report keys that must be set, because they have no default or it cannot be used on this host."""
    # If a file could not be parsed, the name may be in there.
    if "name" not in reader.table(("space",)) and not reader.merged.problems:
        remedy = "set name in [space] to the same value on all hosts"
        reader.add_problem(("space", "name"), "space.no-name", "the space name is missing", remedy)
    if not FACTORY_NAME.accepts(name := settings.factory.name):
        text = f"this host's name, {show_value(name)}, is not {FACTORY_NAME.expected}"
        reader.add_problem(("factory", "name"), "factory.invalid-host-name", text, "set name in [factory]")
    socket = settings.control.socket
    if "socket" not in reader.table(("control",)) and not CONTROL_SOCKET.accepts(socket):
        text = f"the default socket, {show_value(socket)}, is not {CONTROL_SOCKET.expected}"
        remedy = "set socket in [control], or choose a shorter state_directory"
        reader.add_problem(("control", "socket"), "control.invalid-default-socket", text, remedy)
    if settings.downtime.gocdb_url and not settings.downtime.site:
        remedy = "set site in [downtime] or [factory] to the site's name in GOCDB"
        reader.add_problem(("downtime", "site"), "downtime.no-site", "the site name is missing", remedy)


def _check_runtimes(reader: Reader) -> None:
    known = [name.removeprefix("runtimes.") for name in SECTIONS if name.startswith("runtimes.")]
    for name in reader.table(("runtimes",)):
        if name not in known:
            place = reader.place(("runtimes", name))
            reader.problems.append(unknown_name(place, f"runtimes.{name}", "runtime", known))
