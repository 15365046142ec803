"""What a push and its far end send each other, as lines of JSON, and what hosts store of it."""

from __future__ import annotations

import hashlib
import json
from typing import Annotated, Literal, TypeVar, cast

import msgspec

from vacnet.host.pushes import Push
from vacnet.host.shared_files import lineage
from vacnet.problems import Problem

T = TypeVar("T")

LINE_BYTES_MAX = 64 << 20
PIECE_BYTES = 1 << 20
PATHS_MAX = 100_000
CANNOT_START = "push.cannot-start"

Digest = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
TreeName = Annotated[str, msgspec.Meta(pattern=r"\A[0-9]+-[0-9a-f]{12}\Z")]


def encode(message: object) -> bytes:
    """Return one line of JSON. msgspec's own encoder refuses file names that are not UTF-8."""
    return json.dumps(msgspec.to_builtins(message), separators=(",", ":"), sort_keys=True).encode() + b"\n"


def decode(line: bytes, kind: type[T]) -> T:
    """Read what `encode` wrote; raise ValueError if it is not of this kind."""
    try:
        return msgspec.convert(json.loads(line), kind)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ValueError(str(error)) from error


def digest_of(message: object) -> str:
    return hashlib.sha256(encode(message)).hexdigest()


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """A file, directory or symbolic link."""

    kind: Literal["file", "directory", "link"]
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o7777)]
    owner: str
    """A name, or a number that has none. Empty: whoever owns the settings directory, on each host."""
    group: str
    """Likewise. Empty: the primary group of that user."""
    content: str = ""
    """The SHA-256 of a file, or where a link points."""


class Tree(msgspec.Struct, frozen=True):
    """One version of what a site shares."""

    paths: dict[str, Entry]
    shared_folders: tuple[str, ...] = ()
    own_files: tuple[str, ...] = ()
    """With `shared_folders`, the `Ownership` on the host that pushed it."""

    def contents(self) -> set[str]:
        """Return the digests of its files."""
        return {entry.content for entry in self.paths.values() if entry.kind == "file"}

    def has_room(self, path: str) -> bool:
        """Return whether no file or link is at a path, or in the place of a directory above it."""
        return all(self.paths[one].kind == "directory" for one in lineage(path) if one in self.paths)


class Version(msgspec.Struct, frozen=True):
    """A tree in the history. Trees are stored like files, by digest."""

    number: int
    """The generation of the push that brought it; 0 for what was there before the first."""
    tree: Digest
    has_failed: bool = False
    """Whether a command that waited for its rollout has seen it fail."""
    kept: tuple[str, ...] = ()
    """The files that were not in its checkout. An undo does not remove them: git cannot bring them back."""
    is_for_all: bool = False
    hosts: tuple[str, ...] = ()
    """With `is_for_all`, to whom that push was addressed. Older releases leave both out."""


class History(msgspec.Struct, frozen=True):
    """The part of a push's record that not everybody may read."""

    versions: Annotated[tuple[Version, ...], msgspec.Meta(min_length=1)]
    """The one in force, and then those that `--undo` can go back to, the newest first."""
    earlier: tuple[str, ...] = ()
    """The ids of the pushes that this one replaces, the newest first."""
    unshared: tuple[str, ...] = ()
    """What only this host had when it got the push."""

    @property
    def tree(self) -> str:
        """Return the digest of the tree in force."""
        return self.versions[0].tree


class Survey(msgspec.Struct, frozen=True, kw_only=True):
    """How a host differs from a tree."""

    push: Push | None
    history: History | None
    seen: str
    """A digest of the host's last push and its shared files. It switches only while this stays the same."""
    differing: dict[str, Entry | None]
    """What the host has where it differs; None: nothing."""
    settings: dict[str, bytes]
    """The contents of those that are settings files."""
    edited: tuple[str, ...]
    """Those that were changed by hand since the last push."""
    unshared: tuple[str, ...]
    """Files that are neither in the tree, nor in the last push, nor the host's own. They stay."""
    own: tuple[str, ...]
    """The host's own files, and directories that have only such."""
    is_interrupted: bool
    obstacle: Problem | None
    """Why the host could not switch."""
    referred: tuple[str, ...] = ()
    """What the tree would remove, although the host's own settings refer to it."""


class StartsQuestion(msgspec.Struct, frozen=True):
    """Asks a host's own release for `Starts`."""

    config: str
    staged: dict[str, str]
    """Where each folder is that the push replaces."""
    before: dict[str, str]
    """The paths that the push changes, each with a copy of the earlier file; empty if there was none."""


class TargetStart(msgspec.Struct, frozen=True):
    """Whether a host could start a target."""

    target: str
    obstacles: tuple[Problem, ...] = ()
    """Why it certainly could not."""
    is_unsuited: bool = False
    """Whether it is too small or lacks the engine, which may be on purpose."""
    warnings: tuple[Problem, ...] = ()


class Starts(msgspec.Struct, frozen=True):
    """What a host has found out about the targets that a push changes."""

    targets: tuple[TargetStart, ...] = ()
    unchecked: str = ""
    """Why it could not find out."""
    too_large: dict[str, str] = {}
    """Why targets do not fit it, whether they have changed or not. Older releases do not say."""


# --- requests ---------------------------------------------------------------------------------------


class Share(msgspec.Struct, frozen=True, tag=True):
    """Asks for what a push from the host would send, and for the history of its last push."""


class Look(msgspec.Struct, frozen=True, tag=True):
    """Asks for the host's last push and its history."""


class Judge(msgspec.Struct, frozen=True, tag=True):
    """Records how the rollout of a push has ended, if the host still has that push."""

    push_id: str
    has_failed: bool


class Compare(msgspec.Struct, frozen=True, tag=True):
    """Asks for a `Survey`."""

    tree: Tree
    discarded: tuple[str, ...] = ()
    """Files to remove although no push has brought them here: an edit that is undone, or obsolete copies."""


class Read(msgspec.Struct, frozen=True, tag=True):
    """Asks for one piece of each file, until the answer has `PIECE_BYTES`. A shorter piece ends its file."""

    files: tuple[tuple[Digest, str], ...]
    """Each with its path if it is in force, or with an empty one if it is stored."""
    offset: int
    """In the first file."""


class Begin(msgspec.Struct, frozen=True, tag=True, kw_only=True):
    """Creates the directory for a new tree, and asks which contents the host lacks."""

    name: TreeName
    wanted: Compare
    seen: str
    push: Push
    history: History
    contents: tuple[Digest, ...]
    """All that the trees of `history` need."""
    keeps_old: bool
    """Whether the old tree has something that no push can bring back."""


class Write(msgspec.Struct, frozen=True, tag=True):
    """Appends pieces to contents that the host lacks."""

    name: TreeName
    pieces: tuple[tuple[Digest, bytes], ...]


class Stage(msgspec.Struct, frozen=True, tag=True):
    """Builds the new tree beside the old one, and checks its settings."""

    name: TreeName
    asks_for_starts: bool = False


class Switch(msgspec.Struct, frozen=True, tag=True):
    """Puts the new tree in force."""

    name: TreeName
    push_id: str


class Discard(msgspec.Struct, frozen=True, tag=True):
    """Removes a new tree that is not in force."""

    name: TreeName


Request = Share | Look | Judge | Compare | Read | Begin | Write | Stage | Switch | Discard


def decode_request(line: bytes) -> Request:
    return decode(line, cast("type[Request]", Request))


class Reply(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The answer to any request."""

    problem: Problem | None = None
    push: Push | None = None
    tree: Tree | None = None
    history: History | None = None
    survey: Survey | None = None
    pieces: tuple[bytes, ...] = ()
    missing: tuple[Digest, ...] = ()
    warnings: tuple[str, ...] = ()
    starts: Starts = Starts()
    old_tree: str = ""
    """Where the files are that a switch has replaced."""
