"""Provides images for virtual machines: downloads each one once, checks it, and links it to the machines.

A cached image that is pinned by `image_sha256` is used without asking its server. For others, the server is
asked for a newer version at most once in `CONFIRM_SECONDS`. If that fails, the cached image is used with a
warning, unless the server says that it is gone. Requests for the same address share one download. If it takes
longer than `wait_seconds`, callers get an error with its progress, so that another host can start the
machine, while the download continues. It is resumed after a restart.

An image's format, digests and signature are checked each time that it is used. So after an error in the
settings has been corrected, it need not be downloaded again. A `root_image` that is not an HTTP address is a
file on this host, which is used in place.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from pathlib import Path

import msgspec
from msgspec.structs import replace

from vacnet.agent.events import Notify
from vacnet.config.model import Target
from vacnet.drivers.base import HangSafeReader
from vacnet.fetch import image_checks
from vacnet.fetch.fetcher import RETRY_PAUSE_SECONDS, Fetcher
from vacnet.fetch.http import Address, Validators, WithdrawnError, parse_url, redact_url
from vacnet.fetch.image_cache import CachedImage, ImageCache
from vacnet.fetch.image_checks import ImageChecks, inspect_image
from vacnet.fetch.image_download import Download, DownloadProgress
from vacnet.fetch.recent import Recent
from vacnet.fetch.user_data import is_local, local_path
from vacnet.machines.driver import ROOT_IMAGE, DiskImage, UnavailableError
from vacnet.record.disk_full import file_remedy

CONFIRM_SECONDS = 60.0
WAIT_SECONDS = 20.0
"""Enough for a small image. For a large one, it is not worth keeping the target's ticket any longer."""
NO_IMAGE_SECONDS = 600.0
"""If an address returns something that is not an image, it is not asked again for this time."""
PROGRESS_SECONDS = 30.0
"""Time between events that report a download's progress."""
DOWNLOADS_MAX = 2
"""More simultaneous downloads would not be faster, and pipes share the same connections."""


class _Fetch(msgspec.Struct):
    """A download that is running or queued."""

    task: asyncio.Task[CachedImage]
    progress: DownloadProgress


class _DownloadingError(UnavailableError):
    """The image is still being downloaded. The text tells the progress."""


class FetchedImages:
    """Implements `machines.driver.Images`. Call `close` before closing the fetcher."""

    def __init__(
        self,
        fetcher: Fetcher,
        directory: Path,
        notify: Callable[[Notify], None],
        *,
        wall: Callable[[], float] = time.time,
        wait_seconds: float = WAIT_SECONDS,
        authorities: Path = image_checks.AUTHORITIES,
    ) -> None:
        """Nothing is downloaded or created until it is needed.

        Args:
            fetcher: provides connections and settings.
            directory: ``images/`` in the state directory, on the same file system as ``machines/``.
            notify: called with each event.
            wall: returns Unix time.
            wait_seconds: how long callers wait for a download.
            authorities: directory of CA certificates for signatures.
        """
        self._fetcher = fetcher
        self._files = ImageCache(directory)
        self._notify = notify
        self._wall = wall
        self._wait_seconds = wait_seconds
        self._site_files = HangSafeReader(wait_seconds)
        self._fetches: dict[Address, _Fetch] = {}
        self._failures = Recent[Address, tuple[UnavailableError, float]]()
        self._checks = ImageChecks(authorities)
        self._turns = asyncio.Semaphore(DOWNLOADS_MAX)

    async def hold(self, target: Target, directory: Path) -> DiskImage:
        """Link the target's image to a machine's directory, after checking it.

        Raises:
            UnavailableError: the image cannot be used, or is still being downloaded.
        """
        try:
            if is_local(target.root_image):
                return await self._site_files.run(
                    target.root_image,
                    lambda: self._check_local(target),
                    "checking a large image can take several minutes; if it takes much longer, check the "
                    "disk or file server",
                )
            return await self._link(target, directory / ROOT_IMAGE)
        except _DownloadingError as progress:
            where = redact_url(target.root_image)
            words = f"{target.name}'s image is being downloaded from {where}: {progress}"
            raise UnavailableError(words) from None
        except (UnavailableError, OSError) as error:  # OSError: a file was removed meanwhile
            where = redact_url(target.root_image)
            why = error.strerror if isinstance(error, OSError) else error
            words = f"{target.name}'s image is unavailable from {where}: {why}"
            raise UnavailableError(words) from None

    def _check_local(self, target: Target) -> DiskImage:
        return self._checks.check_local(target, local_path(target, target.root_image))

    async def release(self, directory: Path) -> None:
        """Remove the link from the directory of a machine."""
        await asyncio.to_thread((directory / ROOT_IMAGE).unlink, missing_ok=True)

    async def close(self) -> None:
        """Cancel downloads. What they have received stays on disk, and the next start resumes them."""
        tasks = [fetch.task for fetch in self._fetches.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _link(self, target: Target, place: Path) -> DiskImage:
        """Link the target's image to a path, unless it is already there."""
        if await asyncio.to_thread(place.is_file):
            return await asyncio.to_thread(inspect_image, place)
        sha256 = await self._find(target)
        try:
            path = self._files.path(sha256)
            image = await asyncio.to_thread(self._checks.check_fetched, target, sha256, path)
        except UnavailableError:
            # Without validators, the server cannot be asked whether the image has changed: download it again.
            address = parse_url(target.root_image)
            cached = await asyncio.to_thread(self._files.latest, address)
            if cached is not None and cached.validators == Validators():
                await asyncio.to_thread(self._files.forget, address)
            raise
        if not await asyncio.to_thread(self._files.link, sha256, place):
            raise UnavailableError("the image was just removed from the cache and will be downloaded again")
        return DiskImage(place, image.format, image.size_bytes)

    async def _find(self, target: Target) -> str:
        """Make sure that the target's image is in the cache, and return its SHA-256."""
        pinned = target.image_sha256
        is_cached = bool(pinned) and await asyncio.to_thread(self._files.has, pinned)
        if is_cached:
            return pinned
        address = parse_url(target.root_image)
        cached = await asyncio.to_thread(self._files.latest, address)
        if cached is not None and cached.withdrawn:
            cached = None
        if cached and 0 <= self._wall() - cached.confirmed_wall < CONFIRM_SECONDS:
            return cached.sha256
        return (await self._wait_for(address, cached)).sha256

    async def _wait_for(self, address: Address, cached: CachedImage | None) -> CachedImage:
        """Wait for the download from an address; if the server does not respond, return the cached image."""
        error, until = self._failures.get(address, (None, 0.0))
        if error is not None and until > asyncio.get_running_loop().time():
            if cached is None:
                raise error.with_traceback(None)
            return cached
        fetch = self._fetches.get(address) or self._start(address)
        done, _ = await asyncio.wait([fetch.task], timeout=self._wait_seconds)
        if done:
            return fetch.task.result()
        if cached is None or fetch.progress != DownloadProgress():
            words = str(fetch.progress)
            if not fetch.progress.received_bytes:  # it may be queued
                words += f" (at most {DOWNLOADS_MAX} images are downloaded at a time)"
            raise _DownloadingError(words)
        return cached

    # --- downloads ------------------------------------------------------------------------------

    def _start(self, address: Address) -> _Fetch:
        progress = DownloadProgress()
        fetch = _Fetch(asyncio.create_task(self._fetch(address, progress)), progress)
        self._fetches[address] = fetch
        fetch.task.add_done_callback(lambda done: self._forget(address, done))
        return fetch

    def _forget(self, address: Address, done: asyncio.Task[CachedImage]) -> None:
        del self._fetches[address]
        if not done.cancelled():
            done.exception()  # otherwise asyncio warns if nobody is waiting for the result any more

    async def _fetch(self, address: Address, progress: DownloadProgress) -> CachedImage:
        """Download the image at an address, or return the cached one if that fails."""
        async with self._turns:
            # Looked up only now, because another download may have removed it while this one was queued.
            cached = await asyncio.to_thread(self._files.latest, address)
            try:
                found = await self._download(address, cached, progress)
            except UnavailableError as error:
                return await self._use_cached(address, cached, progress, error)
        self._failures.pop(address, None)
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
        until = asyncio.get_running_loop().time() + max(RETRY_PAUSE_SECONDS, error.retry_seconds)
        self._failures.put(address, (error, until))
        if cached is not None and isinstance(error, WithdrawnError):
            cached = replace(cached, withdrawn=True)
            await asyncio.to_thread(self._files.remember, address, cached)
        if cached is None or cached.withdrawn:
            self._notify_of("image.failed", address, warning=True, why=str(error), progress=str(progress))
            raise error
        self._notify_of("image.stale", address, warning=True, why=str(error))
        return cached

    async def _download(
        self, address: Address, cached: CachedImage | None, progress: DownloadProgress
    ) -> CachedImage:
        began = asyncio.get_running_loop().time()
        settings = self._fetcher.settings
        download = Download(self._fetcher.session(), settings, self._files, address, progress)
        age_seconds = max(0.0, self._wall() - cached.got_wall) if cached else 0.0
        reporting = asyncio.create_task(self._report_progress(address, progress))
        try:
            validators = await download.run(cached, age_seconds)
        finally:
            reporting.cancel()
            for name in download.evicted:
                self._notify_of("image.thrown-out", address, file=name)
        now = self._wall()
        if validators is None and cached is not None:
            found = replace(cached, confirmed_wall=now, withdrawn=False)
        else:
            if cached is not None:
                await asyncio.to_thread(self._refuse_page, address, cached, validators or Validators())
            try:
                sha256 = await asyncio.to_thread(self._files.finish, address)
            except OSError as error:
                where = self._files.directory
                words = f"the image cannot be saved in {where} ({error.strerror}); {file_remedy(error)}"
                raise UnavailableError(words) from None
            found = CachedImage(sha256, validators or Validators(), now, now)
            seconds = round(asyncio.get_running_loop().time() - began, 1)
            size_bytes = progress.received_bytes
            self._notify_of("image.fetched", address, bytes=size_bytes, seconds=seconds, sha256=sha256)
        await asyncio.to_thread(self._files.remember, address, found)
        return found

    def _refuse_page(self, address: Address, cached: CachedImage, validators: Validators) -> None:
        """Delete a download that is not an image, such as a login page, before it replaces the cached image.

        Raises:
            UnavailableError: the download is not an image.
        """
        try:
            inspect_image(self._files.part_path(address))
        except UnavailableError as error:
            self._files.drop_part(address)
            if validators != Validators():  # so that it is not downloaded again until it changes
                self._files.remember(address, replace(cached, validators=validators))
            raise UnavailableError(str(error), retry_seconds=NO_IMAGE_SECONDS) from None

    async def _report_progress(self, address: Address, progress: DownloadProgress) -> None:
        while True:
            await asyncio.sleep(PROGRESS_SECONDS)
            self._notify_of("image.fetching", address, progress=str(progress))

    def _notify_of(self, name: str, address: Address, *, warning: bool = False, **fields: object) -> None:
        self._notify(Notify(name, {"image": redact_url(address.url), **fields}, warning=warning))
