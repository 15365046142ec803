"""The console log of a process machine. Part of the supervisor."""

import contextlib
import os

BYTES_MAX = 10 << 20
HEAD_BYTES = 2 << 20
KEPT_BYTES = 3 << 20
CHUNK_BYTES = 1 << 16
"""The capacity of a pipe, so one read can empty it."""
NOTE = b"\n[vacnet: the console log is full: what stood here is left out, the newest output follows]\n"


class Console:
    """Copies a payload's output to a file of at most `BYTES_MAX`, so that the payload never blocks.

    If the file is full, it keeps the first `HEAD_BYTES` and the newest `KEPT_BYTES`, with a line between them
    that says so. The log is always a single file that any tool can read.
    """

    def __init__(self, source: int, path: str) -> None:
        """Copy from `source` to the end of the file at `path`, which is created if necessary (0640)."""
        os.set_blocking(source, False)
        self.source = source
        self.file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o640)
        self.size = os.lseek(self.file, 0, os.SEEK_END)

    def copy(self) -> bool:
        """Copy the output that is in the pipe. Return False if all writers have closed it."""
        try:
            output = os.read(self.source, CHUNK_BYTES)
        except BlockingIOError:
            return True
        if output:
            self._append(output)
        return bool(output)

    def drain(self) -> None:
        """Copy the rest of the output after the payload has ended, and close pipe and file."""
        with contextlib.suppress(BlockingIOError):
            while output := os.read(self.source, CHUNK_BYTES):
                self._append(output)
        os.close(self.source)
        os.close(self.file)

    def _append(self, output: bytes) -> None:
        if self.size + len(output) > BYTES_MAX:
            self._make_room()
        with contextlib.suppress(OSError):  # a full disk loses output but does not stop the payload
            self.size += os.pwrite(self.file, output, self.size)

    def _make_room(self) -> None:
        """Move the newest output to just after the head. If that fails, drop it too."""
        source, end = self.size - KEPT_BYTES, self.size
        self.size = HEAD_BYTES + len(NOTE)
        with contextlib.suppress(OSError):
            os.pwrite(self.file, NOTE, HEAD_BYTES)
            while chunk := os.pread(self.file, min(CHUNK_BYTES, end - source), source):
                moved = os.pwrite(self.file, chunk, self.size)
                source, self.size = source + moved, self.size + moved
        os.ftruncate(self.file, self.size)
