"""Gets the contents of files from the hosts that have them, each only once."""

from __future__ import annotations

import hashlib
import os
import tempfile
import threading
from collections import deque
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from vacnet.command_errors import CommandError
from vacnet.config.text import clean
from vacnet.host.pushes import CURRENT
from vacnet.site.push.destination import Destination
from vacnet.site.push.far.messages import PIECE_BYTES, Read, Tree, decode, digest_of, encode

FILES_AT_ONCE = 500


class Contents:
    """Files and trees by their digest. `close` it after use."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115 (see close)
        """It has no name, so no secret is left behind if the command is killed."""
        self._spans: dict[str, tuple[int, int]] = {}
        self._sources: dict[str, tuple[Destination, str]] = {}
        self._trees: dict[str, Tree] = {}
        self._turn = threading.Lock()

    def close(self) -> None:
        self._file.close()

    def add_tree(self, tree: Tree, host: Destination) -> str:
        """Note a tree whose files are known already or in force on a host, and return its digest."""
        for path, entry in tree.paths.items():
            if entry.kind == "file":
                self._sources.setdefault(entry.content, (host, path))
        self._trees[digest := digest_of(tree)] = tree
        return digest

    def add_file(self, path: Path) -> str:
        """Copy a file of this computer, and return its digest."""
        found = hashlib.sha256()
        start = self._file.tell()
        with path.open("rb") as file:
            while piece := file.read(PIECE_BYTES):
                found.update(piece)
                self._append(piece)
        self._spans[found.hexdigest()] = start, self._file.tell()
        return found.hexdigest()

    def stored_tree(self, digest: str, host: Destination) -> Tree:
        """Return a tree from the history of a host, which has copies of its files too."""
        if digest not in self._trees:
            self._sources.setdefault(digest, (host, ""))
            try:
                self._trees[digest] = decode(self.read(digest), Tree)
            except ValueError as error:
                raise host.bad_answer() from error
            for one in self._trees[digest].contents():
                self._sources.setdefault(one, (host, ""))
        return self._trees[digest]

    def read(self, digest: str) -> bytes:
        return b"".join(piece for _, piece in self.pieces([digest]))

    def pieces(self, digests: Collection[str]) -> Iterator[tuple[str, bytes]]:
        """Yield at least one piece for each digest."""
        with self._turn:
            self._fetch([digest for digest in digests if digest not in self._spans])
        for digest in digests:
            start, end = self._spans[digest]
            for offset in range(start, max(end, start + 1), PIECE_BYTES):
                yield digest, os.pread(self._file.fileno(), min(PIECE_BYTES, end - offset), offset)

    def _fetch(self, digests: Iterable[str]) -> None:
        by_host: dict[Destination, deque[tuple[str, str]]] = {}
        for digest in digests:
            if digest in self._sources:
                host, path = self._sources[digest]
                by_host.setdefault(host, deque()).append((digest, path))
            else:
                start = self._file.tell()
                self._spans[digest] = start, start + self._append(encode(self._trees[digest]))
        for host, files in by_host.items():
            self._fetch_from(host, files)

    def _fetch_from(self, host: Destination, files: deque[tuple[str, str]]) -> None:
        found = hashlib.sha256()
        size = 0
        while files:
            asked = tuple(islice(files, FILES_AT_ONCE))
            if not 0 < len(pieces := host.ask(Read(asked, size)).pieces) <= len(asked):
                raise host.bad_answer()
            for piece in pieces:
                found.update(piece)
                size += self._append(piece)
                if len(piece) < PIECE_BYTES:
                    digest, path = files.popleft()
                    if found.hexdigest() != digest:
                        raise _changed(host, digest, path)
                    self._spans[digest] = self._file.tell() - size, self._file.tell()
                    found = hashlib.sha256()
                    size = 0

    def _append(self, data: bytes) -> int:
        with suppress(OSError):
            if self._file.write(data) == len(data):
                return len(data)
        text = f"{tempfile.gettempdir()} is full on the host that you are pushing from"
        raise CommandError("push.disk-full", text, "free some disk space, or set TMPDIR")


def _changed(host: Destination, digest: str, path: str) -> CommandError:
    if path:
        return CommandError(
            "push.changed", f"{clean(path)} on {host.name} was changed during the push", "push again"
        )
    text = f"the copy {digest} in {CURRENT} on {host.name} is damaged"
    return CommandError("push.changed", text, "push from another host")
