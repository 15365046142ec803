"""Stores images on disk, each only once and under its digest, and limits the space that they take.

``images/<sha256>.image`` is a complete image, which is never changed. ``<address>.json`` records which image
an address returned last. ``<address>.part`` is an incomplete download, with its own JSON file. When it is
complete, it is synced and renamed, so there is no state in between if the factory is killed.

Machines hold images through hard links in their own directories. So an image is in use if it has more than
one link, and no list of users is needed that could be lost or wrong. An image's modification time is when it
was last used.

All methods block. A lock makes sure that no image is removed while it is being linked.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import os
import threading
import time
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import TypeVar

import msgspec

from vacnet.disk import sync, write_atomically
from vacnet.fetch.http import Address, Validators
from vacnet.machines.driver import UnavailableError
from vacnet.paths import is_file
from vacnet.quantities import size
from vacnet.record.disk_full import file_remedy, free_bytes

IMAGE = ".image"
PART = ".part"
SPARE_BYTES = 256 << 20
"""Downloads leave this much of the disk free for the record and running machines."""
FRESH_SECONDS = 900.0
"""New images are not removed for this time, because a machine is waiting for them and tries again within ten
minutes. Otherwise two machines could keep removing each other's image, and neither would start."""

_LINK_REMEDIES = {
    errno.EXDEV: "both must be on the same file system",
    errno.EPERM: "the file system must support hard links",
}

_T = TypeVar("_T")


class CachedImage(msgspec.Struct, frozen=True):
    """The image that an address returned last."""

    sha256: str
    validators: Validators
    confirmed_wall: float
    """When its server last confirmed that this is the newest version, in Unix seconds."""
    got_wall: float
    """When it was downloaded, in Unix seconds."""
    withdrawn: bool = False
    """Its server says that it is gone, so no new machine may use it."""


class Part(msgspec.Struct, frozen=True, omit_defaults=True):
    """An incomplete download."""

    validators: Validators
    total_bytes: int
    """0 if unknown."""
    received_bytes: int = 0
    """The length of its file; not stored in the JSON file."""


class _UnusedFile(msgspec.Struct, frozen=True):
    """A file that can be removed."""

    path: Path
    used: float
    size_bytes: int


class ImageCache:
    """The images in one directory."""

    def __init__(self, directory: Path) -> None:
        """The directory is created when it is first needed."""
        self.directory = directory
        self._lock = threading.Lock()
        self._downloading: dict[Path, int] = {}
        """The expected size of each part that is being downloaded, as far as it is known."""

    # --- images ---------------------------------------------------------------------------------

    def latest(self, address: Address) -> CachedImage | None:
        """Return the image that an address returned last, if it is still in the cache."""
        cached = _read_json(self._info_path(address), CachedImage)
        return cached if cached and self.has(cached.sha256) else None

    def has(self, sha256: str) -> bool:
        return is_file(self.path(sha256))

    def path(self, sha256: str) -> Path:
        """Return the path of an image, whether or not it exists."""
        return self.directory / (sha256 + IMAGE)

    def resolve(self, key: str) -> str:
        """Return the SHA-256 of an image, given either that or the key of its address."""
        cached = _read_json(self.directory / f"{key}.json", CachedImage)
        return cached.sha256 if cached else key

    def size(self, sha256: str) -> int:
        """Return an image's size in bytes; 0 if it is not in the cache."""
        return _size(self.path(sha256))

    def remember(self, address: Address, cached: CachedImage) -> None:
        """Store which image an address returned. If the disk is full, it will be requested again instead."""
        with contextlib.suppress(OSError):
            write_atomically(self._info_path(address), msgspec.json.encode(cached), 0o600)

    def forget(self, address: Address) -> None:
        """Forget which image an address returned. The image itself stays in the cache."""
        self._info_path(address).unlink(missing_ok=True)

    def link(self, sha256: str, destination: Path) -> bool:
        """Link an image to a path, replacing any file there; False if the image has been removed.

        Raises:
            UnavailableError: the file system refuses.
        """
        with self._lock:
            try:
                destination.unlink(missing_ok=True)
                os.link(self.path(sha256), destination)
                os.utime(destination)
            except FileNotFoundError:
                return False
            except OSError as error:
                remedy = _LINK_REMEDIES.get(error.errno or 0) or file_remedy(error)
                raise UnavailableError(
                    "image.link-failed",
                    f"the image cannot be linked from {self.directory} to {destination.parent} "
                    f"({error.strerror})",
                    remedy,
                ) from None
        return True

    # --- incomplete downloads -------------------------------------------------------------------

    def part_path(self, address: Address) -> Path:
        """Return the file to which an address is downloaded."""
        return self.directory / (address.key + PART)

    def part(self, address: Address) -> Part | None:
        """Return the incomplete download of an address that can be resumed, if there is one."""
        info = _read_json(self._part_info_path(address), Part)
        try:
            received_bytes = self.part_path(address).stat().st_size
        except FileNotFoundError:
            return None
        return msgspec.structs.replace(info, received_bytes=received_bytes) if info else None

    def begin(self, address: Address, part: Part) -> None:
        """Create an empty part. An old one is removed first, so that content and JSON file always match.

        Raises:
            OSError: the disk is full or failing.
        """
        self.drop_part(address)
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomically(self._part_info_path(address), msgspec.json.encode(part), 0o600)
        self.part_path(address).touch()

    def drop_part(self, address: Address) -> None:
        self.part_path(address).unlink(missing_ok=True)
        self._part_info_path(address).unlink(missing_ok=True)

    @contextlib.contextmanager
    def downloading(self, address: Address) -> Iterator[None]:
        """Protect a part from being removed while it is being downloaded."""
        part = self.part_path(address)
        self._downloading[part] = 0
        try:
            yield
        finally:
            del self._downloading[part]

    def finish(self, address: Address) -> str:
        """Turn a complete download into an image, and return its SHA-256.

        Raises:
            OSError: the disk is full or failing.
        """
        part = self.part_path(address)
        sync(part)
        with part.open("rb") as file:
            sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        part.chmod(0o644)
        with self._lock:
            os.utime(part)
            part.replace(self.path(sha256))
        self._part_info_path(address).unlink(missing_ok=True)
        sync(self.directory)
        return sha256

    # --- disk space -----------------------------------------------------------------------------

    def make_room(self, address: Address, need_bytes: int, budget_bytes: int) -> list[str]:
        """Remove the images unused for longest until a download fits, and return their file names.

        If removing all unused images would not be enough, none is removed.

        Args:
            address: the address being downloaded, for which the space is reserved.
            need_bytes: the bytes that are still to come.
            budget_bytes: the limit for all images together.

        Raises:
            UnavailableError: there is not enough space, because images are in use or the disk is full.
        """
        removed: list[str] = []
        with self._lock:
            unused = sorted(self._unused_files(), key=lambda file: file.used)
            excess_bytes = self._excess(need_bytes, budget_bytes, sum(file.size_bytes for file in unused))
            for file in unused:
                if excess_bytes <= 0:
                    break
                file.path.unlink(missing_ok=True)
                excess_bytes -= file.size_bytes
                removed.append(file.path.name)
            part = self.part_path(address)
            self._downloading[part] = _size(part) + need_bytes
        return removed

    def keep_only(self, keys: Collection[str]) -> list[str]:
        """Remove the unused images that no key names (see `resolve`), and return their file names."""
        with self._lock:
            kept = set(map(self.resolve, keys))
            unused = (file.path for file in self._unused_files())
            others = [path for path in unused if path.suffix == IMAGE and path.stem not in kept]
            for path in others:
                path.unlink(missing_ok=True)
        return [path.name for path in others]

    def _excess(self, need_bytes: int, budget_bytes: int, unused_bytes: int) -> int:
        """Return how many bytes must be removed for the cache's limit and for the disk's free space."""
        sizes = {file: _size(file) for file in self._files()}
        reserved = sum(max(0, end - sizes.get(part, 0)) for part, end in self._downloading.items())
        used_bytes = sum(sizes.values()) + reserved
        available = free_bytes(self.directory) - reserved
        in_cache = used_bytes + need_bytes - budget_bytes
        on_disk = need_bytes + SPARE_BYTES - available
        if in_cache > unused_bytes:
            raise UnavailableError(
                "image.cache-full",
                f"the cache has no room for another {size(need_bytes)}: {size(used_bytes - unused_bytes)} "
                f"is in use, and images_max in [fetch] is {size(budget_bytes)}",
                "raise images_max",
            )
        if on_disk > unused_bytes:
            condition = " after current downloads" if reserved else ""
            raise UnavailableError(
                "image.disk-full",
                f"{self.directory} has no room for another {size(need_bytes)}: {size(max(0, available))} is "
                f"left{condition}, and downloads must not use the last {size(SPARE_BYTES)}",
                "free some space",
            )
        return max(in_cache, on_disk)

    def _files(self) -> list[Path]:
        return [*self.directory.glob(f"*{IMAGE}"), *self.directory.glob(f"*{PART}")]

    def _unused_files(self) -> Iterator[_UnusedFile]:
        """Yield all files that no machine and no download is using."""
        for path in self._files():
            try:
                status = path.stat()
            except FileNotFoundError:
                continue  # a part that has just been removed
            is_old = time.time() - status.st_mtime > FRESH_SECONDS
            if status.st_nlink == 1 and is_old and path not in self._downloading:
                yield _UnusedFile(path, status.st_mtime, status.st_size)

    def _info_path(self, address: Address) -> Path:
        return self.directory / f"{address.key}.json"

    def _part_info_path(self, address: Address) -> Path:
        return self.directory / f"{address.key}{PART}.json"


def _read_json(path: Path, kind: type[_T]) -> _T | None:
    """Read a JSON file; None if it is missing or damaged, and its image is then requested again."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=kind)
    except (OSError, msgspec.DecodeError):
        return None


def _size(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0
