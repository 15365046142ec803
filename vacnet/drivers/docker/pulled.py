"""Marks the images that a factory has pulled, and removes them when nobody needs them.

A pulled image cannot be given a label, so the mark is a further tag:
``vacnet.invalid/pulled-FACTORY:IMAGE-TAG``, with a short digest for each of the three. Marks are in the
engine, so they survive the factory, and vanish if somebody removes the image and pulls it by hand.

A factory that needs a marked image adds marks of its own, and the last one to drop its marks removes the
image. An image without marks is never touched. Neither is one with a container, or with a tag that has no
mark.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

import msgspec
import structlog

from vacnet.drivers.base import RefusalError
from vacnet.drivers.docker.client import DockerClient

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

MARK = "vacnet.invalid/pulled-"
"""No registry can have this name (RFC 2606), so nothing is ever pulled from it or pushed to it."""
_PODMAN_BAD_NAME = "normalizing name"

log = structlog.get_logger(__name__)


class _Image(msgspec.Struct, frozen=True):
    id: str
    tags: frozenset[str]
    """Without the marks."""
    marks: frozenset[str]

    @property
    def short_id(self) -> str:
        return self.id.removeprefix("sha256:")[:12]

    def suffix(self, tag: str) -> str:
        """Return what follows the colon in the marks for a tag."""
        return f"{self.short_id}-{_digest(tag)}"

    @property
    def suffixes(self) -> set[str]:
        return {mark.partition(":")[2] for mark in self.marks}

    @property
    def has_foreign_tag(self) -> bool:
        return not self.suffixes.issuperset(map(self.suffix, self.tags))


class PulledImages:
    """The images that a factory has pulled into an engine."""

    def __init__(self, client: DockerClient, factory: str) -> None:
        self._client = client
        self._prefix = f"{MARK}{_digest(factory)}:"

    @contextmanager
    def marking(self, api: Api, name: str) -> Iterator[None]:
        """Mark the image that the block pulls, unless somebody else has brought it here before. Blocks."""
        try:
            before = {image.id: image for image in map(_parse, api.images())}
        except OSError as error:  # which includes the engine's refusals
            before = None
            _log_not_marked(name, error)
        yield
        try:
            if before is not None and (image := _find(api, name)):
                self._mark_pulled(api, name, image, before.get(image.id))
        except OSError as error:
            _log_not_marked(name, error)

    def _mark_pulled(self, api: Api, name: str, image: _Image, before: _Image | None) -> None:
        if before and not before.marks:
            return
        tags = _tags_for(name, image.tags - before.tags if before else image.tags)
        suffixes = image.suffixes.union(map(image.suffix, tags))
        self._mark(api, image, suffixes or {image.suffix("")})  # a pull by digest adds no tag

    def _mark(self, api: Api, image: _Image, suffixes: Collection[str]) -> None:
        for mark in {self._prefix + suffix for suffix in suffixes} - image.marks:
            api.add_tag(image.id, mark)

    async def has(self, key: str) -> bool:
        return await self._id_of(key) is not None

    async def keep_only(self, keys: Collection[str]) -> None:
        # Listed first, so that an image that arrives meanwhile is not taken for one that nobody needs.
        marked = await self._client.make(lambda api: api.images(filters={"reference": f"{MARK}*"}))
        if not marked:
            return
        needed = {await self._id_of(name) for name in keys}
        ids = {_parse(data).id for data in marked}
        for image_id in ids.difference(needed):
            await self._client.make(partial(self._release, image_id=image_id))
        for image_id in ids & needed:
            await self._client.make(partial(self._keep, image_id=image_id))

    async def _id_of(self, name: str) -> str | None:
        """Return None for an invalid name too, so that one bad target does not stop all removals."""
        try:
            image = await self._client.ask(partial(_find, name=name))
        except RefusalError as refusal:
            if refusal.code == HTTPStatus.BAD_REQUEST or _PODMAN_BAD_NAME in refusal.message:
                return None
            raise
        return image.id if image else None

    def _keep(self, api: Api, image_id: str) -> None:
        if image := _find(api, image_id):
            self._mark(api, image, image.suffixes)

    def _release(self, api: Api, image_id: str) -> None:
        image = _find(api, image_id)
        if image is None or image.has_foreign_tag:
            return
        own = [mark for mark in image.marks if mark.startswith(self._prefix)]
        if not own or _has_container(api, image):
            return
        for mark in own:
            api.delete_image(mark)
        left = _find(api, image_id)  # only now, since another factory may be dropping its marks too
        if left and (left.marks or left.tags != image.tags):
            return
        for tag in image.tags:
            api.delete_image(tag)
        if (left := _find(api, image_id)) and not left.tags:  # only a digest still names it
            api.delete_image(image_id)
        log.info("docker.image-removed", image=", ".join(sorted(image.tags)) or image.short_id)


def was_pulled_as(data: Mapping[str, Any], name: str) -> bool:
    """Return whether a factory has pulled an image, of which the engine gives `data`, under this name."""
    image = _parse(data)
    tags = _tags_for(name, image.tags)
    return bool(tags) and image.suffixes.issuperset(map(image.suffix, tags))


def _tags_for(name: str, tags: Collection[str]) -> list[str]:
    """Return the tags that a name may mean. Engines complete and shorten names, but not their last part."""
    last = name.rpartition("/")[2]
    return [tag for tag in tags if tag.rpartition("/")[2] in {last, f"{last}:latest"}]


def _digest(text: str) -> str:
    return hashlib.blake2b(text.encode(), digest_size=4).hexdigest()


def _parse(data: Mapping[str, Any]) -> _Image:
    # Some engines list names with a digest among the tags.
    names = frozenset(name for name in data.get("RepoTags") or () if "@" not in name)
    marks = frozenset(name for name in names if name.startswith(MARK))
    return _Image(data["Id"], names - marks, marks)


def _find(api: Api, name: str) -> _Image | None:
    data = api.image(name)
    return _parse(data) if data else None


def _has_container(api: Api, image: _Image) -> bool:
    return any(image.short_id in container["ImageID"] for container in api.containers(all=True))


def _log_not_marked(name: str, error: OSError) -> None:
    """Machines can use an image that has no mark, so its pull does not fail."""
    log.warning("docker.image-not-marked", image=name, why=str(error))
