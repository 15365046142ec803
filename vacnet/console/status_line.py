"""The line on stderr that says how far a slow command has come."""

from __future__ import annotations

import sys
import threading
import time
from typing import Self

from vacnet.quantities import duration

PATIENCE_SECONDS = 1.0
REFRESH_SECONDS = 0.2
CLEAR = "\r\x1b[K"
COLUMNS = 79
"""The longest status line: a line that wraps cannot be cleared."""


def _write_status(text: str) -> None:
    sys.stderr.write(text)
    sys.stderr.flush()


class WaitingLine:
    """A status line that says what a slow command is waiting for; call it to change the text.

    It is shown on stderr, and only if that is a terminal.
    """

    shown = False
    """Whether a status line is on the screen."""

    def __init__(self, text: str) -> None:
        """Show `text` once the command has taken longer than `PATIENCE_SECONDS`."""
        self._text = text
        self._began = time.monotonic()
        self._done = threading.Event()
        self._thread: threading.Thread | None = None

    def __call__(self, text: str) -> None:
        """Change the text."""
        self._text = text

    def __enter__(self) -> Self:
        """Start the clock."""
        if sys.stderr.isatty():
            self._thread = threading.Thread(target=self._show, daemon=True)
            self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Clear the status line."""
        if self._thread is not None:
            self._done.set()
            self._thread.join()
            clear_status()

    def _show(self) -> None:
        wait = PATIENCE_SECONDS
        while not self._done.wait(wait):
            line = f"{self._text}, {time.monotonic() - self._began:.0f} s"
            WaitingLine.shown = True
            _write_status(f"{CLEAR}{line[:COLUMNS]}")
            wait = REFRESH_SECONDS


def clear_status() -> None:
    """Clear the status line of `WaitingLine`, if it is shown."""
    if WaitingLine.shown:
        WaitingLine.shown = False
        _write_status(CLEAR)


class SimulationProgress:
    """Reports on stderr how far a simulation is: in a status line on a terminal, otherwise every 30 s."""

    def __init__(self, runs: int = 1) -> None:
        """Start the clock for a number of `runs`, one after another."""
        self._runs = runs
        self._finished = 0
        self._terminal = sys.stderr.isatty()
        self._interval_seconds = 0.2 if self._terminal else 30.0
        self._began = time.monotonic()
        self._due = self._began + (1.0 if self._terminal else 30.0)
        self._shown = False

    def __enter__(self) -> Self:
        """Return itself; the first report comes later."""
        return self

    def __call__(self, part: float) -> None:
        """Record how much of the current run is done (0 to 1), and report it if a report is due."""
        now = time.monotonic()
        whole = (self._finished + part) / self._runs
        self._finished += part >= 1
        if now < self._due or whole >= 1:
            return
        self._due = now + self._interval_seconds
        self._shown = True
        left = (now - self._began) * (1 - whole) / whole
        line = f"simulated {whole:.0%}, about {duration(left)} left"
        _write_status(f"{CLEAR}{line}" if self._terminal else f"vacnet: {line}\n")

    def __exit__(self, *_: object) -> None:
        """Clear the status line."""
        if self._shown and self._terminal:
            _write_status(CLEAR)
