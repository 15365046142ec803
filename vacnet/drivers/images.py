"""The images of a driver that keeps none on this host."""

from __future__ import annotations

from collections.abc import Collection

from vacnet.config.model import Target


class NoImages:
    """Implements `machines.driver.DriverImages`."""

    def key(self, _target: Target, /) -> str:
        return ""

    async def has(self, _key: str, /) -> bool:
        return False

    async def keep_only(self, _keys: Collection[str], /) -> None:
        """Do nothing, as there is nothing to remove."""

    def is_fetching(self, _target: Target, /) -> bool:
        return False

    async def fetch_again(self, _target: Target, /) -> None:
        """Do nothing, as there is no copy."""

    async def identify(self, _target: Target, /) -> bytes:
        return b""
