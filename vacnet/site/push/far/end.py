"""Answers the requests of a push, for one settings directory.

A lock is held only during a request, and what one request leaves for the next is on disk. So a push may log
in again between two requests, and one that waits for the admin blocks nobody.
"""

from __future__ import annotations

import errno
import os
import secrets
import shutil
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from vacnet.host.pushes import CONTENTS, CURRENT, HISTORY, PUSH_DIRECTORY, RECORD, read_push
from vacnet.host.shared_files import FOLDERS
from vacnet.problems import Problem, ProblemError
from vacnet.site.push.far.build import build
from vacnet.site.push.far.check import check_settings
from vacnet.site.push.far.compare import Comparison, shared_tree
from vacnet.site.push.far.entries import Entries, file_digest
from vacnet.site.push.far.layout import (
    BUILT_FROM,
    KEEP,
    ORDER,
    PASS_THROUGH,
    RETIRED,
    current_tree,
    last_push,
    locked,
    make_directory,
    sync,
    write_file,
)
from vacnet.site.push.far.messages import (
    LINE_BYTES_MAX,
    PIECE_BYTES,
    Begin,
    Compare,
    Discard,
    Judge,
    Look,
    Read,
    Reply,
    Request,
    Share,
    Stage,
    Switch,
    Write,
    decode,
    decode_request,
    encode,
)
from vacnet.site.push.far.old_trees import remove, remove_abandoned, remove_old
from vacnet.site.push.far.starts import check_starts
from vacnet.site.push.far.switch import exchange, finish, make_current, switch

OVERTAKEN = Problem(
    "push.overtaken",
    "another push or an edit changed the host's settings during this push",
    "push again to see what differs",
)


def tree_name(generation: int) -> str:
    return f"{generation}-{secrets.token_hex(6)}"


def serve() -> None:
    """Answer requests until stdin is closed. The first argument is the settings directory."""
    far_end = FarEnd(Path(sys.argv[1]))
    while (line := sys.stdin.buffer.readline(LINE_BYTES_MAX)).endswith(b"\n"):
        sys.stdout.buffer.write(encode(far_end.answer(decode_request(line))))
        sys.stdout.buffer.flush()


class FarEnd:
    """The side of a push that reads and changes a host's files."""

    def __init__(self, config: Path) -> None:
        self.config = config.absolute()
        self.entries = Entries(self.config)

    def answer(self, request: Request) -> Reply:
        try:
            with locked(self.config):
                return self._answer(request)
        except ProblemError as error:
            return Reply(problem=error.problem)
        except OSError as error:
            return Reply(problem=self._explain(error))

    def _answer(self, request: Request) -> Reply:
        if isinstance(request, Share):
            last = last_push(self.config)
            return Reply(tree=shared_tree(self.config, self.entries), history=last[1] if last else None)
        if isinstance(request, Look):
            return self._look()
        if isinstance(request, Judge):
            return self._judge(request)
        if isinstance(request, Compare):
            return Reply(survey=Comparison(self.config, self.entries, request).survey())
        if isinstance(request, Read):
            return Reply(pieces=tuple(self._read(request)))
        tree = self.config / PUSH_DIRECTORY / request.name
        try:
            return self._change(tree, request)
        except (ProblemError, OSError):
            with suppress(OSError):
                self._discard(tree)
            raise

    def _change(self, tree: Path, request: Begin | Write | Stage | Switch | Discard) -> Reply:
        match request:
            case Begin():
                return Reply(missing=self._begin(tree, request))
            case Discard():
                self._discard(tree)
            case _ if not os.path.lexists(tree / ORDER):  # a push that was faster has tidied up
                push = read_push(self.config)  # it is this one, if the host was reached under two names
                if not (isinstance(request, Switch) and push and push.id == request.push_id):
                    raise ProblemError(OVERTAKEN)
            case Write():
                for digest, data in request.pieces:
                    with (tree / CONTENTS / f"{digest}.part").open("ab") as file:
                        file.write(data)
            case Stage():
                return self._stage(tree, request)
            case Switch():
                return Reply(old_tree=self._switch(tree))
        return Reply()

    def _look(self) -> Reply:
        with suppress(ProblemError):  # the history is damaged
            if last := last_push(self.config):
                return Reply(push=last[0], history=last[1])
        return Reply(push=read_push(self.config))

    def _judge(self, request: Judge) -> Reply:
        if (last := last_push(self.config)) and last[0].id == request.push_id:
            (version, *earlier) = last[1].versions
            file = self.config / CURRENT / HISTORY
            history = replace(last[1], versions=(replace(version, has_failed=request.has_failed), *earlier))
            self._write(new := file.with_suffix(".new"), encode(history))
            new.rename(file)
        return Reply()

    def _read(self, request: Read) -> Iterator[bytes]:
        offset = request.offset
        size = 0
        for digest, path in request.files:
            with (self.config / (path or f"{CURRENT}/{CONTENTS}/{digest}")).open("rb") as file:
                file.seek(offset)
                yield (piece := file.read(PIECE_BYTES))
            offset = 0
            size = size + len(piece)
            if size >= PIECE_BYTES:
                return

    def _compare(self, order: Begin) -> Comparison:
        finish(self.config)
        comparison = Comparison(self.config, self.entries, order.wanted)
        if comparison.seen() != order.seen:
            raise ProblemError(OVERTAKEN)
        if problem := comparison.obstacle():
            raise ProblemError(problem)
        return comparison

    def _make_tree(self, tree: Path) -> None:
        for directory in (tree.parent, tree, tree / PUSH_DIRECTORY):
            make_directory(directory, PASS_THROUGH)
            self._hand_over(directory)

    def _hand_over(self, path: Path) -> None:
        """Let the owner of the settings make the next push, also if root makes this one."""
        if os.geteuid() == 0:
            self.entries.give(path)

    def _write(self, path: Path, data: bytes, mode: int = 0o600) -> None:
        write_file(path, data, mode)
        self._hand_over(path)

    def _begin(self, tree: Path, order: Begin) -> tuple[str, ...]:
        """Collect the contents that the host has already, and return the digests of the others."""
        comparison = self._compare(order)
        present = {entry.content: path for path, entry in comparison.now.items() if entry.kind == "file"}
        used = {comparison.wanted[path].content for path in comparison.differing if path in comparison.wanted}
        self._make_tree(tree)
        remove_abandoned(self.config)
        self._write(tree / ORDER, encode(order))
        make_directory(tree / CONTENTS, 0o700)
        self._hand_over(tree / CONTENTS)
        missing = []
        for digest in order.contents:
            stored = self.config / CURRENT / CONTENTS / digest
            if os.path.lexists(stored) and (digest not in used or file_digest(stored) == digest):
                os.link(stored, tree / CONTENTS / digest)
            elif digest in present:  # a copy, because an editor may write into the file
                shutil.copyfile(self.config / present[digest], tree / CONTENTS / f"{digest}.part")
            else:
                missing.append(digest)
        return tuple(missing)

    def _stage(self, tree: Path, request: Stage) -> Reply:
        order = decode((tree / ORDER).read_bytes(), Begin)
        comparison = self._compare(order)
        sync(*map(self._accept, list((tree / CONTENTS).glob("*.part"))), tree / CONTENTS)
        self._build(tree, order, comparison)
        warnings = self._check(tree, comparison.folders) if comparison.folders else ()
        if not request.asks_for_starts:
            return Reply(warnings=warnings)
        return Reply(warnings=warnings, starts=check_starts(self.config, tree, order, comparison.folders))

    def _check(self, tree: Path, folders: Sequence[str]) -> tuple[str, ...]:
        probes = [tree / CURRENT / folder for folder in FOLDERS]
        for _ in range(2):  # find out now whether the file system can do it
            exchange(*probes)
        return check_settings(self.config, tree, folders)

    def _accept(self, part: Path) -> Path:
        if file_digest(part) != part.stem:
            raise ProblemError(OVERTAKEN)
        part.chmod(0o600)
        self._hand_over(part)
        return part.rename(part.with_suffix(""))

    def _build(self, tree: Path, order: Begin, comparison: Comparison) -> None:
        build(tree, comparison, self.entries)
        self._write(tree / HISTORY, encode(replace(order.history, unshared=comparison.unshared())))
        self._write(tree / BUILT_FROM, comparison.inodes().encode())

    def _switch(self, tree: Path) -> str:
        """Return where the old files are now; empty if no file was replaced."""
        order = decode((tree / ORDER).read_bytes(), Begin)
        comparison = self._compare(order)
        if (tree / BUILT_FROM).read_bytes() != comparison.inodes().encode():  # say, a token was renewed
            self._build(tree, order, comparison)
        push = replace(comparison.record(order.push), switched_at=time.time())
        self._write(tree / RECORD, encode(push), 0o644)
        sync(tree / PUSH_DIRECTORY, tree)
        if (old := current_tree(self.config)) is None or not os.path.lexists(old):
            self._make_tree(old := tree.with_name(tree_name(0)))
            self._write(tree.with_name(".gitignore"), b"*\n", 0o644)  # copies of secrets stay out of git
            make_current(old)
        self._write(old / RETIRED, b"")
        if order.keeps_old and comparison.folders:
            self._write(old / KEEP, b"")
        switch(self.config, old, tree, comparison.folders)
        with suppress(OSError):  # the push has succeeded
            (tree / ORDER).unlink()
            remove_old(self.config, old)
        return str(old) if comparison.folders else ""

    def _discard(self, tree: Path) -> None:
        if tree != current_tree(self.config) and not os.path.lexists(tree / RETIRED):
            remove(tree)
            with suppress(OSError):  # it has other trees
                tree.parent.rmdir()

    def _explain(self, error: OSError) -> Problem:
        if error.errno in {errno.ENOSPC, errno.EDQUOT}:
            return Problem(
                "push.disk-full",
                f"the disk that holds {self.config} is full",
                "free some disk space, and push again",
            )
        text = f"{error.filename or self.config}: {error.strerror}"
        if isinstance(error, PermissionError):
            return Problem(
                "push.no-permission", text, "push as root, or as the user who owns all these files"
            )
        return Problem("push.failed", text)
