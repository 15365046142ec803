"""`vacnet config import` without `--service`: converts the files of Vac 3 or Vcycle."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from vacnet.cli.config.imported import SettingsImported
from vacnet.cli.config.init import KEY_NAME, config_flag, make_directories
from vacnet.cli.edit_file import MODE_READABLE, MODE_SECRET, edit
from vacnet.cli.output import print_json, print_message
from vacnet.command_errors import CommandError, UsageError
from vacnet.config.file_problems import FileProblem
from vacnet.config.settings import read_settings
from vacnet.config.toml import SourceFile
from vacnet.console import model
from vacnet.exits import Exit
from vacnet.host.load_config import PEERS_NAME, shell_path
from vacnet.host.settings import MAIN_FILE, RunOptions, find, host_defaults
from vacnet.paths import exists, is_dir
from vacnet.quantities import plural

if TYPE_CHECKING:
    from vacnet.config.vac.convert import ConvertedSettings


def import_vac(paths: tuple[Path, ...], to: Path, *, force: bool, space: str, as_json: bool) -> int:
    given = paths or (Path("/etc/vac.conf"),)
    sources = tuple(SourceFile(str(path), path.read_bytes()) for path in _vac_files(given))
    converted = _convert(sources, space)
    main = to.absolute() / MAIN_FILE
    written: tuple[str, ...] = ()
    errors: tuple[FileProblem, ...] = ()
    if not converted.is_empty:
        texts = {main: converted.settings, main.with_name(PEERS_NAME): converted.peers}
        # A file that other users cannot read may contain a password.
        world_readable = all(Path(source.name).stat().st_mode & 0o004 for source in sources)
        mode = MODE_READABLE if world_readable else MODE_SECRET
        written = _write_imported(
            {path: text for path, text in texts.items() if text}, force=force, mode=mode
        )
        make_directories(main.parent)
        host = host_defaults(find(RunOptions(config=main)))
        errors = read_settings([SourceFile(str(main), converted.settings.encode())], host).problems
    problems = (*converted.problems, *errors)
    to_correct = sum(problem.fatal for problem in problems)
    if as_json:
        read = tuple(file.name for file in sources)
        good = bool(written) and not errors
        print_json(SettingsImported(good=good, files=written, sources=read, problems=problems))
    else:
        for problem in problems:
            print_message(str(problem) if problem.fatal else f"note: {problem}")
    if not written:
        raise CommandError(
            "import.nothing",
            f"nothing in {' or '.join(map(str, given))} could be imported; no files were written",
            exit_code=Exit.BAD_SETTINGS if to_correct else Exit.NO_INPUT,
        )
    if not as_json:
        print("".join(f"wrote {path}\n" for path in written) + _after_import(main, to_correct))
    return Exit.BAD_SETTINGS if to_correct else Exit.OK


def _convert(sources: tuple[SourceFile, ...], space: str) -> ConvertedSettings:
    from vacnet.config.vac import convert, vcycle  # late: only this command needs them

    spaces = vcycle.space_names(sources)
    if not spaces and not space:
        return convert.convert(sources, os.uname().nodename)
    if space.lower() in spaces or (len(spaces) == 1 and not space):
        from vacnet.cli.cloud import ask_flavor_sizes  # late: it imports the drivers

        name = space.lower() or spaces[0]
        sizes = ask_flavor_sizes(name) if vcycle.is_openstack(sources, name) else {}
        return vcycle.convert(sources, name, sizes)
    wrong = f"no section [space {model.clean(space)}]" if space else f"{len(spaces)} Vcycle spaces"
    choose = f"import each project into its own directory, with --space {model.clean(' or '.join(spaces))}"
    raise UsageError("import.space", f"the files have {wrong}", choose if spaces else "omit --space")


def _vac_files(given: tuple[Path, ...]) -> Iterator[Path]:
    """Yield the files in the order in which Vac reads them: first those in directories, sorted by name."""
    siblings = (path.with_suffix(".d") for path in given if path.suffix == ".conf")
    directories = dict.fromkeys(path for path in (*given, *siblings) if is_dir(path))
    for directory in directories:
        yield from sorted(directory.glob("*.conf"))
    # Either the file or its directory may be missing, as in Vac; it is an error only if both are.
    yield from (path for path in given if path not in directories and (exists(path) or not directories))


def _write_imported(texts: Mapping[Path, str], *, force: bool, mode: int) -> tuple[str, ...]:
    """Write all files, and return their names. Without `force`, write none if one of them exists."""
    existing = [str(path) for path in texts if exists(path)]
    if existing and not force:
        raise CommandError(
            "import.exists",
            f"{' and '.join(existing)} already exist{'s' if len(existing) == 1 else ''}",
            "use --force to overwrite existing files, or --to DIRECTORY to write elsewhere",
        )
    for path, text in texts.items():
        _overwrite(path, text, mode)
    return tuple(map(str, texts))


def _overwrite(path: Path, text: str, mode: int) -> None:
    edit(path, lambda _old: text, str, mode)


def _after_import(main: Path, to_correct: int) -> str:
    """Return the commands to run next."""
    directory = main.parent
    edit = f"\n  edit {main}     # correct {plural(to_correct, 'problem')} listed above" if to_correct else ""
    key = directory / KEY_NAME
    make_key = f"vacnet key new {shell_path(key)}"
    new_key = f"\n  {make_key}     # on the first host only; copy this file to the other hosts"
    return f"""
Next, on this host:{edit}{"" if exists(key) else new_key}
  vacnet config check{config_flag(directory)}
"""
