"""Writes a machine's output to files of limited size. Part of the supervisor, so it imports little.

A full `console.log` is renamed to `console.log-1`, the next one to `console.log-2`, and so on. No file is
ever rewritten, so a program that follows the log by its name sees each line once. Of the renamed files, the
first and the newest are kept.

The output itself has no times. So beside each file, a hidden one says where the output of each second begins.
"""

import contextlib
import os
import struct

FILE_BYTES = 4 << 20
"""A file is renamed at the first end of a line after it has reached this size, together with its times."""
LINE_BYTES_MAX = 1 << 18
"""A longer line is divided between two files."""
TIME = struct.Struct("<qq")
"""A time in Unix seconds, and the offset of the first output in that second."""
_APPEND = os.O_APPEND | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK


def renamed_path(log: str, number: int) -> str:
    return f"{log}-{number}"


def times_path(log: str, number: int) -> str:
    folder, name = os.path.split(log)
    return f"{folder}/.{name}-{number}.times"


def file_numbers(log: str) -> list[int]:
    """Return the numbers of a log's files, oldest first. The last one still has the log's own name."""
    folder, name = os.path.split(log)
    try:
        names = os.listdir(folder)  # noqa: PTH208 (supervisors do not load pathlib)
    except FileNotFoundError:
        return [1]
    ends = (one.removeprefix(f"{name}-") for one in names if one.startswith(f"{name}-"))
    renamed = sorted(int(end) for end in ends if end.isascii() and end.isdecimal())
    return [*renamed, renamed[-1] + 1 if renamed else 1]


class LogFile:
    """Appends to a log. Its methods raise `OSError`."""

    def __init__(self, path: str) -> None:
        """Open the log at `path`, which is created if necessary (0640)."""
        self._path = path
        self._number = file_numbers(path)[-1]
        self._second = self._times_bytes = 0
        with contextlib.suppress(FileNotFoundError):
            self._times_bytes = os.lstat(times_path(path, self._number)).st_size
        self.file = os.open(path, os.O_RDWR | _APPEND, 0o640)
        self.size = os.fstat(self.file).st_size

    def write(self, output: bytes, at_ns: int) -> None:
        """Append the output of one second. `at_ns` is its Unix time, and becomes that of the file."""
        excess = self.size + self._times_bytes + len(output) - FILE_BYTES
        if excess > 0 and ((end := output.rfind(b"\n") + 1) or excess > LINE_BYTES_MAX):
            if self.size < FILE_BYTES + LINE_BYTES_MAX:  # it is larger if renaming has failed before
                self._append(output[:end], at_ns)
                output = output[end:]
            self._rename()
        self._append(output, at_ns)

    def close(self) -> None:
        os.close(self.file)

    def _append(self, output: bytes, at_ns: int) -> None:
        if not output:
            return
        if (second := at_ns // 10**9) != self._second:
            with contextlib.suppress(OSError):  # the output matters more
                self._note_time(second)
        self.size += os.write(self.file, output)
        os.utime(self.file, ns=(at_ns, at_ns))

    def _note_time(self, second: int) -> None:
        times = os.open(times_path(self._path, self._number), os.O_WRONLY | _APPEND, 0o640)
        try:
            os.write(times, TIME.pack(second, self.size))
            self._second, self._times_bytes = second, os.lseek(times, 0, os.SEEK_CUR)
        finally:
            os.close(times)

    def _rename(self) -> None:
        with contextlib.suppress(FileNotFoundError):  # the next file could not be created last time
            os.rename(self._path, renamed_path(self._path, self._number))  # noqa: PTH104 (no pathlib)
        if (before := self._number - 1) > 1:
            for path in (renamed_path(self._path, before), times_path(self._path, before)):
                with contextlib.suppress(FileNotFoundError):
                    os.unlink(path)  # noqa: PTH108 (no pathlib)
        full = self.file
        self.file = os.open(self._path, os.O_RDWR | _APPEND, 0o640)
        os.close(full)
        self._number += 1
        self.size = self._second = self._times_bytes = 0
