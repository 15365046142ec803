"""Stores files that virtual machines upload to their joboutputs with HTTP PUT.

A file is first written next to joboutputs. Once it is complete, it is synced and renamed, so that readers see
either the old file or the new one, and only then is the upload acknowledged. The number and size of a
machine's files are limited, and some disk space is reserved for the record and other machines.

Status files (heartbeat, proof, shutdown message) are exempt from these limits. Otherwise a host with a nearly
full disk would end all machines that send heartbeats, and could not tell how the others ended.

All methods block.
"""

from __future__ import annotations

import errno
import os
import stat
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from vacnet.disk import sync
from vacnet.machines.directory import JOB_COUNTS, JOB_STARTED, SHUTDOWN_MESSAGE
from vacnet.machines.spec import EXIT, JOBOUTPUTS, REPORTS, Spec
from vacnet.problems import ProblemError
from vacnet.quantities import size

FILE_BYTES_MAX = 256 << 20
TOTAL_BYTES_MAX = 1 << 30
FILES_MAX = 1000
UPLOADS_MAX = 4
DISK_FREE_BYTES_MIN = 256 << 20
STATUS_FILE_BYTES_MAX = 4 << 10
PREFIX = ".incoming-"


class UploadError(ProblemError):
    """An upload is refused."""

    def __init__(self, status: int, code: str, text: str, remedy: str = "") -> None:
        """`status` is the HTTP status code."""
        super().__init__(code, text, remedy)
        self.status = status


def _disk_full() -> UploadError:
    return UploadError(507, "upload.disk-full", "the host's disk is full")


def _too_large(actual: str) -> UploadError:
    text = f"a file can be at most {size(FILE_BYTES_MAX)}, but this one is {actual}"
    return UploadError(413, "upload.too-large", text)


@contextmanager
def _as_upload_error() -> Iterator[None]:
    """Convert disk errors to `UploadError`."""
    try:
        yield
    except OSError as error:
        if error.errno in {errno.ENOSPC, errno.EDQUOT}:
            raise _disk_full() from None
        if error.errno in {errno.EISDIR, errno.ENOTDIR, errno.ENOTEMPTY}:
            raise UploadError(403, "upload.is-directory", "a directory already has this name") from None
        raise UploadError(
            500, "upload.failed", f"the host cannot save this file ({error.strerror})"
        ) from None


class Outputs:
    """Receives files for the joboutputs of one machine."""

    def __init__(self, spec: Spec, *, reports: bool = False) -> None:
        """Remove incomplete files that were left when the factory was killed; `reports`: accept `REPORTS`."""
        self.home = spec.directory
        self._reports = REPORTS if reports else {}
        self._status_files = {SHUTDOWN_MESSAGE, JOB_STARTED, JOB_COUNTS, spec.target.heartbeat_file}
        self._status_files |= {name for name, file in self._reports.items() if file == EXIT}
        self._lock = threading.Lock()
        self._in_progress = 0
        for left in self.home.glob(f"{PREFIX}*"):
            left.unlink(missing_ok=True)

    def save(self, name: str, body: bytes) -> None:
        """Store a complete file. This ignores `UPLOADS_MAX`, so that heartbeats need not wait for long logs.

        Raises:
            UploadError: the file is refused or cannot be stored.
        """
        with self._lock:
            incoming = self._begin(name, len(body))
        try:
            incoming.write(body)
            incoming.finish()
        finally:
            incoming.drop()

    def begin(self, name: str, length: int | None) -> IncomingUpload:
        """Start receiving a file in pieces; `length` is its announced length, if any.

        Raises:
            UploadError: the file is refused.
        """
        length = length or 0
        if length > FILE_BYTES_MAX:
            raise _too_large(size(length))
        with self._lock:
            if self._in_progress >= UPLOADS_MAX:
                text = f"{UPLOADS_MAX} other files are being uploaded"
                raise UploadError(429, "upload.busy", text, "try again later")
            return self._begin(name, length)

    def _begin(self, name: str, length: int) -> IncomingUpload:
        with _as_upload_error():
            self._check_room(name, length)
            incoming = IncomingUpload(self, name)
        self._in_progress += 1
        return incoming

    def _check_room(self, name: str, length: int) -> None:
        """Make sure that a new file of this length does not exceed any limit."""
        if self._is_status_file(name, length):
            return
        sizes: dict[str, int] = {}
        with os.scandir(self.home / JOBOUTPUTS) as entries:
            for entry in entries:
                status = entry.stat(follow_symlinks=False)
                sizes[entry.name] = status.st_size if stat.S_ISREG(status.st_mode) else 0
        if len(sizes.keys() | {name}) > FILES_MAX:
            raise UploadError(507, "upload.too-many", f"a machine can store at most {FILES_MAX} files")
        if sum(sizes.values()) - sizes.get(name, 0) + length > TOTAL_BYTES_MAX:
            text = f"a machine can store at most {size(TOTAL_BYTES_MAX)} of files"
            raise UploadError(507, "upload.over-quota", text)
        self.check_disk(name, length)

    def check_disk(self, name: str, length: int) -> None:
        """Make sure that the disk has enough space for a file.

        Raises:
            UploadError: the disk is full.
            OSError: the disk is failing.
        """
        if self._is_status_file(name, length):
            return
        disk = os.statvfs(self.home)
        if disk.f_bavail * disk.f_frsize - length < DISK_FREE_BYTES_MIN:
            raise _disk_full()

    def _is_status_file(self, name: str, length: int) -> bool:
        """Whether the factory reads this file itself, so that no limit applies to it."""
        return name in self._status_files and length <= STATUS_FILE_BYTES_MAX

    def place(self, incoming: Path, name: str) -> None:
        """Move a complete file to joboutputs, durably.

        Raises:
            UploadError: a limit has been reached meanwhile, or there is a directory of this name.
        """
        path = self.home / self._reports.get(name, f"{JOBOUTPUTS}/{name}")
        with self._lock, _as_upload_error():
            self._check_room(name, incoming.stat().st_size)
            incoming.replace(path)
            sync(path.parent)

    def ended(self) -> None:
        """Count an upload as ended, whether it succeeded or not."""
        with self._lock:
            self._in_progress -= 1


class IncomingUpload:
    """One upload in progress. Call `finish` when the file is complete, and `drop` once in any case."""

    def __init__(self, outputs: Outputs, name: str) -> None:
        """Open a temporary file next to joboutputs.

        Raises:
            OSError: the disk is full or failing, or the machine's directory is gone.
        """
        self._outputs = outputs
        self._name = name
        descriptor, path = tempfile.mkstemp(prefix=PREFIX, dir=outputs.home)
        self._path = Path(path)
        self._file = os.fdopen(descriptor, "wb")
        self._bytes = 0

    def write(self, piece: bytes) -> None:
        """Append a piece of the file.

        Raises:
            UploadError: the file is too long, or the disk is full.
        """
        self._bytes += len(piece)
        if self._bytes > FILE_BYTES_MAX:
            raise _too_large("larger")
        with _as_upload_error():
            # Checked again for each piece: others write too, and the length need not have been announced.
            self._outputs.check_disk(self._name, self._bytes)
            self._file.write(piece)

    def finish(self) -> None:
        """Move the complete file to joboutputs. When this returns, it is safely on the disk.

        Raises:
            UploadError: the file is refused or cannot be stored.
        """
        with _as_upload_error():
            os.fchmod(self._file.fileno(), 0o644)
            self._file.flush()
            os.fsync(self._file.fileno())
        self._outputs.place(self._path, self._name)

    def drop(self) -> None:
        """Close the upload, and delete the file if it was not finished."""
        with suppress(OSError):  # the rest could not be written, but the file is deleted anyway
            self._file.close()
        self._path.unlink(missing_ok=True)
        self._outputs.ended()
