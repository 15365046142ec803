"""Deletes the servers of discarded machines, again and again, until they are gone with ports and volumes."""

from __future__ import annotations

import math
import time
from collections.abc import Callable

import msgspec
import structlog

from vacnet.drivers.base import RefusalError
from vacnet.drivers.openstack.cloud import Cloud
from vacnet.drivers.openstack.ledger import Ledger
from vacnet.drivers.openstack.listing import ServerList
from vacnet.drivers.openstack.login import COMPUTE, NETWORK, NO_SERVICE, VOLUME
from vacnet.drivers.openstack.servers import BUILD, ERROR, Server, with_fault
from vacnet.machines.driver import UnavailableError
from vacnet.throttle import Throttle

LATE_SECONDS = 86400.0
"""How long a server is expected whose request got no answer."""
COPY_SECONDS = 7200.0
"""How long after its request a server is spared because Nova has not yet named its volume."""
DELETE_SECONDS = 20.0
"""For this long after a deletion, lists follow each other closely: the quota is about to become free."""

log = structlog.get_logger(__name__)


class _Port(msgspec.Struct):
    id: str
    device_id: str = ""


class _Volume(msgspec.Struct):
    status: str = ""


class _OneVolume(msgspec.Struct):
    volume: _Volume


class Sweeper:
    """Deletes what the ledger has of discarded machines."""

    retry_seconds = 60.0
    """Least time between two attempts to delete the same thing."""

    def __init__(
        self, cloud: Cloud, ledger: Ledger, listed: ServerList, poll_soon: Callable[[str], None]
    ) -> None:
        self._cloud = cloud
        self._ledger = ledger
        self._listed = listed
        self._poll_soon = poll_soon
        self._tried: dict[tuple[str, bool], tuple[float, float]] = {}
        """When it was first and last tried to delete a machine's server (True) or the rest (False)."""
        self._warnings = Throttle()

    async def delete_server(self, server: Server) -> None:
        """Delete a server, unless its volume would be lost; then `run` does. Raises like `Cloud.send`."""
        entry = self._ledger.entries.get(server.machine_id)
        if server.waits_for_volume and entry and time.time() < entry.asked_wall + COPY_SECONDS:
            self._warn(
                server.machine_id, f"{server} will be deleted when the cloud has finished creating its volume"
            )
            return
        self._note_attempt(server.machine_id, is_server=True)
        if server.has_unnamed_volume and server.status == ERROR:
            await self._ledger.note(await with_fault(self._cloud, server), self._cloud.login.scope)
        await self._cloud.delete(COMPUTE, f"/servers/{server.id}")
        self._listed.doubt(server.machine_id)

    async def run(self) -> None:
        """Make one attempt for each discarded machine that is due."""
        for machine_id in list(filter(self._ledger.is_discarded, self._ledger.entries)):
            entry = self._ledger.entries[machine_id]
            server = self._listed.servers.get(machine_id)
            try:
                if server is not None and not server.gone:
                    if self._is_due(machine_id, is_server=True):
                        await self.delete_server(server)
                elif server is not None:
                    if self._is_due(machine_id, is_server=False):
                        await self._delete_rest(server)
                elif not entry.server and time.time() > entry.asked_wall + LATE_SECONDS:
                    await self._ledger.forget(machine_id)
            except (RefusalError, UnavailableError) as error:
                self._warn(machine_id, str(error))
        self._tried = {key: at for key, at in self._tried.items() if key[0] in self._ledger.entries}
        for (machine_id, _), (first_at, _) in self._tried.items():
            if time.monotonic() < first_at + DELETE_SECONDS:
                self._poll_soon(machine_id)

    def _is_due(self, machine_id: str, *, is_server: bool) -> bool:
        """The rest is usually gone in a moment, so at first it is looked for more often."""
        first_at, last_at = self._tried.get((machine_id, is_server), (-math.inf, -math.inf))
        seconds = self.retry_seconds if is_server else min(self.retry_seconds, last_at - first_at)
        return math.isinf(last_at) or time.monotonic() >= last_at + seconds

    def _note_attempt(self, machine_id: str, *, is_server: bool) -> None:
        now = time.monotonic()
        first_at, _ = self._tried.get((machine_id, is_server), (now, now))
        self._tried[machine_id, is_server] = first_at, now

    async def _delete_rest(self, server: Server) -> None:
        """Delete the ports and volumes of a server that is gone, and forget it once Cinder has none."""
        machine_id = server.machine_id
        self._note_attempt(machine_id, is_server=False)
        entry = self._ledger.entries[machine_id]
        for port in await self._find_ports(entry.server):
            await self._cloud.delete(NETWORK, f"/ports/{port}")
            log.info("openstack.port-removed", id=machine_id, port=port)
        if not any([await self._delete_volume(volume) for volume in entry.volumes]):
            if server.has_unnamed_volume and server.status == BUILD and not entry.volumes:
                remedy = "look for a volume without a name in `openstack volume list --status available`"
                log.warning("openstack.volume-unknown", id=machine_id, server=server.id, remedy=remedy)
            await self._ledger.forget(machine_id)
            self._poll_soon(machine_id)

    async def _delete_volume(self, volume: str) -> bool:
        """Have a volume deleted, and return whether it may still exist."""
        found = await self._cloud.find(VOLUME, f"/volumes/{volume}", _OneVolume)
        if found is not None and found.volume.status != "deleting":
            try:
                await self._cloud.delete(VOLUME, f"/volumes/{volume}")
            except RefusalError as refusal:
                text = f"volume {volume} ({found.volume.status}) cannot be deleted now: {refusal.message}"
                raise RefusalError(refusal.code, text) from None
        return found is not None

    async def _find_ports(self, server_id: str) -> list[str]:
        """Return the ports that Nova failed to delete with a server. Those of others it only detaches."""
        try:
            ports = await self._cloud.list(NETWORK, "/ports", _Port, {"device_id": server_id})
        except UnavailableError as error:
            if error.problem.code == NO_SERVICE:
                return []
            raise
        return [port.id for port in ports if port.device_id == server_id]

    def _warn(self, machine_id: str, why: str) -> None:
        if self._warnings.is_due(machine_id, why):
            log.warning("openstack.not-deleted", id=machine_id, why=why)
