"""Servers as Nova describes them, and what their states mean for a machine."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path

import msgspec

from vacnet.disk import write_atomically
from vacnet.drivers.base import FACTORY_LABEL, RefusalError, machine_id_from_labels, shorten
from vacnet.drivers.engine import ENDED_FROM_OUTSIDE, EngineObject
from vacnet.drivers.openstack.cloud import Cloud, without_secrets
from vacnet.drivers.openstack.login import COMPUTE
from vacnet.machines.driver import MachineStatus
from vacnet.machines.spec import LABEL_PREFIX

TAG = "vacnet"
"""All servers and images of all factories have this tag."""
ACTIVE = "ACTIVE"
BUILD = "BUILD"
ERROR = "ERROR"
SHUTOFF = "SHUTOFF"
UNKNOWN = "UNKNOWN"
PAUSED_STATES = frozenset({"PAUSED", "SUSPENDED"})
_ENDED_STATES = frozenset({SHUTOFF, ERROR, "SHELVED", "SHELVED_OFFLOADED"})
_DELETED_STATES = frozenset({"DELETED", "SOFT_DELETED"})
_VOLUME_TASKS = frozenset({"networking", "block_device_mapping"})
"""In these steps of a build, Nova is about to have a volume made, or waits for it."""
_VOLUME_IN_FAULT = re.compile(r"Volume ([0-9a-f-]{36}) did not finish being created")
"""Nova names such a volume nowhere else, and Cinder does not let Nova delete it."""
FAULT_WAITS_SECONDS = (0.0, 1.0, 3.0)
CONSOLE_LINES = 2000
DELETED_FROM_OUTSIDE = "its server was deleted from outside vacnet"


@dataclass(frozen=True, slots=True, kw_only=True)
class Server(EngineObject):
    """A server of the project. If it is no factory's, `machine_id` is empty."""

    name: str
    status: str
    task: str = ""
    """What Nova is doing with it."""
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
    boots_from_volume: bool = False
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

    @property
    def has_unnamed_volume(self) -> bool:
        """Whether a volume may have been made for it whose id is not known."""
        return self.boots_from_volume and not self.began and not self.volumes

    @property
    def waits_for_volume(self) -> bool:
        return self.has_unnamed_volume and self.status == BUILD and self.task in _VOLUME_TASKS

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
            start_unconfirmed=self.running and not self.began,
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
    tags: tuple[str, ...] = (TAG,)
    image: object = None
    flavor: _Size = msgspec.field(default_factory=_Size)
    fault: _Fault | None = None
    updated: datetime | None = None
    launched: datetime | None = msgspec.field(default=None, name="OS-SRV-USG:launched_at")
    task: str | None = msgspec.field(default=None, name="OS-EXT-STS:task_state")
    volumes: tuple[_Volume, ...] = msgspec.field(default=(), name="os-extended-volumes:volumes_attached")

    def to_server(self) -> Server:
        fault = self.fault.message if self.fault else ""
        attached = (volume.id for volume in self.volumes if volume.delete_on_termination)
        machine_id = machine_id_from_labels(self.metadata, self.metadata.get(FACTORY_LABEL, ""))
        return Server(
            id=self.id,
            machine_id=machine_id if TAG in self.tags else "",
            labels={key: value for key, value in self.metadata.items() if key.startswith(LABEL_PREFIX)},
            name=self.name,
            status=self.status,
            task=self.task or "",
            deleting=(self.task or "").endswith("deleting"),
            gone=self.status in _DELETED_STATES,
            cores=self.flavor.vcpus,
            memory_mib=self.flavor.ram,
            launched_wall=_wall(self.launched),
            updated_wall=_wall(self.updated),
            fault=shorten(without_secrets(fault)),
            volumes=(*attached, *_VOLUME_IN_FAULT.findall(fault)),
            boots_from_volume=not self.image,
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
        answers = await cloud.list(COMPUTE, "/servers/detail", _Answer, {"tags": TAG})
    except RefusalError as refusal:
        if refusal.code != HTTPStatus.BAD_REQUEST:
            raise
        # The last server of a page may have been deleted before the next page was requested.
        answers = await cloud.list(COMPUTE, "/servers/detail", _Answer, {"tags": TAG})
    servers = (answer.to_server() for answer in answers)
    return [server for server in servers if server.machine_id and not server.gone]


async def list_changes(cloud: Cloud, since_wall: float) -> list[Server]:
    """Return the project's servers that have changed, also deleted ones; raises like `Cloud.send`.

    They are not selected by their tag, because a deleted server has none.
    """
    query = {"changes-since": f"{datetime.fromtimestamp(since_wall, UTC):%Y-%m-%dT%H:%M:%SZ}"}
    return [answer.to_server() for answer in await cloud.list(COMPUTE, "/servers/detail", _Answer, query)]


async def find_server(cloud: Cloud, server_id: str) -> Server | None:
    """Return a server, or None if it has been deleted; raises like `Cloud.send`."""
    found = await cloud.find(COMPUTE, f"/servers/{server_id}", _One)
    return found.server.to_server() if found and found.server.status not in _DELETED_STATES else None


async def with_fault(cloud: Cloud, server: Server) -> Server:
    """Return a server in ERROR with its fault, if the cloud gives one; raises like `Cloud.send`.

    Lists leave this out for servers that never got a host, and it is written a moment after the status.
    """
    for seconds in () if server.fault else FAULT_WAITS_SECONDS:
        await asyncio.sleep(seconds)
        if (found := await find_server(cloud, server.id)) and found.fault:
            return found
    return server


async def save_console(cloud: Cloud, server: Server, path: Path) -> None:
    """Save the end of a console, which Nova shows only while the server runs; raises like `Cloud.send`.

    A file that the server has sent itself is kept.
    """
    if not await asyncio.to_thread(path.exists):
        body = {"os-getConsoleOutput": {"length": CONSOLE_LINES}}
        console = await cloud.send(COMPUTE, f"/servers/{server.id}/action", body, _Console)
        await asyncio.to_thread(write_atomically, path, (console.output or "").encode(), 0o600)
