"""`vacnet config`: creates, imports, checks and shows the settings of this host's factory."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
from cyclopts import Parameter

from vacnet.api.client import ClientError
from vacnet.cli.app import DEFAULT_OUTPUT, FactoryOptions, OutputOptions, group
from vacnet.cli.edit_file import MODE_READABLE, MODE_SECRET, edit, write_new
from vacnet.cli.errors import CommandError, UsageError
from vacnet.cli.key import new_key_line
from vacnet.cli.load_config import PEERS_NAME, LoadedConfig, load_config, or_sudo, read_key_file, shell_path
from vacnet.cli.output import WaitingLine, client_for, print_json, print_message, print_view
from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.key_file import read_keys
from vacnet.config.model import Settings
from vacnet.config.patterns import SPACE_NAME
from vacnet.config.reader import show_value
from vacnet.config.settings import read_settings
from vacnet.config.show import (
    BUILT_IN,
    EffectiveValue,
    effective,
    example_peers,
    example_settings,
    restart_values,
)
from vacnet.config.text import decode_text
from vacnet.config.toml import SourceFile
from vacnet.config.values import RefusedError
from vacnet.console import model
from vacnet.console.model import Column, Table, Tone, View, cell
from vacnet.exits import Exit
from vacnet.factory.settings import (
    CONFIG_DIRECTORY,
    MAIN_FILE,
    RunOptions,
    find,
    host_defaults,
    nearest_existing,
    needs_restart,
)
from vacnet.quantities import plural

if TYPE_CHECKING:
    from vacnet.config.vac.convert import ConvertedSettings


class SettingsMade(msgspec.Struct, frozen=True, kw_only=True):
    """What `vacnet config init` did."""

    schema: int = 1
    directory: str
    files: dict[str, str]
    """`wrote` or `kept` for each file."""


class SettingsImported(msgspec.Struct, frozen=True, kw_only=True):
    """What `vacnet config import` did."""

    schema: int = 1
    good: bool
    """Whether a factory would accept the settings that were written."""
    files: tuple[str, ...]
    """The files that were written."""
    sources: tuple[str, ...]
    """The files that were read, in order of precedence, lowest first."""
    problems: tuple[FileProblem, ...]
    """What was left out, with its place in Vac's files, then what is wrong in the files that were written."""


class SettingsChecked(msgspec.Struct, frozen=True, kw_only=True):
    """What `vacnet config check` found."""

    schema: int = 1
    good: bool
    """Whether a factory would accept the settings."""
    problems: tuple[FileProblem, ...]
    """Problems in the files, then what this host lacks."""
    restart: tuple[str, ...] = ()
    """Edited settings that take effect only when the factory is restarted."""


class SettingsShown(msgspec.Struct, frozen=True, kw_only=True):
    """Every value in force."""

    schema: int = 1
    values: tuple[EffectiveValue, ...]


app = group("config")

KEY_NAME = "space.key"
FILES = {
    MAIN_FILE: "the settings",
    PEERS_NAME: "the list of other factories in the space",
    KEY_NAME: "the space's secret key",
}
DIRECTORIES = ("conf.d", "files")
"""Directories for more settings, and for the files of targets."""


@app.command
def init(
    *,
    config: Path = CONFIG_DIRECTORY,
    key: Path | None = None,
    space: str = "",
    as_json: Annotated[bool, Parameter(name="--json")] = False,
) -> None:
    """Write commented settings, a peers file and a new key, and print the next steps.

    Existing files are never overwritten. Before you run this on another host, copy
    the key to it.

    Example: vacnet config init --space vac.example.org

    Args:
        config: Directory for the files; default: /etc/vacnet.
        key: Use the key in this file, copied from another host, instead of making a new one.
        space: Name of the space, the same on all hosts; default: this host's domain, else its name.
        as_json: Print the result as JSON with its `schema` number.
    """
    directory = config.absolute()  # printed in commands for other hosts and shells
    done = _write_files(directory, key, space)
    if as_json:
        print_json(SettingsMade(directory=str(directory), files=done))
        return
    for name, what in done.items():
        print(f"{what} {directory / name}: {FILES[name]}")
    if not space and done[MAIN_FILE] == "wrote":
        print(
            f"--space was not given, so the space is named {_domain()}, after this host. All hosts must use "
            f"the same space name; to change it, edit {directory / MAIN_FILE}"
        )
    joins = key is not None or (done[KEY_NAME], done[MAIN_FILE]) == ("kept", "wrote")
    print(f"\n{_next_steps(directory, joins=joins)}")


def _write_files(directory: Path, key: Path | None, space: str) -> dict[str, str]:
    """Check everything, then write the files that are missing; return `wrote` or `kept` for each name."""
    if space and (directory / MAIN_FILE).exists():
        raise CommandError(
            "init.space-not-set",
            f"{directory / MAIN_FILE} already exists, so --space cannot set the space's name",
            "edit `name` under [space] in that file, or leave out --space",
        )
    try:
        name = str(SPACE_NAME(space)) if space else _domain()
    except RefusedError as error:
        text = f"--space {show_value(space)} is not {SPACE_NAME.expected}"
        raise UsageError("init.bad-space", text, "choose another name") from error
    key_text = (
        _given_key(key, directory / KEY_NAME) if key else f"# made by vacnet config init\n{new_key_line()}\n"
    )
    host = host_defaults(find(RunOptions(config=directory / MAIN_FILE)))
    settings_text = example_settings(host, name)
    if not os.access(nearest := nearest_existing(directory), os.W_OK):
        raise CommandError(
            "file.no-permission",
            f"you do not have permission to write to {nearest}",
            or_sudo("choose another directory with --config DIRECTORY"),
            exit_code=Exit.NO_PERMISSION,
        )
    texts = {MAIN_FILE: settings_text, PEERS_NAME: example_peers(), KEY_NAME: key_text}
    done = {}
    for file, text in texts.items():
        try:
            write_new(directory / file, text, MODE_SECRET if file == KEY_NAME else MODE_READABLE)
            done[file] = "wrote"
        except FileExistsError:
            done[file] = "kept"
    _make_directories(directory)
    return done


def _make_directories(directory: Path) -> None:
    for name in DIRECTORIES:
        (directory / name).mkdir(exist_ok=True)


def _domain() -> str:
    """Return the domain of this host or, if it has none, its name."""
    node = os.uname().nodename
    return node.partition(".")[2] or node


def _given_key(given: Path, existing: Path) -> str:
    """Return the text of the key file `given`.

    Raise CommandError if it has errors, or if the file `existing` has different keys, because it would stay.
    """
    data = read_key_file(given)
    keys, problems = read_keys(SourceFile(str(given), data))
    if problems:
        raise CommandError(problems[0], exit_code=Exit.BAD_SETTINGS)
    if existing.exists() and read_keys(SourceFile(str(existing), existing.read_bytes()))[0] != keys:
        raise CommandError(
            "init.other-keys",
            f"{existing} already exists with different keys",
            f"to use those in {given} instead, move {existing} aside first",
        )
    return decode_text(data)


UNIT = "vacnet.service"
UNIT_DIRECTORIES = ("/etc/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system")


def _unit_commands() -> str:
    """Return the commands that install the systemd unit, as a package does; empty if it is installed."""
    if any(Path(directory, UNIT).exists() for directory in UNIT_DIRECTORIES):
        return ""
    return (
        "groupadd --system vacnet     # members can run vacnet without root\n"
        f"  vacnet files {UNIT} >{UNIT_DIRECTORIES[0]}/{UNIT}\n"
        "  systemctl daemon-reload\n  "
    )


def _config_flag(directory: Path) -> str:
    return "" if directory == CONFIG_DIRECTORY else f" --config {shell_path(directory)}"


def _next_steps(directory: Path, *, joins: bool) -> str:
    """Return the commands to run next on this host and, for a new space, on all other hosts."""
    is_default = directory == CONFIG_DIRECTORY
    place = shell_path(directory)
    flag = _config_flag(directory)
    start = f"{_unit_commands()}systemctl enable --now vacnet" if is_default else f"vacnet run{flag}"
    in_terminal = "     # or in a terminal: vacnet run" if is_default else ""
    add_peer = f"\n  vacnet peers add HOST{flag}     # HOST: any host already in the space" if joins else ""
    here = f"""\
Next, on this host:
  edit {directory / MAIN_FILE} as needed{add_peer}
  vacnet config check{flag}
  {start}{in_terminal}
"""
    if joins:
        return here
    settings = load_config(directory).settings
    copied = " ".join((KEY_NAME, *DIRECTORIES))
    return f"""\
{here}
Keep the key secret: anyone with it can join the space. On every other host, after installing vacnet:
  mkdir -p {place}
  ssh {os.uname().nodename} tar -c -C {shell_path(place)} {copied} | tar -x -C {place} &&
    vacnet config init{flag} --space {settings.space.name if settings else "NAME"}
  vacnet peers add {os.uname().nodename}{flag}
  vacnet config check{flag}
  {start}
"""


@app.command(name="import")
def import_vac(
    *paths: Path,
    to: Annotated[Path, Parameter(name=("--to", "--config"))] = CONFIG_DIRECTORY,
    force: bool = False,
    space: str = "",
    as_json: Annotated[bool, Parameter(name="--json")] = False,
) -> int:
    """Convert the configuration of Vac 3 or Vcycle to vacnet's settings and peers file.

    Anything without a counterpart is listed with its file and line, and what to do
    instead. Exit code 78 if something has to be corrected by hand. For Vcycle, the
    cloud that has the space's name in clouds.yaml is asked for its flavors.

    Example: vacnet config import /etc/vac.conf /etc/vac.d

    Args:
        paths: Configuration files or directories; with X.conf, X.d is read too; default: /etc/vac.conf.
        to: Directory for vacnet.toml and peers.toml; default: /etc/vacnet.
        force: Replace vacnet.toml and peers.toml if they exist.
        space: Which of Vcycle's spaces to import, if there are several; each needs a factory of its own.
        as_json: Print the result as JSON with its `schema` number.
    """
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
        _make_directories(main.parent)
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
    wrong = f"no section [space {model.clean(space)}]" if space else f"{len(spaces)} of Vcycle's spaces"
    choose = f"import each project to a directory of its own, with --space {model.clean(' or '.join(spaces))}"
    raise UsageError("import.space", f"the files have {wrong}", choose if spaces else "leave out --space")


def _vac_files(given: tuple[Path, ...]) -> Iterator[Path]:
    """Yield the files in the order in which Vac reads them: first those in directories, sorted by name."""
    siblings = (path.with_suffix(".d") for path in given if path.suffix == ".conf")
    directories = dict.fromkeys(path for path in (*given, *siblings) if path.is_dir())
    for directory in directories:
        yield from sorted(directory.glob("*.conf"))
    # Either the file or its directory may be missing, as in Vac; it is an error only if both are.
    yield from (path for path in given if path not in directories and (path.exists() or not directories))


def _write_imported(texts: Mapping[Path, str], *, force: bool, mode: int) -> tuple[str, ...]:
    """Write all files, and return their names. Without `force`, write none if one of them exists."""
    existing = [str(path) for path in texts if path.exists()]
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
    new_key = f"\n  {make_key}     # first host only; all others get a copy of this file"
    return f"""
Next, on this host:{edit}{"" if key.exists() else new_key}
  vacnet config check{_config_flag(directory)}
"""


@app.command
def check(*, config: Path | None = None, options: OutputOptions = DEFAULT_OUTPUT) -> int:
    """Check the settings, and name each problem with its file and line.

    It also warns about anything this host lacks (a user, files, engines, images), a
    port in use, and edits that need a restart. Exit code 78 if a factory would
    refuse the settings.

    Example: vacnet config check && systemctl reload vacnet

    Args:
        config: Directory with vacnet.toml and conf.d/, or one file; default: /etc/vacnet.
        options: How to print.
    """
    from vacnet.cli.checks.settings import host_problems  # late: it imports the drivers

    loaded = load_config(config)
    with WaitingLine("checking this host"):
        waiting = tuple(_waiting_for_restart(loaded, config))
        on_host = host_problems(loaded)
    refused = {problem.key for problem in on_host if problem.fatal}
    problems = (*loaded.problems, *(edit for edit in waiting if edit.key not in refused), *on_host)
    good = not any(problem.fatal for problem in problems)
    if options.json:
        print_json(SettingsChecked(good=good, problems=problems, restart=tuple(edit.key for edit in waiting)))
    else:
        for problem in problems:
            print_message(str(problem) if problem.fatal else f"warning: {problem}")
        if good and loaded.settings:
            print(_summary(loaded, loaded.settings, len(problems)))
    return Exit.OK if good else Exit.BAD_SETTINGS


def _waiting_for_restart(loaded: LoadedConfig, config: Path | None) -> Iterator[FileProblem]:
    """Yield edits that the running factory, if there is one, will apply only when it is restarted."""
    if loaded.settings is None:
        return
    try:
        running = client_for(FactoryOptions(config=config)).health().held
    except (ClientError, CommandError):
        return
    edited = restart_values(loaded.settings)
    if running.get("state_directory") != edited["state_directory"]:
        return  # another factory is running
    for key, value in running.items():
        if edited.get(key, value) != value:
            place = loaded.settings.places.get(key) or Place(loaded.files[0])
            yield FileProblem.at(place, key, needs_restart("the change"), fatal=False)


def _summary(loaded: LoadedConfig, settings: Settings, warnings: int) -> str:
    cloud = settings.openstack.cloud
    counted = (
        f"cloud {cloud}" if cloud else plural(settings.factory.processors, "processor"),
        plural(len(settings.targets), "target"),
        plural(len(settings.pipes), "pipe"),
        plural(len(loaded.keys), "key"),
        plural(len(loaded.peers), "peer"),
    )
    note = f" ({plural(warnings, 'warning')})" if warnings else ""
    idle = "\nno targets are defined yet; add a [targets.NAME] or [pipes.PREFIX] section"
    return (
        f"good{note}: factory {settings.factory.name} in space {settings.space.name}, {', '.join(counted)}\n"
        f"files read: {', '.join(loaded.files)}{'' if settings.targets or settings.pipes else idle}"
    )


@app.command
def show(*, config: Path | None = None, options: OutputOptions = DEFAULT_OUTPUT) -> None:
    """Show every value in force, and the file and line that it comes from.

    Targets of pipes are left out; `vacnet pipe check` shows their options.

    Example: vacnet config show | grep backoff

    Args:
        config: Directory with vacnet.toml and conf.d/, or one file; default: /etc/vacnet.
        options: How to print.
    """
    loaded = load_config(config)
    for problem in loaded.problems:
        print_message(str(problem))
    if loaded.settings is None:
        raise CommandError(
            "settings.unusable",
            "the settings cannot be used, so there is nothing to show",
            exit_code=Exit.BAD_SETTINGS,
        )
    rows = effective(loaded.settings, loaded.settings.targets)
    if options.json:
        print_json(SettingsShown(values=rows))
    else:
        print_view(settings_view(rows), options)


SETTING_COLUMNS = (
    Column(key="key", title="KEY"),
    Column(key="value", title="value", below=True, drop=2, width=24),
    Column(key="place", title="from", drop=1),
)


def settings_view(settings: Iterable[EffectiveValue]) -> View:
    """Return the view of all values in force; built-in values are dim."""
    return View(tables=(Table(columns=SETTING_COLUMNS, rows=tuple(map(_setting_row, settings))),))


def _setting_row(setting: EffectiveValue) -> model.Row:
    built_in = setting.place == BUILT_IN
    rest = Tone.FAINT if built_in else Tone.PLAIN
    cells = {
        "key": cell(model.clean(setting.key), Tone.FAINT if built_in else Tone.STRONG),
        "value": cell(model.clean(setting.value), rest),
        "place": cell(model.clean(setting.place), rest),
    }
    return model.Row(cells=cells)
