"""What a factory knows of its project, and the share of the quota that its servers take."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.config.sections import OpenStackSettings
from vacnet.drivers.base import RefusalError
from vacnet.drivers.openstack.cloud import Cloud
from vacnet.drivers.openstack.flavors import Flavor, Needs, list_flavors
from vacnet.drivers.openstack.offer import NEARLY_FITS, Chooser, Offer, make_offer
from vacnet.drivers.openstack.quota import Amount, Quota, Room, read_quota
from vacnet.drivers.openstack.refusals import About, about, exceeded_parts, remedy_for
from vacnet.drivers.openstack.request import Networks, find_networks
from vacnet.drivers.openstack.servers import Server
from vacnet.drivers.openstack.shortages import ANY, Choice, Shortages
from vacnet.machines.driver import NameTakenError, TryAnotherError, UnavailableError
from vacnet.machines.spec import LABEL_PREFIX
from vacnet.problems import Problem
from vacnet.tasks import StillRunningError, Tasks

CATALOG_SECONDS = 600.0
"""How long flavors and the network are taken to stay the same."""
ZERO_SECONDS = 3600.0
"""How long a limit of 0 is believed after the cloud has refused a server for it."""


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
        self._shortages = Shortages()
        self._quota = Quota(Amount(), Amount())
        self._others = Amount()
        self._exceeded_at: dict[int, float] = {}
        """For each of `Amount.parts`, when the cloud last refused a server for it."""
        self._catalog_at = self._quota_at = -math.inf
        self._listed: Mapping[str, tuple[Amount, int]] = {}
        """For each machine with a server: what that takes of the quota, and the machine's processors."""
        self._reserved: dict[str, tuple[Amount, int]] = {}
        """The same for servers that have not been listed yet."""
        self._idle: tuple[object, tuple[Problem, ...]] = None, ()
        self._reads = Tasks[None, None]()

    def use(self, settings: OpenStackSettings) -> None:
        if settings != self.settings:
            self.settings = settings
            self._cloud.pace.per_second = settings.requests_per_second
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
            text = f"cloud {self._cloud.name} did not list the project's resources: {refusal.message}"
            raise UnavailableError("openstack.refused", text, "ask the cloud's admins") from None
        except StillRunningError:
            if time.monotonic() > self._quota_at + self._cloud.seconds:
                text = f"cloud {self._cloud.name} has not responded yet"
                raise UnavailableError("openstack.slow", text) from None

    async def close(self) -> None:
        await self._reads.close()

    async def _read(self) -> None:
        now = time.monotonic()
        settings = self.settings
        if now >= self._quota_at + self.quota_seconds:
            before = self._own()
            quota = await read_quota(self._cloud)
            own = before + self._own().beyond(before)  # Nova may have counted a server that is gone by now
            self._quota, self._others = quota, quota.used.beyond(own)
            self._quota_at = now
        if now >= self._catalog_at + CATALOG_SECONDS:
            self._flavors = await list_flavors(self._cloud, settings.flavors)
            self.networks = await find_networks(self._cloud, settings)
            self._catalog_at = now if settings == self.settings else -math.inf

    def count(self, servers: Mapping[str, Server], is_over: Callable[[str], bool]) -> None:
        """Take note of the factory's servers, by machine id. Those of ended machines still use quota."""
        self._listed = {
            key: (Amount(server.cores, 1, server.memory_mib), 0 if is_over(key) else _processors(server))
            for key, server in servers.items()
        }
        self._reserved = {key: taken for key, taken in self._reserved.items() if key not in servers}

    def reserve(self, machine_id: str, needs: Needs) -> Choice:
        """Choose a machine's flavor and zone and count it, or raise `UnavailableError` without room."""
        chooser = self._chooser()
        choice = chooser.choose(needs)
        if why := chooser.why_full(choice.flavor):
            raise UnavailableError(why)
        self._reserved[machine_id] = choice.flavor.amount, needs.processors
        return choice

    def note_built(self, choice: Choice) -> None:
        self._shortages.note_success(choice)

    def note_refusal(self, refusal: RefusalError, choice: Choice, needs: Needs) -> UnavailableError | None:
        """Learn from a refused server, and return why its machine is not made; None if it has failed."""
        self.doubt()
        self._exceeded_at |= dict.fromkeys(exceeded_parts(refusal), time.monotonic())
        text = f"cloud {self._cloud.name} rejected a server of {choice}: {refusal.message}"
        if (cause := about(refusal)) is About.NAME:
            return NameTakenError("name.refused", text, "the next machine gets another name")
        if cause is not None:
            flavor_id = choice.flavor.id
            zone = choice.zone
            self._shortages.note_refusal(
                ANY if cause is About.ZONE else flavor_id, ANY if cause is About.FLAVOR else zone
            )
            with suppress(UnavailableError):  # the flavors have changed meanwhile
                if not self._shortages.is_avoided(other := self._chooser(choice.flavor.amount).choose(needs)):
                    return TryAnotherError("openstack.try-another", text, f"the factory now tries {other}")
        remedy = remedy_for(refusal)
        return UnavailableError("engine.cannot-start", text, remedy) if remedy else None

    def release(self, machine_id: str) -> None:
        """Note that a machine is over. If it has a server, that counts until it is no longer listed."""
        self._reserved.pop(machine_id, None)
        if machine_id in self._listed:
            self._listed = {**self._listed, machine_id: (self._listed[machine_id][0], 0)}

    def offer(self, targets: Sequence[Target]) -> Offer:
        """Return what there is room for. Until the cloud has answered, that is only what runs."""
        held = sum(processors for _, processors in self._taken())
        if not self.networks:
            return Offer(held, is_known=False)
        return replace(make_offer(self._chooser(), held, targets), idle_cores=self._idle_cores(targets))

    def _idle_cores(self, targets: Sequence[Target]) -> tuple[Problem, ...]:
        """Return the warnings for `Offer.idle_cores`. It is asked for every second, but rarely changes."""
        if (given := (targets, self._flavors, self.settings, self._limit())) != self._idle[0]:
            chooser = Chooser.for_empty_project(self._flavors, self._limit(), self.settings)
            found = filter(None, (chooser.why_idle(target) for target in targets if target.target_share > 0))
            self._idle = given, tuple(why for why in found if why.code == NEARLY_FITS)
        return self._idle[1]

    def _taken(self) -> Iterable[tuple[Amount, int]]:
        return {**self._reserved, **self._listed}.values()

    def _own(self) -> Amount:
        return Amount(*map(sum, zip(*(amount.parts for amount, _ in self._taken()), strict=True)))

    def _limit(self) -> Amount:
        since = time.monotonic() - ZERO_SECONDS
        return self._quota.limit_unless_zero({part for part, at in self._exceeded_at.items() if at > since})

    def _chooser(self, freed: Amount | None = None) -> Chooser:
        """`freed` is the size of a server of the factory that is about to go."""
        own = self._own().beyond(freed or Amount())
        room = Room(self._limit(), self._others, own, self.settings.processors)
        return Chooser(self._flavors, room, self._shortages, self.settings)


def _processors(server: Server) -> int:
    """Return the processors of a server's machine, which are at most its flavor's."""
    label = server.labels.get(f"{LABEL_PREFIX}processors", "")
    return min(int(label), server.cores) if label.isdecimal() else server.cores
