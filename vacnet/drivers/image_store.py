"""What a factory needs to remove old images, wherever they are kept."""

from __future__ import annotations

from collections.abc import Collection
from typing import Protocol


class ImageStore(Protocol):
    """An engine's images, or a cache. It knows each image by a key that contains no secret.

    Methods raise `UnavailableError` or `RefusalError` if an engine fails, and `OSError` if a disk does.
    """

    async def has(self, key: str) -> bool:
        """Return whether an image is on this host."""

    async def keep_only(self, keys: Collection[str]) -> None:
        """Remove all other images that vacnet has fetched, unless somebody else needs them."""
