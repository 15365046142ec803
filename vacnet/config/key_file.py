"""Reads and edits the key file, which has a key of the space on each line, as ``role 64-hexadecimal-digits``.

::

    # made by vacnet key new
    member  6b1f...   # the first member key authenticates what this factory sends
    observe 90c2...   # can only read
    member  07ad... encrypted

A key with the word `encrypted` also encrypts. Releases before 0.31 take its line for invalid, so they cannot
use that secret in the clear.

The first `member` key is used to send, and all keys to receive. To replace a key, add the new one on all
hosts, then move it to the top on all hosts, and then remove the old one. Invalid lines are reported and
ignored, so that a mistake during this does not disconnect a factory. Only a file without any member key is a
fatal error.

Messages never contain parts of a key, not even of an invalid line. Edits keep comments on the same line as
their key. Only line feeds end a line, because comments can contain other control characters such as form
feeds.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from shlex import quote

from vacnet.config.file_problems import EditError, FileProblem, Place
from vacnet.config.text import decode_text
from vacnet.config.toml import SourceFile
from vacnet.problems import Problem

ROLES = ("member", "observe")
KEY_BYTES = 32
KEYS_MAX = 16
"""Maximum number of keys. Replacing a key takes two, and each observer has one."""
FILE_BYTES_MAX = 1 << 16
ENCRYPTED = "encrypted"
ENCRYPTED_SINCE = "0.31"
"""The first release that knows the word."""

_HEX = re.compile(r"[0-9A-Fa-f]*", re.ASCII)
_MEANT_TO_ENCRYPT = re.compile(r"(?!\s*observe\b)[^#]*(enc|crypt)", re.IGNORECASE)
"""An invalid line that was probably an encrypted member key."""
_EXPECTED = (
    f"`member` or `observe` followed by {2 * KEY_BYTES} hexadecimal digits, optionally followed by "
    f"`{ENCRYPTED}`"
)
_COPY_AGAIN = "copy the line again from another host, or remove it"


@dataclass(frozen=True, slots=True)
class Key:
    """One key of the space."""

    role: str
    secret: bytes = field(repr=False)
    encrypts: bool = False

    @property
    def entry(self) -> tuple[str, bytes, bool]:
        """The key as gossip takes it."""
        return self.role, self.secret, self.encrypts


def is_encrypting(keys: Iterable[Key]) -> bool:
    """Return whether a factory with these keys encrypts what it sends."""
    return next((key.encrypts for key in keys if key.role == "member"), False)


def format_key(secret: bytes, role: str = "member", *, encrypts: bool = False) -> str:
    """Format a key as a line of the file, without a line feed.

    Raises:
        ValueError: the role is unknown, or the key does not have 32 bytes.
    """
    if role not in ROLES or len(secret) != KEY_BYTES:
        raise ValueError(
            f"expected a role ({' or '.join(ROLES)}) and {KEY_BYTES} bytes, got {role!r} and {len(secret)} "
            "bytes"
        )
    # An older release only reports the number of the line, so the line itself says what is wrong.
    mark = f" {ENCRYPTED}  # needs vacnet {ENCRYPTED_SINCE} or newer" if encrypts else ""
    return f"{role} {secret.hex()}{mark}"


def read_keys(
    file: SourceFile, *, for_factory: bool = True
) -> tuple[tuple[Key, ...], tuple[FileProblem, ...]]:
    """Return the keys in a file in their order, and the problems in other lines.

    If there is no member key, this is only a problem `for_factory`, because an observe key is enough to read.
    """
    if len(file.data) > FILE_BYTES_MAX:
        text = f"the file is over {FILE_BYTES_MAX} bytes, too big for a key file"
        remedy = f"expected one line per key: {_EXPECTED}"
        return (), (FileProblem("file.too-large", text, remedy, place=Place(file.name)),)
    keys: dict[bytes, Key] = {}
    problems: list[FileProblem] = []
    lines = decode_text(file.data, "replace").split("\n")
    for number, line in enumerate(lines, start=1):
        key = _parse_line(line)
        if isinstance(key, Key) and key.secret in keys:
            key = _duplicate(key, keys[key.secret])
        elif isinstance(key, Key) and len(keys) >= KEYS_MAX:
            text = f"the key is ignored, because the limit is {KEYS_MAX} per file"
            key = Problem("keys.too-many", text, "remove unused keys")
        if isinstance(key, Key):
            keys[key.secret] = key
        elif key:
            problems.append(FileProblem.at(Place(file.name, number), "", key, fatal=False))
    if not keys:
        del problems[1:]  # this is not a key file, and one problem is enough to say so
    if for_factory and not any(key.role == "member" for key in keys.values()):
        text = "the file has no member key, which a factory needs to communicate with other factories"
        remedy = (
            "copy one from another host or, if this is the first host, make one with "
            f"`vacnet key new | vacnet key add - --file {quote(file.name)}`"
        )
        problems.append(FileProblem("keys.no-member", text, remedy, place=Place(file.name)))
    elif for_factory and not is_encrypting(keys.values()):
        problems += _damaged_encrypted_key(file.name, lines)
    return tuple(keys.values()), tuple(problems)


def _damaged_encrypted_key(name: str, lines: Iterable[str]) -> list[FileProblem]:
    """Return a fatal problem if an invalid line was meant to be the key that sends, and to encrypt."""
    for number, line in enumerate(lines, start=1):
        key = _parse_line(line)
        if isinstance(key, Key) and key.role == "member":
            break
        if isinstance(key, Problem) and _MEANT_TO_ENCRYPT.match(line):
            text = "the key file is not used, because skipping this line would turn encryption off"
            remedy = "fix the line or, to stop encrypting, remove it"
            return [FileProblem("keys.damaged-encrypted", text, remedy, place=Place(name, number))]
    return []


def _duplicate(key: Key, above: Key) -> Problem:
    text = "this key is already listed above"
    remedy = "remove this line, or replace the key with one from `vacnet key new`"
    if key.encrypts != above.encrypts:
        text += f", but {'with' if above.encrypts else 'without'} `{ENCRYPTED}`"
        remedy = "keep the line that your other hosts have, and remove the other one"
    return Problem("keys.duplicate", text, remedy)


def _parse_line(line: str) -> Key | Problem | None:
    """Parse a line; None if there is nothing on it. Problems never quote the line."""
    words = line.partition("#")[0].split()
    if not words:
        return None
    if len(words) == 1 or words[0] not in ROLES or words[2:] not in ([], [ENCRYPTED]):
        return Problem("keys.invalid-line", f"the line is not {_EXPECTED}", _COPY_AGAIN)
    role, digits, *mark = words
    if len(digits) != 2 * KEY_BYTES or not _HEX.fullmatch(digits):
        text = f"the key ({len(digits)} characters) is not {2 * KEY_BYTES} hexadecimal digits"
        return Problem("keys.invalid-key", text, _COPY_AGAIN)
    secret = bytes.fromhex(digits)
    if len(set(secret)) == 1:
        text = "the key repeats a single byte, so it is an example, not a secret"
        remedy = f"run `vacnet key new --role {role}` once, and use the new key on all hosts instead"
        return Problem("keys.example", text, remedy)
    return Key(role, secret, bool(mark))


# --- edits ------------------------------------------------------------------------------------------


def add_key(text: str, secret: bytes, role: str, *, encrypts: bool = False) -> str:
    """Add a key at the end of the file's text, unless it is already there.

    Raises:
        EditError: there are too many keys, or the key is there with another use.
    """
    added = format_key(secret, role, encrypts=encrypts)
    lines, keys = _parse_file(text)
    if any(key.secret == secret and key.encrypts != encrypts for key in keys.values()):
        raise EditError(
            "keys.other-use",
            f"it already has this key {'without' if encrypts else 'with'} `{ENCRYPTED}`",
            "if that line was damaged, correct it by hand; to turn encryption on or off, create a new key",
        )
    if secret in {key.secret for key in keys.values()}:
        return text
    if len(keys) >= KEYS_MAX:
        raise EditError(
            "keys.too-many", f"it already has the maximum of {KEYS_MAX} keys", "remove an unused key first"
        )
    return "".join([*lines, f"{added}\n"])


def use_key(text: str, secret: bytes) -> str:
    """Move a member key to the top of the file's text, so that it is used to send.

    Raises:
        EditError: the key is not in the file, or not a member key.
    """
    lines, keys = _parse_file(text)
    at = _line_number(keys, secret)
    if keys[at].role != "member":
        raise EditError("keys.observe-only", "an observe key cannot be used to send", "choose a member key")
    first = next(number for number, key in keys.items() if key.role == "member")
    lines.insert(first, lines.pop(at))
    return "".join(lines)


def drop_key(text: str, secret: bytes) -> str:
    """Remove a key from the file's text.

    Raises:
        EditError: the key is not in the file, or is the only member key.
    """
    lines, keys = _parse_file(text)
    at = _line_number(keys, secret)
    if [number for number, key in keys.items() if key.role == "member"] == [at]:
        raise EditError(
            "keys.last-member",
            "the only member key cannot be dropped, because a factory needs one to communicate with other "
            "factories",
            "add another member key first",
        )
    del lines[at]
    return "".join(lines)


def _parse_file(text: str) -> tuple[list[str], dict[int, Key]]:
    """Return the lines, including line feeds, and the valid keys by the index of their line."""
    lines = [f"{line}\n" for line in text.removesuffix("\n").split("\n")] if text else []
    parsed = ((number, _parse_line(line)) for number, line in enumerate(lines))
    return lines, {number: key for number, key in parsed if isinstance(key, Key)}


def _line_number(keys: dict[int, Key], secret: bytes) -> int:
    for number, key in keys.items():
        if key.secret == secret:
            return number
    raise EditError("keys.not-found", "the key is not in the file")
