"""Checks for the options that run a program as it is: its command, variables, directory, user and signal."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping
from functools import partial

from msgspec.structs import replace

from vacnet.config import values
from vacnet.config.patterns import SITE_FILE
from vacnet.config.queue import Queue
from vacnet.config.text import WHITESPACE
from vacnet.config.values import Check, RefusedError
from vacnet.config.variables import NAME, VALUE_MAX
from vacnet.passwords import without_password

COMMAND_OPTIONS = ("entrypoint", "command", "worker_health_command")
"""Their arguments may be secret."""
WORDS_MAX = 256
_OPERATOR = re.compile(r"&&|\$\(|`|(?:^|\s)(?:\|\|?|[12&]?>>?(?:&[12])?|<)|[;&](?=\s|$)")
"""What only a shell understands. Inside a word, most of these are meant as they are, as in an address."""
_QUOTED = re.compile(r"""\\.|'[^']*'|"(?:[^"\\]|\\.)*\"""", re.DOTALL)
_COPIED_SPACES = WHITESPACE.replace("\N{IDEOGRAPHIC SPACE}", "")
"""A line from a web page has these between its words. The wide space is typed on purpose, inside a word."""
_DIGESTS_LOGIN = re.compile(r"(?<=://)[^\s/]*@")
"""Narrower than `without_password`, because digests must stay the same between releases."""

_TEXT = values.accept(
    f"text of at most {VALUE_MAX} characters",
    lambda value: isinstance(value, str) and len(value) <= VALUE_MAX and "\0" not in value,
)


def _split(line: str) -> list[str]:
    line = str(_TEXT(line)).replace("\\\n", "")
    reader = shlex.shlex(line, posix=True)
    reader.whitespace += _COPIED_SPACES
    reader.whitespace_split = True
    reader.commenters = ""
    try:
        words = list(reader)
    except ValueError:
        raise RefusedError(": a quote is not closed") from None
    if found := _OPERATOR.search(_QUOTED.sub("_", line)):
        raise RefusedError(f": {found[0].strip()} needs a shell, as in \"sh -c 'a && b'\"")
    return words


def _command(value: object) -> tuple[str, ...]:
    words = _split(value) if isinstance(value, str) else value
    if not isinstance(words, list) or len(words) > WORDS_MAX or words[:1] == [""]:
        raise RefusedError
    command = tuple(str(values.as_word(_TEXT)(word)) for word in words)
    if command and re.match(r"[A-Z_][A-Z0-9_]*=", command[0]):
        raise RefusedError(": it begins with a variable, which belongs in environment")
    return command


COMMAND = values.secret(Check("a program with its arguments, as a line or a list", _command)).called(
    "a line or a list"
)


def _check_command(value: object) -> tuple[str, ...]:
    """Accept all forms of `test` in a Compose `healthcheck`."""
    match value:
        case "" | ["NONE"]:
            return ()
        case str(line) | ["CMD-SHELL", str(line)] if line.strip():
            return _command(["/bin/sh", "-c", line])
        case str() | ["CMD-SHELL", *_] | ["CMD"]:
            raise RefusedError
        case ["CMD", *words]:
            return _command(words)
    return _command(value)


CHECK = values.secret(
    Check("a line for a shell, or a program with its arguments as a list", _check_command)
).called("a line or a list")

_VARIABLES = values.table(NAME, "made of letters, digits and _ . -", values.as_word(_TEXT), 256)


def _environment(value: object) -> object:
    if isinstance(value, list) and all(
        isinstance(item, str) and re.match(f"{NAME}=", item) for item in value
    ):
        value = dict(item.split("=", 1) for item in value)
    return _VARIABLES(value)


ENVIRONMENT = values.secret(
    Check('a table such as { NAME = "value" }, or a list such as ["NAME=value"]', _environment)
).called('a table such as `{ NAME = "value" }`')
FILES_MAX = 16


def _environment_files(value: object) -> object:
    """One file stays a string, so that a target has the same digest in all releases."""
    given = value if isinstance(value, list) else [] if value == "" else [value]
    if len(given) > FILES_MAX:
        raise RefusedError(f", or a list of at most {FILES_MAX} such paths")
    names = tuple(SITE_FILE(one.removeprefix("./") if isinstance(one, str) else one) for one in given)
    return names if len(names) > 1 else next(iter(names), "")


ENVIRONMENT_FILES = Check(SITE_FILE.expected, _environment_files).called("a path, or a list of paths")
WORK_VARIABLES = values.list_of(values.pattern("the name of a variable", NAME), 64)
DIRECTORY = values.pattern("an absolute path", r"[/$][^\x00-\x1f\x7f]*")
_ID = r"[A-Za-z0-9_][A-Za-z0-9_.@-]{0,254}"
USER = values.as_word(
    values.pattern("USER or USER:GROUP, each a name or a number", rf"{_ID}(?::{_ID})?")
).called("`USER` or `USER:GROUP`")

_SIGNALS = values.choice(
    f"SIG{name}" for name in ("TERM", "INT", "QUIT", "HUP", "USR1", "USR2", "WINCH", "PWR")
)
SIGNAL = replace(_SIGNALS, convert=lambda value: _SIGNALS("SIG" + str(value).upper().removeprefix("SIG")))


def for_digest(options: Mapping[str, object]) -> dict[str, object]:
    """Return a target's options as digests are made of them: a short secret could be guessed from one."""
    return without_secrets(options, hide=partial(_DIGESTS_LOGIN.sub, "***@"))


def without_secrets(
    options: Mapping[str, object], hide: Callable[[str], str] = without_password
) -> dict[str, object]:
    """Return a target's options without the values of `environment` and the passwords in other options."""
    public = dict(options)
    if isinstance(environment := options.get("environment"), Mapping):
        public["environment"] = dict.fromkeys(environment, "")
    for option in COMMAND_OPTIONS:
        if isinstance(command := options.get(option), tuple):
            public[option] = tuple(map(hide, command))
    if isinstance(queue := options.get("queue"), Queue):
        public["queue"] = queue.without_secrets().as_table()
    return public
