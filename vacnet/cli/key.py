"""`vacnet key`: the secret keys of a space, and how to change them in three steps: add, use, drop.

Commands name a key by its id, which is also in every datagram. Only `vacnet key new`
prints a secret. No command takes one as an argument, because other users of the host
could see it. After each step, a message on stderr says what to do next.
"""

from __future__ import annotations

import secrets
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Annotated, Literal

import msgspec
from cyclopts import Parameter

from vacnet.cli.app import DEFAULT_OUTPUT, LOCAL, FactoryOptions, OutputOptions, group
from vacnet.cli.edit_file import MODE_SECRET, edit, write_new
from vacnet.cli.key_encryption import check_switch, unencrypted_keys
from vacnet.cli.output import ask_if_running, print_json, print_message, print_result, print_table
from vacnet.command_errors import CommandError
from vacnet.config.file_problems import EditError, FileProblem
from vacnet.config.key_file import (
    FILE_BYTES_MAX,
    Key,
    add_key,
    drop_key,
    format_key,
    is_encrypting,
    read_keys,
    use_key,
)
from vacnet.config.toml import SourceFile
from vacnet.console.peers import KeyList, ListedKey, keys_view, missing_key_warning
from vacnet.exits import Exit
from vacnet.gossip.security import cipher_problem, key_id
from vacnet.host.load_config import join_problems, key_file, read_key_file, shell_path
from vacnet.paths import exists


class KeyMade(msgspec.Struct, frozen=True, kw_only=True):
    """A new key."""

    schema: int = 1
    role: str
    """`member` or `observe`."""
    file: str | None
    """The file to which the key was written, or `null` if no file was written."""
    line: str | None
    """The secret key in the format of a key file, or `null` if the key was written to a file."""
    encrypts: bool = False


class KeyFileChanged(msgspec.Struct, frozen=True, kw_only=True):
    """A change to a key file."""

    schema: int = 1
    file: str
    key: str
    """The ids of the affected keys, separated by a comma and a space."""
    changed: bool
    """False if no change was needed."""


# --- the key file -----------------------------------------------------------------------------------

KEY_BYTES = 32
MEMBER = "member"
HEADER = "# This factory uses the first member key to send, and any of these keys to receive.\n"


def _id(key: Key) -> str:
    return key_id(key.secret).hex()


class KeyFile(msgspec.Struct, frozen=True):
    """A key file and its contents."""

    path: Path
    keys: tuple[Key, ...] = ()
    problems: tuple[FileProblem, ...] = ()
    """What is wrong with lines that are not valid keys."""

    def find(self, prefix: str) -> Key:
        """Return the key whose id has this prefix; raise CommandError unless there is exactly one."""
        read_key_file(self.path)  # it must exist
        found = [key for key in self.keys if prefix and _id(key).startswith(prefix.lower())]
        if len(found) != 1:
            count = "more than one key" if found else "no key"
            raise CommandError(
                "keys.ambiguous-id" if found else "keys.unknown-id",
                f"{self.path} has {count} whose id begins with {prefix!r}",
                f"the ids in this file are: {', '.join(map(_id, self.keys)) or 'none'}",
                exit_code=Exit.NO_INPUT,
            )
        return found[0]

    def members(self) -> list[str]:
        """Return the ids of the member keys; the factory sends with the first one."""
        return [_id(key) for key in self.keys if key.role == MEMBER]

    def edit(self, change: Callable[[str], str]) -> bool:
        """Change the text of the file, and return whether it is different. Other users lose access to it."""
        try:
            changed = edit(self.path, change, lambda: HEADER, MODE_SECRET)
        except EditError as error:
            raise CommandError(error.problem.about(f"{self.path} was not changed")) from error
        mode = self.path.stat().st_mode & 0o7777
        if mode & 0o007:
            self.path.chmod(mode & 0o770)
        return changed


def _load(file: Path | None, config: Path | None) -> KeyFile:
    """Read a key file, by default the one that the settings name. If it does not exist, it has no keys."""
    path = file or key_file(config)
    if not exists(path):
        return KeyFile(path)
    return KeyFile(path, *read_keys(SourceFile(str(path), path.read_bytes()), for_factory=False))


# --- commands ---------------------------------------------------------------------------------------

app = group("key")
Encrypt = Annotated[bool | None, Parameter(negative="--no-encrypt")]


def new_key_line(role: Literal["member", "observe"] = "member", *, encrypts: bool = False) -> str:
    """Make a new key, and return its line for a key file."""
    return format_key(secrets.token_bytes(KEY_BYTES), role, encrypts=encrypts)


def _host_encrypts(config: Path | None) -> bool:
    """Return whether this host encrypts; warn if that is not known, because the key may then be useless."""
    try:
        return is_encrypting(_load(None, config).keys)
    except CommandError as error:
        if config is None and error.exit_code == Exit.NO_INPUT:  # a key can be made without settings
            return False
        why = error.problem.text
    except OSError as error:
        why = f"{error.filename}: {error.strerror}"
    print_message(
        f"vacnet: the new key does not encrypt, because the current key cannot be read ({why}); choose with "
        "--encrypt or --no-encrypt"
    )
    return False


@app.command
def new(
    file: Path | None = None,
    /,
    *,
    role: Literal["member", "observe"] = "member",
    encrypt: Encrypt = None,
    config: Path | None = None,
    as_json: Annotated[bool, Parameter(name="--json")] = False,
) -> None:
    """Create a new key, and write it to a new FILE or to stdout.

    Anyone who has a member key can join the space and influence which workers the
    hosts start, but cannot send programs to the hosts. An observe key gives only
    read access.

    Example: vacnet key new /etc/vacnet/space.key

    Example: vacnet key new --role observe > observe.key

    Args:
        file: File to create, which must not exist yet.
        role: Whether to create a member key or an observe key.
        encrypt: Whether the key encrypts gossip; default: like this host's current key, if you can read it.
        config: Settings that give the path of the current key file; default: /etc/vacnet.
        as_json: Print the result as JSON, with a `schema` version number.
    """
    encrypts = _host_encrypts(config) if encrypt is None else encrypt
    line = new_key_line(role, encrypts=encrypts)
    if file is None:
        print_result(
            KeyMade(role=role, file=None, line=line, encrypts=encrypts), line, OutputOptions(json=as_json)
        )
        return
    if not exists(file.parent):
        raise CommandError(
            "file.no-directory",
            f"{file}: {file.parent} does not exist",
            "create the directory first",
            exit_code=Exit.NO_INPUT,
        )
    try:
        write_new(file, f"# made by vacnet key new\n{line}\n", MODE_SECRET)
    except FileExistsError as error:
        raise CommandError(
            "file.exists",
            f"{file} already exists and will not be overwritten",
            f"choose another name, or add a new key to this file with `vacnet key new --role {role}"
            f"{' --encrypt' if encrypts else ''} | vacnet key add - --file {shell_path(file)}`",
        ) from error
    if as_json:
        print_json(KeyMade(role=role, file=str(file), line=None, encrypts=encrypts))
        return
    print(
        f"wrote a new {'encrypted ' if encrypts else ''}{role} key to {file}, which only its owner can read"
    )
    where = (
        "in the space. If a host already has a key file, do not overwrite it: copy the new file to another "
        "directory"
        if role == MEMBER
        else "that observers will connect to"
    )
    _print_next(
        f"copy this file to every host {where}, and run `vacnet key add {shell_path(file.name)}` there"
    )


@app.command(name="list")
def list_(*, file: Path | None = None, options: FactoryOptions = LOCAL) -> int:
    """List the keys in the key file, with their ids, roles and encryption.

    The list also shows which key this host sends with. If the factory is running,
    it shows which hosts use each key. The exit code is 78 if a line of the file is
    not a valid key.

    Example: vacnet key list

    Args:
        file: Key file to read; default: the file given in the settings.
        options: Whom to ask and how to print.
    """
    if file is not None:
        read_key_file(file)  # a file that the user names must exist
    ring = _load(file, options.config)
    if ring.keys or options.json or not ring.problems:  # an empty table would tell the user to make a key
        keys = _with_users(ring, options)
        encrypts = is_encrypting(ring.keys)
        print_table(KeyList(file=str(ring.path), keys=keys, encrypts=encrypts), keys_view, options)
    for problem in ring.problems:
        print_message(f"vacnet: {problem}")
    return Exit.BAD_SETTINGS if ring.problems else Exit.OK


def _with_users(ring: KeyFile, options: FactoryOptions) -> tuple[ListedKey, ...]:
    """Return the keys and, if a factory is running, which other factories use each."""
    without = "cannot tell which factories use each key"
    loaded = ask_if_running(lambda client: client.peers().keys, options, without)
    users = {key.id: key.peers for key in loaded or ()}
    return tuple(
        ListedKey(
            id=_id(key),
            role=key.role,
            encrypts=key.encrypts,
            seals=[_id(key)] == ring.members()[:1],
            peers=None if loaded is None else users.get(_id(key), ()),
            loaded=None if loaded is None else _id(key) in users,
        )
        for key in ring.keys
    )


@app.command
def add(
    source: Annotated[Path, Parameter(allow_leading_hyphen=True)],
    /,
    *,
    file: Path | None = None,
    config: Path | None = None,
    options: OutputOptions = DEFAULT_OUTPUT,
) -> None:
    """Add the keys from another file to the key file. This is the first step of a key change.

    The factory can then read messages that other hosts send with the new key. It
    continues to send with the first key in the file.

    Example: vacnet key add new.key

    Example: ssh vac01.example.org sudo cat new.key | vacnet key add -

    Args:
        source: File with one or more keys from `vacnet key new`, or - for stdin.
        file: Key file to change; default: the file given in the settings.
        config: Settings that give the path of the key file; default: /etc/vacnet.
        options: How to print.
    """
    from_stdin = source == Path("-")
    data = sys.stdin.buffer.read(FILE_BYTES_MAX + 1) if from_stdin else read_key_file(source)
    keys = _keys_in("stdin" if from_stdin else str(source), data)
    if any(key.encrypts for key in keys) and (lack := cipher_problem()):
        raise CommandError(lack)
    ring = _load(file, config)

    def append(text: str) -> str:
        for key in keys:
            text = add_key(text, key.secret, key.role, encrypts=key.encrypts)
        return text

    changed = ring.edit(append)
    ids = ", ".join(map(_id, keys))
    named = f"key{'s' if len(keys) > 1 else ''} {ids}"
    text = f"added {named} to {ring.path}" if changed else f"{ring.path} already has {named}"
    print_result(KeyFileChanged(file=str(ring.path), key=ids, changed=changed), text, options)
    for key, problem in unencrypted_keys(_load(ring.path, None).keys):
        if key in keys and is_encrypting(ring.keys):
            # A new member key is meant to be used, so the advice to drop it would mislead.
            said = f"{problem.text}, and using it turns encryption off" if key.role == MEMBER else problem
            print_message(f"vacnet: {said}")
    if changed and not options.json:
        _print_next(_after_add(keys, ring))


def _keys_in(name: str, data: bytes) -> tuple[Key, ...]:
    """Return the keys in a file; raise CommandError if it has none, or lines that are not valid keys."""
    keys, problems = read_keys(SourceFile(name, data), for_factory=False)
    if problems:
        raise CommandError(join_problems(problems), exit_code=Exit.NO_INPUT)
    if not keys:
        remedy = "create a key with `vacnet key new`"
        raise CommandError("keys.empty", f"{name} contains no key", remedy, exit_code=Exit.NO_INPUT)
    return keys


def _after_add(added: Sequence[Key], before: KeyFile) -> str:
    new_members = [key for key in added if key.role == MEMBER and _id(key) not in before.members()]
    if not new_members:
        return "add the same key on every other host that observers will connect to"
    if not before.members():
        return "add the same key on every other host in the space that does not have it yet"
    return (
        "add the same key on every other host (do not make a new key there); when all hosts have the key, "
        f"run {_use_command(new_members[0], before)} on each"
    )


def _use_command(key: Key, before: KeyFile) -> str:
    """Return the command with which a host that has the keys in `before` switches to `key`."""
    ends_encryption = is_encrypting(before.keys) and not key.encrypts
    return f"`vacnet key use {_id(key)}{' --force' if ends_encryption else ''}`"


@app.command
def use(
    key: str, /, *, force: bool = False, file: Path | None = None, options: FactoryOptions = LOCAL
) -> None:
    """Start sending with another key from the key file. This is the second step of a key change.

    Do this only when all factories have the key, because a factory without the key
    cannot read this host's messages. The command refuses to turn encryption on
    while any host runs a release that is too old for encryption.

    Example: vacnet key use 3f00ab12

    Args:
        key: Id of the key, as shown by `vacnet key list`. The first characters are enough.
        force: Use the key even if that turns encryption off, or if a host may be too old for the key.
        file: Key file to change; default: the file given in the settings.
        options: Which factory to ask about the key, and how to print.
    """
    ring = _load(file, options.config)
    found = ring.find(key)
    if not force:
        check_switch(ring.keys, found, options)
    changed = ring.edit(lambda text: use_key(text, found.secret))
    text = f"{ring.path}: {'now' if changed else 'already'} sending with key {_id(found)}"
    print_result(KeyFileChanged(file=str(ring.path), key=_id(found), changed=changed), text, options)
    if not changed:
        return
    without = "cannot tell whether the other factories have this key"
    if warning := ask_if_running(
        lambda client: missing_key_warning(_id(found), client.peers()), options, without
    ):
        print_message(f"vacnet: {warning}")
    old = [member for member in ring.members() if member != _id(found)]
    if old and not options.json:
        _print_next(
            f"run {_use_command(found, ring)} on every other host; once all hosts use the new key, run "
            f"`vacnet key drop {old[0]}` on each"
        )


@app.command
def drop(
    key: str, /, *, force: bool = False, file: Path | None = None, options: FactoryOptions = LOCAL
) -> None:
    """Remove a key from the key file. This is the last step of a key change.

    The command refuses to remove a key that this factory or another live factory
    still sends with, unless you use --force.

    Example: vacnet key drop 90c21177

    Args:
        key: Id of the key, as shown by `vacnet key list`. The first characters are enough.
        force: Remove the key even if other factories use it, so that this host cannot read their messages.
        file: Key file to change; default: the file given in the settings.
        options: Which factory to ask about the key, and how to print.
    """
    ring = _load(file, options.config)
    found = ring.find(key)
    if not force and ring.members() != [_id(found)]:  # for the only key, `drop_key` has its own error
        _check_unused(next(one for one in _with_users(ring, options) if one.id == _id(found)))
    changed = ring.edit(lambda text: drop_key(text, found.secret))
    result = KeyFileChanged(file=str(ring.path), key=_id(found), changed=changed)
    print_result(result, f"key {_id(found)} was dropped from {ring.path}", options)


@app.command
def rotate(*, encrypt: Encrypt = None, options: FactoryOptions = LOCAL) -> int:
    """Change the key on all hosts, using your own ssh login.

    The command adds a new key on all hosts, switches to it, and then removes the
    old member keys. It changes nothing unless it can reach every host in the space
    and in the peer list. If the command is interrupted, the hosts stay connected,
    and you should run it again.

    Observe keys are kept. However, while the space is encrypted, factories do not
    respond to observe keys that are not encrypted.

    Example: vacnet key rotate

    Example: vacnet key rotate --encrypt

    Args:
        encrypt: Turn encryption on or off; default: no change. It needs vacnet 0.31 or newer on all hosts.
        options: Which factory of this host knows the members, and how to print.
    """
    from vacnet.cli.hosts.rotate import rotate_key  # late: the other commands stay on this host

    return rotate_key(options, encrypt=encrypt)


def _check_unused(key: ListedKey) -> None:
    if not key.seals and not key.peers:
        return
    users = " and ".join(filter(None, (", ".join(key.peers or ()), "this factory" if key.seals else "")))
    raise CommandError(
        "keys.in-use",
        f"key {key.id} was not dropped, because it is still in use by {users}",
        "on each host that uses this key, run `vacnet key use` with a different key; then wait a few "
        "seconds and try again. To drop the key at once, use --force",
    )


def _print_next(step: str) -> None:
    print_message(f"next: {step}")
