"""The log of a factory.

Each event is one line on stderr, as text or as JSON. Event names are dotted and never change
(`machine.started`, `settings.bad`). Everything that varies is in the fields, and they never contain secrets.
`VACNET_LOG_LEVEL` sets the lowest level that is written.

A log that cannot be written neither blocks nor ends the factory: see `LogStream`.
"""

from __future__ import annotations

import io
import logging
import os
import select
import sys
from collections.abc import Iterable, Mapping, MutableMapping
from functools import partial
from typing import Literal, TextIO, cast

import structlog
from structlog.typing import Processor, WrappedLogger

from vacnet.factory.health.faults import note_fault

Form = Literal["people", "json"]

LEVEL_VARIABLE = "VACNET_LOG_LEVEL"
LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING}

EVENT_COLUMNS = 26
"""The length of the longest common event name, so that the fields of most lines are aligned."""
VALUE_CHARACTERS_MAX = 2000
"""Enough for the command that creates a machine by hand (about 1,000); an engine's traceback is cut."""

_RENAMED_FIELDS = {"event": "what", "level": "degree", "timestamp": "time"}
"""New names for fields whose own names structlog uses for the line itself."""


def set_up(form: Form, stream: TextIO | None = None) -> None:
    """Write all log lines to `stream` (by default stderr) in this form."""
    out = LogStream(stream or sys.stderr)
    level = LEVELS.get(os.environ.get(LEVEL_VARIABLE, "").lower(), logging.INFO)
    structlog.configure(
        wrapper_class=structlog.make_filtering_bound_logger(logging.DEBUG),
        processors=[
            _shorten,
            note_fault,
            partial(_drop_below, level),
            out.add_lost_count,
            structlog.processors.add_log_level,
            *(_as_json() if form == "json" else _as_text(out)),
        ],
        logger_factory=structlog.WriteLoggerFactory(cast("TextIO", out)),
        cache_logger_on_first_use=False,
    )
    logging.basicConfig(level=logging.WARNING, handlers=[_LibraryHandler()], force=True)


WAIT_SECONDS = 0.5
"""How long to wait for a slow reader. The factory does nothing else in this time, so it waits only once."""


class LogStream:
    """Writes log lines, and drops those that cannot be written.

    The log's reader may have stopped or gone, or its disk may be full. Then lines are lost, but the factory
    goes on; the record has all events as well.
    """

    def __init__(self, out: TextIO) -> None:
        """Write to the file descriptor of `out`, or to `out` itself if it has none."""
        self._out = out
        self.isatty = out.isatty
        self.lost = 0
        """How many lines were dropped since the last one that was written."""
        self._is_line_open = False
        """Whether only a part of the last line was written."""

    def write(self, text: str) -> None:
        """Write a line, or count it as lost."""
        try:
            self._write(text)
        except OSError:
            self.lost += 1
        else:
            self.lost = 0

    def flush(self) -> None:
        """Do nothing, because lines are not buffered."""

    def add_lost_count(
        self, _logger: WrappedLogger, _method: str, line: MutableMapping[str, object]
    ) -> MutableMapping[str, object]:
        """Add to a line how many lines were lost before it."""
        return {**line, "lines_lost": self.lost} if self.lost else line

    def _write(self, text: str) -> None:
        try:
            file = self._out.fileno()
        except io.UnsupportedOperation:
            self._out.write(text)
            return
        left = ("\n" * self._is_line_open + text).encode(self._out.encoding, "backslashreplace")
        ready = select.poll()
        ready.register(file, select.POLLOUT)
        while left:
            # A pipe that is ready accepts PIPE_BUF bytes without blocking.
            if not ready.poll(0 if self.lost else WAIT_SECONDS * 1000):
                raise BlockingIOError
            left = left[os.write(file, left[: select.PIPE_BUF]) :]
            self._is_line_open = bool(left)


def print_stderr(lines: Iterable[str]) -> None:
    """Print plain lines to stderr; those that cannot be written are lost."""
    LogStream(sys.stderr).write("".join(f"{line}\n" for line in lines))


def log_event(name: str, fields: Mapping[str, object], *, warning: bool = False) -> None:
    logger = structlog.get_logger()
    write = logger.warning if warning else logger.info
    write(name, **{_RENAMED_FIELDS.get(key, key): value for key, value in fields.items()})


def log_failure(name: str, error: BaseException, **fields: str) -> None:
    """Log an unexpected error with its traceback."""
    structlog.get_logger().error(name, **fields, error=repr(error), exc_info=error)


def _as_text(out: LogStream) -> list[Processor]:
    return [
        structlog.processors.TimeStamper(fmt="%Y-%m-%d %H:%M:%S", utc=False),
        structlog.dev.ConsoleRenderer(
            colors=out.isatty() and not os.environ.get("NO_COLOR"),
            pad_event_to=EVENT_COLUMNS,
            exception_formatter=structlog.dev.plain_traceback,
            sort_keys=False,
        ),
    ]


def _as_json() -> list[Processor]:
    return [
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.format_exc_info,
        structlog.processors.JSONRenderer(default=str),
    ]


def _drop_below(
    level: int, _logger: WrappedLogger, method: str, line: MutableMapping[str, object]
) -> MutableMapping[str, object]:
    if LEVELS.get(method, logging.ERROR) < level:
        raise structlog.DropEvent
    return line


def _shorten(
    _logger: WrappedLogger, _method: str, line: MutableMapping[str, object]
) -> MutableMapping[str, object]:
    for key, value in line.items():
        if isinstance(value, str) and len(value) > VALUE_CHARACTERS_MAX:
            line[key] = f"{value[:VALUE_CHARACTERS_MAX]}… ({len(value)} characters)"
    return line


class _LibraryHandler(logging.Handler):
    """Passes the log lines of libraries on to our log."""

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and record.exc_info[1]:
            log_failure(f"library.{record.name}", record.exc_info[1])
        else:
            fields = {"library": record.name, "message": record.getMessage()}
            log_event("library", fields, warning=record.levelno >= logging.WARNING)
