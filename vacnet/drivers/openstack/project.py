"""What a factory knows of its project, and the share of the quota that its servers take."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Mapping

from vacnet.config.model import Target
from vacnet.config.sections import OpenStackSettings
from vacnet.drivers.base import RefusalError
from vacnet.drivers.openstack.cloud import Cloud
from vacnet.drivers.openstack.quota import (
    Amount,
    Flavor,
    Needs,
    Offer,
    Room,
    choose_flavor,
    list_flavors,
    make_offer,
    read_quota,
)
from vacnet.drivers.openstack.request import Networks, find_network
from vacnet.drivers.openstack.servers import Server
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import LABEL_PREFIX
from vacnet.tasks import StillRunningError, Tasks

CATALOG_SECONDS = 600.0
"""How long flavors and the network are taken to stay the same."""


class Project:
    """The flavors, network and quota of a project.

    Nova counts new servers late. So the factory counts its own servers itself, from the moment at which it
    decides to request one, and takes from Nova only what others use.
    """

    quota_seconds = 8.0
    """How long an answer about the quota is used."""

    def __init__(self, cloud: Cloud, settings: OpenStackSettings) -> None:
        self.settings = settings
        self.networks: Networks = ""
        self._cloud = cloud
        self._flavors: list[Flavor] = []
        self._limit = self._others = Amount()
        self._catalog_at = self._quota_at = -math.inf
        self._listed: Mapping[str, tuple[Amount, int]] = {}
        """For each machine with a server: what that takes of the quota, and the machine's processors."""
        self._reserved: dict[str, tuple[Amount, int]] = {}
        """The same for servers that have not been listed yet."""
        self._reads = Tasks[None, None]()

    def use(self, settings: OpenStackSettings) -> None:
        if settings != self.settings:
            self.settings = settings
            self.doubt()

    def doubt(self) -> None:
        """Make `refresh` ask for everything, because something may have changed."""
        self._catalog_at = self._quota_at = -math.inf

    async def refresh(self, seconds: float | None = None) -> None:
        """Ask the cloud for what is not known or too old. After `seconds`, a recent answer will do.

        Raises:
            UnavailableError: no servers can be started.
        """
        try:
            await self._reads.run(None, self._read, seconds)
        except RefusalError as refusal:
            text = f"cloud {self._cloud.name} does not show the project's resources: {refusal.message}"
            raise UnavailableError("openstack.refused", text, "ask the cloud's admins") from None
        except StillRunningError:
            if time.monotonic() > self._quota_at + self._cloud.seconds:
                text = f"cloud {self._cloud.name} has not answered yet"
                raise UnavailableError("openstack.slow", text) from None

    async def close(self) -> None:
        await self._reads.close()

    async def _read(self) -> None:
        now, settings = time.monotonic(), self.settings
        if now >= self._quota_at + self.quota_seconds:
            before = self._own()
            quota = await read_quota(self._cloud)
            own = before + self._own().beyond(before)  # Nova may have counted a server that is gone by now
            self._limit, self._others = quota.limit, quota.used.beyond(own)
            self._quota_at = now
        if now >= self._catalog_at + CATALOG_SECONDS:
            self._flavors = await list_flavors(self._cloud, settings.flavors)
            self.networks = await find_network(self._cloud, settings.network)
            self._catalog_at = now if settings == self.settings else -math.inf

    def count(self, servers: Mapping[str, Server], is_over: Callable[[str], bool]) -> None:
        """Take note of the factory's servers, by machine id. Those of ended machines still use quota."""
        self._listed = {
            key: (Amount(server.cores, 1, server.memory_mib), 0 if is_over(key) else _processors(server))
            for key, server in servers.items()
        }
        self._reserved = {key: taken for key, taken in self._reserved.items() if key not in servers}

    def reserve(self, machine_id: str, needs: Needs) -> Flavor:
        """Choose a machine's flavor and count it, or raise `UnavailableError` if there is no room."""
        room = self._room()
        flavor = choose_flavor(room.rank(self._flavors), needs, self.settings)
        if why := room.why_full(flavor):
            raise UnavailableError(why)
        self._reserved[machine_id] = flavor.amount, needs.processors
        return flavor

    def release(self, machine_id: str) -> None:
        """Note that a machine is over. If it has a server, that counts until it is no longer listed."""
        self._reserved.pop(machine_id, None)
        if machine_id in self._listed:
            self._listed = {**self._listed, machine_id: (self._listed[machine_id][0], 0)}

    def offer(self, targets: Iterable[Target]) -> Offer:
        """Return what there is room for. Until the cloud has answered, that is only what runs."""
        held = sum(processors for _, processors in self._taken())
        if not self.networks:
            return Offer(held, is_known=False)
        return make_offer(self._room(), held, self._flavors, targets, self.settings)

    def _taken(self) -> Iterable[tuple[Amount, int]]:
        return {**self._reserved, **self._listed}.values()

    def _own(self) -> Amount:
        return sum((amount for amount, _ in self._taken()), Amount())

    def _room(self) -> Room:
        return Room(self._limit, self._others, self._own(), self.settings.processors)


def _processors(server: Server) -> int:
    """Return the processors of a server's machine, which are at most its flavor's."""
    label = server.labels.get(f"{LABEL_PREFIX}processors", "")
    return min(int(label), server.cores) if label.isdecimal() else server.cores
