"""The images that a cloud already has, and which of them a target may boot."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec

from vacnet.config.model import Target
from vacnet.config.sections import GIB
from vacnet.config.site import PipeSource
from vacnet.disk import write_atomically
from vacnet.drivers.images import NoImages
from vacnet.drivers.openstack.cloud import Cloud, is_id
from vacnet.drivers.openstack.login import IMAGE
from vacnet.machines.driver import Images, UnavailableError
from vacnet.problems import Problem
from vacnet.tasks import Tasks

PROJECT_IMAGE = "image:"
"""An image's name begins with this if the cloud already has it."""
ACTIVE = "active"
COMMUNITY = "community"
FRESH_SECONDS = 60.0
"""How long Glance's answer about an image is used."""


class Image(msgspec.Struct, frozen=True):
    """An image as Glance describes it."""

    id: str
    status: str
    name: str | None = None
    owner: str | None = None
    visibility: str = ""
    created_at: datetime = datetime.fromtimestamp(0, UTC)
    updated_at: datetime | None = None
    size: int | None = None
    virtual_size: int | None = None
    min_disk: int = 0
    """GiB."""
    min_ram: int = 0
    """MiB."""
    vacnet_factory: str = ""
    """Which factory uploads it."""
    vacnet_pipe: str = ""
    """The prefix of the pipe for which it was uploaded."""
    vacnet_variant: str = ""
    """A digest of the properties that the site gave it."""

    @property
    def root_bytes(self) -> int:
        """The size of the root disk that it needs."""
        return max(self.min_disk * GIB, self.virtual_size or 0, self.size or 0, 1)


async def find_named(cloud: Cloud, name: str) -> list[Image]:
    """Return the active images with a name or id, the best first: the project's, then the newest.

    Those of the community count only if there is no other. Raises like `Cloud.send`.
    """
    project = (await cloud.scope()).project
    by_id = await cloud.find(IMAGE, f"/images/{name}", Image) if is_id(name) else None
    images = _active([by_id] if by_id else await cloud.list(IMAGE, "/images", Image, {"name": name}))
    if not images and not by_id:
        images = _active(await cloud.list(IMAGE, "/images", Image, {"name": name, "visibility": COMMUNITY}))
        if len({image.owner for image in images}) > 1:
            raise UnavailableError(_not_sure(name, "several projects have published one"))
    if not images:
        text = f"cloud {cloud.name} has no active image {name}"
        raise UnavailableError(
            "openstack.no-image", text, "choose an image that `openstack image list` shows"
        )
    return sorted(images, key=lambda one: (one.owner == project, one.created_at.timestamp()), reverse=True)


def choose_image(target: Target, images: Sequence[Image], project: str, pipes: Sequence[PipeSource]) -> Image:
    """Return the first image that a target may boot, or raise `UnavailableError`.

    A pipe is written outside the site, and its user_data can read all that is in an image.
    """
    prefix = target.image_pipe
    allowed = (one for pipe in pipes if pipe.prefix == prefix for one in pipe.allow_private_images)
    patterns = [pattern.removeprefix(PROJECT_IMAGE) for pattern in allowed]
    for image in images:
        is_named = any(fnmatchcase(name, one) for name in (image.id, image.name or "") for one in patterns)
        is_its_own = (image.owner, image.vacnet_pipe) == (project, prefix)
        if not prefix or image.visibility == "public" or is_named or is_its_own:
            return image
    name = target.root_image.removeprefix(PROJECT_IMAGE)
    text = (
        f"the pipe of {target.name} is not allowed to use {target.root_image} as its root_image, because "
        "the image is not public"
    )
    remedy = (
        f'if the pipe\'s authors are allowed to read everything in the image, add "{name}" to '
        f"allow_private_images in [pipes.{prefix}]"
    )
    raise UnavailableError("pipe.image-private", text, remedy)


def _active(images: Sequence[Image]) -> list[Image]:
    return [image for image in images if image.status == ACTIVE]


def _not_sure(name: str, why: str) -> Problem:
    text = f"anybody can publish a community image with the name {name}, and {why}"
    remedy = (
        f"find the right image with `openstack image list --community`, and specify it as {PROJECT_IMAGE}ID"
    )
    return Problem("openstack.community-image", text, remedy)


def why_unsafe(name: str, image: Image, project: str) -> Problem | None:
    """Return a warning if an image was found by its name among those of strangers."""
    if image.visibility != COMMUNITY or image.owner == project or image.id == name:
        return None
    return _not_sure(name, f"the image found, {image.id}, belongs to project {image.owner}")


def check_unpinned(target: Target) -> None:
    """Raise `UnavailableError` if a target wants its image checked, which is impossible for a project's."""
    if target.image_sha256 or target.image_sha512 or target.image_signing_dn:
        text = (
            f"the digest or signature of {target.root_image} cannot be checked, because the image exists "
            "only in the cloud"
        )
        remedy = "set root_image to a URL, or remove image_sha256, image_sha512 and image_signing_dn"
        raise UnavailableError("openstack.image-unchecked", text, remedy)


class NamedImages:
    """Finds the images that targets name with `image:`."""

    def __init__(self, cloud: Cloud, owners_file: Path) -> None:
        """`owners_file` keeps whose image each name has meant, so that no stranger can take a name over."""
        self.pipes: Sequence[PipeSource] = ()
        self._cloud = cloud
        self._owners_file = owners_file
        self._owners: dict[str, str | None] = {}
        with suppress(OSError, msgspec.DecodeError):
            self._owners = msgspec.json.decode(owners_file.read_bytes(), type=dict[str, str | None])
        self._found: dict[str, list[Image]] = {}
        self._found_at: dict[str, float] = {}
        self._lookups = Tasks[str, None]()

    async def find(self, target: Target) -> Image:
        """Return a target's image; raises like `Cloud.send`."""
        name = target.root_image.removeprefix(PROJECT_IMAGE)
        if name not in self._found_at or time.monotonic() >= self._found_at[name] + FRESH_SECONDS:
            await self._lookups.run(name, lambda: self._look_up(name))
        return self._choose(target, self._found[name])

    def why_refused(self, target: Target) -> Problem | None:
        """Return why a target's pipe may not boot its image, as far as the cloud has been asked for it."""
        try:
            if images := self._found.get(target.root_image.removeprefix(PROJECT_IMAGE)):
                self._choose(target, images)
        except UnavailableError as error:
            return error.problem
        return None

    def doubt(self) -> None:
        """Ask Glance again next time."""
        self._found_at.clear()

    async def close(self) -> None:
        await self._lookups.close()

    def _choose(self, target: Target, images: Sequence[Image]) -> Image:
        return choose_image(target, images, self._cloud.login.scope.project, self.pipes)

    async def _look_up(self, name: str) -> None:
        images = await find_named(self._cloud, name)
        owner = images[0].owner
        if self._owners.get(name, owner) != owner and why_unsafe(
            name, images[0], self._cloud.login.scope.project
        ):
            raise UnavailableError(
                _not_sure(name, f"the image found belongs to project {owner}, unlike the previous one")
            )
        if self._owners.get(name) != owner:
            self._owners[name] = owner
            with suppress(OSError):  # a full disk
                await asyncio.to_thread(_save, self._owners_file, msgspec.json.encode(self._owners))
        self._found[name] = images
        self._found_at[name] = time.monotonic()


def _save(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(path, content, 0o600)


class CloudImages(NoImages):
    """Implements `machines.driver.DriverImages`. This host keeps a copy of an image only to upload it."""

    def __init__(self, downloaded: Images, named: NamedImages) -> None:
        self._downloaded = downloaded
        self._named = named

    def is_fetching(self, target: Target) -> bool:
        return self._downloaded.is_fetching(target)

    async def fetch_again(self, target: Target) -> None:
        await self._downloaded.fetch_again(target)
        self._named.doubt()
