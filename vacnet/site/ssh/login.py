"""Runs a program on a host of the site, as a user who may write a factory's settings there.

Such a program gets secrets. So the host must be one that the admin has listed or confirmed, ssh must know its
key whatever ~/.ssh/config allows, and the factory there must belong to this space.
"""

from __future__ import annotations

import functools
import inspect
import os
import shlex
import shutil
import sys
import threading
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from vacnet.api.client import ClientError
from vacnet.config.text import clean
from vacnet.exits import Exit
from vacnet.gossip.liveness import Liveness
from vacnet.site.hosts import Host, Site
from vacnet.site.ssh import far_end
from vacnet.site.ssh.connection import BATCH, LOGIN_SECONDS, Connection, ssh_command, with_path
from vacnet.site.ssh.names import first_hop

BARE = ("ssh.no-vacnet", "host.no-settings", "host.unfinished")
"""The codes of a host that is yet to be set up."""
STRICT = (*BATCH, "-o", "StrictHostKeyChecking=yes")
LOGINS_MAX = 8
"""An sshd refuses logins above ten in progress, and a jump host's sees those to all hosts."""
_FIND_PYTHON = (
    'vacnet=$(command -v vacnet) || exit 127; real=$(readlink -f "$vacnet"); '
    'for python in "$(sed -n "1s/^..\\(.*python[0-9.]*\\)$/\\1/p" "$real")" "${real%/*}/../pyvenv.cfg" '
    "/usr/lib/vacnet/environment/bin/python; do "
    'case $python in *.cfg) [ -f "$python" ] || continue; python=${real%/*}/python;; esac; '
    '[ -x "$python" ] && break; python=python3; done; '
    f'exec "$python" -P -c "{far_end.STUB}" "$vacnet"'
)
"""pip names the interpreter in the first line of `vacnet` unless the path is long; a package has a script."""
_gates: dict[str, threading.Semaphore] = {}
_own_lock = threading.Lock()


class Lists(msgspec.Struct, frozen=True, kw_only=True):
    """What a host knows of the others, for a command that runs outside the site."""

    peers_file: str
    peers: str
    confirmed: str
    """Like `peers`, the text of a file."""
    listens: tuple[str, ...]


class Found(msgspec.Struct, frozen=True, kw_only=True):
    """A factory, as its settings on its own host describe it."""

    name: str
    config: str
    key_file: str
    space: str
    fingerprints: tuple[str, ...]
    """Of its member keys; it sends with the first."""
    excluded: tuple[str, ...]
    is_unfinished: bool
    lists: Lists | None = None


class _Answer(msgspec.Struct, frozen=True):
    needs_sudo: bool = False
    found: Found | None = None
    others: tuple[str, ...] = ()


class Login(Connection):
    """A connection that may carry secrets."""

    factory: Found

    def explain_end(self, code: int | None, said: str) -> ClientError:
        if "Host key verification" in said:
            text = f"the ssh host key of {self.host} is unknown or has changed"
            remedy = f"verify the key, and log in once with `ssh {self.host}`"
            return ClientError("ssh.unknown-key", text, remedy, exit_code=Exit.NO_PERMISSION)
        if any(word in said for word in ("sudo:", "sudoers", "not allowed to execute")):
            text = f"your user cannot write the settings on {self.host}, and sudo failed ({said})"
            remedy = "allow sudo without a password there, or log in as root (`User root` in ~/.ssh/config)"
            return ClientError("ssh.no-sudo", text, remedy, exit_code=Exit.NO_PERMISSION)
        return super().explain_end(code, said)


def connect(host: Host, remote: str, first: bytes, greeting: str, options: Sequence[str] = ()) -> Login:
    """Log in, send `first` to a command there, and wait until it greets."""
    if not host.ssh and not host.itself:
        text = f"{host.name} is not a valid host name, and the factory's address is unknown"
        raise ClientError("ssh.no-host", text, "add its host to the peer list", exit_code=Exit.NO_INPUT)
    if host.excluded_as:
        text = clean(
            f"{host.name} is on the host {host.excluded_as}, which is blocked by `exclude` in [space]"
        )
        also = f", and add {host.name} to `exclude`" if host.factory else ""
        raise ClientError("host.excluded", text, f"remove it from the peer list{also}")
    if not host.is_trusted:
        text = (
            f"the address {host.ssh} of {host.name} is known only from gossip, so vacnet will not send "
            "secrets to it"
        )
        remedy = f"add {host.ssh} to the peer list, or push in a terminal and confirm the host"
        raise ClientError("host.unconfirmed", text, remedy, exit_code=Exit.NO_PERMISSION)
    command = ssh_command(host.ssh, remote, *STRICT, *options) if host.ssh else ("sh", "-c", remote)
    hop = first_hop(host.ssh) if host.ssh else ""
    with _gates.setdefault(hop, threading.Semaphore(LOGINS_MAX)), ExitStack() as on_error:
        login = on_error.enter_context(Login(host.ssh or host.name, command))
        login.send(first, LOGIN_SECONDS)
        login.await_greeting(f"{greeting}\n".encode(), LOGIN_SECONDS)
        on_error.pop_all()
    return login


def log_in(site: Site, host: Host, program: str, *, is_new: bool = False) -> Login:
    """Start Python source on a host, with the path of its `vacnet` and its settings directory in `sys.argv`.

    With `is_new`, the host may be one whose set-up is not finished.

    Raises:
        ClientError: the host cannot be reached, or may not be served.
    """
    wanted = {"itself": host.itself, "factory": host.factory, "port": host.port, "config": str(site.config)}
    wanted |= {"hint": _hint(site, host), "with_lists": host.itself and site.is_remote}
    first = _counted(_far_end()) + msgspec.json.encode(wanted) + b"\n"
    remote = with_path(_FIND_PYTHON) if host.ssh else _here()
    with ExitStack() as on_error:
        login = on_error.enter_context(connect(host, remote, first, far_end.GREETING, site.ssh_options))
        if (answer := _answer(login)).needs_sudo:
            login.send(first)
            login.await_greeting(f"{far_end.GREETING}\n".encode(), LOGIN_SECONDS)
            answer = _answer(login)
        login.factory = _checked(answer, site, host, is_new=is_new)
        login.send(_counted(program))
        on_error.pop_all()
    return login


def _own_factory(site: Site) -> Found:
    """Return this host's factory. Reading its settings may take sudo, so a login does that, once."""
    with _own_lock:
        return _read_own(replace(site, others=()))


@functools.lru_cache(maxsize=1)
def _read_own(site: Site) -> Found:
    with log_in(site, site.own, "") as login:
        return login.factory


@functools.cache
def _far_end() -> str:
    return inspect.getsource(far_end)


def _counted(source: str) -> bytes:
    return b"%d\n%s" % (len(data := source.encode()), data)


def _here() -> str:
    if not os.access(sys.executable, os.X_OK):  # an upgrade of the package has just replaced it
        return with_path(_FIND_PYTHON)
    vacnet = Path(sys.executable).with_name("vacnet")
    program = str(vacnet) if os.access(vacnet, os.X_OK) else shutil.which("vacnet") or "vacnet"
    return f"exec {shlex.join((sys.executable, '-P', '-c', far_end.STUB, program))}"


def _hint(site: Site, host: Host) -> str:
    """Return where a factory says that its settings are."""
    if host.state == Liveness.LIVE and not host.itself:
        with suppress(ClientError):  # they may still be in a usual place
            return site.client.route(host.factory).config
    return ""


def _answer(login: Login) -> _Answer:
    try:
        return msgspec.json.decode(login.line(LOGIN_SECONDS), type=_Answer)
    except msgspec.MsgspecError as error:
        raise login.bad_answer() from error


def _checked(answer: _Answer, site: Site, host: Host, *, is_new: bool) -> Found:
    found = answer.found
    where = host.ssh or host.name
    link = f"if the settings are elsewhere, link their directory as {far_end.USUAL}-NAME there"
    if found is None and not answer.others:
        text = f"{where} has no settings in {site.config if host.itself else far_end.USUAL}"
        link = "if the settings are elsewhere, name their directory with --config" if host.itself else link
        raise ClientError("host.no-settings", text, link, exit_code=Exit.NO_INPUT)
    if found is None:
        wanted = host.factory or f"a factory on port {host.port or far_end.PORT}"
        text = clean(f"{where} has no settings for {wanted}, only for {', '.join(answer.others[:8])}")
        remedy = f"check that `ssh {where}` reaches the right host; {link}"
        raise ClientError("host.no-factory", text, remedy, exit_code=Exit.NO_INPUT)
    if host.itself:
        return found
    ours = _own_factory(site)
    if found.name in ours.excluded:
        text = clean(f"the factory on {where} is {found.name}, which is blocked by `exclude` in [space]")
        raise ClientError("host.excluded", text, "remove it from the peer list")
    is_other_name = bool(found.space and ours.space) and found.space.lower() != ours.space.lower()
    if is_other_name or (found.fingerprints and set(ours.fingerprints).isdisjoint(found.fingerprints)):
        why = f"is named {found.space}" if is_other_name else "has no key in common with this space"
        text = clean(f"{where} belongs to another space, which {why}")
        remedy = clean(
            f"remove the host from the peer list or, to add it to this space, move {found.config} aside on "
            "that host"
        )
        raise ClientError("host.other-space", text, remedy)
    if found.is_unfinished and not is_new:
        raise ClientError(
            "host.unfinished", f"{where} has not joined the space yet", "run `vacnet config push`"
        )
    return found
