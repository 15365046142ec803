"""`vacnet support`: writes an archive for a bug report, without secrets.

The settings, peers and key files are never copied. The archive has the values in
force instead, and everything in it goes through `Redactor`. If something cannot be
read or asked, a file says why, because that is useful information too.
"""

from __future__ import annotations

import importlib.metadata
import io
import json
import os
import platform
import re
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from vacnet import __version__
from vacnet.api.client import ClientError
from vacnet.api.events import EventFilter
from vacnet.cli.app import LOCAL, FactoryOptions
from vacnet.cli.checks.doctor import diagnose
from vacnet.cli.logs import select_events
from vacnet.cli.output import client_for, print_result
from vacnet.config.key_file import Key
from vacnet.config.model import Target
from vacnet.config.options import ENTRY_PREFIXES
from vacnet.config.reader import KEY_FORM, SECRET_FORMS
from vacnet.config.show import effective
from vacnet.config.site import Settings
from vacnet.config.text import decode_text
from vacnet.config.values import HIDDEN
from vacnet.console.doctor import Diagnosis
from vacnet.console.status_line import WaitingLine
from vacnet.host.load_config import LoadedConfig, load_config, shell_path
from vacnet.machines.driver import UnavailableError
from vacnet.machines.environment import read_variables
from vacnet.passwords import LOGIN


class ArchiveMade(msgspec.Struct, frozen=True, kw_only=True):
    """The archive that `vacnet support` wrote."""

    schema: int = 1
    file: str
    members: tuple[str, ...]


def support(file: Path | None = None, /, *, options: FactoryOptions = LOCAL) -> None:
    """Write an archive to attach to a bug report.

    The archive contains the settings, versions, status and events, and the results
    of `vacnet doctor`. It does not contain keys, user_data, credentials or the
    output of workers. Review the archive before you send it. The factory does not
    have to be running.

    Example: vacnet support vacnet-support.tar.gz

    Args:
        file: Archive to create; default: a file in the current directory, named after the host and the time.
        options: Whom to ask and how to print.
    """
    loaded = load_config(options.config)
    redactor = Redactor(site_secrets(loaded.draft, loaded.keys) if loaded.draft else ())
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    path = file or Path(f"vacnet-support-{os.uname().nodename}-{now}.tar.gz")
    with WaitingLine("checking the settings") as wait:
        bodies = {}
        for name, read in FILES.items():
            wait(f"gathering {name}")
            try:
                content = read(loaded, options)
            except (ClientError, OSError, subprocess.SubprocessError) as error:
                name, content = f"{name.partition('.')[0]}.error.txt", f"{error}\n"  # noqa: PLW2901
            bodies[name] = _encode(redactor, content)
    _write_archive(path, bodies)
    unpack = f"tar xzf {shell_path(path)}"
    text = f"wrote {path} with {', '.join(bodies)}\nReview it before sending; unpack with `{unpack}`"
    print_result(ArchiveMade(file=str(path), members=tuple(bodies)), text, options)


def _encode(redactor: Redactor, content: object) -> bytes:
    """Encode a text as it is, and everything else as JSON, without secrets."""
    if isinstance(content, str):
        return redactor.redact_text(content).encode(errors="replace")
    plain = redactor.redact_value(msgspec.to_builtins(content))
    return msgspec.json.format(msgspec.json.encode(plain), indent=1)


def _write_archive(path: Path, bodies: Mapping[str, bytes]) -> None:
    """Write a new archive that only its owner can read; its files are in a directory named after it."""
    stem = path.name.removesuffix(".gz").removesuffix(".tar").removesuffix(".tgz")
    # With the archive's own name, the directory could not be unpacked next to it.
    folder = stem if stem != path.name else f"{stem}-files"
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "wb") as raw, tarfile.open(fileobj=raw, mode="w:gz") as archive:
        for name, body in bodies.items():
            member = tarfile.TarInfo(f"{folder}/{name}")
            member.size = len(body)
            member.mode = 0o600
            member.mtime = int(time.time())
            archive.addfile(member, io.BytesIO(body))


# --- contents ---------------------------------------------------------------------------------------

EVENTS_MAX = 5000
ENDED_MACHINES = 200
JOURNAL_LINES = 5000
JOURNAL_SECONDS = 20

README = f"""\
Created by `vacnet support` for a bug report. Review this archive before sending it: it contains the names of
hosts, factories, targets and paths, but no keys, user_data, machine output or credentials.

versions.json   vacnet, Python, kernel and library versions
settings.txt    problems in the settings, then every effective value and where it is set, without secrets
doctor.json     what `vacnet doctor` found
space.json, machines.json, peers.json, health.json    what the factory reported
why.json        why each target's machines do or do not start
events.json     the last {EVENTS_MAX} events, oldest first
journal.txt     the last {JOURNAL_LINES} lines of vacnet's systemd journal

If something is missing, a file named *.error.txt gives the reason.
"""


def _versions() -> dict[str, object]:
    required = importlib.metadata.requires("vacnet") or ()
    libraries = {}
    for name in sorted({re.split(r"[^A-Za-z0-9_.-]", line)[0] for line in required}):
        try:
            libraries[name] = importlib.metadata.version(name)
        except importlib.metadata.PackageNotFoundError:
            libraries[name] = "not installed"
    try:
        system = platform.freedesktop_os_release()
    except OSError:
        system = {}
    return {
        "vacnet": __version__,
        "python": sys.version,
        "platform": platform.platform(),
        "system": system,
        "libraries": libraries,
    }


def _settings(loaded: LoadedConfig) -> str:
    lines = [str(problem) for problem in loaded.problems]
    for row in effective(loaded.draft, loaded.draft.targets) if loaded.draft else ():
        value = row.value if ENTRY_PREFIXES.keys().isdisjoint(row.key.split(".")) else HIDDEN
        lines.append(f"{row.key} = {value}    # {row.place}")
    return "\n".join(lines) + "\n"


def _journal() -> str:
    """Return the factory's log, and what systemd said of it.

    `--unit` would add the output of workers, which the factory sends with `output_to_journal`.
    """
    own = ("_SYSTEMD_UNIT=vacnet.service", "_TRANSPORT=stdout")
    of_systemd = ("_PID=1", "UNIT=vacnet.service")
    command = ["journalctl", "--no-pager", "--output=short-iso", f"--lines={JOURNAL_LINES}"]
    return subprocess.run(  # noqa: S603 (a fixed command of the system)
        [*command, *own, "+", *of_systemd],
        capture_output=True,
        timeout=JOURNAL_SECONDS,
        check=True,
        encoding="utf-8",
        errors="replace",
    ).stdout


FILES: dict[str, Callable[[LoadedConfig, FactoryOptions], object]] = {
    "README.txt": lambda _loaded, _options: README,
    "versions.json": lambda _loaded, _options: _versions(),
    "settings.txt": lambda loaded, _options: _settings(loaded),
    "doctor.json": lambda _loaded, options: Diagnosis.from_findings(diagnose(options)),
    "space.json": lambda _loaded, options: client_for(options).space(),
    "machines.json": lambda _loaded, options: client_for(options).machines(ended=ENDED_MACHINES),
    "peers.json": lambda _loaded, options: client_for(options).peers(),
    "health.json": lambda _loaded, options: client_for(options).health(),
    "why.json": lambda _loaded, options: [
        client_for(options).why(target.name) for target in client_for(options).space().targets
    ],
    "events.json": lambda _loaded, options: list(
        select_events(client_for(options), EventFilter(), EVENTS_MAX, follow=False)
    ),
    "journal.txt": lambda _loaded, _options: _journal(),
}
"""The files in the archive, each with a function that returns its contents: a text, or data for JSON."""


# --- secrets ----------------------------------------------------------------------------------------

SECRET_CHARACTERS_MIN = 4
"""Shorter values are not treated as secrets, because they are part of many words."""
FILE_BYTES_MAX = 1 << 20

_PATTERNS: tuple[tuple[re.Pattern[str], str], ...] = (
    (re.compile(f"://{LOGIN}"), f"://{HIDDEN}@"),
    (re.compile(r"(https?://[^\s?\"']+)\?[^\s\"']+", re.IGNORECASE), rf"\1?{HIDDEN}"),
    (
        re.compile(
            r"((?:authorization|token|passw(?:or)?d|passphrase|secret|credential|api[_-]?key)[\w-]*[\"']?\s*[:=]\s*"
            r"[\"']?(?:bearer\s+|basic\s+)?)[^\s\"',;]+",
            re.IGNORECASE,
        ),
        rf"\1{HIDDEN}",
    ),
    (re.compile(r"(bearer\s+)[\w.~+/=-]{6,}", re.IGNORECASE), rf"\1{HIDDEN}"),
    *((form, HIDDEN) for form in (*SECRET_FORMS, KEY_FORM)),
)


class Redactor:
    """Removes secrets from texts: known values, and everything that looks like a secret.

    When in doubt it removes too much: that is a nuisance, but a leaked secret does harm.
    """

    def __init__(self, secrets: Iterable[str]) -> None:
        """Take the values that are known to be secret."""
        values = {text.strip() for text in secrets}
        known = (text for text in values if len(text) >= SECRET_CHARACTERS_MIN)
        self._secrets = sorted(known, key=len, reverse=True)  # one may be part of another

    def redact_text(self, text: str) -> str:
        """Return a text without secrets."""
        for secret in self._secrets:
            text = text.replace(secret, HIDDEN)
        for pattern, replacement in _PATTERNS:
            text = pattern.sub(replacement, text)
        return text

    def redact_value(self, value: object) -> object:
        """Return a JSON value without secrets in its texts and names."""
        if isinstance(value, str):
            return self.redact_text(value)
        if isinstance(value, Mapping):
            return {self.redact_text(str(name)): self.redact_value(inner) for name, inner in value.items()}
        if isinstance(value, list | tuple):
            return [self.redact_value(inner) for inner in value]
        return value


def site_secrets(settings: Settings, keys: Iterable[Key]) -> Iterator[str]:
    """Yield all secrets of a site that this user can read.

    They are needed because a payload may have written one into its message, and so into the events.
    """
    for key in keys:
        yield from (key.secret.hex(), key.secret.hex().upper())
    for options, files, folder in _user_data(settings):
        yield from map(str, options.values()) if isinstance(options, Mapping) else ()
        for name in files.values() if isinstance(files, Mapping) else ():
            body = _read(folder / str(name))
            yield from (body, *body.splitlines())
    yield settings.factory.health_command.partition(" ")[2]
    yield settings.factory.alert_command.partition(" ")[2]
    for target in settings.targets:
        lines = (target.token_command, target.work_command, target.health_command)
        yield from (one.partition(" ")[2] for one in (*lines, target.prolog_command, target.epilog_command))
        yield from target.queue.secrets() if target.queue else ()
        yield _read(Path(target.token_file)) if target.token_file else ""
        yield from _variables(target)
    if settings.docker.auth_file:
        yield from _strings_in_json(_read(Path(settings.docker.auth_file)))


def _variables(target: Target) -> Iterator[str]:
    """Yield the values of a target's variables, and the passwords in those that are addresses."""
    variables = target.environment
    with suppress(UnavailableError):
        variables = read_variables(target)
    for value in variables.values():
        yield from (value, *value.splitlines(), *re.findall(r"://[^:/]*:(.+)@", value))


def _user_data(settings: Settings) -> Iterator[tuple[object, object, Path]]:
    """Yield all user_data_options and user_data_files in the settings, with the directory of the files."""
    common = Path(settings.files_directory)
    yield settings.user_data_options, settings.user_data_files, common
    tables = [(settings.defaults, common)]
    tables += [(pipe.options, common / pipe.prefix) for pipe in settings.pipes]
    tables += [(options, common / name) for name, options in settings.target_overrides.items()]
    for options, folder in tables:
        yield options.get("user_data_options"), options.get("user_data_files"), folder
    for target in settings.targets:
        folder = Path(target.files_directory or common / target.name)
        yield target.user_data_options, target.user_data_files, folder


def _strings_in_json(text: str) -> Iterator[str]:
    try:
        waiting: list[object] = [json.loads(text)]
    except ValueError:
        return
    while waiting:
        value = waiting.pop()
        if isinstance(value, Mapping):
            waiting += value.values()
        elif isinstance(value, list):
            waiting += value
        elif isinstance(value, str):
            yield value


def _read(path: Path) -> str:
    try:
        with path.open("rb") as file:
            return decode_text(file.read(FILE_BYTES_MAX), "replace")
    except OSError:
        return ""
