"""The images of a factory's targets in Docker or Podman."""

from __future__ import annotations

from collections.abc import Collection

from vacnet.config.model import Target
from vacnet.drivers.docker.pull import ImagePulls, image_reference
from vacnet.drivers.local_addresses import refuse_local_image


class DockerImages:
    """Implements `machines.driver.DriverImages`. An image's key is its name in the engine."""

    def __init__(self, pulls: ImagePulls) -> None:
        self._pulls = pulls

    def key(self, target: Target) -> str:
        return image_reference(target.root_image)

    async def has(self, key: str) -> bool:
        return await self._pulls.pulled.has(key)

    async def keep_only(self, keys: Collection[str]) -> None:
        await self._pulls.pulled.keep_only(keys)

    def is_fetching(self, target: Target) -> bool:
        return self._pulls.is_pulling(self.key(target))

    async def fetch_again(self, target: Target) -> None:
        await refuse_local_image(target, look_up=True)
        await self._pulls.pull_again(self.key(target))

    async def identify(self, target: Target) -> bytes:
        return await self._pulls.identify(self.key(target))
