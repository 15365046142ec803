"""Creates the drivers of all engines, and the images and the metadata service for virtual machines."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from vacnet.agent.events import Notify
from vacnet.config.engines import (
    APPTAINER,
    DOCKER,
    HOST_ENGINES,
    LIBVIRT,
    OPENSTACK,
    PROCESS,
    EngineTraits,
    Model,
)
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.drivers.apptainer.driver import ApptainerDriver
from vacnet.drivers.docker.driver import DockerDriver
from vacnet.drivers.engine import EngineDriver, machines_elsewhere
from vacnet.drivers.libvirt.driver import LibvirtDriver
from vacnet.drivers.openstack.driver import OpenStackDriver
from vacnet.drivers.openstack.offer import Offer
from vacnet.drivers.process.driver import ProcessDriver
from vacnet.factory.host import tick
from vacnet.factory.metadata_server import MetadataServer
from vacnet.fetch.fetcher import Fetcher
from vacnet.fetch.images import FetchedImages
from vacnet.fetch.user_data import local_path
from vacnet.machines.driver import DriverImages, Images, MetadataService
from vacnet.machines.metadata_pages import SiteMetadata, read_site

AnyDriver = ProcessDriver | EngineDriver[Any]

OFFER_SECONDS = 1.0


class _Order(msgspec.Struct, frozen=True, kw_only=True):
    """What a driver is made from."""

    settings: Settings
    state: Path
    factory: str
    images: Images
    metadata: MetadataService
    address: str = ""
    """Of an engine that earlier settings named; empty for the one that the settings name."""
    leftovers: frozenset[str] = frozenset()
    """The machines that are still on that earlier engine."""


def _process(order: _Order) -> ProcessDriver:
    return ProcessDriver(order.settings.process, order.state, order.factory)


def _apptainer(order: _Order) -> ApptainerDriver:
    settings = order.settings
    return ApptainerDriver(settings.apptainer, settings.process, order.state, order.factory, local_path)


def _docker(order: _Order) -> DockerDriver:
    own = order.settings.docker
    chosen = replace(own, socket=order.address or own.socket)
    return DockerDriver(chosen, order.state, order.factory, leftovers=order.leftovers)


def _libvirt(order: _Order) -> LibvirtDriver:
    own = order.settings.libvirt
    return LibvirtDriver(
        replace(own, uri=order.address or own.uri),
        order.state,
        order.factory,
        order.images,
        order.metadata,
        processors=order.settings.factory.processors,
        leftovers=order.leftovers,
    )


def _openstack(order: _Order) -> OpenStackDriver:
    own = order.settings.openstack
    return OpenStackDriver(
        replace(own, cloud=order.address or own.cloud),
        order.state,
        order.factory,
        order.settings.space.name,
        order.images,
        order.metadata,
        leftovers=order.leftovers,
    )


MAKERS: Mapping[EngineTraits, Callable[[_Order], AnyDriver]] = {
    PROCESS: _process,
    APPTAINER: _apptainer,
    DOCKER: _docker,
    LIBVIRT: _libvirt,
    OPENSTACK: _openstack,
}


def _earlier_drivers(order: _Order, current: Mapping[EngineTraits, AnyDriver]) -> Iterator[AnyDriver]:
    """Create drivers for the engines that earlier settings named, and in which machines may still run."""
    for engine, make in MAKERS.items():
        if engine.has_address:
            present = current[engine].address if engine in current else ""
            for address, leftovers in machines_elsewhere(order.state, engine.name, present).items():
                yield make(replace(order, address=address, leftovers=leftovers))


class Drivers:
    """All drivers of this version. The library of an engine is loaded when it is first used."""

    def __init__(
        self, settings: Callable[[], Settings], name: str, fetcher: Fetcher, notify: Callable[[Notify], None]
    ) -> None:
        """Create the drivers from the current `settings`; `name` labels the factory's objects in engines."""
        initial = settings()
        state = Path(initial.state_directory)

        def site() -> SiteMetadata:
            metadata = settings().metadata
            return read_site(metadata.vendor_data_file, metadata.root_public_key)

        self._images = FetchedImages(fetcher, state / "images", notify)
        self._metadata = MetadataServer(site, settings=initial.metadata)
        order = _Order(
            settings=initial, state=state, factory=name, images=self._images, metadata=self._metadata
        )
        self.cloud = _openstack(order) if initial.in_cloud else None
        """The project's driver, if the factory looks after a project instead of its host."""
        self.offer = Offer()
        """What that project has room for."""
        drivers = [self.cloud] if self.cloud else [MAKERS[engine](order) for engine in HOST_ENGINES]
        current = {driver.traits: driver for driver in drivers}
        self.all = (*drivers, *_earlier_drivers(order, current))
        self.by_model = {model: current[initial.engine_of(model)] for model in Model}
        """The driver that starts the machines of each model."""
        self.images = {driver.traits.name: driver.images for driver in drivers}
        """By the name of the engine."""
        self.use(initial)

    def images_of(self, target: Target) -> DriverImages:
        """Return the images of the driver that starts a target's machines."""
        return self.by_model[target.machine_model].images

    def stored_image(self, target: Target) -> tuple[str, str] | None:
        """Return which of `images` keeps a target's image, and under which key."""
        driver = self.by_model[target.machine_model]
        key = driver.images.key(target)
        return (driver.traits.name, key) if key else None

    def update_offer(self, targets: Sequence[Target], changed: Callable[[], None]) -> None:
        """Work out `offer` again, without asking the cloud, and call `changed` if it has changed."""
        if self.cloud and (offer := self.cloud.offer(targets)) != self.offer:
            self.offer = offer
            changed()

    async def follow_offer(
        self, targets: Callable[[], Sequence[Target]], changed: Callable[[], None]
    ) -> None:
        while True:
            self.update_offer(targets(), changed)
            await tick(OFFER_SECONDS)

    def use(self, settings: Settings) -> None:
        for driver in self.all:
            driver.use(settings)

    async def close(self) -> None:
        """Close the connections to all engines. Machines keep running."""
        await self._images.close()
        await self._metadata.close()
        await asyncio.gather(*(driver.close() for driver in self.all))
