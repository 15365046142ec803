"""Images in Glance: those that the project has, and those that are uploaded once and found by their digest.

The id of an uploaded image is derived from its digest. So if two factories need it at once, Glance lets only
one create it, and the other waits. Glance never takes an id again after its image was deleted, so there is a
sequence of ids, of which the first free one is used.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import time
import uuid
from datetime import UTC, datetime
from http import HTTPStatus
from typing import BinaryIO

import msgspec
import structlog

from vacnet.config.model import Target
from vacnet.config.sections import GIB
from vacnet.drivers.base import RefusalError, file_error
from vacnet.drivers.openstack.cloud import IMAGE, Cloud
from vacnet.drivers.openstack.servers import TAG
from vacnet.machines.driver import DiskImage, UnavailableError
from vacnet.tasks import StillRunningError, Tasks, in_own_thread

PROJECT_IMAGE = "image:"
"""An image's name begins with this if the project already has it."""
WAIT_SECONDS = 20.0
"""Enough for a small image. For a large one, it is not worth keeping the target's ticket any longer."""
STALE_SECONDS = {"queued": 600.0, "saving": 6 * 3600.0}
"""After this time in a state, another factory's upload counts as given up."""
IDS_MAX = 200
UPLOADING = "openstack.image-uploading"
_ACTIVE = "active"

log = structlog.get_logger(__name__)


class Image(msgspec.Struct, frozen=True):
    """An image as Glance describes it."""

    id: str
    status: str
    owner: str | None = None
    created_at: datetime = datetime.fromtimestamp(0, UTC)
    size: int | None = None
    virtual_size: int | None = None
    min_disk: int = 0
    """GiB."""
    min_ram: int = 0
    """MiB."""
    vacnet_factory: str = ""
    """Which factory uploads it."""

    @property
    def root_bytes(self) -> int:
        """The size of the root disk that it needs."""
        return max(self.min_disk * GIB, self.virtual_size or 0, self.size or 0, 1)


async def find_named(cloud: Cloud, name: str) -> Image:
    """Return the newest image with a name; those of the project go first. Raises like `Cloud.send`."""
    project = await cloud.project()
    usable = [one for one in await cloud.list(IMAGE, "/images", Image, name=name) if one.status == _ACTIVE]
    if not usable:
        text = f"cloud {cloud.name} has no active image {name}"
        raise UnavailableError("openstack.no-image", text, "choose one that `openstack image list` shows")
    return max(usable, key=lambda image: (image.owner == project, image.created_at.timestamp()))


def check_unpinned(target: Target) -> None:
    """Raise `UnavailableError` if a target wants its image checked, which is impossible for a project's."""
    if target.image_sha256 or target.image_sha512 or target.image_signing_dn:
        text = f"the digest or signature of {target.root_image} cannot be checked, as only the cloud has it"
        remedy = "set root_image to a URL, or remove image_sha256, image_sha512 and image_signing_dn"
        raise UnavailableError("openstack.image-unchecked", text, remedy)


class Uploads:
    """Uploads the images of one factory."""

    def __init__(self, cloud: Cloud, factory: str) -> None:
        self._cloud = cloud
        self._factory = factory
        self._digests: dict[tuple[int, ...], str] = {}
        """By a file's device, inode, size and time of modification."""
        self._tasks = Tasks[tuple[int, ...], Image](
            lambda _file, error: log.warning("openstack.upload-failed", why=str(error))
        )
        self._uploading = asyncio.Lock()

    async def provide(self, disk: DiskImage) -> Image:
        """Return the image in Glance that has the content of a file, after uploading it if need be.

        Raises:
            UnavailableError: it is still being uploaded, which continues, or that has failed.
        """
        try:
            file = await asyncio.to_thread(disk.path.open, "rb")  # at once: it goes with the machine
        except OSError as error:
            raise file_error("image.unreadable", f"{disk.path} cannot be read", error) from None
        status = os.fstat(file.fileno())
        key = (status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns)
        if key in self._tasks.running:
            file.close()
        try:
            return await self._tasks.run(key, lambda: self._provide(key, file, disk), WAIT_SECONDS)
        except StillRunningError:
            raise UnavailableError(UPLOADING, f"the image is being uploaded to {self._cloud.name}") from None

    async def close(self) -> None:
        await self._tasks.close()

    async def _provide(self, key: tuple[int, ...], file: BinaryIO, disk: DiskImage) -> Image:
        with file:
            if key not in self._digests:
                self._digests[key] = await in_own_thread(lambda: _sha256(file), "openstack-digest")
            try:
                return await self._find(self._digests[key]) or await self._add(self._digests[key], file, disk)
            except RefusalError as refusal:
                text = f"cloud {self._cloud.name} refuses the image: {refusal.message}"
                remedy = f"ask its admins, or use an image that it has: {PROJECT_IMAGE}NAME"
                raise UnavailableError("openstack.image-refused", text, remedy) from None

    async def _list(self, digest: str) -> list[Image]:
        """Return the project's images for a digest. Anybody else could publish one with such a name."""
        project = await self._cloud.project()
        images = await self._cloud.list(IMAGE, "/images", Image, name=_name(digest))
        return [image for image in images if image.owner == project]

    async def _find(self, digest: str) -> Image | None:
        return next((image for image in await self._list(digest) if image.status == _ACTIVE), None)

    async def _add(self, digest: str, file: BinaryIO, disk: DiskImage) -> Image:
        """Upload an image, or wait until another factory has done so."""
        async with self._uploading:  # so any unfinished image of this factory has been given up
            for image in await self._list(digest):
                if self._is_given_up(image):
                    await self._cloud.delete(IMAGE, f"/images/{image.id}")
            image, is_new = await self._create(digest, disk)
            if is_new:
                await self._cloud.upload(f"/images/{image.id}/file", file)
                log.info("openstack.image-uploaded", image=image.id, sha256=digest)
        for _ in range(int(WAIT_SECONDS)):
            if (found := await self._cloud.find(IMAGE, f"/images/{image.id}", Image)) is None:
                break
            if found.status == _ACTIVE:
                return found
            await asyncio.sleep(1.0)
        text = f"image {image.id} is not ready; factory {image.vacnet_factory} uploads it"
        raise UnavailableError(UPLOADING, text, "if that factory is gone, delete the image")

    def _is_given_up(self, image: Image) -> bool:
        if image.status not in STALE_SECONDS:
            return image.status == "killed"
        is_stale = time.time() > image.created_at.timestamp() + STALE_SECONDS[image.status]
        return is_stale or image.vacnet_factory == self._factory

    async def _create(self, digest: str, disk: DiskImage) -> tuple[Image, bool]:
        """Return the image that is to hold the file, and whether it has just been created."""
        project = await self._cloud.project()
        body = {
            "name": _name(digest),
            "disk_format": disk.format.value,
            "container_format": "bare",
            "visibility": "private",
            "min_disk": -(-disk.size_bytes // GIB),
            "tags": [TAG],
            "vacnet_factory": self._factory,
        }
        for number in range(IDS_MAX):
            image_id = str(uuid.uuid5(uuid.NAMESPACE_URL, f"vacnet:{project}/{digest}/{number}"))
            try:
                return await self._cloud.send(IMAGE, "/images", {**body, "id": image_id}, Image), True
            except RefusalError as refusal:
                if refusal.code != HTTPStatus.CONFLICT:
                    raise
            found = await self._cloud.find(IMAGE, f"/images/{image_id}", Image)
            if found is not None and found.owner == project:
                return found, False
        raise RefusalError(HTTPStatus.CONFLICT, f"it has been uploaded and deleted {IDS_MAX} times")


def _name(digest: str) -> str:
    return f"vacnet-sha256-{digest}"


def _sha256(file: BinaryIO) -> str:
    digest = hashlib.file_digest(file, "sha256").hexdigest()  # type: ignore[arg-type] # it is buffered
    file.seek(0)
    return digest
