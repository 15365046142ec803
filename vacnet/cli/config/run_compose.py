"""Gets a Compose project as JSON: from Compose itself, or from a file that Compose has written."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple

from vacnet.command_errors import CommandError, UsageError
from vacnet.config.compose.project import BYTES_MAX
from vacnet.drivers.base import shorten
from vacnet.exits import Exit
from vacnet.passwords import without_password
from vacnet.paths import exists, is_dir
from vacnet.problems import Problem

SECONDS = 120
_PROGRAMS = (("docker", "compose"), ("docker-compose",))
_DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
_ELSEWHERE = (
    "run `docker compose config --format json >project.json` on another computer, and import that file"
)
_WARNING = re.compile(r'level=warning msg="(.*)"')
_ENVIRONMENT_LINE = re.compile(r"(failed to read .*?: line [0-9]+): .*")
"""Compose goes on to quote the line, which may have a password."""
_UNSET = re.compile(r'The \\"(\w+)\\" variable is not set')


class Rendered(NamedTuple):
    """A project, and what the admin should know about how it was read."""

    json: bytes
    notes: tuple[Problem, ...] = ()


def is_rendered(paths: Sequence[Path]) -> bool:
    return len(paths) == 1 and (paths[0].suffix == ".json" or str(paths[0]) in {"-", "/dev/stdin"})


def render(paths: Sequence[Path], *, all_profiles: bool = False) -> Rendered:
    """Return the project of some files, or of a directory. Raises `CommandError` or `OSError`."""
    if is_rendered(paths):
        with open(sys.stdin.fileno() if str(paths[0]) == "-" else paths[0], "rb") as file:  # noqa: PTH123 (or a descriptor)
            return Rendered(_read(file, paths[0]))
    for path in paths:
        path.stat()  # for the usual message about a missing file
    if len(paths) > 1 and any(map(is_dir, paths)):
        raise UsageError(
            "import.several-projects", "a directory cannot be imported together with other paths"
        )
    files = [] if is_dir(paths[0]) else [f"--file={path}" for path in paths]
    command = [*_find_compose(), *files, *["--profile=*"] * all_profiles, "config", "--format", "json"]
    with tempfile.TemporaryFile() as output:
        done = _run(command, output, None if files else paths[0])
        lines = done.stderr.decode(errors="replace").splitlines()
        if done.returncode:
            said = shorten(without_password(" ".join(line for line in lines if not _WARNING.search(line))))
            said = _ENVIRONMENT_LINE.sub(r"\1 is not valid", said)
            text = f"Compose cannot read {' and '.join(map(str, paths))}: {said}"
            remedy = "correct this until `docker compose config` works; nothing was written"
            raise CommandError("compose.invalid", text, remedy, exit_code=Exit.BAD_SETTINGS)
        output.seek(0)
        return Rendered(_read(output, paths[0]), (*_unset_variables(lines), *_unread_override(paths)))


def _read(file: BinaryIO, name: Path) -> bytes:
    if len(data := file.read(BYTES_MAX + 1)) > BYTES_MAX:
        text = f"{name} is larger than {BYTES_MAX} bytes"
        raise CommandError("compose.too-large", text, "check its name", exit_code=Exit.BAD_SETTINGS)
    return data


def _run(
    command: Sequence[str], output: BinaryIO | int, cwd: Path | None
) -> subprocess.CompletedProcess[bytes]:
    try:
        return subprocess.run(  # noqa: S603 (no shell)
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.PIPE,
            cwd=cwd,
            timeout=SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        text = f"Compose has not answered within {SECONDS} s"
        remedy = "check that `docker compose config` works"
        raise CommandError("compose.timeout", text, remedy, exit_code=Exit.TOO_SLOW) from None


def _find_compose() -> Sequence[str]:
    """Compose 1, which Debian 12 has, cannot write JSON."""
    text = "Docker Compose is not installed, and vacnet needs it to read Compose files"
    for program in _PROGRAMS:
        if shutil.which(program[0]):
            done = _run([*program, "config", "--help"], subprocess.PIPE, None)
            if not done.returncode and b"--format" in done.stdout and b"compose config" in done.stdout:
                return program
            if program == _PROGRAMS[-1]:
                text = "this host's docker-compose is too old to write JSON"
    raise CommandError("compose.not-installed", text, f"install Docker Compose 2 or newer, or {_ELSEWHERE}")


def _unset_variables(lines: Sequence[str]) -> list[Problem]:
    if not (names := sorted({found[1] for found in map(_UNSET.search, lines) if found})):
        return []
    text = f"Compose has inserted an empty string for {', '.join(names)}, somewhere in the project"
    remedy = "if this service uses such a variable, correct the new files; sudo drops your shell's variables"
    return [Problem("compose.variable-not-set", text, remedy)]


def _unread_override(paths: Sequence[Path]) -> list[Problem]:
    """`docker compose up` reads such a file by itself, but not if it is given a file's name."""
    first = paths[0]
    overrides = (first.with_name(f"{first.stem}.override{end}") for end in (".yaml", ".yml"))
    if (
        len(paths) > 1
        or first.name not in _DEFAULT_FILES
        or not (other := next(filter(exists, overrides), None))
    ):
        return []
    remedy = "if you run the project with it, remove the new files and import the project's directory"
    return [Problem("compose.override-not-read", f"{other} was not read", remedy)]
