"""Makes a sandbox know its own user and host name. All functions may block.

ssh and Java take the home directory from the user database and not from `$HOME`, and many programs look up
the name of their host. So the sandbox gets copies of the host's files with entries of its own, as a container
does. Everything else is looked up as on the host, also in LDAP or DNS.

A running machine does not see an edit of such a file on the host. If the host replaces the file, as `useradd`
does, the kernel removes the mount, and the machine sees the new file without its own entries.

Sources: passwd(5), nsswitch.conf(5), nss-myhostname(8).
"""

from __future__ import annotations

import grp
import os
import pwd
import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from vacnet.drivers.process.hosts_file import HOSTS, with_own_name
from vacnet.drivers.process.layer import Layer, replaced_file
from vacnet.drivers.process.plan import User
from vacnet.drivers.process.processes import read
from vacnet.machines.spec import Spec
from vacnet.paths import is_dir

UNNAMED = "vacnet"
"""The name for a user or group that the host does not know."""
SHELLS = ("/bin/bash", "/bin/sh")
PASSWD = Path("/etc/passwd")
GROUP = Path("/etc/group")
NSSWITCH = Path("/etc/nsswitch.conf")
NSCD = Path("/var/run/nscd")

_USERS_NOT_FROM_FILES = re.compile(rb"^[ \t]*passwd:(?![ \t]*(?:files|compat)\b)", re.MULTILINE)
_HOSTS_NOT_FROM_FILES = re.compile(rb"^[ \t]*hosts:(?![^#\[\n]*\bfiles\b)", re.MULTILINE)
"""The file is not read, or only after a rule in brackets that can end the search."""
_OWN_NAME_RESOLVES = re.compile(rb"^[ \t]*hosts:[^#!\n]*\bmyhostname\b", re.MULTILINE)
"""This module answers for the name of any sandbox, unless `[!UNAVAIL=return]` ends the search before it."""


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """What the user database says about the machines' user."""

    uid: int = 0
    gid: int = 0
    name: str = ""
    """Empty if it has no entry, as in some containers."""
    full_name: str = ""
    home: str = ""
    group_name: str = ""


def look_up(user: User | None) -> Account:
    """Return the account of a user on the host; None is the factory's user. This may ask an LDAP server."""
    uid, gid = (user["uid"], user["gid"]) if user else (os.geteuid(), os.getegid())
    account = Account(uid=uid, gid=gid)
    with suppress(KeyError):
        entry = pwd.getpwuid(uid)
        account = replace(account, name=entry.pw_name, full_name=entry.pw_gecos, home=entry.pw_dir)
    with suppress(KeyError):
        account = replace(account, group_name=grp.getgrgid(gid).gr_name)
    return account


def find_shell() -> str:
    """Return the shell of machines. That of their user is often `nologin`."""
    return next((shell for shell in SHELLS if os.access(shell, os.X_OK)), SHELLS[-1])


def names_layer(spec: Spec, account: Account) -> Layer:
    """Return the layer with the machine's user and host name."""
    changes: dict[Path, Callable[[bytes], bytes]] = {PASSWD: lambda text: _with_user(text, account)}
    if not account.group_name:
        changes[GROUP] = lambda text: f"{UNNAMED}:x:{account.gid}:\n".encode() + text
    before = read(str(NSSWITCH)) or b""
    nsswitch = _USERS_NOT_FROM_FILES.sub(b"passwd: files ", before)
    if spec.target.has_private_network or not _OWN_NAME_RESOLVES.search(nsswitch):
        changes[HOSTS] = lambda text: with_own_name(text, spec)
        nsswitch = _HOSTS_NOT_FROM_FILES.sub(b"hosts: files ", nsswitch)
    layer = Layer() if nsswitch == before else replaced_file(spec.directory, NSSWITCH, nsswitch)
    for path, change in changes.items():
        if (text := read(str(path))) is not None and (changed := change(text)) != text:
            layer += replaced_file(spec.directory, path, changed)
    if is_dir(NSCD):  # it is asked before any file, and answers for the host
        layer += Layer(arguments=["--tmpfs", str(NSCD.resolve())])
    return layer


def _with_user(passwd: bytes, account: Account) -> bytes:
    if re.search("[:\n]", account.home):  # the format cannot express it
        return passwd
    full_name = re.sub("[:\n]", " ", account.full_name) or account.name  # git makes no commit without one
    entry = f"{account.name}:x:{account.uid}:{account.gid}:{full_name}:{account.home}:{find_shell()}\n"
    own = os.fsencode(f"{account.name}:")
    others = (line for line in passwd.splitlines(keepends=True) if not line.startswith(own))
    return os.fsencode(entry) + b"".join(others)
