"""Makes a digest of the contents of a target's files. All functions block.

The digest depends on names, contents and whether files are executable, so files that are put back give the
digest that they had. A file is read again only if stat(2) shows a change.
"""

from __future__ import annotations

import hashlib
import os
import stat
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec

from vacnet.config.text import clean
from vacnet.factory.revisions.sources import Source, Sources
from vacnet.fetch.files import open_regular
from vacnet.host.shared_files import is_ignored, is_local
from vacnet.problems import ProblemError

FILES_MAX = 100_000
BLOCK_BYTES = 1 << 16
BLOCKS_MAX = 1024
"""Of a larger file, such as an image, only the size and so many evenly spread blocks count."""
RACY_SECONDS = 2.0
"""A file that has just changed may change again with the same time stamp, so it is read again next time."""


class UnreadableError(ProblemError):
    """The contents of a target's files are not known."""


class File(msgspec.Struct, frozen=True, gc=False):
    """A file or symbolic link."""

    name: str
    """The name of its source, and its path below that."""
    digest: bytes
    is_shared: bool
    changed_wall: float
    signature: int | None
    """A hash of what stat(2) says; None if that cannot be relied on yet."""


class Contents(msgspec.Struct, frozen=True):
    """A target's files at one moment. A short secret could be guessed from the digests."""

    files: Mapping[str, File] = {}
    """By path."""
    digest: bytes = b""
    shared_digest: bytes = b""
    """Only of the files that should be the same on all hosts."""

    def changed_since(self, before: Contents) -> list[str]:
        """Return the paths of the files that are new, edited or gone."""
        old, new = ({(path, file.digest) for path, file in one.files.items()} for one in (before, self))
        return sorted({path for path, _ in old ^ new})


class ContentsReader:
    """Reads the files of one `Sources` again and again, in one thread at a time."""

    def __init__(self, sources: Sources) -> None:
        self._sources = sources
        self._last = Contents()
        self._known: dict[str, File] = {}
        """By path. Of the last attempt, even if it failed: otherwise each attempt would read all files."""
        self.changed_wall = 0.0
        """The newest time stamp that the last attempt saw, including those of folders and links."""

    def read(self) -> Contents:
        """Return the present contents, or raise `UnreadableError`."""
        try:
            files = self._read_files()
        except OSError as error:
            text = f"{clean(str(error.filename or 'a file'))} cannot be read ({error.strerror})"
            raise UnreadableError(
                "files.unreadable", text, "make it readable by the factory's user"
            ) from None
        except ValueError:
            text = "a file name contains a zero byte"
            raise UnreadableError("file.bad-name", text, "correct it") from None
        self._check_complete(files)
        if files != self._last.files or not self._last.digest:
            shared = [file for file in files.values() if file.is_shared]
            self._last = Contents(files, _digest_of_all(list(files.values())), _digest_of_all(shared))
        return self._last

    def still_has(self, contents: Contents) -> bool:
        """Return whether `read` would return these contents again. Another thread may be reading."""
        twin = ContentsReader(self._sources)
        twin._last = contents
        twin._known = self._known
        try:
            return twin.read() is contents
        except UnreadableError:
            return False

    def _read_files(self) -> dict[str, File]:
        files: dict[str, File] = {}
        self.changed_wall = 0.0
        try:
            self._add_files(files)
        finally:
            self._known = files
        return files

    def _add_files(self, files: dict[str, File]) -> None:
        visited: set[tuple[int, int]] = set()
        renewed = None
        for source in self._sources.places:
            for path, status in self._walk(source, visited):
                if renewed is None:  # only now, because many targets have no files
                    renewed = {*self._sources.renewed, *_linked(self._sources)}
                if path not in files and path not in renewed:
                    files[path] = self._read_file(path, status, source)
                if len(files) > FILES_MAX:
                    text = f"{source.path} has more than {FILES_MAX:,} files"
                    raise UnreadableError("files.too-many", text, "move some files out of that directory")

    def _walk(self, source: Source, visited: set[tuple[int, int]]) -> Iterator[tuple[str, os.stat_result]]:
        ahead = [source.path]
        while ahead:
            path = ahead.pop()
            try:
                status = self._stat(path, is_named=path == source.path)
                link = os.lstat(path) if path == source.path else status
                self.changed_wall = max(self.changed_wall, status.st_ctime, link.st_ctime)
                if not stat.S_ISDIR(status.st_mode) or source.is_image:
                    yield path, status
                elif (status.st_dev, status.st_ino) not in visited:  # links may form a loop
                    visited.add((status.st_dev, status.st_ino))
                    names = sorted(os.listdir(path))  # noqa: PTH208 (faster)
                    ahead += (f"{path}/{name}" for name in names if not is_ignored(name))
            except (FileNotFoundError, NotADirectoryError):
                continue

    def _stat(self, path: str, *, is_named: bool) -> os.stat_result:
        """Do not follow a link out of `files`: it may lead to data or logs."""
        status = os.stat(path, follow_symlinks=is_named)  # noqa: PTH116 (faster)
        if stat.S_ISLNK(status.st_mode) and os.path.exists(path):  # noqa: PTH110 (false for a loop too)
            site_files = os.path.realpath(self._sources.site_files)
            if os.path.realpath(path).startswith(f"{site_files}/"):
                return Path(path).stat()
        return status

    def _read_file(self, path: str, status: os.stat_result, source: Source) -> File:
        signature = hash((status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns))
        if (known := self._known.get(path)) and known.signature == signature:
            return known
        is_racy = abs(time.time() - status.st_ctime) < RACY_SECONDS
        return File(
            name=source.name + path.removeprefix(source.path),
            digest=_digest_of(path, status),
            is_shared=source.is_shared and not is_local(path.removeprefix(self._sources.site_files)),
            changed_wall=status.st_ctime,
            signature=None if is_racy else signature,
        )

    def _check_complete(self, files: Mapping[str, File]) -> None:
        needed = [(one.path,) for one in self._sources.places if one.is_needed]
        for paths in (*needed, *self._sources.variables):
            if not any(path in files or path in self._sources.renewed for path in paths):
                raise UnreadableError("files.missing", f"there is no file {paths[0]}", "create it")


def _linked(sources: Sources) -> Iterator[str]:
    """Yield the files that credentials link to, by the paths under which a walk finds them."""
    for link in filter(os.path.islink, sources.renewed):
        for place in sources.places:
            real = os.path.realpath(link)
            folder = os.path.realpath(place.path)
            if real.startswith(f"{folder}/"):
                yield place.path + real.removeprefix(folder)


def _digest_of(path: str, status: os.stat_result) -> bytes:
    digest = hashlib.blake2b(bytes([stat.S_IFMT(status.st_mode) >> 12]), digest_size=16)
    if stat.S_ISLNK(status.st_mode):
        digest.update(bytes(Path(path).readlink()))
    elif stat.S_ISREG(status.st_mode):
        size = status.st_size
        digest.update(f"{bool(status.st_mode & 0o111)} {size} ".encode())
        with open_regular(Path(path)) as file:
            for start in (*range(0, size, max(BLOCK_BYTES, size // BLOCKS_MAX)), max(0, size - BLOCK_BYTES)):
                digest.update(os.pread(file.fileno(), BLOCK_BYTES, start))
    return digest.digest()


def _digest_of_all(files: list[File]) -> bytes:
    entries = sorted(os.fsencode(file.name) + b"\0" + file.digest for file in files)
    return hashlib.blake2b(b"".join(entries), digest_size=16).digest()
