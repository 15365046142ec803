"""Builds a target from the layers of its definition: defaults, the pipe, and the site's own sections.

Layers are ordered from lowest to highest precedence, and for each option the highest one counts. For
user_data options and files, this is decided separately for each name. Both replace
``##user_data_option_XXX##``, so an option overrides a file of the same name in a lower layer, and the
reverse. Contradictions between options are checked at the end.

If a layer sets a minimum above the maximum of a lower layer, the maximum is raised as well. Vac refused to
accept ``min_processors = 2`` alone, because the built-in `max_processors` is 1.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from types import MappingProxyType

import msgspec

from vacnet.config.contradictions import MIN_AND_MAX, PROGRAM_OPTIONS, find_contradictions
from vacnet.config.engines import Model
from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.grace import with_grace_for_worker
from vacnet.config.long_running import with_long_running_defaults
from vacnet.config.model import Target
from vacnet.config.options import OPTIONS
from vacnet.config.reader import Values, merge_value
from vacnet.config.site import Settings

BACKOFF_MAX_FACTOR = 8
"""The default of `backoff_max_seconds` is this many times `backoff_seconds`."""

ONE_OF_TWO = (
    ("command", "container_command"),
    ("container_command", "command"),
    ("entrypoint", "container_command"),
    ("container_command", "entrypoint"),
    ("token_file", "token_command"),
    ("token_command", "token_file"),
    ("queue", "work_command"),
    ("work_command", "queue"),
)
"""If a layer sets the first option, the second one is removed from lower layers."""

NOT_FOR_PIPES = frozenset(
    {*PROGRAM_OPTIONS, "queue", "work_variables", "idle_seconds", "min_machines_running"}
)
"""Options in `[defaults]` that are meant for the site's own workers, and do not reach a pipe's targets."""

_FROM_FACTORY = {key: option.field for key, option in OPTIONS.items() if option.from_factory}


class Layer(msgspec.Struct, frozen=True):
    """The options that one section or pipe sets for a target."""

    values: Mapping[str, object] = msgspec.field(default_factory=dict)
    """Converted values by option."""
    places: Mapping[str, Place] = msgspec.field(default_factory=dict)
    """Where each option is set, with a key such as ``user_data_options.XXX`` for each entry of a table."""


def layer_at(places: Mapping[str, Place], prefix: str, values: Mapping[str, object]) -> Layer:
    """Build the layer of a section.

    Args:
        places: The places of all settings, by dotted key.
        prefix: The section's dotted name, empty for the top level.
        values: The section's converted values.
    """
    tables = {name: value for name, value in values.items() if isinstance(value, Mapping)}
    names = [*values, *(f"{name}.{entry}" for name, table in tables.items() for entry in table)]
    keys = {name: f"{prefix}.{name}" if prefix else name for name in names}
    return Layer(values, {name: places[key] for name, key in keys.items() if key in places})


def base_layers(settings: Settings, folder: str, *, for_pipe: bool = False) -> list[Layer]:
    """Return the lowest layers, which all targets share; `folder` is the target's folder for files."""
    user_data = {"user_data_options": settings.user_data_options, "user_data_files": settings.user_data_files}
    from_factory = {
        "files_directory": f"{settings.files_directory}/{folder}",
        **{key: getattr(settings.factory, field) for key, field in _FROM_FACTORY.items()},
    }
    left_out = NOT_FOR_PIPES if for_pipe else ()
    defaults = {name: value for name, value in settings.defaults.items() if name not in left_out}
    return [
        Layer(from_factory),
        layer_at(settings.places, "", user_data),
        layer_at(settings.places, "defaults", defaults),
    ]


def stack(layers: Iterable[Layer]) -> tuple[Values, dict[str, Place]]:
    """Combine layers, ordered from lowest to highest precedence, into values and their places."""
    values: Values = {}
    places: dict[str, Place] = {}
    for layer in layers:
        for least, most in MIN_AND_MAX:
            if least in layer.values and _number(values, most) < _number(layer.values, least):
                values.pop(most, None)
                places.pop(most, None)
        for one, other in ONE_OF_TWO:
            if layer.values.get(one) and other not in layer.values:
                values.pop(other, None)
                places.pop(other, None)
        _drop_replaced(values, layer.values, "user_data_options", "user_data_files")
        _drop_replaced(values, layer.values, "user_data_files", "user_data_options")
        for name, value in layer.values.items():
            values[name] = merge_value(name, values.get(name), value)
        places.update(layer.places)
    return values, places


def _drop_replaced(values: Values, above: Mapping[str, object], named: str, other: str) -> None:
    """Remove entries from the table `other` if a higher layer has the same names in the table `named`."""
    names = above.get(named)
    below = values.get(other)
    if isinstance(names, Mapping) and isinstance(below, Mapping):
        values[other] = MappingProxyType({name: below[name] for name in below if name not in names})


def _number(values: Mapping[str, object], name: str) -> int:
    value = values.get(name, 0)
    return value if isinstance(value, int) else 0


# --- the target -------------------------------------------------------------------------------------


class Contradiction(msgspec.Struct, frozen=True):
    """A contradiction between options of a target."""

    problem: FileProblem
    options: frozenset[str]
    """All options involved. If one of them is invalid, the contradiction is not reported."""


def build_target(
    name: str,
    values: Values,
    places: Mapping[str, Place],
    section: Place,
    *,
    may_run_processes: bool,
    from_pipe: bool = False,
) -> tuple[Target, tuple[Contradiction, ...]]:
    """Build a target, and find contradictions between its options. It is only valid if there are none.

    Args:
        name: The target's name.
        values: The combined values of all layers.
        places: Where each value is set.
        section: Where the target is defined.
        may_run_processes: False if `machine_model` process would run as root.
        from_pipe: Whether a pipe defines the target.
    """
    fields = {OPTIONS[option].field: value for option, value in _complete(values).items()}
    fields["host_gives"] = frozenset(field for key, field in _FROM_FACTORY.items() if key not in places)
    target = Target(name=name, origin=str(section), places=MappingProxyType(dict(places)), **fields)  # type: ignore[arg-type] # each was converted by its option's check
    target = with_grace_for_worker(with_long_running_defaults(target, values), values)
    found = find_contradictions(target, may_run_processes=may_run_processes, from_pipe=from_pipe)
    return target, tuple(
        Contradiction(
            FileProblem.at(places.get(options[0], section), f"{name}.{options[0]}", problem),
            frozenset(options),
        )
        for options, problem in found
    )


def _complete(values: Values) -> Values:
    """Add defaults that depend on other options (see `Setting.follows`)."""
    done = dict(values)
    done.setdefault("max_processors", max(1, _number(done, "min_processors")))
    done.setdefault("max_wallclock_seconds", max(86400, _number(done, "min_wallclock_seconds")))
    done.setdefault("min_wallclock_seconds", done["max_wallclock_seconds"])
    if done.get("command") and not done.get("root_image"):
        done.setdefault("machine_model", Model.PROCESS)
    if "accounting_fqan" in done:
        done.setdefault("group", done["accounting_fqan"])
    if "backoff_seconds" in done:
        done.setdefault("backoff_max_seconds", BACKOFF_MAX_FACTOR * _number(done, "backoff_seconds"))
    return done
