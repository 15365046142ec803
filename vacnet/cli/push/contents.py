"""Gets the contents of files from the hosts that have them, each only once."""

from __future__ import annotations

import hashlib
import os
import tempfile
import threading
from collections.abc import Iterator

from vacnet.cli.errors import CommandError
from vacnet.cli.push.destination import Destination
from vacnet.cli.push.far.messages import PIECE_BYTES, Read, Tree, decode, digest_of, encode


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
        """Note a tree whose files are in force on a host, and return its digest."""
        for path, entry in tree.paths.items():
            if entry.kind == "file":
                self._sources.setdefault(entry.content, (host, path))
        self._trees[digest := digest_of(tree)] = tree
        return digest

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
        return b"".join(self.pieces(digest))

    def pieces(self, digest: str) -> Iterator[bytes]:
        """Yield at least one piece."""
        with self._turn:
            if digest not in self._spans:
                start = self._file.seek(0, os.SEEK_END)
                self._spans[digest] = start, start + sum(map(self._append, self._fetch(digest)))
        start, end = self._spans[digest]
        for offset in range(start, max(end, start + 1), PIECE_BYTES):
            yield os.pread(self._file.fileno(), min(PIECE_BYTES, end - offset), offset)

    def _append(self, data: bytes) -> int:
        if self._file.write(data) != len(data):
            text = f"{tempfile.gettempdir()} on this host is full"
            raise CommandError("push.disk-full", text, "make room, or set TMPDIR")
        return len(data)

    def _fetch(self, digest: str) -> Iterator[bytes]:
        if digest not in self._sources:
            yield encode(self._trees[digest])
            return
        (host, path), found, offset = self._sources[digest], hashlib.sha256(), 0
        while True:
            found.update(data := host.ask(Read(digest, offset, path)).data)
            yield data
            offset += len(data)
            if len(data) < PIECE_BYTES:
                break
        if found.hexdigest() != digest:
            text = f"{path} was changed during the push" if path else f"the stored copy {digest} is damaged"
            raise CommandError("push.changed", f"on {host.name}, {text}", "push again" if path else "")
