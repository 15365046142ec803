"""Which files in `conf.d` and `files` all hosts share, and which belong to one host.

Paths are relative to the settings directory, such as `files/app/run.sh`. `vacnet config push` sends this
module to hosts with other releases, so it imports only the standard library and msgspec.
"""

from __future__ import annotations

import os
import re
import stat
import tomllib
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

FOLDERS = ("conf.d", "files")
SETTINGS_BYTES_MAX = 1 << 20
LINKS_MAX = 40
"""Linux follows no more for one path."""

_IGNORED = re.compile(r"/(__pycache__|\.git|\.[^/]+\.sw[a-p]|[^/]+~|#[^/]+#|\.#[^/]+|\.nfs[0-9a-f]{8,})/")
_LOCAL = re.compile(r"[^/]\.local(\.toml[^/]*)?/|(^|/)x509(cert|key)\.pem/")
_X509_NAMES = frozenset({"x509cert.pem", "x509key.pem"})
_OWN_FILE_OPTIONS = ("user_data_proxy_cert", "user_data_proxy_key", "token_file", "key_file", "peers_file")


def is_ignored(path: str) -> bool:
    """Return whether a file is, or is in, something that Python, git or an editor leaves behind."""
    return bool(_IGNORED.search(f"/{path}/"))


def is_local(path: str) -> bool:
    """Return whether a file's name, or that of a directory above it, says that it belongs to one host."""
    return bool(_LOCAL.search(f"{path}/"))


def lineage(path: str) -> Iterator[str]:
    """Yield a path and each directory above it."""
    while path:
        yield path
        path = path.rpartition("/")[0]


class Ownership(msgspec.Struct, frozen=True):
    """What a host's settings say about who owns which file."""

    own_files: frozenset[str]
    """X.509 credentials, tokens and keys that options name, and what these link to."""
    own_folders: frozenset[str]
    """The folders of targets and pipes in `vacnet.toml` and `conf.d/*.local.toml`."""
    shared_folders: frozenset[str]
    """The folders of the other targets and pipes. A folder that is in both sets is shared."""
    pushed: frozenset[str] = frozenset()
    """Paths that a push has. They are shared also in one of `own_folders`."""

    def is_own(self, path: str) -> bool:
        """Return whether a path belongs to this host."""
        if is_local(path) or not self.own_files.isdisjoint(lineage(path)):
            return True
        return path not in self.pushed and any(
            one in self.own_folders and one not in self.shared_folders for one in lineage(path)
        )

    def is_shared(self, path: str) -> bool:
        """Return whether a push from this host would send a path."""
        return path.partition("/")[0] in FOLDERS and not is_ignored(path) and not self.is_own(path)


def read_ownership(
    config: Path,
    own_files: Iterable[str] = (),
    own_folders: Iterable[str] = (),
    installed_in: Path | None = None,
) -> Ownership:
    """Read the settings in a directory; `own_files` and `own_folders` are what they named earlier.

    The paths in a checkout's settings begin with the directory of the hosts, which is `installed_in`.
    """

    def inside(value: object) -> Iterator[str]:
        if installed_in and isinstance(value, str) and Path(value).is_relative_to(installed_in):
            value = str(config.absolute() / Path(value).relative_to(installed_in))
        return _inside(config, value)

    credentials: list[object] = [*_x509_files(config)]
    own = set(own_folders)
    shared = set[str]()
    more = config / "conf.d"
    # A file that is disabled, such as NAME.local.toml.off, still says what is this host's own.
    for path in (config / "vacnet.toml", *more.glob("*.toml"), *more.glob("*.local.toml?*")):
        settings = _read_toml(path)
        targets = [*_tables(settings.get("targets")).items(), *_tables(settings.get("pipes")).items()]
        for section in (*_tables(settings).values(), *(target for _, target in targets)):
            credentials += (section.get(option) for option in _OWN_FILE_OPTIONS)
        folders = own if path.parent == config or is_local(path.name) else shared
        for name, target in targets:
            folders.update((f"files/{name}", *inside(target.get("files_directory"))))
    files = frozenset(own_files).union(*map(inside, credentials))
    return Ownership(files, frozenset(own), frozenset(one for folder in shared for one in lineage(folder)))


def own_settings(config: Path) -> list[dict[str, Any]]:
    """Return the parsed settings files that belong to this host."""
    return [_read_toml(path) for path in (config / "vacnet.toml", *(config / "conf.d").glob("*.local.toml"))]


def _x509_files(config: Path) -> Iterator[str]:
    """Yield the credentials that have the default names. A target looks for them above its folder."""
    for directory, folders, names in os.walk(config.absolute() / "files"):
        folders[:] = (name for name in folders if not is_ignored(name))
        yield from (f"{directory}/{name}" for name in _X509_NAMES.intersection(names))


def _read_toml(path: Path) -> dict[str, Any]:
    """Return nothing for a file that cannot be read; whoever checks the settings reports it."""
    with suppress(OSError, ValueError, RecursionError):
        status = path.stat()
        if stat.S_ISREG(status.st_mode) and status.st_size <= SETTINGS_BYTES_MAX:
            return tomllib.loads(path.read_text(encoding="utf-8-sig"))
    return {}


def _tables(table: object) -> dict[str, dict[str, Any]]:
    items = table.items() if isinstance(table, dict) else ()
    return {name: value for name, value in items if isinstance(value, dict)}


def _inside(config: Path, value: object) -> Iterator[str]:
    """Yield an option's absolute path and each that it links to, if they are below `conf.d` or `files`."""
    if not isinstance(value, str) or not value.startswith("/") or "\0" in value:
        return
    path = Path(value)
    for _ in range(LINKS_MAX):
        path = Path(os.path.normpath(Path(os.path.realpath(path.parent), path.name)))
        for folder in FOLDERS:
            if str(path).startswith(above := os.path.realpath(config / folder) + "/"):
                yield f"{folder}/{str(path).removeprefix(above)}"
        try:
            path = path.parent / path.readlink()
        except OSError:  # it is no link
            return


def walk(config: Path, skip: Callable[[str], bool] = is_ignored) -> Iterator[tuple[str, os.stat_result]]:
    """Yield `conf.d`, `files` and all in them, parents first. Only these two may be reached through a link.

    Raises:
        OSError: a directory cannot be read. What vanishes meanwhile is left out.
    """
    ahead = list(reversed(FOLDERS))
    while ahead:
        path = ahead.pop()
        try:  # pathlib would take three times as long
            status = os.stat(whole := f"{config}/{path}", follow_symlinks=path in FOLDERS)  # noqa: PTH116
            names = os.listdir(whole) if stat.S_ISDIR(status.st_mode) else []  # noqa: PTH208
        except (FileNotFoundError, NotADirectoryError):
            continue
        yield path, status
        ahead += (inner for name in sorted(names, reverse=True) if not skip(inner := f"{path}/{name}"))
