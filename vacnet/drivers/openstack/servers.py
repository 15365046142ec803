"""Servers as Nova describes them, and what their states mean for a machine."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path

import msgspec

from vacnet.drivers.base import FACTORY_LABEL, RefusalError, machine_id_from_labels, shorten
from vacnet.drivers.engine import ENDED_FROM_OUTSIDE, EngineObject
from vacnet.drivers.openstack.cloud import COMPUTE, Cloud, without_secrets
from vacnet.machines.directory import write_atomically
from vacnet.machines.driver import MachineStatus, UnavailableError
from vacnet.machines.spec import LABEL_PREFIX

TAG = "vacnet"
"""All servers and images of all factories have this tag."""
ACTIVE, BUILD, ERROR, SHUTOFF, UNKNOWN = "ACTIVE", "BUILD", "ERROR", "SHUTOFF", "UNKNOWN"
PAUSED_STATES = frozenset({"PAUSED", "SUSPENDED"})
_ENDED_STATES = frozenset({SHUTOFF, ERROR, "SHELVED", "SHELVED_OFFLOADED"})
_DELETED_STATES = frozenset({"DELETED", "SOFT_DELETED"})
FAULT_WAITS_SECONDS = (0.0, 1.0, 3.0)
CONSOLE_LINES = 2000
DELETED_FROM_OUTSIDE = "its server was deleted from outside vacnet"


@dataclass(frozen=True, slots=True, kw_only=True)
class Server(EngineObject):
    """A server of any factory."""

    name: str
    status: str
    deleting: bool = False
    gone: bool = False
    """It no longer exists; the rest is what was last known of it."""
    cores: int = 0
    memory_mib: int = 0
    launched_wall: float | None = None
    updated_wall: float | None = None
    fault: str = ""
    volumes: tuple[str, ...] = ()
    """The volumes that should be deleted with it."""
    overdue: str = ""
    """Why it counts as ended: it has been in its state for too long."""

    def __str__(self) -> str:
        return f"server {self.id}"

    @property
    def factory(self) -> str:
        return self.labels.get(FACTORY_LABEL, "")

    @property
    def space(self) -> str:
        return self.labels.get(f"{LABEL_PREFIX}space", "")

    @property
    def running(self) -> bool:
        """Whether it runs, or may do so later."""
        return not (self.status in _ENDED_STATES or self.deleting or self.overdue)

    @property
    def sound(self) -> bool:
        """Whether it is complete: neither being built, nor broken, nor being deleted."""
        return self.status in {ACTIVE, SHUTOFF} and not self.deleting

    @property
    def began(self) -> bool:
        return self.launched_wall is not None or self.status not in {BUILD, ERROR, UNKNOWN}

    @property
    def may_be_starting(self) -> bool:
        return not self.began

    def describe(self) -> MachineStatus:
        """Return the status of its machine."""
        fault = f"the cloud reports an error: {self.fault or 'no reason given'}"
        reasons = (
            (self.overdue, self.overdue),
            (self.status == ERROR, "" if self.began else fault),
            (self.deleting, DELETED_FROM_OUTSIDE),
            (not self.running and self.status != SHUTOFF, ENDED_FROM_OUTSIDE),
        )
        return MachineStatus(
            machine_id=self.machine_id,
            labels=self.labels,
            reference=self.id,
            running=self.running,
            began=self.began,
            started_wall=self.launched_wall,
            ended_wall=self.updated_wall if self.status in _ENDED_STATES else None,
            failed=fault if self.status == ERROR and self.began else "",
            lost=next((reason for applies, reason in reasons if applies), ""),
        )


class _Size(msgspec.Struct):
    vcpus: int = 0
    ram: int = 0


class _Fault(msgspec.Struct):
    message: str = ""


class _Volume(msgspec.Struct):
    id: str
    delete_on_termination: bool = False


class _Answer(msgspec.Struct):
    id: str
    status: str
    name: str = ""
    metadata: Mapping[str, str] = {}
    flavor: _Size = msgspec.field(default_factory=_Size)
    fault: _Fault | None = None
    updated: datetime | None = None
    launched: datetime | None = msgspec.field(default=None, name="OS-SRV-USG:launched_at")
    task: str | None = msgspec.field(default=None, name="OS-EXT-STS:task_state")
    volumes: tuple[_Volume, ...] = msgspec.field(default=(), name="os-extended-volumes:volumes_attached")

    def to_server(self) -> Server:
        return Server(
            id=self.id,
            machine_id=machine_id_from_labels(self.metadata, self.metadata.get(FACTORY_LABEL, "")),
            labels={key: value for key, value in self.metadata.items() if key.startswith(LABEL_PREFIX)},
            name=self.name,
            status=self.status,
            deleting=(self.task or "").endswith("deleting"),
            cores=self.flavor.vcpus,
            memory_mib=self.flavor.ram,
            launched_wall=_wall(self.launched),
            updated_wall=_wall(self.updated),
            fault=shorten(without_secrets(self.fault.message)) if self.fault else "",
            volumes=tuple(volume.id for volume in self.volumes if volume.delete_on_termination),
        )


class _Console(msgspec.Struct):
    output: str | None = None


class _One(msgspec.Struct):
    server: _Answer


def _wall(moment: datetime | None) -> float | None:
    """Convert to Unix seconds. Nova's times are in UTC, but not all of them say so."""
    return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp() if moment else None


async def list_servers(cloud: Cloud) -> list[Server]:
    """Return the project's servers of all factories; raises like `Cloud.send`."""
    try:
        answers = await cloud.list(COMPUTE, "/servers/detail", _Answer, tags=TAG)
    except RefusalError as refusal:
        if refusal.code != HTTPStatus.BAD_REQUEST:
            raise
        # The last server of a page may have been deleted before the next page was requested.
        answers = await cloud.list(COMPUTE, "/servers/detail", _Answer, tags=TAG)
    servers = (answer.to_server() for answer in answers if answer.status not in _DELETED_STATES)
    return [server for server in servers if server.machine_id]


async def find_server(cloud: Cloud, server_id: str) -> Server | None:
    """Return a server, or None if it has been deleted; raises like `Cloud.send`."""
    found = await cloud.find(COMPUTE, f"/servers/{server_id}", _One)
    return found.server.to_server() if found and found.server.status not in _DELETED_STATES else None


async def find_fault(cloud: Cloud, server_id: str) -> str:
    """Return why a server is in ERROR, or an empty string if the cloud does not say.

    Lists leave this out for servers that never got a host, and it is written a moment after the status.
    """
    for seconds in FAULT_WAITS_SECONDS:
        await asyncio.sleep(seconds)
        with suppress(RefusalError, UnavailableError):
            if (server := await find_server(cloud, server_id)) and server.fault:
                return server.fault
    return ""


async def save_console(cloud: Cloud, server: Server, path: Path) -> None:
    """Save the end of a console, which Nova shows only while the server runs; raises like `Cloud.send`.

    A file that the server has sent itself is kept.
    """
    if not await asyncio.to_thread(path.exists):
        body = {"os-getConsoleOutput": {"length": CONSOLE_LINES}}
        console = await cloud.send(COMPUTE, f"/servers/{server.id}/action", body, _Console)
        await asyncio.to_thread(write_atomically, path, (console.output or "").encode(), 0o600)
