"""Ends the dashboard when its terminal is closed or a signal says so, whatever textual is doing.

textual reads a closed terminal in an endless loop, and waits for ever to write to one that nobody reads. So
a thread of its own watches, and ends the process if the dashboard cannot end by itself.
"""

from __future__ import annotations

import os
import select
import signal
import termios
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

QUIT_SIGNALS = (signal.SIGTERM, signal.SIGHUP)
"""Ctrl-C is not among them: it arrives as a key."""
QUIT_SECONDS = 5.0
"""How long the dashboard has to give the screen back after a signal."""
STDIN = 0


@contextmanager
def ending_with_terminal(leave: Callable[[], object]) -> Iterator[None]:
    """Call `leave` after a signal. End the process if the block is not left soon, or the terminal closes."""
    modes = termios.tcgetattr(STDIN) if os.isatty(STDIN) else None
    woken, wake = os.pipe()
    left = threading.Event()

    def on_signal(*_: object) -> None:
        os.write(wake, b"\0")
        leave()

    watcher = threading.Thread(target=_watch, args=(woken, left, modes), name="terminal", daemon=True)
    watcher.start()
    before = {number: signal.signal(number, on_signal) for number in QUIT_SIGNALS}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
        left.set()
        os.close(wake)
        watcher.join()
        os.close(woken)


def _watch(woken: int, left: threading.Event, modes: list[Any] | None) -> None:
    poll = select.poll()
    poll.register(woken, select.POLLIN)
    if modes is not None:
        poll.register(STDIN, select.POLLHUP)
    is_closed = STDIN in dict(poll.poll())
    if left.wait(0.0 if is_closed else QUIT_SECONDS):
        return
    if modes is not None:
        with suppress(termios.error):
            termios.tcsetattr(STDIN, termios.TCSANOW, modes)
    os._exit(0)
