"""Creates the drivers of all engines, and the images and the metadata service for virtual machines."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from vacnet.agent.events import Notify
from vacnet.config.model import Model, Target
from vacnet.config.site import Settings
from vacnet.drivers.apptainer.driver import ApptainerDriver
from vacnet.drivers.docker.driver import DockerDriver
from vacnet.drivers.docker.pull import image_reference
from vacnet.drivers.engine import EngineDriver, machines_elsewhere
from vacnet.drivers.image_store import ImageStore
from vacnet.drivers.libvirt.driver import LibvirtDriver
from vacnet.drivers.local_addresses import refuse_local_image
from vacnet.drivers.openstack.driver import OpenStackDriver
from vacnet.drivers.openstack.offer import Offer
from vacnet.drivers.process.driver import ProcessDriver
from vacnet.factory.host import tick
from vacnet.factory.metadata_server import MetadataServer
from vacnet.fetch.fetcher import Fetcher
from vacnet.fetch.images import FetchedImages
from vacnet.fetch.user_data import local_path
from vacnet.machines.driver import Driver
from vacnet.machines.metadata_pages import SiteMetadata, read_site

AnyDriver = ProcessDriver | DockerDriver | LibvirtDriver | OpenStackDriver
Leftovers = frozenset[str]

OFFER_SECONDS = 1.0


def _earlier_engines(
    state: Path, current: Sequence[AnyDriver], makers: Mapping[str, Callable[[str, Leftovers], AnyDriver]]
) -> tuple[AnyDriver, ...]:
    """Create drivers for the engines that earlier settings named, and in which machines may still run."""
    addresses = {driver.name: driver.address for driver in current if isinstance(driver, EngineDriver)}
    return tuple(
        make(address, leftovers)
        for name, make in makers.items()
        for address, leftovers in machines_elsewhere(state, name, addresses.get(name, "")).items()
    )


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
        given = self._images, self._metadata

        def docker(socket: str, leftovers: Leftovers = frozenset()) -> DockerDriver:
            chosen = replace(initial.docker, socket=socket)
            return DockerDriver(chosen, state, name, leftovers=leftovers)

        def libvirt(uri: str, leftovers: Leftovers = frozenset()) -> LibvirtDriver:
            chosen = replace(initial.libvirt, uri=uri)
            processors = initial.factory.processors
            return LibvirtDriver(chosen, state, name, *given, processors=processors, leftovers=leftovers)

        def openstack(cloud: str, leftovers: Leftovers = frozenset()) -> OpenStackDriver:
            chosen = replace(initial.openstack, cloud=cloud)
            return OpenStackDriver(chosen, state, name, initial.space.name, *given, leftovers=leftovers)

        self.cloud = openstack(initial.openstack.cloud) if initial.openstack.cloud else None
        """The project's driver, if the factory looks after a project instead of its host."""
        self.offer = Offer()
        """What that project has room for."""
        self.all: tuple[AnyDriver, ...] = (
            (self.cloud,)
            if self.cloud
            else (
                ProcessDriver(initial.process, state, name),
                ApptainerDriver(initial.apptainer, initial.process, state, name, local_path),
                docker(initial.docker.socket),
                libvirt(initial.libvirt.uri),
            )
        )
        self.image_stores = {one.name: store for one in self.all if (store := self._image_store(one))}
        """By the name of the engine."""
        self.all += _earlier_engines(
            state, self.all, {"docker": docker, "libvirt": libvirt, "openstack": openstack}
        )
        self.use(initial)

    def by_model(self) -> dict[Model, Driver]:
        """Return the driver that starts the machines of each model."""
        current = [driver for driver in reversed(self.all) if not driver.leftovers]
        return {model: one for one in current for model in (Model if one is self.cloud else one.models)}

    async def fetch_again(self, target: Target) -> None:
        """Get the newest version of a target's image, if this host has a copy.

        Raises:
            UnavailableError: that has failed, and the copy stays.
        """
        driver = self.by_model().get(target.machine_model)
        if isinstance(driver, DockerDriver):
            await refuse_local_image(target, look_up=True)
            await driver.pulls.pull_again(image_reference(target.root_image))
        elif isinstance(driver, ApptainerDriver):
            await driver.pull_again(target)
        elif isinstance(driver, LibvirtDriver | OpenStackDriver):
            await self._images.download_again(target)
        if self.cloud:
            self.cloud.forget_images()

    def is_fetching(self, target: Target) -> bool:
        """Return whether a target's image is being pulled or downloaded."""
        driver = self.by_model().get(target.machine_model)
        if isinstance(driver, DockerDriver):
            return driver.pulls.is_pulling(image_reference(target.root_image))
        if isinstance(driver, ApptainerDriver):
            return driver.is_pulling(target)
        return self._images.is_downloading(target)

    async def identify_image(self, target: Target) -> bytes:
        """Return a digest of the image under a Docker target's tag; empty if there is none on this host.

        Raises:
            UnavailableError: the engine does not say.
        """
        driver = self.by_model().get(target.machine_model)
        if isinstance(driver, DockerDriver):
            return await driver.pulls.identify(image_reference(target.root_image))
        return b""

    def _image_store(self, driver: AnyDriver) -> ImageStore | None:
        if isinstance(driver, DockerDriver):
            return driver.pulls.pulled
        if isinstance(driver, ApptainerDriver):
            return driver.images
        return self._images if isinstance(driver, LibvirtDriver) else None

    def stored_image(self, target: Target) -> tuple[str, str] | None:
        """Return which of `image_stores` keeps a target's image, and under which key."""
        driver = self.by_model()[target.machine_model]
        key = ""
        if isinstance(driver, DockerDriver):
            key = image_reference(target.root_image)
        elif isinstance(driver, ApptainerDriver):
            key = driver.images.key(target)
        elif isinstance(driver, LibvirtDriver):
            key = self._images.key(target)
        return (driver.name, key) if key else None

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
