"""Finds the credentials for a registry in a config.json, or in a program that it names, as Docker does.

The file is read for each pull, so changes do not need a restart. Error messages contain the name of the file
but never its content.

Sources: cli/config/configfile/file.go in github.com/docker/cli; docker-credential-helpers, "Usage", for
programs that read a registry from standard input and print `Username` and `Secret`.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from base64 import b64decode
from collections.abc import Mapping
from pathlib import Path
from shlex import quote
from typing import Any

from vacnet.config.text import decode_text
from vacnet.drivers.base import shorten
from vacnet.drivers.docker.client import json_object
from vacnet.machines.driver import UnavailableError

DEFAULT_REGISTRY = "docker.io"
HELPER = "docker-credential-"
HELPER_SECONDS = 20.0
"""How long to wait for the program. Some query a server, but one that prompts a person would never end."""
FILE_BYTES_MAX = 1 << 20
_HUB = "https://index.docker.io/v1/"
"""The name of Docker's own registry in these files."""
_TOKEN_USER = "<token>"  # noqa: S105 (the user name if the secret is a token)
_NONE_FOUND = "credentials not found"
"""The output of a program that has no credentials for a registry."""
_SECTIONS = frozenset({"auths", "credhelpers", "credsstore"})
_FIELDS = ("username", "password", "identitytoken", "registrytoken")

Credentials = dict[str, Any]
"""Credentials in the format of the Engine API; empty if there are none."""


def credentials_for(registry: str, auth_file: str) -> Credentials:
    """Return a registry's credentials from `auth_file`, or else from the factory user's own file. Blocks.

    Raises:
        UnavailableError: the file, or the program that it names, cannot be used.
    """
    own = Path(os.environ.get("DOCKER_CONFIG") or Path("~/.docker").expanduser(), "config.json")
    if not auth_file and not os.access(own, os.R_OK):
        return {}
    source = f"auth_file {auth_file} in [runtimes.docker]" if auth_file else str(own)
    config = _read(auth_file or str(own), source)
    key = _key(registry)
    helper = json_object(config, "credhelpers").get(key, config.get("credsstore"))
    found = _from_helper(str(helper), key, source) if helper else {}
    return found or _from_file(config, key, source)


def plain_login(registry: str, auth_file: str) -> dict[str, str]:
    """Return a registry's `username` and `password` if the file has them in place of `auth`. Blocks."""
    try:
        entry = _entry(_read(auth_file, auth_file), _key(registry))
    except UnavailableError:  # the program that pulls reads the file too, and says what is wrong
        return {}
    login = {field: str(entry.get(field) or "") for field in ("username", "password")}
    is_usable = all(value and value.isprintable() for value in login.values())
    return login if is_usable and not entry.get("auth") else {}


def _key(registry: str) -> str:
    return _HUB if _entry_registry(registry) == DEFAULT_REGISTRY else registry


def _read(file: str, source: str) -> Mapping[str, object]:
    expected = "expected a file that the factory can read, in Docker's config.json format"
    try:
        with open(file, "rb") as opened:  # noqa: PTH123 (a setting is a string)
            config = json.loads(decode_text(opened.read(FILE_BYTES_MAX)).strip() or "{}")
    except OSError as error:
        text = f"{source} cannot be read ({error.strerror})"
        raise UnavailableError("auth-file.unreadable", text, expected) from error
    except ValueError as error:
        where = f" (line {error.lineno})" if isinstance(error, json.JSONDecodeError) else ""
        raise UnavailableError("auth-file.not-json", f"{source} is not valid JSON{where}", expected) from None
    if not isinstance(config, dict):
        raise UnavailableError("auth-file.not-object", f"{source} does not contain a JSON object", expected)
    return _lower_keys(config)


def _lower_keys(fields: Mapping[str, object]) -> Mapping[str, object]:
    """Docker ignores case in the names of fields."""
    return {name.lower(): value for name, value in fields.items()}


def _entry(config: Mapping[str, object], key: str) -> Mapping[str, object]:
    # In the oldest format, the whole file consists of credentials, without sections.
    auths = json_object(config, "auths") if _SECTIONS & config.keys() else config
    registry = _entry_registry(key)
    similar = (address for address in auths if _entry_registry(address) == registry)
    return _lower_keys(json_object(auths, key if key in auths else next(similar, key)))


def _from_file(config: Mapping[str, object], key: str, source: str) -> Credentials:
    entry = _entry(config, key)
    registry = _entry_registry(key)
    found = {field: str(entry[field]) for field in _FIELDS if entry.get(field)}
    if entry.get("auth"):
        found |= _decode_auth(str(entry["auth"]), registry, source)
    return {**found, "serveraddress": registry} if found else {}


def _decode_auth(auth: str, registry: str, source: str) -> Credentials:
    unwrapped = "".join(auth.splitlines())  # `base64` wraps long passwords
    try:
        user, colon, password = b64decode(unwrapped, validate=True).decode().partition(":")
    except ValueError:
        user = ""
        colon = ""
        password = ""
    if not colon:
        raise UnavailableError(
            "auth-file.bad-entry",
            f"the `auth` entry for {registry} in {source} does not contain a user name and password",
            "expected the output of `printf %s 'USER:PASSWORD' | base64 -w0`",
        )
    return {"username": user, "password": password}


def _from_helper(helper: str, key: str, source: str) -> Credentials:
    program = shutil.which(HELPER + helper)
    if program is None:
        raise UnavailableError(
            "auth-file.no-helper",
            f"{source} says to get the credentials for {key} from {HELPER}{helper}, which is not in the "
            "factory's PATH",
            "install it, or set auth_file in [runtimes.docker] to a file that contains the credentials",
        )
    try:
        ran = subprocess.run(  # noqa: S603 (an admin's own program)
            [program, "get"], input=key.encode(), capture_output=True, timeout=HELPER_SECONDS, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        why = (
            str(error.strerror) if isinstance(error, OSError) else f"no response within {HELPER_SECONDS:g} s"
        )
        raise _no_credentials(program, key, why) from None
    output = ran.stdout.decode(errors="replace")
    if ran.returncode and _NONE_FOUND in output:
        return {}
    if ran.returncode:
        why = shorten(output) or f"exit code {ran.returncode}"
        raise _no_credentials(program, key, why)
    try:
        given = json.loads(output)
        user, secret = str(given["Username"]), str(given["Secret"])
    except (ValueError, KeyError, TypeError):
        raise _no_credentials(program, key, "its output lacks Username or Secret") from None
    if user == _TOKEN_USER:
        return {"identitytoken": secret}
    return {"username": user, "password": secret, "serveraddress": key} if user or secret else {}


def _no_credentials(program: str, key: str, why: str) -> UnavailableError:
    remedy = f"run `echo {key} | {quote(program)} get` as the factory's user to see what is wrong"
    text = f"{program} did not provide credentials for {key}: {why}"
    return UnavailableError("auth-file.helper-failed", text, remedy)


def _entry_registry(address: str) -> str:
    """Return the registry of an entry. Old entries are complete URLs."""
    host = address.removeprefix("https://").removeprefix("http://").partition("/")[0]
    return DEFAULT_REGISTRY if host == f"index.{DEFAULT_REGISTRY}" else host
