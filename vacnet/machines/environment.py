"""Reads a target's variables, and fills them into its command.

The file is read each time that it is needed, so its values are in no record and no datagram.
"""

from __future__ import annotations

from collections.abc import Mapping
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import msgspec

from vacnet.config.model import Target
from vacnet.config.variables import TOTAL_MAX, VariableError, expand, parse_variables, references
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import Spec
from vacnet.passwords import without_password
from vacnet.paths import is_file

SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Launch(msgspec.Struct, frozen=True):
    """A target's options with the variables filled in. All of it may be secret: never log or keep it."""

    command: tuple[str, ...] = ()
    """With `entrypoint` in front."""
    variables: Mapping[str, str] = msgspec.field(default_factory=dict)
    directory: str = ""

    def as_written(self, message: str, target: Target) -> str:
        """Take the variables out of the program and the directory again, where an error quotes them."""
        pairs = (
            *zip(self.command[:1], target.command_line, strict=False),
            (self.directory, target.working_directory),
        )
        for filled, written in pairs:
            message = message.replace(filled, written) if filled else message
        return message


NO_LAUNCH = Launch()


def has_launch(target: Target) -> bool:
    """Whether a target uses any of the options that make up a `Launch`."""
    return bool(
        target.runs_as_is or target.environment or target.environment_file or target.working_directory
    )


def public_command(target: Target) -> list[str]:
    """Return `entrypoint` and `command` for logs: as they are written, and without passwords."""
    return list(map(without_password, target.command_line))


def read_launch(target: Target, spec: Spec | None = None) -> Launch:
    """Return how to run a machine; by default, the target's smallest. May block.

    Raises:
        UnavailableError: the file cannot be read, or a value is not valid.
    """
    machine = (
        _machine_variables(spec.name, spec.processors, spec.memory_bytes)
        if spec
        else _smallest_machine(target)
    )
    variables = read_variables(target, machine) | machine
    directory = _expand(target, "working_directory", target.working_directory, variables)
    if target.working_directory and not directory.startswith("/"):
        text = f"{target.name}'s working_directory {target.working_directory} is not an absolute path"
        raise UnavailableError(
            "variable.relative-directory", text, "correct it, or the variable that it refers to"
        )
    parts = {"entrypoint": target.entrypoint or (), "command": target.command}
    command = tuple(_expand(target, option, word, variables) for option in parts for word in parts[option])
    return Launch(command, variables, directory)


def _machine_variables(name: str, processors: int, memory_bytes: int) -> dict[str, str]:
    """Return the variables that describe a machine."""
    return {
        "VACNET_MACHINE_NAME": name,
        "VACNET_PROCESSORS": str(processors),
        "VACNET_MEMORY_BYTES": str(memory_bytes),
        "VACNET_MEMORY_MB": str(memory_bytes >> 20),
    }


def _smallest_machine(target: Target) -> dict[str, str]:
    processors = target.min_processors
    return _machine_variables(target.name, processors, processors * target.memory_bytes_per_processor)


def read_variables(target: Target, machine: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the variables of `environment_file` and `environment`, which takes precedence. May block.

    Their values can refer to those of `machine`; by default, that is the target's smallest.

    Raises:
        UnavailableError: the file cannot be read, or a value is not valid.
    """
    known = known_to_file(target, machine)
    from_file: dict[str, str] = {}
    for name in target.environment_files:
        from_file |= _read_file(target, name, known | from_file)
    if sum(map(len, from_file.values())) > TOTAL_MAX:
        text = (
            f"the values in {target.name}'s environment_file are longer than {TOTAL_MAX} characters in total"
        )
        raise UnavailableError("variable.too-many", text, "pass the long values in files instead")
    known |= from_file | _plain_variables(target)
    for name in _in_order_of_use(target):
        known[name] = _expand(target, f"environment.{name}", target.environment[name], known)
    return {name: known[name] for name in (*from_file, *target.environment)}


def known_to_file(target: Target, machine: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the variables to which `environment_file` can refer, besides its own."""
    return {"PATH": SYSTEM_PATH, **(machine or _smallest_machine(target)), **_plain_variables(target)}


def _plain_variables(target: Target) -> dict[str, str]:
    return {name: value for name, value in target.environment.items() if "$" not in value}


def _in_order_of_use(target: Target) -> list[str]:
    """Return the names in `environment`, each after the others that it refers to. A table has no order."""
    names = target.environment.keys()
    uses = {name: names & references(value) - {name} for name, value in target.environment.items()}
    try:
        return list(TopologicalSorter(uses).static_order())
    except CycleError as error:
        text = (
            f"in {target.name}'s environment, {' and '.join(sorted(set(error.args[1])))} refer to each other"
        )
        raise UnavailableError("variable.circle", text, "remove the circular reference") from None


def _expand(target: Target, option: str, text: str, variables: Mapping[str, str]) -> str:
    try:
        return expand(text, variables)
    except VariableError as error:
        raise UnavailableError(error.problem.about(f"{target.name}'s {option}")) from None


def possible_files(target: Target, name: str) -> list[Path]:
    """Return where an environment file is looked for: in `files_directory`, then beside the settings."""
    folders = [Path(target.files_directory)]
    if place := target.places.get("environment_file"):
        beside = Path(place.file).parent
        folders += [beside, beside.parent] if beside.name == "conf.d" else [beside]
    return list(dict.fromkeys(folder / name for folder in folders))


def load_file(target: Target, name: str) -> tuple[Path, bytes]:
    """Return the path and contents of an environment file, or raise `UnavailableError`. May block."""
    subject = f"{target.name}'s environment_file"
    paths = possible_files(target, name)
    try:
        path = next(filter(is_file, paths), None)
        if path is None:
            text = f"{subject} is missing: there is no file {' or '.join(map(str, paths))}"
            raise UnavailableError("variable.no-file", text, "create it on every host")
        with path.open("rb") as file:
            data = file.read(TOTAL_MAX + 1)
    except OSError as error:
        text = f"{subject} {error.filename or name} cannot be read ({error.strerror})"
        raise UnavailableError(
            "variable.file-unreadable", text, "make it readable by the factory's user"
        ) from None
    if len(data) > TOTAL_MAX:
        text = f"{subject} {path} is larger than {TOTAL_MAX} bytes"
        raise UnavailableError("variable.file-too-large", text, "check its name")
    return path, data


def _read_file(target: Target, name: str, known: Mapping[str, str]) -> dict[str, str]:
    path, data = load_file(target, name)
    try:
        return parse_variables(data, known)
    except VariableError as error:
        raise UnavailableError(error.problem.about(f"{target.name}'s environment_file {path}")) from None
