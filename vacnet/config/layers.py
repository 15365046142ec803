"""Builds a target from the layers of its definition: defaults, the pipe, and the site's own sections.

Layers are ordered from lowest to highest precedence, and for each option the highest one counts. For
user_data options and files, this is decided separately for each name. Both replace
``##user_data_option_XXX##``, so an option overrides a file of the same name in a lower layer, and the
reverse. Contradictions between options are checked at the end.

If a layer sets a minimum above the maximum of a lower layer, the maximum is raised as well. Vac refused to
accept ``min_processors = 2`` alone, because the built-in `max_processors` is 1.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from types import MappingProxyType

import msgspec

from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.model import KIND_OF_MODEL, Metadata, Model, Network, Proof, Settings, Target
from vacnet.config.options import OPTIONS
from vacnet.config.reader import Values, merge_value, show_value
from vacnet.problems import Problem

BACKOFF_MAX_FACTOR = 8
"""The default of `backoff_max_seconds` is this many times `backoff_seconds`."""

MIN_AND_MAX = (
    ("min_processors", "max_processors"),
    ("min_wallclock_seconds", "max_wallclock_seconds"),
    ("backoff_seconds", "backoff_max_seconds"),
)

ONE_OF_TWO = (("token_file", "token_command"), ("token_command", "token_file"))
"""If a layer sets the first option, the second one is removed from lower layers."""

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


def base_layers(settings: Settings, folder: str) -> list[Layer]:
    """Return the lowest layers, which all targets share; `folder` is the target's folder for files."""
    user_data = {"user_data_options": settings.user_data_options, "user_data_files": settings.user_data_files}
    from_factory = {
        "files_directory": f"{settings.files_directory}/{folder}",
        **{key: getattr(settings.factory, field) for key, field in _FROM_FACTORY.items()},
    }
    return [
        Layer(from_factory),
        layer_at(settings.places, "", user_data),
        layer_at(settings.places, "defaults", settings.defaults),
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
    names, below = above.get(named), values.get(other)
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
    name: str, values: Values, places: Mapping[str, Place], section: Place, *, may_run_processes: bool
) -> tuple[Target, tuple[Contradiction, ...]]:
    """Build a target, and find contradictions between its options. It is only valid if there are none.

    Args:
        name: The target's name.
        values: The combined values of all layers.
        places: Where each value is set.
        section: Where the target is defined.
        may_run_processes: False if `machine_model` process would run as root.
    """
    fields = {OPTIONS[option].field: value for option, value in _complete(values).items()}
    fields["host_gives"] = frozenset(field for key, field in _FROM_FACTORY.items() if key not in places)
    target = Target(name=name, origin=str(section), places=MappingProxyType(dict(places)), **fields)  # type: ignore[arg-type] # each was converted by its option's check
    found = _find_contradictions(target, may_run_processes=may_run_processes)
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
    if "accounting_fqan" in done:
        done.setdefault("group", done["accounting_fqan"])
    if "backoff_seconds" in done:
        done.setdefault("backoff_max_seconds", BACKOFF_MAX_FACTOR * _number(done, "backoff_seconds"))
    return done


# --- contradictions between options -----------------------------------------------------------------

_Found = tuple[tuple[str, ...], Problem]
"""The options involved, and the problem, which is reported at the first of them."""

_CONTAINERS = frozenset({Model.DOCKER, Model.APPTAINER})
_MOUNT_NAME_MAX = 36
"""QEMU's limit for the name under which a guest mounts a directory of the host."""
_CLOUD_IMAGES = frozenset({Model.VM, Model.VM_RAW})
"""Models whose images support seed disks. CernVMs load their operating system over the network instead."""


def _find_contradictions(target: Target, *, may_run_processes: bool) -> Iterator[_Found]:
    """Yield all contradictions. `may_run_processes` is False if `machine_model` process would run as root."""
    yield from _check_ranges(target)
    yield from _check_payload(target)
    yield from _check_find_work(target)
    yield from _check_spares(target)
    yield from _check_virtual_machine(target)
    yield from _check_network(target)
    yield from _check_tokens(target)
    if target.machine_model is Model.PROCESS and not (may_run_processes or target.process_user):
        text = (
            "machine_model is process, but this factory runs as root and process_user is not set, so "
            "payloads would run as root"
        )
        yield (
            ("machine_model", "process_user"),
            Problem("target.runs-as-root", text, "set process_user in [runtimes.process]"),
        )


def _check_ranges(target: Target) -> Iterator[_Found]:
    for least, most in MIN_AND_MAX:
        low, high = getattr(target, least), getattr(target, most)
        if high < low and least == "min_wallclock_seconds":  # the maximum is the one that people mean
            text = f"{least} ({low}) is greater than {most} ({high})"
            yield (least, most), Problem("target.min-above-max", text, f"lower {least} or raise {most}")
        elif high < low:
            text = f"{most} ({high}) is less than {least} ({low})"
            yield (most, least), Problem("target.max-below-min", text, f"raise {most} or lower {least}")


def _check_payload(target: Target) -> Iterator[_Found]:
    model = target.machine_model
    if model is not Model.PROCESS and not target.root_image:
        text = f"{model} machines need an image, but root_image is not set"
        yield ("root_image", "machine_model"), Problem("target.no-image", text, "set root_image")
    if target.root_image.startswith("docker://") and model not in _CONTAINERS:
        text = (
            f"root_image {show_value(target.root_image)} is a container image, but machine_model is {model}"
        )
        other = 'set root_image to ""' if model is Model.PROCESS else "choose another image"
        remedy = f"set machine_model to docker or apptainer, or {other}"
        yield ("root_image", "machine_model"), Problem("target.container-image", text, remedy)
    runs_user_data = target.container_command == "/user_data" or model is Model.PROCESS
    if runs_user_data and KIND_OF_MODEL[model] != "VM" and not target.user_data:
        text = f"user_data is not set, so {model} machines have nothing to run"
        other = ", or set container_command to a program in the image" if model in _CONTAINERS else ""
        problem = Problem("target.no-user-data", text, f"set user_data{other}")
        yield ("user_data", "machine_model", "container_command"), problem
    if target.proof is Proof.HEARTBEAT and not target.heartbeat_file:
        text = "proof is heartbeat, but heartbeat_file is not set"
        remedy = "set heartbeat_file, or choose another proof"
        yield ("proof", "heartbeat_file"), Problem("target.no-heartbeat-file", text, remedy)


def _check_find_work(target: Target) -> Iterator[_Found]:
    seconds = target.find_work_seconds
    if not seconds:
        return
    if target.proof is Proof.FIZZLE:
        text = "find_work_seconds is set, but proof is fizzle: machines that do work would be stopped too"
        remedy = "set proof to job_started and let the payload write that file, or set find_work_seconds to 0"
        yield ("find_work_seconds", "proof"), Problem("target.find-work-needs-proof", text, remedy)
    # A machine without its heartbeat file is stopped after `fizzle_seconds`.
    limits = ("max_wallclock_seconds", *(("fizzle_seconds",) if target.proof is Proof.HEARTBEAT else ()))
    for option in limits:
        if seconds >= (limit := getattr(target, option)):
            text = f"find_work_seconds ({seconds}) never applies: {option} ({limit}) ends the machine first"
            remedy = f"lower find_work_seconds or raise {option}"
            yield ("find_work_seconds", option), Problem("target.find-work-too-late", text, remedy)


def _check_spares(target: Target) -> Iterator[_Found]:
    if target.spare_machines and not target.work_command:
        text = (
            "spare_machines is set, but work_command is not: spare machines would be taken for useless ones"
        )
        remedy = "set work_command, or spare_machines to 0"
        yield ("spare_machines", "work_command"), Problem("target.spares-need-queue", text, remedy)
    if target.spare_machines and target.proof is not Proof.JOB_STARTED:
        text = f"spare_machines is set, but proof is {target.proof}: busy machines would be stopped as spare"
        remedy = "set proof to job_started and let the worker write that file, or set spare_machines to 0"
        yield ("spare_machines", "proof"), Problem("target.spares-need-proof", text, remedy)


def _check_virtual_machine(target: Target) -> Iterator[_Found]:
    model = target.machine_model
    if KIND_OF_MODEL[model] != "VM":
        return
    for mount in target.mounts:
        name = mount.removesuffix(":ro").rpartition(":")[2]
        if len(name) > _MOUNT_NAME_MAX:
            text = f"the mount path {name} in the virtual machine is longer than {_MOUNT_NAME_MAX} characters"
            remedy = "write SOURCE:PATH with a shorter PATH"
            yield ("mounts", "machine_model"), Problem("target.mount-too-long", text, remedy)
    if target.metadata is Metadata.SEED and model not in _CLOUD_IMAGES:
        text = f"metadata is seed, but {model} machines boot from their own CD-ROM and get metadata over HTTP"
        remedy = "set metadata to http, or machine_model to vm or vm-raw"
        yield ("metadata", "machine_model"), Problem("target.seed-unsupported", text, remedy)


def _check_network(target: Target) -> Iterator[_Found]:
    if target.network is not Network.NONE:
        return
    if target.machine_model not in _CLOUD_IMAGES:
        text = "network is none, but only vm and vm-raw machines can run without a network"
        remedy = "set network to nat, or machine_model to vm or vm-raw"
        yield ("network", "machine_model"), Problem("target.model-needs-network", text, remedy)
    if target.heartbeat_file:
        text = (
            "heartbeat_file is set, but network is none: without a network a machine cannot update the file "
            "and would be stopped"
        )
        remedy = 'set network to nat, or heartbeat_file to ""'
        yield ("heartbeat_file", "network"), Problem("target.heartbeat-needs-network", text, remedy)
    if target.proof is not Proof.FIZZLE:
        text = (
            f"proof is {target.proof}, but network is none: without a network a machine cannot report that "
            "it has found work"
        )
        remedy = "set network to nat, or proof to fizzle"
        yield ("proof", "network"), Problem("target.proof-needs-network", text, remedy)


def _check_tokens(target: Target) -> Iterator[_Found]:
    if target.token_file and target.token_command:
        text = "token_command and token_file cannot both be set"
        yield ("token_command", "token_file"), Problem("target.two-tokens", text, "remove one of them")
    if target.has_token and target.network is Network.NONE:
        option = "token_file" if target.token_file else "token_command"
        text = f"{option} is set, but network is none: a virtual machine gets its tokens over the network"
        remedy = f'set network to nat, or {option} to ""'
        yield (option, "network"), Problem("target.token-needs-network", text, remedy)
