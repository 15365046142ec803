"""Chooses the ids of the host that stand for the users and groups in a machine's containers.

They depend only on the machine's user, so files that containers leave in `mounts` keep their owners.

Sources: subuid(5), subgid(5), systemd's UIDS-GIDS.md, sssd-ldap(5) (`ldap_idmap_range_max`).
"""

from __future__ import annotations

import pwd
from collections.abc import Iterator
from pathlib import Path
from typing import Literal

from vacnet.drivers.process import processes
from vacnet.drivers.process.services.namespaces import IDS
from vacnet.machines.driver import UnavailableError

FIRST = 0x78000000
BLOCKS = 0x700
"""The ids from `FIRST` lie above those that useradd, systemd and SSSD give out, and below the groups of
machines. Each user gets one block of them."""
ETC = Path("/etc")
OWN_PROCESS = Path("/proc/self")

Kind = Literal["uid", "gid"]


def first_id(uid: int, kind: Kind) -> int:
    """Return the first of `IDS` ids for a user's containers: its own in /etc/subuid or subgid, or ours.

    Raises:
        UnavailableError: somebody else has one of them, this host does not have them, or the user is gone.
    """
    name = _name_of(uid)
    listed = ETC / f"sub{kind}"
    ranges = list(_read(listed, 1, 2))
    own = (first for owner, first, count in ranges if owner in {name, str(uid)} and count >= IDS)
    first = next(own, FIRST + uid % BLOCKS * IDS)
    what = f"containers would get the {kind}s {first} to {first + IDS - 1}"
    remedy = f"give {name} {IDS} unused ids in {listed}, with a line `{name}:FIRST:{IDS}`"
    accounts = ETC / ("passwd" if kind == "uid" else "group")
    others = [row for row in ranges if row[0] not in {name, str(uid)}]
    for file, rows in ((listed, others), (accounts, list(_read(accounts, 2)))):
        for owner, start, count in rows:
            if start < first + IDS and first < start + count:
                text = f"{what}, but {owner} has one of them in {file}"
                raise UnavailableError("private-docker.ids-taken", text, remedy)
    mapped = (map(int, line.split()) for line in processes.text(f"{OWN_PROCESS}/{kind}_map").splitlines())
    if not first or not any(start <= first and first + IDS <= start + count for start, _, count in mapped):
        text = f"{what}, which the factory cannot assign, perhaps because it runs in a container with few ids"
        raise UnavailableError("private-docker.ids-missing", text, remedy)
    return first


def _name_of(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        text = f"process_user has the uid {uid}, which no longer exists on this host"
        remedy = "check the user database, such as LDAP; if the user has a new uid, restart the factory"
        raise UnavailableError("private-docker.user-gone", text, remedy) from None


def _read(file: Path, first: int, count: int | None = None) -> Iterator[tuple[str, int, int]]:
    """Yield the owner, first id and number of ids of each line, given the columns of the numbers."""
    for line in processes.text(str(file)).splitlines():
        fields = line.split(":")
        try:
            yield fields[0], int(fields[first]), int(fields[count]) if count else 1
        except (IndexError, ValueError):
            continue
