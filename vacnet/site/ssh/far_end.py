"""The first program of a login: finds a factory's settings, gets the right to write them, and runs the next.

It is sent to hosts of any release, so it imports nothing of vacnet. Gossip may say where the settings are,
but this program decides: a member must not be able to have secrets written to a directory of its choice.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import stat
import sys
import tomllib
from contextlib import suppress
from pathlib import Path
from typing import Any

USUAL = Path("/etc/vacnet")
MAIN_FILE = "vacnet.toml"
UNFINISHED = ".unfinished"
"""A file beside the settings of a new host, until its factory has joined the space."""
CONFIRMED = "confirmed-hosts"
"""A file beside the settings."""
PORT = 8885
GREETING = "vacnet login 1"
STUB = "import sys; read = sys.stdin.buffer; exec(read.read(int(read.readline())))"
"""Runs a program from stdin, where its length comes first."""


class Factory:
    """What a directory's settings say. Files with errors are skipped, because a push may come to fix them."""

    def __init__(self, config: Path) -> None:
        """Read the settings, as far as this user may."""
        self.config = config
        self._tables = []
        files = (config / MAIN_FILE, *sorted(config.glob("conf.d/*.toml")))
        for path in files:
            with suppress(ValueError, RecursionError, FileNotFoundError, PermissionError):
                if stat.S_ISREG(path.stat().st_mode):
                    self._tables.append(tomllib.loads(path.read_text(encoding="utf-8-sig")))
        self.name = str(self.value("factory", "name") or os.uname().nodename).lower()
        self.key_file = config / str(self.value("space", "key_file") or "space.key")
        self.peers_file = config / str(self.value("space", "peers_file") or "peers.toml")
        self.is_readable = _may(os.R_OK, *files, config / "conf.d", self.key_file)

    def value(self, *keys: str) -> object:
        for table in reversed(self._tables):  # a later file overrides an earlier one
            found: object = table
            for key in keys:
                found = found.get(key) if isinstance(found, dict) else None
            if found is not None:
                return found
        return None

    def texts(self, *keys: str) -> list[str]:
        value = self.value(*keys)
        return [one for one in (value if isinstance(value, list) else [value]) if isinstance(one, str)]

    def is_wanted(self, wanted: dict[str, Any]) -> bool:
        if wanted["factory"]:
            return bool(self.name == wanted["factory"].lower())
        ports = re.findall(r"(?m):([0-9]{1,5})$", "\n".join(self.texts("space", "listen"))) or [PORT]
        return wanted["port"] in map(int, ports) if wanted["port"] else self.config == USUAL

    def fingerprints(self) -> list[str]:
        keys = re.findall(r"(?m)^\s*member\s+([0-9A-Fa-f]{64})\b", _text(self.key_file))
        return [fingerprint(bytes.fromhex(key)) for key in keys]

    def is_writable(self) -> bool:
        paths = (self.config, self.config / "conf.d", self.config / "files", self.key_file)
        return self.is_readable and _may(os.R_OK | os.W_OK, *paths)

    def excluded(self) -> list[str]:
        return [name.lower() for name in self.texts("space", "exclude")]

    def listens(self) -> list[str]:
        return self.texts("space", "listen") or ["0.0.0.0"]  # noqa: S104 (the default)

    def confirmed(self) -> str:
        return _text(self.config / CONFIRMED)


def _text(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8-sig", errors="replace")
    except FileNotFoundError:
        return ""


def _may(access: int, *paths: Path) -> bool:
    """Return whether this user has the access to each path that exists."""
    for path in paths:
        try:
            path.stat()
        except PermissionError:
            return False
        except OSError:
            continue
        if not os.access(path, access):
            return False
    return True


def fingerprint(secret: bytes) -> str:
    return hashlib.sha256(b"vacnet login" + secret).hexdigest()


def is_protected(config: Path) -> bool:
    """Return whether only root and the user who logged in can have made these settings."""
    owners = {0, os.getuid(), int(os.environ.get("SUDO_UID", "0"))}
    for path in (config / MAIN_FILE, config, *config.parents):
        found = path.lstat()
        is_open = found.st_mode & stat.S_IWOTH and not (
            path in config.parents and found.st_mode & stat.S_ISVTX
        )
        if found.st_uid not in owners or is_open:
            return False
    return True


def directories(wanted: dict[str, Any]) -> list[Path]:
    """Return those that may have settings: the usual ones, the admin's, and the one that gossip names."""
    if wanted["itself"]:
        return [Path(wanted["config"])]
    found = [USUAL, *sorted(USUAL.parent.glob(f"{USUAL.name}-*"))]
    for other in filter(None, (wanted["hint"], wanted["config"])):
        with suppress(FileNotFoundError, NotADirectoryError, ValueError, RuntimeError):
            if is_protected(real := Path(other).resolve()):
                found.append(real)
    return found


def examine(wanted: dict[str, Any]) -> dict[str, Any]:
    """Return what the admin's command needs to know; raise PermissionError if that takes root."""
    factories = []
    refusal = None
    for config in dict.fromkeys(directories(wanted)):
        try:
            (config / MAIN_FILE).stat()
            factories.append(Factory(config))
        except (FileNotFoundError, NotADirectoryError):
            continue
        except PermissionError as error:
            refusal = error
    factory = next((one for one in factories if wanted["itself"] or one.is_wanted(wanted)), None)
    if factory is None:
        if refusal or not all(one.is_readable for one in factories):
            raise refusal or PermissionError
        return {"others": [one.name for one in factories]}
    if os.geteuid() and not factory.is_writable():
        raise PermissionError
    found: dict[str, Any] = {
        "name": factory.name,
        "config": str(factory.config),
        "key_file": str(factory.key_file),
        "space": str(factory.value("space", "name") or ""),
        "fingerprints": factory.fingerprints(),
        "excluded": factory.excluded(),
        "is_unfinished": os.path.lexists(factory.config / UNFINISHED),
    }
    if wanted["with_lists"]:
        found["lists"] = {
            "peers_file": str(factory.peers_file),
            "peers": _text(factory.peers_file),
            "confirmed": factory.confirmed(),
            "listens": factory.listens(),
        }
    return {"found": found}


def say(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def main() -> None:
    vacnet = sys.argv[1]
    read = sys.stdin.buffer
    wanted = json.loads(read.readline())
    say(GREETING)
    try:
        answer = examine(wanted)
    except PermissionError:
        if not os.geteuid():
            raise
        say(json.dumps({"needs_sudo": True}))  # the other side then sends this program again
        try:
            os.execvp("sudo", ("sudo", "-n", "--", sys.executable, "-P", "-c", STUB, vacnet))  # noqa: S606, S607
        except OSError as error:
            sys.exit(f"sudo: {error.strerror}")
    say(json.dumps(answer))
    if length := read.readline():
        sys.argv = [vacnet, answer["found"]["config"]]
        module = sys.modules["__main__"] = type(sys)("__main__")
        exec(compile(read.read(int(length)), "<vacnet>", "exec", dont_inherit=True), vars(module))  # noqa: S102


if __name__ == "__main__":
    main()
