"""`vacnet config example`: installs an example in `conf.d` and `files`, which sites copy to all hosts."""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Annotated, NamedTuple

from cyclopts import Parameter

from vacnet.cli.config.init import SettingsMade, config_flag
from vacnet.cli.edit_file import MODE_READABLE, MODE_SECRET, write_or_keep
from vacnet.cli.files import FOLDER, mode_of_copy
from vacnet.cli.output import print_json
from vacnet.command_errors import CommandError, UsageError, suggest
from vacnet.config.site import Settings
from vacnet.exits import Exit
from vacnet.host.load_config import existing_config
from vacnet.host.settings import CONFIG_DIRECTORY, MAIN_FILE
from vacnet.paths import exists, is_file

EXAMPLES = FOLDER / "examples"
_PLAIN_PATH = re.compile(r"[\w/.+@-]+")
"""A path that needs no quotes in settings, commands, mounts and units."""
_OWN_PATHS = re.compile(r"/etc/vacnet/(examples/)?")
"""The examples name the place to which `vacnet files --directory /etc/vacnet` copies them."""
_PROCESS_USER = """\
# Workers that are processes run as this user. Create it on each host: useradd --system --uid 900 vacpayload
[runtimes.process]
process_user = "vacpayload"
"""


class _File(NamedTuple):
    name: str
    text: str
    mode: int


def example(
    name: str = "",
    /,
    *,
    config: Path = CONFIG_DIRECTORY,
    to: Path | None = None,
    as_json: Annotated[bool, Parameter(name="--json")] = False,
) -> None:
    """Install an example target, such as workers for RQ or Slurm, or list the examples.

    The command writes the example's settings to the directory conf.d, and its
    programs to the directory files. It never overwrites existing files. A running
    factory loads the new target immediately.

    Example: vacnet config example rq

    Example: vacnet config example rq --to ~/ansible

    Args:
        name: Name of the example. If you omit the name, all examples are listed.
        config: Directory that contains the settings; default: /etc/vacnet.
        to: Write conf.d and files into this directory instead, to deploy with a tool such as Ansible.
        as_json: Print the result as JSON, with a `schema` version number.
    """
    if not name and not as_json:
        print("\n".join(examples()))
        return
    source = _find(name)
    config = config.absolute()
    if not _PLAIN_PATH.fullmatch(str(config)):
        remedy = "use a path without spaces or special characters, such as a symbolic link to the directory"
        raise UsageError(
            "example.bad-path", f"an example cannot be installed for the directory {str(config)!r}", remedy
        )
    files = list(_programs(source.parent, config))
    # Closed to other users, because passwords get edited into it.
    target = _File(f"conf.d/{name.replace('/', '-')}.toml", _text(source, config), MODE_SECRET)
    if not to:
        settings = _good_settings(config)
        if not exists(config / target.name):
            _check_is_new(target, settings)
        if not settings.may_run_processes:
            files.append(_File("conf.d/00-process-user.toml", _PROCESS_USER, MODE_READABLE))
    directory = to.absolute() if to else config
    done = _write(directory, (*files, target))  # the target last: a running factory reads it at once
    if as_json:
        print_json(SettingsMade(directory=str(directory), files=done))
        return
    for file, what in done.items():
        print(f"{what} {directory / file}")
    print(f"\nNext:\n  edit {directory / target.name}     # its comments explain what to change and install")
    if not to:
        print(f"  vacnet config check{config_flag(config)}\n  vacnet config push{config_flag(config)}")


def examples() -> dict[str, Path]:
    """Return the settings file of each example, by names such as `rq` and its variant `rq/burst`."""
    found = {
        path.parent.name + ("" if path.name == MAIN_FILE else f"/{path.stem}"): path
        for path in EXAMPLES.glob("*/*.toml")
    }
    return dict(sorted(found.items()))


def _find(name: str) -> Path:
    known = examples()
    list_them = "run `vacnet config example` for a list"
    if not name:
        raise UsageError("example.no-name", "--json needs the name of an example", list_them)
    if name not in known:
        remedy = suggest(name, known) or list_them
        raise CommandError(
            "example.unknown", f"there is no example {name!r}", remedy, exit_code=Exit.NO_INPUT
        )
    return known[name]


def _programs(folder: Path, config: Path) -> Iterator[_File]:
    for path in sorted(folder.iterdir()):
        if is_file(path) and path.suffix not in {".toml", ".pyc"}:
            yield _File(f"files/{folder.name}/{path.name}", _text(path, config), mode_of_copy(path))


def _text(path: Path, config: Path) -> str:
    text = path.read_text(encoding="utf-8")
    return _OWN_PATHS.sub(lambda found: f"{config}/files/" if found[1] else f"{config}/", text)


def _good_settings(config: Path) -> Settings:
    loaded = existing_config(config)
    if loaded.settings is None:
        text = (
            f"the settings at {config} have errors, so vacnet cannot tell whether the example conflicts with "
            "them"
        )
        remedy = f"first fix the errors that `vacnet config check{config_flag(config)}` reports"
        raise CommandError("example.bad-settings", text, remedy, exit_code=Exit.BAD_SETTINGS)
    return loaded.settings


def _check_is_new(file: _File, settings: Settings) -> None:
    """Raise CommandError if the site has a target or pipe of that name, because the two would be merged."""
    tables = tomllib.loads(file.text)
    for table in (f"{kind}.{name}" for kind in ("targets", "pipes") for name in tables.get(kind, ())):
        for key, place in settings.places.items():
            if key.startswith(f"{table}."):
                text = f"{place.file} already has [{table}], which the example would change"
                raise CommandError("example.name-taken", text, "remove or rename that section first")


def _write(directory: Path, files: Iterable[_File]) -> dict[str, str]:
    umask = os.umask(0o022)  # machines have to enter a folder that is mounted for them
    try:
        return {one.name: write_or_keep(directory / one.name, one.text, one.mode) for one in files}
    finally:
        os.umask(umask)
