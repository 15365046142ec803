"""Uploads images to Glance, each only once, and finds them again by their digest.

The id of an image is derived from its digest. So if two factories need it at once, Glance lets only one
create it, and the other waits. Glance never takes an id again after its image was deleted, so each day has a
sequence of ids, of which the first free one is used.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import time
import uuid
from collections.abc import Mapping
from http import HTTPStatus
from io import BufferedReader
from typing import BinaryIO, cast

import msgspec
import structlog

from vacnet.config.model import DAY_SECONDS
from vacnet.config.sections import GIB
from vacnet.drivers.base import RefusalError, file_error
from vacnet.drivers.openstack.cloud import Cloud
from vacnet.drivers.openstack.images import ACTIVE, FRESH_SECONDS, PROJECT_IMAGE, Image
from vacnet.drivers.openstack.login import IMAGE
from vacnet.drivers.openstack.servers import TAG
from vacnet.machines.driver import DiskImage, UnavailableError
from vacnet.tasks import StillRunningError, Tasks, in_own_thread

WAIT_SECONDS = 20.0
"""Enough for a small image. For a large one, it is not worth keeping the target's ticket any longer."""
QUEUED = "queued"
"""An image without data. It stays so if its upload is refused."""
STALE_SECONDS = {QUEUED: 600.0, "saving": 6 * 3600.0}
"""After this time in a state, another factory's upload counts as given up."""
IDS_MAX = 200
UPLOADING = "openstack.image-uploading"

log = structlog.get_logger(__name__)


class _Wanted(msgspec.Struct, frozen=True):
    """An image that Glance should have."""

    digest: str
    disk: DiskImage
    properties: Mapping[str, str]
    pipe: str

    @property
    def name(self) -> str:
        return f"vacnet-sha256-{self.digest}"

    @property
    def variant(self) -> str:
        """Tells apart images of the same file with other properties; empty if there are none."""
        text = msgspec.json.encode(dict(self.properties), order="sorted")
        return hashlib.sha256(text).hexdigest()[:16] if self.properties else ""


class Uploads:
    """Uploads the images of one factory."""

    def __init__(self, cloud: Cloud, factory: str) -> None:
        self._cloud = cloud
        self._factory = factory
        self._digests: dict[tuple[int, ...], str] = {}
        """By a file's device, inode, size and time of modification."""
        self._found: dict[tuple[str, str], tuple[float, Image]] = {}
        """By digest and variant, with the time at which Glance had it."""
        self._tasks = Tasks[tuple[int, ...], Image](
            lambda _file, error: log.warning("openstack.upload-failed", why=str(error))
        )
        self._uploading = asyncio.Lock()

    async def provide(self, disk: DiskImage, properties: Mapping[str, str], pipe: str) -> Image:
        """Return the image in Glance that has the content of a file, after uploading it if need be.

        `pipe` is the prefix of the pipe that has named the file, if any.

        Raises:
            UnavailableError: it is still being uploaded, which continues, or that has failed.
        """
        try:
            file = await asyncio.to_thread(disk.path.open, "rb")  # at once: it goes with the machine
        except OSError as error:
            raise file_error("image.unreadable", f"{disk.path} cannot be read", error) from None
        status = os.fstat(file.fileno())
        key = (status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns)

        async def provide() -> Image:
            with file:
                if key not in self._digests:
                    self._digests[key] = await in_own_thread(lambda: _sha256(file), "openstack-digest")
                return await self._provide(_Wanted(self._digests[key], disk, properties, pipe), file)

        if key in self._tasks.running:
            file.close()
        try:
            return await self._tasks.run(key, provide, WAIT_SECONDS)
        except StillRunningError:
            raise UnavailableError(UPLOADING, f"the image is being uploaded to {self._cloud.name}") from None

    def doubt(self) -> None:
        """Ask Glance again next time."""
        self._found.clear()

    async def close(self) -> None:
        await self._tasks.close()

    async def _provide(self, wanted: _Wanted, file: BinaryIO) -> Image:
        key = wanted.digest, wanted.variant
        if key in self._found and time.monotonic() < self._found[key][0] + FRESH_SECONDS:
            return self._found[key][1]
        try:
            active = (image for image in await self._list(wanted) if image.status == ACTIVE)
            image = next(active, None) or await self._add(wanted, file)
        except RefusalError as refusal:
            text = f"cloud {self._cloud.name} rejected the image: {refusal.message}"
            remedy = f"ask its admins, or use an image that is already in the cloud: {PROJECT_IMAGE}NAME"
            raise UnavailableError("openstack.image-refused", text, remedy) from None
        self._found[key] = time.monotonic(), image
        return image

    async def _list(self, wanted: _Wanted) -> list[Image]:
        """Return the project's images for a file. Anybody else could publish one with such a name."""
        project = (await self._cloud.scope()).project
        images = await self._cloud.list(IMAGE, "/images", Image, {"name": wanted.name})
        return [one for one in images if (one.owner, one.vacnet_variant) == (project, wanted.variant)]

    async def _add(self, wanted: _Wanted, file: BinaryIO) -> Image:
        """Upload an image, or wait until another factory has done so."""
        async with self._uploading:  # so any unfinished image of this factory has been given up
            image, is_ours = await self._take_over(wanted) or await self._create(wanted)
            if is_ours:
                await self._cloud.upload(f"/images/{image.id}/file", file)
                log.info("openstack.image-uploaded", image=image.id, sha256=wanted.digest)
        for _ in range(int(WAIT_SECONDS)):
            if (found := await self._cloud.find(IMAGE, f"/images/{image.id}", Image)) is None:
                break
            if found.status == ACTIVE:
                return found
            await asyncio.sleep(1.0)
        text = f"image {image.id} is not ready; factory {image.vacnet_factory} is uploading it"
        raise UnavailableError(UPLOADING, text, "if that factory is gone, delete the image")

    async def _take_over(self, wanted: _Wanted) -> tuple[Image, bool] | None:
        """Return an image that was begun earlier, and whether it is free for the data; delete broken ones."""
        for image in await self._list(wanted):
            if not self._is_given_up(image):
                if image.status in {ACTIVE, *STALE_SECONDS}:
                    return image, False
            elif image.status == QUEUED:
                return image, True
            else:
                await self._cloud.delete(IMAGE, f"/images/{image.id}")
        return None

    def _is_given_up(self, image: Image) -> bool:
        if image.status not in STALE_SECONDS:
            return image.status == "killed"
        is_stale = (
            time.time() > (image.updated_at or image.created_at).timestamp() + STALE_SECONDS[image.status]
        )
        return is_stale or (image.vacnet_factory == self._factory)

    async def _create(self, wanted: _Wanted) -> tuple[Image, bool]:
        """Return the image that is to hold the file, and whether it has just been created."""
        project = (await self._cloud.scope()).project
        day = int(time.time() // DAY_SECONDS)
        own = {"vacnet_factory": self._factory, "vacnet_pipe": wanted.pipe, "vacnet_variant": wanted.variant}
        body = {
            **wanted.properties,
            **{key: value for key, value in own.items() if value},
            "name": wanted.name,
            "disk_format": wanted.disk.format.value,
            "container_format": "bare",
            "visibility": "private",
            "min_disk": -(-wanted.disk.size_bytes // GIB),
            "tags": [TAG],
        }
        for number in range(IDS_MAX):
            seed = f"vacnet:{project}/{wanted.digest}/{wanted.variant}/{day}/{number}"
            image_id = str(uuid.uuid5(uuid.NAMESPACE_URL, seed))
            try:
                return await self._cloud.send(IMAGE, "/images", {**body, "id": image_id}, Image), True
            except RefusalError as refusal:
                if refusal.code != HTTPStatus.CONFLICT:
                    raise
            found = await self._cloud.find(IMAGE, f"/images/{image_id}", Image)
            if found is not None and found.owner == project:
                return found, False
        raise RefusalError(HTTPStatus.CONFLICT, f"it has been uploaded and deleted {IDS_MAX} times today")


def _sha256(file: BinaryIO) -> str:
    digest = hashlib.file_digest(cast("BufferedReader", file), "sha256").hexdigest()
    file.seek(0)
    return digest
