"""The caller's side of `vacnet exec`: its terminal or pipes. Copying blocks, so it needs threads.

The streams are shared with the caller's shell and may be files, so they cannot be made non-blocking.
"""

from __future__ import annotations

import os
import select
import signal
import sys
import termios
import tty
from collections.abc import Iterator
from contextlib import contextmanager, suppress

STDIN = 0
STDOUT = 1
STDERR = 2
ENDING_SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM)
PIECE_BYTES = 1 << 16


def fill_closed_streams() -> None:
    """Open /dev/null for each stream that the shell has closed, or another file would get its number."""
    while (handle := os.open(os.devnull, os.O_RDWR)) <= STDERR:
        pass
    os.close(handle)


def is_interactive() -> bool:
    """Whether the command gets a terminal, which would change redirected output and merge it with errors."""
    if not all(map(os.isatty, (STDIN, STDOUT, STDERR))):
        return False
    try:
        return os.tcgetpgrp(STDIN) == os.getpgrp()  # a job in the background must leave the terminal alone
    except OSError:  # it is not our controlling terminal
        return True


def window_size() -> os.terminal_size:
    """Return the terminal's size, which is 0 by 0 once it is gone."""
    try:
        return os.get_terminal_size(STDIN)
    except OSError:
        return os.terminal_size((0, 0))


@contextmanager
def raw_mode() -> Iterator[None]:
    """Pass every key on, including Ctrl-C. The command's own terminal gives them their meaning."""
    before = termios.tcgetattr(STDIN)
    tty.setraw(STDIN, termios.TCSANOW)  # the default would discard what was typed ahead
    try:
        yield
    finally:
        with suppress(termios.error):  # the terminal is gone
            termios.tcsetattr(STDIN, termios.TCSANOW, before)


def read_pieces(handle: int) -> Iterator[bytes]:
    """Yield what arrives until the end. A terminal whose other side is closed ends with an error."""
    with suppress(OSError):
        while _wait_for(handle, select.POLLIN) and (piece := os.read(handle, PIECE_BYTES)):
            yield piece


def write_all(handle: int, data: bytes) -> None:
    while data:
        try:
            data = data[os.write(handle, data) :]
        except BlockingIOError:  # another program has made the stream non-blocking
            _wait_for(handle, select.POLLOUT)


def wait_for_hangup() -> None:
    """Return when both stdout and stderr have lost their readers. ssh without a terminal sends no SIGHUP."""
    for handle in (STDOUT, STDERR):
        _wait_for(handle, 0)  # errors are always reported


def _wait_for(handle: int, events: int) -> bool:
    poll = select.poll()
    poll.register(handle, events)
    return bool(poll.poll())


def say(message: object) -> None:
    sys.stderr.write(f"vacnet: {message}\n")
