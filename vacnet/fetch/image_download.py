"""Downloads one image over HTTP, and resumes incomplete downloads.

A download is resumed with `Range` and `If-Range`, so that parts of two versions are never combined. Without a
strong validator, it starts from the beginning. Because some servers ignore `If-Range`, the response's
validators, length and range are compared with those of the first part. After a failure, the received bytes
stay on disk for the next attempt. (RFC 9110 sections 13.1.5, 14.4 and 15.3.7.3.)
"""

from __future__ import annotations

import asyncio
import errno
import re
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager

import aiohttp
import msgspec

from vacnet.config.sections import FetchSettings
from vacnet.fetch.http import (
    NOT_MODIFIED,
    OK,
    Address,
    Sessions,
    Validators,
    open_url,
    request_problem,
    status_error,
)
from vacnet.fetch.image_cache import CachedImage, ImageCache, Part
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem
from vacnet.quantities import size
from vacnet.record.disk_full import file_remedy

CHUNK_BYTES = 1 << 20
NO_VALIDATOR_SECONDS = 86400.0
"""Without ETag and Last-Modified, an image of the same length counts as unchanged for this time."""
BYTES_PER_SECOND_MIN = 10 << 10
"""Slower downloads are ended, so that they do not block others. At this speed, 1 GiB takes over a day."""

PARTIAL = 206
BAD_RANGE = 416
_RANGE = re.compile(r"bytes (\d{1,15})-(\d{1,15})/(\d{1,15}|\*)", re.ASCII)
_NO_RANGE = re.compile(r"bytes \*/(\d{1,15})", re.ASCII)


class DownloadProgress(msgspec.Struct):
    """The progress of a download."""

    received_bytes: int = 0
    total_bytes: int = 0
    """0 if the server did not say."""

    def __str__(self) -> str:
        if not self.received_bytes:
            return "nothing downloaded yet"
        total = f" of {size(self.total_bytes)}" if self.total_bytes else ""
        return f"{size(self.received_bytes)}{total} downloaded"


class Download:
    """Downloads the current image from one address to its part file."""

    def __init__(
        self,
        sessions: Sessions,
        settings: FetchSettings,
        cache: ImageCache,
        address: Address,
        progress: DownloadProgress,
    ) -> None:
        """`progress` is updated while the download runs."""
        self.progress = progress
        self.evicted: list[str] = []
        """Images that were removed to make room for it."""
        self._sessions = sessions
        self._settings = settings
        self._cache = cache
        self._address = address

    async def run(self, cached: CachedImage | None, age_seconds: float) -> Validators | None:
        """Download the image, or return None if it is still the cached one, which has this age.

        Raises:
            UnavailableError: the download failed.
        """
        try:
            with self._cache.downloading(self._address):
                return await self._run(cached, age_seconds)
        except aiohttp.ConnectionTimeoutError as error:
            problem = request_problem(error, self._settings.proxy)
        except TimeoutError:
            limit = f"{self._settings.timeout_seconds:g} s (timeout_seconds in [fetch])"
            problem = Problem("download.stalled", f"the server sent nothing for {limit}")
        except (aiohttp.ClientError, ValueError, RuntimeError) as error:
            problem = request_problem(error, self._settings.proxy)
        except OSError as error:
            where = self._cache.directory
            text = f"the image cannot be written to {where} ({error.strerror})"
            problem = Problem("image.not-saved", text, file_remedy(error))
            if error.errno in {errno.ENOSPC, errno.EDQUOT}:
                await asyncio.to_thread(self._cache.drop_part, self._address)
            if error.errno == errno.ENOSPC:
                remedy = "free some space, or lower images_max in [fetch]"
                problem = Problem("disk.full", f"{where} is on a full disk", remedy)
        raise UnavailableError(problem)

    async def _run(self, cached: CachedImage | None, age_seconds: float) -> Validators | None:
        part = await asyncio.to_thread(self._cache.part, self._address)
        async with self._open(cached, part) as response:
            if part is not None and _is_complete(response, part):
                self.progress.received_bytes = self.progress.total_bytes = part.received_bytes
                return part.validators
            if part is None or _continues(response, part):
                return await self._receive(response, cached, age_seconds, part)
        await asyncio.to_thread(self._cache.drop_part, self._address)
        async with self._open(cached, None) as response:
            return await self._receive(response, cached, age_seconds, None)

    def _open(
        self, cached: CachedImage | None, part: Part | None
    ) -> AbstractAsyncContextManager[aiohttp.ClientResponse]:
        """Request the rest of a part, or the whole image if it differs from the cached one."""
        headers = {"Accept-Encoding": "identity"}
        if part is not None and part.received_bytes:
            if validator := _strong_validator(part.validators):
                headers |= {"Range": f"bytes={part.received_bytes}-", "If-Range": validator}
        elif cached is not None:
            headers |= cached.validators.conditions()
        settings = self._settings
        return open_url(self._sessions, self._address, headers, settings.proxy, settings.timeout_seconds)

    async def _receive(
        self,
        response: aiohttp.ClientResponse,
        cached: CachedImage | None,
        age_seconds: float,
        part: Part | None,
    ) -> Validators | None:
        if response.status == NOT_MODIFIED and cached is not None:
            return None
        if response.status not in {OK, PARTIAL}:
            raise status_error(response, self._settings.proxy)
        if response.headers.get("Content-Encoding", "identity") not in {"identity", ""}:
            raise UnavailableError(
                "download.compressed", "the server compresses the image", "turn off compression for this file"
            )
        validators = Validators.from_response(response)
        if cached is not None and validators == Validators() == cached.validators:
            is_same_length = response.content_length == self._cache.size(cached.sha256)
            if is_same_length and age_seconds < NO_VALIDATOR_SECONDS:
                response.close()
                return None
        offset, total = _span(response, part)
        if part is not None and offset:
            validators = part.validators  # partial responses need not repeat all of them
        bytes_max = self._settings.image_bytes_max
        if total > bytes_max:
            raise UnavailableError(
                "image.too-large",
                f"the image is {size(total)}, but image_max in [fetch] is {size(bytes_max)}",
                "raise image_max",
            )
        if not offset:
            await asyncio.to_thread(self._cache.begin, self._address, Part(validators, total))
        self.progress.received_bytes = offset
        self.progress.total_bytes = total
        await self._make_room(max(0, total - offset))
        await self._write(response, total)
        return validators

    async def _make_room(self, need_bytes: int) -> None:
        budget = self._settings.images_bytes_max
        self.evicted += await asyncio.to_thread(self._cache.make_room, self._address, need_bytes, budget)

    async def _write(self, response: aiohttp.ClientResponse, total: int) -> None:
        progress = self.progress
        bytes_max = total or self._settings.image_bytes_max
        with self._cache.part_path(self._address).open("ab") as part:
            async for chunk in _chunks(response, self._settings.timeout_seconds):
                if progress.received_bytes + len(chunk) > bytes_max:
                    await asyncio.to_thread(self._cache.drop_part, self._address)
                    raise _too_long(bytes_max, announced=bool(total))
                if not total:
                    await self._make_room(len(chunk))
                await asyncio.to_thread(part.write, chunk)
                progress.received_bytes += len(chunk)
        response.close()
        if total and progress.received_bytes != total:
            raise UnavailableError(
                "download.cut-off",
                f"the download was cut off after {progress.received_bytes} of {total} bytes and will be "
                "retried",
            )


def _too_long(bytes_max: int, *, announced: bool) -> UnavailableError:
    text = f"the server sent more than {size(bytes_max)}"
    if announced:
        return UnavailableError(
            "download.too-long", f"{text}, the size it had announced", "tell the server's admins"
        )
    return UnavailableError(
        "image.too-large",
        f"{text}, the limit set by image_max in [fetch]",
        "check the address, or raise image_max",
    )


async def _chunks(response: aiohttp.ClientResponse, window_seconds: float) -> AsyncIterator[bytes]:
    """Yield a body in chunks.

    Raises:
        UnavailableError: during `window_seconds`, it was slower than `BYTES_PER_SECOND_MIN`.
    """
    clock = asyncio.get_running_loop().time
    since = clock()
    received_bytes = 0
    async for chunk in response.content.iter_chunked(CHUNK_BYTES):
        yield chunk
        received_bytes += len(chunk)
        seconds = clock() - since
        if seconds > window_seconds:
            if received_bytes < BYTES_PER_SECOND_MIN * seconds:
                raise UnavailableError(
                    "download.too-slow",
                    f"the server is too slow ({size(received_bytes)} in {seconds:.1f} seconds)",
                    "the download will be retried",
                )
            since = clock()
            received_bytes = 0


# --- ranges -----------------------------------------------------------------------------------------


def _strong_validator(validators: Validators) -> str:
    """Return the validator for `If-Range`; empty if none is suitable."""
    is_weak = not validators.etag or validators.etag.startswith("W/")
    return validators.last_modified if is_weak else validators.etag


def _is_complete(response: aiohttp.ClientResponse, part: Part) -> bool:
    """Whether a part is already complete: the server has no further bytes, and its length is as expected."""
    match = _NO_RANGE.fullmatch(response.headers.get("Content-Range", ""))
    if response.status != BAD_RANGE or match is None:
        return False
    return int(match[1]) == part.received_bytes == part.total_bytes


def _continues(response: aiohttp.ClientResponse, part: Part) -> bool:
    """Whether a response is the rest of a part or the whole image.

    Otherwise the download has to start again: the image has changed, or the response begins at the wrong
    byte.
    """
    if response.status != PARTIAL:
        return response.status != BAD_RANGE
    new = Validators.from_response(response)
    old = part.validators
    same_date = new.last_modified in {"", old.last_modified}  # optional in partial responses
    same_length = part.total_bytes in {0, _total(response) or part.total_bytes}
    return new.etag == old.etag and same_date and same_length and _first_byte(response) == part.received_bytes


def _span(response: aiohttp.ClientResponse, part: Part | None) -> tuple[int, int]:
    """Return the offset of a response's body within the image, and the image's length (0 if unknown).

    Raises:
        UnavailableError: this is not the requested range, or a truncated body could go unnoticed.
    """
    if response.status == OK:
        length = response.content_length
        if length is None and "chunked" not in response.headers.get("Transfer-Encoding", "").lower():
            raise UnavailableError(
                "download.no-length",
                "the server does not send the image's length, so an incomplete download would go unnoticed",
                "serve the image as a static file, so that the server sends Content-Length",
            )
        return 0, length or 0
    if part is None or _first_byte(response) != part.received_bytes:
        raise UnavailableError(
            "download.wrong-range",
            "the server sent only part of the image, although all of it was requested",
            "tell the server's admins",
        )
    return part.received_bytes, _total(response)


def _first_byte(response: aiohttp.ClientResponse) -> int | None:
    """Return the offset of a partial response; None if it is not given."""
    match = _RANGE.fullmatch(response.headers.get("Content-Range", ""))
    return int(match[1]) if match else None


def _total(response: aiohttp.ClientResponse) -> int:
    """Return the image's length from a partial response; 0 if it is not given."""
    match = _RANGE.fullmatch(response.headers.get("Content-Range", ""))
    return int(match[3]) if match and match[3] != "*" else 0
