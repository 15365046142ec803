"""The log, the recent faults in it, and the list of current warnings.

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
from collections.abc import Callable, Iterable, Mapping, MutableMapping
from itertools import chain
from types import MappingProxyType
from typing import Literal, TextIO, cast

import msgspec
import structlog
from structlog.typing import Processor, WrappedLogger

from vacnet.agent.events import Notify
from vacnet.api.conditions import FAULT_SHOWN_SECONDS, Topic
from vacnet.config.model import FileProblem
from vacnet.config.text import clean
from vacnet.factory.host import boot_seconds
from vacnet.problems import Problem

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
    structlog.configure(
        wrapper_class=structlog.make_filtering_bound_logger(
            LEVELS.get(os.environ.get(LEVEL_VARIABLE, "").lower(), logging.INFO)
        ),
        processors=[
            _shorten,
            _note_fault,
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


def log_failure(name: str, error: BaseException) -> None:
    """Log an unexpected error with its traceback."""
    structlog.get_logger().error(name, error=repr(error), exc_info=error)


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


# --- faults in the log ---------------------------------------------------------------------------------

FAULTS_MAX = 20
FAULT_REMEDY = "if this goes on, look for the cause in `journalctl -u vacnet`"


class FaultKind(msgspec.Struct, frozen=True):
    """A failure after which vacnet tries again, and which `vacnet health` shows."""

    template: str
    """The message, with the fields of the event as placeholders."""
    delay_seconds: float = 0.0
    """How long the fault must last before it is shown. When an engine restarts, a few steps always fail."""


FAULTS: Mapping[str, FaultKind] = {
    "engine.round-failed": FaultKind("{engine} machines: vacnet could not {doing}: {error}"),
    "keeper.round-failed": FaultKind("this host's machines could not be checked: {error}"),
    "loop.stalled": FaultKind(
        "the factory stands still for seconds at a time, and starts nothing for a while after that: the "
        "host is overloaded, or its disk hangs",
        delay_seconds=300.0,
    ),
    "machine.broken": FaultKind("machine {id} meets a bug in vacnet: {error}"),
    "machine.step-failed": FaultKind("machine {id}: the step {step} fails: {error}", delay_seconds=300.0),
    "machine.unread": FaultKind("{engine} shows machine {id}, but it cannot be read: {why}"),
    "metadata.failed": FaultKind(
        "virtual machines may get no user_data, because of a bug in vacnet: {error}"
    ),
    "metadata.site-unreadable": FaultKind("{file}: {why}"),
}
"""The fault for each log event. Other warnings in the log have their own conditions, or need no action."""


class _Fault(msgspec.Struct, frozen=True):
    first: float
    last: float
    delay_seconds: float


_faults: dict[Problem, _Fault] = {}
"""Global, like the log."""


def _note_fault(
    _logger: WrappedLogger, _method: str, line: MutableMapping[str, object]
) -> MutableMapping[str, object]:
    """Remember a log line if it reports a fault."""
    name = str(line.get("event"))
    if kind := FAULTS.get(name):
        problem, now = Problem(name, kind.template.format_map(line), FAULT_REMEDY), boot_seconds()
        before = _faults.pop(problem, None)
        first = before.first if before and now < before.last + FAULT_SHOWN_SECONDS else now
        _faults[problem] = _Fault(first, now, kind.delay_seconds)
        while len(_faults) > FAULTS_MAX:
            del _faults[next(iter(_faults))]
    return line


def recent_faults(now: float) -> list[Problem]:
    """Return current and recent faults; `now` is in seconds of CLOCK_BOOTTIME."""
    return [
        problem
        for problem, fault in _faults.copy().items()
        if now < fault.last + FAULT_SHOWN_SECONDS and fault.last - fault.first >= fault.delay_seconds
    ]


# --- warnings ------------------------------------------------------------------------------------------

WARNINGS_MAX = 20
"""How many warnings a topic may have. A broken file can cause a thousand, but the first few are enough."""

INFO_TOPICS: Mapping[Topic, tuple[str, str]] = MappingProxyType(
    {
        Topic.RESTART: ("settings.waiting", "settings.waits-no-more"),
        Topic.OVERRIDE: ("override.in-force", "override.gone"),
    }
)
"""Topics that are shown but are not problems, with the events for their beginning and their end."""


def flatten(problem: Problem) -> Problem:
    """Move the place and key of a `FileProblem` into its text, because the control API has no such fields."""
    if not isinstance(problem, FileProblem):
        return problem
    located = FileProblem(problem.code, problem.text, place=problem.place, key=problem.key)
    return Problem(problem.code, str(located), clean(problem.remedy))


class Warnings:
    """The current warnings by topic (`settings`, `peers`, `keys`, `pipes` ...)."""

    def __init__(self, notify: Callable[[Notify], None]) -> None:
        """Call `notify` for each new warning, and for each topic whose last warning has gone."""
        self._notify = notify
        self._topics: dict[Topic, tuple[Problem, ...]] = {}
        self._shown_until: dict[Problem, float] = {}

    def replace(self, topic: Topic, problems: Iterable[Problem]) -> None:
        """Replace all warnings of a topic."""
        began, ended = INFO_TOPICS.get(topic, (f"{topic}.bad", f"{topic}.good"))
        before = self._topics.pop(topic, ())
        now = tuple(dict.fromkeys(map(flatten, problems)))[:WARNINGS_MAX]
        for problem in now:
            if problem not in before:
                self._notify(Notify(began, {"why": str(problem)}, warning=topic not in INFO_TOPICS))
        if now:
            self._topics[topic] = now
        elif before:
            self._notify(Notify(ended))

    def show_for(self, seconds: float, problem: Problem) -> None:
        """Show a warning for some time. It is not logged, because its event is in the log already."""
        self._shown_until.pop(problem, None)
        self._shown_until[problem] = boot_seconds() + seconds
        while len(self._shown_until) > WARNINGS_MAX:
            del self._shown_until[next(iter(self._shown_until))]

    def about(self, topic: Topic) -> tuple[Problem, ...]:
        return self._topics.get(topic, ())

    def temporary(self) -> tuple[Problem, ...]:
        """Return the warnings of `show_for` whose time is not up."""
        now = boot_seconds()
        return tuple(problem for problem, until in self._shown_until.items() if now < until)

    def current(self) -> tuple[Problem, ...]:
        """Return all warnings: those of topics, oldest topic first, then the temporary ones."""
        return (*chain.from_iterable(self._topics.values()), *self.temporary())
