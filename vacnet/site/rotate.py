"""The three steps of changing the key, on all hosts.

No step begins before every factory has finished the last, so any two always share a key. Nothing is
remembered: each run makes a new key and drops all others, also those of an interrupted run, which somebody
who has left since may know.

Whether a member can encrypt is asked on its host, because gossip does not know what a stopped or silent one
has installed.
"""

from __future__ import annotations

import inspect
import secrets
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from vacnet.api.answers import Peers
from vacnet.api.client import ClientError, poll
from vacnet.config.key_file import ENCRYPTED_SINCE, KEY_BYTES, KEYS_MAX, format_key
from vacnet.config.text import clean
from vacnet.console.peers import KeyList
from vacnet.exits import Exit
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.security import key_id
from vacnet.problems import Problem
from vacnet.site import rotate_there
from vacnet.site.hosts import Host, Site
from vacnet.site.releases import runs_old_release
from vacnet.site.setup.root_steps import traces_on
from vacnet.site.ssh.connection import ENDING
from vacnet.site.ssh.far_end import USUAL
from vacnet.site.ssh.login import BARE, Login, log_in
from vacnet.site.ssh.side_by_side import Failure, side_by_side

RELOAD_SECONDS = 60.0
ANSWER_BYTES_MAX = 1 << 24
NO_MEMBER = ("rotate.bare", "host.other-space", "host.excluded")
"""The codes of a listed host that does not get the key."""
_Answer = TypeVar("_Answer")


class KeyRotated(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `vacnet key rotate`."""

    schema: int = 1
    key: str | None = None
    """The id of the new key, or `null` if the key change was not completed."""
    dropped: tuple[str, ...] = ()
    """The ids of the old member keys."""
    factories: tuple[str, ...]
    failed: dict[str, Problem] = {}
    """The problems that stopped the key change, by factory."""
    left_out: dict[str, Problem] = {}
    """The hosts in the peer list that are not members and did not get the key, with the reasons."""
    encrypts: bool = False
    """Whether the new key encrypts."""
    ignored: tuple[str, ...] = ()
    """The ids of the observe keys to which factories do not respond, because they are not encrypted."""


class _Done(msgspec.Struct, frozen=True):
    code: int
    stdout: str
    stderr: str


class RotationStoppedError(Exception):
    """A step has failed on some hosts; `state` says what has become of the keys."""

    def __init__(self, failed: dict[str, Failure], state: str) -> None:
        self.failed = failed
        self.state = state


class _KeyRing:
    """The keys of one factory, changed by that host's own `vacnet key`."""

    def __init__(self, host: Host, login: Login) -> None:
        self.host = host
        self._login = login
        self.names = {host.factory.lower(), login.factory.name}
        self._listed = self._list()
        self.sees: set[str] = set()
        """The factories that it has heard lately."""

    @property
    def members(self) -> list[str]:
        """The ids of its member keys; it sends with the first."""
        return [key.id for key in self._listed.keys if key.role == "member"]

    @property
    def encrypts(self) -> bool:
        return bool(self._listed.encrypts)

    @property
    def unencrypted_observe_keys(self) -> list[str]:
        return [key.id for key in self._listed.keys if key.role != "member" and not key.encrypts]

    @property
    def is_full(self) -> bool:
        return len(self._listed.keys) >= KEYS_MAX

    @property
    def _knows_encryption(self) -> bool:
        return self._listed.encrypts is not None

    def check_release(self) -> None:
        """Raise ClientError unless both the installed release and the running one can encrypt."""
        if not self._knows_encryption:
            text = f"the host's vacnet is older than {ENCRYPTED_SINCE}, and does not support encryption"
            raise ClientError("rotate.too-old", text, "upgrade vacnet there")
        if runs_old_release(self._run(Peers, "peers", "list")):
            text = (
                f"the host's factory still runs a release older than {ENCRYPTED_SINCE}, which does not "
                "support encryption"
            )
            raise ClientError("rotate.too-old", text, "restart the factory (workers keep running)")

    def add(self, line: str, new: str) -> None:
        self._key("add", "-", stdin=f"{line}\n")
        self._await(lambda loaded: new in loaded)

    def use(self, new: str) -> None:
        """Use --force, where it exists: this run has checked the members' releases on their hosts."""
        self._key("use", new, *(["--force"] if self._knows_encryption else []))
        self._await(lambda loaded: loaded.get(new, False))

    def drop(self, old: set[str]) -> None:
        """Use --force: all members are known to have switched, also those that it has not heard since."""
        for key in old.intersection(self.members):
            try:
                self._key("drop", key, "--force")
            except ClientError:
                if any(one.id == key for one in self._list().keys):  # two factories may share the file
                    raise
        self._await(old.isdisjoint)

    def _await(self, is_done: Callable[[dict[str, bool]], bool]) -> None:
        """Wait until the factory has read its key file. One that is stopped reads it when it starts."""
        for peers in poll(lambda: self._run(Peers, "peers", "list"), RELOAD_SECONDS):
            if isinstance(peers, ClientError):
                raise peers
            self.sees = {one.factory for one in peers.peers if one.state == Liveness.LIVE}
            if not peers.factory or is_done({key.id: key.seals for key in peers.keys}):
                return
            if ENDING.is_set():
                break
        text = f"the factory has not read its key file within {RELOAD_SECONDS:g} s"
        raise ClientError("rotate.not-loaded", text, "run `vacnet doctor` there", exit_code=Exit.TOO_SLOW)

    def _list(self) -> KeyList:
        return self._run(KeyList, "key", "list", f"--file={self._login.factory.key_file}")

    def _key(self, *words: str, stdin: str = "") -> None:
        self._run(object, "key", *words, f"--file={self._login.factory.key_file}", stdin=stdin)

    def _run(self, answer: type[_Answer], *words: str, stdin: str = "") -> _Answer:
        login = self._login
        login.send(msgspec.json.encode({"words": words, "stdin": stdin}) + b"\n")
        try:
            done = msgspec.json.decode(login.line(limit=ANSWER_BYTES_MAX), type=_Done)
            if done.stdout:  # `key list` fails for a line that is no key, and lists the others
                return msgspec.json.decode(done.stdout, type=answer)
        except msgspec.MsgspecError as error:
            raise login.bad_answer() from error
        if done.code == rotate_there.BUSY:
            raise ClientError(
                "rotate.busy", "another `vacnet key rotate` is running there", "wait for it to finish"
            )
        said = clean(done.stderr.strip().rpartition("\n")[2].removeprefix("vacnet: ")[:500])
        raise ClientError("rotate.step-failed", f"`vacnet {' '.join(words[:2])}` failed there: {said}")


def rotate(site: Site, *, encrypt: bool | None) -> KeyRotated:
    """Change the key; unless `encrypt` says otherwise, the new one encrypts if any host does."""
    with ExitStack() as logins:
        rings, left_out = _log_in_everywhere(site, logins)
        encrypts = any(ring.encrypts for ring in rings) if encrypt is None else encrypt
        return replace(_change(site, rings, encrypts=encrypts), left_out=left_out)


def _log_in_everywhere(site: Site, logins: ExitStack) -> tuple[list[_KeyRing], dict[str, Problem]]:
    """Return the members' keys, and why other hosts are left out.

    Each login holds a lock on its host until it is closed, so two runs cannot drop each other's key.
    """
    program = inspect.getsource(rotate_there)

    def reach(host: Host) -> _KeyRing:
        try:
            return _KeyRing(host, logins.enter_context(log_in(site, host, program, is_new=True)))
        except ClientError as error:
            if host.factory or error.problem.code not in BARE:
                raise
            raise _why_no_factory(host, error) from error

    left_out = dict.fromkeys(site.shut_out, Problem("host.excluded", "it is blocked by `exclude` in [space]"))
    hosts = (site.own, *site.others)
    rings = []
    failed = {}
    for host, ring in zip(hosts, side_by_side(hosts, reach, "logging in"), strict=True):
        if isinstance(ring, _KeyRing):
            rings.append(ring)
        elif not host.factory and ring.problem.code in NO_MEMBER:
            left_out[host.name] = ring.problem
        else:
            failed[host.name] = ring
    if failed:
        raise RotationStoppedError(failed, "no key was changed")
    return rings, left_out


def _why_no_factory(host: Host, error: ClientError) -> ClientError:
    """Tell a bare host from one whose factory may be stopped or cut off, and installed in another place."""
    if not (traces := traces_on(host)):
        return ClientError("rotate.bare", "vacnet was not found on it")
    text = f"{error.problem.text}, but it has {traces[0]}, so it may be a member"
    remedy = (
        f"on that host, link `vacnet` into /usr/local/bin, and link the settings directory as {USUAL}-NAME "
        "if it is elsewhere. If it is a new host, add it with `vacnet config push`"
    )
    return ClientError("rotate.maybe-member", text, remedy)


def _change(site: Site, rings: Sequence[_KeyRing], *, encrypts: bool) -> KeyRotated:
    secret = secrets.token_bytes(KEY_BYTES)
    new = key_id(secret).hex()
    old = {key for ring in rings for key in ring.members}

    def step(doing: str, work: Callable[[_KeyRing], None], state: str) -> None:
        results = zip(rings, side_by_side(rings, work, doing), strict=True)
        if failed := {ring.host.name: error for ring, error in results if error}:
            raise RotationStoppedError(failed, state)

    if encrypts:
        step("checking the releases", _KeyRing.check_release, "no key was changed")
    in_use = "the old key is still accepted"
    if any(ring.is_full for ring in rings):  # of interrupted runs
        unused = old - {key for ring in rings for key in ring.members[:1]}
        step("dropping unused keys", lambda ring: ring.drop(unused), in_use)
    step("adding the new key", lambda ring: ring.add(format_key(secret, encrypts=encrypts), new), in_use)
    _check_no_stranger(site, rings, in_use)
    step("switching to the new key", lambda ring: ring.use(new), in_use)
    _check_no_stranger(site, rings, in_use)
    step("dropping the old key", lambda ring: ring.drop(old), "some hosts still accept the old key")
    return KeyRotated(
        key=new,
        dropped=tuple(sorted(old)),
        factories=tuple(ring.host.name for ring in rings),
        encrypts=encrypts,
        ignored=tuple(sorted({key for ring in rings for key in ring.unencrypted_observe_keys if encrypts})),
    )


def _check_no_stranger(site: Site, rings: Sequence[_KeyRing], state: str) -> None:
    """Stop if a host hears a member that has joined meanwhile, or that this host does not hear."""
    served = site.excluded.union(name for ring in rings for name in ring.names)
    failed: dict[str, Failure] = {
        clean(name): ClientError(
            "rotate.unknown-member",
            f"{ring.host.name} is in contact with this factory, but this host did not know about it",
            "add it to the peer list",
        )
        for ring in rings
        for name in ring.sees
        if name.lower() not in served
    }
    if failed:
        raise RotationStoppedError(failed, state)
