"""`vacnet config init`: writes the first settings of a host."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import Parameter

from vacnet.cli.edit_file import MODE_READABLE, MODE_SECRET, write_or_keep
from vacnet.cli.files import INSTALL_DROP_INS, INSTALL_PODMAN_DROP_IN, INSTALL_SHUTDOWN_UNIT
from vacnet.cli.key import new_key_line
from vacnet.cli.output import print_json
from vacnet.command_errors import CommandError, UsageError
from vacnet.config.key_file import is_encrypting, read_keys
from vacnet.config.patterns import SPACE_NAME
from vacnet.config.reader import show_value
from vacnet.config.show import example_peers, example_settings
from vacnet.config.text import decode_text
from vacnet.config.toml import SourceFile
from vacnet.config.values import RefusedError
from vacnet.exits import Exit
from vacnet.host.load_config import PEERS_NAME, or_sudo, read_key_file, shell_path
from vacnet.host.settings import (
    CONFIG_DIRECTORY,
    MAIN_FILE,
    RunOptions,
    find,
    host_defaults,
    nearest_existing,
)
from vacnet.paths import exists


class SettingsMade(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `vacnet config init` or `vacnet config example`."""

    schema: int = 1
    directory: str
    files: dict[str, str]
    """`wrote` or `kept` for each file."""


KEY_NAME = "space.key"
FILES = {
    MAIN_FILE: "the settings",
    PEERS_NAME: "the list of other factories in the space",
    KEY_NAME: "the space's secret key",
}
DIRECTORIES = ("conf.d", "files")
"""Directories for more settings, and for the files of targets."""


def init(
    *,
    config: Path = CONFIG_DIRECTORY,
    key: Path | None = None,
    space: str = "",
    encrypt: bool = False,
    as_json: Annotated[bool, Parameter(name="--json")] = False,
) -> None:
    """Create a settings file, a peers file and a new key, and print the next steps.

    The command never overwrites existing files. Run it only on your first host, and
    then use `vacnet config push` to set up the other hosts.

    Example: vacnet config init --space vac.example.org --encrypt

    Args:
        config: Directory for the files; default: /etc/vacnet.
        key: Use the key in this file, which you have copied from another host, instead of creating a new key.
        space: Name of the space, the same on all hosts; default: this host's domain, or else its name.
        encrypt: Create a key that encrypts messages between hosts. All hosts then need vacnet 0.31 or newer.
        as_json: Print the result as JSON, with a `schema` version number.
    """
    directory = config.absolute()  # printed in commands for other hosts and shells
    done = _write_files(directory, key, space, encrypt=encrypt)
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


def _write_files(directory: Path, key: Path | None, space: str, *, encrypt: bool) -> dict[str, str]:
    """Check everything, then write the files that are missing; return `wrote` or `kept` for each name."""
    if space and exists(directory / MAIN_FILE):
        raise CommandError(
            "init.space-not-set",
            f"{directory / MAIN_FILE} already exists, so --space cannot set the space's name",
            "edit `name` under [space] in that file, or omit --space",
        )
    try:
        name = str(SPACE_NAME(space)) if space else _domain()
    except RefusedError as error:
        text = f"--space {show_value(space)} is not {SPACE_NAME.expected}"
        raise UsageError("init.bad-space", text, "choose another name") from error
    new_key = f"# made by vacnet config init\n{new_key_line(encrypts=encrypt)}\n"
    key_text = _given_key(key, directory / KEY_NAME) if key else new_key
    if encrypt and key:
        _check_encrypts(key, key_text.encode())  # it may be a pipe, which can be read only once
    elif encrypt and exists(kept := directory / KEY_NAME):
        _check_encrypts(kept, kept.read_bytes())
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
    done = {
        file: write_or_keep(directory / file, text, MODE_SECRET if file == KEY_NAME else MODE_READABLE)
        for file, text in texts.items()
    }
    make_directories(directory)
    return done


def _check_encrypts(path: Path, data: bytes) -> None:
    """Raise CommandError unless a factory with this key file encrypts."""
    if not is_encrypting(read_keys(SourceFile(str(path), data))[0]):
        raise CommandError(
            "init.not-encrypted",
            f"the key in {path} is not encrypted, and --encrypt cannot change that",
            "omit --encrypt; to turn on encryption in a running space, run `vacnet key rotate --encrypt`",
        )


def make_directories(directory: Path) -> None:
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
    if exists(existing) and read_keys(SourceFile(str(existing), existing.read_bytes()))[0] != keys:
        raise CommandError(
            "init.other-keys",
            f"{existing} already exists with different keys",
            f"to use the keys in {given} instead, move {existing} aside first",
        )
    return decode_text(data)


UNIT = "vacnet.service"
UNIT_DIRECTORIES = ("/etc/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system")


def _unit_commands() -> str:
    """Return the commands that install the systemd unit, as a package does; empty if it is installed."""
    if any(exists(Path(directory, UNIT)) for directory in UNIT_DIRECTORIES):
        return ""
    return (
        "groupadd --system vacnet     # members can run vacnet without root\n"
        f"  vacnet files {UNIT} >{UNIT_DIRECTORIES[0]}/{UNIT}\n"
        f"  {INSTALL_SHUTDOWN_UNIT}\n"
        f"  {INSTALL_DROP_INS}\n"
        f"  {INSTALL_PODMAN_DROP_IN}\n"
        "  systemctl daemon-reload\n  "
    )


def config_flag(directory: Path) -> str:
    return "" if directory == CONFIG_DIRECTORY else f" --config {shell_path(directory)}"


def _next_steps(directory: Path, *, joins: bool) -> str:
    """Return the commands to run next on this host and, for a new space, to add others."""
    is_default = directory == CONFIG_DIRECTORY
    flag = config_flag(directory)
    start = f"{_unit_commands()}systemctl enable --now vacnet" if is_default else f"vacnet run{flag}"
    in_terminal = "     # or in a terminal: vacnet run" if is_default else ""
    add_peer = f"\n  vacnet peers add HOST{flag}     # HOST: any host already in the space"
    add_target = f"\n  vacnet config example{flag}     # lists the example targets that you can install"
    here = f"""\
Next, on this host:
  edit {directory / MAIN_FILE} as needed{add_peer if joins else add_target}
  vacnet config check{flag}
  {start}{in_terminal}
"""
    if joins:
        return here
    return f"""\
{here}
Keep the key secret: anyone with it can join the space. To add another host that you can log in to with ssh:
  vacnet peers add HOST{flag}
  vacnet config push{flag}     # with --package FILE if vacnet is not installed there
"""
