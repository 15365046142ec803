"""The console log of a process machine. Part of the supervisor."""

import contextlib
import os
import time

from vacnet.drivers.log_file import LogFile

CHUNK_BYTES = 1 << 16
"""The capacity of a pipe, so one read can empty it."""


class Console:
    """Copies a payload's output to a log, so that the payload never blocks."""

    def __init__(self, source: int, path: str) -> None:
        """Copy from `source` to the end of the log at `path`."""
        os.set_blocking(source, False)
        self.source = source
        self._log = LogFile(path)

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
        self._log.close()

    def newest(self) -> bytes:
        """Return the content of the log's newest file."""
        return os.pread(self._log.file, self._log.size, 0)

    def _append(self, output: bytes) -> None:
        with contextlib.suppress(OSError):  # a full disk loses output but does not stop the payload
            self._log.write(output, time.time_ns())
