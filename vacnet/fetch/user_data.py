"""Gets user_data templates, and the files that user_data options name.

A name without a leading ``/`` is relative to the target's `files_directory`, and neither ``..`` nor symbolic
links can lead out of it. Local files are read each time and never copied to the cache, because some contain
keys.

Web pages are refused: some servers send them with status 200 when they require a login or are under
maintenance. Empty templates are refused as well; copying to a full disk creates such files. A virtual machine
would accept either and do nothing, and its age would then be taken as proof of work.
"""

from __future__ import annotations

import errno
import re
from codecs import BOM_UTF8
from collections.abc import Callable
from pathlib import Path

from vacnet.config.model import Target
from vacnet.config.text import normalize_user_data
from vacnet.fetch.credentials import CredentialSource
from vacnet.fetch.fetcher import FetchedFile, Fetcher
from vacnet.fetch.http import Guard, parse_url, read_file, redact_url
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import Template
from vacnet.problems import Problem

CACHE_SECONDS = 10.0
"""Machines that start within this time share one request."""
LIMIT = "user_data_bytes_max"
_WEB_PAGE = re.compile(
    rb"\s*(<\?xml[^>]*>\s*|<!--.{0,1000}?-->\s*)*<(!doctype\s+)?html\b", re.IGNORECASE | re.DOTALL
)
_BLANK = b" \t\r\n\0"
"""After a power failure, a file may have the right length but contain only zeros."""
EMPTY = Problem(
    "user-data.empty", "the file is empty, perhaps because of a full disk or a power cut", "recreate the file"
)


class UserDataSource(CredentialSource):
    """Gets templates, files and credentials for machines. Implements `machines.spec.Sources`."""

    def __init__(self, fetcher: Fetcher, current: Callable[[Target], Target] = lambda target: target) -> None:
        """`fetcher` gets what is not on this host; `current` is as for `CredentialSource`."""
        super().__init__(fetcher.files, current)
        self._fetcher = fetcher

    async def template(self, target: Target) -> Template:
        """Get the target's `user_data` before substitution, and its address.

        Raises:
            UnavailableError: it cannot be fetched or read, or is not valid.
        """
        body = await self._read(target, "user_data", target.user_data, guard_for(target, "user_data"))
        if not body.strip(_BLANK):
            where = redact_url(target.user_data)
            raise UnavailableError(EMPTY.about(f"{target.name}'s user_data is unavailable: {where}"))
        return Template(body, target.user_data)

    async def file(self, target: Target, name: str) -> bytes:
        """Get the file that a `user_data_file_XXX` option names; `name` is the option's value.

        Raises:
            UnavailableError: it cannot be fetched or read, or is not valid.
        """
        return await self._read(target, "user_data file", name)

    async def fetch_again(self, target: Target) -> None:
        """Ask the server of a target's `user_data` for the newest; raise UnavailableError if that fails."""
        if not is_local(target.user_data):
            fetched = await self._get(target.user_data, guard_for(target, "user_data"), 0.0)
            if fetched.stale:
                raise UnavailableError(fetched.stale)

    async def _get(self, url: str, guard: Guard, cache_seconds: float) -> FetchedFile:
        return await self._fetcher.get(
            url,
            bytes_max=self._fetcher.settings.user_data_bytes_max,
            cache_seconds=cache_seconds,
            kind="user_data",
            limit=LIMIT,
            check=_refuse_web_page,
            guard=guard,
        )

    async def _read(self, target: Target, what: str, name: str, guard: Guard = Guard.NONE) -> bytes:
        bytes_max = self._fetcher.settings.user_data_bytes_max
        try:
            if is_local(name):
                place = name if name.startswith(("/", "file://")) else f"{target.files_directory}/{name}"
                return await self._fetcher.files.run(place, lambda: read_local(target, name, bytes_max))
            return normalize_user_data((await self._get(name, guard, CACHE_SECONDS)).body)
        except UnavailableError as error:
            raise UnavailableError(error.problem.about(f"{target.name}'s {what} is unavailable")) from None


def _refuse_web_page(body: bytes) -> None:
    if _WEB_PAGE.match(body.removeprefix(BOM_UTF8)):
        raise UnavailableError(
            "user-data.web-page",
            "the content is a web page, perhaps a login or error page",
            "check the address or file",
        )


def guard_for(target: Target, option: str) -> Guard:
    """Return the guard for the address in one of a target's options."""
    return Guard.ALL if option in target.from_outside else Guard.NONE


def is_local(name: str) -> bool:
    """Whether a name refers to a file on this host."""
    return not name.startswith(("http://", "https://"))


def read_local(target: Target, name: str, bytes_max: int) -> bytes:
    """Read a local file of at most `bytes_max` bytes, and normalise its encoding and line ends for machines.

    Raises:
        UnavailableError: the name is invalid, or the file cannot be read.
    """
    path = local_path(target, name)
    try:
        body = read_file(path, bytes_max, LIMIT)
        _refuse_web_page(body)
    except UnavailableError as error:
        raise UnavailableError(error.problem.about(str(path))) from None
    return normalize_user_data(body)


def local_path(target: Target, name: str) -> Path:
    """Return the path of the file that a name refers to.

    Raises:
        UnavailableError: the name is invalid, or the file is outside `files_directory`.
    """
    if not name:
        raise UnavailableError("file.not-set", "no address or file is set", "set one in the target's section")
    if name.startswith(("/", "file://")):
        return parse_url(name).path or Path(name)
    if "://" in name or not target.files_directory:
        raise UnavailableError(
            "file.bad-name",
            f"{redact_url(name)} is neither an http(s) address nor the name of a file below files_directory",
            "correct it",
        )
    if _has_link_loop(Path(target.files_directory, name)):
        raise UnavailableError(
            "file.link-loop",
            f"{name!r} cannot be read, because symbolic links in its path form a loop",
            "correct these links",
        )
    base = Path(target.files_directory).resolve()
    try:
        path = (base / name).resolve()
    except (OSError, ValueError, RuntimeError):  # a zero byte, or a loop behind a missing folder
        raise UnavailableError("file.bad-name", f"{name!r} is not a file", "correct the name") from None
    if not path.is_relative_to(base):
        raise UnavailableError(
            "file.outside",
            f"{name!r} points to {path}, which is outside files_directory",
            f"put the file in {base}",
        )
    return path


def _has_link_loop(path: Path) -> bool:
    """Ask the kernel, because `Path.resolve` does not report loops since Python 3.13."""
    try:
        path.stat()
    except (OSError, ValueError) as error:
        return isinstance(error, OSError) and error.errno == errno.ELOOP
    return False
