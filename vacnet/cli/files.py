"""`vacnet files`: the files that come with vacnet, in `conf/` of a checkout or inside the package."""

from __future__ import annotations

import os
import sys
from collections.abc import Collection
from pathlib import Path

import vacnet
from vacnet.cli.edit_file import MODE_READABLE, write_or_keep
from vacnet.command_errors import CommandError, suggest
from vacnet.config.toml import SourceFile
from vacnet.exits import Exit
from vacnet.paths import exists, is_dir, is_file
from vacnet.problems import Problem

_PACKAGE = Path(vacnet.__file__).parent
FOLDER = (_PACKAGE if is_dir(_PACKAGE / "conf") else _PACKAGE.parent) / "conf"
PARTS = {
    "vacnet.service": "the systemd unit",
    "vacnet-cloud.service": "the systemd unit of a factory for an OpenStack project",
    "vacnet-shutdown.service": "the systemd unit that lets workers finish their jobs at a shutdown",
    "vacnet-delivery@.service": "the systemd unit that `vacnet delivery allow` enables",
    "systemd": "drop-in files that keep systemd from cutting the grace period of containers short",
    "containers": "a drop-in file that keeps Podman's service available for a shutdown",
    "vacnet.toml": "example settings, with an explanation of each line",
    "peers.toml": "an example peer list",
    "pipe.schema.json": "a JSON Schema for pipes",
    "machines.nft": "nftables rules that block workers' access to the host and the site's network",
    "bwrap.apparmor": "an AppArmor profile that allows the sandbox of processes on Ubuntu 24.04",
    "ansible": "an Ansible playbook that sets up and upgrades all hosts",
    "alerts": "Prometheus alert rules and a Grafana dashboard",
    "examples": "example targets with their programs; `vacnet config example` installs an example",
    "scenarios": "example sites for `vacnet simulate`",
}
"""The files and directories that come with vacnet, with a description of each."""
RETIRED = "retired"
"""The directory of files that earlier releases listed. Scripts still install them by their old names."""
_SHORT_NAMES = {"tasks.py": "examples/celery/tasks.py"}
"""Names that only one file had in an earlier release."""
SCENARIOS = "scenarios"
INSTALL_SHUTDOWN_UNIT = "vacnet files vacnet-shutdown.service >/etc/systemd/system/vacnet-shutdown.service"
INSTALL_DROP_INS = "vacnet files systemd --directory /etc"
INSTALL_PODMAN_DROP_IN = "vacnet files containers --directory /etc"
_PROGRAM_IN_UNITS = "/usr/local/bin/vacnet"
_WRAPPERS = {"/usr/lib/vacnet/environment/bin/vacnet": "/usr/bin/vacnet"}
"""The deb and the rpm start the program through a script."""


def files(name: str = "", /, *, directory: Path | None = None) -> None:
    """List, print or copy the files that come with vacnet, such as the systemd unit.

    Example: vacnet files vacnet.service >/etc/systemd/system/vacnet.service

    Example: vacnet files --directory /tmp/vacnet

    Args:
        name: Print this file, such as `vacnet.service` or `examples/batch/worker`.
        directory: Copy NAME, or else all files, into this directory. Existing files are not overwritten.
    """
    listed = _list_files(FOLDER)
    known = listed | _list_files(FOLDER / RETIRED)
    folder = [each for each in known if each.startswith(f"{name.rstrip('/')}/")] if directory else []
    chosen = (folder or [_find(_SHORT_NAMES.get(name, name), known)]) if name else list(known)
    if directory is not None:
        for each in chosen:
            source = known[each]
            copy = directory / each
            print(write_or_keep(copy, _read(source), mode_of_copy(source)), copy)
    elif name:
        print(_read(known[chosen[0]]), end="")
    else:
        for part, meaning in PARTS.items():
            print(f"{part}: {meaning}")
            print("".join(f"  {each}\n" for each in listed if each.startswith(f"{part}/")), end="")


def text_of(name: str) -> str:
    return _read(FOLDER / name)


def _list_files(top: Path) -> dict[str, Path]:
    """Return all files below `top` by their names, in the order of `PARTS`; pip adds compiled ones."""
    paths = (path for part in PARTS for path in [top / part, *sorted((top / part).rglob("*"))])
    return {str(path.relative_to(top)): path for path in paths if is_file(path) and path.suffix != ".pyc"}


def _find(name: str, known: Collection[str]) -> str:
    """Return the path of a file that is given by its path or only by its name."""
    found = [each for each in known if name == Path(each).name]
    if name in known or len(found) == 1:
        return name if name in known else found[0]
    if inside := [each for each in known if each.startswith(f"{name.rstrip('/')}/")]:
        remedy = f"give one of its files, such as {inside[0]}, or copy it with --directory"
        problem = Problem("bundled.directory", f"{name} is a directory", remedy)
    elif found:
        remedy = f"choose one of {', '.join(found)}"
        problem = Problem("bundled.ambiguous", f"several files are named {name!r}", remedy)
    else:
        remedy = suggest(name, [Path(each).name for each in known]) or "run `vacnet files` for a list"
        problem = Problem("bundled.unknown", f"no file named {name!r} comes with vacnet", remedy)
    raise CommandError(problem, exit_code=Exit.NO_INPUT)


def _read(path: Path) -> str:
    """Return the text of a file; a unit or its drop-in starts this installation's program."""
    text = path.read_text(encoding="utf-8")
    is_unit = path.suffix == ".service" or path.parent.name.endswith(".service.d")
    return text.replace(_PROGRAM_IN_UNITS, _program_for_unit()) if is_unit else text


def _program_for_unit() -> str:
    """Return the path by which this program was started, as systemd spells it."""
    # Links are not followed: an upgrade keeps the link, but may delete what it points to.
    started = os.path.normpath(Path(sys.argv[0]).absolute())
    if not is_file(Path(started)):  # as with `python -c`
        return _PROGRAM_IN_UNITS
    program = _WRAPPERS.get(started, started).replace("%", "%%")
    return f'"{program}"' if " " in program else program


def mode_of_copy(path: Path) -> int:
    return MODE_READABLE | (path.stat().st_mode & 0o111)


def read_scenario_file(scenario: Path) -> SourceFile:
    """Read a scenario from a file or, if it does not exist, one that comes with vacnet, such as `shares`."""
    bundled = FOLDER / SCENARIOS / f"{scenario}.toml"
    path = bundled if is_file(bundled) and not exists(scenario) else scenario
    if path.name == str(path) and not path.suffix and not os.path.lexists(path):
        known = sorted(each.stem for each in bundled.parent.glob("*.toml"))
        text = f"{scenario}: no such file, and vacnet has no such scenario"
        raise CommandError("scenario.unknown", text, suggest(str(scenario), known), exit_code=Exit.NO_INPUT)
    return SourceFile(str(scenario), path.read_bytes())
