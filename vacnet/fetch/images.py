"""Provides images for virtual machines: downloads each one once, checks it, and links it to the machines.

A cached image that is pinned by `image_sha256` is used without asking its server. For others, the server is
asked for a newer version at most once in `CONFIRM_SECONDS`. If that fails, the cached image is used with a
warning, unless the server says that it is gone. Requests for the same address share one download. If it takes
longer than `WAIT_SECONDS`, callers get an error with its progress, so that another host can start the
machine, while the download continues. It is resumed after a restart.

An image's format, digests and signature are checked each time that it is used. So after an error in the
settings has been corrected, it need not be downloaded again. A `root_image` that is not an HTTP address is a
file on this host, which is used in destination.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from vacnet.agent.events import Notify
from vacnet.config.model import Target
from vacnet.drivers.base import HangSafeReader
from vacnet.fetch.fetcher import Failures, Fetcher
from vacnet.fetch.http import Address, Validators, WithdrawnError, parse_url, redact_url
from vacnet.fetch.image_cache import CachedImage, ImageCache
from vacnet.fetch.image_checks import check_image, inspect_image
from vacnet.fetch.image_download import Download, DownloadProgress
from vacnet.fetch.user_data import guard_for, is_local, local_path
from vacnet.machines.driver import DOWNLOADING, ROOT_IMAGE, DiskImage, UnavailableError
from vacnet.problems import Problem
from vacnet.record.disk_full import file_remedy
from vacnet.tasks import StillRunningError, Tasks

CONFIRM_SECONDS = 60.0
WAIT_SECONDS = 20.0
"""Enough for a small image. For a large one, it is not worth keeping the target's ticket any longer."""
NO_IMAGE_SECONDS = 600.0
"""If an address returns something that is not an image, it is not asked again for this time."""
PROGRESS_SECONDS = 30.0
"""Time between events that report a download's progress."""
DOWNLOADS_MAX = 2
"""More simultaneous downloads would not be faster, and pipes share the same connections."""


def _address(target: Target) -> Address:
    return parse_url(target.root_image, guard_for(target, "root_image"))


class FetchedImages:
    """Implements `machines.driver.Images`. Call `close` before closing the fetcher."""

    def __init__(self, fetcher: Fetcher, directory: Path, notify: Callable[[Notify], None]) -> None:
        """`directory` is ``images/`` in the state directory, on the same file system as ``machines/``."""
        self._fetcher = fetcher
        self._cache = ImageCache(directory)
        self._notify = notify
        self._local_files = HangSafeReader(WAIT_SECONDS)
        self._downloads = Tasks[Address, CachedImage]()
        self._progress: dict[Address, DownloadProgress] = {}
        """For each download that is running, but not for those that are queued."""
        self._failures = Failures(time.monotonic)
        self._download_slots = asyncio.Semaphore(DOWNLOADS_MAX)

    async def hold(self, target: Target, directory: Path) -> DiskImage:
        """Link the target's image to a machine's directory, after checking it.

        Raises:
            UnavailableError: the image cannot be used, or is still being downloaded.
        """
        try:
            if is_local(target.root_image):
                return await self._local_files.run(
                    target.root_image,
                    lambda: check_image(target, local_path(target, target.root_image)),
                    "checking a large image can take several minutes; if it takes much longer, check the "
                    "disk or file server",
                )
            return await self._link(target, directory / ROOT_IMAGE)
        except UnavailableError as error:
            problem = error.problem
        except OSError as error:  # a file was removed meanwhile
            problem = Problem("image.unreadable", str(error.strerror))
        state = "being downloaded" if problem.code == DOWNLOADING else "unavailable"
        where = redact_url(target.root_image)
        raise UnavailableError(problem.about(f"{target.name}'s image is {state} from {where}"))

    async def release(self, directory: Path) -> None:
        """Remove the link from the directory of a machine."""
        await asyncio.to_thread((directory / ROOT_IMAGE).unlink, missing_ok=True)

    def is_fetching(self, target: Target) -> bool:
        return not is_local(target.root_image) and _address(target) in self._downloads.running

    async def fetch_again(self, target: Target) -> None:
        """Get the newest version of an image that is cached; raise UnavailableError if that fails."""
        if is_local(target.root_image) or target.image_sha256:
            return
        address = _address(target)
        if earlier := self._downloads.running.get(address):  # it may bring an older version
            await asyncio.wait([earlier])
        if await asyncio.to_thread(self._cache.latest, address) is not None:
            with suppress(
                UnavailableError
            ):  # it is among the failures, like one after which the copy is used
                await self._downloads.run(address, lambda: self._fetch(address))
            if failure := self._failures.latest.get(address):
                raise UnavailableError(failure.error.problem.about(redact_url(target.root_image)))

    def key(self, target: Target) -> str:
        """Return what the cache knows a target's image by; empty if it is not one that is downloaded."""
        try:
            return "" if is_local(target.root_image) else target.image_sha256 or _address(target).key
        except UnavailableError:  # the address is invalid
            return ""

    async def identify(self, _target: Target, /) -> bytes:
        return b""

    async def has(self, key: str) -> bool:
        return await asyncio.to_thread(lambda: self._cache.has(self._cache.resolve(key)))

    async def keep_only(self, keys: Collection[str]) -> None:
        for name in await asyncio.to_thread(self._cache.keep_only, keys):
            self._notify(Notify("image.thrown-out", {"file": name}))

    async def close(self) -> None:
        """Cancel downloads. What they have received stays on disk, and the next start resumes them."""
        await self._downloads.close()

    async def _link(self, target: Target, destination: Path) -> DiskImage:
        """Link the target's image to a path, unless it is already there."""
        if await asyncio.to_thread(destination.is_file):
            return await asyncio.to_thread(inspect_image, destination)
        sha256 = await self._find(target)
        try:
            image = await asyncio.to_thread(check_image, target, self._cache.path(sha256), sha256)
        except UnavailableError:
            # Without validators, the server cannot be asked whether the image has changed: download it again.
            address = _address(target)
            cached = await asyncio.to_thread(self._cache.latest, address)
            if cached is not None and cached.validators == Validators():
                await asyncio.to_thread(self._cache.forget, address)
            raise
        if not await asyncio.to_thread(self._cache.link, sha256, destination):
            raise UnavailableError(
                "image.evicted", "the image was just removed from the cache and will be downloaded again"
            )
        return DiskImage(destination, image.format, image.size_bytes)

    async def _find(self, target: Target) -> str:
        """Make sure that the target's image is in the cache, and return its SHA-256."""
        pinned = target.image_sha256
        if pinned != "" and await asyncio.to_thread(self._cache.has, pinned):
            return pinned
        address = _address(target)
        cached = await asyncio.to_thread(self._cache.latest, address)
        if cached is not None and cached.withdrawn:
            cached = None
        if cached and 0 <= self._fetcher.wall() - cached.confirmed_wall < CONFIRM_SECONDS:
            return cached.sha256
        return (await self._wait_for(address, cached)).sha256

    async def _wait_for(self, address: Address, cached: CachedImage | None) -> CachedImage:
        """Wait for the download from an address; if the server does not respond, return the cached image."""
        if error := self._failures.pausing(address):
            if cached is None:
                raise error
            return cached
        try:
            return await self._downloads.run(address, lambda: self._fetch(address), WAIT_SECONDS)
        except StillRunningError:
            progress = self._progress.get(address, DownloadProgress())
        if cached is not None and progress == DownloadProgress():
            return cached
        text = str(progress)
        if not progress.received_bytes:  # it may be queued
            text += f" (at most {DOWNLOADS_MAX} images are downloaded at a time)"
        raise UnavailableError(DOWNLOADING, text)

    # --- downloads ------------------------------------------------------------------------------

    async def _fetch(self, address: Address) -> CachedImage:
        """Download the image at an address, or return the cached one if that fails."""
        async with self._download_slots:
            # Looked up only now, because another download may have removed it while this one was queued.
            cached = await asyncio.to_thread(self._cache.latest, address)
            progress = self._progress[address] = DownloadProgress()
            try:
                found = await self._download(address, cached, progress)
            except UnavailableError as error:
                return await self._use_cached(address, cached, progress, error)
            finally:
                del self._progress[address]
        self._failures.latest.pop(address, None)
        return found

    async def _use_cached(
        self,
        address: Address,
        cached: CachedImage | None,
        progress: DownloadProgress,
        error: UnavailableError,
    ) -> CachedImage:
        """Return the cached image after a failed download, and do not ask the server again for a while.

        Raises:
            UnavailableError: there is no cached image, or the server says that it is gone.
        """
        self._failures.add(address, error)
        if cached is not None and isinstance(error, WithdrawnError):
            cached = replace(cached, withdrawn=True)
            await asyncio.to_thread(self._cache.remember, address, cached)
        if cached is None or cached.withdrawn:
            self._report("image.failed", address, warning=True, why=str(error), progress=str(progress))
            raise error
        self._report("image.stale", address, warning=True, why=str(error))
        return cached

    async def _download(
        self, address: Address, cached: CachedImage | None, progress: DownloadProgress
    ) -> CachedImage:
        started = asyncio.get_running_loop().time()
        settings = self._fetcher.settings
        download = Download(self._fetcher.session, settings, self._cache, address, progress)
        age_seconds = max(0.0, self._fetcher.wall() - cached.got_wall) if cached else 0.0
        reporting = asyncio.create_task(self._report_progress(address, progress))
        try:
            validators = await download.run(cached, age_seconds)
        finally:
            reporting.cancel()
            for name in download.evicted:
                self._report("image.thrown-out", address, file=name)
        now = self._fetcher.wall()
        if validators is None and cached is not None:
            found = replace(cached, confirmed_wall=now, withdrawn=False)
        else:
            if cached is not None:
                await asyncio.to_thread(self._refuse_page, address, cached, validators or Validators())
            try:
                sha256 = await asyncio.to_thread(self._cache.finish, address)
            except OSError as error:
                where = self._cache.directory
                text = f"the image cannot be saved in {where} ({error.strerror})"
                raise UnavailableError("image.not-saved", text, file_remedy(error)) from None
            found = CachedImage(sha256, validators or Validators(), now, now)
            seconds = round(asyncio.get_running_loop().time() - started, 1)
            size_bytes = progress.received_bytes
            self._report("image.fetched", address, bytes=size_bytes, seconds=seconds, sha256=sha256)
        await asyncio.to_thread(self._cache.remember, address, found)
        return found

    def _refuse_page(self, address: Address, cached: CachedImage, validators: Validators) -> None:
        """Delete a download that is not an image, such as a login page, before it replaces the cached image.

        Raises:
            UnavailableError: the download is not an image.
        """
        try:
            inspect_image(self._cache.part_path(address))
        except UnavailableError as error:
            self._cache.drop_part(address)
            if validators != Validators():  # so that it is not downloaded again until it changes
                self._cache.remember(address, replace(cached, validators=validators))
            raise UnavailableError(error.problem, retry_seconds=NO_IMAGE_SECONDS) from None

    async def _report_progress(self, address: Address, progress: DownloadProgress) -> None:
        while True:
            await asyncio.sleep(PROGRESS_SECONDS)
            self._report("image.fetching", address, progress=str(progress))

    def _report(self, name: str, address: Address, *, warning: bool = False, **fields: object) -> None:
        self._notify(Notify(name, {"image": redact_url(address.url), **fields}, warning=warning))
