"""Determines a machine's `Outcome` from its `shutdown_message` and the circumstances of its end.

Message codes are those of HSF-TN-2016-04 section 4.1, where only the first digit has a meaning. The division
into ok, nowork, error and neutral is vacnet's own, and so are the codes 290 and 390.

A machine that is being stopped writes what its shutdown handler makes of the signal ("700 got SIGTERM"),
which says nothing about its host or queue. So its message counts only if it blames nobody. Any other is
appended to vacnet's own message. A machine that finds work while it is being stopped for having none counts
as not stopped, but if it says nothing, its end is neutral: the signal may have ended it.

Running out of memory or disk is the target's fault if its definition sets the limit, because it then fails on
every host. It is this host's fault if the host sets the limit, or if the machine was killed far below the
limit because the host had no memory left.

Unlike in Vac 3, there are neutral ends, a local fault counts against the factory and not the target, and a
machine that ends early without a message is an error of the factory.
"""

from __future__ import annotations

import enum
import re
import signal
from collections.abc import Mapping
from json import detect_encoding

import msgspec

from vacnet.quantities import plural, size

MESSAGE_BYTES_MAX = 1024
"""Only this much of a message is read and kept."""

FOUND_NO_WORK = "found no work within find_work_seconds"
"""A reason for stopping a machine. It is part of the record's format."""

EMPTIED = 290
"""The machine did work, and then found its queue empty."""
QUEUE_EMPTY = 390
"""The queue is empty, and the machine cannot say whether it did work. It becomes `EMPTIED` or `NO_WORK`."""
NO_WORK = 300

SPARE_NOT_NEEDED = "not needed as a spare machine"
"""The reason for stopping an idle spare machine. It is part of the record's format."""

_MESSAGE = re.compile(r"([1-9][0-9][0-9])(?![0-9]):?(.*)", re.DOTALL)

_LINE_END = re.compile(r"[\r\n]+")

_UNREADABLE = "; its shutdown_message is "
"""Part of the record's format: an invalid message is stored only as this marker in the text."""


class Kind(enum.StrEnum):
    """What a machine's end shows about its target's work."""

    OK = "ok"
    NOWORK = "nowork"
    ERROR = "error"
    NEUTRAL = "neutral"


class Blame(enum.StrEnum):
    """Who an error counts against."""

    NOBODY = "nobody"
    TARGET = "target"
    FACTORY = "factory"


class Message(msgspec.Struct, frozen=True):
    """A valid shutdown message: a code from 100 to 999 and its text."""

    code: int
    text: str = ""

    def __str__(self) -> str:
        """Format the message as it is written in the file."""
        return f"{self.code} {self.text}".rstrip()


class Ending(msgspec.Struct, frozen=True):
    """What is known when a machine has ended; an empty field does not apply."""

    lived_seconds: float
    message: bytes | None = None
    """The bytes of `shutdown_message`, None without such a file."""
    start_failure: str = ""
    """The engine's error if it could not start the machine."""
    no_program: str = ""
    """Why no host could start it: what it should run is not a program."""
    stopped: str = ""
    """Why it was ended from outside: by vacnet, an admin, a reboot or anybody else."""
    memory_used_bytes: int = 0
    memory_limit_bytes: int = 0
    """Set if the machine was killed for its memory."""
    over_disk: bool = False
    over_limit: bool = False
    """vacnet ended it because it exceeded its memory or disk limit."""
    heartbeat: str = ""
    """What was wrong with its heartbeat file, if it was ended for that."""
    idle: str = ""
    """Why it was ended for showing no work."""
    reprieved: bool = False
    """It was asked to stop for having no work, but then found some. The request may still have ended it."""
    exit_code: int | None = None
    failed: str = ""
    """The engine's reason if it crashed or hung."""
    rebooted: bool = False
    """A virtual machine ended because its guest rebooted."""
    showed_work: bool = False
    """It left a proof file, or is old enough and its target accepts that as a proof."""
    asked_to_leave: str = ""
    """Why it was asked to leave, if it is a worker that stays."""
    oom_kills: int = 0
    """How many of its processes were killed for lack of memory."""

    @property
    def accepted_kinds(self) -> frozenset[Kind]:
        """The kinds that its own message may report: a machine that is being stopped blames nobody."""
        if self.stopped == SPARE_NOT_NEEDED:  # it had no job, whatever it says as it leaves
            return frozenset()
        if self.heartbeat or self.idle or self.over_limit or self.asked_to_leave:
            return frozenset({Kind.OK})
        return frozenset({Kind.OK, Kind.NEUTRAL} if self.stopped else Kind)


class Policy(msgspec.Struct, frozen=True):
    """The settings of a target that affect outcomes."""

    fizzle_seconds: float
    exit_codes: Mapping[int, int] = msgspec.field(default_factory=dict)
    """Maps exit codes of the machine's process to message codes."""
    host_gives_memory: bool = False
    host_gives_disk: bool = False
    """The host sets the limit, because the target's definition does not."""
    stays: bool = False
    """Its workers wait for jobs until they are asked to leave, so their age says nothing."""


class Outcome(msgspec.Struct, frozen=True):
    """How one machine ended."""

    kind: Kind
    blame: Blame
    message: Message
    by_vacnet: bool
    """The message is vacnet's, because the machine wrote none that counts."""
    stopped: bool = False
    """It was ended from outside."""

    @property
    def proves(self) -> bool:
        """Whether this end alone proves that the machine found work."""
        return self.kind is Kind.OK

    @property
    def unreadable(self) -> bool:
        """Whether the machine left a message that is empty or invalid."""
        return self.by_vacnet and not self.stopped and _UNREADABLE in self.message.text

    @property
    def wire_code(self) -> int:
        """The code for other factories, which must be able to derive the kind from it."""
        return self.message.code if means(self.message.code, self.kind) else _FIRST_CODE[self.kind]

    @property
    def transient(self) -> bool:
        """Whether the fault is transient (700 to 999)."""
        return self.kind is Kind.ERROR and self.message.code >= 700  # noqa: PLR2004 (the code's class)


def parse_message(raw: bytes | None) -> Message | None:
    """Parse a shutdown message; None if it is missing or invalid.

    The code is the first three digits of the first line that is not empty; no further digit may follow.
    Source: HSF-TN-2016-04 section 4.1; Vac took the first three characters, and payloads rely on that.
    """
    lines = map(_visible, _LINE_END.split(_text(raw or b"")))
    found = _MESSAGE.match(next(filter(None, lines), ""))
    return found and Message(int(found[1]), _printable(found[2].strip()))


def _text(raw: bytes) -> str:
    """Decode what a machine wrote; PowerShell writes UTF-16."""
    raw = raw[:MESSAGE_BYTES_MAX]
    return raw.decode(detect_encoding(raw), "backslashreplace")


def _visible(text: str) -> str:
    """Remove invisible characters from the beginning of a text."""
    start = next((at for at, c in enumerate(text) if c.isprintable() and not c.isspace()), len(text))
    return text[start:]


def _printable(text: str) -> str:
    """Escape all unprintable characters."""
    return "".join(c if c.isprintable() else ascii(c)[1:-1] for c in text)


class CodeClass(msgspec.Struct, frozen=True):
    """A range of message codes and what it means."""

    low: int
    high: int
    kind: Kind
    blame: Blame

    def __contains__(self, code: int) -> bool:
        return self.low <= code <= self.high


CODE_CLASSES: tuple[CodeClass, ...] = (
    CodeClass(100, 199, Kind.NEUTRAL, Blame.NOBODY),
    CodeClass(200, 299, Kind.OK, Blame.NOBODY),
    CodeClass(300, 399, Kind.NOWORK, Blame.TARGET),
    CodeClass(400, 499, Kind.ERROR, Blame.TARGET),
    CodeClass(500, 599, Kind.ERROR, Blame.FACTORY),
    CodeClass(600, 699, Kind.ERROR, Blame.TARGET),
    CodeClass(700, 999, Kind.ERROR, Blame.FACTORY),
)
_FIRST_CODE: Mapping[Kind, int] = {found.kind: found.low for found in reversed(CODE_CLASSES)}


def _code_class(code: int) -> CodeClass | None:
    return next((found for found in CODE_CLASSES if code in found), None)


def means(code: int, kind: str) -> bool:
    """Whether a code by itself means this kind. vacnet also writes 200 if it is unknown how things went."""
    return any(code in found and found.kind == kind for found in CODE_CLASSES)


def judge(ending: Ending, policy: Policy) -> Outcome:
    """Return the outcome of an end. Never raises."""
    own = parse_message(ending.message)
    stopped = bool(ending.stopped)
    never_ran = ending.start_failure or ending.no_program
    own = own and Message(_resolve(own.code, ending), own.text)
    if own and not never_ran and (found := _code_class(own.code)) and found.kind in ending.accepted_kinds:
        return Outcome(found.kind, found.blame, own, by_vacnet=False, stopped=stopped)
    cause = _cause(ending, policy)
    found = _code_class(cause.code) if cause else None
    kind, blame = (found.kind, found.blame) if found else (Kind.NEUTRAL, Blame.NOBODY)
    cause = cause or Message(200, _describe_silent_end("ended", ending))
    kills = (
        f"; {describe_kills(ending.oom_kills)}" if ending.oom_kills and not ending.memory_limit_bytes else ""
    )
    text = _printable(cause.text[:MESSAGE_BYTES_MAX]) + kills + _quote(ending.message)
    return Outcome(kind, blame, Message(cause.code, text), by_vacnet=True, stopped=stopped)


def describe_kills(count: int) -> str:
    return plural(count, "out-of-memory kill") if count else ""


def is_far_below(used_bytes: int, limit_bytes: int) -> bool:
    """Whether a machine's own limit cannot be the reason why it had no memory left."""
    return used_bytes < _REACHED * limit_bytes


def _resolve(code: int, ending: Ending) -> int:
    """Replace `QUEUE_EMPTY` by what it means for this machine."""
    if code != QUEUE_EMPTY:
        return code
    return EMPTIED if ending.showed_work else NO_WORK


def _cause(ending: Ending, policy: Policy) -> Message | None:
    """Return vacnet's message for the first cause that applies. Its code determines kind and blame."""
    exit_means = 0 if ending.exit_code is None else policy.exit_codes.get(ending.exit_code, 0)
    if ending.reprieved and (ending.exit_code or 0) > SIGNALS_FROM:
        exit_means = 0  # our own signal, not the machine's word
    host_ran_out = is_far_below(ending.memory_used_bytes, ending.memory_limit_bytes)
    who = "the host ran out of memory; the machine" if host_ran_out else "out of memory:"
    memory = f"{who} used {size(ending.memory_used_bytes)} of {size(ending.memory_limit_bytes)}"
    causes = (  # whether it applies, code, text
        (ending.start_failure, 500, ending.start_failure),
        (ending.no_program, 600, ending.no_program),
        (ending.stopped, 100, ending.stopped),
        (ending.idle, NO_WORK, ending.idle),
        (ending.memory_limit_bytes > 0, 500 if policy.host_gives_memory or host_ran_out else 600, memory),
        (ending.over_disk, 500 if policy.host_gives_disk else 600, "exceeded its disk limit"),
        (ending.failed, 700, ending.failed),
        (ending.heartbeat, 700, ending.heartbeat),
        (ending.asked_to_leave, 200, f"left as asked: {ending.asked_to_leave}"),
        (_code_class(exit_means), _resolve(exit_means, ending), _describe_exit(ending.exit_code or 0)),
        (ending.reprieved, 100, _describe_silent_end("found work while being stopped, and ended", ending)),
        (policy.stays, 200 if ending.exit_code == 0 else 700, _describe_unasked_end(ending)),
        (ending.lived_seconds < policy.fizzle_seconds, 700, _describe_silent_end("fizzled", ending)),
    )
    return next((Message(code, text) for applies, code, text in causes if applies), None)


_REACHED = 0.9
"""The part of a limit at which it counts as reached: the kernel charges memory in batches."""

SIGNALS_FROM = 128
"""Shells and engines report a signal as this exit code plus the signal's number."""
_SIGNAL_NAMES = {number.value: number.name for number in signal.Signals}


def _describe_exit(code: int) -> str:
    name = _SIGNAL_NAMES.get(code - SIGNALS_FROM)
    return f"exit code {code} ({name})" if name else f"exit code {code}"


def _describe_unasked_end(ending: Ending) -> str:
    how = "" if ending.exit_code is None else f", {_describe_exit(ending.exit_code)}"
    return f"ended by itself after {plural(round(ending.lived_seconds), 'second')}{how}"


def _describe_silent_end(verb: str, ending: Ending) -> str:
    """Describe when and how a machine ended without a valid message."""
    how = "" if ending.exit_code is None else f", {_describe_exit(ending.exit_code)}"
    how += ", because it rebooted" if ending.rebooted else ""
    silent = " without a message" if ending.message is None else ""  # otherwise `_quote` explains it
    return f"{verb} after {plural(round(ending.lived_seconds), 'second')}{silent}{how}"


def _quote(raw: bytes | None) -> str:
    """Return what the machine wrote, to be appended to vacnet's message."""
    if raw is None:
        return ""
    if own := parse_message(raw):
        return f"; it wrote {own}"
    return f"{_UNREADABLE}not valid: {_printable(_text(raw))}" if raw else f"{_UNREADABLE}empty or unreadable"
