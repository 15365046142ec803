"""Creates the drivers of all engines, and the images and the metadata service for virtual machines."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from vacnet.agent.events import Notify
from vacnet.config.model import Model, Settings
from vacnet.config.sections import DockerSettings, LibvirtSettings
from vacnet.drivers.apptainer.driver import ApptainerDriver
from vacnet.drivers.docker.driver import DockerDriver
from vacnet.drivers.engine import machines_elsewhere
from vacnet.drivers.host import GpuAllocator
from vacnet.drivers.libvirt.driver import LibvirtDriver
from vacnet.drivers.process.driver import ProcessDriver
from vacnet.factory.metadata_server import MetadataServer
from vacnet.fetch.fetcher import Fetcher
from vacnet.fetch.images import FetchedImages
from vacnet.fetch.user_data import local_path
from vacnet.machines.metadata_pages import SiteMetadata, read_site

AnyDriver = ProcessDriver | DockerDriver | LibvirtDriver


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
        processors = initial.factory.processors
        gpus = GpuAllocator()

        def docker(settings: DockerSettings, leftovers: frozenset[str] = frozenset()) -> DockerDriver:
            return DockerDriver(settings, state, name, gpus=gpus, leftovers=leftovers)

        def libvirt(settings: LibvirtSettings, leftovers: frozenset[str] = frozenset()) -> LibvirtDriver:
            given = self._images, self._metadata
            return LibvirtDriver(settings, state, name, *given, processors=processors, leftovers=leftovers)

        containers, domains = docker(initial.docker), libvirt(initial.libvirt)
        self.all: tuple[AnyDriver, ...] = (
            ProcessDriver(initial.process, state, name),
            ApptainerDriver(initial.apptainer, initial.process, state, name, local_path, gpus=gpus),
            containers,
            domains,
            # Machines may still run in engines that earlier settings named.
            *(
                docker(replace(initial.docker, socket=address), leftovers)
                for address, leftovers in machines_elsewhere(
                    state, containers.name, containers.address
                ).items()
            ),
            *(
                libvirt(replace(initial.libvirt, uri=address), leftovers)
                for address, leftovers in machines_elsewhere(state, domains.name, domains.address).items()
            ),
        )
        self.use(initial)

    def by_model(self) -> dict[Model, AnyDriver]:
        """Return the driver of each machine model. If several support it, the first one counts."""
        return {model: driver for driver in reversed(self.all) for model in driver.models}

    def use(self, settings: Settings) -> None:
        for driver in self.all:
            driver.use(settings)

    async def close(self) -> None:
        """Close the connections to all engines. Machines keep running."""
        await self._images.close()
        await self._metadata.close()
        await asyncio.gather(*(driver.close() for driver in self.all))
